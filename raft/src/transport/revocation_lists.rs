//! Reads and checks certificate revocation lists (CRLs, RFC 5280).
//!
//! Problems that would make every handshake fail are errors at load time: a list that cannot be parsed, or
//! that its CA did not sign. Others are warnings, so that a failed nightly CRL job cannot take a cluster
//! down: an expired list stays in effect, and a CA without a list counts as having revoked nothing.

use conclave_files::pem;
use rustls_pki_types::{CertificateDer, CertificateRevocationListDer};
use std::{
    collections::BTreeSet,
    iter,
    path::Path,
    sync::Arc,
    time::{Duration, SystemTime},
};
use webpki::{CertRevocationList, OwnedCertRevocationList};
use x509_parser::{
    error::X509Error,
    prelude::{
        AlgorithmIdentifier, CertificateRevocationList, FromDer, SubjectPublicKeyInfo, X509Certificate,
    },
    time::ASN1Time,
};

/// The lists of one file.
#[derive(Clone, Default, Debug)]
pub struct RevocationLists {
    /// The newest first.
    lists: Arc<[List]>,
    ca_certificates: Arc<[CertificateDer<'static>]>,
    /// When the first of the lists expires.
    pub expires: Option<SystemTime>,
    /// Warnings for the operator, each starting with the file's path.
    pub remarks: Vec<String>,
}

/// One list.
#[derive(Debug)]
struct List {
    der: CertificateRevocationListDer<'static>,
    /// The issuer's DER-encoded name.
    issuer: Vec<u8>,
    content: CertRevocationList<'static>,
}

/// A longer chain that contains a revoked issuer and serial number is rejected without verifying its
/// signatures.
const CHAIN_LENGTH_MAX: usize = 16;

impl RevocationLists {
    /// Reads one or more PEM lists, or one DER list. `ca_certificates` are the trusted CAs.
    ///
    /// # Errors
    /// A list is unusable. The message starts with the file's path.
    pub fn read(path: &Path, ca_certificates: &[CertificateDer<'_>]) -> Result<Self, String> {
        let with_path = |problem: &dyn std::fmt::Display| format!("{}: {problem}", path.display());
        let der_lists = pem::revocation_lists(path).map_err(|error| error.to_string())?;
        let cas = parsed(ca_certificates);
        let mut lists = Vec::new();
        for der in &der_lists {
            let (_, list) = CertificateRevocationList::from_der(der)
                .map_err(|_| with_path(&"contains something that is not a revocation list"))?;
            let issuer = list.issuer();
            let mut matching_cas = cas.iter().filter(|ca| ca.subject() == issuer).peekable();
            // The list of an unknown CA cannot be verified here, because only peers present that CA's
            // certificate.
            if matching_cas.peek().is_some() && !matching_cas.any(|ca| is_list_signed(&list, ca.public_key()))
            {
                return Err(with_path(&format_args!(
                    "the list of {issuer} is not signed by the CA of that name"
                )));
            }
            let content = OwnedCertRevocationList::from_der(der).map_err(|error| {
                with_path(&format_args!("the list of {issuer} is not supported: {error}"))
            })?;
            lists.push((list, der, content));
        }
        lists.sort_by_key(|(list, ..)| std::cmp::Reverse(list.last_update()));
        let mut warnings = Vec::new();
        for ca in &cas {
            let name = ca.subject();
            let ca_lists = || lists.iter().filter(|(list, ..)| list.issuer() == name);
            let newest = ca_lists().find(|(list, ..)| is_list_signed(list, ca.public_key()));
            let warning = match newest {
                None if ca_lists().next().is_some() => with_path(&format_args!(
                    "has no list for one of the keys of {name}, so none of that key's certificates count \
                     as revoked"
                )),
                None => with_path(&format_args!(
                    "has no list of {name}, so none of its certificates count as revoked"
                )),
                Some((list, ..)) if list.next_update().is_some_and(|next| next < ASN1Time::now()) => {
                    with_path(&format_args!(
                        "the list of {name} is out of date; it still applies, but newer revocations are \
                         unknown"
                    ))
                }
                Some(_) => continue,
            };
            if !warnings.contains(&warning) {
                warnings.push(warning);
            }
        }
        let next_updates = lists.iter().filter_map(|(list, ..)| list.next_update());
        let expires = next_updates.min().map(to_system_time);
        let lists = lists.into_iter().map(|(list, der, content)| List {
            der: der.clone(),
            issuer: list.issuer().as_raw().to_vec(),
            content: content.into(),
        });
        Ok(Self {
            lists: lists.collect(),
            ca_certificates: ca_certificates.iter().map(|ca| ca.clone().into_owned()).collect(),
            expires,
            remarks: warnings,
        })
    }

    /// How many lists there are.
    pub fn count(&self) -> usize {
        self.lists.len()
    }

    /// Whether any certificate of an already verified chain is revoked.
    ///
    /// A list applies only to certificates that the same key signed. A CA that is renewed with a new key
    /// keeps its name, so the name alone does not identify a list's issuer. The chain-building library
    /// matches by name, and would reject every certificate of the other key.
    pub fn is_revoked(&self, end_entity: &CertificateDer<'_>, intermediates: &[CertificateDer<'_>]) -> bool {
        if self.lists.is_empty() {
            return false;
        }
        let chain = parsed(iter::once(end_entity).chain(intermediates));
        chain
            .iter()
            .any(|certificate| self.is_certificate_revoked(certificate, &chain))
    }

    fn is_certificate_revoked(
        &self,
        certificate: &X509Certificate<'_>,
        chain: &[X509Certificate<'_>],
    ) -> bool {
        let issuer = certificate.issuer().as_raw();
        let issuer_lists = || self.lists.iter().filter(|list| list.issuer == issuer);
        // Skip the signature checks unless a list has the serial number.
        if !issuer_lists().any(|list| list.contains_serial(certificate)) {
            return false;
        }
        if chain.len() > CHAIN_LENGTH_MAX {
            return true;
        }
        let cas = parsed(self.ca_certificates.iter());
        let keys: Vec<_> = cas
            .iter()
            .chain(chain)
            .filter(|ca| ca.subject().as_raw() == issuer)
            .map(|ca| ca.public_key())
            .filter(|key| {
                let verify_result = certificate.verify_signature(Some(key));
                is_signed(&verify_result, &certificate.signature_algorithm, key)
            })
            .collect();
        let mut scopes = BTreeSet::new();
        issuer_lists()
            .filter(|list| keys.is_empty() || keys.iter().any(|key| list.is_signed_by(key)))
            // Only the newest list of each scope applies.
            .any(|list| {
                scopes.insert(list.content.issuing_distribution_point()) && list.contains_serial(certificate)
            })
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `is_revoked`")]
    pub fn revoke(&self, end_entity: &CertificateDer<'_>, intermediates: &[CertificateDer<'_>]) -> bool {
        self.is_revoked(end_entity, intermediates)
    }
}

impl List {
    /// Whether the list has the certificate's serial number. An error, which cannot occur after loading,
    /// counts as revoked.
    fn contains_serial(&self, certificate: &X509Certificate<'_>) -> bool {
        !matches!(self.content.find_serial(certificate.raw_serial()), Ok(None))
    }

    fn is_signed_by(&self, key: &SubjectPublicKeyInfo<'_>) -> bool {
        CertificateRevocationList::from_der(&self.der).is_ok_and(|(_, list)| is_list_signed(&list, key))
    }
}

fn parsed<'a>(certificates: impl IntoIterator<Item = &'a CertificateDer<'a>>) -> Vec<X509Certificate<'a>> {
    certificates
        .into_iter()
        .filter_map(|certificate| X509Certificate::from_der(certificate).ok())
        .map(|(_, certificate)| certificate)
        .collect()
}

fn is_list_signed(list: &CertificateRevocationList<'_>, key: &SubjectPublicKeyInfo<'_>) -> bool {
    is_signed(&list.verify_signature(key), &list.signature_algorithm, key)
}

/// Interprets the result of a signature check. A signature with an unsupported algorithm is accepted, unless
/// it does not match the key's type.
fn is_signed(
    verify_result: &Result<(), X509Error>,
    algorithm: &AlgorithmIdentifier<'_>,
    key: &SubjectPublicKeyInfo<'_>,
) -> bool {
    let is_elliptic = |algorithm: &AlgorithmIdentifier<'_>| {
        // ansi-X9-62: its keys and its signatures.
        algorithm.algorithm.to_id_string().starts_with("1.2.840.10045.")
    };
    match verify_result {
        Ok(()) => true,
        Err(X509Error::SignatureVerificationError) => false,
        Err(_) => is_elliptic(algorithm) == is_elliptic(&key.algorithm),
    }
}

fn to_system_time(time: ASN1Time) -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_secs(u64::try_from(time.timestamp()).unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use super::*;
    use rcgen::{
        BasicConstraints, CertificateParams, CertificateRevocationListParams, CertifiedIssuer, DnType, IsCa,
        KeyIdMethod, KeyPair, KeyUsagePurpose, RevokedCertParams, SerialNumber, date_time_ymd,
    };
    use rustls_pki_types::pem::PemObject;
    use std::fs;

    fn test_ca(name: &str) -> CertifiedIssuer<'static, KeyPair> {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        params.distinguished_name = rcgen::DistinguishedName::new();
        params.distinguished_name.push(DnType::CommonName, name);
        CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap()
    }

    fn list(issuer: &CertifiedIssuer<'static, KeyPair>, until_year: i32) -> rcgen::CertificateRevocationList {
        list_of(issuer, until_year, &[])
    }

    fn list_of(
        issuer: &CertifiedIssuer<'static, KeyPair>,
        until_year: i32,
        revoked: &[u64],
    ) -> rcgen::CertificateRevocationList {
        let revoked = revoked.iter().map(|serial| RevokedCertParams {
            serial_number: SerialNumber::from(*serial),
            revocation_time: date_time_ymd(2019, 1, 1),
            reason_code: None,
            invalidity_date: None,
        });
        let params = CertificateRevocationListParams {
            this_update: date_time_ymd(until_year - 1, 1, 1),
            next_update: date_time_ymd(until_year, 1, 1),
            crl_number: SerialNumber::from(1),
            issuing_distribution_point: None,
            revoked_certs: revoked.collect(),
            key_identifier_method: KeyIdMethod::Sha256,
        };
        params.signed_by(issuer).unwrap()
    }

    #[test]
    fn lists_are_read_with_warnings() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("lists.pem");
        let (ours, other, namesake) = (test_ca("ours"), test_ca("other"), test_ca("ours"));
        let read = |content: &[u8], authorities: &[&CertifiedIssuer<'static, KeyPair>]| {
            fs::write(&path, content).unwrap();
            let authorities: Vec<_> = authorities
                .iter()
                .map(|issuer| CertificateDer::from_pem_slice(issuer.pem().as_bytes()).unwrap())
                .collect();
            RevocationLists::read(&path, &authorities)
        };
        let (old, new) = (list(&ours, 2020), list(&ours, 2200));
        let both = format!("{}{}", old.pem().unwrap(), new.pem().unwrap());

        let lists = read(both.as_bytes(), &[&ours]).unwrap();
        // The newest list is first.
        assert_eq!((lists.lists.len(), &*lists.lists[0].der), (2, &**new.der()));
        assert_eq!(lists.remarks, Vec::<String>::new());
        assert_eq!(read(new.der(), &[&ours]).unwrap().lists.len(), 1);

        let lists = read(old.pem().unwrap().as_bytes(), &[&ours, &other]).unwrap();
        let remarks = lists.remarks.join("\n");
        assert!(
            remarks.contains("CN=ours is out of date") && remarks.contains("no list of CN=other"),
            "{remarks}"
        );
        assert!(lists.expires.unwrap() < SystemTime::now());

        for (content, reason) in [
            (&b""[..], "holds no revocation list"),
            (ours.pem().as_bytes(), "holds no revocation list"),
            (&[0x30, 1], "not a revocation list"),
            (new.der(), "not signed by the CA"),
        ] {
            let refused = read(content, &[&namesake]).unwrap_err();
            assert!(
                refused.contains("lists.pem: ") && refused.contains(reason),
                "{refused}"
            );
        }
    }
    /// Issues an intermediate CA certificate with this serial number.
    fn issued(
        issuer: &CertifiedIssuer<'static, KeyPair>,
        name: &str,
        serial: u64,
        key: &KeyPair,
    ) -> CertificateDer<'static> {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.distinguished_name = rcgen::DistinguishedName::new();
        params.distinguished_name.push(DnType::CommonName, name);
        params.serial_number = Some(SerialNumber::from(serial));
        params.signed_by(key, issuer).unwrap().der().clone()
    }

    /// As after a CA was renewed with a new key, and restarted its serial numbers.
    #[test]
    fn a_list_applies_only_to_certificates_signed_by_its_key() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("lists.pem");
        let (old, new) = (test_ca("ours"), test_ca("ours"));
        let authorities = [old.der().clone(), new.der().clone()];
        let key = KeyPair::generate().unwrap();
        let of = |issuer, serial| issued(issuer, "somebody", serial, &key);
        let read = |lists: &[rcgen::CertificateRevocationList]| {
            let lists: Vec<String> = lists.iter().map(|list| list.pem().unwrap()).collect();
            fs::write(&path, lists.concat()).unwrap();
            RevocationLists::read(&path, &authorities).unwrap()
        };
        let lists = read(&[list_of(&old, 2200, &[1, 2])]);
        assert!(
            lists
                .remarks
                .concat()
                .contains("no list for one of the keys of CN=ours")
        );
        for (issuer, serial, is_revoked) in [
            (&old, 1, true),
            (&old, 3, false),
            (&new, 1, false),
            (&new, 3, false),
        ] {
            assert_eq!(lists.is_revoked(&of(issuer, serial), &[]), is_revoked, "{serial}");
        }
        // The newest list of each key counts.
        let lists = read(&[
            list_of(&old, 2200, &[1, 2]),
            list_of(&new, 2202, &[3]),
            list_of(&old, 2201, &[2]),
        ]);
        assert_eq!(lists.remarks, Vec::<String>::new());
        for (issuer, serial, is_revoked) in [
            (&old, 1, false),
            (&old, 2, true),
            (&old, 3, false),
            (&new, 3, true),
        ] {
            assert_eq!(lists.is_revoked(&of(issuer, serial), &[]), is_revoked, "{serial}");
        }
    }

    #[test]
    fn an_intermediate_ca_can_be_revoked_and_can_revoke() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("lists.pem");
        let root = test_ca("root");
        // Two intermediates with one name, neither of which is a configured CA.
        let (old, new) = (test_ca("between"), test_ca("between"));
        let revoked = format!(
            "{}{}",
            list_of(&root, 2200, &[7]).pem().unwrap(),
            list_of(&old, 2200, &[1]).pem().unwrap()
        );
        fs::write(&path, revoked).unwrap();
        let lists = RevocationLists::read(&path, &[root.der().clone()]).unwrap();
        let key = KeyPair::generate().unwrap();
        for (issuer, serial, between, is_revoked) in [
            (&old, 1, 6, true),
            (&old, 2, 6, false),
            (&new, 1, 6, false),
            (&new, 2, 7, true),
        ] {
            let intermediate = issued(&root, "between", between, issuer.key());
            let certificate = issued(issuer, "somebody", serial, &key);
            assert_eq!(
                lists.is_revoked(&certificate, &[intermediate]),
                is_revoked,
                "{serial} {between}"
            );
        }
    }
}

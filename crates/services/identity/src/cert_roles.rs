//! Verifies client certificates against the roles of the cert auth method. A certificate that only a role
//! trusts names no principal, and can be used only to log in.

use conclave_files::certificate::CertificateInfo;
use conclave_raft::transport::certificates::Fingerprint;
use rustls::{
    CertificateError, Error, RootCertStore,
    server::{WebPkiClientVerifier, danger::ClientCertVerifier},
};
use rustls_pki_types::{CertificateDer, UnixTime};
use std::{collections::BTreeSet, sync::Arc};
use webpki::{EndEntityCert, ExtendedKeyUsageValidator, KeyPurposeId, KeyPurposeIdIter};

/// The handshake's view of all roles. Each login is checked again, against its own role.
pub trait CertRoleLookup: Send + Sync {
    /// Whether any role may trust this chain, according to everything committed before this call. `None` if
    /// that cannot be determined now. It may block the calling thread briefly, but never all of the runtime's
    /// threads.
    fn speak_for(&self, chain: &[CertificateDer<'_>]) -> Option<bool>;
}

/// The maximum length of a login's certificate chain, including the leaf.
pub const CHAIN_MAX: usize = 8;

/// The certificates that a role trusts: CAs, and individual certificates that are trusted only for
/// themselves.
pub struct RoleTrustStore {
    /// `None` if the role trusts no CA.
    ca_verifier: Option<Arc<dyn ClientCertVerifier>>,
    roots: Arc<RootCertStore>,
    single: BTreeSet<Fingerprint>,
}

impl RoleTrustStore {
    /// Trusts these certificates. An unusable one is ignored.
    pub fn new<'a, 'b: 'a>(certificates: impl IntoIterator<Item = &'a CertificateDer<'b>>) -> Self {
        let (mut roots, mut single) = (RootCertStore::empty(), BTreeSet::new());
        for certificate in certificates {
            if single.insert(Fingerprint::of(certificate)) && is_ca(certificate) {
                roots.add_parsable_certificates([certificate.clone().into_owned()]);
            }
        }
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let roots = Arc::new(roots);
        let ca_verifier = WebPkiClientVerifier::builder_with_provider(roots.clone(), provider).build();
        Self {
            ca_verifier: ca_verifier.ok(),
            roots,
            single,
        }
    }

    /// Verifies a chain against the trusted certificates.
    ///
    /// # Errors
    /// Why the chain is not trusted.
    pub fn verify_chain(&self, chain: &[CertificateDer<'_>], now: UnixTime) -> Result<(), Error> {
        let unknown = || Error::from(CertificateError::UnknownIssuer);
        let (leaf, others) = chain.split_first().ok_or_else(unknown)?;
        if self.single.contains(&Fingerprint::of(leaf)) {
            return check_validity_and_usage(leaf, now).map_err(Error::from);
        }
        let ca_verifier = self.ca_verifier.as_ref().ok_or_else(unknown)?;
        match ca_verifier.verify_client_cert(leaf, others, now) {
            Err(Error::InvalidCertificate(
                CertificateError::InvalidPurpose | CertificateError::InvalidPurposeContext { .. },
            )) if self.verifies_with_any_usage(leaf, others, now) => Ok(()),
            verification => verification.map(drop),
        }
    }

    /// Verifies a chain as rustls does, but also accepts `anyExtendedKeyUsage`, as Vault does.
    fn verifies_with_any_usage(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> bool {
        let algorithms = rustls::crypto::ring::default_provider()
            .signature_verification_algorithms
            .all;
        let Ok(leaf) = EndEntityCert::try_from(leaf) else {
            return false;
        };
        leaf.verify_for_usage(
            algorithms,
            &self.roots.roots,
            intermediates,
            now,
            ClientOrAnyUsage,
            None,
            None,
        )
        .is_ok()
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `verify_chain`")]
    pub fn speak_for(&self, chain: &[CertificateDer<'_>], now: UnixTime) -> Result<(), Error> {
        self.verify_chain(chain, now)
    }
}

/// Accepts a certificate that has no extended key usage, or has `clientAuth` or `anyExtendedKeyUsage`.
struct ClientOrAnyUsage;

impl ExtendedKeyUsageValidator for ClientOrAnyUsage {
    fn validate(&self, usages: KeyPurposeIdIter<'_, '_>) -> Result<(), webpki::Error> {
        // 1.3.6.1.5.5.7.3.2 and 2.5.29.37.0 in DER.
        let allowed_usages = [
            KeyPurposeId::new(&[0x2b, 6, 1, 5, 5, 7, 3, 2]),
            KeyPurposeId::new(&[0x55, 29, 37, 0]),
        ];
        let usages: Vec<_> = usages.collect::<Result<_, _>>()?;
        if usages.is_empty() || usages.iter().any(|usage| allowed_usages.contains(usage)) {
            return Ok(());
        }
        // The caller reports the error of rustls, not this one.
        Err(webpki::Error::UnknownIssuer)
    }
}

/// Whether a certificate is a CA's. Any other certificate must not become a trust anchor.
pub fn is_ca(certificate: &[u8]) -> bool {
    CertificateInfo::from_der(certificate).is_some_and(|certificate| certificate.is_ca == Some(true))
}

/// Checks what every presented certificate must satisfy: it is within its validity period and allows client
/// authentication.
pub fn check_validity_and_usage(certificate: &[u8], now: UnixTime) -> Result<(), CertificateError> {
    let certificate = CertificateInfo::from_der(certificate).ok_or(CertificateError::BadEncoding)?;
    match certificate.check_validity(now) {
        Err(CertificateError::NotValidYetContext { .. }) => Err(CertificateError::NotValidYet),
        Err(_) => Err(CertificateError::Expired),
        Ok(()) if certificate.is_for_clients => Ok(()),
        Ok(()) => Err(CertificateError::InvalidPurpose),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rcgen::{
        BasicConstraints, CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose, IsCa, KeyPair,
        date_time_ymd,
    };

    fn params(name: &str, change: impl FnOnce(&mut CertificateParams)) -> CertificateParams {
        let mut params = CertificateParams::default();
        params.distinguished_name = rcgen::DistinguishedName::new();
        params.distinguished_name.push(DnType::CommonName, name);
        change(&mut params);
        params
    }

    fn issuer(name: &str, change: impl FnOnce(&mut CertificateParams)) -> CertifiedIssuer<'static, KeyPair> {
        CertifiedIssuer::self_signed(params(name, change), KeyPair::generate().unwrap()).unwrap()
    }

    fn issued(
        by: &CertifiedIssuer<'static, KeyPair>,
        change: impl FnOnce(&mut CertificateParams),
    ) -> CertificateDer<'static> {
        let key = KeyPair::generate().unwrap();
        params("somebody", change)
            .signed_by(&key, by)
            .unwrap()
            .der()
            .clone()
    }

    fn make_ca(params: &mut CertificateParams) {
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    }

    fn is_trusted(vouchers: &[&CertificateDer<'static>], chain: &[&CertificateDer<'static>]) -> bool {
        let chain: Vec<_> = chain.iter().map(|&certificate| certificate.clone()).collect();
        let vouchers = RoleTrustStore::new(vouchers.iter().copied());
        vouchers.verify_chain(&chain, UnixTime::now()).is_ok()
    }

    #[test]
    fn a_ca_is_trusted_directly_and_through_intermediates() {
        let (ours, namesake) = (issuer("ours", make_ca), issuer("ours", make_ca));
        let client = issued(&ours, |_| {});
        assert!(is_trusted(&[ours.der()], &[&client]));
        assert!(!is_trusted(&[namesake.der()], &[&client]));
        assert!(is_trusted(&[namesake.der(), ours.der()], &[&client]));
        assert!(!is_trusted(&[], &[&client]) && !is_trusted(&[ours.der()], &[]));

        let key = KeyPair::generate().unwrap();
        let between = CertifiedIssuer::signed_by(params("between", make_ca), key, &ours).unwrap();
        let client = issued(&between, |_| {});
        assert!(is_trusted(&[ours.der()], &[&client, between.der()]));
        assert!(
            !is_trusted(&[ours.der()], &[&client]),
            "an intermediate is missing"
        );
        assert!(is_trusted(&[between.der()], &[&client]));
    }

    #[test]
    fn a_single_certificate_is_trusted_but_not_as_a_ca() {
        let (single, self_signed) = (issuer("single", |_| {}), issuer("own", make_ca));
        let below = issued(&single, |_| {});
        assert!(is_trusted(&[single.der()], &[single.der()]));
        assert!(!is_trusted(&[single.der()], &[&below]));
        assert!(!is_trusted(&[single.der()], &[&below, single.der()]));
        // `openssl req -x509` creates certificates like this one.
        assert!(is_trusted(&[self_signed.der()], &[self_signed.der()]));
    }

    #[test]
    fn any_extended_key_usage_is_accepted_only_in_a_valid_chain() {
        let any =
            |params: &mut CertificateParams| params.extended_key_usages = vec![ExtendedKeyUsagePurpose::Any];
        let (ours, namesake) = (issuer("ours", make_ca), issuer("ours", make_ca));
        assert!(is_trusted(&[ours.der()], &[&issued(&ours, any)]));
        assert!(!is_trusted(&[namesake.der()], &[&issued(&ours, any)]));

        let for_servers = params("between", |params| {
            make_ca(params);
            params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        });
        let between = CertifiedIssuer::signed_by(for_servers, KeyPair::generate().unwrap(), &ours).unwrap();
        assert!(!is_trusted(
            &[ours.der()],
            &[&issued(&between, any), between.der()]
        ));
    }

    #[test]
    fn expired_and_server_only_certificates_are_rejected() {
        let ours = issuer("ours", make_ca);
        let bad: [fn(&mut CertificateParams); 3] = [
            |params| params.not_after = date_time_ymd(2020, 1, 1),
            |params| params.not_before = date_time_ymd(2200, 1, 1),
            |params| params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth],
        ];
        for change in bad {
            let (signed, single) = (issued(&ours, change), issuer("single", change));
            assert!(!is_trusted(&[ours.der()], &[&signed]));
            assert!(!is_trusted(&[single.der()], &[single.der()]));
        }
        let for_clients = issued(&ours, |params| {
            params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        });
        assert!(is_trusted(&[&for_clients], &[&for_clients]));
    }
}

//! Verifies client certificates against the client CA. A certificate is rejected if the CA did not sign it
//! for client authentication, if it is expired or revoked, or if it names a node or no principal.
//!
//! A device certificate without other names passes here and is verified per request (see `device`). If no
//! client CA is configured, any other certificate is ignored.

use super::{cert_roles::check_validity_and_usage, certificate::ClientCertificate};
use conclave_files::certificate_flaws::{CertificateFlaw, explain_error};
use conclave_pki::{CaKind, CertificateAuthority, CertificateNameError, PkiError, Validity};
use conclave_raft::transport::{
    certificates::{Certificates, Fingerprint},
    revocation_lists::RevocationLists,
};
use rustls::{
    CertificateError, DistinguishedName, Error, RootCertStore,
    crypto::CryptoProvider,
    server::{WebPkiClientVerifier, danger::ClientCertVerifier},
};
use rustls_pki_types::{CertificateDer, UnixTime, pem::PemObject};
use std::{
    sync::Arc,
    time::{Duration, SystemTime},
};

/// Checks a client certificate's chain, that it names one principal, and that it is not revoked.
pub struct ClientVerifier {
    /// `None` if no client CA is configured.
    chain: Option<Arc<dyn ClientCertVerifier>>,
    /// The CA names sent in the handshake. A client with several certificates chooses by them.
    hints: Vec<DistinguishedName>,
    lists: RevocationLists,
    certificates: Arc<Certificates>,
}

/// Why a client certificate was rejected.
#[derive(PartialEq, Debug)]
pub struct ClientCertificateError {
    pub(super) error: Error,
    /// Whether it is invalid under any CA, so that no role of the cert auth method may accept it either.
    pub(super) is_for_good: bool,
}

impl ClientVerifier {
    /// A verifier for these CAs, their revocation lists and the cluster's own revocations.
    pub fn new(
        roots: RootCertStore,
        lists: &RevocationLists,
        certificates: Arc<Certificates>,
        provider: Arc<CryptoProvider>,
    ) -> Result<Arc<Self>, Error> {
        let general = |error: String| Error::General(error);
        let mut hints = roots.subjects();
        hints.extend(device_ca_subject().map_err(|error| general(error.to_string()))?);
        let chain: Option<Arc<dyn ClientCertVerifier>> = if roots.is_empty() {
            None
        } else {
            let chain = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider)
                .allow_unauthenticated()
                .build()
                .map_err(|error| general(error.to_string()))?;
            Some(chain)
        };
        Ok(Arc::new(Self {
            chain,
            hints,
            lists: lists.clone(),
            certificates,
        }))
    }

    /// Verifies a chain and returns the parsed leaf. `None` if it is ignored because no client CA is
    /// configured.
    pub fn verify_chain(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<Option<ClientCertificate>, ClientCertificateError> {
        let leaf = ClientCertificate::of(end_entity);
        let device = leaf.as_ref().ok().filter(|leaf| leaf.is_device());
        match (&self.chain, device) {
            (_, Some(device)) => {
                let now = SystemTime::UNIX_EPOCH + Duration::from_secs(now.as_secs());
                if device.not_after < now {
                    return Err(ClientCertificateError::permanent(CertificateError::Expired));
                }
                if self.certificates.is_revoked(&device.fingerprint) {
                    return Err(ClientCertificateError::permanent(CertificateError::Revoked));
                }
            }
            (None, None) => return Ok(None),
            (Some(chain), None) => {
                let fingerprint = match &leaf {
                    Ok(leaf) => leaf.fingerprint,
                    Err(_) => Fingerprint::of(end_entity),
                };
                if self.certificates.is_revoked(&fingerprint) {
                    return Err(ClientCertificateError::permanent(CertificateError::Revoked));
                }
                chain
                    .verify_client_cert(end_entity, intermediates, now)
                    .map_err(|error| ClientCertificateError {
                        // Omitting the intermediate whose list revokes this certificate must not help.
                        is_for_good: is_invalid_for_any_ca(end_entity, &leaf, now)
                            || self.lists.is_revoked(end_entity, intermediates),
                        error: explain_error(end_entity, error),
                    })?;
                if self.lists.is_revoked(end_entity, intermediates) {
                    return Err(ClientCertificateError::permanent(CertificateError::Revoked));
                }
            }
        }
        match leaf {
            Ok(certificate) => Ok(Some(certificate)),
            Err(ref error) => Err(ClientCertificateError {
                is_for_good: has_reserved_name(&leaf),
                error: match error {
                    CertificateNameError::Malformed => CertificateError::BadEncoding,
                    _ => CertificateError::ApplicationVerificationFailure,
                }
                .into(),
            }),
        }
    }

    /// The names of the accepted CAs: the client CAs and the device CA.
    pub(super) fn accepted_ca_names(&self) -> &[DistinguishedName] {
        &self.hints
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `verify_chain`")]
    pub fn judge(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<Option<ClientCertificate>, ClientCertificateError> {
        self.verify_chain(end_entity, intermediates, now)
    }
}

impl ClientCertificateError {
    fn permanent(error: CertificateError) -> Self {
        Self {
            error: error.into(),
            is_for_good: true,
        }
    }
}

/// Whether the certificate itself is invalid, whichever CA signed it.
fn is_invalid_for_any_ca(
    certificate: &CertificateDer<'_>,
    leaf: &Result<ClientCertificate, CertificateNameError>,
    now: UnixTime,
) -> bool {
    CertificateFlaw::of_version(certificate).is_some()
        || check_validity_and_usage(certificate, now).is_err()
        || has_reserved_name(leaf)
}

/// Whether the certificate is a node's or poses as a device's. Neither is ever accepted.
fn has_reserved_name(leaf: &Result<ClientCertificate, CertificateNameError>) -> bool {
    use CertificateNameError::{Device, Node};
    matches!(leaf, Err(Device | Node))
}

/// The subject of the device CA. It is constant, so that a sealed node, which cannot read that CA, still
/// knows it.
fn device_ca_subject() -> Result<Vec<DistinguishedName>, PkiError> {
    let ca = CertificateAuthority::generate(CaKind::Devices, "", Validity::days(1))?;
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(CertificateDer::from_pem_slice(ca.certificate_pem().as_bytes()));
    Ok(roots.subjects())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::certificate::tests::{certificate, uri};
    use conclave_pki::{ClientName, NodeName};
    use rcgen::KeyPair;
    use std::fs;
    use x509_parser::prelude::{FromDer, X509Certificate};

    #[test]
    fn without_a_client_ca_devices_pass_and_other_certificates_are_ignored() {
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let certificates = Arc::new(Certificates::default());
        let lists = RevocationLists::default();
        let verifier =
            ClientVerifier::new(RootCertStore::empty(), &lists, certificates.clone(), provider).unwrap();
        let verify = |der: Vec<u8>| {
            let judged = verifier.verify_chain(&CertificateDer::from(der), &[], UnixTime::now());
            let named = judged.map(|client| client.map(|client| client.principal.to_string()));
            named.map_err(|refused| refused.error)
        };
        let machine = certificate(&[], &[uri("conclave-device://blue/n3Xk9")]);
        assert_eq!(verify(machine.clone()), Ok(Some("device:n3Xk9".to_owned())));
        assert_eq!(verify(certificate(&["c"], &[])), Ok(None));
        assert_eq!(verify(vec![1, 2, 3]), Ok(None));
        assert_eq!(verifier.accepted_ca_names().len(), 1);
        certificates.revoke([Fingerprint::of(&machine).start()]);
        assert_eq!(verify(machine), Err(CertificateError::Revoked.into()));
    }

    #[test]
    fn the_verifier_requires_a_valid_chain_and_name() {
        let clients = CertificateAuthority::generate(CaKind::Clients, "test", Validity::days(1)).unwrap();
        let nodes = CertificateAuthority::generate(CaKind::Nodes, "test", Validity::days(1)).unwrap();
        let mut roots = RootCertStore::empty();
        for authority in [&clients, &nodes] {
            roots
                .add(CertificateDer::from_pem_slice(authority.certificate_pem().as_bytes()).unwrap())
                .unwrap();
        }
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let certificates = Arc::new(Certificates::default());
        let lists = RevocationLists::default();
        let verifier = ClientVerifier::new(roots, &lists, certificates.clone(), provider).unwrap();
        let accepts = |pem: &str| {
            let certificate = CertificateDer::from_pem_slice(pem.as_bytes()).unwrap();
            verifier.verify_chain(&certificate, &[], UnixTime::now()).is_ok()
        };
        let client = clients
            .issue_client(&ClientName::parse("cn:a").unwrap(), Validity::days(1))
            .unwrap();
        // A node certificate is rejected even if the node CA is trusted here by mistake.
        let node = nodes
            .issue_node(&NodeName::new("test", "a").unwrap(), Validity::days(1))
            .unwrap();
        assert!(accepts(&client.certificate_pem));
        assert!(!accepts(&node.certificate_pem));

        let again = clients
            .issue_client(&ClientName::parse("cn:a").unwrap(), Validity::days(1))
            .unwrap();
        let stolen = CertificateDer::from_pem_slice(client.certificate_pem.as_bytes()).unwrap();
        certificates.revoke([Fingerprint::of(&stolen).start()]);
        assert!(!accepts(&client.certificate_pem));
        assert!(accepts(&again.certificate_pem), "of the same name");
    }

    /// A CA that was renewed with a new key keeps its name.
    #[test]
    fn the_old_keys_revocation_list_does_not_affect_the_new_keys_certificates() {
        let folder = tempfile::tempdir().unwrap();
        let path = |name: &str| folder.path().join(name);
        let make = || CertificateAuthority::generate(CaKind::Clients, "test", Validity::days(2)).unwrap();
        let (old, new) = (make(), make());
        old.write(&path("old.pem"), &path("old.key")).unwrap();
        let issue = |authority: &CertificateAuthority| {
            let name = ClientName::parse("cn:a").unwrap();
            let issued = authority.issue_client(&name, Validity::days(1)).unwrap();
            CertificateDer::from_pem_slice(issued.certificate_pem.as_bytes()).unwrap()
        };
        let (stolen, unrevoked, renewed) = (issue(&old), issue(&old), issue(&new));
        let serial = X509Certificate::from_der(&stolen)
            .unwrap()
            .1
            .raw_serial()
            .to_vec();
        let key = KeyPair::from_pem(&fs::read_to_string(path("old.key")).unwrap()).unwrap();
        let issuer = rcgen::Issuer::from_ca_cert_pem(old.certificate_pem(), key).unwrap();
        let list = rcgen::CertificateRevocationListParams {
            this_update: rcgen::date_time_ymd(2020, 1, 1),
            next_update: rcgen::date_time_ymd(2200, 1, 1),
            crl_number: rcgen::SerialNumber::from(1),
            issuing_distribution_point: None,
            revoked_certs: vec![rcgen::RevokedCertParams {
                serial_number: rcgen::SerialNumber::from_slice(&serial),
                revocation_time: rcgen::date_time_ymd(2020, 1, 1),
                reason_code: None,
                invalidity_date: None,
            }],
            key_identifier_method: rcgen::KeyIdMethod::Sha256,
        };
        fs::write(path("lists.pem"), list.signed_by(&issuer).unwrap().pem().unwrap()).unwrap();

        let authorities = [&old, &new]
            .map(|authority| CertificateDer::from_pem_slice(authority.certificate_pem().as_bytes()).unwrap());
        let lists = RevocationLists::read(&path("lists.pem"), &authorities).unwrap();
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(authorities);
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let verifier = ClientVerifier::new(roots, &lists, Arc::default(), provider).unwrap();
        let verify = |leaf| {
            let judged = verifier.verify_chain(leaf, &[], UnixTime::now());
            judged.map(drop).map_err(|refused| refused.error)
        };
        assert_eq!(verify(&renewed), Ok(()));
        assert_eq!(verify(&unrevoked), Ok(()));
        assert_eq!(verify(&stolen), Err(CertificateError::Revoked.into()));
    }
}

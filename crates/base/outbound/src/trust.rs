//! Which server certificates a client accepts.
//!
//! A certificate is accepted if it chains to a trusted certificate, or is itself one (it is *pinned*). Pinning covers
//! a leaf that is configured without its CA, and the self-signed certificates of `openssl req -x509`, which are marked
//! as CAs. The host name, the validity period and the extended key usage are checked in both cases.

use super::PinnedCa;
use conclave_files::{FileContentError, FileError, certificate::CertificateInfo, pem};
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, Error, OtherError, RootCertStore, SignatureScheme,
    client::{
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_cert_signed_by_trust_anchor, verify_server_name,
    },
    crypto::{WebPkiSupportedAlgorithms, ring, verify_tls12_signature, verify_tls13_signature},
    server::ParsedCertificate,
};
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};
use std::{
    path::Path,
    slice,
    sync::{Arc, OnceLock},
};

/// The verifier of server certificates.
#[derive(Debug)]
pub struct ServerTrust {
    source: TrustSource,
    algorithms: WebPkiSupportedAlgorithms,
}

#[derive(Debug)]
enum TrustSource {
    Configured(TrustedCertificates),
    /// Loaded by the first handshake, so that plain HTTP works on a system that has no CA certificates.
    System(OnceLock<TrustedCertificates>),
    Pinned(PinnedCa),
    /// The CA, if any, is looked for among the certificates that the server presents.
    Unverified(Option<PinnedCa>),
}

#[derive(Debug)]
struct TrustedCertificates {
    roots: RootCertStore,
    pinned_certificates: Vec<CertificateDer<'static>>,
}

/// Why the system's CA certificates do not cover a server. The messages continue "the server's certificate".
#[derive(Debug, thiserror::Error)]
pub(super) enum SystemTrustError {
    #[error(
        "cannot be verified: this system has no CA certificates; install the package ca-certificates, or configure \
         the server's CA"
    )]
    NoRoots,
    #[error("is not issued by a CA that this system trusts; configure its CA, or the certificate itself")]
    UnknownIssuer,
}

impl ServerTrust {
    /// Trusts the system's CA certificates, or those that `SSL_CERT_FILE` and `SSL_CERT_DIR` name.
    pub fn system() -> Self {
        Self::new(TrustSource::System(OnceLock::new()))
    }

    /// Trusts these certificates and no others.
    pub fn only(certificates: Vec<CertificateDer<'static>>) -> Result<Self, FileContentError> {
        let mut roots = RootCertStore::empty();
        for (index, certificate) in certificates.iter().enumerate() {
            roots.add(certificate.clone()).map_err(|error| {
                FileContentError::of_all(format!(
                    "certificate {} is not usable as a CA: {error}",
                    index + 1
                ))
            })?;
        }
        Ok(Self::new(TrustSource::Configured(TrustedCertificates {
            roots,
            pinned_certificates: certificates,
        })))
    }

    /// Trusts the certificates in a PEM file, or the system's if there is no file.
    pub fn from_file(path: Option<&Path>) -> Result<Self, FileError> {
        match path {
            Some(path) => Self::only(pem::certificates(path)?).map_err(|error| error.of(path)),
            None => Ok(Self::system()),
        }
    }

    /// Trusts this CA and no other. No server is accepted until its certificate is found.
    pub fn pinned(ca: PinnedCa) -> Self {
        Self::new(TrustSource::Pinned(ca))
    }

    /// Like [`Self::unverified`], and looks for this CA in the server's chain.
    pub fn searching_for(ca: PinnedCa) -> Self {
        Self::new(TrustSource::Unverified(Some(ca)))
    }

    /// Accepts every certificate. Only for downloading public data that the caller verifies in another way.
    pub fn unverified() -> Self {
        Self::new(TrustSource::Unverified(None))
    }

    /// A TLS configuration that uses this verifier and has no client certificate.
    pub fn tls(self) -> ClientConfig {
        let mut config = ClientConfig::builder_with_provider(Arc::new(ring::default_provider()))
            .with_safe_default_protocol_versions()
            .expect("ring supports the default TLS versions")
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(self))
            .with_no_client_auth();
        config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        config
    }

    fn new(source: TrustSource) -> Self {
        Self {
            source,
            algorithms: ring::default_provider().signature_verification_algorithms,
        }
    }
}

impl ServerCertVerifier for ServerTrust {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let verify = |certificates: &TrustedCertificates| {
            certificates.verify(leaf, intermediates, name, now, &self.algorithms)
        };
        match &self.source {
            TrustSource::Configured(certificates) => verify(certificates)?,
            TrustSource::System(cache) => {
                verify(system_certificates(cache)?).map_err(|error| match error {
                    Error::InvalidCertificate(CertificateError::UnknownIssuer) => {
                        Error::from(SystemTrustError::UnknownIssuer)
                    }
                    error => error,
                })?
            }
            TrustSource::Pinned(ca) => {
                let certificate = ca.certificate().ok_or(CertificateError::UnknownIssuer)?;
                let mut roots = RootCertStore::empty();
                roots.add(certificate.clone())?;
                verify(&TrustedCertificates {
                    roots,
                    pinned_certificates: vec![certificate.clone()],
                })?;
            }
            TrustSource::Unverified(Some(ca)) => {
                ca.find_in(slice::from_ref(leaf));
                ca.find_in(intermediates);
            }
            TrustSource::Unverified(None) => {}
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

impl TrustedCertificates {
    fn verify(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        now: UnixTime,
        algorithms: &WebPkiSupportedAlgorithms,
    ) -> Result<(), Error> {
        let parsed_leaf = ParsedCertificate::try_from(leaf)?;
        if self
            .pinned_certificates
            .iter()
            .any(|certificate| certificate[..] == leaf[..])
        {
            check_pinned(leaf, now)?;
        } else {
            verify_server_cert_signed_by_trust_anchor(
                &parsed_leaf,
                &self.roots,
                intermediates,
                now,
                algorithms.all,
            )
            .map_err(|error| match error {
                // The library reports "CA used as end entity", but the remedy is to trust the certificate.
                Error::InvalidCertificate(CertificateError::Other(_)) if is_self_issued(leaf) => {
                    Error::from(CertificateError::UnknownIssuer)
                }
                error => error,
            })?;
        }
        verify_server_name(&parsed_leaf, name)
    }
}

impl From<SystemTrustError> for Error {
    fn from(error: SystemTrustError) -> Self {
        CertificateError::Other(OtherError(Arc::new(error))).into()
    }
}

/// An empty result is not cached, so that certificates that are installed later take effect without a restart.
fn system_certificates(cache: &OnceLock<TrustedCertificates>) -> Result<&TrustedCertificates, Error> {
    if let Some(certificates) = cache.get() {
        return Ok(certificates);
    }
    let native_certificates = rustls_native_certs::load_native_certs().certs;
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(native_certificates.iter().cloned());
    if roots.is_empty() {
        return Err(SystemTrustError::NoRoots.into());
    }
    Ok(cache.get_or_init(|| TrustedCertificates {
        roots,
        pinned_certificates: native_certificates,
    }))
}

/// The checks of a leaf that chain verification would otherwise make.
fn check_pinned(leaf: &[u8], now: UnixTime) -> Result<(), CertificateError> {
    let certificate = CertificateInfo::from_der(leaf).ok_or(CertificateError::BadEncoding)?;
    certificate.check_validity(now)?;
    certificate
        .is_for_servers
        .then_some(())
        .ok_or(CertificateError::InvalidPurpose)
}

fn is_self_issued(certificate: &[u8]) -> bool {
    CertificateInfo::from_der(certificate).is_some_and(|certificate| certificate.is_self_issued())
}

#[cfg(test)]
mod tests {
    use super::{super::certificate_problem, *};
    use rcgen::{
        BasicConstraints, CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose, IsCa, KeyPair,
        date_time_ymd,
    };

    const HOST: &str = "idp.example";

    type Change = fn(&mut CertificateParams);

    fn params(common_name: &str, change: Change) -> CertificateParams {
        let mut params = CertificateParams::new([HOST.to_owned()]).unwrap();
        params.distinguished_name.push(DnType::CommonName, common_name);
        change(&mut params);
        params
    }

    fn self_signed_ca(change: Change) -> CertifiedIssuer<'static, KeyPair> {
        let mut params = params("CA", change);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap()
    }

    fn leaf(ca: &CertifiedIssuer<'static, KeyPair>, change: Change) -> CertificateDer<'static> {
        let signed = params("leaf", change).signed_by(&KeyPair::generate().unwrap(), ca);
        signed.unwrap().der().clone()
    }

    fn verify(trusted: &CertificateDer<'static>, presented: &CertificateDer<'static>) -> Result<(), String> {
        let trust = ServerTrust::only(vec![trusted.clone()]).unwrap();
        let name = ServerName::try_from(HOST).unwrap();
        match trust.verify_server_cert(presented, &[], &name, &[], UnixTime::now()) {
            Ok(_) => Ok(()),
            Err(Error::InvalidCertificate(error)) => Err(certificate_problem(&error)),
            Err(error) => panic!("{error}"),
        }
    }

    #[test]
    fn pinned_certificates_get_the_same_checks_as_issued_ones() {
        let cases: [(Change, Option<&str>); 5] = [
            (|_| {}, None),
            (
                |params| params.not_after = date_time_ymd(2020, 1, 1),
                Some("expired on 2020"),
            ),
            (
                |params| params.not_before = date_time_ymd(2200, 1, 1),
                Some("not valid before 2200"),
            ),
            (|params| params.subject_alt_names.clear(), Some("subjectAltName")),
            (
                |params| params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth],
                Some("serverAuth"),
            ),
        ];
        let ca = self_signed_ca(|_| {});
        for (change, problem) in cases {
            let (issued, own) = (leaf(&ca, change), self_signed_ca(change));
            for result in [
                verify(ca.der(), &issued),
                verify(&issued, &issued),
                verify(own.der(), own.der()),
            ] {
                match problem {
                    None => assert_eq!(result, Ok(())),
                    Some(problem) => assert!(result.clone().unwrap_err().contains(problem), "{result:?}"),
                }
            }
        }
    }

    #[test]
    fn a_pinned_certificate_covers_neither_its_siblings_nor_lookalikes() {
        let (ca, other) = (self_signed_ca(|_| {}), self_signed_ca(|_| {}));
        for result in [
            verify(&leaf(&ca, |_| {}), &leaf(&ca, |_| {})),
            verify(ca.der(), other.der()),
        ] {
            assert!(result.clone().unwrap_err().contains("another CA"), "{result:?}");
        }
    }

    #[test]
    fn a_fingerprint_trusts_one_ca_with_the_usual_checks() {
        use sha2::{Digest, Sha256};
        let (ca, other) = (self_signed_ca(|_| {}), self_signed_ca(|_| {}));
        let pinned_ca = PinnedCa::new(Sha256::digest(ca.der()).into());
        let accepts = |trust: ServerTrust, leaf: CertificateDer<'static>, host: &'static str| {
            let chain = [other.der().clone(), ca.der().clone()];
            let name = ServerName::try_from(host).unwrap();
            let result = trust.verify_server_cert(&leaf, &chain, &name, &[], UnixTime::now());
            result.is_ok()
        };
        let pinned = || ServerTrust::pinned(pinned_ca.clone());
        assert!(!accepts(pinned(), leaf(&ca, |_| {}), HOST), "it is not found yet");
        let search = ServerTrust::searching_for(pinned_ca.clone());
        assert!(accepts(search, leaf(&other, |_| {}), HOST));
        assert_eq!(pinned_ca.certificate(), Some(ca.der()));
        assert!(accepts(pinned(), leaf(&ca, |_| {}), HOST));
        // Anyone can append the public CA certificate to their own chain.
        assert!(!accepts(pinned(), leaf(&other, |_| {}), HOST));
        assert!(!accepts(pinned(), leaf(&ca, |_| {}), "other.example"));
        let expired = leaf(&ca, |params| params.not_after = date_time_ymd(2020, 1, 1));
        assert!(!accepts(pinned(), expired, HOST));
    }

    #[test]
    fn a_corrupt_ca_certificate_is_rejected() {
        let certificates = vec![self_signed_ca(|_| {}).der().clone(), vec![1, 2, 3].into()];
        let fault = ServerTrust::only(certificates).unwrap_err();
        assert!(fault.reason.contains("certificate 2"), "{fault}");
    }
}

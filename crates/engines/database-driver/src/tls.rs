//! TLS for database connections, from certificates in a connection's settings. No setting names a file.

use crate::InvalidInput;
use conclave_outbound::ServerTrust;
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, Error, SignatureScheme,
    client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    crypto::{WebPkiSupportedAlgorithms, ring, verify_tls13_signature_with_raw_key},
    pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime, pem::PemObject},
};
use std::sync::Arc;
use x509_parser::{parse_x509_certificate, x509::SubjectPublicKeyInfo};

/// What is checked of the server's certificate.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ServerCheck {
    Nothing,
    Issuer,
    IssuerAndName,
}

/// The PEM texts of a connection.
#[derive(Clone, Copy)]
pub struct TlsSettings<'a> {
    pub check: ServerCheck,
    /// By default the system's CA certificates.
    pub ca: Option<&'a str>,
    /// A client certificate with its chain, and its key.
    pub identity: Option<(&'a str, &'a str)>,
}

impl TlsSettings<'_> {
    pub fn client_config(&self) -> Result<ClientConfig, InvalidInput> {
        let configured_trust = self.ca.map(|ca| {
            ServerTrust::only(certificates(ca, "the CA")?)
                .map_err(|_| InvalidInput::new("the CA has a certificate that is not usable as a CA"))
        });
        let verifier: Arc<dyn ServerCertVerifier> = match (self.check, configured_trust.transpose()?) {
            (ServerCheck::Nothing, _) => Arc::new(KeyVerifier(
                ring::default_provider().signature_verification_algorithms,
            )),
            (ServerCheck::Issuer, Some(trust)) => Arc::new(IssuerVerifier(trust)),
            (ServerCheck::IssuerAndName, Some(trust)) => Arc::new(trust),
            // Anyone can get a certificate from a public CA, so the issuer alone would prove nothing.
            (_, None) => Arc::new(ServerTrust::system()),
        };
        let builder = ClientConfig::builder_with_provider(Arc::new(ring::default_provider()))
            .with_safe_default_protocol_versions()
            .expect("ring supports the default TLS versions")
            .dangerous()
            .with_custom_certificate_verifier(verifier);
        let Some((chain, key)) = self.identity else {
            return Ok(builder.with_no_client_auth());
        };
        let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).map_err(|_| {
            InvalidInput::new("the client certificate's key is not an unencrypted PEM private key")
        })?;
        builder
            .with_client_auth_cert(certificates(chain, "the client certificate")?, key)
            .map_err(|error| {
                InvalidInput(format!(
                    "the client certificate and its key are not usable: {error}"
                ))
            })
    }
}

/// The name that a server's certificate must have.
pub fn server_name(host: &str) -> Result<ServerName<'static>, InvalidInput> {
    ServerName::try_from(host.to_owned()).map_err(|_| {
        InvalidInput::new("a host must be a DNS name or an IP address; Unix sockets are not allowed")
    })
}

/// An error and its causes. A certificate's problem is put in plain words.
pub fn describe_error(error: &(dyn std::error::Error + 'static)) -> String {
    let chain = conclave_outbound::chain(error);
    // rustls has no variant for this error.
    if chain.contains("UnsupportedCertVersion") {
        return "the server's certificate is X.509 version 1; reissue it with a subjectAltName".into();
    }
    match conclave_outbound::tls_error(error) {
        Some(Error::InvalidCertificate(problem)) => {
            format!(
                "the server's certificate {}",
                conclave_outbound::certificate_problem(&problem)
            )
        }
        _ => chain,
    }
}

fn certificates(pem: &str, subject: &str) -> Result<Vec<CertificateDer<'static>>, InvalidInput> {
    let certificates: Option<Vec<_>> = CertificateDer::pem_slice_iter(pem.as_bytes())
        .map(Result::ok)
        .collect();
    certificates
        .filter(|certificates| !certificates.is_empty())
        .ok_or_else(|| {
            InvalidInput(format!(
                "{subject} must be PEM certificates, not the name of a file"
            ))
        })
}

/// Checks only that the server has its certificate's key. Unlike `ServerTrust::unverified`, it accepts X.509 version 1, which
/// the commands in the databases' manuals produce before OpenSSL 3.2.
#[derive(Debug)]
struct KeyVerifier(WebPkiSupportedAlgorithms);

fn public_key(certificate: &[u8]) -> Result<SubjectPublicKeyInfo<'_>, Error> {
    let (_, certificate) = parse_x509_certificate(certificate).map_err(|_| CertificateError::BadEncoding)?;
    Ok(certificate.tbs_certificate.subject_pki)
}

impl ServerCertVerifier for KeyVerifier {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let key = public_key(certificate)?.subject_public_key.data;
        // In TLS 1.2, a scheme does not name the curve.
        let schemes = self
            .0
            .mapping
            .iter()
            .filter(|(scheme, _)| *scheme == signature.scheme);
        let mut algorithms = schemes.flat_map(|(_, algorithms)| *algorithms);
        if algorithms.any(|algorithm| {
            algorithm
                .verify_signature(&key, message, signature.signature())
                .is_ok()
        }) {
            Ok(HandshakeSignatureValid::assertion())
        } else {
            Err(CertificateError::BadSignature.into())
        }
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature_with_raw_key(message, &public_key(certificate)?.raw.into(), signature, &self.0)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_schemes()
    }
}

/// Accepts any name. It relies on `ServerTrust` checking the name last.
#[derive(Debug)]
struct IssuerVerifier(ServerTrust);

impl ServerCertVerifier for IssuerVerifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        match self
            .0
            .verify_server_cert(leaf, intermediates, name, ocsp_response, now)
        {
            Err(Error::InvalidCertificate(
                CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. },
            )) => Ok(ServerCertVerified::assertion()),
            result => result,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_verify_schemes()
    }
}

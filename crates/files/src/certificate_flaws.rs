//! Why a certificate is refused, where the library's own words do not tell what to do about it.

use rustls::{CertificateError, Error as TlsError, OtherError};
use rustls_pki_types::CertificateDer;
use std::{io, sync::Arc};
use x509_parser::prelude::{FromDer, X509Certificate, X509Version};

/// What is wrong with a certificate, and how to come by a better one.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum CertificateFlaw {
    /// As `openssl x509 -req` of OpenSSL 3.0 makes them without an extension.
    #[error(
        "the certificate is of X.509 version 1, which cannot be used; issue it with an extension, which makes it \
         version 3 (openssl x509 -req … -extfile FILE, with a subjectAltName in FILE)"
    )]
    OldVersion,
    /// Its extended key usage names one use alone.
    #[error(
        "the certificate is not for both servers and clients, and a node is both; issue it with extendedKeyUsage \
         serverAuth and clientAuth"
    )]
    OneUseAlone,
}

impl CertificateFlaw {
    /// Whether a certificate is of a version that is refused everywhere.
    pub fn of_version(certificate: &[u8]) -> Option<Self> {
        let (_, certificate) = X509Certificate::from_der(certificate).ok()?;
        (certificate.version() != X509Version::V3).then_some(Self::OldVersion)
    }
}

impl From<CertificateFlaw> for TlsError {
    fn from(flaw: CertificateFlaw) -> Self {
        CertificateError::Other(OtherError(Arc::new(flaw))).into()
    }
}

/// Why a certificate was refused: the library's error, or ours where that says more.
pub fn explained(certificate: &CertificateDer<'_>, error: TlsError) -> TlsError {
    CertificateFlaw::of_version(certificate).map_or(error, Into::into)
}

/// What to say of a refused certificate. The library shows what others say of one as a program writes it.
pub fn tls_error_in_words(error: &TlsError) -> String {
    match error {
        TlsError::InvalidCertificate(CertificateError::Other(OtherError(reason))) => reason.to_string(),
        TlsError::InvalidCertificate(CertificateError::Revoked) => "the certificate is revoked".to_owned(),
        error => error.to_string(),
    }
}

/// The same of a connection that broke off, for whatever reason.
pub fn error_in_words(error: &io::Error) -> String {
    let refused = error.get_ref().and_then(|inner| inner.downcast_ref());
    refused.map_or_else(|| error.to_string(), tls_error_in_words)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refusals_are_told_in_words() {
        let told = |error: TlsError| error_in_words(&io::Error::new(io::ErrorKind::InvalidData, error));
        assert!(told(CertificateFlaw::OldVersion.into()).contains("version 1"));
        assert!(told(CertificateError::Revoked.into()).contains("revoked"));
        assert!(told(CertificateError::UnknownIssuer.into()).contains("UnknownIssuer"));
        assert_eq!(error_in_words(&io::Error::other("gone")), "gone");
    }
}

//! Actionable error messages for rejected certificates, for the cases in which rustls does not say how to fix
//! the problem.

use rustls::{CertificateError, Error as TlsError, OtherError};
use rustls_pki_types::CertificateDer;
use std::{io, sync::Arc};
use x509_parser::prelude::{FromDer, X509Certificate, X509Version};

/// A defect of a certificate. The message says how to issue a usable one.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum CertificateFlaw {
    /// An X.509 version 1 certificate, which `openssl x509 -req` in OpenSSL 3.0 creates if it is given no
    /// extension.
    #[error(
        "the certificate is X.509 version 1, which is not supported; reissue it with an extension, which \
         makes it version 3 (openssl x509 -req … -extfile FILE, with a subjectAltName in FILE)"
    )]
    OldVersion,
    /// The extended key usage allows only one of server and client authentication.
    #[error(
        "a node certificate must be valid for both servers and clients; issue it with extendedKeyUsage \
         serverAuth and clientAuth"
    )]
    OneUseAlone,
}

impl CertificateFlaw {
    /// Returns [`Self::OldVersion`] if the certificate is not X.509 version 3.
    pub fn of_version(certificate: &[u8]) -> Option<Self> {
        let (_, certificate) = X509Certificate::from_der(certificate).ok()?;
        (certificate.version() != X509Version::V3).then_some(Self::OldVersion)
    }
}

impl From<CertificateFlaw> for TlsError {
    fn from(defect: CertificateFlaw) -> Self {
        CertificateError::Other(OtherError(Arc::new(defect))).into()
    }
}

/// Replaces the rustls error for a rejected certificate with a more specific one, if there is one.
pub fn explain_error(certificate: &CertificateDer<'_>, error: TlsError) -> TlsError {
    CertificateFlaw::of_version(certificate).map_or(error, Into::into)
}

/// Formats a TLS error for users. rustls would print a custom verifier's error in `Debug` form.
pub fn describe_tls_error(error: &TlsError) -> String {
    match error {
        TlsError::InvalidCertificate(CertificateError::Other(OtherError(reason))) => reason.to_string(),
        TlsError::InvalidCertificate(CertificateError::Revoked) => "the certificate is revoked".to_owned(),
        error => error.to_string(),
    }
}

/// Formats a connection error for users, with [`describe_tls_error`] if it wraps a TLS error.
pub fn describe_io_error(error: &io::Error) -> String {
    let tls_error = error.get_ref().and_then(|inner| inner.downcast_ref());
    tls_error.map_or_else(|| error.to_string(), describe_tls_error)
}

// The released names of renamed items.
#[doc(hidden)]
pub use self::{
    describe_io_error as error_in_words, describe_tls_error as tls_error_in_words, explain_error as explained,
};

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn certificate_errors_are_human_readable() {
        let describe =
            |error: TlsError| describe_io_error(&io::Error::new(io::ErrorKind::InvalidData, error));
        assert!(describe(CertificateFlaw::OldVersion.into()).contains("version 1"));
        assert!(describe(CertificateError::Revoked.into()).contains("revoked"));
        assert!(describe(CertificateError::UnknownIssuer.into()).contains("UnknownIssuer"));
        assert_eq!(describe_io_error(&io::Error::other("gone")), "gone");
    }
}

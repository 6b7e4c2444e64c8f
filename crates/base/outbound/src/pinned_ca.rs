//! A CA that is known by its SHA-256 fingerprint. Its certificate may come from any source, because only the one with that
//! fingerprint is kept.

use rustls_pki_types::CertificateDer;
use sha2::{Digest, Sha256};
use std::{
    fmt,
    sync::{Arc, OnceLock},
};

/// A CA's fingerprint, and its certificate once that is found. Clones share the certificate. It is displayed as 64
/// hexadecimal digits.
#[derive(Clone, Debug)]
pub struct PinnedCa {
    fingerprint: [u8; 32],
    certificate: Arc<OnceLock<CertificateDer<'static>>>,
}

impl PinnedCa {
    /// A CA whose certificate is not known yet.
    pub fn new(fingerprint: [u8; 32]) -> Self {
        Self {
            fingerprint,
            certificate: Arc::default(),
        }
    }

    /// Keeps the candidate that has the fingerprint, if there is one.
    pub fn find_in(&self, candidates: &[CertificateDer<'_>]) {
        for candidate in candidates {
            if Sha256::digest(candidate)[..] == self.fingerprint {
                self.certificate.get_or_init(|| candidate.clone().into_owned());
            }
        }
    }

    /// The CA's certificate, if it has been found.
    pub fn certificate(&self) -> Option<&CertificateDer<'static>> {
        self.certificate.get()
    }
}

impl fmt::Display for PinnedCa {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.fingerprint
            .iter()
            .try_for_each(|byte| write!(formatter, "{byte:02x}"))
    }
}

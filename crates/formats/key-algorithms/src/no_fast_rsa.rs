//! Replaces `fast_rsa.rs` without the feature `fast-rsa`, so that the client for laptops does not compile AWS-LC.

use crate::{KeyMaterial, KeyType, SecretBytes, SignatureOptions, error::Result};
use std::sync::Arc;

/// No such key exists.
pub(crate) enum FastRsaKey {}

impl FastRsaKey {
    pub(crate) fn shared(_: KeyType, _: &[u8]) -> Option<Arc<Self>> {
        None
    }
}

impl KeyMaterial {
    pub(crate) fn sign_with_fast_rsa(&self, _: &[u8], _: &SignatureOptions) -> Option<Vec<u8>> {
        self.fast_rsa.as_ref().and(None)
    }

    pub(crate) fn decrypt_with_fast_rsa(&self, _: &[u8]) -> Option<Result<SecretBytes>> {
        self.fast_rsa.as_ref().and(None)
    }
}

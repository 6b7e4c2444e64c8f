//! Key wrapping with XChaCha20-Poly1305. The output starts with the nonce, and is bound to a context.

use super::{
    cipher::fresh_nonce,
    key::Key,
    xchacha::{self, AeadError},
};

/// Wraps `key` under `outer`.
pub(crate) fn wrap(outer: &Key, key: &Key, context: &[u8]) -> Vec<u8> {
    let nonce = fresh_nonce(outer, context, key.as_bytes());
    let ciphertext = xchacha::encrypt(outer, &nonce, context, key.as_bytes());
    [nonce.as_slice(), &ciphertext].concat()
}

/// The inverse of [`wrap`] for the same context.
pub(crate) fn unwrap(outer: &Key, wrapped_key: &[u8], context: &[u8]) -> Result<Key, AeadError> {
    let (nonce, ciphertext) = wrapped_key.split_first_chunk().ok_or(AeadError)?;
    let key = xchacha::decrypt(outer, nonce, context, ciphertext)?;
    Key::from_slice(&key).ok_or(AeadError)
}

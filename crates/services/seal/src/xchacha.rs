//! XChaCha20-Poly1305, built from HChaCha20 and ring's ChaCha20-Poly1305.
//!
//! For short plaintexts, ring takes a third of the time of the `chacha20poly1305` crate in a build for
//! generic CPUs. ring does not zeroize keys, so this module does.

use super::key::Key;
use chacha20::{
    cipher::{consts::U10, generic_array::GenericArray},
    hchacha,
};
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, Nonce, UnboundKey};
use std::hint::black_box;
use zeroize::{Zeroize, Zeroizing};

/// Returns the ciphertext followed by the tag.
pub(super) fn encrypt(key: &Key, nonce: &[u8; 24], associated_data: &[u8], plaintext: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(plaintext.len() + CHACHA20_POLY1305.tag_len());
    bytes.extend_from_slice(plaintext);
    with_subkey(key, nonce, |cipher, nonce| {
        cipher.seal_in_place_append_tag(nonce, Aad::from(associated_data), &mut bytes)
    })
    .expect("plaintexts are far below the cipher's limit of 256 GiB");
    bytes
}

/// The inverse of [`encrypt`].
pub(super) fn decrypt(
    key: &Key,
    nonce: &[u8; 24],
    associated_data: &[u8],
    ciphertext: &[u8],
) -> Result<Zeroizing<Vec<u8>>, AeadError> {
    let mut bytes = Zeroizing::new(ciphertext.to_vec());
    let plaintext_length = with_subkey(key, nonce, |cipher, nonce| {
        let plaintext = cipher.open_in_place(nonce, Aad::from(associated_data), &mut bytes);
        plaintext.map(|plaintext| plaintext.len())
    });
    bytes.truncate(plaintext_length.map_err(|_| AeadError)?);
    Ok(bytes)
}

/// Runs `work` with the subkey for this nonce, then erases the subkey.
fn with_subkey<T>(key: &Key, nonce: &[u8; 24], work: impl FnOnce(&LessSafeKey, Nonce) -> T) -> T {
    let (nonce_prefix, nonce_suffix) = nonce.split_at(16);
    let mut derived_key = hchacha::<U10>(key.as_bytes().into(), GenericArray::from_slice(nonce_prefix));
    let mut subkey = Zeroizing::new([0; 32]);
    subkey.copy_from_slice(&derived_key);
    derived_key.as_mut_slice().zeroize();
    let mut short_nonce = [0; 12];
    short_nonce[4..].copy_from_slice(nonce_suffix);
    let mut cipher = aead_key(&subkey);
    let result = work(&cipher, Nonce::assume_unique_for_key(short_nonce));
    // Repeat the key setup with a zero key, to overwrite the same memory locations.
    cipher = aead_key(&[0; 32]);
    black_box(&cipher);
    result
}

#[inline(never)]
fn aead_key(key: &[u8; 32]) -> LessSafeKey {
    LessSafeKey::new(UnboundKey::new(&CHACHA20_POLY1305, key).expect("the key has 32 bytes"))
}

/// Decryption failed: the key, the ciphertext or the associated data is wrong.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("decryption failed: the key is wrong, or the ciphertext is corrupt or misplaced")]
pub struct AeadError;

#[cfg(test)]
mod tests {
    use super::*;
    use chacha20poly1305::{
        KeyInit, XChaCha20Poly1305,
        aead::{Aead, Payload},
    };
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn output_matches_another_implementation(key: [u8; 32], nonce: [u8; 24], associated: Vec<u8>, plaintext: Vec<u8>) {
            let ciphertext = encrypt(&key.into(), &nonce, &associated, &plaintext);
            let payload = Payload { msg: &plaintext, aad: &associated };
            let other = XChaCha20Poly1305::new(&key.into()).encrypt(&nonce.into(), payload);
            prop_assert_eq!(&ciphertext, &other.unwrap());
            let opened = decrypt(&key.into(), &nonce, &associated, &ciphertext).unwrap();
            prop_assert_eq!(opened.as_slice(), plaintext.as_slice());
            let cut_off = &ciphertext[..ciphertext.len() - 1];
            prop_assert_eq!(decrypt(&key.into(), &nonce, &associated, cut_off), Err(AeadError));
        }
    }
}

//! Authenticated encryption of stored data with XChaCha20-Poly1305: nonces and associated data.
//!
//! A nonce is an HMAC over fresh randomness, the associated data and the plaintext. It is as good as random,
//! and two clones of a virtual machine that draw the same randomness still never use one nonce for different
//! plaintexts.
//!
//! The associated data binds a ciphertext to its keyring, secret, value ID, kind and key term, so ciphertexts
//! cannot be swapped. Authorization records and the keyring are also bound to the revision that their write
//! creates, so an old one cannot be replayed.

use super::{
    key::Key,
    xchacha::{self, AeadError},
};
use conclave_cluster::model::{Ciphertext, NameHmac, SecretId, ValueId};
use conclave_types::random::random_bytes;
use zeroize::Zeroizing;

/// The kind of data in a ciphertext. The numbers are part of the format: never reorder, only append.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u8)]
pub enum Kind {
    /// The keyring.
    Keyring = 0,
    /// A secret's name.
    Name = 1,
    /// A version's value.
    Value = 2,
    /// A secret's metadata.
    Metadata = 3,
    /// A version's metadata.
    VersionMetadata = 4,
    /// The encrypted part of an audit entry.
    AuditRecord = 5,
    /// A node's key for signing audit checkpoints.
    SigningKey = 6,
    /// A version of a secrets engine's key. It is stored like a value, but cannot be decrypted as one.
    KeyMaterial = 7,
    /// The content of a history note.
    HistoryNote = 8,
}

/// The context that a ciphertext is bound to, in addition to the value ID and key term stored with it.
pub trait CipherContext {
    /// Encodes the associated data. Every field has a fixed length, so the encoding is unambiguous.
    fn associated_data(&self, keyring: &KeyringId, value_id: &ValueId, key_term: u32) -> Vec<u8>;
}

/// The context of a ciphertext that is not a lease's content.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Binding {
    /// The secret that the data belongs to; all zeroes if there is none.
    pub secret: SecretId,
    pub kind: Kind,
    /// For authorization records and the keyring: the secret's `sealed_revision` after the write.
    pub sealed_revision: Option<u64>,
}

/// The context of a lease's encrypted content.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct LeaseBinding {
    /// The lease's ID.
    pub lease: [u8; 16],
    /// The store that the lease belongs to.
    pub store: NameHmac,
}

/// A keyring's random id.
pub(crate) type KeyringId = [u8; 16];

/// Encrypts with a fresh nonce and value ID.
pub(crate) fn encrypt(
    keyring: &KeyringId,
    key_term: u32,
    key: &Key,
    binding: &impl CipherContext,
    plaintext: &[u8],
) -> Ciphertext {
    encrypt_with(random_bytes(), keyring, key_term, key, binding, plaintext)
}

/// Like [`encrypt`], for a plaintext that `make` builds from a fresh salt.
pub(crate) fn encrypt_salted(
    keyring: &KeyringId,
    key_term: u32,
    key: &Key,
    binding: &impl CipherContext,
    make: impl FnOnce(&[u8; 32]) -> Zeroizing<Vec<u8>>,
) -> Ciphertext {
    let entropy = random_bytes::<{ RANDOM_BYTES + 32 }>();
    let (salt, entropy) = entropy
        .split_first_chunk()
        .expect("the buffer includes 32 bytes for the salt");
    let entropy = *entropy.first_chunk().expect("DRAWN_BYTES remain after the salt");
    encrypt_with(entropy, keyring, key_term, key, binding, &make(salt))
}

/// Random bytes per ciphertext: 16 for the value ID and the rest for the nonce. They are drawn in one system
/// call, because a call takes as long as encrypting a short value.
const RANDOM_BYTES: usize = 48;

fn encrypt_with(
    entropy: [u8; RANDOM_BYTES],
    keyring: &KeyringId,
    key_term: u32,
    key: &Key,
    binding: &impl CipherContext,
    plaintext: &[u8],
) -> Ciphertext {
    let (id_bytes, nonce_entropy) = entropy
        .split_first_chunk()
        .expect("32 bytes are left for the nonce");
    let value_id = ValueId(*id_bytes);
    let associated_data = binding.associated_data(keyring, &value_id, key_term);
    let nonce = derive_nonce(nonce_entropy, key, &associated_data, plaintext);
    Ciphertext {
        key_term,
        value_id,
        nonce,
        ciphertext: xchacha::encrypt(key, &nonce, &associated_data, plaintext).into(),
    }
}

/// Decrypts the output of [`encrypt`], given the same key and binding.
pub(crate) fn decrypt(
    keyring: &KeyringId,
    key: &Key,
    binding: &impl CipherContext,
    ciphertext: &Ciphertext,
) -> Result<Zeroizing<Vec<u8>>, AeadError> {
    let associated_data = binding.associated_data(keyring, &ciphertext.value_id, ciphertext.key_term);
    xchacha::decrypt(key, &ciphertext.nonce, &associated_data, &ciphertext.ciphertext)
}

/// Derives a nonce that is never used with a different plaintext or associated data under `key`.
pub(super) fn fresh_nonce(key: &Key, associated_data: &[u8], plaintext: &[u8]) -> [u8; 24] {
    derive_nonce(&random_bytes::<32>(), key, associated_data, plaintext)
}

fn derive_nonce(entropy: &[u8], key: &Key, associated_data: &[u8], plaintext: &[u8]) -> [u8; 24] {
    let length = (associated_data.len() as u64).to_be_bytes();
    let mac = key.mac(&[
        b"conclave nonce 1\0",
        entropy,
        &length,
        associated_data,
        plaintext,
    ]);
    let mut nonce = [0; 24];
    nonce.copy_from_slice(&mac[..24]);
    nonce
}

impl CipherContext for Binding {
    fn associated_data(&self, keyring: &KeyringId, value_id: &ValueId, key_term: u32) -> Vec<u8> {
        let mut data = Vec::with_capacity(80);
        data.extend_from_slice(b"conclave seal 1\0");
        data.extend_from_slice(keyring);
        data.extend_from_slice(&self.secret.0);
        data.extend_from_slice(&value_id.0);
        data.push(self.kind as u8);
        data.extend_from_slice(&key_term.to_be_bytes());
        data.push(u8::from(self.sealed_revision.is_some()));
        data.extend_from_slice(&self.sealed_revision.unwrap_or(0).to_be_bytes());
        data
    }
}

impl CipherContext for LeaseBinding {
    fn associated_data(&self, keyring: &KeyringId, value_id: &ValueId, key_term: u32) -> Vec<u8> {
        let mut data = Vec::with_capacity(88);
        data.extend_from_slice(b"conclave lease 1\0");
        data.extend_from_slice(keyring);
        data.extend_from_slice(&self.lease);
        data.extend_from_slice(&self.store.0);
        data.extend_from_slice(&value_id.0);
        data.extend_from_slice(&key_term.to_be_bytes());
        data
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const BINDING: Binding = Binding {
        secret: SecretId([2; 16]),
        kind: Kind::Value,
        sealed_revision: Some(7),
    };

    #[test]
    fn decryption_requires_the_same_binding() {
        let key = Key::random();
        let sealed = encrypt(&[1; 16], 3, &key, &BINDING, b"value");
        assert_eq!(
            decrypt(&[1; 16], &key, &BINDING, &sealed).unwrap().as_slice(),
            b"value"
        );

        assert_eq!(
            decrypt(&[1; 16], &Key::random(), &BINDING, &sealed),
            Err(AeadError)
        );
        assert_eq!(decrypt(&[9; 16], &key, &BINDING, &sealed), Err(AeadError));
        for other in [
            Binding {
                secret: SecretId([3; 16]),
                ..BINDING
            },
            Binding {
                kind: Kind::Name,
                ..BINDING
            },
            // The replay of an old policy: the same bytes where a later revision is expected.
            Binding {
                sealed_revision: Some(8),
                ..BINDING
            },
            Binding {
                sealed_revision: None,
                ..BINDING
            },
        ] {
            assert_eq!(decrypt(&[1; 16], &key, &other, &sealed), Err(AeadError));
        }
        assert_eq!(
            decrypt(
                &[1; 16],
                &key,
                &BINDING,
                &Ciphertext {
                    key_term: 4,
                    ..sealed.clone()
                }
            ),
            Err(AeadError)
        );
        let moved = Ciphertext {
            value_id: ValueId([0; 16]),
            ..sealed.clone()
        };
        assert_eq!(decrypt(&[1; 16], &key, &BINDING, &moved), Err(AeadError));
    }

    #[test]
    fn the_associated_data_format_is_stable() {
        use crate::golden::{SECRET, golden};
        let binding = Binding {
            secret: SECRET,
            ..BINDING
        };
        let bound = binding.associated_data(&[1; 16], &ValueId([0xbb; 16]), 2);
        assert_eq!(bound, golden("associated_data"));
        let binding = LeaseBinding {
            lease: SECRET.0,
            store: NameHmac([0xcc; 16]),
        };
        let bound = binding.associated_data(&[1; 16], &ValueId([0xbb; 16]), 2);
        assert_eq!(bound, golden("lease_associated_data"));
    }

    #[test]
    fn equal_plaintexts_have_different_ciphertexts() {
        let key = Key::random();
        let (a, b) = (
            encrypt(&[1; 16], 3, &key, &BINDING, b"same"),
            encrypt(&[1; 16], 3, &key, &BINDING, b"same"),
        );
        assert!(a.nonce != b.nonce && a.value_id != b.value_id && a.ciphertext != b.ciphertext);
    }

    #[test]
    fn equal_randomness_does_not_reuse_a_nonce_for_different_plaintexts() {
        let (key, drawn) = (Key::random(), [7; 32]);
        let nonce = |associated: &[u8], plaintext: &[u8]| derive_nonce(&drawn, &key, associated, plaintext);
        let first = nonce(b"bound", b"one");
        assert_eq!(first, nonce(b"bound", b"one"));
        assert_ne!(first, nonce(b"bound", b"two"));
        assert_ne!(first, nonce(b"boun", b"done"));
        assert_ne!(first, derive_nonce(&[8; 32], &key, b"bound", b"one"));
        assert_ne!(first, derive_nonce(&drawn, &Key::random(), b"bound", b"one"));
        // The whole nonce is derived; it does not expose the random input.
        assert_ne!(first[..], drawn[..24]);
    }

    proptest! {
        #[test]
        fn any_flipped_bit_is_detected(plaintext: Vec<u8>, at: prop::sample::Index, bit in 0..8_u8) {
            let key = Key::random();
            let sealed = encrypt(&[1; 16], 3, &key, &BINDING, &plaintext);
            let mut bytes = sealed.ciphertext.to_vec();
            let at = at.index(bytes.len());
            bytes[at] ^= 1 << bit;
            let flipped = Ciphertext { ciphertext: bytes.into(), ..sealed };
            prop_assert_eq!(decrypt(&[1; 16], &key, &BINDING, &flipped), Err(AeadError));
        }
    }
}

//! Encrypts unseal keys and root tokens to a recipient's PGP public key, so that not even the requester can
//! read them.
//!
//! The PGP library leaves the choice of subkey to its caller. This module uses the newest encryption subkey
//! that is neither expired nor revoked. Anyone can append subkeys to a public key, so only those signed by
//! the primary key are considered.

use bytes::Bytes;
use pgp::{
    composed::{Deserializable, MessageBuilder, SignedPublicKey, SignedPublicSubKey},
    crypto::sym::SymmetricKeyAlgorithm,
    packet::{Packet, PacketParser, PublicKey, PublicSubkey, Signature, SignatureType},
    ser::Serialize,
    types::{
        EcdhPublicParams, EcdhPublicParamsCurve, EcdsaPublicParams, EncryptionKey, KeyDetails, KeyVersion,
        PublicParams, Tag, Timestamp,
    },
};
use rand::{rand_core::UnwrapErr, rngs::SysRng};
use zeroize::Zeroizing;

/// An OpenPGP message.
pub struct PgpMessage {
    /// The fingerprint of the recipient's key.
    pub fingerprint: String,
    /// The binary message, without ASCII armor.
    pub message: Vec<u8>,
}

/// A PGP public key that is usable for encryption.
pub struct PgpKey {
    fingerprint: String,
    part: EncryptionTarget,
}

/// The primary key or subkey that is used for encryption.
enum EncryptionTarget {
    Primary(PublicKey),
    Subkey(PublicSubkey),
}

/// Why a PGP key cannot be used for encryption.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum PgpKeyError {
    /// The input is not a binary public key. Armored and private keys are rejected too.
    #[error("it is not a binary public key, or is incomplete; export one with `gpg --export`")]
    Unreadable,
    /// The input has several keys, so the recipient is ambiguous.
    #[error("it contains several keys; export only one")]
    Several,
    /// The primary key is revoked.
    #[error("it was revoked")]
    Revoked,
    /// The primary key has expired.
    #[error("it has expired")]
    Expired,
    /// The key can only sign, or its encryption subkeys are expired, revoked, too weak or of an unknown kind.
    #[error(
        "it has no usable encryption key or subkey: each is expired, revoked, only for signing, RSA below 2048 bits, or on an unsupported curve"
    )]
    Unfit,
    /// The key, or every subkey that could be used, has an algorithm that is not implemented.
    #[error(
        "it uses {0}, which is not supported; use RSA, Curve25519, NIST P-256, P-384 or P-521, brainpoolP256r1 or brainpoolP384r1"
    )]
    UnsupportedAlgorithm(&'static str),
}

/// RSA keys below 2048 bits are too weak.
const RSA_BYTES_MIN: usize = 256;

impl PgpKey {
    /// Parses a binary public key and checks that encryption works with it.
    pub fn read(bytes: &[u8]) -> Result<Self, PgpKeyError> {
        let bytes = without_trust_packets(bytes);
        let mut keys = SignedPublicKey::from_bytes_many(&bytes[..]).map_err(|_| PgpKeyError::Unreadable)?;
        let key = keys.next().and_then(Result::ok).ok_or(PgpKeyError::Unreadable)?;
        if keys.next().is_some() {
            return Err(PgpKeyError::Several);
        }
        Self::of(key, Timestamp::now())
    }

    fn of(key: SignedPublicKey, now: Timestamp) -> Result<Self, PgpKeyError> {
        let primary = &key.primary_key;
        let mut revocations = key.details.revocation_signatures.iter();
        if revocations.any(|revocation| revocation.verify_key(primary).is_ok()) {
            return Err(PgpKeyError::Revoked);
        }
        let signature = newest_self_signature(&key)
            .ok_or_else(|| unsupported_algorithm_error(primary).unwrap_or(PgpKeyError::Unreadable))?;
        if has_expired(primary, signature, now) {
            return Err(PgpKeyError::Expired);
        }
        let is_for_all = allows_encryption(signature);
        let mut subkeys = key.public_subkeys;
        subkeys.retain(|subkey| is_usable_subkey(subkey, primary, now));
        subkeys.sort_by_key(|subkey| std::cmp::Reverse(subkey.key.created_at()));
        let algorithm_error = subkeys
            .iter()
            .find_map(|subkey| unsupported_algorithm_error(&subkey.key));
        let fingerprint = primary.fingerprint().to_string();
        let parts = subkeys
            .into_iter()
            .map(|subkey| EncryptionTarget::Subkey(subkey.key));
        let primary_target = is_for_all.then_some(EncryptionTarget::Primary(key.primary_key));
        // Try encrypting now, so that it cannot fail after the new keys have taken effect.
        let part = parts
            .chain(primary_target)
            .find(|part| part.encrypt(b"").is_some());
        let part = part.ok_or(algorithm_error.unwrap_or(PgpKeyError::Unfit))?;
        Ok(Self { fingerprint, part })
    }

    /// The fingerprint, in hexadecimal.
    pub fn fingerprint(&self) -> &str {
        &self.fingerprint
    }

    /// Encrypts a text to this key.
    pub fn encrypt(&self, text: &str) -> Result<PgpMessage, PgpKeyError> {
        Ok(PgpMessage {
            fingerprint: self.fingerprint.clone(),
            message: self.part.encrypt(text.as_bytes()).ok_or(PgpKeyError::Unfit)?,
        })
    }
}

impl EncryptionTarget {
    fn encrypt(&self, plaintext: &[u8]) -> Option<Vec<u8>> {
        match self {
            Self::Primary(key) => encrypt(key, plaintext),
            Self::Subkey(key) => encrypt(key, plaintext),
        }
    }
}

/// Removes the trust packets that `gpg --export-options backup` adds. They describe the exporter's keyring, and
/// readers should ignore them (RFC 9580, section 5.10). All other bytes are kept.
fn without_trust_packets(bytes: &[u8]) -> Vec<u8> {
    let (mut output, mut rest) = (Vec::with_capacity(bytes.len()), bytes);
    loop {
        let before = rest;
        let packet = PacketParser::new(&mut rest).next();
        let read = &before[..before.len() - rest.len()];
        // Stop at the first error: the input is unauthenticated, and each further byte could be another error.
        if !matches!(packet, Some(Ok(_))) || read.is_empty() {
            output.extend_from_slice(before);
            return output;
        }
        if !matches!(packet, Some(Ok(Packet::Trust(_)))) {
            output.extend_from_slice(read);
        }
    }
}

/// The error for a key whose algorithm the library can parse but not use.
fn unsupported_algorithm_error(key: &impl KeyDetails) -> Option<PgpKeyError> {
    let algorithm = match key.public_params() {
        PublicParams::Elgamal(_) => "ElGamal",
        PublicParams::ECDSA(EcdsaPublicParams::Unsupported { .. })
        | PublicParams::ECDH(EcdhPublicParams {
            curve_params:
                EcdhPublicParamsCurve::Brainpool512 { .. } | EcdhPublicParamsCurve::Unsupported { .. },
            ..
        }) => "brainpoolP512r1 or another uncommon curve",
        _ => return None,
    };
    Some(PgpKeyError::UnsupportedAlgorithm(algorithm))
}

/// Returns `None` if the key is too weak or of a kind that the library does not know.
fn encrypt(key: &impl EncryptionKey, plaintext: &[u8]) -> Option<Vec<u8>> {
    if let PublicParams::RSA(params) = key.public_params()
        && params.write_len() < RSA_BYTES_MIN
    {
        return None;
    }
    // The library copies the plaintext and encrypts the copy in place.
    let plaintext = Bytes::from_owner(Zeroizing::new(plaintext.to_vec()));
    // SEIPD version 1 is the format that all OpenPGP implementations read.
    let message = MessageBuilder::from_bytes("", plaintext);
    let mut random = UnwrapErr(SysRng);
    let mut message = message.seipd_v1(&mut random, SymmetricKeyAlgorithm::AES256);
    message.encrypt_to_key(&mut random, key).ok()?;
    message.to_vec(&mut random).ok()
}

/// Returns the newest valid self-signature. Third-party signatures are ignored.
fn newest_self_signature(key: &SignedPublicKey) -> Option<&Signature> {
    let primary = &key.primary_key;
    let user_signatures = key.details.users.iter().filter_map(|name| {
        let is_own = |signature: &&Signature| {
            signature
                .verify_certification(primary, Tag::UserId, &name.id)
                .is_ok()
        };
        let last = newest(name.signatures.iter().filter(is_own));
        last.filter(|last| last.typ() != Some(SignatureType::CertRevocation))
    });
    let is_own = |signature: &&Signature| signature.verify_key(primary).is_ok();
    let direct_signature = newest(key.details.direct_signatures.iter().filter(is_own));
    match primary.version() {
        KeyVersion::V6 => direct_signature,
        _ => newest(user_signatures).or(direct_signature),
    }
}

fn is_usable_subkey(subkey: &SignedPublicSubKey, primary: &PublicKey, now: Timestamp) -> bool {
    let is_own = |signature: &&Signature| signature.verify_subkey_binding(primary, &subkey.key).is_ok();
    let (revocations, bound): (Vec<&Signature>, Vec<_>) = subkey
        .signatures
        .iter()
        .filter(is_own)
        .partition(|signature| signature.typ() == Some(SignatureType::SubkeyRevocation));
    revocations.is_empty()
        && newest(bound.into_iter())
            .is_some_and(|last| allows_encryption(last) && !has_expired(&subkey.key, last, now))
}

fn newest<'s>(signatures: impl Iterator<Item = &'s Signature>) -> Option<&'s Signature> {
    signatures.max_by_key(|signature| signature.created())
}

fn allows_encryption(signature: &Signature) -> bool {
    let uses = signature.key_flags();
    uses.encrypt_comms() || uses.encrypt_storage()
}

/// Whether the key or its self-signature has expired. A validity period of 0 means no expiry.
fn has_expired(key: &impl KeyDetails, signature: &Signature, now: Timestamp) -> bool {
    let validity_periods = [
        (Some(key.created_at()), signature.key_expiration_time()),
        (signature.created(), signature.signature_expiration_time()),
    ];
    validity_periods.into_iter().any(|(from, lifetime)| {
        let (from, lifetime_s) = (
            from.map_or(0, Timestamp::as_secs),
            lifetime.and_then(|lifetime| lifetime.as_secs()).unwrap_or(0),
        );
        lifetime_s > 0 && u64::from(from) + u64::from(lifetime_s) <= u64::from(now.as_secs())
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::example_key;
    use pgp::{
        composed::{
            EncryptionCaps, KeyType, Message, SecretKeyParamsBuilder, SignedSecretKey, SubkeyParamsBuilder,
        },
        types::Password,
    };

    /// Generates a signing key with an encryption subkey of each given type.
    fn key(parts: &[KeyType]) -> SignedSecretKey {
        let mut builder = SecretKeyParamsBuilder::default();
        builder
            .key_type(KeyType::Ed25519Legacy)
            .can_certify(true)
            .can_sign(true)
            .primary_user_id("Alice <alice@example.com>".to_owned());
        for part in parts {
            let part = SubkeyParamsBuilder::default()
                .key_type(part.clone())
                .can_encrypt(EncryptionCaps::All)
                .build();
            builder.subkey(part.unwrap());
        }
        builder.build().unwrap().generate(&mut rand::rng()).unwrap()
    }

    fn exported(key: &SignedPublicKey) -> Vec<u8> {
        key.to_bytes().unwrap()
    }

    fn decrypted(message: &[u8], key: &SignedSecretKey) -> Option<Vec<u8>> {
        let message = Message::from_bytes(message).unwrap();
        let message = message.decrypt(&Password::empty(), key);
        message.ok()?.as_data_vec().ok()
    }

    #[test]
    fn only_the_recipient_can_decrypt() {
        let (alice, mallory) = (key(&[KeyType::X25519]), key(&[KeyType::X25519]));
        let public = alice.to_public_key();
        let read = PgpKey::read(&exported(&public)).unwrap();
        assert_eq!(read.fingerprint(), format!("{:x}", public.fingerprint()));
        let PgpMessage { fingerprint, message } = read.encrypt("a share").unwrap();
        assert_eq!(fingerprint, read.fingerprint());
        assert_eq!(decrypted(&message, &alice).as_deref(), Some(&b"a share"[..]));
        assert_eq!(decrypted(&message, &mallory), None);
        assert!(!message.windows(5).any(|bytes| bytes == b"share"));
    }

    #[test]
    fn subkeys_added_by_a_third_party_are_ignored() {
        let (alice, mallory) = (key(&[]), key(&[KeyType::X25519]));
        let mut public = alice.to_public_key();
        assert_eq!(PgpKey::read(&exported(&public)).err(), Some(PgpKeyError::Unfit));
        public.public_subkeys = mallory.to_public_key().public_subkeys;
        assert_eq!(PgpKey::read(&exported(&public)).err(), Some(PgpKeyError::Unfit));
    }

    #[test]
    fn the_input_must_be_exactly_one_public_key() {
        let public = exported(&key(&[KeyType::X25519]).to_public_key());
        let secret = key(&[KeyType::X25519]).to_bytes().unwrap();
        let armoured = key(&[]).to_public_key().to_armored_bytes(None.into()).unwrap();
        for (bytes, refused) in [
            (&b""[..], PgpKeyError::Unreadable),
            (b"no key", PgpKeyError::Unreadable),
            (&secret, PgpKeyError::Unreadable),
            (&armoured, PgpKeyError::Unreadable),
            (&[public.clone(), public.clone()].concat(), PgpKeyError::Several),
        ] {
            assert_eq!(PgpKey::read(bytes).err(), Some(refused), "{} bytes", bytes.len());
        }
        for length in 0..public.len() {
            assert!(
                PgpKey::read(&public[..length]).is_err(),
                "cut off after {length} bytes"
            );
        }
    }

    /// The keys were generated with GnuPG.
    #[test]
    fn a_key_is_used_as_its_owner_allows() {
        let read = |name| PgpKey::read(&example_key(name));
        let good = read("good").unwrap();
        assert_eq!(good.fingerprint(), "a0cce1cc35f9e282b37cfcf9024d24cbdb811f99");
        for (name, refused) in [
            ("expired", PgpKeyError::Expired),
            ("expired_part", PgpKeyError::Unfit),
            ("revoked", PgpKeyError::Revoked),
            ("weak", PgpKeyError::Unfit),
        ] {
            assert_eq!(read(name).err(), Some(refused), "{name}");
        }
    }

    #[test]
    fn backup_exports_are_read_and_unsupported_algorithms_are_named() {
        let read = |name| PgpKey::read(&example_key(name));
        for name in ["backup", "brainpool", "brainpool_subkey"] {
            read(name).unwrap().encrypt("a share").unwrap();
        }
        for (name, algorithm) in [("brainpool512", "brainpoolP512r1"), ("elgamal", "ElGamal")] {
            let message = read(name).err().unwrap().to_string();
            assert!(message.contains(algorithm), "{name}: {message}");
        }
    }
}

//! Signatures in SSH's encoding (RFC 8332, RFC 5656 and RFC 8709).

use super::{
    KeyAlgorithm, Result, SshPublicKey,
    wire::{Reader, Writer},
};
use conclave_key_algorithms::{
    HashAlgorithm, KeyMaterial, KeyType, Marshaling, PublicKey, RsaSignatureScheme, SignatureOptions,
};
use ring::signature::{self as ring_signature, RsaPublicKeyComponents};

/// The algorithms with which an RSA key can sign.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum RsaSignature {
    Sha1,
    Sha256,
    Sha512,
}

impl RsaSignature {
    pub(crate) fn parse(name: &str) -> Option<Self> {
        let mut algorithms = [Self::Sha1, Self::Sha256, Self::Sha512].into_iter();
        algorithms.find(|algorithm| algorithm.name() == name)
    }

    fn name(self) -> &'static str {
        match self {
            Self::Sha1 => "ssh-rsa",
            Self::Sha256 => "rsa-sha2-256",
            Self::Sha512 => "rsa-sha2-512",
        }
    }

    fn hash(self) -> HashAlgorithm {
        match self {
            Self::Sha1 => HashAlgorithm::Sha1,
            Self::Sha256 => HashAlgorithm::Sha256,
            Self::Sha512 => HashAlgorithm::Sha512,
        }
    }
}

/// Signs a message. Other keys than RSA have one algorithm, and ignore `rsa_signature`.
pub(super) fn sign(key: &KeyMaterial, message: &[u8], rsa_signature: RsaSignature) -> Result<Vec<u8>> {
    let algorithm = KeyAlgorithm::of(key.key_type())?;
    let (name, bytes) = match (algorithm, algorithm.curve()) {
        (KeyAlgorithm::Rsa, _) => (
            rsa_signature.name(),
            key.sign(message, &[], &options(rsa_signature.hash()))?,
        ),
        (_, Some((_, hash, _))) => {
            let signature = key.sign(message, &[], &options(hash))?;
            let mut integers = Vec::new();
            for integer in signature.chunks(signature.len() / 2) {
                integers.put_mpint(integer);
            }
            (algorithm.name(), integers)
        }
        _ => (
            algorithm.name(),
            key.sign(message, &[], &SignatureOptions::default())?,
        ),
    };
    let mut signature = Vec::new();
    signature.put_string(name);
    signature.put_string(bytes);
    Ok(signature)
}

/// `None` unless the signature is valid.
pub(super) fn verify(key: &SshPublicKey, message: &[u8], signature: &[u8]) -> Option<()> {
    let (mut fields, mut signature) = (key.fields(), Reader::new(signature));
    let (name, bytes) = (signature.text()?, signature.string()?);
    let algorithm = key.shape.algorithm;
    let result = match (algorithm, algorithm.curve()) {
        (KeyAlgorithm::Rsa, _) => {
            let parameters = match RsaSignature::parse(name)? {
                RsaSignature::Sha1 => &ring_signature::RSA_PKCS1_2048_8192_SHA1_FOR_LEGACY_USE_ONLY,
                RsaSignature::Sha256 => &ring_signature::RSA_PKCS1_2048_8192_SHA256,
                RsaSignature::Sha512 => &ring_signature::RSA_PKCS1_2048_8192_SHA512,
            };
            let (e, n) = (fields.mpint()?, fields.mpint()?);
            return RsaPublicKeyComponents { n, e }
                .verify(parameters, message, bytes)
                .ok();
        }
        _ if name != algorithm.name() => return None,
        (KeyAlgorithm::Ed25519, _) => {
            let public_key = PublicKey::from_bytes(KeyType::Ed25519, fields.string()?).ok()?;
            public_key.verify(message, bytes, &SignatureOptions::default())
        }
        (_, curve) => {
            let (key_type, hash, bits) = curve?;
            let (mut integers, mut fixed_width) = (Reader::new(bytes), Vec::<u8>::new());
            for integer in [integers.mpint()?, integers.mpint()?] {
                fixed_width.extend(vec![0; bits.div_ceil(8).checked_sub(integer.len())?]);
                fixed_width.extend(integer);
            }
            fields.skip_strings(1)?;
            let public_key = PublicKey::from_bytes(key_type, fields.string()?).ok()?;
            public_key.verify(message, &fixed_width, &options(hash))
        }
    };
    result.ok()?.then_some(())
}

fn options(hash: HashAlgorithm) -> SignatureOptions {
    SignatureOptions {
        hash: Some(hash),
        rsa_scheme: RsaSignatureScheme::Pkcs1v15,
        marshaling: Marshaling::Jws,
        ..SignatureOptions::default()
    }
}

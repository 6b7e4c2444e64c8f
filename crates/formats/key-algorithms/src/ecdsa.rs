//! ECDSA on the NIST curves. A signature here is `r` and `s` with the curve's width each, and a point is uncompressed.
//!
//! *ring* is several times faster, but has only P-256 with SHA-256 and P-384 with SHA-384, and always hashes the input
//! itself. RustCrypto does the rest.

use crate::{
    HashAlgorithm, SecretBytes, SignatureOptions,
    asn1::fixed_width,
    error::{KeyError, Result},
    random::RandomSource,
    random_bytes,
};
use der::{
    Decode, Encode,
    asn1::{ObjectIdentifier, UintRef},
};
use p256::ecdsa::signature::hazmat::{PrehashSigner, PrehashVerifier, RandomizedPrehashSigner};
use ring::{
    rand::SystemRandom,
    signature::{
        self as ring_signature, EcdsaKeyPair, EcdsaSigningAlgorithm, EcdsaVerificationAlgorithm,
        UnparsedPublicKey,
    },
};

const SIGNING_FAILED: KeyError = KeyError::Internal("ECDSA signing failed");
/// The first byte of an uncompressed point.
pub(crate) const UNCOMPRESSED: u8 = 4;

#[derive(Clone, Copy)]
pub(crate) enum Curve {
    P224,
    P256,
    P384,
    P521,
}

/// Evaluates `$body` with `$module` as the curve's `ecdsa` module. They have the same items, but no common trait.
macro_rules! with_curve {
    ($curve:expr, $module:ident => $body:expr) => {
        match $curve {
            Curve::P224 => {
                use p224::ecdsa as $module;
                $body
            }
            Curve::P256 => {
                use p256::ecdsa as $module;
                $body
            }
            Curve::P384 => {
                use p384::ecdsa as $module;
                $body
            }
            Curve::P521 => {
                use p521::ecdsa as $module;
                $body
            }
        }
    };
}

impl Curve {
    fn bits(self) -> usize {
        match self {
            Self::P224 => 224,
            Self::P256 => 256,
            Self::P384 => 384,
            Self::P521 => 521,
        }
    }

    /// The bytes of a scalar or a coordinate.
    pub(crate) fn width(self) -> usize {
        self.bits().div_ceil(8)
    }

    pub(crate) fn oid(self) -> ObjectIdentifier {
        ObjectIdentifier::new_unwrap(match self {
            Self::P224 => "1.3.132.0.33",
            Self::P256 => "1.2.840.10045.3.1.7",
            Self::P384 => "1.3.132.0.34",
            Self::P521 => "1.3.132.0.35",
        })
    }

    /// A uniform scalar, by rejection sampling.
    pub(crate) fn generate(self) -> Result<SecretBytes> {
        loop {
            let mut scalar = random_bytes(self.width())?;
            scalar[0] >>= 8 * self.width() - self.bits();
            if self.parse_private_key(&scalar).is_ok() {
                return Ok(scalar);
            }
        }
    }

    pub(crate) fn parse_private_key(self, scalar: &[u8]) -> Result<EcdsaKey> {
        let key = match self {
            Self::P224 => p224::ecdsa::SigningKey::from_slice(scalar).map(EcdsaKey::P224),
            Self::P256 => p256::ecdsa::SigningKey::from_slice(scalar).map(EcdsaKey::P256),
            Self::P384 => p384::ecdsa::SigningKey::from_slice(scalar).map(EcdsaKey::P384),
            Self::P521 => p521::ecdsa::SigningKey::from_slice(scalar).map(EcdsaKey::P521),
        };
        key.map_err(|_| KeyError::invalid("the private key is not valid for its curve"))
    }

    /// Checks that a point is on the curve, and returns it uncompressed.
    pub(crate) fn normalize_point(self, point: &[u8]) -> Option<Vec<u8>> {
        with_curve!(self, ecdsa => {
            let key = ecdsa::VerifyingKey::from_sec1_bytes(point).ok()?;
            Some(key.to_sec1_point(false).as_bytes().into())
        })
    }

    /// Signs with *ring*, if it has these options. It cannot wipe its key, so that exists only during this call.
    pub(crate) fn sign_quickly(
        self,
        scalar: &[u8],
        point: &[u8],
        input: &[u8],
        options: &SignatureOptions,
    ) -> Option<Result<Vec<u8>>> {
        let (algorithm, _) = self.ring_algorithms(options)?;
        let random = SystemRandom::new();
        let Ok(key) = EcdsaKeyPair::from_private_key_and_public_key(algorithm, scalar, point, &random) else {
            return Some(Err(KeyError::CORRUPT));
        };
        let signature = key.sign(&random, input).map_err(|_| SIGNING_FAILED);
        Some(signature.map(|signature| signature.as_ref().into()))
    }

    pub(crate) fn verify(
        self,
        point: &[u8],
        input: &[u8],
        signature: &[u8],
        options: &SignatureOptions,
    ) -> bool {
        if let Some((_, algorithm)) = self.ring_algorithms(options) {
            return UnparsedPublicKey::new(algorithm, point)
                .verify(input, signature)
                .is_ok();
        }
        let digest = options.digest(input);
        with_curve!(self, ecdsa => ecdsa::VerifyingKey::from_sec1_bytes(point)
            .and_then(|key| key.verify_prehash(&digest, &ecdsa::Signature::from_slice(signature)?))
            .is_ok())
    }

    fn ring_algorithms(
        self,
        options: &SignatureOptions,
    ) -> Option<(
        &'static EcdsaSigningAlgorithm,
        &'static EcdsaVerificationAlgorithm,
    )> {
        match (self, options.hash, options.prehashed) {
            (Self::P256, Some(HashAlgorithm::Sha256), false) => Some((
                &ring_signature::ECDSA_P256_SHA256_FIXED_SIGNING,
                &ring_signature::ECDSA_P256_SHA256_FIXED,
            )),
            (Self::P384, Some(HashAlgorithm::Sha384), false) => Some((
                &ring_signature::ECDSA_P384_SHA384_FIXED_SIGNING,
                &ring_signature::ECDSA_P384_SHA384_FIXED,
            )),
            _ => None,
        }
    }

    pub(crate) fn signature_to_der(self, signature: &[u8]) -> Result<Vec<u8>> {
        let (r, s) = signature.split_at(self.width());
        Ok([UintRef::new(r)?, UintRef::new(s)?].to_der()?)
    }

    /// `None` if the signature is well-formed, but too large for the curve.
    pub(crate) fn signature_from_der(self, der: &[u8]) -> Result<Option<Vec<u8>>> {
        let integers = <[UintRef<'_>; 2]>::from_der(der)
            .map_err(|_| KeyError::invalid("supplied signature is invalid"))?;
        let [r, s] = integers.map(|integer| fixed_width(integer.as_bytes(), self.width()));
        Ok(r.zip(s).map(|(r, s)| [&r[..], &s[..]].concat()))
    }
}

/// A parsed private key, which wipes itself.
pub(crate) enum EcdsaKey {
    P224(p224::ecdsa::SigningKey),
    P256(p256::ecdsa::SigningKey),
    P384(p384::ecdsa::SigningKey),
    P521(p521::ecdsa::SigningKey),
}

impl EcdsaKey {
    pub(crate) fn public_point(&self) -> Vec<u8> {
        match self {
            Self::P224(key) => key.verifying_key().to_sec1_point(false).as_bytes().into(),
            Self::P256(key) => key.verifying_key().to_sec1_point(false).as_bytes().into(),
            Self::P384(key) => key.verifying_key().to_sec1_point(false).as_bytes().into(),
            Self::P521(key) => key.verifying_key().to_sec1_point(false).as_bytes().into(),
        }
    }

    /// Signs the leftmost bits of a digest of any length (FIPS 186-5, section 6.4.1). The nonce is deterministic
    /// (RFC 6979) except on P-521, where it is random.
    pub(crate) fn sign_digest(&self, digest: &[u8]) -> Result<Vec<u8>> {
        let signature = match self {
            Self::P224(key) => key
                .sign_prehash(digest)
                .map(|signature: p224::ecdsa::Signature| signature.to_bytes().to_vec()),
            Self::P256(key) => key
                .sign_prehash(digest)
                .map(|signature: p256::ecdsa::Signature| signature.to_bytes().to_vec()),
            Self::P384(key) => key
                .sign_prehash(digest)
                .map(|signature: p384::ecdsa::Signature| signature.to_bytes().to_vec()),
            Self::P521(key) => key
                .sign_prehash_with_rng(&mut RandomSource::default(), digest)
                .map(|signature: p521::ecdsa::Signature| signature.to_bytes().to_vec()),
        };
        signature.map_err(|_| SIGNING_FAILED)
    }
}

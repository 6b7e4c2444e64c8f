//! Signatures: their options, and the choice of the algorithm.

use crate::{
    HashAlgorithm, KeyMaterial, KeyType, PublicKey,
    ecdsa::EcdsaKey,
    error::{KeyError, Result},
    key_type::Family,
    rsa_keys::{self, RsaKey},
};
use ed25519_dalek::{SECRET_KEY_LENGTH, Signature, Signer, SigningKey, Verifier, VerifyingKey};
use std::borrow::Cow;

/// The options that signing and verification must share. The defaults are Vault's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SignatureOptions {
    /// `None` is Vault's `none`: a PKCS #1 v1.5 signature of the input, without a hash identifier.
    pub hash: Option<HashAlgorithm>,
    /// The input is a digest.
    pub prehashed: bool,
    /// Other types than RSA ignore it, because cosign always sends it.
    pub rsa_scheme: RsaSignatureScheme,
    /// Applies only to PSS.
    pub salt_length: SaltLength,
    pub marshaling: Marshaling,
}

impl Default for SignatureOptions {
    fn default() -> Self {
        Self {
            hash: Some(HashAlgorithm::default()),
            prehashed: false,
            rsa_scheme: RsaSignatureScheme::default(),
            salt_length: SaltLength::default(),
            marshaling: Marshaling::default(),
        }
    }
}

impl SignatureOptions {
    /// The checks of signing and verification that need no key material.
    pub fn check(&self, key_type: KeyType) -> Result<()> {
        if !key_type.supports_signing() {
            return Err(key_type.unsupported("message signing"));
        }
        if self.hash.is_none() && !(self.prehashed && self.rsa_scheme == RsaSignatureScheme::Pkcs1v15) {
            return Err(KeyError::invalid(
                "hash_algorithm=none requires both prehashed=true and signature_algorithm=pkcs1v15",
            ));
        }
        // These options select Ed25519ph in Vault Enterprise.
        if key_type == KeyType::Ed25519 && (self.prehashed || self.hash == Some(HashAlgorithm::Sha512)) {
            return Err(KeyError::invalid(
                "only Pure Ed25519 signatures are supported; set neither prehashed nor hash_algorithm",
            ));
        }
        Ok(())
    }

    pub(crate) fn digest<'a>(&self, input: &'a [u8]) -> Cow<'a, [u8]> {
        match self.hash {
            Some(hash) if !self.prehashed => hash.digest(input).into(),
            _ => input.into(),
        }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum RsaSignatureScheme {
    #[default]
    Pss,
    Pkcs1v15,
}

impl RsaSignatureScheme {
    /// Parses a `signature_algorithm`. The empty string is the default.
    pub fn parse(name: &str) -> Result<Self> {
        match name {
            "" | "pss" => Ok(Self::Pss),
            "pkcs1v15" => Ok(Self::Pkcs1v15),
            _ => Err(KeyError::invalid(
                "unsupported signature algorithm; use pss or pkcs1v15",
            )),
        }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SaltLength {
    /// Signing uses the longest salt, and verification accepts any length.
    #[default]
    Auto,
    /// As long as the digest.
    Hash,
    Bytes(usize),
}

impl SaltLength {
    /// Parses a `salt_length`. As in Go, 0 means `auto` and -1 means `hash`.
    pub fn parse(text: &str) -> Result<Self> {
        match (text.to_ascii_lowercase().as_str(), text.parse()) {
            ("" | "auto", _) | (_, Ok(0)) => Ok(Self::Auto),
            ("hash" | "-1", _) => Ok(Self::Hash),
            (_, Ok(bytes)) => Ok(Self::Bytes(bytes)),
            (_, Err(_)) => Err(KeyError::invalid(
                "salt length is invalid; use auto, hash or a number of bytes",
            )),
        }
    }
}

/// The form of an ECDSA signature. For every type, it also selects the base64 of [`Versioned`](crate::Versioned).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Marshaling {
    /// DER, as in X.509 and OpenSSL; padded standard base64.
    #[default]
    Asn1,
    /// `r` and `s` with a fixed width; base64url without padding.
    Jws,
}

impl Marshaling {
    /// Parses a `marshaling_algorithm`. The empty string is the default.
    pub fn parse(name: &str) -> Result<Self> {
        match name {
            "" | "asn1" => Ok(Self::Asn1),
            "jws" => Ok(Self::Jws),
            _ => Err(KeyError::invalid("invalid marshaling type; use asn1 or jws")),
        }
    }
}

/// A private key in its library's form. It is boxed, so that symmetric keys stay small.
pub(crate) enum ParsedKey {
    Ed25519(Box<SigningKey>),
    Ecdsa(Box<EcdsaKey>),
    Rsa(Box<RsaKey>),
}

impl KeyMaterial {
    /// `context` applies only to a derived key.
    pub fn sign(&self, input: &[u8], context: &[u8], options: &SignatureOptions) -> Result<Vec<u8>> {
        options.check(self.key_type)?;
        if options.prehashed && input.is_empty() {
            return Err(KeyError::invalid("the prehashed input is empty"));
        }
        if self.derivation.is_derived() {
            return Ok(self.derived_key(context)?.sign(input).to_bytes().into());
        }
        let Family::Ecdsa(curve) = self.key_type.family() else {
            let signature = self.sign_with_fast_rsa(input, options);
            return signature.map_or_else(|| self.sign_with_parsed_key(input, options), Ok);
        };
        let point = self.public_key_for("message signing")?.as_bytes();
        let signature = curve
            .sign_quickly(self.private_key()?, point, input, options)
            .unwrap_or_else(|| self.sign_with_parsed_key(input, options))?;
        match options.marshaling {
            Marshaling::Asn1 => curve.signature_to_der(&signature),
            Marshaling::Jws => Ok(signature),
        }
    }

    /// Like [`PublicKey::verify`], with the context's key if this one is derived.
    pub fn verify(
        &self,
        input: &[u8],
        context: &[u8],
        signature: &[u8],
        options: &SignatureOptions,
    ) -> Result<bool> {
        let public_key = self.public_key_for("message verification")?;
        match self.derived_public_key(context)? {
            Some(derived_key) => derived_key.verify(input, signature, options),
            None => public_key.verify(input, signature, options),
        }
    }

    /// The public key of a context. `None` unless this is a derived Ed25519 key.
    pub fn derived_public_key(&self, context: &[u8]) -> Result<Option<PublicKey>> {
        if self.key_type != KeyType::Ed25519 || !self.derivation.is_derived() {
            return Ok(None);
        }
        let public_key = self.derived_key(context)?.verifying_key();
        Ok(Some(PublicKey::from_stored(self.key_type, public_key.as_bytes())))
    }

    pub(crate) fn rsa_key(&self) -> Result<&RsaKey> {
        match self.parsed_key()? {
            ParsedKey::Rsa(key) => Ok(key),
            ParsedKey::Ed25519(_) | ParsedKey::Ecdsa(_) => Err(self.key_type.unsupported("RSA decryption")),
        }
    }

    fn derived_key(&self, context: &[u8]) -> Result<SigningKey> {
        ed25519_key(&self.key_for_context(context, SECRET_KEY_LENGTH)?)
    }

    fn sign_with_parsed_key(&self, input: &[u8], options: &SignatureOptions) -> Result<Vec<u8>> {
        match self.parsed_key()? {
            ParsedKey::Ed25519(key) => Ok(key.sign(input).to_bytes().into()),
            ParsedKey::Ecdsa(key) => key.sign_digest(&options.digest(input)),
            ParsedKey::Rsa(key) => key.sign(&options.digest(input), options),
        }
    }

    fn parsed_key(&self) -> Result<&ParsedKey> {
        let secret = self.private_key()?;
        let result = self.parsed.get_or_init(|| {
            let key = match self.key_type.family() {
                Family::Aead(_) | Family::Hmac => return Err(self.key_type.unsupported("a private key is")),
                Family::Ed25519 => ed25519_key(secret).map(Box::new).map(ParsedKey::Ed25519),
                Family::Ecdsa(curve) => curve
                    .parse_private_key(secret)
                    .map(Box::new)
                    .map(ParsedKey::Ecdsa),
                Family::Rsa { .. } => RsaKey::parse(secret).map(Box::new).map(ParsedKey::Rsa),
            };
            key.map_err(|_| KeyError::CORRUPT)
        });
        result.as_ref().map_err(KeyError::clone)
    }
}

impl PublicKey {
    /// A wrong signature is `Ok(false)`. As in Vault, an ECDSA signature that is not DER is an error.
    pub fn verify(&self, input: &[u8], signature: &[u8], options: &SignatureOptions) -> Result<bool> {
        options.check(self.key_type())?;
        let key = self.as_bytes();
        match (self.key_type().family(), options.marshaling) {
            (Family::Ecdsa(curve), Marshaling::Jws) => Ok(curve.verify(key, input, signature, options)),
            (Family::Ecdsa(curve), Marshaling::Asn1) => {
                let signature = curve.signature_from_der(signature)?;
                Ok(signature.is_some_and(|signature| curve.verify(key, input, &signature, options)))
            }
            (Family::Rsa { .. }, _) => rsa_keys::verify(key, &options.digest(input), signature, options),
            _ => Ok(VerifyingKey::try_from(key)
                .and_then(|key| key.verify(input, &Signature::from_slice(signature)?))
                .is_ok()),
        }
    }
}

pub(crate) fn ed25519_key(seed: &[u8]) -> Result<SigningKey> {
    SigningKey::try_from(seed).map_err(|_| KeyError::invalid("an Ed25519 private key must have 32 bytes"))
}

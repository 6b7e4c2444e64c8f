//! The plaintext formats in which a key version is exported.

use crate::{
    KeyMaterial, KeyType, SecretBytes, SecretText,
    asn1::secret_der,
    error::{KeyError, Result},
    key_type::Family,
    public_key::algorithm_identifier,
    text::{encode_base64, encode_pem},
};
use der::asn1::{AnyRef, ObjectIdentifier, OctetStringRef};
use pkcs8::{AlgorithmIdentifierRef, PrivateKeyInfo};

/// The type in Vault's `export/TYPE/NAME`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExportType {
    EncryptionKey,
    SigningKey,
    HmacKey,
    PublicKey,
    CertificateChain,
}

impl ExportType {
    pub fn parse(name: &str) -> Result<Self> {
        match name {
            "encryption-key" => Ok(Self::EncryptionKey),
            "signing-key" => Ok(Self::SigningKey),
            "hmac-key" => Ok(Self::HmacKey),
            "public-key" => Ok(Self::PublicKey),
            "certificate-chain" => Ok(Self::CertificateChain),
            _ => Err(KeyError::invalid(
                "invalid export type; use encryption-key, signing-key, hmac-key, public-key or certificate-chain",
            )),
        }
    }

    /// Whether the export reveals a secret, and so requires an exportable key.
    pub fn is_secret(self) -> bool {
        !matches!(self, Self::PublicKey | Self::CertificateChain)
    }

    /// Checks that keys of a type have this part.
    pub fn check(self, key_type: KeyType) -> Result<()> {
        let (is_supported, part) = match self {
            Self::EncryptionKey => (key_type.supports_encryption(), "encryption"),
            Self::SigningKey => (key_type.supports_signing(), "signing"),
            Self::HmacKey => (true, "HMAC"),
            Self::PublicKey => (key_type.supports_signing(), "public key"),
            Self::CertificateChain => (key_type.supports_signing(), "certificate chain"),
        };
        match is_supported {
            true => Ok(()),
            false => Err(KeyError::invalid(format!(
                "{part} not supported for the key, whose type is {key_type}"
            ))),
        }
    }
}

impl KeyMaterial {
    /// The text that Vault exports: base64, SEC 1 PEM or PKCS #1 PEM. A missing private key is the empty string.
    ///
    /// A [`CertificateChain`](crate::CertificateChain) is no part of the material, so that type is an error.
    pub fn export(&self, export_type: ExportType) -> Result<SecretText> {
        export_type.check(self.key_type)?;
        Ok(match (export_type, self.key_type.family()) {
            (ExportType::HmacKey, _) => encode_base64(self.key_for_hmac().unwrap_or_default()),
            (ExportType::PublicKey, _) => self.public_key_for("public key")?.to_export_text().into(),
            (ExportType::CertificateChain, _) => {
                return Err(KeyError::invalid(
                    "selected key version does not have a certificate chain imported",
                ));
            }
            _ if !self.has_private_key() => SecretText::default(),
            (_, Family::Aead(_) | Family::Hmac | Family::Ed25519) => encode_base64(&self.raw_key()),
            (_, Family::Rsa { .. }) => encode_pem("RSA PRIVATE KEY", &self.secret).into(),
            (_, Family::Ecdsa(curve)) => {
                let mut pem =
                    SecretText::new(encode_pem("EC PRIVATE KEY", &self.to_sec1(Some(curve.oid()))?));
                pem.pop();
                pem
            }
        })
    }

    /// The inverse of [`Self::import`]: the bytes of a symmetric key, or else PKCS #8 DER.
    pub(crate) fn to_import_format(&self) -> Result<SecretBytes> {
        let secret = self.private_key()?;
        let private_key = match self.key_type.family() {
            Family::Aead(_) | Family::Hmac => return Ok(self.secret.clone()),
            Family::Ed25519 => secret_der(&OctetStringRef::new(secret)?)?,
            Family::Ecdsa(_) => self.to_sec1(None)?,
            Family::Rsa { .. } => self.secret.clone(),
        };
        let algorithm = algorithm_identifier(self.key_type)?;
        let algorithm = AlgorithmIdentifierRef {
            oid: algorithm.oid,
            parameters: algorithm.parameters.as_ref().map(AnyRef::from),
        };
        secret_der(&PrivateKeyInfo::new(algorithm, &private_key))
    }

    pub(crate) fn to_sec1(&self, curve: Option<ObjectIdentifier>) -> Result<SecretBytes> {
        secret_der(&sec1::EcPrivateKey {
            private_key: &self.secret,
            parameters: curve.map(sec1::EcParameters::NamedCurve),
            public_key: self.public_key().map(|key| key.as_bytes()),
        })
    }
}

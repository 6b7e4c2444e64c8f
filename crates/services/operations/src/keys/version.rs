//! The material and metadata of a key's versions.

use crate::operations::OperationError;
use conclave_catalog::metadata::VersionMetadata;
use conclave_cluster::{
    command::{Activation, NumberChoice, Put, SameValue},
    model::{Ciphertext, NameKey, SecretId, Version},
};
use conclave_seal::{DecryptError, Keyring};
use conclave_types::plaintext::Plaintext;

/// The maximum size of a version's material, and of its public data.
const PART_BYTES_MAX: usize = 24 * 1024;

/// A version to store.
pub struct NewKeyVersion {
    /// The secret part.
    pub material: Plaintext,
    /// What may be read without a use, such as a public key and its certificates.
    pub public: String,
    /// When an imported version was created at its source. `None`: now.
    pub created_ms: Option<u64>,
}

/// A version without its material.
#[derive(Clone)]
pub struct KeyVersion {
    /// Its number.
    pub version: Version,
    /// When it was created, which for an imported version is the time at its source.
    pub created_ms: u64,
    /// When it was stored here, in state time.
    pub stored_ms: u64,
    /// Its [public data](NewKeyVersion::public).
    pub public: String,
}

/// A version that was decrypted for an audited use or export.
pub struct KeyMaterial {
    /// Its number and public data.
    pub metadata: KeyVersion,
    /// The secret part.
    pub material: Plaintext,
}

impl NewKeyVersion {
    pub(super) fn size_bytes(&self) -> usize {
        self.material.len() + self.public.len()
    }

    pub(super) fn check_size(&self) -> Result<(), OperationError> {
        check_part_size(self.material.len().max(self.public.len()))
    }

    /// The put that adds it to an existing secret.
    pub(super) fn put(
        &self,
        keyring: &Keyring,
        (name_key, secret): (NameKey, SecretId),
        version: Version,
        now_ms: u64,
    ) -> Result<Put, OperationError> {
        let (value, digest) = keyring.encrypt_key_material(secret, &self.material);
        let created_ms = self.created_ms.unwrap_or(now_ms);
        Ok(Put {
            place: name_key,
            secret,
            create: None,
            number: NumberChoice::Exactly(version),
            activation: Activation::Always,
            same_value: SameValue::Store,
            check_and_set: None,
            value,
            digest,
            metadata: Some(encrypt_metadata(keyring, secret, &self.public, created_ms)?),
            lifetime_ms: None,
            disclosures: None,
            on_end: None,
        })
    }
}

impl KeyVersion {
    /// The inverse of [`encrypt_metadata`], for a version that was stored at `stored_ms`.
    pub(super) fn decrypt(
        keyring: &Keyring,
        secret: SecretId,
        (version, stored_ms): (Version, u64),
        metadata: Option<&Ciphertext>,
    ) -> Result<Self, DecryptError> {
        let json = VersionMetadata::open(keyring, secret, metadata.ok_or(DecryptError::Malformed)?)?;
        let metadata = VersionMetadata::read(&json).map_err(|_| DecryptError::Malformed)?;
        Ok(Self {
            version,
            created_ms: metadata.imported.parse().map_err(|_| DecryptError::Malformed)?,
            stored_ms,
            public: metadata.description,
        })
    }
}

/// Encrypts a version's public data and creation time as the metadata that every secret's versions have.
pub(super) fn encrypt_metadata(
    keyring: &Keyring,
    secret: SecretId,
    public: &str,
    created_ms: u64,
) -> Result<Ciphertext, OperationError> {
    check_part_size(public.len())?;
    let metadata = VersionMetadata {
        description: public.to_owned(),
        imported: created_ms.to_string(),
        ..VersionMetadata::default()
    };
    Ok(metadata.seal(keyring, secret)?)
}

fn check_part_size(size_bytes: usize) -> Result<(), OperationError> {
    if size_bytes <= PART_BYTES_MAX {
        return Ok(());
    }
    Err(OperationError::Invalid(format!(
        "a key version's material and its public data can each have at most {PART_BYTES_MAX} bytes"
    )))
}

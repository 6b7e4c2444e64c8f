//! The metadata of one version of a secret.

use super::{
    MetadataError, VersionAuthor,
    fields::{self, Fields},
};
use conclave_cluster::model::{Ciphertext, SecretId};
use conclave_seal::{DecryptError, Keyring, Kind};
use std::collections::BTreeMap;
use zeroize::Zeroizing;

/// A version's metadata. Never log it.
#[derive(Clone, PartialEq, Eq, Default)]
pub struct VersionMetadata {
    /// A free-form description.
    pub description: String,
    /// The expiry time as the caller wrote it, if it was given as a timestamp; otherwise empty.
    pub expires_at: String,
    /// The value's CRC-32, if the caller supplied one.
    pub crc32: Option<u32>,
    /// Whether the version was active until it was hidden and an older one took over. If so, it becomes
    /// active again when it is restored.
    pub was_active: bool,
    /// When a caller last changed the version's metadata or limits, in state time milliseconds; 0 if never.
    pub changed_ms: u64,
    /// For an imported version, its creation time as the source server reported it. Together with the version
    /// number, this identifies the value at the source.
    pub imported: String,
    /// Whether the version was unreadable at the source when an import last checked.
    pub hidden_there: bool,
    /// Who created the version. `None` if a release before 0.3 stored it.
    pub created_by: Option<VersionAuthor>,
    /// Unknown fields from newer builds, as raw JSON.
    pub others: BTreeMap<String, String>,
}

const DESCRIPTION: &str = "description";
const EXPIRES_AT: &str = "expires_at";
const CRC32: &str = "crc32";
const WAS_ACTIVE: &str = "was_active";
const CHANGED_MS: &str = "changed_ms";
const IMPORTED: &str = "imported";
const HIDDEN_AT_SOURCE: &str = "hidden_there";
const CREATED_BY: &str = "created_by";

impl VersionMetadata {
    /// Whether all fields have their default values.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Encrypts the metadata, bound to the version's secret.
    ///
    /// # Errors
    /// [`MetadataError::TooLarge`].
    pub fn seal(&self, keyring: &Keyring, secret: SecretId) -> Result<Ciphertext, MetadataError> {
        let mut fields = Fields::with_unknown(&self.others);
        fields.put(DESCRIPTION, &self.description);
        fields.put(EXPIRES_AT, &self.expires_at);
        fields.put(CRC32, &self.crc32);
        fields.put(WAS_ACTIVE, &self.was_active);
        fields.put(CHANGED_MS, &self.changed_ms);
        fields.put(IMPORTED, &self.imported);
        fields.put(HIDDEN_AT_SOURCE, &self.hidden_there);
        fields.put(CREATED_BY, &self.created_by);
        fields.encrypt(keyring, secret, Kind::VersionMetadata)
    }

    /// Decrypts stored metadata, for [`Self::read`].
    pub fn open(
        keyring: &Keyring,
        secret: SecretId,
        ciphertext: &Ciphertext,
    ) -> Result<Zeroizing<Vec<u8>>, DecryptError> {
        fields::decrypt(keyring, secret, Kind::VersionMetadata, ciphertext)
    }

    /// Parses decrypted metadata.
    pub fn read(json: &[u8]) -> Result<Self, MetadataError> {
        let mut fields = Fields::parse(json)?;
        Ok(Self {
            description: fields.take(DESCRIPTION)?,
            expires_at: fields.take(EXPIRES_AT)?,
            crc32: fields.take(CRC32)?,
            was_active: fields.take(WAS_ACTIVE)?,
            changed_ms: fields.take(CHANGED_MS)?,
            imported: fields.take(IMPORTED)?,
            hidden_there: fields.take(HIDDEN_AT_SOURCE)?,
            created_by: fields.take(CREATED_BY)?,
            others: fields.into_unknown(),
        })
    }
}

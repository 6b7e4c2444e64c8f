//! What is said of one version.

use super::{
    MetadataError,
    fields::{self, Fields},
};
use conclave_cluster::model::{Sealed, SecretId};
use conclave_seal::{Keyring, Kind, OpenError};
use std::collections::BTreeMap;
use zeroize::Zeroizing;

/// What is said of a version. Not to be logged.
#[derive(Clone, PartialEq, Eq, Default)]
pub struct VersionMetadata {
    /// In words.
    pub description: String,
    /// When its lifetime ends, as the caller wrote it, where that was a moment; else empty.
    pub expires_at: String,
    /// CRC-32 of its value, where the caller gave it.
    pub crc32: Option<u32>,
    /// It was the active one until it was hidden and an older one took its place: it is again once it is back.
    pub was_active: bool,
    /// State time in milliseconds when a caller last changed what is said of it, or its limits; 0 where nobody did.
    pub changed_ms: u64,
    /// When it was written on the server that it was copied from, in that one's words: with its number they tell it from every
    /// other value there.
    pub imported: String,
    /// Nobody could read it there any more when it was last compared.
    pub hidden_there: bool,
    /// Fields of later builds, as they were written.
    pub others: BTreeMap<String, String>,
}

const DESCRIPTION: &str = "description";
const EXPIRES_AT: &str = "expires_at";
const CRC32: &str = "crc32";
const WAS_ACTIVE: &str = "was_active";
const CHANGED_MS: &str = "changed_ms";
const IMPORTED: &str = "imported";
const HIDDEN_THERE: &str = "hidden_there";

impl VersionMetadata {
    /// Whether nothing is said.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Seals it for a version of this secret.
    ///
    /// # Errors
    /// [`MetadataError::TooLarge`].
    pub fn seal(&self, keyring: &Keyring, secret: SecretId) -> Result<Sealed, MetadataError> {
        let mut fields = Fields::with_others(&self.others);
        fields.put(DESCRIPTION, &self.description);
        fields.put(EXPIRES_AT, &self.expires_at);
        fields.put(CRC32, &self.crc32);
        fields.put(WAS_ACTIVE, &self.was_active);
        fields.put(CHANGED_MS, &self.changed_ms);
        fields.put(IMPORTED, &self.imported);
        fields.put(HIDDEN_THERE, &self.hidden_there);
        fields.seal(keyring, secret, Kind::VersionMetadata)
    }

    /// Opens what is stored of a version, to be [read](Self::read).
    pub fn open(
        keyring: &Keyring,
        secret: SecretId,
        sealed: &Sealed,
    ) -> Result<Zeroizing<Vec<u8>>, OpenError> {
        fields::open(keyring, secret, Kind::VersionMetadata, sealed)
    }

    /// Reads it as it was written.
    pub fn read(json: &[u8]) -> Result<Self, MetadataError> {
        let mut fields = Fields::read(json)?;
        Ok(Self {
            description: fields.take(DESCRIPTION)?,
            expires_at: fields.take(EXPIRES_AT)?,
            crc32: fields.take(CRC32)?,
            was_active: fields.take(WAS_ACTIVE)?,
            changed_ms: fields.take(CHANGED_MS)?,
            imported: fields.take(IMPORTED)?,
            hidden_there: fields.take(HIDDEN_THERE)?,
            others: fields.others(),
        })
    }
}

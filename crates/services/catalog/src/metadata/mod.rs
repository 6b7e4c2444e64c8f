//! The metadata of secrets and versions: one encrypted JSON object that all APIs share.
//!
//! Unknown fields are preserved, so an older node that changes one field loses nothing that a newer node
//! wrote. `format` is raised only if older builds would misread a field that they know. They then leave the
//! whole object alone.

mod author;
mod fields;
mod version;

pub use author::VersionAuthor;
pub use version::VersionMetadata;

use conclave_cluster::model::{Ciphertext, SecretId};
use conclave_seal::{DecryptError, Keyring, Kind};
use fields::Fields;
use std::collections::BTreeMap;
use zeroize::Zeroizing;

/// A secret's metadata. It can reveal what the secret is for, so never log it.
#[derive(Clone, PartialEq, Eq, Default)]
pub struct SecretMetadata {
    /// A free-form description.
    pub description: String,
    /// The tags, in the order that the caller gave them.
    pub tags: Vec<String>,
    /// The secret's type in an API that has types.
    pub kind: String,
    /// The caller's own key-value pairs.
    pub custom: BTreeMap<String, String>,
    /// The number of versions to retain, as the caller set it. The effective limit, which can also come from
    /// the store, is in the secret's settings.
    pub keep_versions: Option<u32>,
    /// The number of metadata changes, in APIs that count them.
    pub changes: u64,
    /// Whether a metadata change must state the current value of `changes`.
    pub check_and_set_required: bool,
    /// When a caller last changed the metadata or the name, in state time milliseconds; 0 if never. New
    /// versions do not change it.
    pub changed_ms: u64,
    /// Identifies the metadata as it was imported, so that a repeated import can detect local changes. A suffix
    /// marks a version that the import undeletes at the source.
    pub imported: String,
    /// The products that were added as owners through Scaleway's API. Informational: it grants nothing.
    pub used_by: Vec<String>,
    /// Unknown fields from newer builds, as raw JSON.
    pub others: BTreeMap<String, String>,
}

const DESCRIPTION: &str = "description";
const TAGS: &str = "tags";
const KIND: &str = "kind";
const CUSTOM: &str = "custom";
const KEEP_VERSIONS: &str = "keep_versions";
const CHANGES: &str = "changes";
const CHECK_AND_SET_REQUIRED: &str = "check_and_set_required";
const CHANGED_MS: &str = "changed_ms";
const IMPORTED: &str = "imported";
const USED_BY: &str = "used_by";

/// The soft delete of a whole secret.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SoftDelete {
    /// When the secret was deleted, in state time milliseconds.
    pub since_ms: u64,
    /// Until when it can be restored, in state time milliseconds.
    pub until_ms: u64,
}

/// Why metadata could not be read or written.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum MetadataError {
    /// The metadata is not valid.
    #[error("a secret's metadata cannot be read")]
    Malformed,
    /// A newer build wrote the metadata in an unknown format.
    #[error(
        "a secret's metadata has format {0}, which only later versions of Conclave can read; upgrade \
     this node"
    )]
    Later(u32),
    /// The metadata exceeds the size limit.
    #[error("the metadata has {size_bytes} bytes; at most {limit_bytes} are allowed")]
    TooLarge {
        /// The actual size.
        size_bytes: usize,
        /// The limit.
        limit_bytes: usize,
    },
}

impl SecretMetadata {
    /// The maximum size of the metadata as JSON.
    pub const LIMIT_BYTES: usize = fields::LIMIT_BYTES;

    /// Vault's limit on the number of keys in [`Self::custom`].
    pub const CUSTOM_PAIRS_MAX: usize = 64;
    /// Vault's limit on the size of such a key.
    pub const CUSTOM_KEY_BYTES_MAX: usize = 128;
    /// Vault's limit on the size of such a key's value.
    pub const CUSTOM_VALUE_BYTES_MAX: usize = 512;

    /// The key in [`Self::custom`] that names the secret's creator.
    pub const CREATED_BY: &str = "created_by";
    /// The key in [`Self::custom`] that holds the time of creation.
    pub const CREATED_AT: &str = "created_at";
    /// The key in [`Self::custom`] that names the secret's owner.
    pub const OWNER: &str = "owner";

    /// Whether all fields have their default values.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Encrypts the metadata, bound to its secret.
    ///
    /// # Errors
    /// [`MetadataError::TooLarge`].
    pub fn seal(&self, keyring: &Keyring, secret: SecretId) -> Result<Ciphertext, MetadataError> {
        self.fields().encrypt(keyring, secret, Kind::Metadata)
    }

    /// Decrypts stored metadata, for [`Self::read`].
    pub fn open(
        keyring: &Keyring,
        secret: SecretId,
        ciphertext: &Ciphertext,
    ) -> Result<Zeroizing<Vec<u8>>, DecryptError> {
        fields::decrypt(keyring, secret, Kind::Metadata, ciphertext)
    }

    fn fields(&self) -> Fields {
        let mut fields = Fields::with_unknown(&self.others);
        fields.put(DESCRIPTION, &self.description);
        fields.put(TAGS, &self.tags);
        fields.put(KIND, &self.kind);
        fields.put(CUSTOM, &self.custom);
        fields.put(KEEP_VERSIONS, &self.keep_versions);
        fields.put(CHANGES, &self.changes);
        fields.put(CHECK_AND_SET_REQUIRED, &self.check_and_set_required);
        fields.put(CHANGED_MS, &self.changed_ms);
        fields.put(IMPORTED, &self.imported);
        fields.put(USED_BY, &self.used_by);
        fields
    }

    /// Parses decrypted metadata.
    pub fn read(json: &[u8]) -> Result<Self, MetadataError> {
        let mut fields = Fields::parse(json)?;
        Ok(Self {
            description: fields.take(DESCRIPTION)?,
            tags: fields.take(TAGS)?,
            kind: fields.take(KIND)?,
            custom: fields.take(CUSTOM)?,
            keep_versions: fields.take(KEEP_VERSIONS)?,
            changes: fields.take(CHANGES)?,
            check_and_set_required: fields.take(CHECK_AND_SET_REQUIRED)?,
            changed_ms: fields.take(CHANGED_MS)?,
            imported: fields.take(IMPORTED)?,
            used_by: fields.take(USED_BY)?,
            others: fields.into_unknown(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use conclave_cluster::apply::DESCRIPTION_BYTES_MAX;
    use proptest::prelude::*;

    const SECRET: SecretId = SecretId([1; 16]);

    #[test]
    fn unknown_fields_are_preserved() {
        let later =
            r#"{"custom":{"a":"b"},"format":1,"owner":{"since":12345678901234567890.50},"tags":["x"]}"#;
        let mut metadata = SecretMetadata::read(later.as_bytes()).expect("it is read");
        metadata.description = "d".to_owned();
        metadata.custom.clear();
        assert_eq!(
            std::str::from_utf8(&metadata.fields().to_json()).unwrap(),
            r#"{"description":"d","format":1,"owner":{"since":12345678901234567890.50},"tags":["x"]}"#
        );
    }

    #[test]
    fn another_format_is_left_alone() {
        let later = SecretMetadata::read(br#"{"format":2,"custom":["a"]}"#);
        assert_eq!(later.err(), Some(MetadataError::Later(2)));
        for damaged in ["", "[]", r#"{"format":1,"custom":["a"]}"#, r#"{"format":"1"}"#] {
            let read = SecretMetadata::read(damaged.as_bytes());
            assert_eq!(read.err(), Some(MetadataError::Malformed));
        }
    }

    #[test]
    fn the_size_limit_fits_the_state_machines_limit() {
        let keyring = Keyring::generate();
        let of = |bytes: usize| SecretMetadata {
            description: "d".repeat(bytes),
            ..SecretMetadata::default()
        };
        let overhead = of(1).fields().to_json().len() - 1;
        let largest = of(SecretMetadata::LIMIT_BYTES - overhead);
        let sealed = largest.seal(&keyring, SECRET).expect("just small enough");
        assert_eq!(sealed.ciphertext.len(), DESCRIPTION_BYTES_MAX);
        let refused = of(SecretMetadata::LIMIT_BYTES - overhead + 1).seal(&keyring, SECRET);
        assert!(matches!(refused, Err(MetadataError::TooLarge { .. })));
    }

    proptest! {
        #[test]
        fn metadata_round_trips(
            description: String,
            tags: Vec<String>,
            kind: String,
            custom: BTreeMap<String, String>,
            keep_versions: Option<u32>,
            changes: u64,
            check_and_set_required: bool,
            changed_ms: u64,
            imported: String,
            used_by: Vec<String>,
        ) {
            let keyring = Keyring::generate();
            let metadata = SecretMetadata {
                description,
                tags,
                kind,
                custom,
                keep_versions,
                changes,
                check_and_set_required,
                changed_ms,
                imported,
                used_by,
                ..SecretMetadata::default()
            };
            let sealed = metadata.seal(&keyring, SECRET).expect("it is small");
            let opened = SecretMetadata::open(&keyring, SECRET, &sealed).unwrap();
            prop_assert!(SecretMetadata::read(&opened).is_ok_and(|read| read == metadata));
            prop_assert!(SecretMetadata::open(&keyring, SecretId([2; 16]), &sealed).is_err());
        }
    }
    #[test]
    fn version_metadata_is_bound_to_its_secret_and_its_kind() {
        let keyring = Keyring::generate();
        let metadata = VersionMetadata {
            description: "d".to_owned(),
            expires_at: "2027-01-01T00:00:00+01:00".to_owned(),
            ..VersionMetadata::default()
        };
        let sealed = metadata.seal(&keyring, SECRET).expect("it is small");
        let opened = VersionMetadata::open(&keyring, SECRET, &sealed).unwrap();
        assert!(VersionMetadata::read(&opened).is_ok_and(|read| read == metadata));
        assert!(VersionMetadata::open(&keyring, SecretId([2; 16]), &sealed).is_err());
        assert!(SecretMetadata::open(&keyring, SECRET, &sealed).is_err());
    }
}

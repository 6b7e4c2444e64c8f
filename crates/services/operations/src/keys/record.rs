//! A key's record, and a key as of one revision of that record.

use crate::operations::OperationError;
use conclave_catalog::registry::Record;
use conclave_cluster::{
    apply::VERSIONS_MAX,
    command::Precondition,
    model::{SecretId, Version},
};
use conclave_types::{
    name::{FullName, SecretName},
    plaintext,
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use serde_json::Value;
use std::{
    any::Any,
    sync::{Arc, OnceLock},
};
use zeroize::Zeroizing;

/// The maximum number of versions of a key that are not trimmed.
pub const KEY_VERSIONS_MAX: usize = VERSIONS_MAX as usize;
/// The maximum size of a key's settings as JSON. A deleted key's record must fit into its secret's metadata.
const SETTINGS_BYTES_MAX: usize = 16 * 1024;
/// The maximum number of ranges of version numbers. Each restore of the cluster can add one.
const RANGES_MAX: usize = 256;
/// The length of a key's ID before it is written in hex.
const ID_BYTES: usize = 8;

/// A key, as of one revision of its record.
#[derive(Clone)]
pub struct Key {
    /// Its mount's store, and its name.
    pub name: FullName,
    /// Its record.
    pub record: Arc<KeyRecord>,
    /// The precondition that the record is unchanged. It also identifies the revision.
    pub unchanged: Precondition,
    /// The name of the secret that has its versions. Audit entries have this name.
    pub secret_name: FullName,
}

/// What is stored about a key in addition to its versions. Its size does not depend on their number.
#[derive(Clone, Serialize, Deserialize)]
pub struct KeyRecord {
    /// The secret that has its versions.
    pub secret: SecretId,
    /// When it was created or imported here, in state time.
    pub created_ms: u64,
    /// When the latest version was created, which for an imported one is the time at its source.
    pub latest_created_ms: u64,
    /// When the latest version was stored here, in state time.
    pub latest_stored_ms: u64,
    /// The time of the cluster's last restore or recovery before that; 0 if there was none.
    pub(super) restored_us: u64,
    /// The first and last numbers of each run of versions, in ascending order. A stored record has at least one.
    ranges: Vec<(Version, Version)>,
    /// The engine's settings.
    settings: Value,
    /// The settings as the engine's type. Records are cached, so each revision is parsed once.
    #[serde(skip)]
    parsed_settings: OnceLock<Arc<dyn Any + Send + Sync>>,
}

impl KeyRecord {
    /// A record without versions and settings.
    pub(super) fn new(secret: SecretId, now_ms: u64) -> Self {
        Self {
            secret,
            created_ms: now_ms,
            latest_created_ms: now_ms,
            latest_stored_ms: now_ms,
            restored_us: 0,
            ranges: Vec::new(),
            settings: Value::Null,
            parsed_settings: OnceLock::new(),
        }
    }

    /// The random ID that distinguishes the key from others that had its name.
    pub fn id(&self) -> String {
        hex::encode(&self.secret.0[..ID_BYTES])
    }

    /// The engine's settings.
    pub fn settings<S: DeserializeOwned + Send + Sync + 'static>(&self) -> Result<Arc<S>, OperationError> {
        let cached = self.parsed_settings.get().cloned();
        if let Some(settings) = cached.and_then(|settings| settings.downcast::<S>().ok()) {
            return Ok(settings);
        }
        let settings = S::deserialize(&self.settings)
            .map_err(|_| OperationError::Damaged("a key's settings cannot be parsed".to_owned()))?;
        let settings = Arc::new(settings);
        let _ = self.parsed_settings.set(settings.clone());
        Ok(settings)
    }

    /// The lowest version that is not trimmed.
    pub fn oldest(&self) -> Version {
        self.ranges.first().map_or(Version::FIRST, |(first, _)| *first)
    }

    /// The highest version.
    pub fn latest(&self) -> Version {
        self.ranges.last().map_or(Version::FIRST, |(_, last)| *last)
    }

    /// Whether the version exists and is not trimmed.
    pub fn has_version(&self, version: Version) -> bool {
        let mut ranges = self.ranges.iter();
        ranges.any(|(first, last)| (*first..=*last).contains(&version))
    }

    /// The versions that are not trimmed, in ascending order.
    pub fn versions(&self) -> impl DoubleEndedIterator<Item = Version> + '_ {
        let ranges = self.ranges.iter();
        ranges.flat_map(|(first, last)| (first.get()..=last.get()).filter_map(Version::new))
    }

    /// The number of versions that are not trimmed.
    pub fn version_count(&self) -> usize {
        let ranges = self.ranges.iter();
        ranges
            .map(|(first, last)| (last.get() - first.get()) as usize + 1)
            .sum()
    }

    /// Whether numbers are missing between the oldest and the latest version, as after a restore of the cluster.
    pub fn has_gaps(&self) -> bool {
        self.ranges.len() > 1
    }

    pub(super) fn set_settings(&mut self, settings: &Value) -> Result<(), OperationError> {
        if plaintext::json(settings).len() > SETTINGS_BYTES_MAX {
            return Err(OperationError::Invalid(format!(
                "a key's settings can have at most {SETTINGS_BYTES_MAX} bytes"
            )));
        }
        (self.settings, self.parsed_settings) = (settings.clone(), OnceLock::new());
        Ok(())
    }

    /// The number of a new version, in a cluster that was last restored at `restored_us`.
    ///
    /// A restore loses the versions that are newer than its backup, but not what was encrypted with them. So the next number
    /// jumps to the time of the restore, like a secret's (rule 10). A key that was created after it has lost nothing.
    pub(super) fn next_version(&self, restored_us: u64) -> Result<Version, OperationError> {
        let mut number = u64::from(self.latest().get()) + 1;
        if restored_us != self.restored_us {
            number = number.max(restored_us / 1_000_000 + 1);
        }
        let version = u32::try_from(number).ok().and_then(Version::new);
        version.ok_or(OperationError::NumbersExhausted)
    }

    /// A copy of a key lacks the same versions after a restore of the cluster, so its next number must jump too.
    pub(super) fn inherit_numbering(&mut self, replaced: &Self) {
        if self.ranges == replaced.ranges {
            self.restored_us = replaced.restored_us;
        }
    }

    /// Adds a version above the latest.
    pub(super) fn push_version(&mut self, version: Version) -> Result<(), OperationError> {
        match self.ranges.last_mut() {
            Some((_, last)) if version <= *last => {
                return Err(OperationError::Invalid(
                    "a key's versions must have different numbers, in ascending order".to_owned(),
                ));
            }
            Some((_, last)) if last.next() == Some(version) => *last = version,
            _ => self.ranges.push((version, version)),
        }
        let reason = if self.version_count() > KEY_VERSIONS_MAX {
            format!("a key can have at most {KEY_VERSIONS_MAX} versions; trim the oldest")
        } else if self.ranges.len() > RANGES_MAX {
            format!("a key's version numbers can have at most {RANGES_MAX} consecutive runs; trim the oldest")
        } else {
            return Ok(());
        };
        Err(OperationError::Invalid(reason))
    }

    /// Removes the versions below `oldest`, and returns them.
    pub(super) fn trim(&mut self, oldest: Version) -> Result<Vec<Version>, OperationError> {
        if oldest > self.latest() {
            return Err(OperationError::Invalid(
                "a key's latest version cannot be trimmed".to_owned(),
            ));
        }
        let trimmed = self.versions().take_while(|version| *version < oldest).collect();
        self.ranges.retain(|(_, last)| *last >= oldest);
        if let Some((first, _)) = self.ranges.first_mut() {
            *first = oldest.max(*first);
        }
        Ok(trimmed)
    }

    /// The name of the secret that has the versions of the key `name`.
    pub(super) fn secret_name(&self, name: &FullName) -> Result<FullName, OperationError> {
        let secret_name = SecretName::new(format!("{}/{}", name.name.as_str(), self.id()))
            .map_err(|_| OperationError::Invalid("the key's name is too long".to_owned()))?;
        Ok(name.store_path().secret(secret_name))
    }
}

impl Record for KeyRecord {
    const KIND: &'static str = "engine key";
    const ARE_MANY: bool = true;

    fn write(&self) -> Zeroizing<Vec<u8>> {
        plaintext::json(self)
    }

    fn read(bytes: &[u8]) -> Option<Self> {
        let record: Self = serde_json::from_slice(bytes).ok()?;
        let is_valid = !record.ranges.is_empty() && record.ranges.iter().all(|(first, last)| first <= last);
        is_valid.then_some(record)
    }
}

/// The name and the ID of the key whose versions a secret has, given its name in a mount with keys.
pub fn key_of_secret(secret_name: &str) -> Option<(&str, &str)> {
    let (name, id) = secret_name.rsplit_once('/')?;
    let is_id = id.len() == 2 * ID_BYTES && id.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'));
    is_id.then_some((name, id))
}

/// The name of a key's record. A mount's store is named after its accessor.
pub(super) fn record_name(name: &FullName) -> String {
    format!("{}/{}", name.store.as_str(), name.name.as_str())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn version(number: u32) -> Version {
        Version::new(number).unwrap()
    }

    fn record_with(numbers: impl IntoIterator<Item = u32>) -> KeyRecord {
        let mut record = KeyRecord::new(SecretId([0xab; 16]), 5);
        for number in numbers {
            record.push_version(version(number)).unwrap();
        }
        record
    }

    #[test]
    fn the_stored_form_is_stable() {
        let stored = format!(
            r#"{{"secret":{:?},"created_ms":5,"latest_created_ms":5,"latest_stored_ms":5,"restored_us":0,"ranges":[[1,2],[9,9]],"settings":null}}"#,
            [0xab; 16]
        );
        let stored = stored.replace(' ', "");
        assert_eq!(String::from_utf8_lossy(&record_with([1, 2, 9]).write()), stored);
        let record = KeyRecord::read(stored.as_bytes()).unwrap();
        assert_eq!(record.versions().map(Version::get).collect::<Vec<_>>(), [1, 2, 9]);
        let secret_name = record.secret_name(&FullName::setec("a/b").unwrap()).unwrap();
        assert_eq!(
            key_of_secret(secret_name.name.as_str()),
            Some(("a/b", "abababababababab"))
        );
    }

    #[test]
    fn numbers_jump_once_after_a_restore() {
        const RESTORED_US: u64 = 1_800_000_000_000_000;
        let mut record = record_with([1, 2]);
        assert_eq!(record.next_version(0).unwrap(), version(3));
        assert_eq!(record.next_version(RESTORED_US).unwrap(), version(1_800_000_001));
        record.restored_us = RESTORED_US;
        assert_eq!(record.next_version(RESTORED_US).unwrap(), version(3));
        assert!(record_with([u32::MAX]).next_version(0).is_err());
    }

    #[test]
    fn a_copy_of_a_key_jumps_like_its_original() {
        const RESTORED_US: u64 = 1_800_000_000_000_000;
        for (latest, next) in [(2, 1_800_000_001), (3, 4)] {
            let mut record = record_with(1..=latest);
            record.restored_us = RESTORED_US;
            record.inherit_numbering(&record_with([1, 2]));
            assert_eq!(record.next_version(RESTORED_US).unwrap(), version(next));
        }
    }

    #[test]
    fn trimming_skips_gaps_and_keeps_the_latest_version() {
        let mut record = record_with([1, 2, 3, 1_800_000_001]);
        assert_eq!(record.trim(version(2)).unwrap(), [version(1)]);
        assert!(record.has_gaps() && !record.has_version(version(1)) && !record.has_version(version(4)));
        assert_eq!(record.trim(version(100)).unwrap(), [version(2), version(3)]);
        assert_eq!(
            (record.oldest(), record.version_count()),
            (version(1_800_000_001), 1)
        );
        assert!(record.trim(version(1_800_000_002)).is_err());
    }

    #[test]
    fn versions_ascend_and_are_limited() {
        assert!(record_with([2]).push_version(version(2)).is_err());
        let mut full = record_with(1..=VERSIONS_MAX);
        assert!(full.push_version(version(VERSIONS_MAX + 1)).is_err());
    }
}

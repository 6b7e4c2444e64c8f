//! What an import has read of one secret at the source. The comparison uses it instead of reading the source again.

use conclave_types::plaintext::Plaintext;
use jiff::Timestamp;
use serde::Deserialize;
use serde_json::Value;
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, BTreeSet};
use zeroize::Zeroizing;

#[derive(Default)]
pub(crate) struct SourceReading {
    /// `None` for KV v1.
    pub(crate) versions: Option<SecretVersions>,
    /// The values that were read, by version. That of a KV v1 secret has the number 0.
    pub(crate) values: BTreeMap<u32, ValueDigest>,
}

/// A KV v2 secret without its values. It is empty for KV v1.
#[derive(Default)]
pub(crate) struct SecretState {
    pub(crate) versions: SecretVersions,
    /// The body of a request that sets its metadata.
    pub(crate) settings: Value,
    /// The `metadata_cas` that such a request needs, if any.
    pub(crate) required_metadata_cas: Option<u64>,
}

/// The parts of a KV v2 secret's metadata that decide what a read returns.
#[derive(Default, Deserialize)]
pub(crate) struct SecretVersions {
    pub(crate) current_version: u32,
    pub(crate) versions: Option<BTreeMap<u32, VersionState>>,
}

#[derive(PartialEq, Deserialize)]
pub(crate) struct VersionState {
    pub(crate) created_time: String,
    /// Empty if the version is neither deleted nor scheduled for deletion.
    pub(crate) deletion_time: String,
    pub(crate) destroyed: bool,
}

/// Stands for a value in a comparison, in constant memory. It would confirm a guess, so it never leaves the process.
#[derive(PartialEq, Eq)]
pub(crate) struct ValueDigest {
    sha256: Zeroizing<[u8; 32]>,
    pub(crate) value_bytes: usize,
}

impl SourceReading {
    /// The number of the oldest version, if `max_versions` has dropped the ones before it.
    pub(crate) fn dropped_below(&self) -> Option<u32> {
        let (oldest, _) = self.versions.as_ref()?.versions.as_ref()?.first_key_value()?;
        Some(*oldest).filter(|oldest| *oldest > 1)
    }
}

impl SecretVersions {
    pub(crate) fn readable(&self, now: Timestamp) -> BTreeSet<u32> {
        self.matching(|state| {
            let is_deleted = state
                .deletion_time
                .parse()
                .is_ok_and(|time: Timestamp| time <= now);
            !state.destroyed && !is_deleted
        })
    }

    pub(crate) fn matching(&self, is_match: impl Fn(&VersionState) -> bool) -> BTreeSet<u32> {
        let versions = self.versions.iter().flatten();
        let versions = versions.filter(|(_, state)| is_match(state));
        versions.map(|(version, _)| *version).collect()
    }

    pub(crate) fn get(&self, version: u32) -> Option<&VersionState> {
        self.versions.as_ref()?.get(&version)
    }

    /// When a version was or will be deleted.
    pub(crate) fn deletion_time(&self, version: u32) -> Option<Timestamp> {
        self.get(version)?.deletion_time.parse().ok()
    }

    /// `None` if the server reports none.
    pub(crate) fn created_time(&self, version: u32) -> Option<&str> {
        Some(self.get(version)?.created_time.as_str()).filter(|time| !time.is_empty())
    }
}

impl ValueDigest {
    pub(crate) fn of(value: &Plaintext) -> Self {
        Self {
            sha256: Zeroizing::new(Sha256::digest(value.as_bytes()).into()),
            value_bytes: value.len(),
        }
    }
}

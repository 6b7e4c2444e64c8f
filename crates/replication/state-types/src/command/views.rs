//! Converts stored records to the views that outcomes carry.

use super::{SecretView, VersionView};
use crate::model::{SecretId, SecretRecord, Version, VersionRecord};

impl SecretRecord {
    /// The view of this secret with the given versions.
    pub fn view(self, secret: SecretId, versions: Vec<VersionView>) -> SecretView {
        SecretView {
            secret,
            place: self.place,
            name: self.name,
            metadata: self.metadata,
            settings: self.settings,
            made_ms: self.made_ms,
            changed_ms: self.changed_ms,
            active: self.active,
            revision: self.revision,
            sealed_revision: self.sealed_revision,
            restorable_until_ms: self.deleted.map(|deletion| deletion.until_ms),
            used: self.used,
            versions,
        }
    }
}

impl VersionRecord {
    /// The view of this version at the given state time.
    pub fn view(self, version: Version, now_ms: u64) -> VersionView {
        VersionView {
            version,
            state: self.state_at(now_ms),
            made_ms: self.made_ms,
            changed_ms: self.changed_ms,
            expires_ms: self.expires_ms,
            disclosures_left: self.disclosures_left,
            on_end: self.on_end,
            metadata: self.metadata,
        }
    }
}

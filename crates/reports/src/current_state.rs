//! Looks up what a secret and its versions are like today, from their records and digests only.

use crate::ReportError;
use conclave_audit_search::LogSnapshot;
use conclave_cluster::model::{Ciphertext, SecretId, Version, VersionRecord};
use conclave_proto::reports::ValueStatus;
use conclave_service::operations::OperationError;
use conclave_types::name::FullName;

/// A secret that still exists, even if it is soft-deleted.
pub(crate) struct CurrentSecret {
    pub id: SecretId,
    /// Its name, or the name that it had when it was deleted.
    pub name: FullName,
    is_deleted: bool,
    /// The active version, if it can be read.
    active: Option<(Version, VersionRecord)>,
}

impl CurrentSecret {
    /// The secret with this ID. `None` if it was destroyed.
    pub fn by_id(snapshot: &LogSnapshot, id: SecretId) -> Result<Option<Self>, ReportError> {
        let view = snapshot.view();
        let Some(record) = view.secret(&id)? else {
            return Ok(None);
        };
        let is_deleted = record.deleted.is_some();
        let active = match record.active.filter(|_| !is_deleted) {
            Some(number) => view.version(&id, number)?.map(|version| (number, version)),
            None => None,
        };
        Ok(Some(Self {
            id,
            name: decrypt_name(snapshot, id, &record.name)?,
            is_deleted,
            active: active.filter(|(_, version)| version.is_available(view.time_ms())),
        }))
    }

    /// The secret that has this name.
    pub fn by_name(snapshot: &LogSnapshot, name: &FullName) -> Result<Option<Self>, ReportError> {
        let secret = snapshot.view().secret_at(&snapshot.keyring().name_key(name))?;
        match secret {
            Some(id) => Self::by_id(snapshot, id),
            None => Ok(None),
        }
    }

    /// The active version, if it can be read.
    pub fn active_version(&self) -> Option<Version> {
        self.active.as_ref().map(|(number, _)| *number)
    }

    /// What became of the value of a version.
    pub fn status_of(&self, snapshot: &LogSnapshot, number: Version) -> Result<ValueStatus, ReportError> {
        if self.active_version() == Some(number) {
            return Ok(ValueStatus::Active);
        }
        let view = snapshot.view();
        let version = view.version(&self.id, number)?;
        let Some(version) = version.filter(VersionRecord::has_value) else {
            return Ok(ValueStatus::Destroyed);
        };
        let active_digest = self.active.as_ref().and_then(|(_, active)| active.digest);
        Ok(match active_digest.zip(version.digest) {
            Some((active, read)) if active == read => ValueStatus::SameValue,
            // Digests under different keys cannot be compared.
            Some((active, read)) if active.key != read.key => ValueStatus::Unknown,
            _ if !self.is_deleted && version.is_available(view.time_ms()) => ValueStatus::Inactive,
            _ => ValueStatus::Recoverable,
        })
    }

    /// Whether the active value may be that of any version that existed at `time_ms`.
    pub fn may_have_value_from(&self, snapshot: &LogSnapshot, time_ms: u64) -> Result<bool, ReportError> {
        let view = snapshot.view();
        for version in view.versions_at(&self.id, view.time_ms())? {
            if version.made_ms <= time_ms && self.status_of(snapshot, version.version)?.must_rotate() {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

/// Decrypts the name in a secret's record.
pub(crate) fn decrypt_name(
    snapshot: &LogSnapshot,
    id: SecretId,
    name: &Ciphertext,
) -> Result<FullName, ReportError> {
    let name = snapshot.keyring().decrypt_name(id, name);
    name.map_err(|error| OperationError::Damaged(format!("a secret's name: {error}")).into())
}

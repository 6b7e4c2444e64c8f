//! Looks up what a secret and its versions are like today, from their records only.

use crate::ReportError;
use conclave_audit_search::LogSnapshot;
use conclave_cluster::model::{Ciphertext, SecretId, Version, VersionState};
use conclave_service::operations::OperationError;
use conclave_types::name::FullName;

/// A secret that still exists, even if it is soft-deleted.
pub(crate) struct CurrentSecret {
    pub id: SecretId,
    /// Its name, or the name that it had when it was deleted.
    pub name: FullName,
    pub is_deleted: bool,
    /// Its encrypted metadata.
    pub metadata: Option<Ciphertext>,
    /// The active version, even if it cannot be read.
    active: Option<Version>,
    is_active_available: bool,
}

impl CurrentSecret {
    /// The secret with this ID. `None` if it was destroyed.
    pub(crate) fn by_id(snapshot: &LogSnapshot, id: SecretId) -> Result<Option<Self>, ReportError> {
        let view = snapshot.view();
        let Some(record) = view.secret(&id)? else {
            return Ok(None);
        };
        let is_deleted = record.deleted.is_some();
        let active = match record.active.filter(|_| !is_deleted) {
            Some(number) => view.version(&id, number)?,
            None => None,
        };
        Ok(Some(Self {
            id,
            name: decrypt_name(snapshot, id, &record.name)?,
            is_deleted,
            metadata: record.metadata,
            active: record.active,
            is_active_available: active.is_some_and(|version| version.is_available(view.time_ms())),
        }))
    }

    /// The secret that has this name.
    pub(crate) fn by_name(snapshot: &LogSnapshot, name: &FullName) -> Result<Option<Self>, ReportError> {
        let secret = snapshot.view().secret_at(&snapshot.keyring().name_key(name))?;
        match secret {
            Some(id) => Self::by_id(snapshot, id),
            None => Ok(None),
        }
    }

    /// The active version, if it can be read.
    pub(crate) fn active_version(&self) -> Option<Version> {
        self.active.filter(|_| self.is_active_available)
    }

    /// The active version, and then the staged ones: those above it that can be read. One that was rolled back
    /// counts as staged, because some APIs serve it as the latest.
    pub(crate) fn versions_in_use(&self, snapshot: &LogSnapshot) -> Result<Vec<Version>, ReportError> {
        let view = snapshot.view();
        let versions = view.versions_at(&self.id, view.time_ms())?.into_iter();
        let enabled = versions.filter(|version| version.state == VersionState::Enabled);
        let numbers = enabled.map(|version| version.version);
        Ok(numbers.filter(|number| Some(*number) >= self.active).collect())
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

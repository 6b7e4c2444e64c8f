//! Decrypts versions for a comparison: only those that the report's caller may read, and only after the audit entry.

use super::fields::{Fields, NonSecretPaths};
use crate::{ReportOutput, current_state::CurrentSecret};
use conclave_audit_search::{LogSnapshot, MountDirectory};
use conclave_cluster::model::Version;
use conclave_proto::reports::StatusReason;
use conclave_service::operations::{ComparisonPermit, OperationError, SecretMetadata};
use conclave_types::name::{FullName, StorePath};
use futures::future::BoxFuture;

/// What the caller of a report may do with secret values. The API implements it, because it knows the credential.
pub trait ValueAccess: Send + Sync {
    /// Whether the caller may read a version, or with `None` the active one. It audits nothing.
    fn may_read<'a>(
        &'a self,
        name: &'a FullName,
        version: Option<Version>,
    ) -> BoxFuture<'a, Result<bool, OperationError>>;

    /// Authorizes the caller to read the secret, and audits the comparison.
    fn begin_comparison<'a>(
        &'a self,
        name: &'a FullName,
    ) -> BoxFuture<'a, Result<ComparisonPermit, OperationError>>;
}

/// Gives one report the fields of versions. Every method blocks.
pub(super) struct FieldReader<'a> {
    snapshot: &'a LogSnapshot,
    mounts: &'a MountDirectory,
    access: Option<&'a dyn ValueAccess>,
    /// The permit of the last secret. Rows are sorted by path, so a secret rarely needs a second one.
    permit: Option<ComparisonPermit>,
    comparisons: usize,
    /// Why no further comparison is begun. After a timeout, each would wait as long.
    stop_reason: Option<String>,
}

/// The maximum number of secrets that one report compares. Each takes a round trip to a quorum.
const COMPARISONS_MAX: usize = 10_000;

impl<'a> FieldReader<'a> {
    pub(super) fn new(
        snapshot: &'a LogSnapshot,
        mounts: &'a MountDirectory,
        access: Option<&'a dyn ValueAccess>,
    ) -> Self {
        Self {
            snapshot,
            mounts,
            access,
            permit: None,
            comparisons: 0,
            stop_reason: None,
        }
    }

    /// The fields of a version that has a value, or the reason why they are not available.
    pub(super) fn read(
        &mut self,
        secret: &CurrentSecret,
        version: Version,
        output: &ReportOutput,
    ) -> Result<Fields, StatusReason> {
        let access = self.access.filter(|_| self.is_mounted(&secret.name));
        let access = access.ok_or(StatusReason::NotPermitted)?;
        // A policy can allow the active version and deny older ones.
        for requested_version in [
            None,
            Some(version).filter(|_| secret.active_version() != Some(version)),
        ] {
            let may_read = output.block_on(access.may_read(&secret.name, requested_version));
            if !may_read.map_err(|_| StatusReason::NotCompared)? {
                return Err(StatusReason::NotPermitted);
            }
        }
        let permit = match self.permit.take().filter(|permit| *permit.name() == secret.name) {
            Some(permit) => permit,
            None => self.begin(access, &secret.name, output)?,
        };
        let value = permit.decrypt(self.snapshot.view(), self.snapshot.keyring(), secret.id, version);
        self.permit = Some(permit);
        Ok(Fields::of(&value.map_err(|_| StatusReason::NotCompared)?))
    }

    /// The secret's non-secret fields. If its metadata cannot be read, every field is secret.
    pub(super) fn non_secret_paths(&self, secret: &CurrentSecret) -> NonSecretPaths {
        let metadata = secret.metadata.as_ref().and_then(|ciphertext| {
            let json = SecretMetadata::open(self.snapshot.keyring(), secret.id, ciphertext).ok()?;
            SecretMetadata::read(&json).ok()
        });
        metadata.as_ref().map(NonSecretPaths::of).unwrap_or_default()
    }

    /// Why the comparisons stopped early, if they did.
    pub(super) fn stop_reason(&self) -> Option<&str> {
        self.stop_reason.as_deref()
    }

    /// No one may read the secrets of a deleted mount. The default store also serves APIs that need no mount.
    fn is_mounted(&self, name: &FullName) -> bool {
        let store = name.store_path();
        store == StorePath::setec() || self.mounts.get(&store).is_none_or(|mount| !mount.is_deleted)
    }

    fn begin(
        &mut self,
        access: &dyn ValueAccess,
        name: &FullName,
        output: &ReportOutput,
    ) -> Result<ComparisonPermit, StatusReason> {
        if self.comparisons == COMPARISONS_MAX {
            self.stop_reason = Some(format!("a report compares at most {COMPARISONS_MAX} secrets"));
        }
        if self.stop_reason.is_some() {
            return Err(StatusReason::NotCompared);
        }
        self.comparisons += 1;
        output
            .block_on(access.begin_comparison(name))
            .map_err(|error| match error {
                OperationError::Denied => StatusReason::NotPermitted,
                // The secret was deleted or renamed after the snapshot.
                OperationError::NotFound => StatusReason::NotCompared,
                error => {
                    self.stop_reason = Some(error.to_string());
                    StatusReason::NotCompared
                }
            })
    }
}

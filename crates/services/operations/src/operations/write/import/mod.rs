//! Imports a secret from another server, with its version numbers, version states and metadata. In names and
//! messages, "there" is the source and "here" is this cluster.
//!
//! | module | purpose |
//! |---|---|
//! | `compare` | finds missing versions, changes at the source and local changes |
//! | `steps` | builds the command that applies the result |
//! | `undeletion` | marks the version that the importer undeletes at the source |
//! | `prune` | deletes a secret that no longer exists at the source |
//!
//! Invariants: local changes are never overwritten, and a secret with any conflict is not written, except to
//! remove its undeletion mark. The locally active version stays active until everything else is imported. Nothing
//! is destroyed, except imported versions that the source no longer retains, as newer ones replace them. The
//! caller learns only whether the local data matches.

mod compare;
mod prune;
mod steps;
mod undeletion;

pub use prune::{PruneMethod, PruneVerdict};

use crate::operations::{
    Caller, OperationError, Operations,
    call::{Call, LogPosition, by_name_key, single_step_result},
    cas_retry::ConflictBackoff,
};
use compare::{Comparison, LocalSecret, LocalVersion};
use conclave_audit::Subject;
use conclave_catalog::metadata::{SecretMetadata, VersionMetadata};
use conclave_cluster::{
    apply::{CLUSTER_SETTINGS, FETCH},
    command::{MetadataRead, Operation, Outcome, Precondition, StepRejection, StepResult},
    model::{Action, EndAction, NameKey, NumberRanges, SecretSettings, ValueDigest, Version},
};
use conclave_types::{grants::Action as Right, name::FullName, plaintext::Plaintext};
use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicBool, Ordering},
};
use steps::ImportPlan;
use tokio::time::Instant;
use undeletion::UndeletionMark;

/// A secret as the source server has it.
pub struct ImportedSecret {
    /// Identifies the source server and mount. It is a prefix of [`ImportedVersion::written`], and no other
    /// source's is.
    pub source: String,
    /// Its active version.
    pub active: Option<Version>,
    /// Its user-defined metadata.
    pub metadata: SecretMetadata,
    /// Settings for its versions.
    pub settings: SecretSettings,
    /// Its versions.
    pub versions: ImportedVersions,
}

/// The versions of an imported secret.
pub enum ImportedVersions {
    /// Versions by their numbers at the source.
    Numbered(BTreeMap<Version, ImportedVersion>),
    /// The only value of an unversioned source. It gets the next local number.
    Only(ImportedVersion),
}

/// A version as the source server has it.
pub struct ImportedVersion {
    /// Its source, and its creation time in the source's format. Together with its number, this identifies
    /// the value. Empty if the source reports no time.
    pub written: String,
    /// Its state at the source.
    pub state: ImportedState,
    /// `None`: the value is not sent, or not yet.
    pub value: Option<Plaintext>,
    /// Its description.
    pub description: String,
    /// State time in milliseconds when it expires.
    pub expires_ms: Option<u64>,
    /// What happens when it expires.
    pub on_end: EndAction,
}

/// A version's state at the source. Without a value only the number is imported, so that it is never used for
/// another value.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ImportedState {
    /// It can be read.
    Enabled,
    /// It is unreadable until it is enabled.
    Disabled,
    /// It is unreadable until it is undeleted.
    Deleted,
    /// It is deleted, and the importer undeletes it briefly to read its value.
    Recoverable,
    /// Its value is gone.
    Destroyed,
}

/// The progress of one secret's import. It is complete when `missing` and `unsure` are empty.
#[derive(Default)]
pub struct ImportProgress {
    /// The versions that were created.
    pub made: Vec<Version>,
    /// Whether anything else changed.
    pub is_changed: bool,
    /// Versions that do not exist locally, in the order in which to send their values.
    pub missing: Vec<Version>,
    /// Local versions that are not fully compared yet. Send the values of those that are readable at the
    /// source. A version that is also in `missing` is marked as undeleted at the source.
    pub unsure: Vec<Version>,
    /// Versions of which only the number was imported, because they are unreadable at the source.
    pub only_numbers: Vec<Version>,
    /// Versions that became readable again, because they are at the source.
    pub restored: Vec<Version>,
    /// The conflicts, as messages that contain no value. If there are any, nothing was changed.
    pub differences: Vec<String>,
}

/// The current state of a name key.
struct LocalState {
    secret: Option<LocalSecret>,
    /// The version numbers of deleted secrets of this name.
    deleted_numbers: NumberRanges,
    applied: LogPosition,
}

impl Operations {
    /// Updates a secret to match the source in one command, unless it was changed locally. While values are
    /// missing, only versions that came with a value are created, and none is activated. Requires `put`,
    /// `create-version`, `activate` and `delete`.
    ///
    /// `is_trial` is a dry run, which is audited as a metadata read.
    pub async fn import(
        &self,
        caller: &Caller,
        name: &FullName,
        source: &ImportedSecret,
        is_trial: bool,
        deadline: Instant,
    ) -> Result<ImportProgress, OperationError> {
        let progress = self.import_retrying(caller, name, source, is_trial, true, deadline);
        progress.await?.ok_or(OperationError::Denied)
    }

    /// Like [`Self::import`], for a caller who may not read the secret. Returns `None`, and changes nothing, if a value would
    /// be compared with a stored one, because the result would confirm a guess.
    pub async fn import_without_comparing(
        &self,
        caller: &Caller,
        name: &FullName,
        source: &ImportedSecret,
        is_trial: bool,
        deadline: Instant,
    ) -> Result<Option<ImportProgress>, OperationError> {
        self.import_retrying(caller, name, source, is_trial, false, deadline)
            .await
    }

    async fn import_retrying(
        &self,
        caller: &Caller,
        name: &FullName,
        source: &ImportedSecret,
        is_trial: bool,
        may_compare: bool,
        deadline: Instant,
    ) -> Result<Option<ImportProgress>, OperationError> {
        for (number, version) in source.versions.all() {
            if let Some(value) = &version.value
                && let Err(error) = self.check_size(value)
            {
                let version = number.map_or_else(String::new, |number| format!("version {number}: "));
                return Err(OperationError::Invalid(format!("{version}{error}")));
            }
        }
        let mut backoff = ConflictBackoff::default();
        loop {
            match self
                .import_once(caller, name, source, is_trial, may_compare, deadline)
                .await
            {
                // A concurrent request changed the secret.
                Err(OperationError::Changing) => backoff.wait(deadline).await?,
                progress => return progress,
            }
        }
    }

    async fn import_once(
        &self,
        caller: &Caller,
        name: &FullName,
        source: &ImportedSecret,
        is_trial: bool,
        may_compare: bool,
        deadline: Instant,
    ) -> Result<Option<ImportProgress>, OperationError> {
        let subject = Subject::Secret(name);
        let mut call = Call::begin(self, caller, Action::CreateVersion, subject, deadline).await?;
        for right in [Right::Put, Right::CreateVersion, Right::Activate, Right::Delete] {
            call.require(right, None).await?;
        }
        self.wait_briefly_for_version(FETCH, deadline).await?;
        let name_key = call.keyring.name_key(name);
        let _guard = self.changes.lock_name_key(&name_key, deadline).await?;
        let LocalState {
            secret,
            deleted_numbers,
            applied,
        } = self.local_state(&call, name, name_key).await?;
        if secret.is_none() {
            let name_check = name.check_new();
            name_check.map_err(|error| OperationError::Invalid(error.to_string()))?;
        }
        call.precondition = Some(match &secret {
            Some(local) => Precondition::Unchanged {
                secret: local.secret,
                revision: local.revision,
            },
            None => Precondition::StillThere {
                place: name_key,
                secret: None,
            },
        });
        if let Some(local) = &secret {
            self.load_digest_keys(&mut call, local, applied.index).await?;
        }
        let has_compared = AtomicBool::new(false);
        let has_value = |value: &Plaintext, digest: &ValueDigest| {
            has_compared.store(true, Ordering::Relaxed);
            let secret = secret.as_ref().map(|local| local.secret);
            secret.is_some_and(|secret| {
                let digest_check = call.keyring.check_digest(secret, value.as_bytes(), digest);
                digest_check.is_ok()
            })
        };
        let comparison = Comparison::new(
            source,
            secret.as_ref(),
            &deleted_numbers,
            applied.time_ms,
            has_value,
        );
        if !may_compare && has_compared.load(Ordering::Relaxed) {
            return Ok(None);
        }
        // An older node would take the mark for a local change.
        let may_mark = !is_trial
            && comparison.differences.is_empty()
            && self.cluster.state_machine_version() >= CLUSTER_SETTINGS;
        let announcement = UndeletionMark::announced(source, &comparison.missing);
        let (marked_version, mark) = announcement.filter(|_| may_mark).unzip();
        let plan = ImportPlan::new(source, secret.as_ref(), &comparison, mark);
        let restored = plan.restored_versions(is_trial);
        if is_trial || !comparison.differences.is_empty() || plan.is_empty() {
            let is_changed = is_trial && plan.would_change();
            // Comparing values allows guessing them, so the audit entry shows it.
            if secret.is_some() && source.versions.have_values() {
                call.detail = Some("compared with values that its caller sent".to_owned());
            }
            audit_comparison(&call, name_key).await?;
            if !is_trial && comparison.is_mark_obsolete && !comparison.differences.is_empty() {
                // Only the mark is removed. It stays if that is rejected, as it is for a deleted secret.
                let no_changes = Comparison::default();
                let unmarking = ImportPlan::new(source, secret.as_ref(), &no_changes, None);
                call.detail = Some("imported".to_owned());
                let steps = unmarking.steps(&call, name, name_key, applied.time_ms)?;
                call.propose_steps(steps).await?;
            }
            let mut progress = ImportProgress {
                is_changed,
                restored,
                ..comparison.into()
            };
            progress.unsure.extend(marked_version);
            return Ok(Some(progress));
        }
        call.detail = Some("imported".to_owned());
        let steps = plan.steps(&call, name, name_key, applied.time_ms)?;
        let response = call.propose_steps(steps).await?;
        let results = match response.outcome {
            Outcome::Done(results) => results,
            Outcome::Refused { refusal, .. } => return Err(refusal.into()),
        };
        let mut new_versions = created_versions(results);
        new_versions.sort_unstable();
        let (is_changed, mut only_numbers) = (plan.has_other_changes(), plan.versions_without_value());
        only_numbers.extend(&comparison.only_numbers);
        only_numbers.sort_unstable();
        let missing = comparison.missing.iter().copied();
        let mut unsure = plan.remaining_versions();
        unsure.extend(marked_version);
        Ok(Some(ImportProgress {
            missing: missing
                .filter(|missing| !new_versions.contains(missing))
                .collect(),
            unsure,
            differences: Vec::new(),
            only_numbers,
            restored,
            is_changed,
            made: new_versions,
        }))
    }

    /// Reads the current state of the name key. None of it is returned before the call is audited.
    async fn local_state(
        &self,
        call: &Call<'_>,
        name: &FullName,
        name_key: NameKey,
    ) -> Result<LocalState, OperationError> {
        let freshness = self.cluster.read_barrier(call.deadline).await?;
        let view = self.cluster.view();
        let applied = LogPosition {
            index: freshness.index,
            time_ms: view.time_ms().max(freshness.time_ms),
        };
        let name_record = view.name_key_secrets(&name_key)?.unwrap_or_default();
        let mut deleted_numbers = NumberRanges::default();
        for tombstone in &name_record.tombstones {
            deleted_numbers.extend(&tombstone.used);
        }
        let secret_id = name_record.secret;
        let secret_view = secret_id.map(|secret| view.secret_view_at(&secret, applied.time_ms));
        let Some(secret_view) = secret_view.transpose()?.flatten() else {
            return Ok(LocalState {
                secret: None,
                deleted_numbers,
                applied,
            });
        };
        call.check_name(name, secret_view.secret, &secret_view.name, applied.index)
            .await?;
        let metadata =
            call.decrypt_metadata(secret_view.secret, secret_view.metadata.as_ref(), applied.index);
        let mut metadata = metadata.await??;
        let undeletion_mark = UndeletionMark::take_from(&mut metadata);
        let mut versions = BTreeMap::new();
        for version in &secret_view.versions {
            let ciphertext = version.metadata.as_ref();
            let metadata = call.decrypt_version_metadata(secret_view.secret, ciphertext, applied.index);
            let record = view.version(&secret_view.secret, version.version)?;
            let local_version = LocalVersion {
                state: version.state,
                expires_ms: version.expires_ms,
                metadata: metadata.await??,
                digest: record.and_then(|record| record.digest),
            };
            versions.insert(version.version, local_version);
        }
        let local = LocalSecret {
            secret: secret_view.secret,
            revision: secret_view.revision,
            metadata,
            undeletion_mark,
            settings: secret_view.settings,
            active: secret_view.active,
            used_numbers: secret_view.used,
            versions,
        };
        Ok(LocalState {
            secret: Some(local),
            deleted_numbers,
            applied,
        })
    }

    /// Reloads the keyring if another node computed digests with a newer key.
    async fn load_digest_keys(
        &self,
        call: &mut Call<'_>,
        local: &LocalSecret,
        index: u64,
    ) -> Result<(), OperationError> {
        let digests = local.versions.values().filter_map(|version| version.digest);
        let newest = digests.map(|digest| digest.key).max();
        if newest > Some(call.keyring.digest_key()) {
            call.keyring = self.sealer.keyring_as_of(index, call.deadline).await?;
        }
        Ok(())
    }
}

/// The value of [`ImportedSecret::source`] for a source's ID. The length keeps one from being a prefix of another.
pub fn source_marker(id: &str) -> String {
    format!("{}:{id}", id.len())
}

/// Audits a comparison.
async fn audit_comparison(call: &Call<'_>, name_key: NameKey) -> Result<(), OperationError> {
    let read_step = call.step_as(
        Action::Info,
        Operation::Look(MetadataRead::Secret(by_name_key(name_key))),
    );
    match single_step_result(call.propose_steps(vec![read_step]).await?.outcome)? {
        // A lookup of a missing secret is audited too.
        Ok(_) | Err(StepRejection::NotFound) => Ok(()),
        Err(rejection) => Err(rejection.into()),
    }
}

fn created_versions(results: Vec<StepResult>) -> Vec<Version> {
    let versions = results.into_iter().filter_map(|result| match result {
        StepResult::Version { version, .. } => Some(version),
        _ => None,
    });
    versions.collect()
}

impl From<Comparison> for ImportProgress {
    fn from(comparison: Comparison) -> Self {
        Self {
            missing: comparison.missing,
            unsure: comparison.unsure,
            only_numbers: comparison.only_numbers,
            differences: comparison.differences,
            ..Self::default()
        }
    }
}

impl ImportedVersions {
    /// All versions, with their numbers if they have any.
    fn all(&self) -> Vec<(Option<Version>, &ImportedVersion)> {
        match self {
            Self::Numbered(versions) => {
                let versions = versions.iter();
                versions
                    .map(|(number, version)| (Some(*number), version))
                    .collect()
            }
            Self::Only(version) => vec![(None, version)],
        }
    }

    fn have_values(&self) -> bool {
        self.all().iter().any(|(_, version)| version.value.is_some())
    }
}

impl ImportedState {
    /// Whether a version in this state is imported with its value.
    pub fn has_value(self) -> bool {
        matches!(self, Self::Enabled | Self::Recoverable)
    }
}

impl ImportedVersion {
    /// Whether its value has been sent, or none is expected.
    fn is_ready(&self) -> bool {
        self.value.is_some() || !self.state.has_value()
    }

    /// Its local metadata.
    fn metadata(&self) -> VersionMetadata {
        VersionMetadata {
            description: self.description.clone(),
            imported: self.written.clone(),
            hidden_there: self.state != ImportedState::Enabled,
            ..VersionMetadata::default()
        }
    }
}

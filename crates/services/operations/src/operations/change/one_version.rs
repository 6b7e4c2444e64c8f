//! Changes one version's state, metadata and limits.
//!
//! If a change hides the active version, the same command activates the highest readable version below it. So
//! readers of all APIs fall back to the same version, and return together. A staged version above it is never
//! activated this way, because no user has decided to activate it.

use super::{
    ChangeAttempt, ChangeResult,
    fallback::{is_enabled_by, next_active},
    versions::{audit_action_and_verb, detail},
};
use crate::operations::{
    OperationError, VersionFacts,
    call::{Call, LogPosition, by_name_key},
    read::version_number,
};
use conclave_catalog::metadata::VersionMetadata;
use conclave_cluster::{
    apply::FETCH,
    command::{Operation, Outcome, Precondition, SecretView, Step, VersionChange, VersionRef, VersionView},
    model::{Action, EndAction, Version, VersionState},
};
use conclave_types::grants::Action as Right;

/// Computes a version's new configuration from its current state.
pub type ConfigureVersionFn<'a> =
    dyn Fn(&VersionFacts) -> Result<VersionConfiguration, OperationError> + Send + Sync + 'a;

/// A version's metadata and limits.
#[derive(Clone, PartialEq, Eq, Default)]
pub struct VersionConfiguration {
    /// Its user-defined metadata.
    pub metadata: VersionMetadata,
    /// State time in milliseconds when it expires.
    pub expires_ms: Option<u64>,
    /// Reads left, if they are limited.
    pub disclosures_left: Option<u32>,
    /// What happens when it expires or has no reads left.
    pub on_end: EndAction,
}

impl VersionConfiguration {
    /// A version's current configuration.
    pub fn of(facts: &VersionFacts) -> Self {
        Self {
            metadata: facts.metadata.clone(),
            expires_ms: facts.expires_ms,
            disclosures_left: facts.disclosures_left,
            on_end: facts.on_end,
        }
    }
}

/// The current state of a secret and one of its versions.
struct CurrentVersion {
    secret: SecretView,
    version: VersionView,
    applied: LogPosition,
}

impl ChangeAttempt<'_> {
    /// Changes the state of one version.
    pub(super) async fn change_version_state(
        &self,
        version_ref: VersionRef,
        change: VersionChange,
    ) -> Result<ChangeResult, OperationError> {
        let (action, verb) = audit_action_and_verb(change);
        let mut call = self.begin_call(action).await?;
        let right = match change {
            // These change what is served, but lose no data.
            VersionChange::Enable | VersionChange::Disable => Right::Activate,
            VersionChange::Delete { .. }
            | VersionChange::Undelete
            | VersionChange::UndeleteFor { .. }
            | VersionChange::Destroy => Right::Delete,
        };
        call.require(right, version_number(version_ref)).await?;
        let current = self.read_version(&mut call, version_ref).await?;
        let CurrentVersion { secret, version, .. } = &current;
        let number = version.version;
        let name_key = call.keyring.name_key(self.name());
        let is_deleted = matches!(
            version.state,
            VersionState::Deleted { .. } | VersionState::DeletedDisabled { .. }
        );
        if is_deleted && change == VersionChange::Enable {
            // A deleted version must be restored, not enabled.
            return Err(call.audit_failure(name_key, OperationError::NotAvailable).await);
        }
        let metadata = current.metadata(&call, version).await?;
        let next = next_active(secret, version, change, metadata.was_active);
        if next.is_some() {
            call.require(Right::Activate, next).await?;
        }
        let old_active = secret
            .active
            .filter(|&active| next.is_some_and(|next| next < active));
        let mut steps = Vec::new();
        if let Some(old_version) = secret
            .versions
            .iter()
            .find(|version| Some(version.version) == old_active)
            && old_version.state != VersionState::Destroyed
            && old_version.version != number
        {
            let mut metadata = current.metadata(&call, old_version).await?;
            metadata.was_active = true;
            steps.push(self.metadata_step(&call, secret, old_version.version, &metadata)?);
        }
        let then = VersionMetadata {
            was_active: !is_enabled_by(change, version)
                && (metadata.was_active || old_active == Some(number)),
            ..metadata.clone()
        };
        if current.needs_new_limits(change) {
            if has_expired(version, current.applied.time_ms) {
                // Reviving a version changes when it expires, which `activate` does not permit.
                call.require(Right::Delete, Some(number)).await?;
            }
            steps.push(self.reset_limits_step(&call, &current, then).await?);
        } else if then != metadata && change != VersionChange::Destroy {
            steps.push(self.metadata_step(&call, secret, number, &then)?);
        }
        call.detail = Some(detail(verb, &[number]));
        steps.push(call.step(Operation::ChangeVersions {
            at: by_name_key(name_key),
            versions: vec![number],
            change,
            spare_active: false,
            refuse_destroyed: true,
        }));
        steps.extend(next.map(|version| {
            let secret_ref = by_name_key(name_key);
            call.step_as(
                Action::Activate,
                Operation::Activate {
                    at: secret_ref,
                    version,
                },
            )
        }));
        let change_result = self.commit(&call, steps).await?;
        Ok(ChangeResult {
            version: Some(number),
            ..change_result
        })
    }

    /// Changes one version's metadata and limits.
    pub(super) async fn configure_version(
        &self,
        version_ref: VersionRef,
        configure: &ConfigureVersionFn<'_>,
    ) -> Result<ChangeResult, OperationError> {
        let mut call = self.begin_call(Action::Configure).await?;
        call.require(Right::Put, version_number(version_ref)).await?;
        let current = self.read_version(&mut call, version_ref).await?;
        let name_key = call.keyring.name_key(self.name());
        // Decrypt all metadata regardless of permissions, because unchanged fields are written back.
        let metadata = current.metadata(&call, &current.version).await?;
        let facts = VersionFacts::new(&current.version, metadata, current.applied.time_ms);
        let before = VersionConfiguration::of(&facts);
        let update = configure(&facts).and_then(|mut configuration| {
            if configuration != before {
                configuration.metadata.changed_ms = current.applied.time_ms;
            }
            let metadata = match configuration.metadata == facts.metadata {
                true => None,
                false => Some(
                    configuration
                        .metadata
                        .seal(&call.keyring, current.secret.secret)?,
                ),
            };
            Ok((configuration, metadata))
        });
        let (configuration, metadata) = match update {
            Ok(update) => update,
            Err(error) => return Err(call.audit_failure(name_key, error).await),
        };
        let without_words = |configuration: &VersionConfiguration| VersionConfiguration {
            metadata: VersionMetadata::default(),
            ..configuration.clone()
        };
        if without_words(&configuration) != without_words(&before) {
            call.require(Right::Delete, Some(facts.version)).await?;
        }
        let expiry = Some(configuration.expires_ms).filter(|expires_ms| *expires_ms != before.expires_ms);
        if expiry.is_some() {
            let store = self
                .operations
                .current_store_settings(&call, &self.name().store_path())
                .await?;
            let latest_ms = store
                .lifetime_ms
                .map(|lifetime_ms| current.applied.time_ms.saturating_add(lifetime_ms));
            let is_after = |limit_ms: Option<u64>| {
                limit_ms.is_some_and(|limit_ms| configuration.expires_ms.is_none_or(|ms| ms > limit_ms))
            };
            if is_after(before.expires_ms) && is_after(latest_ms) {
                let reason = "the version cannot expire later than the mount's delete_version_after allows";
                let error = OperationError::PreconditionFailed(reason.to_owned());
                return Err(call.audit_failure(name_key, error).await);
            }
        }
        let disclosures_left = Some(configuration.disclosures_left);
        let mut steps = vec![call.step(Operation::ConfigureVersion {
            at: by_name_key(name_key),
            version: facts.version,
            metadata,
            lifetime_ms: (expiry == Some(None)).then_some(None),
            disclosures_left: disclosures_left.filter(|remaining| *remaining != before.disclosures_left),
            on_end: Some(configuration.on_end).filter(|on_end| *on_end != before.on_end),
        })];
        if let Some(Some(expires_ms)) = expiry {
            steps.push(call.step(Operation::SetExpiry {
                at: by_name_key(name_key),
                which: VersionRef::Number(facts.version),
                expires_ms,
            }));
        }
        let change_result = self.commit(&call, steps).await?;
        Ok(ChangeResult {
            version: Some(facts.version),
            ..change_result
        })
    }

    /// Reads the secret as [`Self::read_secret`] does, and selects a version.
    async fn read_version(
        &self,
        call: &mut Call<'_>,
        version_ref: VersionRef,
    ) -> Result<CurrentVersion, OperationError> {
        self.operations
            .wait_briefly_for_version(FETCH, self.deadline)
            .await?;
        self.require_not_deleted(call).await?;
        let (secret, applied) = self.read_secret(call).await?;
        let Some(version) = select_version(&secret, version_ref) else {
            let name_key = call.keyring.name_key(self.name());
            let missing = OperationError::VersionNotFound;
            return Err(call.audit_failure(name_key, missing).await);
        };
        Ok(CurrentVersion {
            version: version.clone(),
            secret,
            applied,
        })
    }

    /// Reads the current secret and makes the call conditional on its revision. None of it is returned before
    /// the call is audited.
    pub(super) async fn read_secret(
        &self,
        call: &mut Call<'_>,
    ) -> Result<(SecretView, LogPosition), OperationError> {
        let cluster = &self.operations.cluster;
        let freshness = cluster.read_barrier(self.deadline).await?;
        let view = cluster.view();
        let name_key = call.keyring.name_key(self.name());
        let secret = match &call.secret_by_id {
            Some(secret_by_id) if !secret_by_id.is_unchanged(&view)? => return Err(OperationError::Changing),
            Some(secret_by_id) => Some(secret_by_id.secret()),
            None => view.secret_at(&name_key)?,
        };
        let now_ms = view.time_ms().max(freshness.time_ms);
        let secret_view = secret.map(|secret| view.secret_view_at(&secret, now_ms));
        let Some(secret_view) = secret_view.transpose()?.flatten() else {
            return Err(call.audit_failure(name_key, OperationError::NotFound).await);
        };
        call.check_name(
            self.name(),
            secret_view.secret,
            &secret_view.name,
            freshness.index,
        )
        .await?;
        call.precondition = Some(Precondition::Unchanged {
            secret: secret_view.secret,
            revision: secret_view.revision,
        });
        let applied = LogPosition {
            index: freshness.index,
            time_ms: now_ms,
        };
        Ok((secret_view, applied))
    }

    /// Builds the step that sets a version's metadata and leaves its limits unchanged.
    pub(super) fn metadata_step(
        &self,
        call: &Call<'_>,
        secret: &SecretView,
        version: Version,
        metadata: &VersionMetadata,
    ) -> Result<Step, OperationError> {
        let metadata_step = Operation::ConfigureVersion {
            at: by_name_key(call.keyring.name_key(self.name())),
            version,
            metadata: Some(metadata.seal(&call.keyring, secret.secret)?),
            lifetime_ms: None,
            disclosures_left: None,
            on_end: None,
        };
        Ok(call.step_as(Action::Configure, metadata_step))
    }

    /// Builds the step that gives a version the limits of a new one. An explicit expiry time is cleared.
    async fn reset_limits_step(
        &self,
        call: &Call<'_>,
        current: &CurrentVersion,
        metadata: VersionMetadata,
    ) -> Result<Step, OperationError> {
        let CurrentVersion { secret, version, .. } = current;
        let name_key = call.keyring.name_key(self.name());
        let metadata = VersionMetadata {
            expires_at: String::new(),
            ..metadata
        };
        let settings = &secret.settings;
        let operation = Operation::ConfigureVersion {
            at: by_name_key(name_key),
            version: version.version,
            metadata: Some(metadata.seal(&call.keyring, secret.secret)?),
            lifetime_ms: Some(self.new_lifetime_ms(call, &name_key).await?),
            disclosures_left: Some(settings.default_disclosures),
            on_end: Some(settings.default_on_end),
        };
        Ok(call.step_as(Action::Configure, operation))
    }

    /// Proposes the steps as one command.
    pub(super) async fn commit(
        &self,
        call: &Call<'_>,
        steps: Vec<Step>,
    ) -> Result<ChangeResult, OperationError> {
        let response = call.propose_steps(steps).await?;
        match response.outcome {
            Outcome::Done(_) => Ok(self.result_at(LogPosition::from(&response))),
            Outcome::Refused { refusal, .. } => Err(refusal.into()),
        }
    }
}

impl CurrentVersion {
    /// Decrypts the metadata of one of the secret's versions.
    async fn metadata(
        &self,
        call: &Call<'_>,
        version: &VersionView,
    ) -> Result<VersionMetadata, OperationError> {
        let ciphertext = version.metadata.as_ref();
        let decryption = call.decrypt_version_metadata(self.secret.secret, ciphertext, self.applied.index);
        Ok(decryption.await??)
    }

    /// Whether a version that becomes readable again gets the secret's default limits. Limits that are still running stay,
    /// so that disabling and enabling a version cannot lift or extend them.
    fn needs_new_limits(&self, change: VersionChange) -> bool {
        let version = &self.version;
        let is_expired = has_expired(version, self.applied.time_ms);
        let is_unlimited = version.expires_ms.is_none() && version.disclosures_left.is_none();
        match change {
            VersionChange::Enable => version.state == VersionState::Disabled && (is_expired || is_unlimited),
            VersionChange::Undelete => is_expired && matches!(version.state, VersionState::Deleted { .. }),
            _ => false,
        }
    }
}

/// Whether a version's lifetime is over or its reads are used up.
pub(super) fn has_expired(version: &VersionView, now_ms: u64) -> bool {
    version.disclosures_left == Some(0) || version.expires_ms.is_some_and(|expires_ms| expires_ms <= now_ms)
}

/// The selected version, if it exists.
fn select_version(secret: &SecretView, version_ref: VersionRef) -> Option<&VersionView> {
    let versions = &secret.versions;
    let find_version = |number: Version| versions.iter().find(|version| version.version == number);
    match version_ref {
        VersionRef::Number(number) => find_version(number),
        VersionRef::Active => find_version(secret.active?),
        VersionRef::Highest => find_version(secret.used.highest()?),
        VersionRef::Latest => versions
            .iter()
            .rfind(|version| version.state != VersionState::Destroyed),
        VersionRef::LatestEnabled => versions
            .iter()
            .rfind(|version| version.state == VersionState::Enabled),
    }
}

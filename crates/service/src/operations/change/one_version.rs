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
        which: VersionRef,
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
        call.require(right, version_number(which)).await?;
        let present = self.read_version(&mut call, which).await?;
        let CurrentVersion { secret, version, .. } = &present;
        let number = version.version;
        let place = call.keyring.name_key(self.name());
        let is_deleted = matches!(
            version.state,
            VersionState::Deleted { .. } | VersionState::DeletedDisabled { .. }
        );
        if is_deleted && change == VersionChange::Enable {
            // A deleted version must be restored, not enabled.
            return Err(call.audit_failure(place, OperationError::NotAvailable).await);
        }
        let metadata = present.metadata(&call, version).await?;
        let next = next_active(secret, version, change, metadata.was_active);
        if next.is_some() {
            call.require(Right::Activate, next).await?;
        }
        let left = secret
            .active
            .filter(|&active| next.is_some_and(|next| next < active));
        let mut steps = Vec::new();
        if let Some(left) = secret
            .versions
            .iter()
            .find(|version| Some(version.version) == left)
            && left.state != VersionState::Destroyed
            && left.version != number
        {
            let mut metadata = present.metadata(&call, left).await?;
            metadata.was_active = true;
            steps.push(self.metadata_step(&call, secret, left.version, &metadata)?);
        }
        let then = VersionMetadata {
            was_active: !is_enabled_by(change, version) && (metadata.was_active || left == Some(number)),
            ..metadata.clone()
        };
        if present.needs_new_limits(change) {
            if has_expired(version, present.applied.time_ms) {
                // Reviving a version changes when it expires, which `activate` does not permit.
                call.require(Right::Delete, Some(number)).await?;
            }
            steps.push(self.reset_limits_step(&call, &present, then).await?);
        } else if then != metadata && change != VersionChange::Destroy {
            steps.push(self.metadata_step(&call, secret, number, &then)?);
        }
        call.detail = Some(detail(verb, &[number]));
        steps.push(call.step(Operation::ChangeVersions {
            at: by_name_key(place),
            versions: vec![number],
            change,
            spare_active: false,
            refuse_destroyed: true,
        }));
        steps.extend(next.map(|version| {
            let at = by_name_key(place);
            call.step_as(Action::Activate, Operation::Activate { at, version })
        }));
        let changed = self.commit(&call, steps).await?;
        Ok(ChangeResult {
            version: Some(number),
            ..changed
        })
    }

    /// Changes one version's metadata and limits.
    pub(super) async fn configure_version(
        &self,
        which: VersionRef,
        configure: &ConfigureVersionFn<'_>,
    ) -> Result<ChangeResult, OperationError> {
        let mut call = self.begin_call(Action::Configure).await?;
        call.require(Right::Put, version_number(which)).await?;
        let present = self.read_version(&mut call, which).await?;
        let place = call.keyring.name_key(self.name());
        // Decrypt all metadata regardless of permissions, because unchanged fields are written back.
        let metadata = present.metadata(&call, &present.version).await?;
        let facts = VersionFacts::new(&present.version, metadata, present.applied.time_ms);
        let before = VersionConfiguration::of(&facts);
        let sealed = configure(&facts).and_then(|mut wanted| {
            if wanted != before {
                wanted.metadata.changed_ms = present.applied.time_ms;
            }
            let metadata = match wanted.metadata == facts.metadata {
                true => None,
                false => Some(wanted.metadata.seal(&call.keyring, present.secret.secret)?),
            };
            Ok((wanted, metadata))
        });
        let (wanted, metadata) = match sealed {
            Ok(sealed) => sealed,
            Err(error) => return Err(call.audit_failure(place, error).await),
        };
        let without_words = |configuration: &VersionConfiguration| VersionConfiguration {
            metadata: VersionMetadata::default(),
            ..configuration.clone()
        };
        if without_words(&wanted) != without_words(&before) {
            call.require(Right::Delete, Some(facts.version)).await?;
        }
        let expiry = Some(wanted.expires_ms).filter(|expires_ms| *expires_ms != before.expires_ms);
        if expiry.is_some() {
            let store = self
                .operations
                .current_store_settings(&call, &self.name().store_path())
                .await?;
            let latest_ms = store
                .lifetime_ms
                .map(|lifetime_ms| present.applied.time_ms.saturating_add(lifetime_ms));
            let is_after = |limit_ms: Option<u64>| {
                limit_ms.is_some_and(|limit_ms| wanted.expires_ms.is_none_or(|ms| ms > limit_ms))
            };
            if is_after(before.expires_ms) && is_after(latest_ms) {
                let reason = "the version cannot expire later than the mount's delete_version_after allows";
                let error = OperationError::PreconditionFailed(reason.to_owned());
                return Err(call.audit_failure(place, error).await);
            }
        }
        let disclosures_left = Some(wanted.disclosures_left);
        let mut steps = vec![call.step(Operation::ConfigureVersion {
            at: by_name_key(place),
            version: facts.version,
            metadata,
            lifetime_ms: (expiry == Some(None)).then_some(None),
            disclosures_left: disclosures_left.filter(|left| *left != before.disclosures_left),
            on_end: Some(wanted.on_end).filter(|on_end| *on_end != before.on_end),
        })];
        if let Some(Some(expires_ms)) = expiry {
            steps.push(call.step(Operation::SetExpiry {
                at: by_name_key(place),
                which: VersionRef::Number(facts.version),
                expires_ms,
            }));
        }
        let changed = self.commit(&call, steps).await?;
        Ok(ChangeResult {
            version: Some(facts.version),
            ..changed
        })
    }

    /// Reads the secret as [`Self::read_secret`] does, and selects a version.
    async fn read_version(
        &self,
        call: &mut Call<'_>,
        which: VersionRef,
    ) -> Result<CurrentVersion, OperationError> {
        self.operations
            .wait_briefly_for_version(FETCH, self.deadline)
            .await?;
        self.require_not_deleted(call).await?;
        let (secret, applied) = self.read_secret(call).await?;
        let Some(version) = select_version(&secret, which) else {
            let place = call.keyring.name_key(self.name());
            let missing = OperationError::VersionNotFound;
            return Err(call.audit_failure(place, missing).await);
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
        let place = call.keyring.name_key(self.name());
        let secret = match &call.found {
            Some(found) if !found.is_unchanged(&view)? => return Err(OperationError::Changing),
            Some(found) => Some(found.secret()),
            None => view.secret_at(&place)?,
        };
        let now_ms = view.time_ms().max(freshness.time_ms);
        let seen = secret.map(|secret| view.secret_view_at(&secret, now_ms));
        let Some(seen) = seen.transpose()?.flatten() else {
            return Err(call.audit_failure(place, OperationError::NotFound).await);
        };
        call.check_name(self.name(), seen.secret, &seen.name, freshness.index)
            .await?;
        call.based_on = Some(Precondition::Unchanged {
            secret: seen.secret,
            revision: seen.revision,
        });
        let applied = LogPosition {
            index: freshness.index,
            time_ms: now_ms,
        };
        Ok((seen, applied))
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
        present: &CurrentVersion,
        metadata: VersionMetadata,
    ) -> Result<Step, OperationError> {
        let CurrentVersion { secret, version, .. } = present;
        let place = call.keyring.name_key(self.name());
        let metadata = VersionMetadata {
            expires_at: String::new(),
            ..metadata
        };
        let settings = &secret.settings;
        let renewing = Operation::ConfigureVersion {
            at: by_name_key(place),
            version: version.version,
            metadata: Some(metadata.seal(&call.keyring, secret.secret)?),
            lifetime_ms: Some(self.new_lifetime_ms(call, &place).await?),
            disclosures_left: Some(settings.default_disclosures),
            on_end: Some(settings.default_on_end),
        };
        Ok(call.step_as(Action::Configure, renewing))
    }

    /// Proposes the steps as one command.
    pub(super) async fn commit(
        &self,
        call: &Call<'_>,
        steps: Vec<Step>,
    ) -> Result<ChangeResult, OperationError> {
        let answer = call.propose_steps(steps).await?;
        match answer.outcome {
            Outcome::Done(_) => Ok(self.result_at(LogPosition::from(&answer))),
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
        let sealed = version.metadata.as_ref();
        let opened = call.decrypt_version_metadata(self.secret.secret, sealed, self.applied.index);
        Ok(opened.await??)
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
fn select_version(secret: &SecretView, which: VersionRef) -> Option<&VersionView> {
    let versions = &secret.versions;
    let numbered = |number: Version| versions.iter().find(|version| version.version == number);
    match which {
        VersionRef::Number(number) => numbered(number),
        VersionRef::Active => numbered(secret.active?),
        VersionRef::Highest => numbered(secret.used.highest()?),
        VersionRef::Latest => versions
            .iter()
            .rfind(|version| version.state != VersionState::Destroyed),
        VersionRef::LatestEnabled => versions
            .iter()
            .rfind(|version| version.state == VersionState::Enabled),
    }
}

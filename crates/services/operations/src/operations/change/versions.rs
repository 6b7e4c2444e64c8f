//! Deletes, undeletes and destroys versions.

use super::{ChangeAttempt, ChangeResult, VersionSelection, scheduled_deletion::SecretsAtName};
use crate::operations::{
    Caller, CasCondition, OperationError, Operations,
    call::{Call, LogPosition, by_name_key, single_step_result},
};
use conclave_audit::Subject;
use conclave_cluster::{
    apply::{CHANGED_VERSIONS_MAX, CHECKED_RETENTION, FETCH},
    command::{Operation, Precondition, StepRejection, VersionChange},
    model::{Action, NameKey, Version},
};
use conclave_types::{grants::Action as Right, name::FullName};
use tokio::time::Instant;

/// A deletion by a user. It is distinguishable from expiry and can be
/// undone at any time.
pub const USER_DELETION: VersionChange = VersionChange::Delete {
    recoverable_ms: Some(u64::MAX),
};

/// Undoes a deletion by a user. The versions get the TTL of new ones.
pub const UNDELETE: VersionChange = VersionChange::UndeleteFor { lifetime_ms: None };

/// What to do with versions that do not exist or cannot be changed as requested.
#[derive(Clone, Copy)]
pub(super) enum InvalidVersionPolicy {
    /// Skip them and change the others.
    LeftOut,
    /// Reject the whole change.
    Refused,
}

impl ChangeAttempt<'_> {
    /// Soft-deletes versions without a time limit.
    pub(super) async fn delete_versions(
        &self,
        versions: VersionSelection,
    ) -> Result<ChangeResult, OperationError> {
        match versions {
            VersionSelection::Active => self.delete_active().await,
            VersionSelection::Numbered(versions) => {
                self.change_versions(versions, USER_DELETION, InvalidVersionPolicy::LeftOut)
                    .await
            }
        }
    }

    /// Changes the state of these versions.
    pub(super) async fn change_versions(
        &self,
        versions: Vec<Version>,
        change: VersionChange,
        unfit: InvalidVersionPolicy,
    ) -> Result<ChangeResult, OperationError> {
        self.change_versions_if(versions, change, unfit, CasCondition::Anything)
            .await
    }

    /// The same with check-and-set, which a destruction with [`InvalidVersionPolicy::LeftOut`] does not support.
    pub(super) async fn change_versions_if(
        &self,
        versions: Vec<Version>,
        change: VersionChange,
        unfit: InvalidVersionPolicy,
        cas: CasCondition,
    ) -> Result<ChangeResult, OperationError> {
        if versions.len() > CHANGED_VERSIONS_MAX {
            return Err(OperationError::Invalid(format!(
                "{} versions are named; at most {CHANGED_VERSIONS_MAX} can be changed in one request",
                versions.len()
            )));
        }
        let (action, verb) = audit_action_and_verb(change);
        let mut call = self.begin_call(action).await?;
        // The unencrypted part of an audit entry has no room for several versions, so the detail lists them.
        call.detail = Some(detail(verb, &versions));
        let only_version = versions.first().copied().filter(|_| versions.len() == 1);
        call.require(Right::Delete, only_version).await?;
        self.operations
            .wait_briefly_for_version(FETCH, self.deadline)
            .await?;
        self.require_not_deleted(&call).await?;
        let name_key = call.keyring.name_key(self.name());
        if change == VersionChange::Destroy && matches!(unfit, InvalidVersionPolicy::LeftOut) {
            return self.destroy_versions(&mut call, name_key, &versions).await;
        }
        let change = match change {
            VersionChange::UndeleteFor { .. } => VersionChange::UndeleteFor {
                lifetime_ms: self.new_lifetime_ms(&call, &name_key).await?,
            },
            change => change,
        };
        let secret_ref = by_name_key(name_key);
        let operation = match unfit {
            InvalidVersionPolicy::LeftOut => Operation::ChangeKnownVersions {
                at: secret_ref,
                versions,
                change,
            },
            InvalidVersionPolicy::Refused => Operation::ChangeVersions {
                at: secret_ref,
                versions,
                change,
                spare_active: false,
                refuse_destroyed: false,
            },
        };
        let mut step = call.step(operation);
        step.preconditions.extend(cas.precondition(name_key));
        let response = call.propose_steps(vec![step]).await?;
        let applied = LogPosition::from(&response);
        match single_step_result(response.outcome)? {
            Ok(_) => Ok(self.result_at(applied)),
            Err(StepRejection::Precondition { .. }) if cas != CasCondition::Anything => {
                Err(OperationError::CheckAndSet)
            }
            Err(rejection) => Err(rejection.into()),
        }
    }

    /// Destroys versions in whichever secret of this name has them.
    async fn destroy_versions(
        &self,
        call: &mut Call<'_>,
        name_key: NameKey,
        versions: &[Version],
    ) -> Result<ChangeResult, OperationError> {
        let secrets = SecretsAtName::read(call, name_key).await?.with_any_of(versions);
        if secrets.has_scheduled() {
            self.operations
                .wait_briefly_for_version(CHECKED_RETENTION, self.deadline)
                .await?;
        }
        let steps = secrets.steps(call, |secret_ref| Operation::ChangeKnownVersions {
            at: secret_ref,
            versions: versions.to_vec(),
            change: VersionChange::Destroy,
        });
        self.commit(call, steps).await
    }

    /// The TTL of a version that is restored now: that of a new version.
    pub(super) async fn new_lifetime_ms(
        &self,
        call: &Call<'_>,
        name_key: &NameKey,
    ) -> Result<Option<u64>, OperationError> {
        let store = self
            .operations
            .current_store_settings(call, &self.name().store_path())
            .await?;
        let view = self.operations.cluster.view();
        let secret = view.secret_at(name_key)?;
        let record = secret.map(|secret| view.secret(&secret)).transpose()?.flatten();
        Ok(store.lifetime_ms(record.and_then(|record| record.settings.default_lifetime_ms)))
    }

    async fn delete_active(&self) -> Result<ChangeResult, OperationError> {
        let (action, verb) = audit_action_and_verb(USER_DELETION);
        let mut call = self.begin_call(action).await?;
        call.require(Right::Delete, None).await?;
        self.operations
            .wait_briefly_for_version(FETCH, self.deadline)
            .await?;
        self.require_not_deleted(&call).await?;
        let name_key = call.keyring.name_key(self.name());
        self.operations.cluster.read_barrier(self.deadline).await?;
        let view = self.operations.cluster.view();
        let secret = view.secret_at(&name_key)?;
        let record = secret.map(|secret| view.secret(&secret)).transpose()?.flatten();
        let record = secret.zip(record);
        let active = record.as_ref().and_then(|(_, record)| record.active);
        let versions: Vec<Version> = active.into_iter().collect();
        call.detail = Some(detail(verb, &versions));
        if let Some((secret, record)) = record.filter(|_| active.is_some()) {
            call.precondition = Some(Precondition::Unchanged {
                secret,
                revision: record.revision,
            });
        }
        // Without an active version this only audits the attempt. It is rejected if the secret does not
        // exist.
        let response = call.propose(Operation::ChangeKnownVersions {
            at: by_name_key(name_key),
            versions,
            change: USER_DELETION,
        });
        let response = response.await?;
        let applied = LogPosition::from(&response);
        single_step_result(response.outcome)??;
        Ok(self.result_at(applied))
    }
}

impl Operations {
    /// Destroys one version, which must exist and not be active. Requires `delete`.
    pub async fn delete_version(
        &self,
        caller: &Caller,
        name: &FullName,
        version: Version,
        deadline: Instant,
    ) -> Result<(), OperationError> {
        let call = Call::begin(
            self,
            caller,
            Action::DeleteVersion,
            Subject::Secret(name),
            deadline,
        )
        .await?;
        call.require(Right::Delete, Some(version)).await?;
        let operation = Operation::ChangeVersions {
            at: by_name_key(call.keyring.name_key(name)),
            versions: vec![version],
            change: VersionChange::Destroy,
            spare_active: true,
            refuse_destroyed: true,
        };
        call.execute(operation).await.map(drop)
    }
}

/// The audit action of a version change, and the verb for its detail text.
pub(in crate::operations) fn audit_action_and_verb(change: VersionChange) -> (Action, &'static str) {
    match change {
        VersionChange::Enable => (Action::Restore, "enabled"),
        VersionChange::Undelete | VersionChange::UndeleteFor { .. } => (Action::Restore, "restored"),
        VersionChange::Delete { .. } => (Action::DeleteVersion, "deleted, recoverably"),
        VersionChange::Disable => (Action::Configure, "disabled"),
        VersionChange::Destroy => (Action::DeleteVersion, "destroyed"),
    }
}

pub(in crate::operations) fn detail(verb: &str, versions: &[Version]) -> String {
    let numbers: Vec<String> = versions.iter().map(Version::to_string).collect();
    format!("{verb}: version {}", numbers.join(", "))
}

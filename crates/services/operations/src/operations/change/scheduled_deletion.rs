//! Secrets that are scheduled for deletion, found by their name.
//!
//! Such a secret has given up its name but still holds its values, and a restore would bring them back. An operation that
//! destroys values by name therefore has to reach it too.

use crate::operations::{OperationError, call::Call};
use conclave_cluster::{
    apply::FETCH,
    command::{Operation, Precondition, SecretRef, Step},
    model::{NameKey, SecretId, SecretRecord, Version},
};

/// The secrets that hold values under one name.
pub(super) struct SecretsAtName {
    name_key: NameKey,
    has_current: bool,
    /// Bounded by the tombstones with an owner that a name key can have (64).
    scheduled_secrets: Vec<(SecretId, SecretRecord)>,
}

impl SecretsAtName {
    /// Reads them, and makes the call fail with [`OperationError::Changing`] if a secret takes or leaves the name
    /// before the call is applied.
    pub(super) async fn read(call: &mut Call<'_>, name_key: NameKey) -> Result<Self, OperationError> {
        let cluster = &call.operations.cluster;
        cluster.read_barrier(call.deadline).await?;
        let view = cluster.view();
        let record = view.name_key_secrets(&name_key)?.unwrap_or_default();
        let mut scheduled_secrets = Vec::new();
        for secret in record.tombstones.iter().filter_map(|tombstone| tombstone.secret) {
            // A renamed secret leaves a tombstone too.
            let had_this_name = |secret_record: &SecretRecord| {
                secret_record
                    .deleted
                    .is_some_and(|deletion| deletion.place == name_key)
            };
            if let Some(secret_record) = view.secret(&secret)?.filter(had_this_name) {
                scheduled_secrets.push((secret, secret_record));
            }
        }
        // Older state machine versions know neither this precondition nor scheduled deletions.
        if cluster.state_machine_version() >= FETCH {
            call.precondition = Some(Precondition::StillThere {
                place: name_key,
                secret: record.secret,
            });
        }
        Ok(Self {
            name_key,
            has_current: record.secret.is_some(),
            scheduled_secrets,
        })
    }

    /// Leaves out the scheduled secrets that never had one of these versions.
    pub(super) fn with_any_of(mut self, versions: &[Version]) -> Self {
        self.scheduled_secrets
            .retain(|(_, record)| versions.iter().any(|&version| record.used.contains(version)));
        self
    }

    pub(super) fn has_scheduled(&self) -> bool {
        !self.scheduled_secrets.is_empty()
    }

    /// One step for each secret. If there is none, one step that is audited and rejected as not found.
    pub(super) fn steps(&self, call: &Call<'_>, operation: impl Fn(SecretRef) -> Operation) -> Vec<Step> {
        let mut steps = Vec::new();
        if self.has_current || self.scheduled_secrets.is_empty() {
            steps.push(call.step(operation(SecretRef::At(self.name_key))));
        }
        for (secret, record) in &self.scheduled_secrets {
            let mut step = call.step(operation(SecretRef::Id(*secret)));
            // Restored and renamed, it would no longer be the secret that the caller was authorized for.
            step.preconditions.push(Precondition::Unchanged {
                secret: *secret,
                revision: record.revision,
            });
            steps.push(step);
        }
        steps
    }
}

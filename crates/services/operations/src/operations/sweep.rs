//! The background job that destroys soft-deleted secrets and versions after their recovery period.
//!
//! It is not urgent, so the leader scans all secrets periodically and works in small batches with pauses. If
//! the leader is sealed, other nodes do it a day later. Concurrent runs are harmless, because each command
//! has a precondition on the secret's revision.

use super::{Caller, OperationError, Operations, call::Call};
use conclave_audit::Subject;
use conclave_cluster::{
    apply::CHANGED_VERSIONS_MAX,
    command::{Operation, Precondition, SecretRef, VersionChange},
    model::{Action, SecretId, Version, VersionState},
    node::Cluster,
    state::StateView,
};
use conclave_jobs::{JobOwner, JobRunner, JobSchedule, record_success};
use conclave_raft::node::Role;
use conclave_types::name::FullName;
use std::{io, sync::Weak, time::Duration};
use tokio::{
    task::spawn_blocking,
    time::{Instant, sleep},
};

const LOG_TARGET: &str = "conclave::operations::sweep";

/// The interval between runs.
pub const RUN_INTERVAL: Duration = Duration::from_secs(600);
/// The pause after a batch of deletions.
pub const BATCH_PAUSE: Duration = Duration::from_millis(100);
/// The pause after scanning a page. There may be 100,000 secrets with many versions each.
const SCAN_PAUSE: Duration = Duration::from_millis(10);
/// The timeout of one command.
pub const COMMAND_TIMEOUT: Duration = Duration::from_secs(10);
/// The timing of clean-up jobs. Nothing in them is urgent, so other nodes leave them to the leader for a day.
pub const CLEAN_UP_TIMING: JobSchedule = JobSchedule {
    interval: RUN_INTERVAL,
    takeover_delay: Duration::from_secs(24 * 60 * 60),
};
/// The number of secrets per scanned page, and per batch of deletions.
const SCAN_PAGE_SIZE: usize = 512;
const BATCH_SIZE: usize = 32;
/// The detail text of the audit entries.
const AUDIT_DETAIL: &str = "it could no longer be restored";

/// How long this node waits after something is due before destroying it. The leader does not wait.
pub fn grace_period(cluster: &Cluster) -> Duration {
    CLEAN_UP_TIMING.delay(cluster.status().borrow().raft.role == Role::Leader)
}

impl JobOwner for Operations {
    fn is_unsealed(&self) -> bool {
        self.sealer.is_unsealed()
    }

    fn is_leader(&self) -> bool {
        self.sealer.is_leader()
    }
}

/// Runs the job while this node is unsealed, until [`Operations`] is dropped.
pub async fn sweep(operations: Weak<Operations>) {
    let mut runner = JobRunner::new(operations, CLEAN_UP_TIMING);
    while let Some(run) = runner.next_run().await {
        match run.owner.destroy_overdue(run.delay).await {
            Ok(_) => record_success(),
            Err(error) => {
                tracing::warn!(target: LOG_TARGET, %error, "failed to destroy soft-deleted data after its recovery period; will retry")
            }
        }
    }
}

/// The part of one secret that is due for destruction.
struct OverdueSecret {
    secret: SecretId,
    revision: u64,
    secret_ref: SecretRef,
    /// `None`: the whole secret.
    versions: Option<Vec<Version>>,
}

impl Operations {
    /// Destroys everything whose recovery period ended at least `grace_period` ago. Returns the number of
    /// secrets affected.
    pub async fn destroy_overdue(&self, grace_period: Duration) -> Result<usize, OperationError> {
        let caller = Caller::node_itself(self.cluster.name(), &self.node_name);
        let now_ms = self
            .cluster
            .read_barrier(Instant::now() + COMMAND_TIMEOUT)
            .await?
            .now_ms();
        let patience_ms = u64::try_from(grace_period.as_millis()).unwrap_or(u64::MAX);
        let due_ms = now_ms.saturating_sub(patience_ms);
        let (mut after, mut destroyed_count, mut last_error) = (None, 0, None);
        loop {
            let view = self.cluster.view();
            let scan = spawn_blocking(move || scan_overdue(&view, after, due_ms));
            let scan_result = scan.await.map_err(|_| OperationError::Stopping)?;
            let (page, last) = scan_result?;
            for overdue in page {
                match self.destroy_one(&caller, &overdue).await {
                    Ok(()) => destroyed_count += 1,
                    // It was restored or destroyed concurrently.
                    Err(OperationError::Changing | OperationError::NotFound) => {}
                    // This error concerns one secret and must not block the others.
                    Err(error @ (OperationError::Damaged(_) | OperationError::Protected)) => {
                        last_error = Some(error)
                    }
                    // Any other error would affect the remaining secrets too.
                    Err(error) => return Err(error),
                }
                if destroyed_count % BATCH_SIZE == 0 {
                    sleep(BATCH_PAUSE).await;
                }
            }
            match last {
                Some(_) => after = last,
                None => return last_error.map_or(Ok(destroyed_count), Err),
            }
            sleep(SCAN_PAUSE).await;
        }
    }

    async fn destroy_one(&self, caller: &Caller, overdue: &OverdueSecret) -> Result<(), OperationError> {
        let OverdueSecret {
            secret,
            revision,
            secret_ref,
            ..
        } = *overdue;
        let deadline = Instant::now() + COMMAND_TIMEOUT;
        let Some(name) = self.name_of(secret, deadline).await? else {
            return Err(OperationError::NotFound);
        };
        let action = match overdue.versions {
            Some(_) => Action::DeleteVersion,
            None => Action::Delete,
        };
        let mut call = Call::begin(self, caller, action, Subject::Secret(&name), deadline).await?;
        call.detail = Some(AUDIT_DETAIL.to_owned());
        call.precondition = Some(Precondition::Unchanged { secret, revision });
        let operation = match &overdue.versions {
            None => Operation::Delete {
                at: secret_ref,
                recoverable_ms: None,
            },
            Some(versions) => Operation::ChangeKnownVersions {
                at: secret_ref,
                versions: versions.clone(),
                change: VersionChange::Destroy,
            },
        };
        call.execute(operation).await.map(drop)
    }

    async fn name_of(&self, secret: SecretId, deadline: Instant) -> Result<Option<FullName>, OperationError> {
        let keyring = self.sealer.keyring_by(deadline).await?;
        let Some(record) = self.cluster.view().secret(&secret)? else {
            return Ok(None);
        };
        let name = keyring.decrypt_name(secret, &record.name);
        Ok(Some(
            name.map_err(|error| OperationError::Damaged(error.to_string()))?,
        ))
    }
}

/// Scans one page of secrets after `after`. Returns what is due, and the last ID, or `None` at the end.
fn scan_overdue(
    view: &StateView,
    after: Option<SecretId>,
    due_ms: u64,
) -> io::Result<(Vec<OverdueSecret>, Option<SecretId>)> {
    let secrets = view.secrets(after, SCAN_PAGE_SIZE)?;
    let last = secrets.last().map(|(secret, _)| *secret);
    let (mut overdue_secrets, mut cursor) = (Vec::new(), view.version_cursor());
    for (secret, record) in secrets {
        let secret_ref = record.place.map_or(SecretRef::Id(secret), SecretRef::At);
        let versions = match record.deleted {
            Some(deletion) if deletion.until_ms <= due_ms => None,
            Some(_) => continue,
            None => {
                let versions = cursor.versions_at(&secret, due_ms)?.into_iter();
                let due = versions.filter(|version| is_overdue(version.state, due_ms));
                let due: Vec<Version> = due.map(|version| version.version).collect();
                if due.is_empty() {
                    continue;
                }
                Some(due.into_iter().take(CHANGED_VERSIONS_MAX).collect())
            }
        };
        let Some(record) = view.secret(&secret)? else {
            continue;
        };
        overdue_secrets.push(OverdueSecret {
            secret,
            revision: record.revision,
            secret_ref,
            versions,
        });
    }
    Ok((overdue_secrets, last))
}

fn is_overdue(state: VersionState, due_ms: u64) -> bool {
    match state {
        VersionState::Deleted { until_ms } | VersionState::DeletedDisabled { until_ms } => {
            until_ms.is_some_and(|until_ms| until_ms <= due_ms)
        }
        VersionState::Enabled | VersionState::Disabled | VersionState::Destroyed => false,
    }
}

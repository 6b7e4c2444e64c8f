//! The leader's background maintenance. It:
//! - proposes ticks on an idle cluster, which expire outcomes, leases and audit entries;
//! - raises the state machine version once every member supports it;
//! - sets a new cluster's audit retention;
//! - saves the audit log's roots for checkpoints;
//! - replaces a voter with its successor once that learner has caught up.

use super::{Inner, Leadership, RejoinPolicy, joins, name_key_map::CheckpointGate};
use crate::{
    agreement::Fault,
    apply::{AUDIT_LIMIT_BYTES_MIN, CHECKED_RETENTION, min_version_of_operation},
    command::Operation,
    state::{Meta, StateView},
};
use conclave_raft::{
    identity::RaftId,
    node::{MembershipChange, MembershipError, RaftStatus},
};
use conclave_state_machine::{apply::LAST_PRUNED, state::retry_on_corruption};
use futures::FutureExt;
use std::{io, sync::Arc, time::Duration};
use tokio::time::Instant;

/// How often the leader checks for due work.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// While maintenance is behind, the leader proposes a tick whenever no entry was applied for this long.
const BACKLOG_PAUSE: Duration = Duration::from_millis(5);

/// How long the leader works on that backlog before it checks its other duties again.
const BACKLOG_ROUND: Duration = Duration::from_secs(1);

/// Timeout of one maintenance command or membership change.
const WORK_TIMEOUT: Duration = Duration::from_secs(5);

/// A cluster counts as newly formed up to this index.
const NEW_CLUSTER_INDEX: u64 = 1024;

/// How long a founding node keeps trying to apply its configured audit retention.
const INITIAL_RETENTION_TIMEOUT: Duration = Duration::from_secs(60);

/// After this many audit entries, a checkpoint is due regardless of the interval.
const CHECKPOINT_AUDIT_ENTRIES: u64 = 100_000;

/// Runs until the node stops.
pub(super) async fn run(node: Arc<Inner>) {
    let is_new_cluster = is_new_cluster(&node).await;
    let mut leadership = node.leadership.subscribe();
    let mut clock_report = node.clock_report.subscribe();
    let mut founds = None;
    let mut checkpoints = CheckpointGate::default();
    loop {
        let rules_known = clock_report.borrow().min_supported_version;
        let current_leadership = leadership.borrow_and_update().clone();
        let status = node.raft.status().borrow().clone();
        founds = node.initial_retention_deadline(founds, &status, is_new_cluster);
        if current_leadership.is_leader() {
            tokio::select! {
                biased;
                () = node.run_due_work(&current_leadership, &status, founds > Some(Instant::now()), &mut checkpoints) => {}
                _ = leadership.changed() => {
                    leadership.mark_changed();
                    continue;
                }
            }
        }
        tokio::select! {
            biased;
            () = tokio::time::sleep(CHECK_INTERVAL) => {}
            () = clock_report.wait_for(|report| report.min_supported_version > rules_known).map(drop) => {}
            _ = leadership.changed() => leadership.mark_changed(),
        }
    }
}

/// Whether the cluster is new when this node first has a state. A busy cluster passes [`NEW_CLUSTER_INDEX`] within one
/// [`CHECK_INTERVAL`], so this cannot wait for the periodic check.
async fn is_new_cluster(node: &Inner) -> bool {
    let mut status = node.raft.status();
    let first_status = status.wait_for(|status| status.applied_index.is_some()).await;
    // After a crash, the state can be far behind the log.
    first_status.is_ok_and(|status| status.last_log_index.max(status.applied_index) < Some(NEW_CLUSTER_INDEX))
}

impl Inner {
    /// The deadline until which this node, as a founder, applies its configured audit retention; `None` while
    /// that is unknown. The period starts once the state machine version supports the settings, even if the
    /// cluster is no longer new by then.
    fn initial_retention_deadline(
        &self,
        before: Option<Instant>,
        status: &RaftStatus,
        is_new_cluster: bool,
    ) -> Option<Instant> {
        let now = Instant::now();
        if before.is_some_and(|until| until <= now) {
            return before;
        }
        let view = self.store.view();
        // The leader's maintenance handles read errors.
        let joined_ms = *view.join_times().ok()?.get(&status.raft_id?.0)?;
        let unset = self.retention_to_set(&view).ok()?;
        if unset.is_empty() {
            return Some(now);
        }
        if before.is_none() && (joined_ms > 0 || !is_new_cluster) {
            tracing::warn!(
                "the configured audit retention applies only to a new cluster and is ignored; change it \
                 with `conclave audit limit`"
            );
            return Some(now);
        }
        let needs_newer_version = unset
            .iter()
            .any(|operation| !may_be_set(operation, view.meta().rules_version));
        before
            .filter(|_| !needs_newer_version)
            .or(Some(now + INITIAL_RETENTION_TIMEOUT))
    }

    /// The operations that apply the configured retention where the cluster still has the defaults. A new
    /// cluster that was explicitly reset to the defaults looks the same, and gets the configured values
    /// again.
    fn retention_to_set(&self, view: &StateView) -> io::Result<Vec<Operation>> {
        let (current, unset) = (view.meta().retention, Meta::default().retention);
        let mut configured_retention = self.options.audit_retention;
        configured_retention.limit_bytes = configured_retention.limit_bytes.max(AUDIT_LIMIT_BYTES_MIN);
        let needs_size_limit = current == unset && configured_retention != unset;
        let keep_ms = self.options.audit_keep_ms;
        let needs_age_limit =
            keep_ms.is_some() && !view.audit_retention_state()?.unwrap_or_default().is_age_set();
        let operations = [
            needs_size_limit.then_some(Operation::SetAuditRetention(configured_retention)),
            needs_age_limit.then_some(Operation::SetAuditAge { keep_ms }),
        ];
        Ok(operations.into_iter().flatten().collect())
    }

    async fn run_due_work(
        &self,
        leadership: &Leadership,
        status: &RaftStatus,
        founds: bool,
        checkpoints: &mut CheckpointGate,
    ) {
        let due = match retry_on_corruption(|| self.due_operations(leadership, founds)) {
            Ok(due) => due,
            Err(error) => {
                return Fault::from_read_error("the state's maintenance schedule", &error)
                    .halt(&self.raft)
                    .await;
            }
        };
        if !due.contains(&Operation::KeepRoots) {
            *checkpoints = CheckpointGate::default();
        }
        let mut has_failed = false;
        for operation in due {
            // On full disks every further step would also wait for space, and delay pruning.
            if has_failed && matches!(operation, Operation::RaiseRules { .. }) {
                continue;
            }
            let deadline = Instant::now() + WORK_TIMEOUT;
            if operation == Operation::KeepRoots && !checkpoints.prepare(self, deadline).await {
                continue;
            }
            if let Err(error) = self
                .proposer
                .propose(&joins::internal_command(operation), deadline)
                .await
            {
                tracing::debug!(%error, "a maintenance command was not applied; retrying");
                has_failed = true;
            }
        }
        if self.options.rejoin == RejoinPolicy::Automatic {
            self.replace_predecessors(status).await;
        }
        self.work_off_backlog().await;
    }

    /// Each entry does only a small portion of maintenance, so an idle cluster needs many entries for a large backlog.
    /// On a busy one the clients' entries do the work.
    async fn work_off_backlog(&self) {
        let until = Instant::now() + BACKLOG_ROUND;
        while Instant::now() < until && has_backlog(&self.store.view()) {
            let applied_index = self.store.view().applied_index();
            tokio::time::sleep(BACKLOG_PAUSE).await;
            if self.store.view().applied_index() != applied_index {
                continue;
            }
            let tick = joins::internal_command(Operation::Tick);
            let deadline = Instant::now() + WORK_TIMEOUT;
            if self.proposer.propose(&tick, deadline).await.is_err() {
                return;
            }
        }
    }

    fn due_operations(&self, leadership: &Leadership, founds: bool) -> io::Result<Vec<Operation>> {
        let view = self.store.view();
        let meta = view.meta();
        let mut due = Vec::new();
        if founds {
            let unset = self.retention_to_set(&view)?.into_iter();
            due.extend(unset.filter(|operation| may_be_set(operation, meta.rules_version)));
        }
        due.extend(version_raise_steps(
            self.clock_report.borrow().min_supported_version,
            meta.rules_version,
        ));
        let now_ms = self.clock.stamp(leadership.term).map_or(0, |stamp| stamp.time_ms);
        if view.upkeep_due_ms()?.is_some_and(|due_ms| now_ms > due_ms) {
            due.push(Operation::Tick);
        }
        if self.is_checkpoint_due(&view, now_ms)? {
            due.push(Operation::KeepRoots);
        }
        Ok(due)
    }

    /// A checkpoint is never due without new audit entries, so an idle cluster's log does not grow. Nor is it
    /// due while the chain heads are imported after an upgrade, because all requests would wait for that.
    fn is_checkpoint_due(&self, view: &StateView, now_ms: u64) -> io::Result<bool> {
        if view.is_importing_heads() {
            return Ok(false);
        }
        let last = view.newest_roots(1)?.pop();
        let (size, time_ms) = last.map_or((0, 0), |(_, roots)| (roots.size, roots.time_ms));
        let new_records = view.audit_tree()?.size().saturating_sub(size);
        let elapsed = Duration::from_millis(now_ms.saturating_sub(time_ms));
        Ok(new_records >= CHECKPOINT_AUDIT_ENTRIES
            || new_records > 0 && elapsed >= self.options.checkpoint_every)
    }

    async fn replace_predecessors(&self, status: &RaftStatus) {
        for (predecessor, successor) in pending_replacements(status) {
            let change = MembershipChange::Replace {
                predecessor,
                successor,
            };
            match self
                .raft
                .change_membership(change, Instant::now() + WORK_TIMEOUT)
                .await
            {
                Ok(()) => {
                    tracing::info!(%predecessor, %successor, "a node replaced its predecessor")
                }
                Err(MembershipError::NotCaughtUp { behind_entries }) => {
                    tracing::debug!(%successor, behind_entries, "a learner is catching up");
                }
                Err(error) => {
                    tracing::warn!(%predecessor, %successor, %error, "a replacement failed; retrying")
                }
            }
        }
    }
}

/// Whether the last entry left maintenance undone that was due already. [`Inner::due_operations`] reports read errors.
fn has_backlog(view: &StateView) -> bool {
    view.meta().rules_version >= CHECKED_RETENTION
        && matches!(view.upkeep_due_ms(), Ok(Some(due_ms)) if due_ms <= view.time_ms())
}

/// Whether the state machine version allows the setting. No export could account for entries pruned before
/// [`LAST_PRUNED`], so a new cluster's limit waits for that version: for seconds, or until its last node is
/// up.
fn may_be_set(retention: &Operation, rules: u32) -> bool {
    rules >= min_version_of_operation(retention).max(LAST_PRUNED)
}

/// The steps that raise the state machine version, one at a time, to the newest that every member supports.
fn version_raise_steps(known_by_all: Option<u32>, active_version: u32) -> impl Iterator<Item = Operation> {
    let versions = active_version.saturating_add(1)..=known_by_all.unwrap_or(0);
    versions.map(|version| Operation::RaiseRules { version })
}

/// Pairs of a voter and a learner that has the same name and a higher ID and has responded.
fn pending_replacements(status: &RaftStatus) -> Vec<(RaftId, RaftId)> {
    let voters = status.members.iter().filter(|(_, member)| member.voter);
    voters
        .filter_map(|(&voter, predecessor)| {
            let successor = status.members.range(RaftId(voter.0 + 1)..).find(|(_, member)| {
                !member.voter
                    && member.record.name == predecessor.record.name
                    && member.matched_index.is_some()
            })?;
            Some((voter, *successor.0))
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use conclave_raft::{identity::NodeRecord, node::Member};

    #[test]
    fn versions_are_raised_once_every_member_supports_them() {
        let raised = |known_by_all, in_force| -> Vec<Operation> {
            let raised = version_raise_steps(known_by_all, in_force);
            raised.collect()
        };
        let raise = |version| Operation::RaiseRules { version };
        assert_eq!(raised(None, 1), []);
        assert_eq!(raised(Some(1), 1), []);
        assert_eq!(raised(Some(2), 1), [raise(2)]);
        assert_eq!(raised(Some(4), 1), [raise(2), raise(3), raise(4)]);
    }

    #[test]
    fn a_configured_limit_waits_until_pruning_is_provable() {
        let limit = Operation::SetAuditRetention(Meta::default().retention);
        assert!(!may_be_set(&limit, LAST_PRUNED - 1));
        assert!(may_be_set(&limit, LAST_PRUNED));
    }

    #[test]
    fn only_a_responsive_learner_of_the_same_name_is_a_successor() {
        let member = |name: &str, voter, matched_index| Member {
            record: NodeRecord {
                name: name.into(),
                address: "127.0.0.1:1".into(),
            },
            voter,
            matched_index,
            last_acknowledged_ms: None,
        };
        let members = [
            (RaftId(1), member("a", true, Some(5))),
            (RaftId(2), member("b", true, Some(5))),
            (RaftId(3), member("c", true, Some(5))),
            (RaftId(4), member("b", false, Some(1))),
            (RaftId(5), member("c", false, None)),
            (RaftId(6), member("d", false, Some(1))),
        ];
        let status = RaftStatus {
            members: members.into(),
            ..RaftStatus::default()
        };
        assert_eq!(pending_replacements(&status), [(RaftId(2), RaftId(4))]);
    }
}

//! Publishes the node's [`ClusterStatus`].

use super::{ClusterStatus, Inner};
use crate::{
    agreement::Fault,
    state::{DIGEST_INTERVAL, StateView},
};
use conclave_raft::node::RaftStatus;
use conclave_state_machine::state::retry_on_corruption;
use futures::FutureExt;
use std::{
    io,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};
use tokio::time::Instant;

/// Refresh interval for values that change without an event.
const REFRESH_INTERVAL: Duration = Duration::from_millis(250);

/// Minimum interval between updates caused only by log growth, which changes the Raft status with every
/// entry.
const PUBLISH_INTERVAL_MIN: Duration = Duration::from_millis(50);

/// The commit index, and since when a later entry has been waiting. Followers whose disks hang still answer heartbeats, so only
/// this shows that no quorum stores entries.
#[derive(Default)]
pub(super) struct CommitWait(Mutex<Option<(Option<u64>, Instant)>>);

impl CommitWait {
    /// For how long the log has had uncommitted entries without committing any.
    fn observe(&self, raft: &RaftStatus, now: Instant) -> Duration {
        let mut wait = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let earlier_wait = wait.filter(|(index, _)| *index == raft.committed_index);
        *wait = (raft.last_log_index > raft.committed_index)
            .then(|| earlier_wait.unwrap_or((raft.committed_index, now)));
        wait.map_or(Duration::ZERO, |(_, since)| now - since)
    }
}

/// Runs until the node stops.
pub(super) async fn run(node: Arc<Inner>) {
    let mut raft_status = node.raft.status();
    let mut clock_report = node.clock_report.subscribe();
    loop {
        clock_report.mark_unchanged();
        let raft = raft_status.borrow().clone();
        match retry_on_corruption(|| node.current_status(raft.clone())) {
            Ok(new_status) => {
                node.status.send_if_modified(|before| {
                    let has_changed = *before != new_status;
                    *before = new_status;
                    has_changed
                });
                node.publish_topology(&raft);
            }
            Err(error) => {
                let fault = Fault::from_read_error("the state's metadata", &error);
                fault.halt(&node.raft).await;
            }
        }
        let role_change = raft_status.wait_for(|now| !same_leader_and_members(now, &raft));
        if matches!(
            tokio::time::timeout(PUBLISH_INTERVAL_MIN, role_change).await,
            Ok(Ok(_))
        ) {
            continue;
        }
        tokio::select! {
            biased;
            is_closed = raft_status.wait_for(|now| *now != raft).map(|result| result.is_err()) => if is_closed { return },
            _ = clock_report.changed() => {}
            () = tokio::time::sleep(REFRESH_INTERVAL) => {}
        }
    }
}

/// Whether the leader and the membership are the same. Their changes are published immediately, because a
/// leader audits membership changes and may lead only briefly.
fn same_leader_and_members(first: &RaftStatus, other: &RaftStatus) -> bool {
    (first.role, first.leader, first.members_committed) == (other.role, other.leader, other.members_committed)
        && first.voter_sets == other.voter_sets
        && first.members.keys().eq(other.members.keys())
}

/// Whether everything that [`Cluster::topology`](super::Cluster::topology) reports is the same.
fn same_topology(first: &RaftStatus, other: &RaftStatus) -> bool {
    let mut members = first.members.values().zip(other.members.values());
    same_leader_and_members(first, other)
        && (first.term, &first.halted, first.reverted) == (other.term, &other.halted, other.reverted)
        && members.all(|(first, other)| first.voter == other.voter && first.record == other.record)
}

/// Publishes a halt immediately, even if [`run`] has failed. The process waits for this in order to exit.
pub(super) async fn publish_halt(node: Arc<Inner>) {
    let mut raft_status = node.raft.status();
    let halt_status = raft_status.wait_for(|raft| raft.halted.is_some()).await;
    if let Ok(raft) = halt_status.map(|raft| raft.clone()) {
        node.status.send_modify(|status| status.raft = raft.clone());
        node.publish_topology(&raft);
    }
    std::future::pending().await
}

impl Inner {
    /// Call it after publishing the status, so that a woken subscriber finds the change there too.
    fn publish_topology(&self, raft: &RaftStatus) {
        self.topology.send_if_modified(|before| {
            let has_changed = !same_topology(before, raft);
            if has_changed {
                before.clone_from(raft);
            }
            has_changed
        });
    }

    /// Computes the current status.
    pub(super) fn current_status(&self, mut raft: RaftStatus) -> io::Result<ClusterStatus> {
        let view = self.store.view();
        // The Raft status lags slightly behind the state.
        for index in [
            &mut raft.last_log_index,
            &mut raft.committed_index,
            &mut raft.applied_index,
        ] {
            *index = view.applied_index().max(*index);
        }
        let meta = view.meta();
        let report = *self.clock_report.borrow();
        let is_removed = self.removal.is_removed(raft.raft_id, &raft.members) || report.removed_per_quorum;
        let staleness = self.barriers.staleness();
        let commit_wait = self.commit_wait.observe(&raft, Instant::now());
        Ok(ClusterStatus {
            dev: self.raft.dev(),
            removed: is_removed,
            rules_version: meta.rules_version,
            state_time_ms: meta.time_ms,
            digest: last_digest(&view)?,
            staleness_ms: staleness.map(|age| u64::try_from(age.as_millis()).unwrap_or(u64::MAX)),
            quorum_lost: staleness
                .unwrap_or_else(|| self.start_time.elapsed())
                .max(commit_wait)
                > self.options.staleness_bound * 3 / 2,
            clock_skew_ms: report.skew_ms,
            time_ahead_ms: report.time_ahead_ms,
            clock_refuses_lead: report.refuses_lead,
            audit_bytes: meta.audit.bytes,
            audit_limit_bytes: meta.retention.limit_bytes,
            free_bytes: self.space.free_bytes().unwrap_or(0),
            raft,
        })
    }
}

/// The last saved digest. A point lookup comes first, because a busy node publishes twenty times a second.
fn last_digest(view: &StateView) -> io::Result<Option<(u64, [u8; 32])>> {
    let applied_index = view.applied_index().unwrap_or(0);
    let index = applied_index - applied_index % DIGEST_INTERVAL;
    match view.kept_digest(index)? {
        Some(digest) => Ok(Some((index, digest))),
        // The state may have come from a snapshot.
        None => Ok(view.kept_digests()?.pop()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use conclave_raft::{
        identity::{NodeRecord, RaftId},
        node::Member,
    };

    #[test]
    fn an_entry_waits_until_the_commit_index_advances() {
        let (commit_wait, start) = (CommitWait::default(), Instant::now());
        let steps = [
            (0, 5, 5),
            (10, 6, 5),
            (12, 7, 5),
            (14, 7, 5),
            (15, 7, 6),
            (16, 7, 6),
            (17, 7, 7),
            (30, 8, 7),
        ];
        let waits_s = steps.map(|(time_s, last_index, committed_index)| {
            let raft = RaftStatus {
                last_log_index: Some(last_index),
                committed_index: Some(committed_index),
                ..RaftStatus::default()
            };
            commit_wait
                .observe(&raft, start + Duration::from_secs(time_s))
                .as_secs()
        });
        assert_eq!(waits_s, [0, 0, 2, 4, 0, 1, 0, 0]);
    }

    fn status(change: fn(&mut RaftStatus, &mut Member)) -> RaftStatus {
        let mut status = RaftStatus::default();
        let mut member = Member {
            record: NodeRecord {
                name: "a".to_owned(),
                address: "127.0.0.1:1".to_owned(),
            },
            voter: true,
            matched_index: None,
            last_acknowledged_ms: None,
        };
        change(&mut status, &mut member);
        status.members.insert(RaftId(1), member);
        status
    }

    #[test]
    fn heartbeats_and_log_growth_do_not_change_the_topology() {
        let before = status(|_, _| {});
        let is_same = |change: fn(&mut RaftStatus, &mut Member)| same_topology(&before, &status(change));
        assert!(is_same(|_, member| member.last_acknowledged_ms = Some(7)));
        assert!(is_same(|_, member| member.matched_index = Some(7)));
        assert!(is_same(|raft, _| raft.applied_index = Some(7)));
        assert!(!is_same(|raft, _| raft.term = 7));
        assert!(!is_same(|raft, _| raft.leader = Some(RaftId(1))));
        assert!(!is_same(|raft, _| raft.halted = Some(String::new())));
        assert!(!is_same(|_, member| member.voter = false));
    }
}

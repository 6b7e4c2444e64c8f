//! Builds and publishes a node's [`RaftStatus`] from openraft's metrics.

use super::{Member, RaftStatus, Role, core::Core, disproof};
use crate::{
    collections::CollectMap,
    identity::{NodeRecord, RaftId},
    storage::{identity_store::Evidence, space::SpaceLevel},
    transport::{Transport, host::Host},
    types::{Metrics, Raft},
};
use openraft::{ServerState, async_runtime::WatchReceiver};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};
use tokio::time::{Instant, sleep_until, timeout_at};

/// After this many election timeouts without hearing from the leader, the status shows no leader: a quorum
/// would have elected a new one by then. openraft itself keeps reporting the last one.
const SILENT_ELECTION_TIMEOUTS: u32 = 8;

/// Publishes the identity before Raft runs.
pub(super) fn publish_identity(core: &Core) {
    let incarnation = core.incarnation();
    core.status.send_modify(|status| {
        status.cluster_id = incarnation.map(|(cluster_id, _)| cluster_id);
        status.raft_id = incarnation.map(|(_, raft_id)| raft_id);
        status.waits_for = None;
    });
}

/// Publishes what a node with an empty directory is waiting for, and logs it when it changes.
pub(super) fn publish_waiting(core: &Core, reason: String) {
    core.status.send_if_modified(|status| {
        if status.waits_for.as_ref() == Some(&reason) {
            return false;
        }
        tracing::warn!(%reason, "this node's data directory is empty and not part of a cluster yet");
        status.waits_for = Some(reason);
        true
    });
}

/// The minimum interval between status updates that only report log progress. openraft reports several
/// changes per entry, and each update wakes all subscribers.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(10);

/// The maximum interval between status updates. Heartbeats alone cause none, so that an idle node stays idle.
const REFRESH_INTERVAL: Duration = Duration::from_millis(250);

/// Publishes the status until Raft stops. Changes of leadership and membership appear immediately; log progress
/// appears within [`PROGRESS_INTERVAL`]. If Raft stops unexpectedly, the node halts. That
/// includes a panic, which shows only as a closed metrics channel.
pub(super) async fn publish_changes(core: Arc<Core>, transport: Arc<Transport>, raft: Raft) {
    let (mut metrics, mut server_metrics) = (raft.metrics(), raft.server_metrics());
    let mut space = core.space.watch();
    let mut members = Vec::new();
    loop {
        let out_of_space = *space.borrow_and_update() < SpaceLevel::Enough;
        let current_metrics = metrics.borrow_and_update().clone();
        let leader = responsive_leader(&core, &current_metrics);
        publish(&core, &current_metrics, leader, out_of_space);
        close_departed(&transport, &current_metrics, &mut members);
        if let Err(error) = &current_metrics.running_state {
            return halt(&core, &transport, error.to_string());
        }
        let published_at = Instant::now();
        let is_urgent = |next: &Metrics| {
            responsive_leader(&core, next) != leader || has_role_or_membership_changed(&current_metrics, next)
        };
        let metrics_change = async {
            let is_changed = |next: &Metrics| is_urgent(next) || has_log_progressed(&current_metrics, next);
            while !is_changed(&metrics.borrow_and_update()) {
                if metrics.changed().await.is_err() {
                    return false;
                }
            }
            // Log progress does not change the server metrics, so it wakes nothing here.
            let urgent_change = async {
                while !is_urgent(&metrics.borrow_watched()) && server_metrics.changed().await.is_ok() {}
            };
            let _ = timeout_at(published_at + PROGRESS_INTERVAL, urgent_change).await;
            true
        };
        let more = tokio::select! {
            biased;
            more = space.changed() => more.is_ok(),
            more = metrics_change => more,
            () = sleep_until(published_at + REFRESH_INTERVAL) => true,
        };
        if !more {
            return halt(
                &core,
                &transport,
                "Raft stopped unexpectedly because it panicked".into(),
            );
        }
    }
}

fn has_role_or_membership_changed(before: &Metrics, after: &Metrics) -> bool {
    before.running_state.is_ok() != after.running_state.is_ok()
        || before.state != after.state
        || before.current_term != after.current_term
        || before.membership_config.log_id() != after.membership_config.log_id()
        || before.committed_membership_config.log_id() != after.committed_membership_config.log_id()
}

fn has_log_progressed(before: &Metrics, after: &Metrics) -> bool {
    before.last_log_index != after.last_log_index
        || before.local_committed != after.local_committed
        || before.last_applied != after.last_applied
        || before.snapshot != after.snapshot
        || before.purged != after.purged
        || before.replication != after.replication
}

/// Closes connections to incarnations that have left the membership, if it differs from `members`.
fn close_departed(transport: &Transport, metrics: &Metrics, members: &mut Vec<(RaftId, NodeRecord)>) {
    let current_members: Vec<_> = metrics
        .membership_config
        .nodes()
        .map(|(raft_id, record)| (RaftId(*raft_id), record.clone()))
        .collect();
    if current_members == *members {
        return;
    }
    *members = current_members;
    transport.retain(|target| {
        members.iter().any(|(raft_id, record)| {
            Some(*raft_id) == target.raft_id
                && record.name == target.name
                && record.host_and_port() == target.address
        })
    });
}

/// Halts the node after Raft has ended. A withdrawn node is halted elsewhere, once its directory is marked.
fn halt(core: &Arc<Core>, transport: &Arc<Transport>, reason: String) {
    if core.is_withdrawn() {
        return;
    }
    match core
        .resources()
        .ok()
        .and_then(|resources| resources.state_machine.corruption())
    {
        Some(damage) => drop(disproof::halt_and_mark(
            core,
            transport,
            damage,
            Evidence::OwnLook,
        )),
        None => core.halt(reason),
    }
}

/// The leader, unless it is another node that has been silent for too long, or since this node started.
fn responsive_leader(core: &Core, metrics: &Metrics) -> Option<RaftId> {
    let silence_max = core.election_timeout() * SILENT_ELECTION_TIMEOUTS;
    let is_heard = metrics
        .last_leader_contact
        .is_some_and(|contact| contact.into_inner().really_elapsed() <= silence_max);
    let leader = metrics.current_leader?;
    (leader == metrics.id || is_heard).then_some(RaftId(leader))
}

fn publish(core: &Core, metrics: &Metrics, leader: Option<RaftId>, out_of_space: bool) {
    let members = members(core, metrics);
    let voter_sets = voter_sets(metrics);
    let committed_index = metrics.local_committed.map(|log_id| log_id.index);
    core.status.send_if_modified(|status| {
        let next = RaftStatus {
            cluster_id: status.cluster_id,
            raft_id: status.raft_id,
            waits_for: None,
            role: role(metrics),
            term: metrics.current_term,
            leader,
            last_log_index: metrics.last_log_index,
            committed_index: core
                .commit_gate
                .reported_index(committed_index, metrics.last_log_index),
            applied_index: metrics.last_applied.map(|log_id| log_id.index),
            snapshot_index: metrics.snapshot.map(|log_id| log_id.index),
            purged_index: metrics.purged.map(|log_id| log_id.index),
            members,
            members_committed: metrics.membership_config == metrics.committed_membership_config,
            voter_sets,
            out_of_space,
            halted: status.halted.clone(),
            reverted: status.reverted,
        };
        let has_changed = *status != next;
        *status = next;
        has_changed
    });
    core.standby_lags.observe(&core.status.borrow(), Instant::now());
}

fn role(metrics: &Metrics) -> Role {
    match metrics.state {
        ServerState::Learner | ServerState::Shutdown => Role::Learner,
        ServerState::Follower => Role::Follower,
        ServerState::Candidate => Role::Candidate,
        // A node counts as the leader only once a quorum has granted its vote.
        ServerState::Leader if metrics.current_leader == Some(metrics.id) => Role::Leader,
        ServerState::Leader => Role::Candidate,
    }
}

pub(super) fn voter_sets(metrics: &Metrics) -> Vec<BTreeSet<RaftId>> {
    let sets = metrics.membership_config.membership().get_joint_config();
    sets.iter()
        .map(|voters| voters.iter().copied().map(RaftId).collect())
        .collect()
}

pub(super) fn members(core: &Core, metrics: &Metrics) -> BTreeMap<RaftId, Member> {
    let membership = metrics.membership_config.membership();
    let voters: BTreeSet<u64> = membership.voter_ids().collect();
    membership
        .nodes()
        .map(|(raft_id, record)| {
            let is_local = *raft_id == metrics.id;
            let matched_log_id = metrics
                .replication
                .as_ref()
                .and_then(|replication| replication.get(raft_id));
            let heartbeat = metrics
                .heartbeat
                .as_ref()
                .and_then(|heartbeats| heartbeats.get(raft_id));
            let member = Member {
                record: record.clone(),
                voter: voters.contains(raft_id),
                matched_index: if is_local && metrics.replication.is_some() {
                    metrics.last_log_index
                } else {
                    matched_log_id.copied().flatten().map(|log_id| log_id.index)
                },
                last_acknowledged_ms: if is_local && metrics.heartbeat.is_some() {
                    Some(0)
                } else {
                    // Raft counts from when it sent the request, which is long ago for a distant learner.
                    let late = core.last_heard(RaftId(*raft_id)).filter(|_| heartbeat.is_some());
                    let heartbeat = heartbeat.copied().flatten();
                    let silence = heartbeat.map(|heartbeat| heartbeat.into_inner().really_elapsed());
                    let silence = silence.into_iter().chain(late.map(|late| late.elapsed())).min();
                    silence.map(|silence| silence.as_millis() as u64)
                },
            };
            (RaftId(*raft_id), member)
        })
        .collect_map()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::lone::LoneNode;

    #[tokio::test]
    async fn a_panic_in_rafts_core_halts_the_node() {
        let node = LoneNode::start().await;
        let mut status = node.core.status.subscribe();
        let leads = status.wait_for(|status| status.role == Role::Leader).await;
        drop(leads.expect("it leads"));
        let raft = node.core.running().expect("it runs");
        let panicked = raft.with_raft_state(|_| -> () { panic!("as the test wants") });
        assert!(panicked.await.is_err());
        let halted = status.wait_for(|status| status.halted.is_some()).await;
        let reason = halted.expect("it halts").halted.clone().unwrap_or_default();
        assert!(reason.contains("panicked"), "{reason}");
    }
}

//! Admits nodes with an empty data directory. Each gets a new Raft ID, allocated through the log and never
//! reused. It joins as a learner, catches up, and replaces its predecessor in one membership change (rule 4
//! of docs/dev/rules.md).
//!
//! Invariant: without an operator's approval, a node name gets a new ID at most once every ten minutes (30 s
//! if the last one was never used). So a disk that keeps failing cannot fill the membership.

use super::{Inner, ProposeError};
use crate::{
    command::{Command, Operation, Outcome, Step, StepResult},
    metric_definitions,
};
use conclave_raft::{
    collections::CollectMap,
    formation::messages::{JoinGrant, JoinRejection},
    identity::{NodeRecord, RaftId},
    node::{Member, MembershipChange, MembershipError, Peer, RaftStatus},
};
use conclave_state_machine::state::JoinTimes;
use std::{
    collections::BTreeMap,
    sync::{Mutex, PoisonError},
    time::Duration,
};
use tokio::time::Instant;

/// Minimum interval between automatic joins of one node name.
const JOIN_INTERVAL: Duration = Duration::from_secs(600);

/// The shorter interval for a name whose learner never acknowledged anything, so its join response was
/// presumably lost. The requester's directory is empty, so no node uses the earlier ID. It is measured in
/// state time, so leader changes do not reset it.
const LOST_GRANT_INTERVAL: Duration = Duration::from_secs(30);

/// Timeout for committing the ID and the membership change.
const JOIN_TIMEOUT: Duration = Duration::from_secs(10);

/// This node's in-memory record of joins. Join times are in the replicated state, so they survive a restart
/// of all nodes.
#[derive(Default)]
pub(super) struct Joins {
    memory: Mutex<RecentJoins>,
    one_at_a_time: tokio::sync::Mutex<()>,
}

#[derive(Default)]
struct RecentJoins {
    /// When this node last allocated an ID for each name. The ID may not have reached the membership.
    allocation_times: BTreeMap<String, Instant>,
    /// Until when each name may join, and whether as a standby.
    approvals: BTreeMap<String, (Instant, bool)>,
}

/// The inputs of a join decision.
struct JoinContext<'n> {
    members: &'n BTreeMap<RaftId, Member>,
    /// Each member's join time, in state time.
    join_times: &'n JoinTimes,
    /// The leader's time in milliseconds.
    time_ms: u64,
    instant: Instant,
}

impl Joins {
    /// Allows a name to join until the deadline, however recently it joined before.
    pub(super) fn approve(&self, name: &str, is_standby: bool, until: Instant) {
        let mut memory = self.lock_recent();
        memory.approvals.retain(|_, (until, _)| *until > Instant::now());
        memory.approvals.insert(name.to_owned(), (until, is_standby));
    }

    /// Returns whether the node joins as a standby, or why it may not join. A wiped standby remains one.
    fn may_join(&self, name: &str, now: &JoinContext<'_>) -> Result<bool, String> {
        let memory = self.lock_recent();
        if let Some(&(until, is_standby)) = memory.approvals.get(name)
            && now.instant < until
        {
            return Ok(is_standby);
        }
        let incarnations: Vec<_> = now
            .members
            .iter()
            .filter(|(_, member)| member.record.name == name)
            .collect();
        if incarnations.is_empty() {
            return Err(format!(
                "{name} is not a member; run `conclave cluster add {name}` to add it"
            ));
        }
        // Only learners can stem from a lost join response. A new leader cannot tell them from a learner that
        // acknowledged something and was wiped again; that one rejoins sooner, but never more often than
        // after a lost response.
        let mut members = incarnations.iter().map(|(_, member)| member);
        let lost_grant = members.any(|member| !member.voter && member.matched_index.is_none());
        let pause = if lost_grant {
            LOST_GRANT_INTERVAL
        } else {
            JOIN_INTERVAL
        };
        let last_join_ms = incarnations
            .iter()
            .filter_map(|(raft_id, _)| now.join_times.get(&raft_id.0))
            .max();
        let since_join =
            last_join_ms.map(|came_ms| Duration::from_millis(now.time_ms.saturating_sub(*came_ms)));
        let allocation_time = memory.allocation_times.get(name);
        let since_allocation = allocation_time.map(|instant| now.instant.saturating_duration_since(*instant));
        for (elapsed, pause) in [(since_join, pause), (since_allocation, LOST_GRANT_INTERVAL)] {
            if let Some(elapsed) = elapsed.filter(|elapsed| *elapsed < pause) {
                return Err(format!(
                    "{name} joined {} s ago and may rejoin automatically only every {} s; run \
                     `conclave cluster replace` to admit it now",
                    elapsed.as_secs(),
                    pause.as_secs(),
                ));
            }
        }
        Ok(incarnations.iter().any(|(_, member)| member.record.is_standby()))
    }

    fn record_allocation(&self, name: &str) {
        let mut memory = self.lock_recent();
        memory.approvals.remove(name);
        memory.allocation_times.insert(name.to_owned(), Instant::now());
    }

    fn lock_recent(&self) -> std::sync::MutexGuard<'_, RecentJoins> {
        self.memory.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Inner {
    /// Handles the join request of a node with an empty directory, identified by its certificate. A follower
    /// redirects to the leader.
    pub(super) async fn join(&self, from: Peer) -> Result<JoinGrant, JoinRejection> {
        let leadership = self.leadership.borrow().clone();
        if !leadership.is_leader() {
            let leader = leadership
                .leader
                .ok_or("the cluster has no leader at the moment")?;
            let status = self.raft.status();
            let leader = status.borrow().members.get(&leader).cloned();
            let leader = leader.ok_or("leadership is changing")?;
            return Err(JoinRejection::AskLeader(leader.record));
        }
        let raft_id = self.admit(&from.name, &from.address).await?;
        let status = self.raft.status().borrow().clone();
        Ok(JoinGrant {
            cluster_id: status.cluster_id.ok_or("this node is not part of a cluster")?,
            raft_id,
            members: status
                .members
                .into_iter()
                .map(|(raft_id, member)| (raft_id, member.record))
                .collect_map(),
            dev: self.raft.dev(),
        })
    }

    /// Adds the node as a learner, if this node is the leader and the name may join now.
    async fn admit(&self, name: &str, address: &str) -> Result<RaftId, String> {
        let _guard = self.joins.one_at_a_time.lock().await;
        let status = self.raft.status().borrow().clone();
        let mut record = NodeRecord {
            name: name.to_owned(),
            address: address.to_owned(),
        };
        if self.may_join_now(name, &status)? {
            record = record.into_standby();
        }
        let raft_id = self.add_as_learner(record, &status).await?;
        tracing::info!(node = name, %raft_id, "a node with an empty data directory joined as a learner");
        metrics::counter!(metric_definitions::MEMBERS_JOINED).increment(1);
        Ok(raft_id)
    }

    fn may_join_now(&self, name: &str, status: &RaftStatus) -> Result<bool, String> {
        let time_ms = self.leaders_time_ms().ok_or("leadership is changing")?;
        let join_times = self
            .store
            .view()
            .join_times()
            .map_err(|error| error.to_string())?;
        let now = JoinContext {
            members: &status.members,
            join_times: &join_times,
            time_ms,
            instant: Instant::now(),
        };
        self.joins.may_join(name, &now)
    }

    async fn add_as_learner(&self, record: NodeRecord, status: &RaftStatus) -> Result<RaftId, String> {
        let deadline = Instant::now() + JOIN_TIMEOUT;
        // Existing learners of that name are incarnations whose directory is gone.
        for (&raft_id, _) in status
            .members
            .iter()
            .filter(|(_, member)| !member.voter && member.record.name == record.name)
        {
            self.apply_membership_change(MembershipChange::Remove { raft_id }, deadline)
                .await?;
        }
        let raft_id = self
            .allocate_raft_id(deadline)
            .await
            .map_err(|error| error.to_string())?;
        self.joins.record_allocation(&record.name);
        self.apply_membership_change(MembershipChange::AddLearner { raft_id, record }, deadline)
            .await?;
        Ok(raft_id)
    }

    async fn apply_membership_change(
        &self,
        change: MembershipChange,
        deadline: Instant,
    ) -> Result<(), String> {
        self.raft
            .change_membership(change, deadline)
            .await
            .map_err(|error: MembershipError| error.to_string())
    }

    async fn allocate_raft_id(&self, deadline: Instant) -> Result<RaftId, ProposeError> {
        let response = self
            .proposer
            .propose(&internal_command(Operation::AllocateRaftId), deadline)
            .await?;
        match response.outcome {
            Outcome::Done(results) => match results.as_slice() {
                [StepResult::RaftId(raft_id)] => Ok(RaftId(*raft_id)),
                _ => Err(ProposeError::OutcomeUnknown),
            },
            Outcome::Refused { .. } => Err(ProposeError::OutcomeUnknown),
        }
    }
}

/// Builds an internal command: one step without an audit stub.
pub(super) fn internal_command(operation: Operation) -> Command {
    Command {
        guards: vec![],
        steps: vec![Step {
            preconditions: vec![],
            operation,
            audit: None,
        }],
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Raft ID, name, whether it votes, matched index and join time.
    type MemberSpec = (u64, &'static str, bool, Option<u64>, u64);

    struct Cluster {
        members: BTreeMap<RaftId, Member>,
        joined: JoinTimes,
    }

    fn cluster(members: &[MemberSpec]) -> Cluster {
        let member = |&(raft_id, name, voter, matched_index, _): &MemberSpec| {
            let record = NodeRecord {
                name: name.into(),
                address: "127.0.0.1:1".into(),
            };
            let member = Member {
                record,
                voter,
                matched_index,
                last_acknowledged_ms: None,
            };
            (RaftId(raft_id), member)
        };
        Cluster {
            members: members.iter().map(member).collect(),
            joined: members
                .iter()
                .map(|&(raft_id, .., came_ms)| (raft_id, came_ms))
                .collect(),
        }
    }

    impl Cluster {
        fn may_join(&self, joins: &Joins, name: &str, time_ms: u64) -> Result<bool, String> {
            let now = JoinContext {
                members: &self.members,
                join_times: &self.joined,
                time_ms,
                instant: Instant::now(),
            };
            joins.may_join(name, &now)
        }
    }

    const NOW_MS: u64 = 1_700_000_000_000;
    const JOIN_INTERVAL_MS: u64 = JOIN_INTERVAL.as_millis() as u64;
    const LOST_GRANT_INTERVAL_MS: u64 = LOST_GRANT_INTERVAL.as_millis() as u64;

    /// The limit also holds on a node that just started, because join times are in the state.
    #[test]
    fn a_name_rejoins_automatically_once_in_ten_minutes() {
        let joins = Joins::default();
        let founders = cluster(&[(1, "a", true, None, 0), (2, "b", true, None, 0)]);
        assert!(founders.may_join(&joins, "b", NOW_MS).is_ok());
        let replaced = cluster(&[(1, "a", true, None, 0), (3, "b", true, Some(9), NOW_MS)]);
        assert!(
            replaced
                .may_join(&joins, "b", NOW_MS + JOIN_INTERVAL_MS - 1)
                .is_err()
        );
        assert!(replaced.may_join(&joins, "b", NOW_MS + JOIN_INTERVAL_MS).is_ok());
        assert!(replaced.may_join(&joins, "a", NOW_MS).is_ok());
    }

    #[test]
    fn a_lost_join_response_can_be_retried_sooner() {
        let joins = Joins::default();
        let granted = cluster(&[(2, "b", true, Some(4), 0), (3, "b", false, None, NOW_MS)]);
        assert!(
            granted
                .may_join(&joins, "b", NOW_MS + LOST_GRANT_INTERVAL_MS - 1)
                .is_err()
        );
        assert!(
            granted
                .may_join(&joins, "b", NOW_MS + LOST_GRANT_INTERVAL_MS)
                .is_ok()
        );
    }

    /// A new leader has nothing in memory and decides from the state.
    #[test]
    fn a_lost_join_response_can_be_retried_at_a_new_leader() {
        let granted = cluster(&[(2, "b", true, None, 0), (3, "b", false, None, NOW_MS)]);
        let soon_ms = NOW_MS + LOST_GRANT_INTERVAL_MS;
        assert!(granted.may_join(&Joins::default(), "b", soon_ms - 1).is_err());
        assert!(granted.may_join(&Joins::default(), "b", soon_ms).is_ok());
        let catching_up = cluster(&[(2, "b", true, None, 0), (3, "b", false, Some(7), NOW_MS)]);
        assert!(catching_up.may_join(&Joins::default(), "b", soon_ms).is_err());
    }

    #[test]
    fn an_allocated_id_delays_the_next_join_even_if_unused() {
        let joins = Joins::default();
        let founders = cluster(&[(1, "a", true, None, 0), (2, "b", true, None, 0)]);
        joins.record_allocation("b");
        assert!(founders.may_join(&joins, "b", NOW_MS).is_err());
        assert!(founders.may_join(&joins, "a", NOW_MS).is_ok());
    }

    #[test]
    fn a_wiped_standby_rejoins_as_a_standby() {
        let mut cluster = cluster(&[(1, "a", true, None, 0), (2, "b", false, Some(9), 0)]);
        assert_eq!(cluster.may_join(&Joins::default(), "b", NOW_MS), Ok(false));
        let member = cluster.members.get_mut(&RaftId(2)).unwrap();
        member.record = member.record.clone().into_standby();
        assert_eq!(cluster.may_join(&Joins::default(), "b", NOW_MS), Ok(true));
    }

    #[test]
    fn unknown_names_wait_for_an_operator() {
        let joins = Joins::default();
        let members = cluster(&[(1, "a", true, None, 0)]);
        assert!(members.may_join(&joins, "d", NOW_MS).is_err());
        joins.approve("d", false, Instant::now() + Duration::from_secs(3600));
        assert!(members.may_join(&joins, "d", NOW_MS).is_ok());
        joins.approve("d", false, Instant::now());
        assert!(members.may_join(&joins, "d", NOW_MS).is_err());
    }
}

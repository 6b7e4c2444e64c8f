//! Membership changes and leadership transfer, on the leader.
//!
//! Each change is validated against one effective membership, and proposed on the precondition that this
//! membership and the leader's term are unchanged. It is rejected if the responding voters would not be a
//! quorum of both the old and the new voter set.
//!
//! A leader changes nothing before it has committed an entry of its own term. Adding or removing one voter is
//! then a single step. Replacing one can need joint consensus (Raft dissertation, section 4.3): first the old
//! and new voters decide together, then the new ones alone. If the leader changes between the two steps, the
//! next leader finishes the change before any other. Otherwise a voter that is permanently gone would keep
//! counting towards the quorum.

use super::{Member, MembershipChange, MembershipError, RaftStatus, Role, core::Core};
use crate::{
    identity::RaftId,
    runtime::Runtime,
    storage::space::{EntryClass, SpaceLevel},
    types::{CommittedLeaderId, Metrics, Raft},
};
use openraft::{
    AsyncRuntime, ChangeMembers, Precondition,
    async_runtime::WatchReceiver,
    errors::{ClientWriteError, RaftError},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout, timeout_at},
};

/// A learner counts as caught up if it is at most this many entries behind.
const CAUGHT_UP_ENTRIES: u64 = 256;

/// A snapshot is too old for a new learner once this many bytes of entries were applied after it.
const OLD_SNAPSHOT_LOG_BYTES: u64 = 8 * 1024 * 1024;

type Changes = ChangeMembers<u64, crate::identity::NodeRecord>;

/// Applies one change and waits until it is committed. The caller must hold `core.changing`.
pub(super) async fn change(core: &Arc<Core>, change: MembershipChange) -> Result<(), MembershipError> {
    let raft = core
        .running()
        .ok_or(MembershipError::NotLeader { leader: None })?;
    let retry_deadline = Instant::now() + core.election_timeout() * 4;
    let mut status = core.status.subscribe();
    loop {
        let metrics = raft.metrics().borrow_watched().clone();
        let view = MembershipView::of(core, &metrics)?;
        let decision = if let Err(error) = require_commit_in_term(&metrics) {
            Err(error)
        } else if view.is_joint() {
            finish(core, &raft, &metrics, &view).await.map(|()| None)
        } else {
            view.decide(change.clone()).map(Some)
        };
        match decision {
            Ok(Some(Some(changes))) => {
                if matches!(change, MembershipChange::AddLearner { .. }) {
                    renew_old_snapshot(core, &metrics);
                }
                return propose(core, &raft, &metrics, changes).await;
            }
            Ok(Some(None)) => return Ok(()),
            // An earlier change was just finished; the published metrics may lag slightly.
            Ok(None) => {
                wait_for_news(core, &mut status).await;
            }
            // A voter may be briefly late, or an earlier change not yet committed, so retry until the
            // deadline before rejecting.
            Err(error)
                if Instant::now() >= retry_deadline || matches!(error, MembershipError::NotLeader { .. }) =>
            {
                return Err(error);
            }
            Err(
                MembershipError::WouldLoseQuorum(_)
                | MembershipError::NotCaughtUp { .. }
                | MembershipError::Unfinished(_),
            ) => {
                wait_for_news(core, &mut status).await;
            }
            Err(error) => return Err(error),
        }
    }
}

/// Requests a new snapshot for a learner, if it would have to apply many entries after the current one. Applying
/// them takes several times longer than receiving their effect in a snapshot.
fn renew_old_snapshot(core: &Core, metrics: &Metrics) {
    let Ok(resources) = core.resources() else { return };
    let Some((meta, snapshot)) = resources.snapshots.current() else {
        return;
    };
    let [snapshot_index, applied_index] =
        [meta.last_log_id, metrics.last_applied].map(|log_id| Some(log_id?.index));
    // Only applied entries count, so a more recent snapshot can be taken even without a quorum.
    if applied_index > snapshot_index
        && resources.log.bytes_between(snapshot_index, applied_index) >= OLD_SNAPSHOT_LOG_BYTES
    {
        snapshot.mark_outdated();
    }
}

/// A background task that finishes any change that a previous leader left in joint consensus.
pub(super) async fn finish_changes(core: Arc<Core>) {
    let mut status = core.status.subscribe();
    loop {
        let joint_consensus = status.wait_for(|status| status.role == Role::Leader && status.joint());
        if joint_consensus.await.is_err() {
            return;
        }
        // A change in progress on this node is finished by the holder of this lock.
        let guard = core.membership_lock.lock().await;
        match finish_if_joint(&core).await {
            Ok(true) => tracing::info!("finished a membership change that was left in joint consensus"),
            Ok(false) => {}
            Err(error) => tracing::debug!(%error, "a membership change cannot be finished yet"),
        }
        drop(guard);
        sleep(core.election_timeout()).await;
    }
}

async fn finish_if_joint(core: &Core) -> Result<bool, MembershipError> {
    let raft = core
        .running()
        .ok_or(MembershipError::NotLeader { leader: None })?;
    let metrics = raft.metrics().borrow_watched().clone();
    let view = MembershipView::of(core, &metrics)?;
    if view.is_joint() {
        require_commit_in_term(&metrics)?;
        finish(core, &raft, &metrics, &view).await?;
    }
    Ok(view.is_joint())
}

/// openraft checks this too, but logs an error.
fn require_commit_in_term(metrics: &Metrics) -> Result<(), MembershipError> {
    match metrics.local_committed {
        Some(committed) if committed.leader_id.term == metrics.current_term => Ok(()),
        _ => Err(MembershipError::Unfinished(
            "the new leader has not committed an entry yet".into(),
        )),
    }
}

/// Waits for a new status, or for the next heartbeat, which causes none.
async fn wait_for_news(core: &Core, status: &mut watch::Receiver<RaftStatus>) {
    let _ = timeout(core.election_timeout() / 3, status.changed()).await;
}

async fn finish(
    core: &Core,
    raft: &Raft,
    metrics: &Metrics,
    view: &MembershipView,
) -> Result<(), MembershipError> {
    for voters in &view.voter_sets {
        view.require_quorum(voters)?;
    }
    // An empty change makes openraft leave the joint membership.
    propose(core, raft, metrics, ChangeMembers::AddVoterIds(BTreeSet::new())).await
}

/// Proposes a change, on the precondition that the membership and term in `metrics` are still current.
async fn propose(
    core: &Core,
    raft: &Raft,
    metrics: &Metrics,
    changes: Changes,
) -> Result<(), MembershipError> {
    // openraft appends unconditionally, so check for disk space first.
    if !core.space.admits(EntryClass::Relieving) {
        return Err(MembershipError::NoSpace);
    }
    let preconditions = [
        Precondition::CommittedLeaderId {
            committed_leader_id: CommittedLeaderId::new(metrics.current_term),
        },
        Precondition::LastMembershipLogId {
            last_membership_log_id: *metrics.membership_config.log_id(),
        },
    ];
    let raft = raft.clone();
    // Spawned, so that the change reaches its second step even if the caller is canceled.
    let task = Runtime::spawn(async move { raft.change_membership_if(changes, false, preconditions).await });
    match task.await {
        Ok(Ok(_)) => Ok(()),
        Ok(Err(RaftError::APIError(ClientWriteError::ForwardToLeader(forward)))) => {
            Err(MembershipError::NotLeader {
                leader: forward.leader_id.map(RaftId),
            })
        }
        Ok(Err(error)) => Err(MembershipError::Unfinished(error.to_string())),
        Err(error) => Err(MembershipError::Unfinished(error.to_string())),
    }
}

/// How to choose the next leader.
#[derive(Clone, PartialEq, Eq)]
pub(super) enum Successor {
    This(RaftId),
    /// Like [`Self::Any`], among these voters.
    OneOf(BTreeSet<RaftId>),
    /// The voter whose log is longest.
    Any,
    /// Like [`Self::Any`], among voters that recently reported free disk space.
    AnyWithSpace,
}

/// Transfers leadership and waits until another node is the leader.
pub(super) async fn transfer(
    core: &Arc<Core>,
    to: Successor,
    deadline: Instant,
) -> Result<RaftId, MembershipError> {
    let raft = core
        .running()
        .ok_or(MembershipError::NotLeader { leader: None })?;
    let mut status = core.status.subscribe();
    loop {
        let metrics = raft.metrics().borrow_watched().clone();
        let view = MembershipView::of(core, &metrics)?;
        let local_id = view.local_id;
        if to == Successor::This(local_id) {
            return Ok(local_id);
        }
        let successor = match view.successor(core, &to) {
            Ok(successor) => successor,
            // A newly elected leader has not heard from its followers yet.
            Err(error @ (MembershipError::NotCaughtUp { .. } | MembershipError::Unfinished(_))) => {
                if timeout_at(deadline, wait_for_news(core, &mut status))
                    .await
                    .is_err()
                {
                    return Err(error);
                }
                continue;
            }
            Err(error) => return Err(error),
        };
        raft.trigger()
            .transfer_leader(successor.0)
            .await
            .map_err(|error| MembershipError::Unfinished(error.to_string()))?;
        let other_leads = |status: &RaftStatus| status.leader.is_some_and(|leader| leader != local_id);
        let attempt = (Instant::now() + core.election_timeout() * 4).min(deadline);
        match timeout_at(attempt, status.wait_for(other_leads)).await {
            Ok(Ok(status)) => return Ok(status.leader.unwrap_or(successor)),
            Ok(Err(_)) => return Err(MembershipError::Unfinished("the node is stopping".into())),
            Err(_) if Instant::now() >= deadline => {
                return Err(MembershipError::Unfinished(
                    "timed out waiting for another node to become the leader".into(),
                ));
            }
            Err(_) => {}
        }
    }
}

/// A background task that transfers leadership when this node's disk is below its reserve and another voter's
/// is not.
pub(super) async fn transfer_when_disk_is_full(core: Arc<Core>) {
    let mut space = core.space.watch();
    loop {
        if space.wait_for(|level| *level < SpaceLevel::Enough).await.is_err() {
            return;
        }
        let is_leader = core.status.borrow().role == Role::Leader;
        if is_leader {
            let deadline = Instant::now() + core.election_timeout() * 8;
            match transfer(&core, Successor::AnyWithSpace, deadline).await {
                Ok(leader) => {
                    tracing::warn!(%leader, "transferred leadership because this node's disk is below its reserve")
                }
                Err(error) => tracing::debug!(%error, "leadership cannot be transferred at the moment"),
            }
        }
        // Wake on a change of the local level, and otherwise poll for a voter with space.
        let _ = timeout(Duration::from_secs(1), space.changed()).await;
    }
}

/// The leader's view of the membership, against which a change is validated.
struct MembershipView {
    local_id: RaftId,
    last_log_index: u64,
    members: BTreeMap<RaftId, Member>,
    /// One set of voters, or two during joint consensus.
    voter_sets: Vec<BTreeSet<RaftId>>,
    /// Voters whose disks are known to be below their reserve.
    full: BTreeSet<RaftId>,
    /// A voter counts as responding if it was heard within this many milliseconds.
    answering_ms: u64,
}

impl MembershipView {
    fn of(core: &Core, metrics: &Metrics) -> Result<Self, MembershipError> {
        if metrics.current_leader != Some(metrics.id) || metrics.replication.is_none() {
            return Err(MembershipError::NotLeader {
                leader: metrics.current_leader.map(RaftId),
            });
        }
        let local_id = RaftId(metrics.id);
        let members = super::status::members(core, metrics);
        let is_full = |raft_id: &RaftId| match *raft_id == local_id {
            true => core.space.level() < SpaceLevel::Enough,
            false => core.peer_is_below_reserve(*raft_id) == Some(true),
        };
        Ok(Self {
            local_id,
            last_log_index: metrics.last_log_index.unwrap_or(0),
            full: members.keys().copied().filter(is_full).collect(),
            members,
            voter_sets: super::status::voter_sets(metrics),
            answering_ms: core.election_timeout().as_millis() as u64 * 4,
        })
    }

    fn is_joint(&self) -> bool {
        self.voter_sets.len() > 1
    }

    /// Validates a change and returns what to propose, or `None` if it is already in effect.
    fn decide(&self, change: MembershipChange) -> Result<Option<Changes>, MembershipError> {
        Ok(match change {
            MembershipChange::AddLearner { raft_id, record } => (!self.members.contains_key(&raft_id))
                .then(|| ChangeMembers::AddNodes(BTreeMap::from([(raft_id.0, record)]))),
            MembershipChange::Promote { raft_id } => {
                if self.member(raft_id)?.voter {
                    return Ok(None);
                }
                self.require_promotable(raft_id)?;
                self.require_quorums(self.voters().chain([raft_id]).collect())?;
                Some(ChangeMembers::AddVoterIds(BTreeSet::from([raft_id.0])))
            }
            MembershipChange::Remove { raft_id } => {
                if !self.member(raft_id)?.voter {
                    return Ok(Some(ChangeMembers::RemoveNodes(BTreeSet::from([raft_id.0]))));
                }
                self.require_quorums(self.voters().filter(|voter| *voter != raft_id).collect())?;
                Some(ChangeMembers::RemoveVoters(BTreeSet::from([raft_id.0])))
            }
            MembershipChange::Replace {
                predecessor,
                successor,
            } => self.replace(predecessor, successor)?,
        })
    }

    fn replace(&self, predecessor: RaftId, successor: RaftId) -> Result<Option<Changes>, MembershipError> {
        self.member(successor)?;
        if !self.members.contains_key(&predecessor) {
            // The predecessor was already replaced, or never was a member.
            return match self.member(successor)?.voter {
                true => Ok(None),
                false => Err(MembershipError::UnknownMember(predecessor)),
            };
        }
        if !self.member(predecessor)?.voter {
            return Ok(Some(ChangeMembers::RemoveNodes(BTreeSet::from([predecessor.0]))));
        }
        self.require_promotable(successor)?;
        let voters: BTreeSet<RaftId> = self
            .voters()
            .filter(|voter| *voter != predecessor)
            .chain([successor])
            .collect();
        self.require_quorums(voters.clone())?;
        // A single change, so that there are never fewer voters, nor both incarnations in one quorum.
        let voters = voters.into_iter().map(|voter| voter.0).collect();
        Ok(Some(ChangeMembers::ReplaceAllVoters(voters)))
    }

    fn successor(&self, core: &Core, to: &Successor) -> Result<RaftId, MembershipError> {
        if let &Successor::This(to) = to {
            let member = self.member(to)?;
            if member.record.is_standby() {
                return Err(MembershipError::Standby(to));
            }
            if !member.voter {
                return Err(MembershipError::Unfinished(format!(
                    "member {to} is a learner, not a voter"
                )));
            }
            self.require_caught_up(to)?;
            return Ok(to);
        }
        self.voters()
            .filter(|voter| *voter != self.local_id && self.is_responding(*voter))
            .filter(|voter| match to {
                Successor::AnyWithSpace => {
                    core.peer_has_space(*voter, Duration::from_millis(self.answering_ms))
                }
                Successor::OneOf(candidates) if !candidates.contains(voter) => false,
                _ => core.peer_is_below_reserve(*voter) != Some(true),
            })
            .max_by_key(|voter| self.members[voter].matched_index)
            .ok_or_else(|| MembershipError::Unfinished("no other voter responds".into()))
    }

    fn member(&self, raft_id: RaftId) -> Result<&Member, MembershipError> {
        self.members
            .get(&raft_id)
            .ok_or(MembershipError::UnknownMember(raft_id))
    }

    fn voters(&self) -> impl Iterator<Item = RaftId> {
        self.members
            .iter()
            .filter(|(_, member)| member.voter)
            .map(|(raft_id, _)| *raft_id)
    }

    fn is_responding(&self, raft_id: RaftId) -> bool {
        raft_id == self.local_id
            || self
                .members
                .get(&raft_id)
                .and_then(|member| member.last_acknowledged_ms)
                .is_some_and(|ago_ms| ago_ms <= self.answering_ms)
    }

    fn require_promotable(&self, raft_id: RaftId) -> Result<(), MembershipError> {
        if self.member(raft_id)?.record.is_standby() {
            return Err(MembershipError::Standby(raft_id));
        }
        self.require_caught_up(raft_id)
    }

    fn require_caught_up(&self, raft_id: RaftId) -> Result<(), MembershipError> {
        let matched_index = self.member(raft_id)?.matched_index;
        let behind_entries = self.last_log_index - matched_index.unwrap_or(0).min(self.last_log_index);
        if matched_index.is_none() || behind_entries > CAUGHT_UP_ENTRIES || !self.is_responding(raft_id) {
            return Err(MembershipError::NotCaughtUp { behind_entries });
        }
        Ok(())
    }

    /// A change needs a quorum of the current voters and a quorum of the next ones.
    fn require_quorums(&self, next: BTreeSet<RaftId>) -> Result<(), MembershipError> {
        self.voter_sets
            .iter()
            .chain([&next])
            .try_for_each(|voters| self.require_quorum(voters))?;
        // Full disks would accept this change, but no ordinary entry after it.
        if self.voter_sets.iter().all(|voters| self.has_space(voters)) && !self.has_space(&next) {
            return Err(MembershipError::WouldLoseQuorum(format!(
                "too many of the {} remaining voters have a full disk, so nothing could be written",
                next.len()
            )));
        }
        Ok(())
    }

    fn has_space(&self, voters: &BTreeSet<RaftId>) -> bool {
        let writable_voters = voters
            .difference(&self.full)
            .filter(|voter| self.is_responding(**voter));
        writable_voters.count() * 2 > voters.len()
    }

    fn require_quorum(&self, voters: &BTreeSet<RaftId>) -> Result<(), MembershipError> {
        let responsive_count = voters.iter().filter(|voter| self.is_responding(**voter)).count();
        if responsive_count * 2 <= voters.len() {
            return Err(MembershipError::WouldLoseQuorum(format!(
                "only {responsive_count} of the {} voters that must agree are responding, so there would be \
                 no quorum",
                voters.len()
            )));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::identity::NodeRecord;

    /// Builds a view from (ID, is a voter, responds). The first member is the leader.
    fn view(members: &[(u64, bool, bool)]) -> MembershipView {
        let member = |&(raft_id, voter, is_responding): &(u64, bool, bool)| {
            let record = NodeRecord {
                name: format!("n{raft_id}"),
                address: "127.0.0.1:1".into(),
            };
            let member = Member {
                record,
                voter,
                matched_index: is_responding.then_some(9),
                last_acknowledged_ms: Some(if is_responding { 10 } else { 10_000 }),
            };
            (RaftId(raft_id), member)
        };
        let voters = members.iter().filter(|(_, voter, _)| *voter);
        MembershipView {
            local_id: RaftId(members[0].0),
            last_log_index: 9,
            members: members.iter().map(member).collect(),
            voter_sets: vec![voters.map(|(raft_id, ..)| RaftId(*raft_id)).collect()],
            full: BTreeSet::new(),
            answering_ms: 1_000,
        }
    }

    fn remove(raft_id: u64) -> MembershipChange {
        MembershipChange::Remove {
            raft_id: RaftId(raft_id),
        }
    }

    #[test]
    fn a_removal_must_leave_a_quorum_of_responding_voters() {
        let members = [(1, true, true), (2, true, true), (3, true, false)];
        let refused = view(&members).decide(remove(2));
        assert!(
            matches!(refused, Err(MembershipError::WouldLoseQuorum(_))),
            "{refused:?}"
        );
        assert!(view(&members).decide(remove(3)).unwrap().is_some());
    }

    #[test]
    fn a_removal_must_leave_a_quorum_with_disk_space() {
        let mut view = view(&[(1, true, true), (2, true, true), (3, true, true)]);
        view.full = BTreeSet::from([RaftId(1)]);
        let refused = view.decide(remove(3));
        assert!(
            matches!(refused, Err(MembershipError::WouldLoseQuorum(_))),
            "{refused:?}"
        );
        assert!(view.decide(remove(1)).unwrap().is_some());
        // A voter with space cannot be removed either if a dead voter leaves too few that can write.
        let five = [
            (1, true, true),
            (2, true, true),
            (3, true, true),
            (4, true, true),
            (5, true, false),
        ];
        let mut five = self::view(&five);
        five.full = BTreeSet::from([RaftId(4)]);
        assert!(five.decide(remove(2)).is_err());
        assert!(five.decide(remove(4)).unwrap().is_some() && five.decide(remove(5)).unwrap().is_some());
        // If nothing can be written anyway, the removal is allowed, because it may be the fix.
        view.full.insert(RaftId(2));
        assert!(view.decide(remove(3)).unwrap().is_some());
    }

    #[test]
    fn no_change_makes_a_standby_a_voter() {
        let mut view = view(&[(1, true, true), (2, true, true), (3, false, true)]);
        let raft_id = RaftId(3);
        let changes = [
            MembershipChange::Promote { raft_id },
            MembershipChange::Replace {
                predecessor: RaftId(2),
                successor: raft_id,
            },
        ];
        assert!(changes.iter().all(|change| view.decide(change.clone()).is_ok()));
        let member = view.members.get_mut(&raft_id).unwrap();
        member.record = member.record.clone().into_standby();
        for change in changes {
            let rejected = view.decide(change);
            assert!(
                matches!(rejected, Err(MembershipError::Standby(_))),
                "{rejected:?}"
            );
        }
        assert!(view.decide(remove(3)).unwrap().is_some());
    }

    #[test]
    fn the_old_voters_need_a_quorum_too() {
        // Two of the new voters 1, 2 and 4 respond, but of the old ones only the leader does.
        let members = [
            (1, true, true),
            (2, true, false),
            (3, true, false),
            (4, false, true),
        ];
        let refused = view(&members).decide(MembershipChange::Replace {
            predecessor: RaftId(3),
            successor: RaftId(4),
        });
        assert!(
            matches!(refused, Err(MembershipError::WouldLoseQuorum(_))),
            "{refused:?}"
        );
    }
}

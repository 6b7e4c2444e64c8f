//! Tracks which voters' disks are full, from their heartbeat responses to the leader.
//!
//! While any voter's disk is below its reserve, ordinary entries are proposed only if a majority of each
//! voter set responds and has space. Otherwise an entry could never commit, and would block the entries
//! behind it that free space.

use crate::identity::RaftId;
use std::{
    collections::{BTreeSet, HashMap},
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};
use tokio::time::Instant;

/// The last reported disk state of each peer.
pub(crate) struct PeerSpace {
    reports: Mutex<DiskReports>,
}

struct DiskReports {
    /// Only reports received in this term, after `since`, count.
    term: u64,
    since: Instant,
    by_peer: HashMap<RaftId, DiskReport>,
}

#[derive(Clone, Copy)]
struct DiskReport {
    below_reserve: bool,
    received_at: Instant,
}

/// The leader's own state, as input to [`PeerSpace::majorities_have_space`].
pub(crate) struct LeaderState<'l> {
    /// The leader's term.
    pub term: u64,
    /// The leader's Raft ID.
    pub raft_id: RaftId,
    /// Whether the leader's disk has space.
    pub has_space: bool,
    /// The voter sets. A commit needs a majority of each.
    pub voter_sets: &'l [BTreeSet<RaftId>],
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Disk {
    HasSpace,
    BelowReserve,
    Silent,
}

impl PeerSpace {
    pub(super) fn new() -> Self {
        Self {
            reports: Mutex::new(DiskReports {
                term: 0,
                since: Instant::now(),
                by_peer: HashMap::new(),
            }),
        }
    }

    /// Records a peer's report. Returns true if its disk state changed.
    pub(super) fn record_report(&self, peer: RaftId, below_reserve: bool, now: Instant) -> bool {
        let report = DiskReport {
            below_reserve,
            received_at: now,
        };
        let before = self.lock().by_peer.insert(peer, report);
        before.is_some_and(|before| before.below_reserve) != below_reserve
    }

    /// Whether a member last reported its disk as below the reserve; `None` if it never reported.
    pub(super) fn is_below_reserve(&self, peer: RaftId) -> Option<bool> {
        self.lock().by_peer.get(&peer).map(|report| report.below_reserve)
    }

    /// When a member last answered a heartbeat.
    pub(super) fn last_heard(&self, peer: RaftId) -> Option<Instant> {
        self.lock().by_peer.get(&peer).map(|report| report.received_at)
    }

    /// Whether a voter reported within `max_age` that its disk has space.
    pub(super) fn has_space(&self, peer: RaftId, max_age: Duration, now: Instant) -> bool {
        let report = self.lock().by_peer.get(&peer).copied();
        report.is_some_and(|report| {
            !report.below_reserve && now.saturating_duration_since(report.received_at) <= max_age
        })
    }

    /// Whether enough disks have space to commit ordinary entries. A voter that has been silent for longer
    /// than `silence` counts as having none. That period restarts with each term.
    pub(super) fn majorities_have_space(
        &self,
        leader: &LeaderState<'_>,
        silence: Duration,
        now: Instant,
    ) -> bool {
        let mut reports = self.lock();
        if reports.term != leader.term {
            reports.term = leader.term;
            reports.since = now;
        }
        let reports = &*reports;
        let disk = |voter: RaftId| {
            let report = reports
                .by_peer
                .get(&voter)
                .filter(|report| report.received_at >= reports.since);
            let last = report.map_or(reports.since, |report| report.received_at);
            match report {
                _ if voter == leader.raft_id && leader.has_space => Disk::HasSpace,
                _ if voter == leader.raft_id => Disk::BelowReserve,
                _ if now.saturating_duration_since(last) > silence => Disk::Silent,
                Some(report) if report.below_reserve => Disk::BelowReserve,
                _ => Disk::HasSpace,
            }
        };
        let all_voters = leader.voter_sets.iter().flatten();
        let any_below = all_voters.copied().any(|voter| disk(voter) == Disk::BelowReserve);
        !any_below
            || leader.voter_sets.iter().all(|voters| {
                let with_space = voters.iter().filter(|voter| disk(**voter) == Disk::HasSpace);
                with_space.count() * 2 > voters.len()
            })
    }

    fn lock(&self) -> MutexGuard<'_, DiskReports> {
        self.reports.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SILENCE: Duration = Duration::from_secs(1);
    const OWN: RaftId = RaftId(1);
    const B: RaftId = RaftId(2);
    const C: RaftId = RaftId(3);

    fn accepts_ordinary(
        peers: &PeerSpace,
        has_space: bool,
        voter_sets: &[BTreeSet<RaftId>],
        now: Instant,
    ) -> bool {
        let leader = LeaderState {
            term: 1,
            raft_id: OWN,
            has_space,
            voter_sets,
        };
        peers.majorities_have_space(&leader, SILENCE, now)
    }

    #[test]
    fn a_majority_of_full_disks_rejects_ordinary_entries() {
        let (peers, now) = (PeerSpace::new(), Instant::now());
        let voters = [BTreeSet::from([OWN, B, C])];
        assert!(accepts_ordinary(&peers, true, &voters, now));
        assert!(
            accepts_ordinary(&peers, false, &voters, now),
            "the others have space"
        );
        peers.record_report(B, true, now);
        assert!(accepts_ordinary(&peers, true, &voters, now));
        assert!(!accepts_ordinary(&peers, false, &voters, now));
        peers.record_report(C, true, now);
        assert!(!accepts_ordinary(&peers, true, &voters, now));
        peers.record_report(B, false, now);
        assert!(accepts_ordinary(&peers, true, &voters, now));
    }

    #[test]
    fn silent_voters_matter_only_if_a_disk_is_full() {
        let (peers, now) = (PeerSpace::new(), Instant::now());
        let voters = [BTreeSet::from([OWN, B, C])];
        assert!(accepts_ordinary(&peers, true, &voters, now));
        let later = now + 2 * SILENCE;
        assert!(
            accepts_ordinary(&peers, true, &voters, later),
            "nobody is known to be full"
        );
        peers.record_report(C, true, later);
        assert!(!accepts_ordinary(&peers, true, &voters, later));
        peers.record_report(B, false, later);
        assert!(accepts_ordinary(&peers, true, &voters, later));
        assert!(peers.has_space(B, SILENCE, later) && !peers.has_space(C, SILENCE, later));
        assert!(!peers.has_space(B, SILENCE, later + 2 * SILENCE));
    }

    #[test]
    fn both_sets_of_a_joint_membership_need_space() {
        let (peers, now) = (PeerSpace::new(), Instant::now());
        let voters = [BTreeSet::from([OWN, B]), BTreeSet::from([OWN, B, C])];
        peers.record_report(B, true, now);
        peers.record_report(C, false, now);
        assert!(!accepts_ordinary(&peers, true, &voters, now));
        assert!(accepts_ordinary(&peers, true, &voters[1..], now));
    }

    #[test]
    fn each_change_of_disk_state_is_reported_once() {
        let (peers, now) = (PeerSpace::new(), Instant::now());
        let changes = [false, true, true, false, false].map(|below| peers.record_report(B, below, now));
        assert_eq!(changes, [false, true, false, true, false]);
    }
}

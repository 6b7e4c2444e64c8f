//! Measures, on the leader, how many seconds of writes each standby could be missing.
//!
//! The lag is the age of the oldest committed entry that the standby has not acknowledged, or the time since
//! its last response if that is longer. So a standby that is down has a growing lag even on an idle cluster.
//! A new leader has no earlier times, and counts from its election.

use super::{Member, RaftStatus, Role};
use crate::{collections::CollectMap, identity::RaftId};
use std::{
    collections::{BTreeMap, VecDeque},
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};
use tokio::time::Instant;

/// The maximum number of commit times per standby. Above it, neighbors are merged.
const COMMITS_MAX: usize = 4096;

/// What each standby has not acknowledged. Empty unless this node is the leader.
#[derive(Default)]
pub(crate) struct StandbyLags(Mutex<BTreeMap<RaftId, Backlog>>);

struct Backlog {
    /// The standby's last response, or when this leader began to track it.
    last_response_at: Instant,
    /// The unacknowledged commits, oldest first.
    commits: VecDeque<Commit>,
}

/// The entries after the previous commit, up to `index`. The first of them was committed at `time`.
#[derive(Clone, Copy)]
struct Commit {
    index: u64,
    time: Instant,
}

impl StandbyLags {
    /// Records a new status.
    pub(crate) fn observe(&self, status: &RaftStatus, now: Instant) {
        let is_tracked = |member: &Member| status.role == Role::Leader && member.record.is_standby();
        let mut backlogs = self.lock();
        backlogs.retain(|raft_id, _| status.members.get(raft_id).is_some_and(is_tracked));
        for (raft_id, member) in status.members.iter().filter(|(_, member)| is_tracked(member)) {
            let backlog = backlogs.entry(*raft_id).or_insert_with(|| Backlog {
                last_response_at: now,
                commits: VecDeque::new(),
            });
            backlog.observe(member, status.committed_index.unwrap_or(0), now);
        }
    }

    /// Each standby's lag.
    pub(crate) fn at(&self, now: Instant) -> BTreeMap<RaftId, Duration> {
        let backlogs = self.lock();
        backlogs
            .iter()
            .map(|(raft_id, backlog)| (*raft_id, backlog.lag(now)))
            .collect_map()
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<RaftId, Backlog>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Backlog {
    fn observe(&mut self, standby: &Member, committed_index: u64, now: Instant) {
        let silence = standby.last_acknowledged_ms.map(Duration::from_millis);
        if let Some(response_time) = silence.and_then(|silence| now.checked_sub(silence)) {
            self.last_response_at = self.last_response_at.max(response_time);
        }
        if self
            .commits
            .back()
            .is_none_or(|last| last.index < committed_index)
        {
            self.commits.push_back(Commit {
                index: committed_index,
                time: now,
            });
        }
        let is_acknowledged = |commit: &Commit| Some(commit.index) <= standby.matched_index;
        while self.commits.front().is_some_and(is_acknowledged) {
            self.commits.pop_front();
        }
        if self.commits.len() > COMMITS_MAX {
            // A merged pair has the earlier time, so the lag is never understated.
            let pairs = self.commits.make_contiguous().chunks(2);
            let merged_commits = pairs.map(|pair| Commit {
                index: pair[pair.len() - 1].index,
                time: pair[0].time,
            });
            self.commits = merged_commits.collect();
        }
    }

    fn lag(&self, now: Instant) -> Duration {
        let oldest = self.commits.front().map_or(now, |commit| commit.time);
        now.saturating_duration_since(oldest.min(self.last_response_at))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::identity::NodeRecord;

    const STANDBY: RaftId = RaftId(4);

    /// A leader with one standby and one ordinary learner.
    fn leader(committed_index: u64, matched_index: Option<u64>, silence_ms: Option<u64>) -> RaftStatus {
        let member = |record| Member {
            record,
            voter: false,
            matched_index,
            last_acknowledged_ms: silence_ms,
        };
        RaftStatus {
            role: Role::Leader,
            committed_index: Some(committed_index),
            members: BTreeMap::from([
                (STANDBY, member(NodeRecord::default().into_standby())),
                (RaftId(5), member(NodeRecord::default())),
            ]),
            ..RaftStatus::default()
        }
    }

    /// Observes the status at `second`, and returns the lag in seconds.
    fn lag_s(lags: &StandbyLags, start: Instant, second: u64, status: &RaftStatus) -> Option<u64> {
        let now = start + Duration::from_secs(second);
        lags.observe(status, now);
        let mut lags = lags.at(now);
        let lag = lags.remove(&STANDBY);
        assert!(lags.is_empty(), "only standbys are tracked");
        lag.map(|lag| lag.as_secs())
    }

    #[test]
    fn the_lag_is_the_age_of_the_oldest_unacknowledged_commit() {
        let (lags, start) = (StandbyLags::default(), Instant::now());
        for (second, committed, matched, expected_s) in [
            (0, 10, 10, 0),
            // Idle time is no lag.
            (100, 11, 10, 0),
            (103, 12, 10, 3),
            (105, 12, 11, 2),
            (106, 12, 12, 0),
        ] {
            let status = leader(committed, Some(matched), Some(0));
            assert_eq!(lag_s(&lags, start, second, &status), Some(expected_s), "{second}");
        }
    }

    #[test]
    fn a_silent_standby_lags_on_an_idle_cluster() {
        let (lags, start) = (StandbyLags::default(), Instant::now());
        assert_eq!(lag_s(&lags, start, 0, &leader(10, Some(10), Some(0))), Some(0));
        assert_eq!(
            lag_s(&lags, start, 30, &leader(10, Some(10), Some(30_000))),
            Some(30)
        );
    }

    #[test]
    fn a_new_leader_counts_from_its_election_and_a_follower_not_at_all() {
        let (lags, start) = (StandbyLags::default(), Instant::now());
        let mut status = leader(10, None, None);
        assert_eq!(lag_s(&lags, start, 0, &status), Some(0));
        assert_eq!(lag_s(&lags, start, 7, &status), Some(7));
        status.role = Role::Follower;
        assert_eq!(lag_s(&lags, start, 8, &status), None);
    }

    #[test]
    fn a_long_backlog_is_bounded_and_never_understated() {
        let (lags, start) = (StandbyLags::default(), Instant::now());
        let last = 5 * COMMITS_MAX as u64;
        for second in 1..=last {
            let status = leader(second, Some(0), Some(0));
            assert_eq!(lag_s(&lags, start, second, &status), Some(second - 1));
        }
        assert!(lags.lock()[&STANDBY].commits.len() <= COMMITS_MAX);
        let lag = lag_s(&lags, start, last, &leader(last, Some(last - 1_000), Some(0)));
        assert!(lag.is_some_and(|lag| (999..1_010).contains(&lag)), "{lag:?}");
    }
}

//! Gauges for log indexes, follower lag and round-trip times, sampled at scrape time.
//!
//! Invariant: no gauge keeps a stale value. A follower's gauges become NaN when this node loses leadership or
//! the follower leaves.

use super::{Member, RaftStatus, Role};
use crate::{collections::CollectMap, identity::RaftId, metric_definitions as metric};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Mutex, PoisonError},
    time::Duration,
};

/// Updates a node's gauges.
#[derive(Default)]
pub(super) struct NodeGauges {
    /// The followers that have ever been reported. Their series exist until the process exits.
    reported_followers: Mutex<BTreeSet<String>>,
    /// The members whose round-trip time has ever been reported.
    reported_members: Mutex<BTreeSet<String>>,
    /// The standbys whose lag has ever been reported.
    reported_standbys: Mutex<BTreeSet<String>>,
}

impl NodeGauges {
    pub(super) fn update(&self, status: &RaftStatus) {
        metric::log_indexes(
            status.last_log_index,
            status.committed_index,
            status.applied_index,
        );
        let followers = followers(status);
        let mut reported_names = self
            .reported_followers
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        for name in reported_names
            .iter()
            .filter(|name| !followers.contains_key(name.as_str()))
        {
            metric::follower(name, f64::NAN, f64::NAN);
        }
        for (name, follower) in followers {
            let matched_index = follower.matched_index.unwrap_or(0);
            let lag_entries = status.last_log_index.unwrap_or(0).saturating_sub(matched_index);
            let silence_ms = follower.last_acknowledged_ms;
            let silence_s = silence_ms.map_or(f64::INFINITY, |silence_ms| silence_ms as f64 / 1000.0);
            metric::follower(name, lag_entries as f64, silence_s);
            reported_names.insert(name.to_owned());
        }
    }

    pub(super) fn update_round_trips(&self, status: &RaftStatus, round_trips: &BTreeMap<RaftId, Duration>) {
        update_by_member(&self.reported_members, status, round_trips, metric::round_trip);
    }

    pub(super) fn update_standby_lags(&self, status: &RaftStatus, lags: &BTreeMap<RaftId, Duration>) {
        update_by_member(&self.reported_standbys, status, lags, metric::standby_lag);
    }
}

/// Sets a gauge in seconds for each member that has a duration, and to NaN for the other members in
/// `reported_names`.
fn update_by_member(
    reported_names: &Mutex<BTreeSet<String>>,
    status: &RaftStatus,
    durations: &BTreeMap<RaftId, Duration>,
    set_gauge: fn(&str, f64),
) {
    let by_name: BTreeMap<&str, Duration> = durations
        .iter()
        .filter_map(|(raft_id, duration)| {
            let member = status.members.get(raft_id)?;
            Some((member.record.name.as_str(), *duration))
        })
        .collect_map();
    let mut reported_names = reported_names.lock().unwrap_or_else(PoisonError::into_inner);
    for name in reported_names
        .iter()
        .filter(|name| !by_name.contains_key(name.as_str()))
    {
        set_gauge(name, f64::NAN);
    }
    for (name, duration) in by_name {
        set_gauge(name, duration.as_secs_f64());
        reported_names.insert(name.to_owned());
    }
}

/// The leader's followers by name. If a node has two incarnations, the newer one is used.
fn followers(status: &RaftStatus) -> BTreeMap<&str, &Member> {
    let is_leader = status.role == Role::Leader;
    let members = status.members.iter().filter(|_| is_leader);
    members
        .filter(|(raft_id, _)| Some(**raft_id) != status.raft_id)
        .map(|(_, member)| (member.record.name.as_str(), member))
        .collect_map()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::identity::{NodeRecord, RaftId};

    fn member(name: &str, matched_index: u64) -> Member {
        Member {
            record: NodeRecord {
                name: name.to_owned(),
                address: String::new(),
            },
            voter: true,
            matched_index: Some(matched_index),
            last_acknowledged_ms: Some(0),
        }
    }

    #[test]
    fn followers_are_reported_by_their_newest_incarnation() {
        let mut status = RaftStatus {
            raft_id: Some(RaftId(1)),
            role: Role::Leader,
            members: [(1, "a", 9), (2, "b", 3), (3, "c", 7), (4, "b", 8)]
                .map(|(raft_id, name, matched)| (RaftId(raft_id), member(name, matched)))
                .into(),
            ..RaftStatus::default()
        };
        let matched: Vec<_> = followers(&status)
            .into_iter()
            .map(|(name, member)| (name.to_owned(), member.matched_index))
            .collect();
        assert_eq!(matched, [("b".to_owned(), Some(8)), ("c".to_owned(), Some(7))]);
        status.role = Role::Follower;
        assert!(followers(&status).is_empty());
    }
}

//! Decides which due effects this node attempts next. It uses no clock: all times are state times.
//!
//! Each connection has its own queue, so a dead target delays no other. While a target is down, one attempt at a time probes it.
//! An account that the target refuses to remove backs off individually, and waits behind those that have not failed.

use conclave_backoff::Backoff;
use conclave_cluster::model::{LeaseId, NameHmac};
use std::{
    collections::{BTreeSet, HashMap},
    time::Duration,
};

const ATTEMPTS_PER_CONNECTION_MAX: usize = 16;
const FIRST_PAUSE: Duration = Duration::from_secs(1);
const LONGEST_PAUSE: Duration = Duration::from_secs(30);
/// The number of failed effects that a connection retries in each round. Each success allows two more.
const RETRIES_PER_ROUND: usize = 8;

/// An effect whose lease has ended.
#[derive(Clone, Copy)]
pub(super) struct DueEffect {
    pub(super) id: LeaseId,
    /// A digest of its mount and connection.
    pub(super) connection: NameHmac,
    pub(super) since_ms: u64,
    /// Whether only a late creation is awaited.
    pub(super) is_undone: bool,
}

/// How an attempt ended.
#[derive(Clone, Copy)]
pub(super) enum AttemptResult {
    /// The effect is gone, or is not due.
    Finished,
    Postponed {
        until_ms: u64,
        is_undone: bool,
    },
    /// The target did not remove this account, or the attempt failed in the cluster.
    Rejected,
    /// The target is not available.
    Unavailable,
}

struct Entry {
    due: DueEffect,
    /// When it may be attempted, before any takeover delay.
    ready_ms: u64,
    backoff: Backoff,
}

/// The effects of one connection that are not being attempted, by the time at which they are ready.
struct Lane {
    fresh: BTreeSet<(u64, LeaseId)>,
    rejected: BTreeSet<(u64, LeaseId)>,
    running: usize,
    retries_left: usize,
    /// Set while the target is down: when it may be probed.
    probe_ms: Option<u64>,
    backoff: Backoff,
}

#[derive(Default)]
pub(super) struct Queue {
    entries: HashMap<LeaseId, Entry>,
    lanes: HashMap<NameHmac, Lane>,
}

fn new_backoff() -> Backoff {
    Backoff::new(FIRST_PAUSE, LONGEST_PAUSE)
}

fn next_pause_ms(backoff: &mut Backoff) -> u64 {
    crate::issue::milliseconds(backoff.pause())
}

impl Queue {
    pub(super) fn add(&mut self, due: DueEffect, now_ms: u64) {
        if let Some(entry) = self.entries.get_mut(&due.id) {
            entry.due.is_undone = due.is_undone;
            return;
        }
        let lane = self.lanes.entry(due.connection).or_insert_with(|| Lane {
            fresh: BTreeSet::new(),
            rejected: BTreeSet::new(),
            running: 0,
            retries_left: RETRIES_PER_ROUND,
            probe_ms: None,
            backoff: new_backoff(),
        });
        lane.fresh.insert((now_ms, due.id));
        let entry = Entry {
            due,
            ready_ms: now_ms,
            backoff: new_backoff(),
        };
        self.entries.insert(due.id, entry);
    }

    pub(super) fn remove(&mut self, id: LeaseId) {
        if let Some(entry) = self.entries.remove(&id)
            && let Some(lane) = self.lanes.get_mut(&entry.due.connection)
        {
            lane.fresh.remove(&(entry.ready_ms, id));
            lane.rejected.remove(&(entry.ready_ms, id));
        }
    }

    pub(super) fn start_round(&mut self) {
        self.lanes.retain(|_, lane| {
            lane.retries_left = lane.retries_left.max(RETRIES_PER_ROUND);
            lane.running > 0 || !lane.fresh.is_empty() || !lane.rejected.is_empty()
        });
    }

    /// Takes the effects to attempt now. Each needs a call of [`Self::finish`]. A node with a takeover delay starts from the other
    /// end of a backlog than the leader.
    pub(super) fn take_ready(&mut self, now_ms: u64, delay_ms: u64) -> Vec<DueEffect> {
        let last_ready = (now_ms.saturating_sub(delay_ms), LeaseId([u8::MAX; 16]));
        let take = |set: &mut BTreeSet<(u64, LeaseId)>| {
            let mut ready = set.range(..=last_ready);
            let key = *if delay_ms == 0 {
                ready.next()
            } else {
                ready.next_back()
            }?;
            set.take(&key)
        };
        let mut effects = Vec::new();
        for lane in self.lanes.values_mut() {
            let running_max = match lane.probe_ms {
                None => ATTEMPTS_PER_CONNECTION_MAX,
                Some(probe_ms) => usize::from(probe_ms <= now_ms),
            };
            while lane.running < running_max {
                // Retries that hang leave half of the attempts to new effects.
                let may_retry = lane.retries_left > 0 && lane.running < ATTEMPTS_PER_CONNECTION_MAX / 2;
                let key = take(&mut lane.fresh).or_else(|| {
                    let key = may_retry.then(|| take(&mut lane.rejected))??;
                    lane.retries_left -= 1;
                    Some(key)
                });
                let Some((_, id)) = key else { break };
                lane.running += 1;
                effects.push(self.entries[&id].due);
            }
        }
        effects
    }

    pub(super) fn finish(&mut self, due: DueEffect, result: AttemptResult, now_ms: u64) {
        let lane = self
            .lanes
            .get_mut(&due.connection)
            .expect("a lane stays while it has attempts");
        lane.running -= 1;
        match result {
            // Attempts that fail together count once.
            AttemptResult::Unavailable if lane.probe_ms.is_some_and(|probe_ms| probe_ms > now_ms) => {}
            AttemptResult::Unavailable => lane.probe_ms = Some(now_ms + next_pause_ms(&mut lane.backoff)),
            AttemptResult::Postponed { is_undone: false, .. } => {}
            _ => {
                lane.probe_ms = None;
                lane.backoff.reset();
            }
        }
        let Some(entry) = self.entries.get_mut(&due.id) else {
            return;
        };
        // It may have been removed and added again during the attempt.
        lane.fresh.remove(&(entry.ready_ms, due.id));
        lane.rejected.remove(&(entry.ready_ms, due.id));
        let set = match result {
            AttemptResult::Finished => {
                lane.retries_left = (lane.retries_left + 2).min(2 * ATTEMPTS_PER_CONNECTION_MAX);
                self.entries.remove(&due.id);
                return;
            }
            AttemptResult::Postponed { until_ms, is_undone } => {
                (entry.ready_ms, entry.due.is_undone) = (until_ms, is_undone);
                &mut lane.fresh
            }
            AttemptResult::Unavailable => {
                (entry.ready_ms, entry.due.is_undone) = (now_ms, false);
                &mut lane.rejected
            }
            AttemptResult::Rejected => {
                (entry.ready_ms, entry.due.is_undone) = (now_ms + next_pause_ms(&mut entry.backoff), false);
                &mut lane.rejected
            }
        };
        set.insert((entry.ready_ms, due.id));
    }

    /// The effects whose accounts may still exist.
    pub(super) fn outstanding(&self) -> impl Iterator<Item = &DueEffect> {
        self.entries
            .values()
            .map(|entry| &entry.due)
            .filter(|due| !due.is_undone)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn due(number: u8, connection: u8) -> DueEffect {
        DueEffect {
            id: LeaseId([number; 16]),
            connection: NameHmac([connection; 16]),
            since_ms: 0,
            is_undone: false,
        }
    }

    fn queue_of(count: u8) -> Queue {
        let mut queue = Queue::default();
        (0..count).for_each(|number| queue.add(due(number, 0), 1));
        queue
    }

    /// Runs a round in which every attempt has this result, and returns their number.
    fn round(queue: &mut Queue, now_ms: u64, result: AttemptResult) -> usize {
        queue.start_round();
        let mut count = 0;
        loop {
            let effects = queue.take_ready(now_ms, 0);
            if effects.is_empty() {
                return count;
            }
            count += effects.len();
            effects
                .into_iter()
                .for_each(|due| queue.finish(due, result, now_ms));
        }
    }

    #[test]
    fn a_dead_target_is_probed_at_least_every_30_seconds_and_delays_no_other() {
        let mut queue = queue_of(100);
        assert_eq!(
            round(&mut queue, 1_000, AttemptResult::Unavailable),
            ATTEMPTS_PER_CONNECTION_MAX
        );
        let mut probes_s = Vec::new();
        for now_s in 2..=150 {
            let count = round(&mut queue, now_s * 1_000, AttemptResult::Unavailable);
            probes_s.extend(std::iter::repeat_n(now_s, count));
        }
        assert_eq!(probes_s, [2, 4, 8, 16, 32, 62, 92, 122]);
        queue.add(due(200, 1), 150_000);
        assert_eq!(round(&mut queue, 150_000, AttemptResult::Finished), 1);
        assert_eq!(round(&mut queue, 152_000, AttemptResult::Finished), 100);
        assert_eq!(queue.outstanding().count(), 0);
    }

    #[test]
    fn rejected_accounts_are_retried_slowly_and_delay_no_new_one() {
        let mut queue = queue_of(100);
        assert_eq!(round(&mut queue, 1_000, AttemptResult::Rejected), 100);
        assert_eq!(
            round(&mut queue, 60_000, AttemptResult::Rejected),
            RETRIES_PER_ROUND
        );
        queue.add(due(200, 0), 60_000);
        let effects = queue.take_ready(60_000, 0);
        assert!(matches!(effects[..], [effect] if effect.id == due(200, 0).id));
        assert_eq!(round(&mut queue, 120_000, AttemptResult::Finished), 100);
    }

    #[test]
    fn a_follower_waits_for_the_takeover_delay() {
        let mut queue = queue_of(2);
        assert!(queue.take_ready(3_000, 3_000).is_empty());
        queue.remove(due(1, 0).id);
        assert_eq!(queue.take_ready(3_001, 3_000).len(), 1);
    }
}

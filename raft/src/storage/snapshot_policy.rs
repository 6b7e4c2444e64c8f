//! Decides when to take a snapshot and how much of the log to purge.
//!
//! Both depend on bytes and time, never on a count of entries. openraft's own policies are disabled
//! (`SnapshotPolicy::Never`, and no automatic purging).
//!
//! Invariants: only entries in the current snapshot are purged. Entries that a follower or the receiver of a
//! snapshot still needs are retained, up to a size limit. Responding followers get a higher limit (the "far
//! limit") than silent ones.

use super::{
    log_store::LogStore, snapshot_store::SnapshotStore, space::SpaceGate,
    state_machine_adapter::StateMachineThread,
};
use crate::{state_machine::LogPosition, types::Raft};
use openraft::async_runtime::WatchReceiver;
use std::{io, time::Duration};
use tokio::{
    sync::watch,
    time::{Instant, MissedTickBehavior},
};

/// The minimum interval between snapshots that replace corrupt ones, because a bad disk corrupts the next one
/// too.
const REPLACE_INTERVAL: Duration = Duration::from_secs(30);

/// The minimum interval between snapshots that are taken only to free a small amount of obsolete files.
const OBSOLETE_FILES_INTERVAL: Duration = Duration::from_secs(60);

/// How long a requested snapshot is assumed to be in progress before it is requested again.
const REQUEST_RETRY_INTERVAL: Duration = Duration::from_secs(30);

/// A follower counts as silent after this long without a response.
const SILENT_AFTER: Duration = Duration::from_secs(5);

/// The far limit is at most this multiple of the ordinary limit.
const FAR_LIMIT_FACTOR: u64 = 4;

/// The amount of log that is worth retaining however small the snapshot is.
const RETAINED_MIN_BYTES: u64 = 16 * 1024 * 1024;

/// The limits of the policy.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SnapshotPolicyOptions {
    /// A snapshot is taken when the log grew by so many bytes since the last one.
    pub after_log_bytes: u64,
    /// A snapshot is taken when so much time passed since the last one and the log grew at all.
    pub after: Duration,
    /// How many bytes of log are always retained, for followers that lag slightly. Less is retained if the
    /// snapshot is small.
    pub keep_log_bytes: u64,
    /// The maximum bytes of log retained for followers. For responding followers it rises to twice the
    /// snapshot's size, if the disk has space. It must exceed `after_log_bytes` plus `keep_log_bytes`.
    pub log_limit_bytes: u64,
    /// How often the policy is evaluated.
    pub check_every: Duration,
}

impl Default for SnapshotPolicyOptions {
    fn default() -> Self {
        Self {
            after_log_bytes: 64 * 1024 * 1024,
            after: Duration::from_secs(60 * 60),
            keep_log_bytes: 32 * 1024 * 1024,
            log_limit_bytes: 512 * 1024 * 1024,
            check_every: Duration::from_millis(500),
        }
    }
}

/// Takes snapshots and purges the log, until openraft stops or the future is dropped. The purge index is
/// published on `purge_target`, because openraft delays a purge until earlier replication streams have ended.
pub async fn run(
    raft: Raft,
    log: LogStore,
    snapshots: SnapshotStore,
    state_machine: StateMachineThread,
    space: SpaceGate,
    options: SnapshotPolicyOptions,
    purge_target: watch::Sender<u64>,
) {
    let mut ticks = tokio::time::interval(options.check_every);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut observer = Observer::new(&raft, &log, &snapshots, &space, options);
    let mut last_request: Option<(Option<u64>, Instant)> = None;
    let mut reclaimed_index = None;
    let mut replaced_at: Option<Instant> = None;
    loop {
        ticks.tick().await;
        let inputs = observer.observe(state_machine.obsolete_bytes());
        let is_being_built = last_request.is_some_and(|(before, when)| {
            before == inputs.snapshot && when.elapsed() < REQUEST_RETRY_INTERVAL
        });
        let is_damaged = snapshots.is_current_corrupt()
            && replaced_at.is_none_or(|replaced_at| replaced_at.elapsed() >= REPLACE_INTERVAL);
        let snapshot_result = if is_damaged || (inputs.wants_snapshot(&options) && !is_being_built) {
            let now = Instant::now();
            last_request = Some((inputs.snapshot, now));
            replaced_at = if is_damaged { Some(now) } else { replaced_at };
            // A serial checkpoint blocks apply while it writes unflushed data, but a flush does not. The first
            // flush can take seconds, and the second leaves only a fraction of a second's writes.
            let flushes = if state_machine.has_concurrent_checkpoints() {
                0
            } else {
                2
            };
            for _ in 0..flushes {
                if let Err(error) = state_machine.flush().await {
                    return not_durable(&error);
                }
            }
            raft.trigger().snapshot().await
        } else {
            Ok(())
        };
        // Purge in large steps, because each purge syncs the log and frees only whole segments.
        let worth_purging = |index: &u64| {
            let purged_bytes = log.log_bytes().saturating_sub(log.bytes_after(Some(*index)));
            purged_bytes >= inputs.retained_bytes / 2
        };
        let purge_result = match inputs.purge_up_to().filter(worth_purging) {
            Some(index) => {
                // Flush here, so that openraft's main loop does not wait for the disk when it purges.
                if let Err(error) = state_machine.flush_to(index).await {
                    return not_durable(&error);
                }
                let purge_result = raft.trigger().purge_log(index).await;
                purge_target.send_if_modified(|target| index > std::mem::replace(target, index.max(*target)));
                purge_result
            }
            None => Ok(()),
        };
        if snapshot_result.and(purge_result).is_err() {
            return; // openraft has stopped
        }
        if inputs.purged != reclaimed_index {
            reclaimed_index = inputs.purged;
            if log.reclaim().await.is_err() {
                return; // the process is ending
            }
        }
    }
}

/// A failed flush is fatal and never retried, so nothing more may be purged.
fn not_durable(error: &io::Error) {
    tracing::error!(%error, "the state could not be made durable; the log is not purged");
}

impl SnapshotPolicyOptions {
    /// The minimum bytes of log to retain with a snapshot of this size. A follower that lags by more than a
    /// fraction of the snapshot catches up faster from the snapshot than from the log.
    fn retained_log_bytes(&self, snapshot_bytes: u64) -> u64 {
        let worth_bytes = (snapshot_bytes / 8).max(RETAINED_MIN_BYTES);
        self.keep_log_bytes.min(worth_bytes)
    }

    /// The maximum bytes of log to retain for responding followers, with a snapshot of this size.
    ///
    /// While the snapshot is sent, verified and installed, the log can grow by as much as its size. A
    /// follower that could not continue from the log would be sent one snapshot after another. The limit is
    /// capped at half of the log plus the spare disk space, and also so that startup, which reads the whole
    /// log, does not take minutes.
    fn far_limit_bytes(&self, snapshot_bytes: u64, log_bytes: u64, spare_bytes: impl FnOnce() -> u64) -> u64 {
        let farthest_bytes = self.log_limit_bytes.saturating_mul(FAR_LIMIT_FACTOR);
        let target_bytes = snapshot_bytes.saturating_mul(2).min(farthest_bytes);
        if target_bytes <= self.log_limit_bytes {
            return self.log_limit_bytes;
        }
        // This sum stays constant as the log grows into the spare space.
        let room_bytes = log_bytes.saturating_add(spare_bytes()) / 2;
        target_bytes.min(room_bytes).max(self.log_limit_bytes)
    }
}

/// Samples the policy's inputs, and tracks those that depend on earlier samples.
struct Observer<'n> {
    raft: &'n Raft,
    log: &'n LogStore,
    snapshots: &'n SnapshotStore,
    space: &'n SpaceGate,
    options: SnapshotPolicyOptions,
    last_snapshot: Option<u64>,
    last_change: Instant,
    receiving_before: Vec<LogPosition>,
}

impl<'n> Observer<'n> {
    fn new(
        raft: &'n Raft,
        log: &'n LogStore,
        snapshots: &'n SnapshotStore,
        space: &'n SpaceGate,
        options: SnapshotPolicyOptions,
    ) -> Self {
        Self {
            raft,
            log,
            snapshots,
            space,
            options,
            last_snapshot: None,
            last_change: Instant::now(),
            receiving_before: Vec::new(),
        }
    }

    fn observe(&mut self, obsolete_bytes: u64) -> PolicyInputs {
        let (log, options) = (self.log, self.options);
        let metrics = self.raft.metrics().borrow_watched().clone();
        let snapshot = metrics.snapshot.map(|log_id| log_id.index);
        if self.last_snapshot != snapshot {
            (self.last_snapshot, self.last_change) = (snapshot, Instant::now());
        }
        let applied = metrics.last_applied.map(|log_id| log_id.index);
        let heartbeats = metrics.heartbeat.unwrap_or_default();
        let is_responding = |id: &u64| {
            let heartbeat = heartbeats.get(id).copied().flatten();
            heartbeat.is_some_and(|heartbeat| heartbeat.into_inner().really_elapsed() < SILENT_AFTER)
        };
        let followers = metrics.replication.unwrap_or_default();
        let (responsive, silent): (Vec<_>, Vec<_>) = followers
            .iter()
            .filter(|(id, _)| **id != metrics.id)
            .filter_map(|(id, matched_log_id)| Some((is_responding(id), (*matched_log_id)?.index)))
            .partition(|(is_responding, _)| *is_responding);
        // Include the previous sample's receivers: one that has just finished has not reported its position
        // yet.
        let transfers = self.snapshots.superseded_in_use();
        let receivers = transfers.iter().chain(&self.receiving_before);
        let needed_from = responsive
            .into_iter()
            .map(|(_, matched_index)| matched_index)
            .chain(receivers.map(|position| position.index))
            .collect();
        self.receiving_before = transfers;
        let snapshot_bytes = self.snapshots.current_bytes();
        let retained_bytes = options.retained_log_bytes(snapshot_bytes);
        let far_limit_bytes =
            options.far_limit_bytes(snapshot_bytes, log.log_bytes(), || self.space.spare_bytes());
        PolicyInputs {
            applied,
            snapshot,
            purged: metrics.purged.map(|log_id| log_id.index),
            grown_bytes: log.bytes_between(snapshot, applied),
            is_outdated: self.snapshots.is_current_outdated(),
            obsolete_bytes,
            since_snapshot: self.last_change.elapsed(),
            retained_bytes,
            purgeable: log.purgeable_keeping(retained_bytes),
            beyond_limit: log.purgeable_keeping(options.log_limit_bytes),
            beyond_far_limit: log.purgeable_keeping(far_limit_bytes),
            needed_from,
            silent_from: silent
                .into_iter()
                .map(|(_, matched_index)| matched_index)
                .collect(),
        }
    }
}

/// One sample of the policy's inputs, as log indexes and byte counts.
#[derive(Clone, Debug, Default)]
struct PolicyInputs {
    applied: Option<u64>,
    snapshot: Option<u64>,
    purged: Option<u64>,
    /// The bytes of entries that were applied after the snapshot. Unapplied ones do not count, or a node that is
    /// catching up would take one snapshot after another.
    grown_bytes: u64,
    /// Whether a more recent snapshot was requested.
    is_outdated: bool,
    /// The disk space that a new snapshot would free.
    obsolete_bytes: u64,
    since_snapshot: Duration,
    /// The minimum bytes of log to retain.
    retained_bytes: u64,
    /// The highest index that can be purged while retaining `retained_bytes`.
    purgeable: Option<u64>,
    /// The index up to which the log exceeds the ordinary limit, and likewise for the far limit.
    beyond_limit: Option<u64>,
    beyond_far_limit: Option<u64>,
    /// The positions of responding followers and of snapshot receivers, which need every later entry.
    needed_from: Vec<u64>,
    /// The positions of silent followers.
    silent_from: Vec<u64>,
}

impl PolicyInputs {
    fn wants_snapshot(&self, options: &SnapshotPolicyOptions) -> bool {
        let is_due = |bytes: u64, interval: Duration| {
            bytes >= options.after_log_bytes || (bytes > 0 && self.since_snapshot >= interval)
        };
        self.applied > self.snapshot
            && (self.is_outdated
                || is_due(self.grown_bytes, options.after)
                || is_due(self.obsolete_bytes, OBSOLETE_FILES_INTERVAL))
    }

    fn purge_up_to(&self) -> Option<u64> {
        let snapshot = self.snapshot?;
        // A follower behind the purged index needs a snapshot anyway.
        let is_served = |from: &u64| self.purged.is_none_or(|purged| *from >= purged);
        let first = |indexes: &[u64]| indexes.iter().copied().filter(is_served).min();
        let (needed_from, silent) = (first(&self.needed_from), first(&self.silent_from));
        let cap = |index: Option<u64>, limit: Option<u64>| {
            index.map(|index| limit.map_or(index, |limit| index.min(limit)))
        };
        let index = cap(cap(self.purgeable, needed_from), silent)
            .max(cap(self.beyond_limit, needed_from))
            .max(self.beyond_far_limit)?
            .min(snapshot);
        (Some(index) > self.purged).then_some(index)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OPTIONS: SnapshotPolicyOptions = SnapshotPolicyOptions {
        after_log_bytes: 100,
        after: Duration::from_secs(10),
        keep_log_bytes: 10,
        log_limit_bytes: 1000,
        check_every: Duration::from_secs(1),
    };

    #[test]
    fn obsolete_files_cause_a_snapshot() {
        let options = SnapshotPolicyOptions {
            after: Duration::MAX,
            ..OPTIONS
        };
        let wants_snapshot = |obsolete_bytes, since_snapshot| {
            let observed = PolicyInputs {
                applied: Some(9),
                snapshot: Some(5),
                grown_bytes: 1,
                obsolete_bytes,
                since_snapshot,
                ..PolicyInputs::default()
            };
            observed.wants_snapshot(&options)
        };
        assert!(!wants_snapshot(99, Duration::ZERO));
        assert!(wants_snapshot(100, Duration::ZERO));
        assert!(!wants_snapshot(0, OBSOLETE_FILES_INTERVAL));
        assert!(wants_snapshot(1, OBSOLETE_FILES_INTERVAL));
    }

    #[test]
    fn snapshots_follow_bytes_and_time() {
        let observed = PolicyInputs {
            applied: Some(9),
            snapshot: Some(5),
            grown_bytes: 99,
            ..PolicyInputs::default()
        };
        assert!(!observed.wants_snapshot(&OPTIONS));
        assert!(
            PolicyInputs {
                grown_bytes: 100,
                ..observed.clone()
            }
            .wants_snapshot(&OPTIONS)
        );
        assert!(
            PolicyInputs {
                is_outdated: true,
                ..observed.clone()
            }
            .wants_snapshot(&OPTIONS)
        );
        assert!(
            PolicyInputs {
                since_snapshot: OPTIONS.after,
                ..observed.clone()
            }
            .wants_snapshot(&OPTIONS)
        );
        let idle = PolicyInputs {
            grown_bytes: 0,
            since_snapshot: OPTIONS.after,
            ..observed.clone()
        };
        assert!(!idle.wants_snapshot(&OPTIONS));
        assert!(
            !PolicyInputs {
                snapshot: Some(9),
                grown_bytes: 100,
                ..observed
            }
            .wants_snapshot(&OPTIONS)
        );
    }

    #[test]
    fn a_small_snapshot_retains_little_log() {
        let options = SnapshotPolicyOptions {
            keep_log_bytes: 256 << 20,
            ..OPTIONS
        };
        assert_eq!(options.retained_log_bytes(0), 16 << 20);
        assert_eq!(options.retained_log_bytes(200 << 20), 25 << 20);
        assert_eq!(options.retained_log_bytes(4 << 30), 256 << 20);
        assert_eq!(OPTIONS.retained_log_bytes(4 << 30), 10);
    }

    #[test]
    fn the_far_limit_scales_with_the_snapshot_while_there_is_space() {
        let limit = |snapshot, log, spare| OPTIONS.far_limit_bytes(snapshot, log, || spare);
        assert_eq!(limit(500, 0, 0), 1000);
        assert_eq!(limit(1500, 800, 20_000), 3000);
        assert_eq!(limit(90_000, 800, 90_000), 4000);
        assert_eq!(limit(1500, 800, 0), 1000);
        // The limit stays constant while the log grows towards it.
        for log in (0..=4400).step_by(100) {
            assert_eq!(limit(1500, log, 4400 - log), 2200);
        }
    }

    #[test]
    fn only_what_the_snapshot_contains_is_purged() {
        let observed = PolicyInputs {
            purgeable: Some(50),
            ..PolicyInputs::default()
        };
        assert_eq!(observed.purge_up_to(), None);
        assert_eq!(
            PolicyInputs {
                snapshot: Some(40),
                ..observed.clone()
            }
            .purge_up_to(),
            Some(40)
        );
        assert_eq!(
            PolicyInputs {
                snapshot: Some(60),
                ..observed.clone()
            }
            .purge_up_to(),
            Some(50)
        );
        assert_eq!(
            PolicyInputs {
                snapshot: Some(60),
                purged: Some(50),
                ..observed
            }
            .purge_up_to(),
            None
        );
    }

    #[test]
    fn the_log_is_retained_for_followers_within_its_limit() {
        let observed = PolicyInputs {
            snapshot: Some(60),
            purged: Some(10),
            purgeable: Some(50),
            needed_from: vec![55, 20],
            ..PolicyInputs::default()
        };
        assert_eq!(observed.purge_up_to(), Some(20));
        let full = PolicyInputs {
            beyond_limit: Some(30),
            beyond_far_limit: Some(15),
            ..observed.clone()
        };
        assert_eq!(full.purge_up_to(), Some(20), "who answers is waited for");
        let silent = PolicyInputs {
            needed_from: vec![55],
            silent_from: vec![20],
            ..full.clone()
        };
        assert_eq!(silent.purge_up_to(), Some(30));
        let fuller = PolicyInputs {
            beyond_far_limit: Some(40),
            ..full
        };
        assert_eq!(fuller.purge_up_to(), Some(40));
        let hopeless = PolicyInputs {
            needed_from: vec![55, 5],
            ..observed
        };
        assert_eq!(hopeless.purge_up_to(), Some(50));
    }
}

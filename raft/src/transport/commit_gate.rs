//! Withholds the leader's commit index from openraft while apply is behind, and limits that backlog.
//!
//! openraft queues one command for each advance of the commit index. A full queue would block its main loop, and with it
//! the responses to appends and heartbeats. It also loads all the entries of one advance into memory, so appends slow
//! down while the backlog is large.
//!
//! Invariants: Raft allows a follower to learn of a commit late. Apply reduces the backlog without any message, and
//! every heartbeat repeats the commit index, so it is never withheld for long after that.

use crate::types::LogTypes;
use openraft::{RaftMetrics, raft::AppendEntriesRequest};
use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};
use tokio::time::{Instant, sleep};

/// The most committed entries that may wait for apply when the commit index is passed on. They keep apply busy until the
/// next append arrives.
const BACKLOG_ENTRIES_MAX: u64 = 16;

/// An append waits while more bytes than this of committed entries are not applied.
const BACKLOG_BYTES_MAX: u64 = 128 * 1024 * 1024;
/// It waits no longer, because the leader would reconnect, and because entries that it replaces are never applied.
const BACKLOG_TIMEOUT: Duration = Duration::from_secs(5);
const BACKLOG_CHECK_INTERVAL: Duration = Duration::from_millis(10);

/// Delays an append until apply has reduced its backlog.
pub(super) async fn wait_for_apply(backlog_bytes: impl Fn() -> u64) {
    let deadline = Instant::now() + BACKLOG_TIMEOUT;
    while backlog_bytes() > BACKLOG_BYTES_MAX && Instant::now() < deadline {
        sleep(BACKLOG_CHECK_INTERVAL).await;
    }
}

/// The gate of one node.
#[derive(Default)]
pub(crate) struct CommitGate {
    /// The highest commit index that was ever withheld, or 0.
    withheld_index: AtomicU64,
}

impl CommitGate {
    /// Removes the commit index from an append or a heartbeat if apply is behind.
    pub(super) fn filter(
        &self,
        metrics: &RaftMetrics<LogTypes>,
        mut request: AppendEntriesRequest<LogTypes>,
    ) -> AppendEntriesRequest<LogTypes> {
        let [committed_index, applied_index] = [metrics.local_committed, metrics.last_applied]
            .map(|log_id| log_id.map_or(0, |log_id| log_id.index));
        if committed_index.saturating_sub(applied_index) > BACKLOG_ENTRIES_MAX
            && let Some(commit) = request.leader_commit.take()
        {
            self.withheld_index.fetch_max(commit.index, Ordering::Relaxed);
        }
        request
    }

    /// The commit index to report for a log that ends at `last_log_index`. openraft's would hide how far apply is behind.
    pub(crate) fn reported_index(
        &self,
        committed_index: Option<u64>,
        last_log_index: Option<u64>,
    ) -> Option<u64> {
        let withheld_index = self.withheld_index.load(Ordering::Relaxed);
        committed_index.map(|index| index.max(withheld_index.min(last_log_index.unwrap_or(0))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn an_append_waits_for_a_large_backlog_but_not_forever() {
        let second = Duration::from_secs(1);
        for (behind_for, delay) in [
            (Duration::ZERO, Duration::ZERO),
            (second, second),
            (BACKLOG_TIMEOUT * 2, BACKLOG_TIMEOUT),
        ] {
            let start = Instant::now();
            wait_for_apply(|| BACKLOG_BYTES_MAX + u64::from(start.elapsed() < behind_for)).await;
            assert_eq!(start.elapsed(), delay);
        }
    }
}

//! Decides when to poll openraft for its next append to a follower.
//!
//! When openraft has no entries to send, it yields appends that only carry the commit index. Each costs both
//! nodes as much as an append with entries, which carries that too. So it is polled immediately if there are
//! new entries, and otherwise only when every append has been answered.
//!
//! Even then, a lone client's next entry is often less than a millisecond away. So the commit index waits for it for
//! [`COMMIT_DELAY`], unless the follower has requests of its own, which may be waiting for that commit.

use crate::{identity::RaftId, types::LogTypes};
use openraft::raft::AppendEntriesRequest;
use std::{
    collections::BTreeMap,
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};
use tokio::{
    sync::watch,
    time::{Instant, timeout},
};

/// How long the commit index waits for an entry to travel with.
const COMMIT_DELAY: Duration = Duration::from_millis(1);
/// A follower counts as having requests of its own for this long after it called this node.
const CALLER_TTL: Duration = Duration::from_millis(100);

/// The peers that recently called this node's [`crate::members::PeerService`], as a follower does for its clients.
#[derive(Default)]
pub(crate) struct RecentCallers(Mutex<BTreeMap<RaftId, Instant>>);

impl RecentCallers {
    pub(super) fn record_call(&self, peer: RaftId) {
        self.lock().insert(peer, Instant::now());
    }

    pub(super) fn contains(&self, peer: RaftId) -> bool {
        let called_at = self.lock().get(&peer).copied();
        called_at.is_some_and(|called_at| called_at.elapsed() < CALLER_TTL)
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<RaftId, Instant>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// What a follower is doing, as far as it affects the next append.
#[derive(Clone, Copy)]
pub(super) enum FollowerActivity {
    /// It has not answered every append.
    Appending,
    /// It has answered them all, and may be waiting for the commit index.
    Serving,
    /// It has answered them all, and has no requests of its own.
    Idle,
}

/// Tracks how far one replication stream has got, compared with the log.
pub(super) struct AppendPacer {
    /// One past the last entry of this node's log.
    log_end: watch::Receiver<u64>,
    /// One past the last entry that the stream has yielded.
    stream_end: u64,
    /// Whether the stream's last append had entries, whose commit is still to be announced.
    has_sent_entries: bool,
}

impl AppendPacer {
    /// Creates a pacer for a stream that has yielded nothing yet.
    pub(super) fn new(log_end: watch::Receiver<u64>) -> Self {
        Self {
            log_end,
            stream_end: 0,
            has_sent_entries: false,
        }
    }

    /// Records an append that the stream yielded.
    pub(super) fn record_append(&mut self, append: &AppendEntriesRequest<LogTypes>) {
        self.stream_end = append.last_log_id().map_or(0, |last| last.index + 1);
        self.has_sent_entries = !append.entries.is_empty();
    }

    /// Waits until the stream should be polled.
    pub(super) async fn wait_until_due(&mut self, activity: FollowerActivity) {
        let stream_end = self.stream_end;
        let new_entry = async {
            // If the log is closed, openraft is stopping, and polling the stream reports that.
            let _ = self.log_end.wait_for(|end| *end > stream_end).await;
        };
        match activity {
            FollowerActivity::Appending => new_entry.await,
            FollowerActivity::Idle if self.has_sent_entries => {
                let _ = timeout(COMMIT_DELAY, new_entry).await;
            }
            FollowerActivity::Idle | FollowerActivity::Serving => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{FollowerActivity::*, *};
    use crate::types::{Entry, LogId, Payload, Vote};
    use futures::FutureExt;

    /// An append of these entries. An empty range gives one that only carries the commit index.
    fn append(entries: std::ops::Range<u64>) -> AppendEntriesRequest<LogTypes> {
        let log_id = |index| LogId::new_term_index(1, index);
        let entry = |index| Entry {
            log_id: log_id(index),
            payload: Payload::Blank,
        };
        AppendEntriesRequest {
            vote: Vote::new_committed(1, 1),
            prev_log_id: entries.start.checked_sub(1).map(log_id),
            entries: entries.map(entry).collect(),
            leader_commit: None,
        }
    }

    fn is_due(pacer: &mut AppendPacer, activity: FollowerActivity) -> bool {
        pacer.wait_until_due(activity).now_or_never().is_some()
    }

    #[tokio::test]
    async fn commit_only_appends_wait_for_all_responses() {
        let log_end = watch::Sender::new(1);
        let mut pacer = AppendPacer::new(log_end.subscribe());
        assert!(is_due(&mut pacer, Serving));
        pacer.record_append(&append(0..1));
        assert!(!is_due(&mut pacer, Appending), "an answer is under way");
        assert!(is_due(&mut pacer, Serving));
        pacer.record_append(&append(1..1));
        log_end.send_replace(2);
        assert!(is_due(&mut pacer, Appending), "there is an entry");
    }

    #[tokio::test(start_paused = true)]
    async fn the_commit_index_for_an_idle_follower_waits_briefly_for_an_entry() {
        let log_end = watch::Sender::new(1);
        let mut pacer = AppendPacer::new(log_end.subscribe());
        pacer.record_append(&append(0..1));
        let start = Instant::now();
        pacer.wait_until_due(Idle).await;
        assert_eq!(start.elapsed(), COMMIT_DELAY);
        log_end.send_replace(2);
        assert!(is_due(&mut pacer, Idle), "there is an entry");
        pacer.record_append(&append(2..2));
        assert!(is_due(&mut pacer, Idle), "no commit is expected");
    }

    #[tokio::test(start_paused = true)]
    async fn a_caller_is_remembered_briefly() {
        let callers = RecentCallers::default();
        callers.record_call(RaftId(2));
        assert!(callers.contains(RaftId(2)) && !callers.contains(RaftId(3)));
        tokio::time::advance(CALLER_TTL).await;
        assert!(!callers.contains(RaftId(2)));
    }
}

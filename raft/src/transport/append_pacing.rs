//! Decides when to poll openraft for its next append to a follower.
//!
//! When openraft has no entries to send, it yields appends that only carry the commit index. Each costs both
//! nodes as much as an append with entries, which carries that too. So it is polled immediately if there are
//! new entries, and otherwise only when every append has been answered.

use crate::types::LogTypes;
use openraft::raft::AppendEntriesRequest;
use tokio::sync::watch;

/// Tracks how far one replication stream has got, compared with the log.
pub(super) struct AppendPacer {
    /// One past the last entry of this node's log.
    log_end: watch::Receiver<u64>,
    /// One past the last entry that the stream has yielded.
    stream_end: u64,
}

impl AppendPacer {
    /// Creates a pacer for a stream that has yielded nothing yet.
    pub(super) fn new(log_end: watch::Receiver<u64>) -> Self {
        Self {
            log_end,
            stream_end: 0,
        }
    }

    /// Records an append that the stream yielded.
    pub(super) fn record_append(&mut self, append: &AppendEntriesRequest<LogTypes>) {
        self.stream_end = end(append);
    }

    /// Waits until the stream should be polled.
    pub(super) async fn wait_until_due(&mut self, is_all_answered: bool) {
        if !is_all_answered {
            let stream_end = self.stream_end;
            // If the log is closed, openraft is stopping, and polling the stream reports that.
            let _ = self.log_end.wait_for(|end| *end > stream_end).await;
        }
    }
}

/// One past the last entry that a follower has after an append.
fn end(append: &AppendEntriesRequest<LogTypes>) -> u64 {
    let last = append.entries.last().map(|entry| entry.log_id);
    last.or(append.prev_log_id).map_or(0, |last| last.index + 1)
}

#[cfg(test)]
mod tests {
    use super::*;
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

    async fn is_due(asking: &mut AppendPacer, is_all_answered: bool) -> bool {
        asking.wait_until_due(is_all_answered).now_or_never().is_some()
    }

    #[tokio::test]
    async fn commit_only_appends_wait_for_all_responses() {
        let log_end = watch::Sender::new(1);
        let mut asking = AppendPacer::new(log_end.subscribe());
        assert!(is_due(&mut asking, true).await);
        asking.record_append(&append(0..1));
        assert!(!is_due(&mut asking, false).await, "an answer is under way");
        assert!(is_due(&mut asking, true).await);
        asking.record_append(&append(1..1));
        log_end.send_replace(2);
        assert!(is_due(&mut asking, false).await, "there is an entry");
    }
}

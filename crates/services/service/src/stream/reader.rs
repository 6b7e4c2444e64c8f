//! A stream's cursor in the audit log. While it lags, it reads the state page by page. Once it has caught up,
//! it follows the shared feed. So a slow stream buffers nothing and delays no other.
//!
//! Invariant: it returns entries in order, without duplicates, and without gaps other than pruned entries,
//! which it reports, and batches that are outside the stream's [`Interest`].

use super::{
    Filter, OpenStream,
    batch::{Batch, BatchEntry},
    feed::Feed,
    interest::Interest,
    source::EntrySource,
};
use crate::operations::{OperationError, StreamKind};
use bytes::Bytes;
use std::sync::{Arc, atomic::Ordering};
use tokio::{
    sync::broadcast::{Receiver, error::RecvError},
    time::{Instant, timeout_at},
};

/// Reads every audit entry after a position.
pub(super) struct Reader {
    source: EntrySource,
    feed: Arc<Feed>,
    /// The number of entries returned or skipped, from the start of the log.
    position: u64,
    /// Subscribed before the state is read, so that no entry is missed.
    live: Receiver<Arc<Batch>>,
    is_behind: bool,
    /// The [kind of batches](Batch::kind) that it needs.
    kind: StreamKind,
}

/// The next entries of a stream.
pub(super) struct NextEntries {
    /// The number of entries that were pruned before the first.
    pub(super) pruned_count: u64,
    batch: Arc<Batch>,
    /// The number of entries at the batch's start that were already returned.
    returned_count: usize,
}

/// A change stream that needs only some batches.
#[derive(Clone, Copy)]
pub(super) struct Watcher<'s> {
    pub(super) interest: &'s Arc<Interest>,
    pub(super) filter: &'s Filter,
    pub(super) open: &'s OpenStream,
}

/// The number of entries that are read from the state together.
const PAGE_SIZE: usize = 128;

impl Reader {
    pub(super) fn new(source: EntrySource, feed: Arc<Feed>, position: u64, kind: StreamKind) -> Self {
        if kind == StreamKind::Audit {
            feed.audit_reader_count.fetch_add(1, Ordering::Relaxed);
        }
        Self {
            live: feed.subscribe(),
            source,
            feed,
            position,
            is_behind: true,
            kind,
        }
    }

    /// The number of entries returned or skipped, from the start of the log.
    pub(super) fn position(&self) -> u64 {
        self.position
    }

    /// Makes the next call read the state instead of waiting for the feed.
    pub(super) fn force_state_read(&mut self) {
        self.is_behind = true;
    }

    /// The next entries, or `None` if there are none by `until`. A watcher also gets `None` if its caller must be checked.
    pub(super) async fn next(
        &mut self,
        until: Instant,
        watcher: Option<Watcher<'_>>,
    ) -> Result<Option<NextEntries>, OperationError> {
        loop {
            if let Some(watcher) = watcher.filter(|_| self.is_behind) {
                self.is_behind = !self.feed.index.skip(&mut self.position, watcher.interest);
            }
            if self.is_behind {
                let batch = self.source.catch_up(self.position, PAGE_SIZE, self.kind).await?;
                self.is_behind = !batch.is_all;
                if !batch.records.is_empty() {
                    return Ok(Some(self.take(Arc::new(batch))));
                }
                continue;
            }
            if let Some(Watcher { interest, open, .. }) = watcher
                && self.live.is_empty()
                && Instant::now() < until
            {
                // A waiting stream has no lag.
                open.set_position(u64::MAX);
                self.position = self.feed.index.wait(self.position, interest, until).await;
                open.set_position(self.position);
            }
            match timeout_at(until, self.live.recv()).await {
                Err(_) => return Ok(None),
                Ok(Ok(batch)) => match batch.continuity_at(self.position) {
                    Continuity::Later => self.is_behind = true,
                    Continuity::Known if watcher.is_some() && batch.follows_reload => return Ok(None),
                    Continuity::Known => {}
                    // The feed read it before this reader was counted.
                    Continuity::Here if self.kind == StreamKind::Audit && batch.kind != self.kind => {
                        self.is_behind = true;
                    }
                    Continuity::Here => {
                        if watcher.is_none_or(|watcher| watcher.interest.is_in(&batch, watcher.filter)) {
                            return Ok(Some(self.take(batch)));
                        }
                        self.position = batch.end_position();
                    }
                },
                // The oldest remaining batch comes next, and shows whether there is a gap.
                Ok(Err(RecvError::Lagged(_))) => {}
                Ok(Err(RecvError::Closed)) => {
                    self.live = self.feed.subscribe();
                    self.is_behind = true;
                }
            }
        }
    }

    fn take(&mut self, batch: Arc<Batch>) -> NextEntries {
        let next_entries = NextEntries {
            pruned_count: batch.after.saturating_sub(self.position),
            returned_count: self.position.saturating_sub(batch.after) as usize,
            batch,
        };
        self.position = next_entries.batch.end_position();
        next_entries
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        if self.kind == StreamKind::Audit {
            self.feed.audit_reader_count.fetch_sub(1, Ordering::Relaxed);
        }
    }
}

impl NextEntries {
    /// The number of entries before the first.
    pub(super) fn start_position(&self) -> u64 {
        self.batch.after + self.returned_count as u64
    }

    pub(super) fn entries(&self) -> &[BatchEntry] {
        &self.batch.records[self.returned_count..]
    }

    /// See [`Batch::read_at`].
    pub(super) fn read_at(&self) -> Instant {
        self.batch.read_at
    }

    /// Whether these entries, or pruned ones before them, may have changed the permissions of a stream's caller.
    pub(super) fn may_affect_caller(&self, interest: &Interest) -> bool {
        self.pruned_count > 0 || self.batch.topics().any(|topic| interest.affects_caller(topic))
    }

    /// The batch's concatenated events, into which the entries' ranges point.
    pub(super) fn events(&self, kind: StreamKind) -> &Bytes {
        self.batch.events(kind)
    }
}

/// How a batch relates to a position.
#[derive(PartialEq, Eq, Debug)]
enum Continuity {
    /// It contains the next entry.
    Here,
    /// There is a gap before it.
    Later,
    /// It contains nothing new.
    Known,
}

impl Batch {
    fn continuity_at(&self, position: u64) -> Continuity {
        if self.after > position {
            Continuity::Later
        } else if self.end_position() > position {
            Continuity::Here
        } else {
            Continuity::Known
        }
    }
}

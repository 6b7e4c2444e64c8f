//! A stream's place among the records. Where it is behind, it reads the state page by page; once it has
//! caught up, it takes what is told to all. So a slow stream keeps nothing in memory, and costs nobody else
//! anything.
//!
//! Invariant: what it gives follows what it gave before, without a gap but for what was pruned, which it
//! tells, and without a double.

use super::{
    batch::{Batch, Record},
    feed::Feed,
    source::Source,
};
use crate::operations::{OperationError, Streamed};
use bytes::Bytes;
use std::sync::Arc;
use tokio::{
    sync::broadcast::{Receiver, error::RecvError},
    time::{Instant, timeout_at},
};

/// Reads every record after so many.
pub(super) struct Reader {
    source: Source,
    feed: Arc<Feed>,
    /// How many records were given or passed over, from the log's first on.
    position: u64,
    /// Subscribed to before the state is read, so that nothing falls between.
    live: Receiver<Arc<Batch>>,
    is_behind: bool,
}

/// What follows.
pub(super) struct Following {
    /// How many records were pruned before the first.
    pub(super) pruned: u64,
    batch: Arc<Batch>,
    /// Records at its beginning that were given before.
    known: usize,
}

/// Records that are read from the state at once.
const PAGE: usize = 128;

impl Reader {
    pub(super) fn new(source: Source, feed: Arc<Feed>, position: u64) -> Self {
        Self {
            live: feed.subscribe(),
            source,
            feed,
            position,
            is_behind: true,
        }
    }

    /// How many records were given or passed over, from the log's first on.
    pub(super) fn position(&self) -> u64 {
        self.position
    }

    /// Has the state read again for what follows, instead of waiting to be told.
    pub(super) fn look_again(&mut self) {
        self.is_behind = true;
    }

    /// What follows, or nothing if there is none until a time.
    pub(super) async fn next(&mut self, until: Instant) -> Result<Option<Following>, OperationError> {
        loop {
            if self.is_behind {
                let batch = self.source.catch_up(self.position, PAGE).await?;
                self.is_behind = !batch.is_all;
                if !batch.records.is_empty() {
                    return Ok(Some(self.take(Arc::new(batch))));
                }
                continue;
            }
            match timeout_at(until, self.live.recv()).await {
                Err(_) => return Ok(None),
                Ok(Ok(batch)) => match batch.continues(self.position) {
                    Continues::Later => self.is_behind = true,
                    Continues::Known => {}
                    Continues::Here => return Ok(Some(self.take(batch))),
                },
                Ok(Err(RecvError::Lagged(_))) => self.is_behind = true,
                Ok(Err(RecvError::Closed)) => {
                    self.live = self.feed.subscribe();
                    self.is_behind = true;
                }
            }
        }
    }

    fn take(&mut self, batch: Arc<Batch>) -> Following {
        let following = Following {
            pruned: batch.after.saturating_sub(self.position),
            known: self.position.saturating_sub(batch.after) as usize,
            batch,
        };
        self.position = following.batch.through();
        following
    }
}

impl Following {
    /// How many there are before the first.
    pub(super) fn after(&self) -> u64 {
        self.batch.after + self.known as u64
    }

    pub(super) fn records(&self) -> &[Record] {
        &self.batch.records[self.known..]
    }

    /// Of which the records name their parts.
    pub(super) fn events(&self, streamed: Streamed) -> &Bytes {
        self.batch.events(streamed)
    }
}

/// How a batch stands to a position.
#[derive(PartialEq, Eq, Debug)]
enum Continues {
    /// It has the next record.
    Here,
    /// There are others between.
    Later,
    /// It has nothing new.
    Known,
}

impl Batch {
    fn continues(&self, position: u64) -> Continues {
        if self.after > position {
            Continues::Later
        } else if self.through() > position {
            Continues::Here
        } else {
            Continues::Known
        }
    }
}

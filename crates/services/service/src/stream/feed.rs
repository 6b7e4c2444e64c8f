//! Broadcasts new audit entries to this node's streams, so that each is read and decrypted only once. It runs
//! only while a stream is open.
//!
//! Invariant: batches are contiguous, and the first only marks the starting position. A stream that
//! subscribes and then reads the state therefore sees every entry. A slow subscriber loses the oldest
//! batches, is notified, and blocks no other.

use super::{batch::Batch, index::WaiterIndex, source::EntrySource};
use crate::operations::StreamKind;
use conclave_identity::Authenticator;
use std::{
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};
use tokio::{
    sync::broadcast,
    time::{Instant, sleep_until},
};

/// The broadcast of new audit entries.
pub(super) struct Feed {
    source: EntrySource,
    authenticator: Arc<Authenticator>,
    /// The subscribers that wait here are not woken by the broadcast.
    pub(super) index: WaiterIndex,
    /// The number of subscribers that need every entry's details. While there are none, batches are read for changes.
    pub(super) audit_reader_count: AtomicUsize,
    /// The broadcasting task's sender, while that runs.
    batches: Mutex<broadcast::WeakSender<Arc<Batch>>>,
}

/// Closes the index when the broadcasting task exits.
struct IndexGuard<'f>(&'f WaiterIndex);

/// How many batches a stream may lag before it has to read the state.
const LAG_BATCHES_MAX: usize = 32;
/// The maximum number of entries in a batch.
const BATCH_ENTRIES_MAX: usize = 256;
/// The pause between batches, unless there is a backlog.
const PAUSE: Duration = Duration::from_millis(50);
/// The pause grows by this for each stream that a batch wakes, up to a limit. Each costs CPU time, which reads
/// and writes need too.
const PAUSE_PER_STREAM: Duration = Duration::from_micros(100);
const PAUSE_MAX: Duration = Duration::from_millis(250);
/// How often an idle feed checks whether it still has subscribers.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);

impl Feed {
    pub(super) fn new(source: EntrySource, authenticator: Arc<Authenticator>) -> Self {
        let (sender, _) = broadcast::channel(1);
        Self {
            source,
            authenticator,
            index: WaiterIndex::default(),
            audit_reader_count: AtomicUsize::new(0),
            batches: Mutex::new(sender.downgrade()),
        }
    }

    /// Subscribes to future batches. If the channel closes, read the state and subscribe again.
    pub(super) fn subscribe(self: &Arc<Self>) -> broadcast::Receiver<Arc<Batch>> {
        let mut batches = self.batches.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(sender) = batches.upgrade() {
            return sender.subscribe();
        }
        let (sender, receiver) = broadcast::channel(LAG_BATCHES_MAX);
        *batches = sender.downgrade();
        tokio::spawn(broadcast_batches(self.clone(), sender));
        receiver
    }

    fn publish(&self, batches: &broadcast::Sender<Arc<Batch>>, batch: Batch) {
        // The index comes first, so that a stream which has received the batch can wait there.
        let positions = (batch.after, batch.end_position());
        self.index
            .dispatch(positions, batch.last_time_ms(), batch.topics());
        // There may be no subscribers left.
        let _ = batches.send(Arc::new(batch));
    }
}

impl Drop for IndexGuard<'_> {
    fn drop(&mut self) {
        self.0.close();
    }
}

/// Broadcasts until there are no subscribers or the state cannot be read. Each stream then gets the error
/// from its own read.
async fn broadcast_batches(feed: Arc<Feed>, batches: broadcast::Sender<Arc<Batch>>) {
    // It is dropped before the sender, so before another such task can start.
    let _guard = IndexGuard(&feed.index);
    let source = &feed.source;
    let mut access_version = feed.authenticator.access_version();
    let newest = source.view().audit_tree().map(|tree| tree.size());
    let Ok(mut position) = newest else { return };
    // An early subscriber may have read an older state than this task did.
    feed.publish(&batches, Batch::empty_at(position));
    while batches.receiver_count() > 0 {
        let start = Instant::now();
        let view = source.view();
        let kind = match feed.audit_reader_count.load(Ordering::Relaxed) {
            0 => StreamKind::Changes,
            _ => StreamKind::Audit,
        };
        let Ok(mut batch) = source.read(&view, position, BATCH_ENTRIES_MAX, kind).await else {
            return;
        };
        let (applied_index, is_all) = (view.applied_index(), batch.is_all);
        // The view holds a storage snapshot.
        drop(view);
        position = batch.end_position();
        if !batch.records.is_empty() {
            let previous_version =
                std::mem::replace(&mut access_version, feed.authenticator.access_version());
            batch.follows_reload = previous_version != access_version;
            feed.publish(&batches, batch);
        }
        if is_all {
            let streams = batches.receiver_count().saturating_sub(feed.index.count());
            let pause = PAUSE + PAUSE_PER_STREAM.saturating_mul(u32::try_from(streams).unwrap_or(u32::MAX));
            sleep_until(start + pause.min(PAUSE_MAX)).await;
            source
                .wait_beyond(applied_index, Instant::now() + CHECK_INTERVAL)
                .await;
        }
    }
}

//! Broadcasts new audit entries to this node's streams, so that each is read and decrypted only once. It runs
//! only while a stream is open.
//!
//! Invariant: batches are contiguous, and the first only marks the starting position. A stream that
//! subscribes and then reads the state therefore sees every entry. A slow subscriber loses the oldest
//! batches, is notified, and blocks no other.

use super::{batch::Batch, source::EntrySource};
use std::{
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};
use tokio::{
    sync::broadcast,
    time::{Instant, sleep_until},
};

/// The broadcast of new audit entries.
pub(super) struct Feed {
    source: EntrySource,
    /// The broadcasting task's sender, while that runs.
    batches: Mutex<broadcast::WeakSender<Arc<Batch>>>,
}

/// How many batches a stream may lag before it has to read the state.
const LAG_BATCHES_MAX: usize = 32;
/// The maximum number of entries in a batch.
const BATCH_ENTRIES_MAX: usize = 256;
/// The pause between batches, unless there is a backlog.
const PAUSE: Duration = Duration::from_millis(50);
/// The pause grows by this for each stream, up to a limit. Every batch costs CPU time per stream, which reads
/// and writes need too.
const PAUSE_PER_STREAM: Duration = Duration::from_micros(100);
const PAUSE_MAX: Duration = Duration::from_millis(250);
/// How often an idle feed checks whether it still has subscribers.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);

impl Feed {
    pub(super) fn new(source: EntrySource) -> Self {
        let (sender, _) = broadcast::channel(1);
        Self {
            source,
            batches: Mutex::new(sender.downgrade()),
        }
    }

    /// Subscribes to future batches. If the channel closes, read the state and subscribe again.
    pub(super) fn subscribe(&self) -> broadcast::Receiver<Arc<Batch>> {
        let mut batches = self.batches.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(sender) = batches.upgrade() {
            return sender.subscribe();
        }
        let (sender, receiver) = broadcast::channel(LAG_BATCHES_MAX);
        *batches = sender.downgrade();
        tokio::spawn(broadcast_batches(self.source.clone(), sender));
        receiver
    }
}

/// Broadcasts until there are no subscribers or the state cannot be read. Each stream then gets the error
/// from its own read.
async fn broadcast_batches(source: EntrySource, batches: broadcast::Sender<Arc<Batch>>) {
    let newest = source.view().audit_tree().map(|tree| tree.size());
    let Ok(mut position) = newest else { return };
    // An early subscriber may have read an older state than this task did.
    let _ = batches.send(Arc::new(Batch::empty_at(position)));
    while batches.receiver_count() > 0 {
        let streams = u32::try_from(batches.receiver_count()).unwrap_or(u32::MAX);
        let pause = PAUSE + PAUSE_PER_STREAM.saturating_mul(streams);
        let next_batch = Instant::now() + pause.min(PAUSE_MAX);
        let view = source.view();
        let Ok(batch) = source.read(&view, position, BATCH_ENTRIES_MAX).await else {
            return;
        };
        let (applied_index, is_all) = (view.applied_index(), batch.is_all);
        // The view holds a storage snapshot.
        drop(view);
        position = batch.end_position();
        if !batch.records.is_empty() {
            // There may be no subscribers left.
            let _ = batches.send(Arc::new(batch));
        }
        if is_all {
            sleep_until(next_batch).await;
            source
                .wait_beyond(applied_index, Instant::now() + CHECK_INTERVAL)
                .await;
        }
    }
}

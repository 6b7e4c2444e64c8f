//! What is recorded now, read and opened once for all streams of this node, while there are any.
//!
//! Invariant: batches follow each other without a gap, from the first on, which only says where they begin.
//! Who subscribes first and reads the state then has, with what follows here, every record. Who takes them
//! too slowly loses the oldest, is told so, and holds up nobody.

use super::{batch::Batch, source::Source};
use std::{
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};
use tokio::{
    sync::broadcast,
    time::{Instant, sleep_until},
};

/// Tells what is recorded.
pub(super) struct Feed {
    source: Source,
    /// Of the task that tells, while it runs.
    batches: Mutex<broadcast::WeakSender<Arc<Batch>>>,
}

/// How many batches a stream may be behind before it has to read the state.
const BATCHES: usize = 32;
/// The most records of a batch.
const RECORDS: usize = 256;
/// Between two batches, unless there are more records than one takes.
const PAUSE: Duration = Duration::from_millis(50);
/// It is longer by so much for each stream, up to a limit: each of them pays for a batch, and whoever puts and gets
/// needs the processors too.
const PAUSE_PER_STREAM: Duration = Duration::from_micros(100);
const PAUSE_MAX: Duration = Duration::from_millis(250);
/// How often it is looked whether anybody listens while nothing is recorded.
const LOOK: Duration = Duration::from_secs(10);

impl Feed {
    pub(super) fn new(source: Source) -> Self {
        let (nobody, _) = broadcast::channel(1);
        Self {
            source,
            batches: Mutex::new(nobody.downgrade()),
        }
    }

    /// Batches from now on. Where they end, the state says why, or there are others.
    pub(super) fn subscribe(&self) -> broadcast::Receiver<Arc<Batch>> {
        let mut batches = self.batches.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(running) = batches.upgrade() {
            return running.subscribe();
        }
        let (sender, receiver) = broadcast::channel(BATCHES);
        *batches = sender.downgrade();
        tokio::spawn(tell(self.source.clone(), sender));
        receiver
    }
}

/// Tells until nobody listens, or the state cannot be read: then each stream finds out why by itself.
async fn tell(source: Source, batches: broadcast::Sender<Arc<Batch>>) {
    let newest = source.view().audit_tree().map(|tree| tree.size());
    let Ok(mut position) = newest else { return };
    // Who listened before this task looked at the state may have read an older one.
    let _ = batches.send(Arc::new(Batch::nothing_after(position)));
    while batches.receiver_count() > 0 {
        let streams = u32::try_from(batches.receiver_count()).unwrap_or(u32::MAX);
        let pause = PAUSE + PAUSE_PER_STREAM.saturating_mul(streams);
        let next_batch = Instant::now() + pause.min(PAUSE_MAX);
        let view = source.view();
        let Ok(batch) = source.read(&view, position, RECORDS).await else {
            return;
        };
        let (applied_index, is_all) = (view.applied_index(), batch.is_all);
        // It holds a snapshot of the storage.
        drop(view);
        position = batch.through();
        if !batch.records.is_empty() {
            // Nobody may listen any more.
            let _ = batches.send(Arc::new(batch));
        }
        if is_all {
            sleep_until(next_batch).await;
            source.wait_beyond(applied_index, Instant::now() + LOOK).await;
        }
    }
}

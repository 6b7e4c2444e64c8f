//! Implements openraft's `RaftStateMachine` on top of [`StateMachine`].
//!
//! The state machine runs on a dedicated thread, because its calls block. That also serializes them, so a
//! checkpoint falls between two applies, unless the state machine can write it concurrently.
//!
//! Invariants: a response is sent only after its entry was applied; a snapshot names exactly the position
//! that it contains; a crash during an installation leaves the old state or the new one.

use super::{
    fatal::OnFatal,
    snapshot_store::{SnapshotData, SnapshotStore},
};
use crate::{
    metric_definitions as metric,
    runtime::{DedicatedThread, Runtime},
    state_machine::{
        AppliedState, Checkpoint, CommittedEntry, CommittedPayload, LogPosition, StateMachine,
        describe_position,
    },
    types::{
        Entry, LogId, LogTypes, Payload, Response, SnapshotMeta, StoredMembership, encode_membership,
        encode_stored_membership, stored_membership,
    },
};
use bytes::Bytes;
use futures::{Stream, StreamExt};
use openraft::{
    AsyncRuntime, OptionalSend, RaftSnapshotBuilder,
    storage::{EntryResponder, RaftStateMachine, Snapshot},
};
use std::{
    io,
    path::PathBuf,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Instant,
};
use tokio::sync::{OwnedMutexGuard, mpsc, oneshot, watch};

/// A snapshot as openraft hands it around.
pub type StoredSnapshot = Snapshot<crate::types::CommittedLeaderId, crate::types::Membership, SnapshotData>;

/// What openraft applies entries to.
pub struct StateMachineAdapter {
    thread: StateMachineThread,
    snapshots: SnapshotStore,
}

impl StateMachineAdapter {
    /// How many bytes of entries one call of [`StateMachine::apply`] gets (at least one entry): 4 MiB.
    pub const APPLY_LIMIT_BYTES: usize = 4 * 1024 * 1024;

    /// Creates an adapter that applies entries on `thread` and stores snapshots in `snapshots`.
    pub fn new(thread: StateMachineThread, snapshots: SnapshotStore) -> Self {
        Self { thread, snapshots }
    }

    async fn begin_checkpoint(&self) -> CheckpointSource {
        if self.thread.has_concurrent_checkpoints() {
            return CheckpointSource::Concurrent {
                thread: self.thread.clone(),
                _guard: Arc::clone(&self.thread.checkpoint_lock).lock_owned().await,
            };
        }
        let path = self.snapshots.checkpoint_path();
        let checkpoint = self
            .thread
            .run_on_state(move |state_machine| state_machine.checkpoint(path));
        CheckpointSource::Taken(checkpoint.await)
    }
}

impl RaftStateMachine<LogTypes> for StateMachineAdapter {
    type SnapshotData = SnapshotData;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        let AppliedState { position, membership } = self.thread.applied().await?;
        let membership = stored_membership(membership.as_ref()).map_err(|error| {
            io::Error::new(
                io::ErrorKind::InvalidData,
                format!("the state's membership: {error}"),
            )
        })?;
        Ok((position.map(LogId::from), membership))
    }

    async fn apply<Strm>(&mut self, mut entries: Strm) -> io::Result<()>
    where
        Strm: Stream<Item = io::Result<EntryResponder<LogTypes>>> + Unpin + OptionalSend,
    {
        let mut is_exhausted = false;
        while !is_exhausted {
            let (mut batch, mut responders, mut bytes) = (Vec::new(), Vec::new(), 0);
            while bytes < Self::APPLY_LIMIT_BYTES {
                let Some(next) = entries.next().await else {
                    is_exhausted = true;
                    break;
                };
                let (entry, responder) = next?;
                let entry = to_committed_entry(entry, responder.is_some());
                bytes += entry.payload.bytes();
                batch.push(entry);
                responders.push(responder);
            }
            let Some(last) = batch.last().map(|entry| entry.position) else {
                break;
            };
            let responses = self
                .thread
                .run_on_state(move |state_machine| apply(state_machine, batch))
                .await?;
            self.thread.record_applied(last);
            for (responder, response) in responders.into_iter().zip(responses) {
                if let Some(responder) = responder {
                    responder.send(Response(response));
                }
            }
        }
        Ok(())
    }

    async fn try_create_snapshot_builder(&mut self, _force: bool) -> Option<SnapshotBuilder> {
        Some(self.get_snapshot_builder().await)
    }

    /// Apply waits for this call, so it takes the checkpoint only if the builder cannot.
    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        SnapshotBuilder {
            started_at: Instant::now(),
            source: Some(self.begin_checkpoint().await),
            snapshots: self.snapshots.clone(),
        }
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, data: SnapshotData) -> io::Result<()> {
        // The transport verifies a snapshot before openraft sees it, because an error here is fatal. This
        // covers snapshots that arrive any other way.
        if !data.is_verified() {
            self.thread.verify(meta, &data).await?;
        }
        let start = Instant::now();
        let (snapshots, meta) = (self.snapshots.clone(), meta.clone());
        let snapshot = data.clone();
        let checkpoint = blocking(move || checkpoint_of(&meta, snapshots.copy_received(&snapshot)?)).await?;
        let checkpoint_copy = checkpoint.clone();
        self.thread
            .run(move |state_machine| state_machine.install(checkpoint_copy))
            .await?;
        self.thread.record_applied(checkpoint.position);
        self.thread.record_durable(Some(checkpoint.position));
        let snapshots = self.snapshots.clone();
        blocking(move || snapshots.record_linked(&checkpoint, Some(data))).await?;
        metric::snapshot_installed(start.elapsed());
        Ok(())
    }

    /// Returns even a corrupt snapshot, because apply waits for this call and openraft treats a missing
    /// snapshot as fatal. It is not sent, and [`super::snapshot_policy`] replaces it.
    async fn get_current_snapshot(&mut self) -> io::Result<Option<StoredSnapshot>> {
        let current = self.snapshots.current();
        Ok(current.map(|(meta, snapshot)| Snapshot { meta, snapshot }))
    }
}

/// Writes a checkpoint if necessary, syncs it and makes it the current snapshot.
pub struct SnapshotBuilder {
    started_at: Instant,
    source: Option<CheckpointSource>,
    snapshots: SnapshotStore,
}

enum CheckpointSource {
    /// It was taken between two applies.
    Taken(io::Result<Checkpoint>),
    /// The builder writes it while apply continues.
    Concurrent {
        thread: StateMachineThread,
        // Dropped after `thread`, so that a node that has stopped no longer has its state open.
        _guard: OwnedMutexGuard<()>,
    },
}

impl RaftSnapshotBuilder<LogTypes> for SnapshotBuilder {
    type SnapshotData = SnapshotData;

    async fn build_snapshot(&mut self) -> io::Result<StoredSnapshot> {
        let source = self.source.take();
        let source = source.ok_or_else(|| io::Error::other("a snapshot builder can be used only once"))?;
        let checkpoint = source.into_checkpoint(&self.snapshots).await?;
        let snapshots = self.snapshots.clone();
        let (meta, snapshot) = blocking(move || snapshots.record(&checkpoint)).await?;
        metric::snapshot_taken(self.started_at.elapsed());
        Ok(Snapshot { meta, snapshot })
    }
}

impl CheckpointSource {
    async fn into_checkpoint(self, snapshots: &SnapshotStore) -> io::Result<Checkpoint> {
        match self {
            Self::Taken(checkpoint) => checkpoint,
            Self::Concurrent { ref thread, .. } => {
                thread.flush_and_checkpoint(snapshots.checkpoint_path()).await
            }
        }
    }
}

pub(super) fn to_committed_entry(entry: Entry, has_responder: bool) -> CommittedEntry {
    let payload = match entry.payload {
        Payload::Blank => CommittedPayload::Blank,
        Payload::Normal(proposal) => CommittedPayload::Proposal(proposal.0),
        Payload::Membership(membership) => CommittedPayload::Membership(encode_membership(&membership)),
    };
    CommittedEntry {
        position: entry.log_id.into(),
        payload,
        answered: has_responder,
    }
}

impl CommittedPayload {
    fn bytes(&self) -> usize {
        match self {
            Self::Blank => 1,
            Self::Proposal(bytes) | Self::Membership(bytes) => bytes.len().max(1),
        }
    }
}

/// Describes a snapshot's directory as a [`Checkpoint`].
fn checkpoint_of(meta: &SnapshotMeta, directory: PathBuf) -> io::Result<Checkpoint> {
    let position = meta
        .last_log_id
        .map(LogPosition::from)
        .ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, "the snapshot has no log position"))?;
    let mut size_bytes = 0;
    for file in std::fs::read_dir(&directory)? {
        size_bytes += file?.metadata()?.len();
    }
    Ok(Checkpoint {
        directory,
        position,
        membership: encode_stored_membership(&meta.last_membership),
        size_bytes,
    })
}

fn apply(state_machine: &dyn StateMachine, entries: Vec<CommittedEntry>) -> io::Result<Vec<Bytes>> {
    let count = entries.len();
    let start = Instant::now();
    let responses = state_machine.apply(entries)?;
    metric::applied(count, start.elapsed());
    if responses.len() != count {
        return Err(io::Error::other(format!(
            "{count} entries were applied with {} responses",
            responses.len()
        )));
    }
    Ok(responses)
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> io::Result<T> + Send + 'static) -> io::Result<T> {
    Runtime::spawn_blocking(work).await?
}

/// The thread that calls the state machine, one call at a time. Clones share it; it ends when the
/// last one is dropped.
#[derive(Clone)]
pub struct StateMachineThread {
    calls: Arc<Calls>,
    state_machine: Arc<dyn StateMachine>,
    on_fatal: OnFatal,
    /// Set after a failed flush. The disk's content is then unknown, and all further calls fail.
    has_failed: Arc<AtomicBool>,
    /// The first corruption that was found in the state.
    damage: Arc<OnceLock<String>>,
    /// See [`Self::applied_index`].
    applied: watch::Sender<Option<u64>>,
    /// The number of log entries that are known to be durable in the state.
    durable: Arc<AtomicU64>,
    /// Serializes flushes.
    flush_lock: Arc<tokio::sync::Mutex<()>>,
    /// Held while a checkpoint is written concurrently with apply.
    checkpoint_lock: Arc<tokio::sync::Mutex<()>>,
    /// Serializes verifications.
    verify_lock: Arc<tokio::sync::Mutex<()>>,
}

type Call = Box<dyn FnOnce(&dyn StateMachine) + Send>;

struct Calls {
    // Dropped first, which makes the thread exit.
    sender: mpsc::Sender<Call>,
    _thread: DedicatedThread,
}

impl StateMachineThread {
    /// The queue's capacity. There are few callers and each waits for its result, so it never fills.
    const QUEUE_CAPACITY: usize = 64;

    /// Starts the thread. `on_fatal` is called if the state cannot be flushed.
    ///
    /// # Errors
    /// The thread cannot be created, or as [`StateMachine::applied`].
    pub fn start(state_machine: Arc<dyn StateMachine>, on_fatal: OnFatal) -> io::Result<Self> {
        let applied = state_machine.applied()?.position.map(|position| position.index);
        let (sender, mut calls) = mpsc::channel::<Call>(Self::QUEUE_CAPACITY);
        let call_target = Arc::clone(&state_machine);
        let thread = Runtime::spawn_thread("raft-state", async move {
            while let Some(call) = calls.recv().await {
                call(&*call_target);
            }
        })?;
        Ok(Self {
            calls: Arc::new(Calls {
                sender,
                _thread: thread,
            }),
            state_machine,
            on_fatal,
            has_failed: Arc::default(),
            damage: Arc::default(),
            applied: watch::Sender::new(applied),
            durable: Arc::default(),
            flush_lock: Arc::default(),
            checkpoint_lock: Arc::default(),
            verify_lock: Arc::default(),
        })
    }

    /// Verifies a snapshot and marks it as verified, concurrently with apply. Only one verification runs at a
    /// time, because it reads the whole snapshot and a sender retries soon after a lost connection. Dropping
    /// the future cancels it.
    ///
    /// # Errors
    /// As [`StateMachine::verify`].
    pub async fn verify(&self, meta: &SnapshotMeta, data: &SnapshotData) -> io::Result<()> {
        let guard = Arc::clone(&self.verify_lock).lock_owned().await;
        let (state_machine, meta, snapshot) = (Arc::clone(&self.state_machine), meta.clone(), data.clone());
        let caller = Arc::new(());
        let weak_caller = Arc::downgrade(&caller);
        let verification = blocking(move || {
            let _guard = guard;
            let checkpoint = checkpoint_of(&meta, snapshot.directory().to_owned())?;
            state_machine.verify(&checkpoint, &|| weak_caller.strong_count() > 0)?;
            snapshot.mark_verified();
            Ok(())
        });
        let verify_result = verification.await;
        drop(caller);
        verify_result
    }

    /// The corruption that an apply or a checkpoint found, if any. Such an error stops openraft, which does
    /// not distinguish it from others.
    pub fn corruption(&self) -> Option<String> {
        self.damage.get().cloned()
    }

    /// The position and membership that the state has applied.
    ///
    /// # Errors
    /// As [`StateMachine::applied`].
    pub async fn applied(&self) -> io::Result<AppliedState> {
        self.run(|state_machine| state_machine.applied()).await
    }

    /// Subscribes to the index of the last applied entry.
    pub fn applied_index(&self) -> watch::Receiver<Option<u64>> {
        self.applied.subscribe()
    }

    fn record_applied(&self, position: LogPosition) {
        self.applied.send_replace(Some(position.index));
    }

    /// Makes everything applied so far durable, and returns the position that is now on the disk. Applies go
    /// on meanwhile.
    ///
    /// # Errors
    /// A failed flush is fatal and never tried again: every later call fails too.
    pub async fn flush(&self) -> io::Result<Option<LogPosition>> {
        let guard = Arc::clone(&self.flush_lock).lock_owned().await;
        let (state_machine, has_failed) = (Arc::clone(&self.state_machine), Arc::clone(&self.has_failed));
        let on_fatal = self.on_fatal.clone();
        let flush = blocking(move || {
            let _guard = guard;
            if has_failed.load(Ordering::Acquire) {
                return Err(disk_failed());
            }
            state_machine.flush().inspect_err(|error| {
                has_failed.store(true, Ordering::Release);
                if error.kind() == io::ErrorKind::NotFound {
                    return; // directory removed: this node is stopping, but the process may run others
                }
                on_fatal.call(&format!("the state could not be made durable: {error}"));
            })
        });
        let position = flush.await?;
        self.record_durable(position);
        Ok(position)
    }

    /// See [`StateMachine::has_concurrent_checkpoints`].
    pub(super) fn has_concurrent_checkpoints(&self) -> bool {
        self.state_machine.has_concurrent_checkpoints()
    }

    /// See [`StateMachine::obsolete_bytes`].
    pub(super) fn obsolete_bytes(&self) -> u64 {
        self.state_machine.obsolete_bytes()
    }

    /// Writes a checkpoint of at least everything applied so far, while apply continues.
    async fn flush_and_checkpoint(&self, directory: PathBuf) -> io::Result<Checkpoint> {
        self.flush().await?;
        let state_machine = Arc::clone(&self.state_machine);
        let checkpoint = blocking(move || state_machine.checkpoint_flushed(directory)).await;
        checkpoint.inspect_err(|error| self.record_corruption(error))
    }

    fn record_durable(&self, position: Option<LogPosition>) {
        let entries = position.map_or(0, |position| position.index + 1);
        self.durable.fetch_max(entries, Ordering::AcqRel);
    }

    /// Flushes the state at shutdown, so that the next start replays less. A failure is only logged. It first
    /// waits for a checkpoint in progress, which has the state open.
    pub async fn write_out_before_the_end(&self) {
        drop(self.checkpoint_lock.lock().await);
        let state_machine = Arc::clone(&self.state_machine);
        if let Err(error) = blocking(move || state_machine.flush()).await {
            tracing::warn!(%error, "failed to flush the state at shutdown; the next start will take longer");
        }
    }

    /// Makes the state durable up to `index`, so that the log can be purged up to there. If it already is,
    /// this returns immediately even during another flush, because openraft's main loop waits for it.
    ///
    /// # Errors
    /// As [`Self::flush`], or the state has not reached `index`. The log must then not be purged.
    pub async fn flush_to(&self, index: u64) -> io::Result<()> {
        if self.durable.load(Ordering::Acquire) > index {
            return Ok(());
        }
        let durable = self.flush().await?;
        if durable.is_none_or(|durable| durable.index < index) {
            return Err(io::Error::other(format!(
                "the log cannot be purged up to index {index}, because the state on disk ends at {}",
                describe_position(durable)
            )));
        }
        Ok(())
    }

    /// Like [`Self::run`], and records any corruption that the call finds.
    async fn run_on_state<T: Send + 'static>(
        &self,
        call: impl FnOnce(&dyn StateMachine) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        self.run(call)
            .await
            .inspect_err(|error| self.record_corruption(error))
    }

    fn record_corruption(&self, error: &io::Error) {
        if error.kind() == io::ErrorKind::InvalidData {
            // Only the first error is recorded.
            let _ = self.damage.set(error.to_string());
        }
    }

    async fn run<T: Send + 'static>(
        &self,
        call: impl FnOnce(&dyn StateMachine) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        if self.has_failed.load(Ordering::Acquire) {
            return Err(disk_failed());
        }
        let stopped_error = || io::Error::other("the state machine's thread has stopped");
        let (reply, response) = oneshot::channel();
        let call: Call = Box::new(move |state_machine| {
            // The caller may be gone; the call is done anyway.
            let _ = reply.send(call(state_machine));
        });
        self.calls.sender.try_send(call).map_err(|_| stopped_error())?;
        response.await.map_err(|_| stopped_error())?
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `corruption`")]
    pub fn damage(&self) -> Option<String> {
        self.corruption()
    }
}

fn disk_failed() -> io::Error {
    io::Error::other("an earlier flush of the state failed, and is not retried")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::lone::State;
    use std::time::Duration;

    #[tokio::test(flavor = "multi_thread")]
    async fn canceled_verifications_stop_and_do_not_pile_up() {
        let folder = tempfile::tempdir().unwrap();
        let state = Arc::new(State::default());
        let thread = StateMachineThread::start(Arc::clone(&state) as _, OnFatal::new(|_| {})).unwrap();
        let data = SnapshotStore::open(folder.path()).unwrap().incoming().unwrap();
        let meta = SnapshotMeta {
            last_log_id: Some(LogId::new_term_index(1, 1)),
            last_membership: StoredMembership::default(),
        };
        for round in 1..=3 {
            // This verification runs until it is canceled.
            let abandoned = thread.verify(&meta, &data);
            tokio::select! {
                ended = abandoned => panic!("it ended: {ended:?}"),
                () = state.wait_for_verifications(round) => {}
            }
        }
        while state.running_verifications.load(Ordering::SeqCst) > 0 {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        assert_eq!(state.most_verifying.load(Ordering::SeqCst), 1);
        assert!(!data.is_verified());
    }
}

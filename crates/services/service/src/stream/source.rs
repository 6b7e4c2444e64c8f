//! Reads and decrypts audit entries from this node's state.

use super::{batch::Batch, numbering::EventNumbering};
use crate::operations::{OperationError, StreamKind};
use conclave_audit::CommitmentCache;
use conclave_cluster::{
    node::{Cluster, Freshness},
    state::{AuditFilter, StateView},
};
use conclave_process::telemetry::in_current_span;
use conclave_seal::{Keyring, Sealer};
use std::{sync::Arc, time::Duration};
use tokio::{
    sync::Semaphore,
    time::{Instant, timeout_at},
};

/// The source of audit entries. Clones share the concurrency limit.
#[derive(Clone)]
pub(super) struct EntrySource {
    cluster: Cluster,
    sealer: Arc<Sealer>,
    /// Limits catch-up reads, which share blocking threads with the state machine.
    readings: Arc<Semaphore>,
    commitments: CommitmentCache,
}

/// Where a stream starts.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum StreamStart {
    /// With the next new entry.
    Now,
    /// After the event with this ID. 0: with the first entry.
    After(u64),
    /// With the first entry at or after this time, in milliseconds since 1970.
    Since(u64),
}

/// The maximum number of concurrent catch-up reads. Further ones wait.
const CATCH_UP_READS_MAX: usize = 4;
/// How long a stream waits for such a read before it is closed.
const TIMEOUT: Duration = Duration::from_secs(10);

impl EntrySource {
    pub(super) fn new(cluster: Cluster, sealer: Arc<Sealer>) -> Self {
        Self {
            cluster,
            sealer,
            readings: Arc::new(Semaphore::new(CATCH_UP_READS_MAX)),
            commitments: CommitmentCache::default(),
        }
    }

    /// The current state.
    pub(super) fn view(&self) -> Arc<StateView> {
        self.cluster.view()
    }

    /// Waits until everything that is committed is applied. `None` without a quorum.
    pub(super) async fn read_barrier(&self, deadline: Instant) -> Option<Freshness> {
        self.cluster.read_barrier(deadline).await.ok()
    }

    /// Waits until an index after `applied_index` is applied.
    pub(super) async fn wait_beyond(&self, applied_index: Option<u64>, deadline: Instant) {
        let next = applied_index.map_or(0, |index| index + 1);
        self.cluster.wait_applied(next, deadline).await;
    }

    /// The number of entries before a stream's start.
    pub(super) fn position(&self, start: StreamStart) -> Result<u64, OperationError> {
        position(&self.view(), start)
    }

    /// Whether no entry between `start` and `until_ms` exists or ever will. State time is monotonic.
    pub(super) fn is_over(&self, start: StreamStart, until_ms: u64) -> Result<bool, OperationError> {
        let view = self.view();
        let is_past = view.time_ms() >= until_ms;
        Ok(is_past && position(&view, start)? >= position(&view, StreamStart::Since(until_ms))?)
    }

    /// Reads the entries after a position, for a lagging stream.
    pub(super) async fn catch_up(
        &self,
        after: u64,
        limit: usize,
        kind: StreamKind,
    ) -> Result<Batch, OperationError> {
        let permit = timeout_at(Instant::now() + TIMEOUT, self.readings.acquire())
            .await
            .map_err(|_| OperationError::Overloaded)?
            .map_err(|_| OperationError::Stopping)?;
        let batch = self.read(&self.view(), after, limit, kind).await;
        drop(permit);
        batch
    }

    /// Reads the entries after a position from the given state.
    pub(super) async fn read(
        &self,
        view: &Arc<StateView>,
        after: u64,
        limit: usize,
        kind: StreamKind,
    ) -> Result<Batch, OperationError> {
        let keyring = self.sealer.keyring()?;
        let batch = self.decrypt_batch(view, &keyring, after, limit, kind).await?;
        if batch.key_term <= keyring.key_term() {
            return Ok(batch);
        }
        // Another node added a data key that this one has not loaded yet.
        let index = view.applied_index().unwrap_or(0);
        let deadline = Instant::now() + TIMEOUT;
        let keyring = self.sealer.keyring_as_of(index, deadline).await?;
        self.decrypt_batch(view, &keyring, after, limit, kind).await
    }

    async fn decrypt_batch(
        &self,
        view: &Arc<StateView>,
        keyring: &Arc<Keyring>,
        after: u64,
        limit: usize,
        kind: StreamKind,
    ) -> Result<Batch, OperationError> {
        let (view, keyring, commitments) = (view.clone(), keyring.clone(), self.commitments.clone());
        let read = move || Batch::read(&view, (&keyring, &commitments), after, limit, kind);
        let read = tokio::task::spawn_blocking(in_current_span(read)).await;
        let read = read.map_err(|_| OperationError::Damaged("the query was interrupted".to_owned()))?;
        Ok(read?)
    }
}

/// The number of entries before a stream's start.
fn position(view: &StateView, start: StreamStart) -> Result<u64, OperationError> {
    let tree = view.audit_tree()?;
    let (newest, numbering) = (tree.size(), EventNumbering::from_state(view)?);
    match start {
        StreamStart::Now => Ok(newest),
        StreamStart::After(number) if numbering.position_of(number) > newest => {
            Err(OperationError::Invalid(format!(
                "after: the last event has the number {}, so this position may be from another cluster",
                numbering.event_id(newest)
            )))
        }
        #[cfg(feature = "planted-faults")]
        StreamStart::After(1..) if conclave_raft::planted::is_planted("forgetful-streams") => Ok(newest),
        StreamStart::After(number) => Ok(numbering.position_of(number)),
        StreamStart::Since(since_ms) => {
            let filter = AuditFilter {
                since_ms: Some(since_ms),
                ..AuditFilter::default()
            };
            match view.audit(&filter, None, 1, false)?.records.first() {
                // An entry older than the Merkle tree has no ID, so start at the first leaf.
                Some((first, _)) => Ok(tree.leaf_of(*first)?.unwrap_or(0)),
                None => Ok(newest),
            }
        }
    }
}

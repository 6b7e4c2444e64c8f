//! Reads records from this node's state, and opens them.

use super::{batch::Batch, numbering::Numbering};
use crate::operations::OperationError;
use conclave_audit::Commitments;
use conclave_cluster::{
    node::Cluster,
    state::{AuditFilter, StateView},
};
use conclave_process::telemetry::in_current_span;
use conclave_seal::{Keyring, Sealer};
use std::{sync::Arc, time::Duration};
use tokio::{
    sync::Semaphore,
    time::{Instant, timeout_at},
};

/// Where records come from. Clones share the limit.
#[derive(Clone)]
pub(super) struct Source {
    cluster: Cluster,
    sealer: Arc<Sealer>,
    /// They use threads that the core uses as well.
    readings: Arc<Semaphore>,
    commitments: Commitments,
}

/// Where a stream begins.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Beginning {
    /// With what is recorded from now on.
    Now,
    /// After the record with this number; 0: with the first.
    After(u64),
    /// With the first record from this time on, in milliseconds since 1970.
    Since(u64),
}

/// Streams that read from the state at once, because they are behind; more wait.
const READINGS: usize = 4;
/// How long one waits for that, before it is ended.
const PATIENCE: Duration = Duration::from_secs(10);

impl Source {
    pub(super) fn new(cluster: Cluster, sealer: Arc<Sealer>) -> Self {
        Self {
            cluster,
            sealer,
            readings: Arc::new(Semaphore::new(READINGS)),
            commitments: Commitments::default(),
        }
    }

    /// The state as it is now.
    pub(super) fn view(&self) -> Arc<StateView> {
        self.cluster.view()
    }

    /// Waits until something was applied that the state did not have.
    pub(super) async fn wait_beyond(&self, applied_index: Option<u64>, deadline: Instant) {
        let next = applied_index.map_or(0, |index| index + 1);
        self.cluster.wait_applied(next, deadline).await;
    }

    /// After how many records a stream begins.
    pub(super) fn position(&self, beginning: Beginning) -> Result<u64, OperationError> {
        position(&self.view(), beginning)
    }

    /// Whether nothing that was recorded before a time follows a beginning, and nothing ever will: time never goes back.
    pub(super) fn is_over(&self, beginning: Beginning, until_ms: u64) -> Result<bool, OperationError> {
        let view = self.view();
        let is_past = view.time_ms() >= until_ms;
        Ok(is_past && position(&view, beginning)? >= position(&view, Beginning::Since(until_ms))?)
    }

    /// The records after a number, for a stream that is behind.
    pub(super) async fn catch_up(&self, after: u64, most: usize) -> Result<Batch, OperationError> {
        let permit = timeout_at(Instant::now() + PATIENCE, self.readings.acquire())
            .await
            .map_err(|_| OperationError::Overloaded)?
            .map_err(|_| OperationError::Stopping)?;
        let batch = self.read(&self.view(), after, most).await;
        drop(permit);
        batch
    }

    /// The records after a number that a state has.
    pub(super) async fn read(
        &self,
        view: &Arc<StateView>,
        after: u64,
        most: usize,
    ) -> Result<Batch, OperationError> {
        let keyring = self.sealer.keyring()?;
        let batch = self.opened(view, &keyring, after, most).await?;
        if batch.key_term <= keyring.key_term() {
            return Ok(batch);
        }
        // Another node began a term that is not known here yet.
        let index = view.applied_index().unwrap_or(0);
        let deadline = Instant::now() + PATIENCE;
        let keyring = self.sealer.keyring_as_of(index, deadline).await?;
        self.opened(view, &keyring, after, most).await
    }

    async fn opened(
        &self,
        view: &Arc<StateView>,
        keyring: &Arc<Keyring>,
        after: u64,
        most: usize,
    ) -> Result<Batch, OperationError> {
        let (view, keyring, commitments) = (view.clone(), keyring.clone(), self.commitments.clone());
        let read = move || Batch::read(&view, (&keyring, &commitments), after, most);
        let read = tokio::task::spawn_blocking(in_current_span(read)).await;
        let read = read.map_err(|_| OperationError::Damaged("the reading was interrupted".to_owned()))?;
        Ok(read?)
    }
}

/// After how many records a stream begins.
fn position(view: &StateView, beginning: Beginning) -> Result<u64, OperationError> {
    let tree = view.audit_tree()?;
    let (newest, numbering) = (tree.size(), Numbering::of(view)?);
    match beginning {
        Beginning::Now => Ok(newest),
        Beginning::After(number) if numbering.records(number) > newest => {
            Err(OperationError::Invalid(format!(
                "after: the last event has the number {}",
                numbering.number(newest)
            )))
        }
        #[cfg(feature = "planted-faults")]
        Beginning::After(1..) if conclave_raft::planted::is_planted("forgetful-streams") => Ok(newest),
        Beginning::After(number) => Ok(numbering.records(number)),
        Beginning::Since(since_ms) => {
            let filter = AuditFilter {
                since_ms: Some(since_ms),
                ..AuditFilter::default()
            };
            match view.audit(&filter, None, 1, false)?.records.first() {
                // One that is older than the tree has no number: the first follows it.
                Some((first, _)) => Ok(tree.leaf_of(*first)?.unwrap_or(0)),
                None => Ok(newest),
            }
        }
    }
}

//! The replicated record of a background job, such as its progress and the node that is working on it.
//!
//! It is stored in an unaudited lease with a fixed ID and no expiry (rule 16), so a write adds no audit entry. Each write
//! is a compare-and-swap on the lease's revision. The content is JSON, so that later versions can add fields.

use crate::operations::OperationError;
use conclave_cluster::{
    apply::SEAL_SLOTS,
    command::{Command, Grant, Operation, Outcome, Step},
    model::LeaseId,
    node::Cluster,
};
use conclave_seal::{DecryptError, Sealer};
use conclave_types::name::NamespacePath;
use futures::{FutureExt, future::BoxFuture};
use serde::{Serialize, de::DeserializeOwned};
use tokio::time::Instant;

/// One job's record. Its `id` and `kind` are stored, so they can never change.
#[derive(Clone, Copy)]
pub struct JobRecord<'a> {
    pub cluster: &'a Cluster,
    pub sealer: &'a Sealer,
    /// The variable part of the lease's ID.
    pub id: [u8; 8],
    /// The kind from which the lease's store is derived.
    pub kind: &'static str,
}

/// The next content of a record.
pub struct RecordUpdate {
    json: Vec<u8>,
    /// The revision that it replaces, if the record is stored.
    revision: Option<u64>,
}

/// Loads a record and returns its next content, or `None` to leave it unchanged.
pub type UpdateFn<'a> = dyn Fn() -> Result<Option<RecordUpdate>, OperationError> + Sync + 'a;

const ATTEMPTS_MAX: usize = 4;

impl RecordUpdate {
    /// `revision` is the one that [`JobRecord::load`] returned.
    pub fn new(content: &impl Serialize, revision: Option<u64>) -> Self {
        let json = serde_json::to_vec(content).expect("a record has only strings and numbers");
        Self { json, revision }
    }
}

impl<'a> JobRecord<'a> {
    /// The content in this node's applied state, unless it is missing or corrupt, and the revision if it is stored.
    pub fn load<T: DeserializeOwned>(self) -> Result<(Option<T>, Option<u64>), OperationError> {
        let (keyring, view) = (self.sealer.keyring()?, self.cluster.view());
        let Some(lease) = view.lease(LeaseId::unaudited(self.id), view.time_ms())? else {
            return Ok((None, None));
        };
        let content = match keyring.decrypt_lease(lease.lease.0, lease.store, &lease.content) {
            Ok(json) => serde_json::from_slice(&json).ok(),
            // This node is about to load a new data key.
            Err(DecryptError::UnknownTerm(_)) => return Err(OperationError::Changing),
            Err(_) => None,
        };
        Ok((content, Some(lease.revision)))
    }

    /// Calls `next` on the current state and stores its result, again after a conflict. Returns whether it stored one.
    pub fn update(
        self,
        next: &'a UpdateFn<'a>,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<bool, OperationError>> {
        async move {
            if self.cluster.state_machine_version() < SEAL_SLOTS {
                return Err(OperationError::NeedsUpgrade);
            }
            let mut error = OperationError::Changing;
            for _ in 0..ATTEMPTS_MAX {
                let index = self.cluster.read_barrier(deadline).await?.index;
                let keyring = self.sealer.keyring_as_of(index, deadline).await?;
                let Some(RecordUpdate { json, revision }) = next()? else {
                    return Ok(false);
                };
                let lease = LeaseId::unaudited(self.id);
                let store = keyring.lease_store(self.kind, &NamespacePath::root());
                let content = keyring.encrypt_lease(lease.0, store, &json);
                let operation = match revision {
                    Some(at_revision) => Operation::Refill {
                        lease,
                        content,
                        at_revision,
                    },
                    None => Operation::Grant(Grant {
                        lease,
                        store,
                        handle: keyring.lease_handle(store, &lease.to_string()),
                        parent: None,
                        lifetime_ms: None,
                        last_ms: None,
                        uses: None,
                        content,
                        sealed_at_index: index,
                    }),
                };
                let step = Step {
                    preconditions: Vec::new(),
                    operation,
                    audit: None,
                };
                let command = Command {
                    guards: Vec::new(),
                    steps: vec![step],
                };
                let response = self.cluster.propose(command, deadline).await?;
                match response.outcome {
                    Outcome::Done(_) => {
                        // Otherwise this node could act on the previous content.
                        self.cluster.wait_applied(response.index, deadline).await;
                        return Ok(true);
                    }
                    Outcome::Refused { refusal, .. } => error = refusal.into(),
                }
            }
            Err(error)
        }
        .boxed()
    }
}

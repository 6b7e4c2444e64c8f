//! The background job that signs each audit checkpoint with this node's key, and checks that the other nodes
//! signed the same history.
//!
//! A node signs only the roots of its own tree, never data on request. So a history that one node forged has
//! only that node's signature.

use crate::{metric_definitions as metrics, operations::OperationError};
use conclave_audit::{
    Checkpoint, CheckpointSignatures, Log, NodeKey, NodeSignatures, PlainRecord, SignError, Subject,
};
use conclave_cluster::{
    command::{Command, MetadataRead, Operation, Outcome, Step},
    model::Action,
    node::Cluster,
};
use conclave_config::Config;
use conclave_identity::Caller;
use conclave_jobs::record_success;
use conclave_seal::{Keyring, Sealer};
use std::{future::pending, path::PathBuf, sync::Arc, time::Duration};
use tokio::{
    task::spawn_blocking,
    time::{Instant, sleep},
};

const LOG_TARGET: &str = "conclave::proofs::cosigner";

/// One node's signing job.
pub struct Cosigner {
    cluster: Cluster,
    sealer: Arc<Sealer>,
    data_dir: PathBuf,
    node_name: String,
    /// This node as a caller, for the audit entry about its key.
    node_caller: Caller,
}

/// The timeout for signing, and the delay before a retry.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The delay before a retry while the audit log is full.
const PAUSE_WHILE_FULL: Duration = Duration::from_secs(600);

impl Cosigner {
    /// Creates the cosigner.
    pub fn new(cluster: Cluster, sealer: Arc<Sealer>, config: &Config) -> Arc<Self> {
        Arc::new(Self {
            cluster,
            sealer,
            data_dir: config.data_dir.clone(),
            node_name: config.node_name.clone(),
            node_caller: Caller::node_itself(&config.cluster_name, &config.node_name),
        })
    }

    /// Signs for as long as the node runs.
    pub async fn run(self: Arc<Self>) {
        let (mut roots_watch, mut seal) = (self.cluster.roots_kept(), self.sealer.status());
        // A sealed node cannot decrypt its signing key.
        while seal.wait_for(|seal| seal.sealed.is_none()).await.is_ok() {
            roots_watch.mark_unchanged();
            let sign_result = self.sign().await;
            let rest = async {
                let result = match sign_result {
                    Ok(()) => self.compare().await,
                    failure => failure,
                };
                match result {
                    Ok(()) => {
                        record_success();
                        pending().await
                    }
                    Err(error) => {
                        tracing::warn!(target: LOG_TARGET, %error, "failed to sign or compare the newest audit checkpoint; will retry");
                        // Each attempt adds an entry to the Raft log.
                        let is_full = matches!(error, OperationError::AuditFull);
                        sleep(if is_full { PAUSE_WHILE_FULL } else { TIMEOUT }).await;
                    }
                }
            };
            tokio::select! {
                changed = roots_watch.changed() => if changed.is_err() { return },
                () = rest => {}
            }
        }
    }

    /// Signs the checkpoints that this node has not signed yet, and stores the signatures.
    async fn sign(self: &Arc<Self>) -> Result<(), OperationError> {
        let deadline = Instant::now() + TIMEOUT;
        // Without the barrier, a node that was down would not find its own stored signatures.
        self.cluster.read_barrier(deadline).await?;
        let (cosigner, keyring) = (self.clone(), self.sealer.keyring()?);
        let task_result = spawn_blocking(move || cosigner.sign_newest(&keyring)).await;
        let interruption_error = |_| OperationError::Damaged("signing was interrupted".to_owned());
        let Some(command) = task_result.map_err(interruption_error)?? else {
            return Ok(());
        };
        match self.cluster.propose(command, deadline).await?.outcome {
            Outcome::Done(_) => Ok(()),
            Outcome::Refused { refusal, .. } => Err(refusal.into()),
        }
    }

    /// The command that stores new signatures, if there are any.
    fn sign_newest(&self, keyring: &Keyring) -> Result<Option<Command>, OperationError> {
        let mut sign_result = self.sign_with_key(keyring);
        if let Err(error @ SignError::Forgotten { .. }) = &sign_result {
            tracing::warn!(target: LOG_TARGET, %error, "this node was down for a long time and gets a new key for signing audit checkpoints");
            NodeKey::discard(&self.data_dir)?;
            sign_result = self.sign_with_key(keyring);
        }
        match sign_result {
            Ok(command) => Ok(command),
            Err(SignError::Unusable(error)) => Err(error.into()),
            Err(error) => {
                tracing::error!(
                    target: LOG_TARGET,
                    %error,
                    "this node signs no checkpoint because the audit log's history was changed. If that is \
                     expected, remove {}: the node then gets a new key, and that is audited",
                    self.data_dir.join(NodeKey::FILE).display()
                );
                metrics::count_audit_fork();
                Ok(None)
            }
        }
    }

    fn sign_with_key(&self, keyring: &Keyring) -> Result<Option<Command>, SignError> {
        let view = self.cluster.view();
        let log = Log::of(&view, keyring)?;
        let mut key = NodeKey::open(&self.data_dir, &log, &self.node_name, keyring)?;
        let stored_signatures = NodeSignatures::read(&view, keyring, &self.node_name)?;
        let stored_signatures = stored_signatures.filter(|signatures| signatures.key == key.verifier_key());
        let introduction = stored_signatures
            .is_none()
            .then(|| self.announce_key_step(&key, keyring));
        let mut node_signatures = stored_signatures.unwrap_or_else(|| NodeSignatures {
            key: key.verifier_key(),
            signatures: Vec::new(),
        });
        let last_entry = node_signatures.signatures.last().map(|(entry, _)| *entry);
        let newest = view.newest_roots(NodeSignatures::KEPT)?;
        let new: Vec<Checkpoint> = newest
            .into_iter()
            .rev()
            .filter(|(entry, _)| Some(*entry) > last_entry)
            .map(|(entry, roots)| Checkpoint::new(&log, entry, roots))
            .collect();
        if introduction.is_none() && new.is_empty() {
            return Ok(None);
        }
        let tree = view.audit_tree()?;
        let prove = |old_size, size| tree.prove_consistency(old_size, size);
        let signatures = key.sign(keyring, &new, tree.size(), prove)?;
        node_signatures.add(&new, &signatures);
        let put = Step {
            preconditions: Vec::new(),
            operation: node_signatures.put(&view, keyring, &self.node_name)?,
            audit: None,
        };
        Ok(Some(Command {
            guards: Vec::new(),
            steps: introduction.into_iter().chain([put]).collect(),
        }))
    }

    /// The audit entry that announces a new key. It goes into the tree that the other nodes sign.
    fn announce_key_step(&self, key: &NodeKey, keyring: &Keyring) -> Step {
        let description = format!("new audit key {}", key.verifier_key());
        let record = PlainRecord::new(&self.node_caller, &self.node_name, Subject::Other(&description));
        let operation = Operation::Look(MetadataRead::Other);
        record.step_for(
            &self.cluster,
            keyring,
            &self.node_caller,
            Action::Operate,
            operation,
        )
    }

    /// Logs an error if another node signed a different history at the newest checkpoint.
    async fn compare(&self) -> Result<(), OperationError> {
        let view = self.cluster.view();
        let newest = view.newest_roots(1)?.pop();
        let Some((entry, roots)) = newest else {
            return Ok(());
        };
        let keyring = self.sealer.keyring()?;
        let checkpoint = Checkpoint::new(&Log::of(&view, &keyring)?, entry, roots);
        let deadline = Instant::now() + TIMEOUT;
        let signatures =
            CheckpointSignatures::collect(&self.cluster, &keyring, &checkpoint, deadline).await?;
        for node in signatures.contradicted_by {
            tracing::error!(
                target: LOG_TARGET,
                node,
                entry,
                "another node signed a different audit history than this node has"
            );
            metrics::count_audit_fork();
        }
        Ok(())
    }
}

//! The background job that destroys the data of removed mounts and namespaces after their recovery period.
//!
//! It is not urgent, so the leader works in small batches with pauses. If the leader is sealed, other nodes
//! do it a day later.

use super::{
    Engine, Mount, Mounts, Namespace,
    removed::{RECOVERY_PERIOD, REMOVED_PREFIX, RemovalRecord, RemovedItem},
};
use conclave_catalog::registry::{Draft, DraftStep};
use conclave_cluster::{
    command::{Operation, SecretRef},
    model::{Action, NameHmac, NameKey, SecretSettings},
};
use conclave_jobs::{JobOwner, JobRunner, record_success};
use conclave_operations::operations::{
    Caller, OperationError,
    sweep::{BATCH_PAUSE, CLEAN_UP_TIMING, COMMAND_TIMEOUT},
};
use conclave_types::{
    grants::Grants,
    name::{NamespacePath, StorePath},
};
use futures::future::BoxFuture;
use std::{
    sync::{Arc, Weak},
    time::Duration,
};
use tokio::time::{Instant, sleep};

const LOG_TARGET: &str = "conclave::mounts::sweep";

/// The number of removed mounts and namespaces that are read together.
const SCAN_PAGE_SIZE: usize = 64;
/// The number of secrets that one command destroys.
const BATCH_SIZE: usize = 32;
/// The subject of the audit entries.
const AUDIT_SUBJECT: &str = "what was stored in a removed mount or namespace";
/// The directories of uncached records that belong to a namespace and not to one of its mounts.
const NAMESPACE_PREFIXES: [&str; 1] = ["identity"];

impl JobOwner for Mounts {
    fn is_unsealed(&self) -> bool {
        self.sealer.is_unsealed()
    }

    fn is_leader(&self) -> bool {
        self.sealer.is_leader()
    }
}

/// Runs the job while this node is unsealed, until [`Mounts`] is dropped.
pub async fn sweep(mounts: Weak<Mounts>, cluster_name: String, node_name: String) {
    let caller = Caller {
        grants: Arc::new(Grants::all()),
        ..Caller::node_itself(&cluster_name, &node_name)
    };
    let mut runner = JobRunner::new(mounts, CLEAN_UP_TIMING);
    while let Some(run) = runner.next_run().await {
        match run.owner.destroy_due(&caller, RECOVERY_PERIOD + run.delay).await {
            Ok(()) => record_success(),
            Err(error) => {
                tracing::warn!(target: LOG_TARGET, %error, "failed to destroy the data of removed mounts; will retry")
            }
        }
    }
}

impl Mounts {
    /// Destroys the data of all mounts and namespaces that were removed at least `restorable` ago.
    pub async fn destroy_due(&self, caller: &Caller, restorable: Duration) -> Result<(), OperationError> {
        self.destroy_due_boxed(caller, restorable).await
    }

    fn destroy_due_boxed<'a>(
        &'a self,
        caller: &'a Caller,
        restorable: Duration,
    ) -> BoxFuture<'a, Result<(), OperationError>> {
        Box::pin(async move {
            let root = NamespacePath::root();
            let now_ms = self.cluster.read_barrier(command_deadline()).await?.now_ms();
            let founded_ms = self.cluster.view().last_restored_ms()?;
            let (mut after, mut last_error) = (None::<String>, None);
            loop {
                let is_due = move |id: &str, removal: Arc<RemovalRecord>| {
                    let until_ms = removal.restorable_until_ms(restorable, founded_ms)?;
                    (until_ms <= now_ms).then(|| (id.to_owned(), removal))
                };
                let registry = self.operations.registry();
                let page = registry
                    .page(
                        &root,
                        REMOVED_PREFIX,
                        after.as_deref(),
                        SCAN_PAGE_SIZE,
                        is_due,
                        command_deadline(),
                    )
                    .await?;
                for (id, removal) in page.picked {
                    // One failure must not block the others.
                    if let Err(error) = self.destroy(caller, &id, &removal).await {
                        last_error = Some(error);
                    }
                    after = Some(id);
                }
                if !page.has_more {
                    return last_error.map_or(Ok(()), Err);
                }
            }
        })
    }

    async fn destroy(
        &self,
        caller: &Caller,
        id: &str,
        removal: &RemovalRecord,
    ) -> Result<(), OperationError> {
        if !self.mark_final(caller, id, removal).await? {
            return Ok(());
        }
        self.retain_paths(caller, removal).await?;
        self.destroy_stored(caller, removal).await?;
        let root = NamespacePath::root();
        let forget = self.operations.change_record::<RemovalRecord>(
            caller,
            &root,
            id,
            &|_| Ok(None),
            command_deadline(),
        );
        forget.await
    }

    /// Marks a removal as final. Returns false if its object was restored. If it was restored and removed
    /// again, the record has the same name but a new recovery period.
    async fn mark_final(
        &self,
        caller: &Caller,
        id: &str,
        removal: &RemovalRecord,
    ) -> Result<bool, OperationError> {
        let root = NamespacePath::root();
        let mark_final = |draft: &mut Draft<'_>| {
            let stored_removal = draft.get::<RemovalRecord>(&root, id)?;
            if stored_removal.is_none_or(|stored_removal| stored_removal.removed_ms != removal.removed_ms) {
                return Ok(false);
            }
            let final_removal = RemovalRecord {
                is_doomed: true,
                ..removal.clone()
            };
            draft.put(&root, id, &final_removal)?;
            Ok(true)
        };
        self.operations
            .change_records(caller, AUDIT_SUBJECT, mark_final, command_deadline())
            .await
    }

    async fn destroy_stored(&self, caller: &Caller, removal: &RemovalRecord) -> Result<(), OperationError> {
        let home = NamespacePath::new(removal.home.as_str());
        let home = home.map_err(|error| OperationError::Damaged(error.to_string()))?;
        let uuid = match &removal.what {
            RemovedItem::Mount { mount, .. } => {
                if let Some(others) = self.others.get().filter(|_| mount.engine.is_login()) {
                    others(caller.clone(), home.clone(), mount.accessor.clone()).await?;
                }
                return self.destroy_mount(caller, &home, mount).await;
            }
            RemovedItem::Namespace { uuid, .. } => uuid,
        };
        let records = self
            .operations
            .registry()
            .records(&home, command_deadline())
            .await?;
        for path in records.names::<Mount>() {
            if let Some(mount) = records.get::<Mount>(&path)? {
                self.destroy_mount(caller, &home, &mount).await?;
            }
        }
        for prefix in NAMESPACE_PREFIXES {
            self.delete_records(caller, &home, Some(prefix)).await?;
        }
        let namespace = Namespace {
            uuid: uuid.clone(),
            ..Namespace::root()
        };
        let tokens = Mount::new_built_in(Engine::Token, &namespace);
        self.delete_records(caller, &home, Some(&tokens.accessor)).await?;
        self.delete_records(caller, &home, None).await
    }

    async fn destroy_mount(
        &self,
        caller: &Caller,
        home: &NamespacePath,
        mount: &Mount,
    ) -> Result<(), OperationError> {
        // Only a node that knows the engine knows everything that it stored.
        mount.check_supported()?;
        if let Engine::Registered(engine_type) = mount.engine
            && let Some(clean_up) = engine_type.clean_up
        {
            clean_up(&self.operations, caller, home, mount).await?;
        }
        self.destroy_secrets(caller, &mount.store_in(home)).await?;
        if mount.engine == Engine::Cert {
            self.delete_handshake_certificates(caller, home, &mount.accessor, AUDIT_SUBJECT)
                .await?;
        }
        self.delete_records(caller, home, Some(&mount.accessor)).await
    }

    /// Deletes the records in a directory or, without one, all of the namespace's records that nodes cache.
    async fn delete_records(
        &self,
        caller: &Caller,
        home: &NamespacePath,
        prefix: Option<&str>,
    ) -> Result<(), OperationError> {
        let mut after = None;
        loop {
            let sweep = |draft: &mut Draft<'_>| Ok(draft.sweep(home, prefix, after)?);
            after = self
                .operations
                .change_records(caller, AUDIT_SUBJECT, sweep, command_deadline())
                .await?;
            if after.is_none() {
                return Ok(());
            }
            sleep(BATCH_PAUSE).await;
        }
    }

    /// Destroys all secrets of a store.
    async fn destroy_secrets(&self, caller: &Caller, store: &StorePath) -> Result<(), OperationError> {
        // Other APIs use the default mount's store too, so it is never destroyed, whatever the record says.
        if *store == StorePath::setec() {
            tracing::error!(target: LOG_TARGET, "skipped destroying the default mount's secrets: they are never destroyed with a mount");
            return Ok(());
        }
        let NameKey { namespace, store, .. } = self.sealer.keyring()?.store_name_key(store);
        let mut after = None;
        loop {
            let page = self
                .cluster
                .view()
                .list_name_keys_after(namespace, store, &[], after, BATCH_SIZE)?;
            let Some((last, _)) = page.last() else {
                return Ok(());
            };
            after = Some(*last);
            let occupied_names = page.iter().filter(|(_, record)| record.secret.is_some());
            let occupied_names: Vec<NameHmac> = occupied_names.map(|(name, _)| *name).collect();
            if occupied_names.is_empty() {
                // Many name keys may hold only tombstones.
                tokio::task::yield_now().await;
                continue;
            }
            let destroy = |draft: &mut Draft<'_>| {
                let view = self.cluster.view();
                for name in &occupied_names {
                    let name_key = NameKey {
                        namespace,
                        store,
                        name: *name,
                    };
                    // Another node may be destroying the same secret.
                    let Some(secret) = view.secret_at(&name_key)? else {
                        continue;
                    };
                    let secret_ref = SecretRef::At(name_key);
                    let step = |action, operation| DraftStep {
                        action,
                        what: AUDIT_SUBJECT.to_owned(),
                        operation,
                        preconditions: Vec::new(),
                    };
                    // Protection prevents only individual deletion. The user was allowed to remove the whole
                    // mount, and had a week to undo that.
                    let settings = view.secret(&secret)?.map(|record| record.settings);
                    if let Some(settings) = settings.filter(|settings| settings.protected) {
                        let settings = SecretSettings {
                            protected: false,
                            ..settings
                        };
                        let unprotect = Operation::Configure {
                            at: secret_ref,
                            metadata: None,
                            settings: Some(settings),
                        };
                        draft.add_step(step(Action::Configure, unprotect));
                    }
                    let deletion = Operation::Delete {
                        at: secret_ref,
                        recoverable_ms: None,
                    };
                    draft.add_step(step(Action::Delete, deletion));
                }
                Ok(())
            };
            self.operations
                .change_records(caller, AUDIT_SUBJECT, destroy, command_deadline())
                .await?;
            sleep(BATCH_PAUSE).await;
        }
    }
}

fn command_deadline() -> Instant {
    Instant::now() + COMMAND_TIMEOUT
}

//! Lists and restores deleted namespaces.
//!
//! A namespace's storage path contains its path, and every ciphertext and grant is bound to that. So it returns only to the
//! same path. No credential returns with it: it gets a new anchor, and its auth methods become disabled mounts.

use super::{
    Engine, Metadata, Mount, Mounts, Namespace, NamespaceRecord, RECOVERY_PERIOD,
    drafts::{invalid, mount_table},
    ids::NamespaceId,
    removed::{REMOVED_PREFIX, RemovalRecord, RemovedItem, record_name},
};
use conclave_catalog::registry::Draft;
use conclave_cluster::{apply::CLUSTER_SETTINGS, model::LeaseId};
use conclave_leases::{LeaseContent, Token};
use conclave_operations::operations::{Caller, OperationError};
use conclave_types::{
    name::{NameError, NamespacePath},
    reason::Reason,
};
use futures::{FutureExt, future::BoxFuture};
use std::cmp::Reverse;
use tokio::time::Instant;

/// The most tokens that one command revokes.
const REVOCATIONS_MAX: usize = 256;

/// A deleted namespace that can be restored.
pub struct RestorableNamespace {
    pub id: String,
    /// Its path from the root namespace.
    pub path: String,
    /// State time in milliseconds when it was deleted.
    pub removed_ms: u64,
    /// State time in milliseconds until which it can be restored.
    pub until_ms: u64,
    /// The paths and accessors of the mounts that it had at its deletion.
    pub mounts: Vec<(String, String)>,
    /// Those of the mounts that were disabled earlier, and can be restored after it.
    pub disabled_mounts: Vec<(String, String)>,
    /// False if its deletion lost its custom metadata.
    pub has_metadata: bool,
    home: NamespacePath,
    record: NamespaceRecord,
}

impl Mounts {
    /// Lists the restorable namespaces, newest first: all, or those with one ID or path. Requires `operate`, and is audited.
    pub fn restorable_namespaces<'a>(
        &'a self,
        caller: &'a Caller,
        id_or_path: Option<&'a str>,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<Vec<RestorableNamespace>, OperationError>> {
        async move {
            let operations = &self.operations;
            operations
                .look_at_records(caller, "removed namespaces", deadline)
                .await?;
            let founded_ms = self.cluster.view().last_restored_ms()?;
            let mut removals = self.all_in::<RemovalRecord>(REMOVED_PREFIX, deadline).await?;
            removals.retain(|removal| !removal.is_doomed);
            removals.sort_unstable_by_key(|removal| Reverse(removal.removed_ms));
            let mut namespaces = Vec::new();
            for removal in &removals {
                let Some(mut namespace) = RestorableNamespace::from_removal(removal, founded_ms)? else {
                    continue;
                };
                if id_or_path.is_some_and(|name| name != namespace.id && name != namespace.path) {
                    continue;
                }
                let records = operations.registry().records(&namespace.home, deadline).await?;
                for (path, mount) in records.all::<Mount>() {
                    let mount = mount?;
                    if !is_built_in(&mount) {
                        namespace.mounts.push((path.to_owned(), mount.accessor.clone()));
                    }
                }
                for other in removals.iter().filter(|other| other.home == removal.home) {
                    if let RemovedItem::Mount { path, mount } = &other.what {
                        namespace
                            .disabled_mounts
                            .push((path.clone(), mount.accessor.clone()));
                    }
                }
                namespace.mounts.sort_unstable();
                namespaces.push(namespace);
                if namespaces.len() == Self::LISTED_MAX {
                    break;
                }
            }
            Ok(namespaces)
        }
        .boxed()
    }

    /// Restores a namespace below the one that has its parent's path now. Its secrets engines return as by [`Self::restore`].
    /// Its auth methods are disabled, because their passwords and roles would admit users again.
    ///
    /// # Errors
    /// `NotFound`: it can no longer be restored. `Invalid` or `Rejected`: its parent is missing, or its path is in use.
    pub fn restore_namespace<'a>(
        &'a self,
        caller: &'a Caller,
        restorable: &'a RestorableNamespace,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<(), OperationError>> {
        async move {
            // An older node would keep the former anchor in its cached mount table.
            self.operations
                .wait_briefly_for_version(CLUSTER_SETTINGS, deadline)
                .await?;
            let subject = format!("namespace restore {}", restorable.path);
            self.revoke_surviving_tokens(caller, &subject, restorable, deadline)
                .await?;
            let now_ms = self.cluster.read_barrier(deadline).await?.now_ms();
            let change = |draft: &mut Draft<'_>| self.draft_restore(draft, restorable, now_ms);
            self.operations
                .change_records(caller, &subject, change, deadline)
                .await
        }
        .boxed()
    }

    fn draft_restore(
        &self,
        draft: &mut Draft<'_>,
        restorable: &RestorableNamespace,
        now_ms: u64,
    ) -> Result<(), OperationError> {
        restorable.require_deleted(draft)?;
        let (root, path, id) = (NamespacePath::root(), &restorable.path, &restorable.id);
        let (parent_path, name) = path.rsplit_once('/').unwrap_or(("", path));
        let parent = self.namespace_in(draft, parent_path)?.ok_or_else(|| {
            invalid(format!(
                "the parent namespace {parent_path} does not exist; restore or create it first"
            ))
        })?;
        let table = mount_table(draft, &parent)?;
        if table.namespace(name).is_some() {
            let reason = format!(
                "another namespace is at {path}, and a namespace can return only to its own path. Delete that one, which can \
                 be undone too, and restore {id}. Or copy secrets into it: take a backup, and use `conclave backup recover`"
            );
            return Err(OperationError::Rejected(Reason::AlreadyInUse, reason));
        }
        table.check_namespace_allowed(&parent, name)?;
        if draft.get::<NamespaceId>(&root, id)?.is_some() {
            return Err(invalid(format!("another namespace has the ID {id}")));
        }
        let mut record = restorable.record.clone();
        let namespace = parent.child(name, &record);
        let mut namespace = namespace.map_err(|error| OperationError::Damaged(error.to_string()))?;
        record.anchor = Some(self.grant_anchor(draft, &namespace, parent.anchor)?);
        namespace.anchor = record.anchor;
        draft.put(&parent.home, name, &record)?;
        draft.summarize::<NamespaceRecord>(&parent.home, name, "restored".to_owned())?;
        draft.put(
            &root,
            id,
            &NamespaceId {
                path: namespace.path.clone(),
            },
        )?;
        for located_mount in mount_table(draft, &namespace)?.mounts() {
            let mount = &located_mount.mount;
            if is_built_in(mount) {
                continue;
            } else if mount.engine.is_login() {
                self.draft_disable(draft, located_mount, now_ms)?;
            } else {
                self.mount_again(draft, &namespace, &located_mount.path, Mount::clone(mount))?;
            }
        }
        Ok(draft.delete::<RemovalRecord>(&root, &record_name(&record.uuid))?)
    }

    /// Revokes the tokens that the deletion only made unreachable, because they did not descend from the namespace's anchor:
    /// imported ones, and those that `revoke-orphan` left behind.
    async fn revoke_surviving_tokens(
        &self,
        caller: &Caller,
        subject: &str,
        restorable: &RestorableNamespace,
        deadline: Instant,
    ) -> Result<(), OperationError> {
        let store = self.sealer.keyring()?.lease_store(Token::KIND, &restorable.home);
        let mut after = None;
        loop {
            let revoke_page = |draft: &mut Draft<'_>| {
                restorable.require_deleted(draft)?;
                let view = self.cluster.view();
                let is_valid_token = |id: LeaseId| {
                    let lease = view.lease(id, view.time_ms())?;
                    Ok::<_, OperationError>(
                        lease.is_some_and(|lease| lease.is_living && lease.store == store),
                    )
                };
                let tokens = view.leases_of(store, after, REVOCATIONS_MAX, view.time_ms())?;
                for token in &tokens {
                    // A child ends with its parent, and a step that revoked it again would fail.
                    if !token.parent.map_or(Ok(false), is_valid_token)? {
                        self.revoke(draft, Some(token.lease))?;
                    }
                }
                Ok(tokens.last().map(|token| token.handle))
            };
            after = self
                .operations
                .change_records(caller, subject, revoke_page, deadline)
                .await?;
            if after.is_none() {
                return Ok(());
            }
        }
    }
}

impl RestorableNamespace {
    /// `None` for a removed mount.
    fn from_removal(removal: &RemovalRecord, founded_ms: u64) -> Result<Option<Self>, OperationError> {
        let RemovedItem::Namespace { uuid, record } = &removal.what else {
            return Ok(None);
        };
        let has_metadata = record.is_some();
        let record = record.clone().unwrap_or_else(|| NamespaceRecord {
            uuid: uuid.clone(),
            imported_id: None,
            anchor: None,
            metadata: Metadata::new(),
        });
        let damaged = |error: NameError| OperationError::Damaged(error.to_string());
        let namespace = Namespace::root()
            .child(&removal.namespace, &record)
            .map_err(damaged)?;
        Ok(Some(Self {
            id: namespace.id().to_owned(),
            path: removal.namespace.clone(),
            removed_ms: removal.removed_ms,
            until_ms: removal
                .restorable_until_ms(RECOVERY_PERIOD, founded_ms)
                .unwrap_or(u64::MAX),
            mounts: Vec::new(),
            disabled_mounts: Vec::new(),
            has_metadata,
            home: namespace.home,
            record,
        }))
    }

    /// Makes the command depend on this very deletion: the namespace was neither restored since, nor is it being destroyed.
    fn require_deleted(&self, draft: &mut Draft<'_>) -> Result<(), OperationError> {
        match draft.get::<RemovalRecord>(&NamespacePath::root(), &record_name(&self.record.uuid))? {
            Some(removal) if !removal.is_doomed && removal.removed_ms == self.removed_ms => Ok(()),
            _ => Err(OperationError::NotFound),
        }
    }
}

/// A built-in mount has a record once it was tuned.
fn is_built_in(mount: &Mount) -> bool {
    matches!(
        mount.engine,
        Engine::Token | Engine::Cubbyhole | Engine::Identity | Engine::System
    )
}

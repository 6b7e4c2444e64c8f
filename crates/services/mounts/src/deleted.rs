//! The paths of deleted mounts. Audit entries record only a mount's store and outlive its data, so its path is retained
//! when the data is destroyed.

use super::{
    Engine, LocatedMount, Mount, Mounts, Namespace,
    removed::{REMOVED_PREFIX, RemovalRecord, RemovedItem},
};
use conclave_catalog::registry::Record;
use conclave_operations::{
    keys::KeyRecord,
    operations::{Caller, OperationError, sweep::COMMAND_TIMEOUT},
};
use conclave_types::{
    name::{NamespacePath, StorePath},
    plaintext,
};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use tokio::time::Instant;
use zeroize::Zeroizing;

/// A mount that was disabled, or whose namespace was deleted. New fields must have defaults.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct DeletedMount {
    /// Its store, as in [`StorePath::store_field`].
    store: Option<String>,
    /// Its accessor.
    pub accessor: String,
    /// Its last path in its namespace.
    pub path: String,
    /// Its path before its last move.
    pub former_path: Option<String>,
    /// Its paths before that one, oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub earlier_paths: Vec<String>,
    /// If it was moved: whether it is known to have had no other paths.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_all_paths: bool,
    /// Whether it was a KV mount.
    pub has_secrets: bool,
    /// Whether it held keys.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_keys: bool,
    /// The longest window for repeated reads that it had, in seconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub longest_read_window_s: Option<u32>,
}

/// The directory of the records of destroyed mounts, in the root namespace. They are named by accessor.
const DESTROYED_PREFIX: &str = "destroyed";
/// The number of records that are read together.
const PAGE_SIZE: usize = 1_000;

impl Record for DeletedMount {
    const KIND: &'static str = "destroyed mount";
    const ARE_MANY: bool = true;

    fn write(&self) -> Zeroizing<Vec<u8>> {
        plaintext::json(self)
    }

    fn read(bytes: &[u8]) -> Option<Self> {
        serde_json::from_slice(bytes).ok()
    }
}

impl DeletedMount {
    fn new(home: &NamespacePath, path: &str, mount: &Mount) -> Self {
        Self {
            store: mount.store_in(home).store_field(),
            accessor: mount.accessor.clone(),
            path: path.to_owned(),
            former_path: mount.moved.as_ref().map(|mount_move| mount_move.from.clone()),
            earlier_paths: mount
                .moved
                .iter()
                .flat_map(|mount_move| mount_move.earlier_paths.clone())
                .collect(),
            has_all_paths: mount
                .moved
                .as_ref()
                .is_some_and(|mount_move| mount_move.has_all_paths),
            has_secrets: mount.engine.is_readable(),
            has_keys: mount.engine.has_keys(),
            longest_read_window_s: Some(mount.config.longest_read_window).filter(|window_s| *window_s > 0),
        }
    }

    /// The store that held its secrets.
    pub fn store(&self) -> Result<StorePath, OperationError> {
        let store = self
            .store
            .as_deref()
            .map_or_else(|| Ok(StorePath::setec()), StorePath::from_store_field);
        store.map_err(|error| OperationError::Damaged(error.to_string()))
    }
}

impl Mounts {
    /// Whether a mount counts as one with keys. Every namespace has an identity mount, which counts only while it has one.
    pub async fn has_keys(
        &self,
        located_mount: &LocatedMount,
        deadline: Instant,
    ) -> Result<bool, OperationError> {
        let (mount, home) = (&located_mount.mount, &located_mount.namespace.home);
        if mount.engine != Engine::Identity {
            return Ok(mount.engine.has_keys());
        }
        let registry = self.operations.registry();
        let page = registry.page::<KeyRecord, _>(home, &mount.accessor, None, 1, |_, _| Some(()), deadline);
        Ok(!page.await?.picked.is_empty())
    }

    /// All deleted mounts, restorable or destroyed, from this node's applied state. A mount may be listed twice. This checks
    /// no permission.
    pub async fn deleted(&self, deadline: Instant) -> Result<Vec<DeletedMount>, OperationError> {
        let mut mounts = Vec::new();
        for removal in self.all_in::<RemovalRecord>(REMOVED_PREFIX, deadline).await? {
            mounts.extend(self.mounts_removed_by(&removal, deadline).await?);
        }
        let destroyed_mounts = self.all_in::<DeletedMount>(DESTROYED_PREFIX, deadline).await?;
        mounts.extend(destroyed_mounts.into_iter().map(Arc::unwrap_or_clone));
        Ok(mounts)
    }

    /// Stores the paths of the mounts whose data is about to be destroyed. It is idempotent.
    pub(super) async fn retain_paths(
        &self,
        caller: &Caller,
        removal: &RemovalRecord,
    ) -> Result<(), OperationError> {
        let (root, deadline) = (NamespacePath::root(), || Instant::now() + COMMAND_TIMEOUT);
        for mount in self.mounts_removed_by(removal, deadline()).await? {
            let name = format!("{DESTROYED_PREFIX}/{}", mount.accessor);
            self.operations
                .change_record::<DeletedMount>(caller, &root, &name, &|_| Ok(Some(mount.clone())), deadline())
                .await?;
        }
        Ok(())
    }

    async fn mounts_removed_by(
        &self,
        removal: &RemovalRecord,
        deadline: Instant,
    ) -> Result<Vec<DeletedMount>, OperationError> {
        let home = NamespacePath::new(removal.home.as_str());
        let home = home.map_err(|error| OperationError::Damaged(error.to_string()))?;
        let uuid = match &removal.what {
            RemovedItem::Mount { path, mount } => return Ok(vec![DeletedMount::new(&home, path, mount)]),
            RemovedItem::Namespace { uuid, .. } => uuid.clone(),
        };
        // The token mount stands for the namespace, which may have had no other.
        let tokens = Mount::new_built_in(
            Engine::Token,
            &Namespace {
                uuid,
                ..Namespace::root()
            },
        );
        let mut mounts = vec![DeletedMount::new(&home, "auth/token/", &tokens)];
        let records = self.operations.registry().records(&home, deadline).await?;
        for path in records.names::<Mount>() {
            if let Some(mount) = records.get::<Mount>(&path)? {
                mounts.push(DeletedMount::new(&home, &path, &mount));
            }
        }
        Ok(mounts)
    }

    /// All records in a directory of the root namespace.
    pub(super) async fn all_in<R: Record>(
        &self,
        directory: &str,
        deadline: Instant,
    ) -> Result<Vec<Arc<R>>, OperationError> {
        let (root, registry) = (NamespacePath::root(), self.operations.registry());
        let (mut records, mut after) = (Vec::new(), None::<String>);
        loop {
            let pick = |name: &str, record: Arc<R>| Some((name.to_owned(), record));
            let page = registry
                .page(&root, directory, after.as_deref(), PAGE_SIZE, pick, deadline)
                .await?;
            for (name, record) in page.picked {
                after = Some(name);
                records.push(record);
            }
            if !page.has_more {
                return Ok(records);
            }
        }
    }
}

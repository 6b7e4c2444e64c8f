//! Finds a namespace by its ID without reading all namespaces.
//!
//! Each new namespace gets a record under its ID. Namespaces created before state machine version 9 may have
//! none, so each node looks for those once. Until all nodes are upgraded more of them can appear, and every
//! miss repeats the search.

use super::{Mounts, Namespace};
use conclave_catalog::registry::Record;
use conclave_cluster::apply::CHECKED_RETENTION;
use conclave_identity::PreconditionGranularity;
use conclave_operations::operations::OperationError;
use conclave_seal::PlaintextCache;
use conclave_types::{name::NamespacePath, plaintext};
use serde::{Deserialize, Serialize};
use std::{
    collections::HashMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};
use tokio::time::Instant;
use zeroize::Zeroizing;

/// A record of the root namespace, named by a namespace's ID. It may outlive a namespace that a node without
/// this index deleted.
#[derive(Serialize, Deserialize)]
pub(super) struct NamespaceId {
    pub(super) path: NamespacePath,
}

impl Record for NamespaceId {
    const KIND: &'static str = "namespace id";
    const ARE_MANY: bool = true;

    fn write(&self) -> Zeroizing<Vec<u8>> {
        plaintext::json(self)
    }

    fn read(bytes: &[u8]) -> Option<Self> {
        serde_json::from_slice(bytes).ok()
    }
}

type PathsById = HashMap<String, NamespacePath>;

/// The result of the last search for namespaces without a [`NamespaceId`] record.
#[derive(Default)]
pub(super) struct UnindexedNamespaces(Mutex<SearchResult>);

#[derive(Default)]
struct SearchResult {
    paths: Arc<PathsById>,
    /// All nodes were upgraded before the search began.
    is_final: bool,
}

impl UnindexedNamespaces {
    fn lock(&self) -> MutexGuard<'_, SearchResult> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Mounts {
    /// Returns the namespace with this [ID](Namespace::id), as of this node's applied state.
    ///
    /// This can read all namespaces, so the caller must be authenticated.
    pub async fn namespace_by_id(
        &self,
        id: &str,
        deadline: Instant,
    ) -> Result<Option<Namespace>, OperationError> {
        let root = Namespace::root();
        if id == root.id() {
            return Ok(Some(root));
        }
        let Some(path) = self.path_by_id(id, deadline).await? else {
            return Ok(None);
        };
        let resolution = self
            .find_local(path.as_str(), "", PreconditionGranularity::Namespaces, deadline)
            .await?;
        let namespace = resolution.map(|resolution| resolution.namespace);
        Ok(namespace.filter(|namespace| namespace.id() == id))
    }

    /// Returns the path of the namespace that has or had this ID.
    pub(super) async fn path_by_id(
        &self,
        id: &str,
        deadline: Instant,
    ) -> Result<Option<NamespacePath>, OperationError> {
        if let Some(record) = self.id_record(id, deadline).await? {
            return Ok(Some(record.path.clone()));
        }
        let (mut paths, is_final) = {
            let last = self.unindexed_namespaces.lock();
            (last.paths.clone(), last.is_final)
        };
        if !is_final && !paths.contains_key(id) {
            paths = self.search_unindexed(deadline).await?;
        }
        Ok(paths.get(id).cloned())
    }

    async fn id_record(
        &self,
        id: &str,
        deadline: Instant,
    ) -> Result<Option<Arc<NamespaceId>>, OperationError> {
        let (registry, root) = (self.operations.registry(), NamespacePath::root());
        Ok(registry.lookup::<NamespaceId>(&root, id, deadline).await?.record)
    }

    async fn search_unindexed(&self, deadline: Instant) -> Result<Arc<PathsById>, OperationError> {
        let is_final = self.cluster.state_machine_version() >= CHECKED_RETENTION;
        let mut paths = PathsById::new();
        for namespace in self.namespaces(&Namespace::root(), deadline).await? {
            if self.id_record(namespace.id(), deadline).await?.is_none() {
                paths.insert(namespace.id().to_owned(), namespace.path.clone());
            }
            tokio::task::coop::consume_budget().await;
        }
        let paths = Arc::new(paths);
        *self.unindexed_namespaces.lock() = SearchResult {
            paths: paths.clone(),
            is_final,
        };
        Ok(paths)
    }
}

impl PlaintextCache for Mounts {
    fn forget_opened(&self) {
        *self.unindexed_namespaces.lock() = SearchResult::default();
    }
}

//! Resolves a request path to a namespace and a mount, and lists both.

use super::{
    Engine, LocatedMount, Mount, Mounts, Namespace,
    namespace::NamespaceRecord,
    table::{DEFAULT_MOUNT_PATH, DefaultMountMarker, MountTable},
};
use crate::operations::OperationError;
use conclave_cluster::command::Precondition;
use conclave_identity::PreconditionGranularity;
use std::sync::Arc;
use tokio::time::Instant;

/// A resolved path.
#[derive(Clone)]
pub struct PathResolution<'a> {
    /// The namespace of the path.
    pub namespace: Namespace,
    /// The ancestors of that namespace, root first.
    pub above: Vec<Namespace>,
    /// The path relative to the namespace, as policies see it.
    pub path: &'a str,
    /// The mount at or above the path.
    pub mounted: Option<Arc<LocatedMount>>,
    /// Preconditions that fail the command if the namespace or the mount changed.
    pub by: Vec<Precondition>,
}

impl PathResolution<'_> {
    /// The KV mount whose mount path is exactly the path that was looked up.
    pub fn kv_mount(&self) -> Option<&LocatedMount> {
        let mounted = self.mounted.as_deref()?;
        let is_kv = matches!(mounted.mount.engine, Engine::KvV1 | Engine::KvV2);
        (is_kv && mounted.path == self.path).then_some(mounted)
    }
}

impl Mounts {
    /// Resolves a path in the namespace `within`. The path may itself start with namespaces. `None`: the
    /// namespace does not exist.
    ///
    /// A found mount may come from stale local state, which the preconditions detect. A miss is reported only
    /// after a read barrier.
    pub async fn find<'a>(
        &self,
        within: &str,
        path: &'a str,
        deadline: Instant,
    ) -> Result<Option<PathResolution<'a>>, OperationError> {
        self.sealer.keyring_by(deadline).await?;
        let found = self
            .find_local(within, path, PreconditionGranularity::Namespaces, deadline)
            .await?;
        if found.as_ref().is_some_and(|found| found.mounted.is_some()) {
            return Ok(found);
        }
        let waiting = self.unknown.try_acquire();
        let _waiting = waiting.map_err(|_| OperationError::Overloaded)?;
        self.cluster.read_barrier(deadline).await?;
        self.find_local(within, path, PreconditionGranularity::Namespaces, deadline)
            .await
    }

    /// Like [`Self::find`], but only from this node's applied state.
    pub async fn find_local<'a>(
        &self,
        within: &str,
        path: &'a str,
        by: PreconditionGranularity,
        deadline: Instant,
    ) -> Result<Option<PathResolution<'a>>, OperationError> {
        let (mut within, mut path) = (normalize_namespace(within), path);
        let (mut namespace, mut above, mut looked_at) = (Namespace::root(), Vec::new(), Vec::new());
        loop {
            let table = self.table(&namespace, deadline).await?;
            if by == PreconditionGranularity::Namespaces {
                looked_at.push(table.unchanged);
            }
            let said = if within.is_empty() { path } else { within };
            let (first, rest) = said.split_once('/').unwrap_or((said, ""));
            if let Some(below) = table.namespace(first) {
                if by == PreconditionGranularity::Records {
                    let registry = self.operations.registry();
                    let seen = registry
                        .lookup::<NamespaceRecord>(&namespace.home, first, deadline)
                        .await?;
                    // The namespace was deleted after the table was read.
                    if seen.record.is_none_or(|kept| kept.uuid != below.uuid) {
                        return Ok(None);
                    }
                    looked_at.push(seen.unchanged);
                }
                if within.is_empty() {
                    path = path.get(first.len() + 1..).unwrap_or_default();
                } else {
                    within = rest;
                }
                above.push(std::mem::replace(&mut namespace, below.clone()));
                continue;
            }
            if !within.is_empty() {
                return Ok(None);
            }
            let mut mounted = table.mount_of(path).cloned();
            if let (PreconditionGranularity::Records, Some(found)) = (by, &mounted) {
                let (still, unchanged) = self.reread_mount(found, deadline).await?;
                mounted = still;
                looked_at.extend(unchanged);
            }
            return Ok(Some(PathResolution {
                namespace,
                above,
                path,
                mounted,
                by: looked_at,
            }));
        }
    }

    /// Rereads a mount from its own record, with preconditions on that record. Built-in mounts have no
    /// record.
    async fn reread_mount(
        &self,
        found: &Arc<LocatedMount>,
        deadline: Instant,
    ) -> Result<(Option<Arc<LocatedMount>>, Vec<Precondition>), OperationError> {
        let (registry, home) = (self.operations.registry(), &found.namespace.home);
        let seen = registry.lookup::<Mount>(home, &found.path, deadline).await?;
        let mut by = vec![seen.unchanged];
        let mounted = match seen.record {
            Some(mount) => Some(Arc::new(LocatedMount {
                mount,
                ..LocatedMount::clone(found)
            })),
            None if found.is_built_in() => Some(found.clone()),
            None if found.mount.is_setec() && found.path == DEFAULT_MOUNT_PATH => {
                let away = registry
                    .lookup::<DefaultMountMarker>(home, DEFAULT_MOUNT_PATH, deadline)
                    .await?;
                by.push(away.unchanged);
                away.record.is_none().then(|| found.clone())
            }
            None => None,
        };
        Ok((mounted, by))
    }

    /// All mounts of a namespace in path order, from this node's applied state.
    pub async fn all(
        &self,
        namespace: &Namespace,
        deadline: Instant,
    ) -> Result<Vec<Arc<LocatedMount>>, OperationError> {
        let table = self.table(namespace, deadline).await?;
        Ok(table.mounts().cloned().collect())
    }

    /// The first mount of a namespace that satisfies a predicate, in the state that this node has applied.
    pub async fn first_matching(
        &self,
        namespace: &Namespace,
        is_wanted: impl Fn(&Mount) -> bool,
        deadline: Instant,
    ) -> Result<Option<Arc<LocatedMount>>, OperationError> {
        let table = self.table(namespace, deadline).await?;
        let found = table.mounts().find(|mounted| is_wanted(&mounted.mount));
        Ok(found.cloned())
    }

    /// The direct children of a namespace in name order, from this node's applied state.
    pub async fn namespaces_in(
        &self,
        namespace: &Namespace,
        deadline: Instant,
    ) -> Result<Vec<Namespace>, OperationError> {
        let table = self.table(namespace, deadline).await?;
        Ok(table.namespaces().map(|(_, below)| below.clone()).collect())
    }

    /// All descendants of a namespace in path order, from this node's applied state.
    pub async fn namespaces(
        &self,
        namespace: &Namespace,
        deadline: Instant,
    ) -> Result<Vec<Namespace>, OperationError> {
        let (mut all, mut to_read) = (Vec::new(), vec![namespace.clone()]);
        while let Some(next) = to_read.pop() {
            let table = self.table(&next, deadline).await?;
            let below: Vec<_> = table.namespaces().map(|(_, below)| below.clone()).collect();
            to_read.extend_from_slice(&below);
            all.extend(below);
        }
        all.sort_unstable_by(|a, b| a.path.cmp(&b.path));
        Ok(all)
    }

    async fn table(
        &self,
        namespace: &Namespace,
        deadline: Instant,
    ) -> Result<Arc<MountTable>, OperationError> {
        let registry = self.operations.registry();
        let records = registry.records(&namespace.home, deadline).await?;
        Ok(MountTable::from_records(&records, namespace)?)
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `find_local`")]
    pub async fn look<'a>(
        &self,
        within: &str,
        path: &'a str,
        by: PreconditionGranularity,
        deadline: Instant,
    ) -> Result<Option<PathResolution<'a>>, OperationError> {
        self.find_local(within, path, by, deadline).await
    }
}

/// Normalizes a namespace from a request. Surrounding slashes are optional, and `root` names the root
/// namespace.
fn normalize_namespace(said: &str) -> &str {
    match said.trim_matches('/') {
        "root" => "",
        said => said,
    }
}

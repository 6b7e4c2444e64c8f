//! Resolves a request path to a namespace and a mount, and lists both.

use super::{
    Engine, LocatedMount, Mount, Mounts, Namespace, NamespaceRecord,
    table::{DEFAULT_MOUNT_PATH, DefaultMountMarker, MountMap, MountTable},
};
use conclave_cluster::command::Precondition;
use conclave_identity::PreconditionGranularity;
use conclave_operations::operations::OperationError;
use futures::future::BoxFuture;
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
        let located_mount = self.mounted.as_deref()?;
        (located_mount.mount.engine.is_readable() && located_mount.path == self.path).then_some(located_mount)
    }
}

impl Mounts {
    /// Resolves a path in the namespace `namespace_path`. The path may itself start with namespaces. `None`:
    /// the namespace does not exist.
    ///
    /// A found mount may come from stale local state, which the preconditions detect. A miss is reported only
    /// after a read barrier.
    pub async fn find<'a>(
        &self,
        namespace_path: &str,
        path: &'a str,
        deadline: Instant,
    ) -> Result<Option<PathResolution<'a>>, OperationError> {
        self.find_boxed(namespace_path, path, deadline).await
    }

    fn find_boxed<'f, 'a: 'f>(
        &'f self,
        namespace_path: &'f str,
        path: &'a str,
        deadline: Instant,
    ) -> BoxFuture<'f, Result<Option<PathResolution<'a>>, OperationError>> {
        Box::pin(async move {
            self.sealer.keyring_by(deadline).await?;
            let resolution = self
                .resolve_path(
                    namespace_path,
                    path,
                    PreconditionGranularity::Namespaces,
                    deadline,
                )
                .await?;
            if resolution
                .as_ref()
                .is_some_and(|resolution| resolution.mounted.is_some())
            {
                return Ok(resolution);
            }
            let permit = self.unknown.try_acquire();
            let _permit = permit.map_err(|_| OperationError::Overloaded)?;
            self.cluster.read_barrier(deadline).await?;
            self.resolve_path(
                namespace_path,
                path,
                PreconditionGranularity::Namespaces,
                deadline,
            )
            .await
        })
    }

    /// Like [`Self::find`], but only from this node's applied state.
    pub async fn find_local<'a>(
        &self,
        namespace_path: &str,
        path: &'a str,
        granularity: PreconditionGranularity,
        deadline: Instant,
    ) -> Result<Option<PathResolution<'a>>, OperationError> {
        self.find_local_boxed(namespace_path, path, granularity, deadline)
            .await
    }

    fn find_local_boxed<'f, 'a: 'f>(
        &'f self,
        namespace_path: &'f str,
        path: &'a str,
        granularity: PreconditionGranularity,
        deadline: Instant,
    ) -> BoxFuture<'f, Result<Option<PathResolution<'a>>, OperationError>> {
        Box::pin(self.resolve_path(namespace_path, path, granularity, deadline))
    }

    /// [`Self::find_local`] without the allocation. A setec request gets here if its caller has a `mount` rule.
    pub(super) async fn resolve_path<'a>(
        &self,
        namespace_path: &str,
        path: &'a str,
        granularity: PreconditionGranularity,
        deadline: Instant,
    ) -> Result<Option<PathResolution<'a>>, OperationError> {
        let (mut namespace_path, mut path) = (normalize_namespace(namespace_path), path);
        let (mut namespace, mut ancestors, mut preconditions) = (Namespace::root(), Vec::new(), Vec::new());
        loop {
            let table = self.table(&namespace, deadline).await?;
            if granularity == PreconditionGranularity::Namespaces {
                preconditions.push(table.precondition);
            }
            let remainder = if namespace_path.is_empty() {
                path
            } else {
                namespace_path
            };
            let (first, rest) = remainder.split_once('/').unwrap_or((remainder, ""));
            if let Some(child) = table.namespace(first) {
                if granularity == PreconditionGranularity::Records {
                    let registry = self.operations.registry();
                    let lookup = registry
                        .lookup::<NamespaceRecord>(&namespace.home, first, deadline)
                        .await?;
                    // The namespace was deleted after the table was read.
                    if lookup.record.is_none_or(|record| record.uuid != child.uuid) {
                        return Ok(None);
                    }
                    preconditions.push(lookup.unchanged);
                }
                if namespace_path.is_empty() {
                    path = path.get(first.len() + 1..).unwrap_or_default();
                } else {
                    namespace_path = rest;
                }
                ancestors.push(std::mem::replace(&mut namespace, child.clone()));
                continue;
            }
            if !namespace_path.is_empty() {
                return Ok(None);
            }
            let mut located_mount = table.mount_of(path).cloned();
            if let (PreconditionGranularity::Records, Some(table_mount)) = (granularity, &located_mount) {
                let (current_mount, mount_preconditions) = self.reread_mount(table_mount, deadline).await?;
                located_mount = current_mount;
                preconditions.extend(mount_preconditions);
            }
            return Ok(Some(PathResolution {
                namespace,
                above: ancestors,
                path,
                mounted: located_mount,
                by: preconditions,
            }));
        }
    }

    /// Rereads a mount from its own record, with preconditions on that record. Built-in mounts have no
    /// record.
    async fn reread_mount(
        &self,
        table_mount: &Arc<LocatedMount>,
        deadline: Instant,
    ) -> Result<(Option<Arc<LocatedMount>>, Vec<Precondition>), OperationError> {
        let (registry, home) = (self.operations.registry(), &table_mount.namespace.home);
        let lookup = registry
            .lookup::<Mount>(home, &table_mount.path, deadline)
            .await?;
        let mut preconditions = vec![lookup.unchanged];
        let current_mount = match lookup.record {
            Some(mount) => Some(Arc::new(LocatedMount {
                mount,
                ..LocatedMount::clone(table_mount)
            })),
            None if table_mount.is_built_in() => Some(table_mount.clone()),
            None if table_mount.mount.is_setec() && table_mount.path == DEFAULT_MOUNT_PATH => {
                let marker = registry
                    .lookup::<DefaultMountMarker>(home, DEFAULT_MOUNT_PATH, deadline)
                    .await?;
                preconditions.push(marker.unchanged);
                marker.record.is_none().then(|| table_mount.clone())
            }
            None => None,
        };
        Ok((current_mount, preconditions))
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

    /// The mount at exactly this path, which has a trailing slash, from this node's applied state.
    pub async fn at_path(
        &self,
        namespace: &Namespace,
        path: &str,
        deadline: Instant,
    ) -> Result<Option<Arc<LocatedMount>>, OperationError> {
        Ok(self.table(namespace, deadline).await?.mount(path).cloned())
    }

    /// The mounts of a namespace below `auth/` in path order, from this node's applied state.
    pub async fn auth_mounts(
        &self,
        namespace: &Namespace,
        deadline: Instant,
    ) -> Result<Vec<Arc<LocatedMount>>, OperationError> {
        Ok(self.table(namespace, deadline).await?.with_prefix("auth/"))
    }

    /// The mounts of a namespace that contain one of these paths or start with one, in path order, from this node's applied
    /// state. It does not visit the others.
    pub async fn overlapping(
        &self,
        namespace: &Namespace,
        prefixes: Vec<String>,
        deadline: Instant,
    ) -> Result<Vec<Arc<LocatedMount>>, OperationError> {
        Ok(self.table(namespace, deadline).await?.overlapping(prefixes))
    }

    /// The first `limit` mounts of [`Self::overlapping`] that `is_match` selects. It does not visit the later ones.
    pub async fn first_overlapping(
        &self,
        namespace: &Namespace,
        prefixes: Vec<String>,
        is_match: impl Fn(&LocatedMount) -> bool,
        limit: usize,
        deadline: Instant,
    ) -> Result<Vec<Arc<LocatedMount>>, OperationError> {
        let table = self.table(namespace, deadline).await?;
        Ok(table.first_overlapping(prefixes, is_match, limit))
    }

    /// The mounts of a namespace that callers without a token may list, in path order, from this node's applied state.
    pub async fn public_mounts(
        &self,
        namespace: &Namespace,
        deadline: Instant,
    ) -> Result<Vec<Arc<LocatedMount>>, OperationError> {
        Ok(self.table(namespace, deadline).await?.public())
    }

    /// All mounts of a namespace by accessor, from this node's applied state. The map is shared, not copied.
    pub async fn by_accessor(
        &self,
        namespace: &Namespace,
        deadline: Instant,
    ) -> Result<Arc<MountMap>, OperationError> {
        Ok(self.table(namespace, deadline).await?.by_accessor().clone())
    }

    /// The mounts of a namespace whose type `is_match` selects, in path order, from this node's applied state.
    pub async fn of_type(
        &self,
        namespace: &Namespace,
        is_match: impl Fn(Engine) -> bool,
        deadline: Instant,
    ) -> Result<Vec<Arc<LocatedMount>>, OperationError> {
        Ok(self.table(namespace, deadline).await?.of_type(is_match))
    }

    /// The first mount of a namespace that satisfies a predicate, in the state that this node has applied.
    ///
    /// It scans the mounts, unlike [`Self::by_accessor`] and [`Self::of_type`].
    pub async fn first_matching(
        &self,
        namespace: &Namespace,
        is_match: impl Fn(&Mount) -> bool,
        deadline: Instant,
    ) -> Result<Option<Arc<LocatedMount>>, OperationError> {
        let table = self.table(namespace, deadline).await?;
        let located_mount = table
            .mounts()
            .find(|located_mount| is_match(&located_mount.mount));
        Ok(located_mount.cloned())
    }

    /// The direct children of a namespace in name order, from this node's applied state.
    pub async fn namespaces_in(
        &self,
        namespace: &Namespace,
        deadline: Instant,
    ) -> Result<Vec<Namespace>, OperationError> {
        let table = self.table(namespace, deadline).await?;
        Ok(table.namespaces().map(|(_, child)| child.clone()).collect())
    }

    /// All descendants of a namespace in path order, from this node's applied state.
    pub async fn namespaces(
        &self,
        namespace: &Namespace,
        deadline: Instant,
    ) -> Result<Vec<Namespace>, OperationError> {
        let (mut descendants, mut pending) = (Vec::new(), vec![namespace.clone()]);
        while let Some(next) = pending.pop() {
            let table = self.table(&next, deadline).await?;
            let children: Vec<_> = table.namespaces().map(|(_, child)| child.clone()).collect();
            pending.extend_from_slice(&children);
            descendants.extend(children);
        }
        descendants.sort_unstable_by(|a, b| a.path.cmp(&b.path));
        Ok(descendants)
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
        namespace_path: &str,
        path: &'a str,
        granularity: PreconditionGranularity,
        deadline: Instant,
    ) -> Result<Option<PathResolution<'a>>, OperationError> {
        self.find_local(namespace_path, path, granularity, deadline).await
    }
}

/// Normalizes a namespace from a request. Surrounding slashes are optional, and `root` names the root
/// namespace.
fn normalize_namespace(path: &str) -> &str {
    match path.trim_matches('/') {
        "root" => "",
        path => path,
    }
}

//! What a request's path leads to.

use super::{
    Engine, Mount, Mounted, Mounts, Namespace,
    namespace::Kept,
    table::{Away, SECRET, Table},
};
use crate::operations::OperationError;
use conclave_cluster::command::Precondition;
use conclave_identity::By;
use std::sync::Arc;
use tokio::time::Instant;

/// What was found, as it was at one index.
#[derive(Clone)]
pub struct Found<'a> {
    /// In which namespace the path lies.
    pub namespace: Namespace,
    /// Those in which that lies, the root first.
    pub above: Vec<Namespace>,
    /// The path there, as policies see it.
    pub path: &'a str,
    /// What is mounted above it, or at it.
    pub mounted: Option<Arc<Mounted>>,
    /// That it is all still there: for the commands of whoever asked.
    pub by: Vec<Precondition>,
}

impl Found<'_> {
    /// The KV mount whose mount path is exactly the path that was looked up.
    pub fn kv_mount(&self) -> Option<&Mounted> {
        let mounted = self.mounted.as_deref()?;
        let is_kv = matches!(mounted.mount.engine, Engine::KvV1 | Engine::KvV2);
        (is_kv && mounted.path == self.path).then_some(mounted)
    }
}

impl Mounts {
    /// What a path leads to that was asked for within a namespace, or within none: then it may begin with one. `None`: there
    /// is no such namespace. That there is something comes from what this node happens to know, and holds while the
    /// preconditions do; that there is nothing is said only after a read barrier.
    pub async fn find<'a>(
        &self,
        within: &str,
        path: &'a str,
        deadline: Instant,
    ) -> Result<Option<Found<'a>>, OperationError> {
        self.sealer.keyring_by(deadline).await?;
        let found = self.look(within, path, By::Namespaces, deadline).await?;
        if found.as_ref().is_some_and(|found| found.mounted.is_some()) {
            return Ok(found);
        }
        let waiting = self.unknown.try_acquire();
        let _waiting = waiting.map_err(|_| OperationError::Overloaded)?;
        self.cluster.read_barrier(deadline).await?;
        self.look(within, path, By::Namespaces, deadline).await
    }

    /// The same, as this node has applied it by now.
    pub async fn look<'a>(
        &self,
        within: &str,
        path: &'a str,
        by: By,
        deadline: Instant,
    ) -> Result<Option<Found<'a>>, OperationError> {
        let (mut within, mut path) = (from_the_root(within), path);
        let (mut namespace, mut above, mut looked_at) = (Namespace::root(), Vec::new(), Vec::new());
        loop {
            let table = self.table(&namespace, deadline).await?;
            if by == By::Namespaces {
                looked_at.push(table.unchanged);
            }
            let said = if within.is_empty() { path } else { within };
            let (first, rest) = said.split_once('/').unwrap_or((said, ""));
            if let Some(below) = table.namespace(first) {
                if by == By::Records {
                    let registry = self.operations.registry();
                    let seen = registry.look::<Kept>(&namespace.home, first, deadline).await?;
                    // It went away since.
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
            if let (By::Records, Some(found)) = (by, &mounted) {
                let (still, unchanged) = self.look_at_mount(found, deadline).await?;
                mounted = still;
                looked_at.extend(unchanged);
            }
            return Ok(Some(Found {
                namespace,
                above,
                path,
                mounted,
                by: looked_at,
            }));
        }
    }

    /// A mount as its own record has it, and that this is so. What has none is there from the start.
    async fn look_at_mount(
        &self,
        found: &Arc<Mounted>,
        deadline: Instant,
    ) -> Result<(Option<Arc<Mounted>>, Vec<Precondition>), OperationError> {
        let (registry, home) = (self.operations.registry(), &found.namespace.home);
        let seen = registry.look::<Mount>(home, &found.path, deadline).await?;
        let mut by = vec![seen.unchanged];
        let mounted = match seen.record {
            Some(mount) => Some(Arc::new(Mounted {
                mount,
                ..Mounted::clone(found)
            })),
            None if found.is_from_the_start() => Some(found.clone()),
            None if found.mount.is_setec() && found.path == SECRET => {
                let away = registry.look::<Away>(home, SECRET, deadline).await?;
                by.push(away.unchanged);
                away.record.is_none().then(|| found.clone())
            }
            None => None,
        };
        Ok((mounted, by))
    }

    /// All mounts of a namespace by their paths, as this node has applied it by now.
    pub async fn all(
        &self,
        namespace: &Namespace,
        deadline: Instant,
    ) -> Result<Vec<Arc<Mounted>>, OperationError> {
        let table = self.table(namespace, deadline).await?;
        Ok(table.mounts().cloned().collect())
    }

    /// The first mount of a namespace that satisfies a predicate, in the state that this node has applied.
    pub async fn first(
        &self,
        namespace: &Namespace,
        is_wanted: impl Fn(&Mount) -> bool,
        deadline: Instant,
    ) -> Result<Option<Arc<Mounted>>, OperationError> {
        let table = self.table(namespace, deadline).await?;
        let found = table.mounts().find(|mounted| is_wanted(&mounted.mount));
        Ok(found.cloned())
    }

    /// The namespaces that lie directly in one, by their names; as this node has applied it by now.
    pub async fn namespaces_in(
        &self,
        namespace: &Namespace,
        deadline: Instant,
    ) -> Result<Vec<Namespace>, OperationError> {
        let table = self.table(namespace, deadline).await?;
        Ok(table.namespaces().map(|(_, below)| below.clone()).collect())
    }

    /// All namespaces that lie in one, at any depth, by their paths; as this node has applied it by now.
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

    async fn table(&self, namespace: &Namespace, deadline: Instant) -> Result<Arc<Table>, OperationError> {
        let registry = self.operations.registry();
        let records = registry.records(&namespace.home, deadline).await?;
        Ok(Table::of(&records, namespace)?)
    }
}

/// A namespace as callers write it: with or without slashes around it, and the root also by name.
fn from_the_root(said: &str) -> &str {
    match said.trim_matches('/') {
        "root" => "",
        said => said,
    }
}

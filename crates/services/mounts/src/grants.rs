//! Resolves the mounts that grants name, against the state that this node has applied.

use super::{LocatedMount, Mounts};
use conclave_identity::PreconditionGranularity;
use conclave_operations::operations::OperationError;
use conclave_types::{
    grants::{Grants, MountPath, RuleScope, names_store, path_of_stored_namespace},
    name::{NamespacePath, StoreName, StorePath},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use tokio::time::Instant;

/// The stores of the root namespace that exist without a mount: setec's, and that of the CRUD API's `yaml://`.
const BUILT_IN_STORES: [&str; 2] = [StoreName::SETEC, "yaml"];

impl Mounts {
    /// These grants, with each `mount` rule bound to the store that is at its path.
    pub async fn resolve_grants(
        &self,
        grants: &Grants,
        deadline: Instant,
    ) -> Result<Arc<Grants>, OperationError> {
        let paths: BTreeSet<&MountPath> = grants.mount_paths().collect();
        let mut stores = BTreeMap::new();
        for path in paths {
            if let Some(store) = self.store_at(path, deadline).await? {
                stores.insert(path.clone(), store);
            }
        }
        Ok(Arc::new(grants.with_mounts(stores)))
    }

    /// The store of the KV mount that has exactly this path.
    pub async fn store_at(
        &self,
        mount: &MountPath,
        deadline: Instant,
    ) -> Result<Option<StorePath>, OperationError> {
        let resolution = self.resolve_path(
            mount.namespace.as_str(),
            &mount.path,
            PreconditionGranularity::Namespaces,
            deadline,
        );
        let located_mount = resolution
            .await?
            .and_then(|resolution| resolution.mounted)
            .filter(|located_mount| {
                is_kv(located_mount)
                    && located_mount.path == mount.path
                    && located_mount.namespace.path == mount.namespace
            });
        Ok(located_mount.map(|located_mount| located_mount.store()))
    }

    /// Whether a rule with this scope applies to any store.
    pub async fn has_store_for(&self, scope: &RuleScope, deadline: Instant) -> Result<bool, OperationError> {
        let rule = match scope {
            RuleScope::Everywhere => return Ok(true),
            RuleScope::Mount(path) => return Ok(self.store_at(path, deadline).await?.is_some()),
            RuleScope::Store(rule) => rule,
        };
        if rule.namespace == NamespacePath::root() && BUILT_IN_STORES.contains(&rule.store.as_str()) {
            return Ok(true);
        }
        let is_named = |located_mount: &Arc<LocatedMount>| {
            let store = located_mount.store();
            is_kv(located_mount) && names_store(rule, &store.namespace, &store.store)
        };
        let paths = [
            Some(rule.namespace.as_str()),
            path_of_stored_namespace(&rule.namespace),
        ];
        for path in paths.into_iter().flatten() {
            let Some(resolution) = self
                .find_local(path, "", PreconditionGranularity::Namespaces, deadline)
                .await?
            else {
                continue;
            };
            // Apart from the built-in stores, a store's name is its mount's accessor.
            let mounts = self.by_accessor(&resolution.namespace, deadline).await?;
            if mounts.get(rule.store.as_str()).is_some_and(is_named) {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

fn is_kv(located_mount: &LocatedMount) -> bool {
    located_mount.mount.engine.is_readable()
}

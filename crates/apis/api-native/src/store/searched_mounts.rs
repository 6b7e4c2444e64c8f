//! Selects the KV mounts of a search or an overview, without visiting those that cannot add to its result.

use super::mount::is_administrator;
use crate::{
    call::Call,
    errors::NativeError,
    mount_filter::{accessor_of, first_kv_mounts, is_kv},
};
use conclave_catalog::index::{FuzzyQuery, StorePrefixes};
use conclave_service::{
    mounts::{LocatedMount, MountMap, Namespace},
    operations::{Caller, OperationError},
};
use conclave_types::{
    grants::Grants,
    name::{NamespacePath, StorePath},
};
use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
};

/// With up to this many mounts, the empty ones cost little. An overview then does not wait for the name index.
const UNFILTERED_MOUNTS_MAX: usize = 64;
/// Searching a mount costs about as much as comparing this many names.
const NAMES_PER_MOUNT: usize = 16;

/// What the mounts are for, which decides those that are left out among many.
#[derive(Clone, Copy)]
pub(super) enum Purpose<'a> {
    /// The empty ones are left out.
    Overview,
    /// A query and its limit. Those without one of the best matches may be left out.
    Search(&'a FuzzyQuery, usize),
}

/// Each namespace's mounts. Every change of a mount replaces its map.
struct MountMaps(BTreeMap<NamespacePath, Arc<MountMap>>);

/// The paths of the last search's mounts.
type PrefixCache = Mutex<Option<(Arc<MountMaps>, Arc<StorePrefixes>)>>;

/// The KV mounts that the caller may reach, and the caller as whom to list them.
pub(super) async fn searchable_mounts(
    call: &Call,
    purpose: Purpose<'_>,
) -> Result<(Caller, Vec<Arc<LocatedMount>>), NativeError> {
    let (app, mut caller) = (&call.app, call.caller.clone());
    app.sealer
        .keyring_by(app.deadline())
        .await
        .map_err(OperationError::from)?;
    app.cluster
        .read_barrier(app.deadline())
        .await
        .map_err(OperationError::from)?;
    // As in every `store/` route, an administrator reaches all mounts.
    if call.credential.token().is_none() && is_administrator(call).await? {
        caller.grants = Arc::new(Grants::all());
    }
    let mut mounts = kv_mounts(call, &caller, purpose).await?;
    // The grants decide about each name. Dropping unreachable mounts only saves time.
    if let Some(token) = call.credential.token() {
        token.retain_usable(&mut mounts).await?;
    }
    Ok((caller, mounts))
}

/// The KV mounts of all namespaces. Those that no rule of the caller's token reaches may be left out.
async fn kv_mounts(
    call: &Call,
    caller: &Caller,
    purpose: Purpose<'_>,
) -> Result<Vec<Arc<LocatedMount>>, OperationError> {
    let (app, deadline, root) = (&call.app, call.app.deadline(), Namespace::root());
    let prefixes = match call.credential.token() {
        Some(token) => Some(token.mount_prefixes().await?),
        None => None,
    };
    let prefixes = prefixes.as_deref();
    let mut namespaces = app.mounts.namespaces(&root, deadline).await?;
    namespaces.insert(0, root);
    let few = match purpose {
        Purpose::Overview => UNFILTERED_MOUNTS_MAX,
        Purpose::Search(..) => {
            UNFILTERED_MOUNTS_MAX.max(app.operations.estimated_secret_count() / NAMES_PER_MOUNT)
        }
    };
    let mounts = first_kv_mounts(call, &namespaces, prefixes, few + 1).await?;
    if mounts.len() <= few {
        return Ok(mounts);
    }
    if let Purpose::Search(query, limit) = purpose {
        let (maps, paths) = MountMaps::read(call, &namespaces)
            .await?
            .with_prefixes(call)
            .await?;
        let stores = app
            .operations
            .best_stores(caller, paths, query.clone(), limit, deadline);
        return Ok(maps.kv_mounts_of(&stores.await?));
    }
    let Some(stores) = app.operations.stores_with_secrets(caller, deadline).await? else {
        return first_kv_mounts(call, &namespaces, prefixes, usize::MAX).await;
    };
    // Start from the cheaper list: the mounts that the rules reach, or the stores that have secrets. Looking up a store's mount
    // costs less than checking whether a mount is empty.
    let limit = stores.len() / 4;
    let mut mounts = first_kv_mounts(call, &namespaces, prefixes, limit + 1).await?;
    if mounts.len() > limit {
        return Ok(MountMaps::read(call, &namespaces).await?.kv_mounts_of(&stores));
    }
    mounts.retain(|mount| stores.binary_search(&Arc::new(mount.store())).is_ok());
    Ok(mounts)
}

impl MountMaps {
    async fn read(call: &Call, namespaces: &[Namespace]) -> Result<Self, OperationError> {
        let (app, mut maps) = (&call.app, BTreeMap::new());
        for namespace in namespaces {
            let by_accessor = app.mounts.by_accessor(namespace, app.deadline()).await?;
            maps.insert(namespace.home.clone(), by_accessor);
        }
        Ok(Self(maps))
    }

    /// The cache is kept with the root namespace's records, so sealing drops it.
    async fn with_prefixes(self, call: &Call) -> Result<(Arc<Self>, Arc<StorePrefixes>), OperationError> {
        let (registry, root) = (call.app.operations.registry(), Namespace::root());
        let records = registry.records(&root.home, call.app.deadline()).await?;
        let cache = records.index_of::<PrefixCache, OperationError>(&[], || Ok(Mutex::default()))?;
        let mut cached = cache.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((maps, prefixes)) = &*cached
            && maps
                .0
                .values()
                .map(Arc::as_ptr)
                .eq(self.0.values().map(Arc::as_ptr))
        {
            return Ok((maps.clone(), prefixes.clone()));
        }
        let maps = Arc::new(self);
        let lookup_maps = maps.clone();
        let lookup = move |store: &StorePath| lookup_maps.kv_mount_of(store).map(|mount| full_path(mount));
        Ok(cached
            .insert((maps, Arc::new(StorePrefixes::new(Box::new(lookup)))))
            .clone())
    }

    fn kv_mount_of(&self, store: &StorePath) -> Option<&Arc<LocatedMount>> {
        let mount = self.0.get(&store.namespace)?.get(accessor_of(store));
        mount.filter(|mount| is_kv(mount) && mount.store() == *store)
    }

    fn kv_mounts_of(&self, stores: &[Arc<StorePath>]) -> Vec<Arc<LocatedMount>> {
        stores
            .iter()
            .filter_map(|store| self.kv_mount_of(store))
            .cloned()
            .collect()
    }
}

/// A mount's path from the root namespace, with a trailing slash.
pub(super) fn full_path(mount: &LocatedMount) -> String {
    match mount.namespace.path.as_str() {
        "" => mount.path.clone(),
        namespace => format!("{namespace}/{}", mount.path),
    }
}

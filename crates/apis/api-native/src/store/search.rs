//! The handler of the fuzzy search over all KV mounts. It finds the secrets that `store/list` shows to the caller.

use super::mount::is_administrator;
use crate::{
    audit::invalid_field,
    call::{Call, Json},
    errors::NativeError,
    mount_filter::{accessor_of, first_kv_mounts, is_kv},
};
use conclave_catalog::index::{FuzzyQuery, SearchedStore};
use conclave_cluster::model::Version;
use conclave_proto::secret_search::{SearchSecrets, SecretMatch, SecretMatches};
use conclave_service::{
    mounts::{LocatedMount, Namespace},
    operations::{Caller, OperationError},
};
use conclave_types::{
    grants::{Action as Right, Grants},
    name::StorePath,
};
use std::sync::{Arc, Mutex, PoisonError};

/// With up to this many mounts, the empty ones cost little. An overview then does not wait for the name index.
const UNFILTERED_MOUNTS_MAX: usize = 64;

/// What to do about the empty mounts among many.
#[derive(Clone, Copy)]
pub(super) enum EmptyMounts {
    /// Leave them out.
    Omit,
    /// Keep them if that is faster than finding them.
    Allow,
}

/// The mounts of a search, prepared for the name index.
struct SearchScope {
    mounts: Vec<Arc<LocatedMount>>,
    /// Their stores, in path order.
    stores: Arc<[SearchedStore]>,
    /// The position in `mounts` of each store.
    order: Vec<usize>,
}

/// The last scope that had many mounts.
type ScopeCache = Mutex<Option<Arc<SearchScope>>>;

impl SearchScope {
    fn new(mounts: Vec<Arc<LocatedMount>>) -> Self {
        let mut paths: Vec<(String, usize)> = mounts.iter().map(|mount| full_path(mount)).zip(0..).collect();
        paths.sort();
        let order = paths.iter().map(|(_, position)| *position).collect();
        let stores = paths.into_iter().map(|(prefix, position)| SearchedStore {
            store: mounts[position].store(),
            prefix,
        });
        let stores = stores.collect();
        Self {
            mounts,
            stores,
            order,
        }
    }

    /// Preparing a mount costs more than searching it, and the console searches at each keystroke. The cache is kept with
    /// the root namespace's records, so sealing drops it.
    async fn cached(call: &Call, mounts: Vec<Arc<LocatedMount>>) -> Result<Arc<Self>, OperationError> {
        if mounts.len() <= UNFILTERED_MOUNTS_MAX {
            return Ok(Arc::new(Self::new(mounts)));
        }
        let (registry, root) = (call.app.operations.registry(), Namespace::root());
        let records = registry.records(&root.home, call.app.deadline()).await?;
        let cache = records.index_of::<ScopeCache, OperationError>(&[], || Ok(Mutex::default()))?;
        let lock = || cache.lock().unwrap_or_else(PoisonError::into_inner);
        let cached_scope = lock().clone();
        // A change of a mount replaces its `Arc`.
        let has_mounts = |scope: &Arc<Self>| {
            scope
                .mounts
                .iter()
                .map(Arc::as_ptr)
                .eq(mounts.iter().map(Arc::as_ptr))
        };
        if let Some(scope) = cached_scope.filter(has_mounts) {
            return Ok(scope);
        }
        let scope = Arc::new(Self::new(mounts));
        *lock() = Some(scope.clone());
        Ok(scope)
    }
}

pub(crate) async fn search(call: Call) -> Result<Json<SecretMatches>, NativeError> {
    let request: SearchSecrets = call.parse_body()?;
    let limit = request.limit.unwrap_or(SearchSecrets::LIMIT_DEFAULT);
    if !(1..=SearchSecrets::LIMIT_MAX).contains(&limit) {
        return Err(invalid_field(
            "limit",
            &format!("must be 1 to {}", SearchSecrets::LIMIT_MAX),
        ));
    }
    if request.query.len() > SearchSecrets::QUERY_BYTES_MAX {
        let reason = format!("has more than {} bytes", SearchSecrets::QUERY_BYTES_MAX);
        return Err(invalid_field("query", &reason));
    }
    let (caller, mounts) = searchable_mounts(&call, EmptyMounts::Allow).await?;
    let scope = SearchScope::cached(&call, mounts).await?;
    let (app, query) = (&call.app, FuzzyQuery::new(&request.query));
    let page = app
        .operations
        .search_shared_stores(&caller, scope.stores.clone(), query, limit, app.deadline())
        .await?;
    let (grants, mut response) = (caller.current_grants(), SecretMatches::default());
    response.has_more = page.has_more;
    for ((position, secret), reason) in page.secrets.into_iter().zip(page.reasons) {
        let (mount, mut secret_match) = (&scope.mounts[scope.order[position]], SecretMatch::default());
        (secret_match.namespace, secret_match.mount) =
            (mount.namespace.path.as_str().to_owned(), mount.path.clone());
        secret_match.name = secret.name.as_str().to_owned();
        secret_match.path = format!("{}{}", full_path(mount), secret_match.name);
        let has_info = grants.allows(Right::Info, &mount.store().secret(secret.name));
        secret_match.active = secret.versions.active().filter(|_| has_info).map(Version::get);
        secret_match.is_metadata_hidden = !has_info;
        secret_match.ranges = reason.ranges;
        secret_match.matched_tags = reason.tags;
        secret_match.matched_description = reason.description;
        response.matches.push(secret_match);
    }
    Ok(Json(response))
}

/// The KV mounts that the caller may reach, and the caller as whom to list them. Empty mounts may be left out.
pub(super) async fn searchable_mounts(
    call: &Call,
    empty: EmptyMounts,
) -> Result<(Caller, Vec<Arc<LocatedMount>>), NativeError> {
    let (mut caller, mut mounts) = (call.caller.clone(), kv_mounts(call, empty).await?);
    // The grants decide about each name. Dropping unreachable mounts only saves time.
    match call.credential.token() {
        Some(token) => token.retain_usable(&mut mounts).await?,
        // As in every `store/` route, an administrator reaches all mounts.
        None if is_administrator(call).await? => caller.grants = Arc::new(Grants::all()),
        None => {}
    }
    Ok((caller, mounts))
}

/// The KV mounts of all namespaces, as of a read barrier. Empty mounts, and those that no rule of the caller's token reaches,
/// may be left out.
async fn kv_mounts(call: &Call, empty: EmptyMounts) -> Result<Vec<Arc<LocatedMount>>, OperationError> {
    let (app, deadline, root) = (&call.app, call.app.deadline(), Namespace::root());
    app.sealer.keyring_by(deadline).await?;
    app.cluster.read_barrier(deadline).await?;
    let prefixes = match call.credential.token() {
        Some(token) => Some(token.mount_prefixes().await?),
        None => None,
    };
    let prefixes = prefixes.as_deref();
    let mut namespaces = app.mounts.namespaces(&root, deadline).await?;
    namespaces.insert(0, root);
    let mounts = first_kv_mounts(call, &namespaces, prefixes, UNFILTERED_MOUNTS_MAX + 1).await?;
    if mounts.len() <= UNFILTERED_MOUNTS_MAX {
        return Ok(mounts);
    }
    let Some(stores) = app.operations.stores_with_secrets(&call.caller, deadline).await? else {
        return first_kv_mounts(call, &namespaces, prefixes, usize::MAX).await;
    };
    // Start from the cheaper list: the mounts that the rules reach, or the stores that have secrets. Looking up a store's mount
    // costs more than visiting a mount, but less than checking whether a mount is empty.
    let limit = match empty {
        EmptyMounts::Omit => stores.len() / 4,
        EmptyMounts::Allow => stores.len() * 2,
    };
    let mut mounts = first_kv_mounts(call, &namespaces, prefixes, limit + 1).await?;
    if mounts.len() > limit {
        return kv_mounts_of(call, &namespaces, &stores).await;
    }
    if matches!(empty, EmptyMounts::Omit) {
        mounts.retain(|mount| stores.binary_search(&Arc::new(mount.store())).is_ok());
    }
    Ok(mounts)
}

/// The KV mounts of these namespaces that have one of the sorted `stores`.
async fn kv_mounts_of(
    call: &Call,
    namespaces: &[Namespace],
    stores: &[Arc<StorePath>],
) -> Result<Vec<Arc<LocatedMount>>, OperationError> {
    let (app, deadline) = (&call.app, call.app.deadline());
    let mut mounts = Vec::new();
    for namespace in namespaces {
        let by_accessor = app.mounts.by_accessor(namespace, deadline).await?;
        let start = stores.partition_point(|store| store.namespace < namespace.home);
        let end = stores.partition_point(|store| store.namespace <= namespace.home);
        for store in &stores[start..end] {
            let mount = by_accessor.get(accessor_of(store));
            mounts.extend(
                mount
                    .filter(|mount| is_kv(mount) && mount.store() == **store)
                    .cloned(),
            );
        }
    }
    Ok(mounts)
}

/// A mount's path from the root namespace, with a trailing slash.
pub(super) fn full_path(mount: &LocatedMount) -> String {
    match mount.namespace.path.as_str() {
        "" => mount.path.clone(),
        namespace => format!("{namespace}/{}", mount.path),
    }
}

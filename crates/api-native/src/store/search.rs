//! The handler of the fuzzy search over all KV mounts. It finds the secrets that `store/list` shows to the caller.

use super::mount::is_administrator;
use crate::{
    audit::invalid_field,
    call::{Call, Json},
    errors::NativeError,
};
use conclave_catalog::index::{FuzzyQuery, SearchedStore};
use conclave_cluster::model::Version;
use conclave_proto::secret_search::{SearchSecrets, SecretMatch, SecretMatches};
use conclave_service::{
    mounts::{Engine, LocatedMount, Namespace},
    operations::OperationError,
};
use conclave_types::grants::{Action as Right, Grants};
use std::sync::Arc;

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
    let (mut caller, mut mounts) = (call.caller.clone(), kv_mounts(&call).await?);
    // The grants decide about each name. Dropping unreachable mounts only saves time.
    match call.credential.token() {
        Some(token) => token.retain_usable(&mut mounts).await?,
        // As in every `store/` route, an administrator reaches all mounts.
        None if is_administrator(&call).await? => caller.grants = Arc::new(Grants::all()),
        None => {}
    }
    mounts.sort_by_cached_key(|mounted| full_path(mounted));
    let stores = mounts.iter().map(|mounted| SearchedStore {
        store: mounted.store(),
        prefix: full_path(mounted),
    });
    let (app, query) = (&call.app, FuzzyQuery::new(&request.query));
    let page = app
        .operations
        .search_stores(&caller, stores.collect(), query.clone(), limit, app.deadline())
        .await?;
    let (grants, mut found) = (caller.current_grants(), SecretMatches::default());
    found.has_more = page.has_more;
    for (position, secret) in page.secrets {
        let (mounted, mut shown) = (&mounts[position], SecretMatch::default());
        (shown.namespace, shown.mount) = (mounted.namespace.path.as_str().to_owned(), mounted.path.clone());
        shown.name = secret.name.as_str().to_owned();
        shown.path = format!("{}{}", full_path(mounted), shown.name);
        let has_info = grants.allows(Right::Info, &mounted.store().secret(secret.name));
        shown.active = secret.versions.active().filter(|_| has_info).map(Version::get);
        shown.is_metadata_hidden = !has_info;
        shown.ranges = query.matched_ranges(&shown.path);
        found.matches.push(shown);
    }
    Ok(Json(found))
}

/// The KV mounts of all namespaces, as of a read barrier.
async fn kv_mounts(call: &Call) -> Result<Vec<Arc<LocatedMount>>, OperationError> {
    let (app, deadline, root) = (&call.app, call.app.deadline(), Namespace::root());
    app.sealer.keyring_by(deadline).await?;
    app.cluster.read_barrier(deadline).await?;
    let mut mounts = app.mounts.all(&root, deadline).await?;
    for namespace in app.mounts.namespaces(&root, deadline).await? {
        mounts.extend(app.mounts.all(&namespace, deadline).await?);
    }
    mounts.retain(|mounted| matches!(mounted.mount.engine, Engine::KvV1 | Engine::KvV2));
    Ok(mounts)
}

/// A mount's path from the root namespace, with a trailing slash.
fn full_path(mounted: &LocatedMount) -> String {
    match mounted.namespace.path.as_str() {
        "" => mounted.path.clone(),
        namespace => format!("{namespace}/{}", mounted.path),
    }
}

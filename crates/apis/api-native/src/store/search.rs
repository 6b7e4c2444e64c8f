//! The handler of the fuzzy search over all KV mounts. It finds the secrets that `store/list` shows to the caller.

use super::searched_mounts::{Purpose, full_path, searchable_mounts};
use crate::{
    audit::invalid_field,
    call::{Call, Json},
    errors::NativeError,
};
use conclave_catalog::index::{FuzzyQuery, SearchedStore};
use conclave_cluster::model::Version;
use conclave_proto::secret_search::{SearchSecrets, SecretMatch, SecretMatches};
use conclave_types::grants::Action as Right;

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
    let (app, query) = (&call.app, FuzzyQuery::new(&request.query));
    let (caller, mut mounts) = searchable_mounts(&call, Purpose::Search(&query, limit)).await?;
    mounts.sort_by_cached_key(|mount| full_path(mount));
    let stores = mounts.iter().map(|mount| SearchedStore {
        store: mount.store(),
        prefix: full_path(mount),
    });
    let page = app
        .operations
        .search_stores(&caller, stores.collect(), query, limit, app.deadline())
        .await?;
    let (grants, mut response) = (caller.current_grants(), SecretMatches::default());
    response.has_more = page.has_more;
    for ((position, secret), reason) in page.secrets.into_iter().zip(page.reasons) {
        let (mount, mut secret_match) = (&mounts[position], SecretMatch::default());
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

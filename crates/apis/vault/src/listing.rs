//! Builds `LIST` responses, with pagination by `after` and `limit`.

use super::{call::Call, envelope, errors::VaultError, query};
use conclave_api::ApiResponse;
use conclave_service::leases::LeaseContent;
use conclave_types::name::NamespacePath;
use serde::Serialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// The maximum number of names in one response.
pub const LISTED_MAX: usize = 100_000;

/// Responds with a sorted page of these names, without those that the token may not see.
///
/// # Errors
/// `Nothing` if no name is left.
pub fn list_response(call: &Call, mut keys: Vec<String>) -> Result<ApiResponse, VaultError> {
    let after = query::parameter(call.query(), "after").unwrap_or_default();
    keys.retain(|key| *key > after);
    keys.sort_unstable();
    keys.truncate(limit(call)?.unwrap_or(usize::MAX));
    list_response_in_order(call, keys)
}

/// The error for a list that is too long to return without pagination.
pub fn too_many_keys_error() -> VaultError {
    let reason = format!("the list has more than {LISTED_MAX} items: paginate with `limit` and `after`");
    VaultError::field("limit", reason)
}

/// Responds with a page of the accessors of all leases of one kind, in an arbitrary but stable order.
pub async fn accessors_response<T: LeaseContent>(
    call: &Call,
    namespace: &NamespacePath,
) -> Result<ApiResponse, VaultError> {
    let after = query::parameter(call.query(), "after").filter(|after| !after.is_empty());
    let (requested_limit, leases) = (limit(call)?, &call.app.leases);
    let page_size = requested_limit.unwrap_or(LISTED_MAX).min(LISTED_MAX);
    leases.record_listing::<T>(&call.caller, call.deadline()).await?;
    let page = leases.page::<T>(namespace, after.as_deref(), page_size, call.deadline());
    let page = page.await?;
    if page.has_more && requested_limit.is_none() {
        return Err(too_many_keys_error());
    }
    list_response_in_order(call, page.handles)
}

/// Returns these names in the given order, without those that the token may not see.
pub fn list_response_in_order(call: &Call, mut keys: Vec<String>) -> Result<ApiResponse, VaultError> {
    #[derive(Serialize)]
    struct Keys {
        keys: Vec<String>,
    }
    call.bearer.retain_visible(&mut keys);
    if keys.is_empty() {
        return Err(VaultError::Nothing);
    }
    Ok(envelope::ok(&call.caller, &Keys { keys }))
}

/// Responds with a page of `keys` and their `key_info`. `filter` removes the names that the caller may not see.
pub fn key_info_response<B>(
    call: &Call<B>,
    mut items: BTreeMap<String, Value>,
    filter: impl FnOnce(&mut Vec<String>),
) -> Result<ApiResponse, VaultError> {
    let after = query::parameter(call.query(), "after").unwrap_or_default();
    let page = items.keys().filter(|key| **key > after);
    let mut keys: Vec<String> = page.take(limit(call)?.unwrap_or(usize::MAX)).cloned().collect();
    filter(&mut keys);
    if keys.is_empty() {
        return Err(VaultError::Nothing);
    }
    items.retain(|key, _| keys.binary_search(key).is_ok());
    Ok(envelope::ok(
        &call.caller,
        &json!({"keys": keys, "key_info": items}),
    ))
}

/// The requested page size. `None` means all.
pub fn limit<B>(call: &Call<B>) -> Result<Option<usize>, VaultError> {
    let limit = query::number_parameter(call.query(), "limit")?.unwrap_or(0);
    Ok(usize::try_from(limit).ok().filter(|limit| *limit > 0))
}

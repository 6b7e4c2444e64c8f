//! Builds `LIST` responses, with pagination by `after` and `limit`.

use super::{call::Call, envelope, errors::Refusal, query};
use conclave_api::Answer;
use conclave_service::leases::Kept;
use conclave_types::name::NamespacePath;
use serde::Serialize;

/// The maximum number of names in one response.
pub const LISTED_MAX: usize = 100_000;

/// Responds with a sorted page of these names, without those that the token may not see.
///
/// # Errors
/// `Nothing` if no name is left.
pub fn answer(call: &Call, mut keys: Vec<String>) -> Result<Answer, Refusal> {
    let after = query::parameter(call.query(), "after").unwrap_or_default();
    keys.retain(|key| *key > after);
    keys.sort_unstable();
    keys.truncate(limit(call)?.unwrap_or(usize::MAX));
    answer_in_order(call, keys)
}

/// The error for a list that is too long to return without pagination.
pub fn too_many() -> Refusal {
    let reason = format!("the list has more than {LISTED_MAX} items: paginate with `limit` and `after`");
    Refusal::field("limit", reason)
}

/// Responds with a page of the accessors of all leases of one kind, in an arbitrary but stable order.
pub async fn handles<T: Kept>(call: &Call, namespace: &NamespacePath) -> Result<Answer, Refusal> {
    let after = query::parameter(call.query(), "after").filter(|after| !after.is_empty());
    let (wanted, leases) = (limit(call)?, &call.edge.leases);
    let most = wanted.unwrap_or(LISTED_MAX).min(LISTED_MAX);
    leases.record_listing::<T>(&call.caller, call.deadline()).await?;
    let page = leases.page::<T>(namespace, after.as_deref(), most, call.deadline());
    let page = page.await?;
    if page.has_more && wanted.is_none() {
        return Err(too_many());
    }
    answer_in_order(call, page.handles)
}

/// Returns these names in the given order, without those that the token may not see.
pub(super) fn answer_in_order(call: &Call, mut keys: Vec<String>) -> Result<Answer, Refusal> {
    #[derive(Serialize)]
    struct Keys {
        keys: Vec<String>,
    }
    call.bearer.retain_visible(&mut keys);
    if keys.is_empty() {
        return Err(Refusal::Nothing);
    }
    Ok(envelope::answer(&call.caller, &Keys { keys }))
}

/// The requested page size. `None` means all.
pub fn limit(call: &Call) -> Result<Option<usize>, Refusal> {
    let limit = query::number_in(call.query(), "limit")?.unwrap_or(0);
    Ok(usize::try_from(limit).ok().filter(|limit| *limit > 0))
}

//! Finds the token that a request names, by the token itself or by its accessor.

use super::super::{
    address::Address,
    errors::{Refusal, invalid},
    fields::Fields,
};
use conclave_api::Edge;
use conclave_service::leases::{By, Lease, Token};
use zeroize::Zeroizing;

/// Reads the token or accessor in a field. An empty one counts as missing.
pub(super) fn named(fields: &Fields, field: &'static str) -> Result<Option<Zeroizing<String>>, Refusal> {
    Ok(fields.string(field)?.filter(|supplied| !supplied.is_empty()))
}

/// Like [`named`], but fails with the message `missing`.
pub(super) fn required(
    fields: &Fields,
    field: &'static str,
    missing: &str,
) -> Result<Zeroizing<String>, Refusal> {
    let named = named(fields, field)?;
    named.ok_or_else(|| invalid(missing))
}

/// Finds a token in the request's namespace, after a read barrier.
pub(super) async fn find(
    edge: &Edge,
    address: &Address,
    by: By<'_>,
) -> Result<Option<Lease<Token>>, Refusal> {
    Ok(edge.leases.find_now(address.home(), by, edge.deadline()).await?)
}

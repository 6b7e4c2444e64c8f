//! Which token a request means: by what its holder presents, or by its accessor.

use super::super::{
    address::Address,
    errors::{Refusal, invalid},
    fields::Fields,
};
use conclave_api::Edge;
use conclave_service::leases::{By, Lease, Token};
use zeroize::Zeroizing;

/// What a request says of it, in the field that has this name. `None`: nothing.
pub(super) fn named(fields: &Fields, field: &'static str) -> Result<Option<Zeroizing<String>>, Refusal> {
    Ok(fields.string(field)?.filter(|said| !said.is_empty()))
}

/// As [`named`], where one has to be named.
pub(super) fn required(
    fields: &Fields,
    field: &'static str,
    missing: &str,
) -> Result<Zeroizing<String>, Refusal> {
    let named = named(fields, field)?;
    named.ok_or_else(|| invalid(missing))
}

/// The token of the request's namespace that this finds, as it is now.
pub(super) async fn find(
    edge: &Edge,
    address: &Address,
    by: By<'_>,
) -> Result<Option<Lease<Token>>, Refusal> {
    Ok(edge.leases.find_now(address.home(), by, edge.deadline()).await?)
}

//! Finds the token that a request names, by the token itself or by its accessor.

use super::super::{
    address::MountAddress,
    errors::{VaultError, invalid},
    fields::Fields,
};
use conclave_api::AppState;
use conclave_service::leases::{Lease, LeaseSelector, Token};
use zeroize::Zeroizing;

/// Reads the token or accessor in a field. An empty one counts as missing.
pub(super) fn parse_token_field(
    fields: &Fields,
    field: &'static str,
) -> Result<Option<Zeroizing<String>>, VaultError> {
    Ok(fields.string(field)?.filter(|token| !token.is_empty()))
}

/// Like [`parse_token_field`], but fails with the message `missing`.
pub(super) fn require_token_field(
    fields: &Fields,
    field: &'static str,
    missing: &str,
) -> Result<Zeroizing<String>, VaultError> {
    let token = parse_token_field(fields, field)?;
    token.ok_or_else(|| invalid(missing))
}

/// Finds a token in the request's namespace, after a read barrier.
pub(super) async fn find(
    app: &AppState,
    address: &MountAddress,
    selector: LeaseSelector<'_>,
) -> Result<Option<Lease<Token>>, VaultError> {
    Ok(app
        .leases
        .find_now(address.namespace_path(), selector, app.deadline())
        .await?)
}

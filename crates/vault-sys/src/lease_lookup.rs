//! Helpers that the routes for single leases and for prefixes share.

use conclave_api::ApiResponse;
use conclave_service::leases::LeaseSelector;
use conclave_vault::{call::Call, errors::VaultError, lease_id::parse, tokens::AnyToken};
use hyper::StatusCode;

/// Finds the lease with this ID in the request's namespace, after a read barrier.
pub(super) async fn find(call: &Call, id: &str) -> Result<Option<AnyToken>, VaultError> {
    let Some((path, lease)) = parse(id) else {
        return Ok(None);
    };
    let token = AnyToken::find(&call.app, &call.address, LeaseSelector::Id(lease)).await?;
    Ok(token.filter(|token| token.describe().content.path == path))
}

/// Normalizes a prefix to a directory: empty, or with one trailing slash.
pub(super) fn normalize_prefix(prefix: Option<&str>) -> String {
    match prefix.unwrap_or_default().trim_end_matches('/') {
        "" => String::new(),
        prefix => format!("{prefix}/"),
    }
}

/// The response to a revocation. It is always complete, but a caller that sent `sync=false` expects a 202.
pub(super) fn revocation_response(sync: Option<bool>) -> ApiResponse {
    ApiResponse::empty(match sync {
        Some(false) => StatusCode::ACCEPTED,
        _ => StatusCode::NO_CONTENT,
    })
}

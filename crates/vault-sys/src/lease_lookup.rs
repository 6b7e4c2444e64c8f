//! Helpers that the routes for single leases and for prefixes share.

use conclave_api::Answer;
use conclave_service::leases::By;
use conclave_vault::{call::Call, errors::Refusal, lease_id::parsed, tokens::AnyToken};
use hyper::StatusCode;

/// Finds the lease with this ID in the request's namespace, after a read barrier.
pub(super) async fn find(call: &Call, id: &str) -> Result<Option<AnyToken>, Refusal> {
    let Some((path, lease)) = parsed(id) else {
        return Ok(None);
    };
    let found = AnyToken::find(&call.edge, &call.address, By::Id(lease)).await?;
    Ok(found.filter(|found| found.description().content.path == path))
}

/// Normalizes a prefix to a directory: empty, or with one trailing slash.
pub(super) fn folder(prefix: Option<&str>) -> String {
    match prefix.unwrap_or_default().trim_end_matches('/') {
        "" => String::new(),
        prefix => format!("{prefix}/"),
    }
}

/// The response to a revocation. It is always complete, but a caller that sent `sync=false` expects a 202.
pub(super) fn done(sync: Option<bool>) -> Answer {
    Answer::empty(match sync {
        Some(false) => StatusCode::ACCEPTED,
        _ => StatusCode::NO_CONTENT,
    })
}

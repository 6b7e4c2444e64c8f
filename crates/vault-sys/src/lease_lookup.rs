//! What the endpoints for single leases and for prefixes share.

use conclave_api::Answer;
use conclave_service::leases::By;
use conclave_vault::{call::Call, errors::Refusal, lease_id::parsed, tokens::AnyToken};
use hyper::StatusCode;

/// The lease of the request's namespace that has this id, as it is now.
pub(super) async fn find(call: &Call, id: &str) -> Result<Option<AnyToken>, Refusal> {
    let Some((path, lease)) = parsed(id) else {
        return Ok(None);
    };
    let found = AnyToken::find(&call.edge, &call.address, By::Id(lease)).await?;
    Ok(found.filter(|found| found.description().content.path == path))
}

/// A prefix as a folder: nothing, or with one slash at its end.
pub(super) fn folder(prefix: Option<&str>) -> String {
    match prefix.unwrap_or_default().trim_end_matches('/') {
        "" => String::new(),
        prefix => format!("{prefix}/"),
    }
}

/// It is done in any case. Whoever did not want to wait is told that it was begun, as they expect.
pub(super) fn done(sync: Option<bool>) -> Answer {
    Answer::empty(match sync {
        Some(false) => StatusCode::ACCEPTED,
        _ => StatusCode::NO_CONTENT,
    })
}

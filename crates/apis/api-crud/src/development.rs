//! Routes that exist only in development environments: a stream of changes and the latest audit entries.
//! Elsewhere they return 404, and the native API serves the audit log.

use super::{HandlerResult, caller::Call, errors::CrudError, fields::CrudQuery, secrets::ok, uri::SecretUri};
use axum::Extension;
use conclave_api::ApiResponse;
use conclave_audit::AuditQuery;
use conclave_proto::audit_entry::AuditEntry;
use conclave_server::RequestContext;
use conclave_service::{
    operations::StreamKind,
    stream::{Filter, StreamSession, StreamStart},
};
use serde_json::json;
use std::sync::Arc;

/// The maximum number of audit entries returned.
const AUDIT_ENTRIES_MAX: usize = AuditQuery::LIMIT;
/// The resource for which the change stream is authorized.
const ALL_SECRETS_RESOURCE: &str = "openbao+kv2://secret";

pub(super) async fn events(
    call: Call,
    Extension(request_context): Extension<Arc<RequestContext>>,
) -> HandlerResult {
    let call = require_development(call)?;
    let (caller, _) = call
        .authorize_listing(&SecretUri::parse(ALL_SECRETS_RESOURCE)?)
        .await?;
    let (app, deadline) = (&call.app, call.app.deadline());
    let open = app.streams.open(&caller.principal);
    let open = open.map_err(|error| CrudError::Busy(error.to_string()))?;
    app.operations
        .open_stream(&caller, StreamKind::Changes, deadline)
        .await?;
    let position = app.streams.position(StreamStart::Now)?;
    let expires_s = call
        .claims
        .as_ref()
        .and_then(|claims| claims.named("exp")?.as_f64());
    let filter = Filter {
        until_ms: expires_s.map(|expires_s| (expires_s * 1_000.0) as u64),
        ..Filter::of(StreamKind::Changes)
    };
    let connection = request_context.connection.clone();
    let session = StreamSession::new(&app.streams, connection, caller, filter, position, open)?;
    Ok(ApiResponse::events(session.parts()))
}

pub(super) async fn audit(call: Call, query: CrudQuery) -> HandlerResult {
    let call = require_development(call)?;
    let limit = query
        .number("limit")?
        .map_or(AUDIT_ENTRIES_MAX, |limit| limit as usize);
    let audit_query = AuditQuery {
        limit: limit.clamp(1, AUDIT_ENTRIES_MAX),
        newest_first: true,
        ..AuditQuery::default()
    };
    let (operations, deadline) = (&call.app.operations, call.app.deadline());
    let page = operations
        .audit_list(&call.caller, &audit_query, deadline)
        .await?;
    let records: Vec<AuditEntry> = page.entries.iter().map(AuditEntry::from).collect();
    ok(json!({ "records": records }))
}

fn require_development(call: Call) -> Result<Call, CrudError> {
    if call.app.crud.is_for_development {
        Ok(call)
    } else {
        Err(CrudError::NoSuchRoute)
    }
}

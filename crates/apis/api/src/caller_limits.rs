//! The steps of admission that follow identification, whatever the credential was: the caller's limits, its slot, and
//! the mounts that its grants name.

use super::AppState;
use axum::http::request::Parts;
use conclave_audit::action_name;
use conclave_cluster::model::Action;
use conclave_identity::{AuthzPreconditions, CallerAuthError, Identity, source_of};
use conclave_proto::history::ChangeOptions;
use conclave_raft::transport::log_throttle::LogThrottleByKind;
use conclave_server::RequestContext;
use conclave_service::operations::{ApiKind, Caller, OperationError};
use conclave_types::grants::{Grants, Principal, PrincipalKind};
use std::sync::Arc;
use tokio::time::Instant;

/// Users' log filters refer to this target.
const LOG_TARGET: &str = "conclave::server::call";

/// Why a request was rejected before its body was read. The messages are sent to the caller.
#[derive(Debug, Clone, thiserror::Error)]
pub enum CallerAdmissionError {
    /// The caller could not be authenticated. The reason has already been logged and counted.
    #[error(
        "access denied: the caller could not be identified; present a client certificate issued by the \
         client CA"
    )]
    Unidentified,
    /// The caller is behind a proxy that terminates TLS, and presented no token or key.
    #[error(
        "access denied: the caller could not be identified; behind a proxy that terminates TLS \
         (proxy.addresses), only a token or a key identifies a caller"
    )]
    BehindProxy,
    /// The caller presented the certificate of a device that is deleted or not approved.
    #[error(
        "access denied: this device is unknown, was deleted, or is not approved; approve it with \
         `conclave device approve`, or join again with `conclave join`"
    )]
    UnknownDevice,
    /// The presented Tailscale API key is unknown, expired or deleted.
    #[error("access denied: the API key is unknown, expired or deleted")]
    UnknownKey,
    /// The key lacks the `secrets` scope, so it is valid only for the Tailscale API.
    #[error(
        "access denied: the API key lacks the scope `secrets`, so it is valid only for the Tailscale API"
    )]
    KeyWithoutSecrets,
    /// The caller is over its own limits.
    #[error(transparent)]
    Limited(OperationError),
    /// All concurrency slots are taken.
    #[error("the node is handling too many requests (limits.requests_in_flight); retry later")]
    Busy,
}

/// Binds the caller's `mount` rules to the stores at their paths. The read barrier makes every mount change that was
/// acknowledged before the request count. A caller without such a rule pays nothing.
pub async fn resolve_mounts(app: &AppState, mut caller: Caller) -> Result<Caller, CallerAdmissionError> {
    if caller.grants.mount_paths().next().is_none() {
        return Ok(caller);
    }
    let deadline = app.deadline();
    let resolution = async {
        app.sealer.keyring_by(deadline).await?;
        app.cluster.read_barrier(deadline).await?;
        app.mounts.resolve_grants(&caller.grants, deadline).await
    };
    // Boxed, because few callers get here.
    let grants = Box::pin(resolution)
        .await
        .map_err(CallerAdmissionError::Limited)?;
    caller.grants = grants;
    Ok(caller)
}

/// Admits an unauthenticated caller, for a login or a credential lookup. All callers at one address share its
/// limits. It gets all grants, so the API must restrict what it does.
pub fn admit_anonymous(
    app: &AppState,
    parts: &Parts,
    api: ApiKind,
    action: Action,
) -> Result<Caller, CallerAdmissionError> {
    let source = source_of(RequestContext::of(&parts.extensions).connection.remote.ip());
    let principal = Principal::new(PrincipalKind::Address, source.to_string());
    let identity = Identity {
        principal: principal.expect("an IP address is a valid principal name"),
        device: None,
        grants: Arc::new(Grants::all()),
    };
    admit_as(app, parts, Ok(identity), api, action)
}

/// Admits a caller that the API authenticated by a credential in the request. The connection's own identity
/// is ignored, because the permissions of two identities are never combined.
pub fn admit_as(
    app: &AppState,
    parts: &Parts,
    identity: Result<Identity, CallerAuthError>,
    api: ApiKind,
    action: Action,
) -> Result<Caller, CallerAdmissionError> {
    admit_with_shared_limits(app, parts, identity, None, api, action)
}

/// Like [`admit_as`], but the limits apply to `account`, so that one user's credentials share them.
pub fn admit_with_shared_limits(
    app: &AppState,
    parts: &Parts,
    identity: Result<Identity, CallerAuthError>,
    account: Option<Principal>,
    api: ApiKind,
    action: Action,
) -> Result<Caller, CallerAdmissionError> {
    let request_context = RequestContext::of(&parts.extensions);
    request_context.count_as(action_name(action));
    let identity = identity.map_err(|reason| {
        conclave_service::metric_definitions::count_authentication_failure(&reason);
        log_authentication_failure(request_context, &reason);
        CallerAdmissionError::Unidentified
    })?;
    let caller = Caller {
        principal: identity.principal,
        account,
        device: identity.device,
        grants: identity.grants,
        basis: AuthzPreconditions::default(),
        decision: None,
        asked: None,
        identity: None,
        remote: request_context.connection.remote,
        api,
        request_id: request_context.request_id.clone(),
        // The listener has rejected malformed headers.
        change: ChangeOptions::parse(&parts.headers).flatten().map(Arc::new),
    };
    let permit = app.operations.admit(&caller, action);
    let permit = permit.map_err(CallerAdmissionError::Limited)?;
    let slot = app.slots.take(&caller, permit);
    request_context.hold_slot(slot.ok_or(CallerAdmissionError::Busy)?);
    Ok(caller)
}

fn log_authentication_failure(request_context: &RequestContext, reason: &CallerAuthError) {
    static REPORTS: LogThrottleByKind = LogThrottleByKind::new();
    let (remote, request_id) = (&request_context.connection.remote, &request_context.request_id);
    let message = "rejected an unauthenticated caller";
    match REPORTS.count(reason.kind(), Instant::now()) {
        Some(rejection_count) => {
            tracing::warn!(target: LOG_TARGET, %remote, %request_id, %reason, refused = rejection_count, "{message}")
        }
        None => tracing::debug!(target: LOG_TARGET, %remote, %request_id, %reason, "{message}"),
    }
}

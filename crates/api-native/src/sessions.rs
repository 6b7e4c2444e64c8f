//! The handlers that begin, describe, renew and end browser sessions.

use super::{
    call::{Call, Json},
    errors::NativeError,
};
use conclave_api::{
    ApiResponse, AppState,
    session_auth::{self, SessionCredentials},
    token_auth::TokenLeases,
};
use conclave_proto::{messages::ErrorCode, session::SessionDescription};
use conclave_service::{
    leases::{BrowserSession, Lease, LeaseSelector, SessionTtls, Token},
    operations::OperationError,
};
use conclave_types::name::NamespacePath;
use hyper::{HeaderMap, StatusCode, Uri, header::SET_COOKIE};
use serde::Deserialize;

/// The body of these routes, which has no fields.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct NoFields {}

/// Begins a session for the request's token. This is the only response that contains the session's secret.
pub(super) async fn create(uri: Uri, headers: HeaderMap, call: Call) -> Result<ApiResponse, NativeError> {
    let NoFields {} = call.parse_body()?;
    let (app, invalid) = (&call.app, |reason: &str| {
        NativeError::new(ErrorCode::InvalidRequest, reason)
    });
    let Some(token) = call.credential.token() else {
        return Err(invalid("a session needs a Vault token in X-Vault-Token"));
    };
    let held = token.leases();
    // Otherwise a session could outlast its maximum age and its logout.
    if held.as_ref().is_some_and(|held| held.session.is_some()) {
        return Err(invalid(
            "a session cannot begin another; present a Vault token in X-Vault-Token",
        ));
    }
    if held.as_ref().is_some_and(|held| held.token.uses_left.is_some()) {
        return Err(invalid(
            "a token with a limited number of uses cannot begin a session",
        ));
    }
    let SessionCredentials {
        cookie,
        secret,
        lease,
    } = SessionCredentials::random(&uri, &headers);
    let ttls = SessionTtls {
        idle_ms: app.console.idle_timeout_ms,
        max_ms: app.console.session_max_ms,
    };
    let parent = held.as_ref().map(|held| (held.token.id, held.namespace));
    let session = app
        .leases
        .begin_session(&call.caller, parent, lease, ttls, app.deadline())
        .await?;
    let mut shown = describe(app, &session, held.and_then(|held| held.token.ends_ms));
    shown.secret = Some(secret);
    Ok(ApiResponse::json(StatusCode::OK, &shown).with_header(SET_COOKIE, cookie))
}

/// Describes the request's session. Like `whoami`, it is not audited.
pub(super) async fn show(call: Call) -> Result<Json<SessionDescription>, NativeError> {
    let (held, session) = presented(&call)?;
    let (app, root) = (&call.app, NamespacePath::root());
    let session = app
        .leases
        .find_now(&root, LeaseSelector::Id(session.id), app.deadline())
        .await?;
    describe_if_valid(app, &held, session).await
}

pub(super) async fn renew(call: Call) -> Result<Json<SessionDescription>, NativeError> {
    let NoFields {} = call.parse_body()?;
    let (held, session) = presented(&call)?;
    let app = &call.app;
    let renewal = app.leases.renew(
        &call.caller,
        session.clone(),
        app.console.idle_timeout_ms,
        app.deadline(),
    );
    describe_if_valid(app, &held, unless_ended(renewal.await)?).await
}

/// Ends the request's session and removes its cookie. If the session has already ended, the cookie stays, because it may be
/// that of a newer one.
pub(super) async fn log_out(
    uri: Uri,
    headers: HeaderMap,
    call: Result<Call, NativeError>,
) -> Result<ApiResponse, NativeError> {
    let response = ApiResponse::json(StatusCode::OK, &serde_json::json!({}));
    let call = match call {
        Err(error) if error.is_session_ended => return Ok(response),
        call => call?,
    };
    let NoFields {} = call.parse_body()?;
    let (app, (_, session)) = (&call.app, presented(&call)?);
    unless_ended(
        app.leases
            .revoke(&call.caller, session, false, app.deadline())
            .await,
    )?;
    Ok(response.with_header(SET_COOKIE, session_auth::expired_cookie(&uri, &headers)))
}

/// The session through which the request was admitted, and its token.
fn presented(call: &Call) -> Result<(TokenLeases<'_>, &Lease<BrowserSession>), NativeError> {
    let held = call.credential.token().and_then(|token| token.leases());
    let found = held.and_then(|held| held.session.map(|session| (held, session)));
    found.ok_or_else(NativeError::session_ended)
}

/// `None` if the command found that the session or its token had ended, which this node had not applied yet.
fn unless_ended<T>(result: Result<T, OperationError>) -> Result<Option<T>, OperationError> {
    match result {
        Ok(done) => Ok(Some(done)),
        Err(OperationError::Denied | OperationError::NotFound) => Ok(None),
        Err(error) => Err(error),
    }
}

async fn describe_if_valid(
    app: &AppState,
    held: &TokenLeases<'_>,
    session: Option<Lease<BrowserSession>>,
) -> Result<Json<SessionDescription>, NativeError> {
    let session = session.ok_or_else(NativeError::session_ended)?;
    let id = LeaseSelector::Id(held.token.id);
    let token = app
        .leases
        .find_now::<Token>(&held.namespace.home, id, app.deadline())
        .await?;
    let token = token.ok_or_else(NativeError::session_ended)?;
    Ok(Json(describe(app, &session, token.ends_ms)))
}

fn describe(
    app: &AppState,
    session: &Lease<BrowserSession>,
    token_ends_ms: Option<u64>,
) -> SessionDescription {
    let capped = |time_ms: Option<u64>| time_ms.into_iter().chain(token_ends_ms).min().unwrap_or_default();
    let mut shown = SessionDescription::default();
    (shown.now_ms, shown.idle_timeout_ms) = (session.seen_ms, app.console.idle_timeout_ms);
    (shown.expires_ms, shown.max_expires_ms) = (capped(session.ends_ms), capped(session.last_ms));
    shown
}

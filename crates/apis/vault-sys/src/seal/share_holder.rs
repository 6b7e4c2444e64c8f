//! Access to the rekey and root token routes.
//!
//! Submitting an unseal key or reading the progress needs no token. Starting or cancelling an attempt affects
//! all key holders, so it needs a token that allows it. Otherwise anyone could block the operators.

use axum::extract::FromRequestParts;
use conclave_api::AppState;
use conclave_service::operations::Caller;
use conclave_vault::{
    call::PublicCall,
    errors::{VaultError, invalid},
    routes::{AllowedCallers, RouteOptions},
};
use conclave_vault_policy::Operation;
use hyper::http::request::Parts;
use std::sync::Arc;

/// The options for a route that starts and cancels an attempt. Anyone can read the progress.
pub(super) const ATTEMPT_OPTIONS: RouteOptions = for_share_holders(&[Operation::Read, Operation::Help]);
/// The options for a route that accepts unseal keys.
pub(super) const UPDATE_OPTIONS: RouteOptions =
    for_share_holders(&[Operation::Read, Operation::Update, Operation::Help]);

const fn for_share_holders(operations: &'static [Operation]) -> RouteOptions {
    RouteOptions {
        callers: AllowedCallers::ShareHolders(operations),
        ignores_field_case: true,
        ..RouteOptions::UNAUDITED
    }
}

/// Extracts the caller of such a route, who may have no token.
pub(super) struct ShareHolder {
    pub(super) app: Arc<AppState>,
    pub(super) caller: Caller,
}

impl FromRequestParts<Arc<AppState>> for ShareHolder {
    type Rejection = VaultError;

    async fn from_request_parts(parts: &mut Parts, app: &Arc<AppState>) -> Result<Self, VaultError> {
        let Ok(call) = PublicCall::from_request_parts(parts, app).await;
        if parts.uri.path().contains("recovery") && call.app.sealer.automatic_seal_kind().is_none() {
            return Err(invalid(
                "this cluster has no recovery keys, because it has no automatic seal; rekey its unseal keys instead",
            ));
        }
        Ok(Self {
            app: call.app,
            caller: call.caller,
        })
    }
}

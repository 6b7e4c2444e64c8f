//! The routes that show, pause and resume what database and AWS mounts do outside the cluster. All require `operate` and are
//! audited.

use super::{
    call::{Call, Json},
    errors::{self, NativeError},
    get, post,
};
use axum::{Extension, Router};
use conclave_api::{AppState, middleware::Routes};
use conclave_cluster::model::Action::Operate;
use conclave_proto::external_effects::ExternalEffectsStatus;
use conclave_service::operations::{ApiKind, Caller, OperationError};
use futures::future::BoxFuture;
use std::sync::Arc;

/// The functions behind the routes. They are passed in, because their crate depends on the Vault API.
#[derive(Clone, Copy)]
pub struct ExternalEffects {
    /// Checks no permission.
    pub status: StatusFn,
    pub pause: ChangeFn,
    pub resume: ChangeFn,
}

type StatusFn = for<'a> fn(&'a Arc<AppState>) -> BoxFuture<'a, Result<ExternalEffectsStatus, OperationError>>;
/// Authorizes and audits the caller itself.
type ChangeFn = for<'a> fn(&'a Arc<AppState>, &'a Caller) -> BoxFuture<'a, Result<(), OperationError>>;
type StatusResponse = Result<Json<ExternalEffectsStatus>, NativeError>;

/// The routes below `external-effects`.
pub fn external_effects_router(effects: ExternalEffects) -> Router<Arc<AppState>> {
    let routes = Routes::new(ApiKind::Conclave, "/conclave/v1/", errors::rejection_response)
        .route("external-effects", Operate, get(status))
        .route("external-effects/pause", Operate, post(pause))
        .route("external-effects/resume", Operate, post(resume));
    Router::from(routes).layer(Extension(effects))
}

async fn status(Extension(effects): Extension<ExternalEffects>, call: Call) -> StatusResponse {
    call.app.operator.look_at_status(&call.caller).await?;
    Ok(Json((effects.status)(&call.app).await?))
}

async fn pause(Extension(effects): Extension<ExternalEffects>, call: Call) -> StatusResponse {
    (effects.pause)(&call.app, &call.caller).await?;
    Ok(Json((effects.status)(&call.app).await?))
}

async fn resume(Extension(effects): Extension<ExternalEffects>, call: Call) -> StatusResponse {
    (effects.resume)(&call.app, &call.caller).await?;
    Ok(Json((effects.status)(&call.app).await?))
}

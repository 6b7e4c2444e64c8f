//! The entry point of Vault's API. A request passes CORS, mount resolution, quotas and its route, in that order.

use crate::{
    address::Dispatcher,
    backend::Backends,
    cors, error_response, quotas,
    routes::{FromPkiListener, build_router},
};
use axum::{
    Router,
    extract::Request,
    http::{StatusCode, Uri},
    response::{IntoResponse, Response},
};
use conclave_api::{AppState, nested::Responder};
use conclave_proto::session::NODE_HEADER;
use std::sync::Arc;
use tower::ServiceExt;

/// The routes that even a sealed or partitioned node serves. They bypass mount resolution and quotas.
#[derive(Clone, Copy)]
pub struct StatusRoutes {
    pub router: fn() -> Router<Arc<AppState>>,
    /// Whether a request is for that router.
    pub matches: fn(&Uri) -> bool,
}

/// Responds to everything below `/v1/`. A request that is not for `status_routes` goes to one of `backends`, within its
/// quota.
pub fn responder(app: Arc<AppState>, backends: Backends, status_routes: StatusRoutes) -> Responder {
    let status = (status_routes.router)().with_state(app.clone());
    let table = quotas::with_rate_limits(build_router(backends, app.clone()), app.clone());
    let parts = Arc::new((status, Dispatcher { app, backends, table }));
    Arc::new(move |request| {
        let parts = parts.clone();
        Box::pin(async move {
            let (status, dispatcher) = &*parts;
            cors::with_cors(request, |request| {
                if (status_routes.matches)(request.uri()) && !FromPkiListener::marks(request.extensions()) {
                    Box::pin(respond_with_status(&dispatcher.app, status, request))
                } else {
                    dispatcher.respond(request)
                }
            })
            .await
        })
    })
}

/// Restricts a [`responder`] to the routes that `pki.listen` serves. Both share their quotas.
pub fn pki_responder(responder: Responder) -> Responder {
    Arc::new(move |mut request| {
        request.extensions_mut().insert(FromPkiListener);
        responder(request)
    })
}

async fn respond_with_status(app: &AppState, status: &Router, request: Request) -> Response {
    // A load balancer must not scatter unseal keys over the nodes.
    let requested_node = request.headers().get(NODE_HEADER);
    if requested_node.is_some_and(|node_name| node_name != app.node_name.as_str()) {
        let message = "the request reached another node than the one that X-Conclave-Node names";
        return error_response(StatusCode::MISDIRECTED_REQUEST, message).into_response();
    }
    let response = status.clone().oneshot(request).await;
    response.unwrap_or_else(|never| match never {})
}

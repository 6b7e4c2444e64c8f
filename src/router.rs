//! The HTTP router of a node: every API under its prefix.
//!
//! | prefix                          | crate                    |
//! |---------------------------------|--------------------------|
//! | `/api/`                         | `conclave-api-setec`     |
//! | `/api/secrets`                  | `conclave-api-crud`      |
//! | `/api/v2`                       | `conclave-api-tailscale` |
//! | `/conclave/v1/`                 | `conclave-api-native`    |
//! | `/v1/`                          | `conclave-vault`         |
//! | `/secret-manager/`, `/metadata` | `conclave-api-scaleway`  |
//! | `/ui/`                          | `conclave-console`       |
//!
//! An unknown path gets a plain-text 404, unless it is below a prefix whose API has its own error format.

use crate::{backends::BACKENDS, pki_limiter::limit_pki_requests};
use axum::{
    Router,
    extract::{Request, State},
    routing::any,
};
use conclave_api::{
    ApiResponse, AppState,
    middleware::{GuardedHandler, MiddlewareSettings, RejectionRenderer},
    nested::NestedRouter,
};
use conclave_api_crud as crud;
use conclave_api_native as native;
use conclave_api_scaleway as scaleway;
use conclave_api_setec as setec;
use conclave_api_tailscale as tailscale;
use conclave_server::RouteLabels;
use conclave_service::operations::ApiKind;
use conclave_vault::backend::Backends;
use futures::FutureExt;
use hyper::{
    HeaderMap, Method, StatusCode,
    header::{HeaderValue, LOCATION},
};
use std::sync::Arc;
use tower::{Service, service_fn};

/// The routers of a node's listeners.
pub(crate) struct Routers {
    pub(crate) api: Router,
    /// For `pki.listen`, which has no TLS. It has only CRLs, OCSP and CA certificates.
    pub(crate) pki: Router,
}

/// Routes requests to all APIs.
pub fn router(app: Arc<AppState>) -> Router {
    routers(app, BACKENDS).api
}

/// The routers for these secrets engines and auth methods.
pub(crate) fn routers(app: Arc<AppState>, backends: Backends) -> Routers {
    let mut vault = NestedRouter {
        entering: middleware_settings(ApiKind::Vault.as_str(), None, conclave_vault::error_response),
        is_by_any_name: conclave_vault_sys::is_health_check,
        respond: conclave_vault::responder(app.clone(), backends, conclave_vault_sys::STATUS_ROUTES),
    };
    let root_handler = GuardedHandler {
        entering: MiddlewareSettings {
            by_any_name: true,
            ..middleware_settings(ApiKind::Conclave.as_str(), Some("health"), ApiResponse::text)
        },
        handler: serve_root,
    };
    let fallback_handler = GuardedHandler {
        entering: middleware_settings(MiddlewareSettings::NO_API, None, ApiResponse::text),
        handler: async || not_found(),
    };
    let public_vault = NestedRouter {
        respond: limit_pki_requests(conclave_vault::pki_responder(vault.respond.clone()), &app),
        ..vault.clone()
    };
    let pki = Router::new()
        .nest_service("/v1", public_vault)
        .fallback(fallback_handler.clone())
        .with_state(app.clone());
    let console = if app.console.enabled {
        conclave_console::router().merge(native::console_router())
    } else {
        Router::new()
    };
    let has_console = app.console.enabled;
    let vault = service_fn(move |request: Request| {
        match conclave_console::login_callback_page(&request).filter(|_| has_console) {
            Some(page) => conclave_console::redirect_form(request, page)
                .never_error()
                .boxed()
                .left_future(),
            None => vault.call(request).right_future(),
        }
    });
    let effects = native::ExternalEffects {
        status: conclave_effects::pause::status,
        pause: conclave_effects::pause::pause,
        resume: conclave_effects::pause::resume,
        published_copy: conclave_vault_database::published_copy,
    };
    let apis = Router::new()
        .merge(console)
        .merge(setec::router())
        .merge(native::router_with(Some(effects)))
        .merge(native::external_effects_router(effects))
        .merge(scaleway::router())
        .merge(crud::router())
        .merge(tailscale::router())
        .nest_service("/v1", vault)
        .route("/", any(root_handler))
        .fallback(fallback_handler);
    // A task's steps go through all other routes. No API depends on another, so they are connected here.
    let tasks = native::task_router(
        apis.clone().with_state(app.clone()),
        conclave_vault::parse_policy_rules,
    );
    let api = apis.merge(tasks).with_state(app);
    Routers { api, pki }
}

fn middleware_settings(
    api: &'static str,
    metric_action: Option<&'static str>,
    refuse: RejectionRenderer,
) -> MiddlewareSettings {
    let labels = RouteLabels {
        api,
        counted: metric_action,
        action: None,
    };
    MiddlewareSettings {
        asked: labels,
        refuse,
        by_any_name: false,
    }
}

/// Serves `/`, which load balancers check by default. A user who opens it in a browser is sent to the console.
async fn serve_root(State(app): State<Arc<AppState>>, method: Method, headers: HeaderMap) -> ApiResponse {
    if app.console.enabled && conclave_console::is_navigation(&method, &headers) {
        let console = HeaderValue::from_static(conclave_console::PATH);
        return ApiResponse::empty(StatusCode::TEMPORARY_REDIRECT).with_header(LOCATION, console);
    }
    native::root_health_response(&app, &method).unwrap_or_else(not_found)
}

fn not_found() -> ApiResponse {
    ApiResponse::text(StatusCode::NOT_FOUND, "not found")
}

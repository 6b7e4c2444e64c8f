//! The HTTP router of a node: every API under its prefix.
//!
//! | prefix                          | crate                    |
//! |---------------------------------|--------------------------|
//! | `/api/`                         | `conclave-api-setec`     |
//! | `/api/secrets`                  | `conclave-api-crud`      |
//! | `/api/v2`                       | `conclave-api-tailscale` |
//! | `/conclave/v1/`                 | `conclave-api-native`    |
//! | `/v1/`                          | `conclave-vault-sys`     |
//! | `/secret-manager/`, `/metadata` | `conclave-api-scaleway`  |
//!
//! An unknown path gets a plain-text 404, unless it is below a prefix whose API has its own error format.

use crate::backends::BACKENDS;
use axum::{Router, extract::State, routing::any};
use conclave_api::{
    Answer, Edge,
    entering::{Entered, Entering, Refuse},
    nested::Nested,
};
use conclave_api_crud as crud;
use conclave_api_native as native;
use conclave_api_scaleway as scaleway;
use conclave_api_setec as setec;
use conclave_api_tailscale as tailscale;
use conclave_server::Asked;
use conclave_service::operations::Dialect;
use conclave_vault::backend::Backends;
use hyper::{Method, StatusCode};
use std::sync::Arc;

/// Routes requests to all APIs.
pub fn router(edge: Arc<Edge>) -> Router {
    router_with(edge, BACKENDS)
}

/// Like [`router`], with these secrets engines and auth methods.
pub(crate) fn router_with(edge: Arc<Edge>, backends: Backends) -> Router {
    let vault = Nested {
        entering: entering(Dialect::Vault.as_str(), None, conclave_vault::refuse),
        is_by_any_name: conclave_vault_sys::asks_for_health,
        router: conclave_vault_sys::router(edge.clone(), backends),
    };
    let at_root = Entered {
        entering: Entering {
            by_any_name: true,
            ..entering(Dialect::Conclave.as_str(), Some("health"), Answer::text)
        },
        handler: at_root,
    };
    let elsewhere = Entered {
        entering: entering("none", None, Answer::text),
        handler: async || nothing_here(),
    };
    Router::new()
        .merge(setec::router())
        .merge(native::router())
        .merge(scaleway::router())
        .merge(crud::router())
        .merge(tailscale::router())
        .nest_service("/v1", vault)
        .route("/", any(at_root))
        .fallback(elsewhere)
        .with_state(edge)
}

fn entering(api: &'static str, counted: Option<&'static str>, refuse: Refuse) -> Entering {
    let asked = Asked {
        api,
        counted,
        action: None,
    };
    Entering {
        asked,
        refuse,
        by_any_name: false,
    }
}

/// Serves `/`, which load balancers check by default.
async fn at_root(State(edge): State<Arc<Edge>>, method: Method) -> Answer {
    native::answer_at_root(&edge, &method).unwrap_or_else(nothing_here)
}

fn nothing_here() -> Answer {
    Answer::text(StatusCode::NOT_FOUND, "not found")
}

//! The keys and devices part of Tailscale's API (v2).
//!
//! | module | purpose |
//! |---|---|
//! | `caller` | authentication by key or token, and scope checks |
//! | `fields` | body fields and query parameters |
//! | `errors` | error statuses and bodies |
//! | `keys` | creating, reading, updating and deleting keys |
//! | `key_view` | the JSON of a key |
//! | `oauth` | the OAuth token endpoint |
//! | `devices` | managing devices |
//!
//! `docs/api/tailscale-keys.md` lists the differences from Tailscale.
//!
//! May depend on `conclave-api` and the crates below it, never on another API.
//!
//! The supported API is `conclave-client` plus the items already released; everything else is internal.

mod caller;
mod devices;
mod errors;
mod fields;
mod key_view;
mod keys;
mod oauth;

use axum::Router;
use conclave_api::{ApiResponse, AppState, routes};
use conclave_cluster::model::Action::{Configure, Delete, Grant, Info, List, Login, Refill, Revoke};
use errors::TailscaleError;
use std::sync::Arc;

type Routes = routes::Routes<TailscaleError>;
type HandlerResult = Result<ApiResponse, TailscaleError>;

/// The routes of the Tailscale API.
pub fn router() -> Router<Arc<AppState>> {
    let routes = Routes::with_prefix("")
        .get("/tailnet/{tailnet}/keys", List, keys::list)
        .post("/tailnet/{tailnet}/keys", Grant, keys::create)
        .get("/tailnet/{tailnet}/keys/{key}", Info, keys::show)
        .put("/tailnet/{tailnet}/keys/{key}", Refill, keys::update)
        .delete("/tailnet/{tailnet}/keys/{key}", Revoke, keys::delete)
        .post("/oauth/token", Login, oauth::token)
        .get("/tailnet/{tailnet}/devices", List, devices::list)
        .get("/device/{device}", Info, devices::show)
        .delete("/device/{device}", Delete, devices::delete)
        .post("/device/{device}/authorized", Configure, devices::authorize)
        .post("/device/{device}/tags", Configure, devices::set_tags);
    Router::new()
        .nest(PREFIX, routes.into_router_with_fallback())
        .route("/api/v2/", routes::not_found_route::<TailscaleError>())
}

/// Every path under this prefix, even an unknown one, gets a response in this API's format.
const PREFIX: &str = "/api/v2";

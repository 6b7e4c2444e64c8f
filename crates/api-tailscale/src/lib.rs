//! Tailscale's API of keys and machines (v2).
//!
//! | file       | idea                                                              |
//! |------------|-------------------------------------------------------------------|
//! | `caller`   | who calls, by the key or token that is presented, and what he may |
//! | `fields`   | what a request says, in its body and its query                    |
//! | `errors`   | each refusal's status and body                                    |
//! | `keys`     | making, showing, changing and deleting keys                       |
//! | `shown_key` | keys as callers read them                                        |
//! | `oauth`    | tokens for OAuth clients                                          |
//! | `devices`  | the machines that joined                                          |
//!
//! Differences from upstream and their reasons are in `docs/api/tailscale-keys.md`.
//!
//! May depend on `conclave-api` and the crates below it, never on another API.

mod caller;
mod devices;
mod errors;
mod fields;
mod keys;
mod oauth;
mod shown_key;

use axum::Router;
use conclave_api::{Answer, Edge, routes};
use conclave_cluster::model::Action::{Configure, Delete, Grant, Info, List, Login, Refill, Revoke};
use errors::Refusal;
use std::sync::Arc;

type Routes = routes::Routes<Refusal>;
/// What a handler answers.
type Answered = Result<Answer, Refusal>;

/// Its routes.
pub fn router() -> Router<Arc<Edge>> {
    let routes = Routes::below("")
        .get("/tailnet/{tailnet}/keys", List, keys::list)
        .post("/tailnet/{tailnet}/keys", Grant, keys::create)
        .get("/tailnet/{tailnet}/keys/{key}", Info, keys::show)
        .put("/tailnet/{tailnet}/keys/{key}", Refill, keys::change)
        .delete("/tailnet/{tailnet}/keys/{key}", Revoke, keys::delete)
        .post("/oauth/token", Login, oauth::token)
        .get("/tailnet/{tailnet}/devices", List, devices::list)
        .get("/device/{device}", Info, devices::show)
        .delete("/device/{device}", Delete, devices::delete)
        .post("/device/{device}/authorized", Configure, devices::authorize)
        .post("/device/{device}/tags", Configure, devices::set_tags);
    Router::new()
        .nest(PREFIX, routes.answering_all())
        .route("/api/v2/", routes::nothing::<Refusal>())
}

/// Below it everything is answered as this API answers.
const PREFIX: &str = "/api/v2";

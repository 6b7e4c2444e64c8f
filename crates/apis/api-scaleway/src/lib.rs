//! Scaleway's Secret Manager API (v1beta1).
//!
//! | module | purpose |
//! |---|---|
//! | `caller` | authentication by API key |
//! | `key_recheck` | rechecking the key before a 4xx response |
//! | `location` | resolving a project and region to a KV mount |
//! | `path_params` | the secret ID and revision in a path |
//! | `path_segments` | reading the segments of a path |
//! | `revision` | parsing a revision |
//! | `body` | body fields |
//! | `query` | query parameters |
//! | `error_subject` | the resource that an error names |
//! | `argument` | the error for an invalid argument |
//! | `errors` | error statuses and bodies |
//! | `responses` | the JSON of secrets and versions |
//! | `secret_fields` | the fields of a request that creates or updates a secret |
//! | `secrets` | creating, reading, updating and deleting secrets |
//! | `versions` | the same for versions |
//! | `access` | returning a version's data |
//! | `payload` | decoding a version's data |
//! | `types` | validating data against the secret's type |
//! | `pem` | validating PEM blocks |
//! | `ephemeral` | expiry of versions |
//! | `time_text` | timestamps that keep their original text |
//! | `lists` | listing and browsing secrets |
//! | `metadata` | the platform metadata route |
//!
//! `docs/api/scaleway.md` lists the differences from Scaleway.
//!
//! May depend on `conclave-api` and the crates below it, never on another API.
//!
//! The supported API is `conclave-client` plus the items already released; everything else is internal.

mod access;
mod argument;
mod body;
mod caller;
mod ephemeral;
mod error_subject;
mod errors;
mod key_recheck;
mod lists;
mod location;
mod metadata;
mod path_params;
mod path_segments;
mod payload;
mod pem;
mod query;
mod responses;
mod revision;
mod secret_fields;
mod secrets;
mod time_text;
mod types;
mod versions;

use axum::{Router, middleware::from_fn};
use conclave_api::{ApiResponse, AppState, routes};
use conclave_cluster::model::Action::{Configure, Delete, DeleteVersion, Get, Info, List, Put, Restore};
use errors::ScalewayError;
use std::sync::Arc;

type Routes = routes::Routes<ScalewayError>;
type HandlerResult = Result<ApiResponse, ScalewayError>;

/// The routes of the Scaleway API.
pub fn router() -> Router<Arc<AppState>> {
    let secrets = Routes::with_prefix("/v1beta1/regions/{region}")
        .get("/secrets", List, lists::secrets)
        .post("/secrets", Put, secrets::create)
        .get("/secrets/browse", List, lists::browse)
        .get("/secrets/{secret}", Info, secrets::show)
        .patch("/secrets/{secret}", Configure, secrets::update)
        .delete("/secrets/{secret}", Delete, secrets::delete)
        .post("/secrets/{secret}/restore", Restore, secrets::restore)
        .post("/secrets/{secret}/protect", Configure, secrets::protect)
        .post("/secrets/{secret}/unprotect", Configure, secrets::unprotect)
        .post("/secrets/{secret}/add-owner", Configure, secrets::add_owner)
        .get("/secrets/{secret}/versions", Info, versions::list)
        .post("/secrets/{secret}/versions", Put, versions::create)
        .get("/secrets/{secret}/versions/{revision}", Info, versions::show)
        .patch(
            "/secrets/{secret}/versions/{revision}",
            Configure,
            versions::update,
        )
        .delete(
            "/secrets/{secret}/versions/{revision}",
            DeleteVersion,
            versions::delete,
        )
        .get(
            "/secrets/{secret}/versions/{revision}/access",
            Get,
            access::access,
        )
        .post(
            "/secrets/{secret}/versions/{revision}/enable",
            Restore,
            versions::enable,
        )
        .post(
            "/secrets/{secret}/versions/{revision}/disable",
            Configure,
            versions::disable,
        )
        .post(
            "/secrets/{secret}/versions/{revision}/restore",
            Restore,
            versions::restore,
        )
        .get(
            "/secrets-by-path/versions/{revision}/access",
            Get,
            access::access_by_path,
        )
        .get("/tags", List, lists::tags)
        .get("/secret-types", List, lists::types);
    Router::new()
        .nest(
            PREFIX,
            secrets
                .into_router_with_fallback()
                .layer(from_fn(key_recheck::recheck_key)),
        )
        .route("/secret-manager/", routes::not_found_route::<ScalewayError>())
        .route(
            "/metadata",
            routes::unauthenticated_get::<ScalewayError, _, _>(metadata::show),
        )
}

/// Every path under this prefix, even an unknown one, gets a response in this API's format.
const PREFIX: &str = "/secret-manager";

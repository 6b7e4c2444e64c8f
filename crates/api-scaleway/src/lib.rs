//! Scaleway's Secret Manager API (v1beta1).
//!
//! | file         | idea                                                                        |
//! |--------------|-----------------------------------------------------------------------------|
//! | `caller`     | who calls, by the key that is presented, and in which region                |
//! | `known`      | whether the key still lives of whoever is refused                           |
//! | `place`      | where a project's secrets of a region lie, and how their names are said     |
//! | `address`    | which secret or version a path names                                        |
//! | `path_segments` | reads the segments of a path                                             |
//! | `revision`   | how a path names a version                                                  |
//! | `body`       | what a request's body says                                                  |
//! | `query`      | what its query says                                                         |
//! | `subject`    | what a request was about, for refusals                                      |
//! | `argument`   | what is wrong with one thing that it says                                   |
//! | `errors`     | each refusal's status and body                                              |
//! | `answers`    | secrets and versions as they are shown                                      |
//! | `said`       | what a request says of a secret                                             |
//! | `secrets`    | making, showing, changing and deleting secrets                              |
//! | `versions`   | the same of their versions                                                  |
//! | `access`     | handing out a version's data                                                |
//! | `payload`    | a version's data, as a request brings it                                    |
//! | `types`      | what a secret's type asks of its versions' data                             |
//! | `pem`        | PEM blocks                                                                  |
//! | `ephemeral`  | when versions end by themselves                                             |
//! | `moment`     | a time, answered as it came                                                 |
//! | `lists`      | finding secrets                                                             |
//! | `metadata`   | what the API is a part of                                                   |
//!
//! Differences from upstream and their reasons are in `docs/api/scaleway.md`.
//!
//! May depend on `conclave-api` and the crates below it, never on another API.

mod access;
mod address;
mod answers;
mod argument;
mod body;
mod caller;
mod ephemeral;
mod errors;
mod known;
mod lists;
mod metadata;
mod moment;
mod path_segments;
mod payload;
mod pem;
mod place;
mod query;
mod revision;
mod said;
mod secrets;
mod subject;
mod types;
mod versions;

use axum::{Router, middleware::from_fn};
use conclave_api::{Answer, Edge, routes};
use conclave_cluster::model::Action::{Configure, Delete, DeleteVersion, Get, Info, List, Put, Restore};
use errors::Refusal;
use std::sync::Arc;

type Routes = routes::Routes<Refusal>;
/// What a handler answers.
type Answered = Result<Answer, Refusal>;

/// Its routes.
pub fn router() -> Router<Arc<Edge>> {
    let secrets = Routes::below("/v1beta1/regions/{region}")
        .get("/secrets", List, lists::secrets)
        .post("/secrets", Put, secrets::create)
        .get("/secrets/browse", List, lists::browse)
        .get("/secrets/{secret}", Info, secrets::show)
        .patch("/secrets/{secret}", Configure, secrets::change)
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
            versions::change,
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
        .nest(PREFIX, secrets.answering_all().layer(from_fn(known::or_unknown)))
        .route("/secret-manager/", routes::nothing::<Refusal>())
        .route("/metadata", routes::open::<Refusal, _, _>(metadata::show))
}

/// Below it everything is answered as this API answers.
const PREFIX: &str = "/secret-manager";

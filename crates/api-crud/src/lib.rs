//! The CRUD secrets API: canonical URIs, tokens of an identity provider, decisions of a policy decision point.
//!
//! | file          | idea                                                                      |
//! |---------------|----------------------------------------------------------------------------|
//! | `uri`         | canonical secret URIs                                                      |
//! | `caller`      | who calls, by the identity provider's token                                |
//! | `place`       | where URIs lead                                                            |
//! | `purpose`     | what can be asked, and what it needs                                       |
//! | `decide`      | whether a call may do it                                                   |
//! | `foreseen`    | a decision that a bulk request obtained in advance                         |
//! | `fields`      | what a request says                                                        |
//! | `secrets`     | writing, reading, rotating and deleting values                             |
//! | `metadata`    | what is said of secrets, their versions and owners                         |
//! | `lists`       | their names                                                                |
//! | `bulk`        | several operations in one request                                          |
//! | `transfer`    | copying and moving                                                         |
//! | `development` | what happens, for whoever develops against it                              |
//! | `errors`      | each refusal's status, code and words                                      |
//!
//! Differences from upstream and their reasons are in `docs/api/crud.md`.
//!
//! May depend on `conclave-api` and the crates below it, never on another API.

mod bulk;
mod caller;
mod decide;
mod development;
mod errors;
mod fields;
mod foreseen;
mod lists;
mod metadata;
mod place;
mod purpose;
mod secrets;
mod transfer;
mod uri;

use axum::Router;
use conclave_api::{Answer, Edge, routes};
use conclave_cluster::model::Action::{
    AuditRead, Configure, Delete, DeleteVersion, Get, Info, List, Put, Restore,
};
use errors::Refusal;
use std::sync::Arc;

type Routes = routes::Routes<Refusal>;
/// What a handler answers.
type Answered = Result<Answer, Refusal>;

/// Its routes.
pub fn router() -> Router<Arc<Edge>> {
    let secrets = Routes::below("")
        .get("/", Get, secrets::read_yaml)
        .post("/", Put, secrets::write)
        .delete("/", Delete, secrets::delete)
        .get("/value", Get, secrets::read)
        .post("/rotate", Put, secrets::rotate)
        .get("/metadata", List, lists::list)
        .get("/metadata/detail", Info, metadata::detail)
        .get("/metadata/keys", Info, metadata::keys)
        .get("/metadata/versions", Info, metadata::versions)
        .post("/metadata/owner", Configure, metadata::set_owner)
        .get("/keys", Info, metadata::keys)
        .get("/versions", Info, metadata::versions)
        .post("/undelete", Restore, metadata::undelete)
        .post("/destroy-versions", DeleteVersion, metadata::destroy_versions)
        .post("/bulk", Put, bulk::bulk)
        .post("/copy", Put, transfer::copy)
        .post("/move", Put, transfer::relocate)
        .get("/search", List, lists::search)
        .get("/events", List, development::events)
        .get("/audit", AuditRead, development::audit);
    Router::new()
        .nest("/api/secrets", secrets.answering_all())
        .route("/api/secrets/", routes::nothing::<Refusal>())
}

//! The CRUD secrets API. It addresses secrets by URIs such as `openbao+kv2://secret/app/api`, authenticates
//! callers by an identity provider's JWT, and can delegate authorization to a policy decision point.
//!
//! | module | purpose |
//! |---|---|
//! | `uri` | parsing canonical secret URIs |
//! | `caller` | authentication |
//! | `location` | resolving a URI to a mount and a secret name |
//! | `crud_operation` | the operations, and the scope and permissions that each requires |
//! | `authorize` | authorization |
//! | `prefetched` | a decision that a bulk request obtained in advance |
//! | `fields` | body fields and query parameters |
//! | `secrets` | writing, reading, rotating and deleting values |
//! | `metadata` | metadata, versions and owners |
//! | `lists` | listing and searching names |
//! | `bulk` | several operations in one request |
//! | `transfer` | copying and moving |
//! | `development` | routes for development environments only |
//! | `errors` | error statuses, codes and messages |
//!
//! `docs/api/crud.md` lists the differences from the API that `secrets-sdk` was written for.
//!
//! May depend on `conclave-api` and the crates below it, never on another API.
//!
//! The supported API is `conclave-client` plus the items already released; everything else is internal.

mod authorize;
mod bulk;
mod caller;
mod crud_operation;
mod development;
mod errors;
mod fields;
mod lists;
mod location;
mod metadata;
mod prefetched;
mod secrets;
mod transfer;
mod uri;

use axum::Router;
use conclave_api::{ApiResponse, AppState, routes};
use conclave_cluster::model::Action::{
    AuditRead, Configure, Delete, DeleteVersion, Get, Info, List, Put, Restore,
};
use errors::CrudError;
use std::sync::Arc;

type Routes = routes::Routes<CrudError>;
type HandlerResult = Result<ApiResponse, CrudError>;

/// The routes of the CRUD API, under `/api/secrets`.
pub fn router() -> Router<Arc<AppState>> {
    let secrets = Routes::with_prefix("")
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
        .post("/move", Put, transfer::move_secret)
        .get("/search", List, lists::search)
        .get("/events", List, development::events)
        .get("/audit", AuditRead, development::audit);
    Router::new()
        .nest("/api/secrets", secrets.into_router_with_fallback())
        .route("/api/secrets/", routes::not_found_route::<CrudError>())
}

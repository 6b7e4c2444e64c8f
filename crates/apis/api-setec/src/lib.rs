//! setec's API: `POST /api/<method>` with JSON requests and responses, and errors in plain text.
//!
//! | module | purpose |
//! |---|---|
//! | `call` | the checks that precede every method |
//! | `methods` | the handlers of the eight methods |
//! | `requests` | request bodies, parsed as Go's `encoding/json` does |
//! | `responses` | response bodies, written as Go's `encoding/json` does |
//! | `errors` | error statuses |
//!
//! `docs/api/setec.md` lists the differences from setec.
//!
//! May depend on `conclave-api` and the crates below it, never on another API.
//!
//! The supported API is `conclave-client` plus the items already released; everything else is internal.

mod call;
mod errors;
#[cfg(test)]
mod fuzz;
mod methods;
mod requests;
mod responses;

use conclave_api::{ApiResponse, middleware::Routes};
use conclave_cluster::model::Action;
use conclave_service::operations::ApiKind;

/// The routes of the setec API. They match any HTTP method, so that a wrong one gets setec's error.
pub fn router() -> Routes {
    Routes::new(ApiKind::Setec, "/api/", ApiResponse::text)
        .route("list", Action::List, methods::list)
        .route("get", Action::Get, methods::get)
        .route("info", Action::Info, methods::info)
        .route("put", Action::Put, methods::put)
        .route("create-version", Action::CreateVersion, methods::create_version)
        .route("activate", Action::Activate, methods::activate)
        .route("delete", Action::Delete, methods::delete)
        .route("delete-version", Action::DeleteVersion, methods::delete_version)
}

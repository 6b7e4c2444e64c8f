//! setec's API: `POST /api/<method>`, JSON both ways, errors as short plain text.
//!
//! | file       | idea                                                                     |
//! |------------|--------------------------------------------------------------------------|
//! | `call`     | the order in which a call is checked, before its method is asked          |
//! | `methods`  | the eight methods                                                         |
//! | `requests` | request bodies, read as Go's `encoding/json` reads them                   |
//! | `answers`  | response bodies, written as Go's `encoding/json` writes them              |
//! | `errors`   | which status each failure has                                             |
//!
//! Differences from upstream and their reasons are in `docs/api/setec.md`.
//!
//! May depend on `conclave-api` and the crates below it, never on another API.

mod answers;
mod call;
mod errors;
#[cfg(test)]
mod fuzz;
mod methods;
mod requests;

use conclave_api::{Answer, entering::Routes};
use conclave_cluster::model::Action;
use conclave_service::operations::Dialect;

/// Its routes. Whatever the HTTP method is, the call's own form is checked first.
pub fn router() -> Routes {
    Routes::new(Dialect::Setec, "/api/", Answer::text)
        .route("list", Action::List, methods::list)
        .route("get", Action::Get, methods::get)
        .route("info", Action::Info, methods::info)
        .route("put", Action::Put, methods::put)
        .route("create-version", Action::CreateVersion, methods::create_version)
        .route("activate", Action::Activate, methods::activate)
        .route("delete", Action::Delete, methods::delete)
        .route("delete-version", Action::DeleteVersion, methods::delete_version)
}

//! Conclave's own API, under `/conclave/v1`: health, status, audit, cluster, backups and seal. JSON.
//!
//! | file       | idea                                                             |
//! |------------|------------------------------------------------------------------|
//! | `messages` | the messages, shared with the client                              |
//! | `call`     | who calls and with what, before anything is done                  |
//! | `pages`    | what pages of other origins may do                                |
//! | `health`   | how a node stands, for load balancers                             |
//! | `status`   | everything about a node                                           |
//! | `audit`    | the audit log, in pages                                           |
//! | `proofs`   | checkpoints, and records with their proofs                        |
//! | `streams`  | audit records and changes of secrets, as they happen              |
//! | `cluster`  | members and their changes, leadership, verification               |
//! | `backup`   | the whole state, as a file                                        |
//! | `seal`     | the seal                                                          |
//! | `secrets`  | adding an inactive version; deleting a secret                     |
//! | `import`   | secrets of other servers                                          |
//! | `certificates` | which are revoked, and revoking one                           |
//! | `mounts`   | mounts of Vault's API that were taken away                        |
//! | `vault`    | the first token of Vault's API                                    |
//! | `keys`     | keys of other APIs                                                |
//! | `devices`  | machines that joined, for those who operate the cluster           |
//! | `join`     | machines that join with a key, and stay                           |
//! | `errors`   | which code and status each failure has                            |
//!
//! Without a grant only health answers. Everything else needs a right, mostly `audit` or `operate`, and
//! its use is recorded.
//!
//! May depend on `conclave-api` and the crates below it, never on another API.

mod audit;
mod backup;
mod call;
mod certificates;
mod cluster;
mod devices;
mod errors;
#[cfg(test)]
mod fuzz;
mod health;
mod import;
mod join;
mod keys;
mod mounts;
mod pages;
mod proofs;
mod seal;
mod secrets;
mod status;
mod streams;
mod vault;

pub use health::answer_at_root;

use axum::{
    Router,
    handler::Handler,
    routing::{self, MethodRouter},
};
use conclave_api::{Answer, Edge, entering::Routes};
use conclave_cluster::model::Action::{AuditRead, CreateVersion, Delete, Login, Operate};
use conclave_service::operations::{Dialect, Streamed};
use hyper::{
    Method, Uri,
    header::{ALLOW, HeaderValue},
};
use std::sync::Arc;

type Methods = MethodRouter<Arc<Edge>>;

/// Its routes.
pub fn router() -> Router<Arc<Edge>> {
    let (audited, changed) = (Streamed::Audit.action(), Streamed::Changes.action());
    let health = routing::get(health::show).options(health::show);
    let joining = routing::get(join::authorities).post(join::join);
    let checkpoint = routing::get(proofs::note).post(proofs::checkpoint);
    Routes::new(Dialect::Conclave, "/conclave/v1/", errors::refuse)
        .open_route("health", taking("GET, HEAD, OPTIONS", health))
        .route("status", Operate, get(status::show))
        .route("audit/list", AuditRead, post(audit::list))
        .route("audit/limit", Operate, post(audit::limit))
        .route("audit/key", AuditRead, get(proofs::key))
        .route("audit/checkpoint", AuditRead, taking("GET, POST", checkpoint))
        .route("audit/tile", AuditRead, get(proofs::tile))
        .route("audit/tile/", AuditRead, get(proofs::tile))
        .route("audit/tile/{*tile}", AuditRead, get(proofs::tile))
        .route("audit/export", AuditRead, post(proofs::export))
        .route("audit/archived", AuditRead, post(proofs::archived))
        .route("audit/stream", audited, for_pages(streams::audit))
        .route("events/stream", changed, for_pages(streams::changes))
        .route("secrets/create-version", CreateVersion, post(secrets::create))
        .route("secrets/delete", Delete, post(secrets::delete))
        .route("secrets/import", CreateVersion, post(import::secret))
        .route("cluster", Operate, get(cluster::members))
        .route("cluster/versions", Operate, get(cluster::versions))
        .route("cluster/add", Operate, post(cluster::add))
        .route("cluster/promote", Operate, post(cluster::promote))
        .route("cluster/remove", Operate, post(cluster::remove))
        .route("cluster/replace", Operate, post(cluster::replace))
        .route("cluster/transfer", Operate, post(cluster::transfer))
        .route("cluster/verify", Operate, post(cluster::verify))
        .route("backup", Operate, get(backup::take))
        .route("seal", Operate, get(seal::show))
        .route("seal/retry", Operate, post(seal::retry))
        .route("seal/rotate", Operate, post(seal::rotate))
        .route("seal/rotate-after-leak", Operate, post(seal::rotate_after_leak))
        .route("seal/rekey", Operate, post(seal::rekey))
        .route("certificates", Operate, get(certificates::list))
        .route("certificates/revoke", Operate, post(certificates::revoke))
        .route("certificates/rotate", Operate, post(certificates::rotate))
        .route("mounts/removed", Operate, get(mounts::removed))
        .route("mounts/restore", Operate, post(mounts::restore))
        .route("vault/root-token", Operate, post(vault::root_token))
        .route("join", Login, taking("GET, POST", joining))
        .route("renew", Login, post(join::renew))
        .route("device", Login, get(join::own_device))
        .route("devices/list", Operate, post(devices::list))
        .route("devices/approve", Operate, post(devices::approve))
        .route("devices/delete", Operate, post(devices::delete))
        .route("keys", Operate, get(keys::list))
        .route("keys/create-scaleway", Operate, post(keys::create_scaleway))
        .route("keys/create", Operate, post(keys::create_auth))
        .route("keys/create-api", Operate, post(keys::create_api))
        .route("keys/delete", Operate, post(keys::delete))
        .into()
}

fn get<H: Handler<T, Arc<Edge>>, T: 'static>(handler: H) -> Methods {
    taking("GET", routing::get(handler))
}

fn post<H: Handler<T, Arc<Edge>>, T: 'static>(handler: H) -> Methods {
    taking("POST", routing::post(handler))
}

/// As [`get`], and pages of other origins may read it.
fn for_pages<H: Handler<T, Arc<Edge>>, T: 'static>(handler: H) -> Methods {
    pages::may_read(only("GET", routing::get(handler)))
}

fn taking(allowed: &'static str, methods: Methods) -> Methods {
    pages::may_not(only(allowed, methods))
}

/// Says which methods there are to whoever comes with another. HEAD is none where it is not named: what it would ask for
/// is recorded, and some of it is long.
fn only(allowed: &'static str, methods: Methods) -> Methods {
    let refuse = move |uri: Uri, method: Method| async move { not_allowed(allowed, &uri, &method) };
    let methods = if allowed.contains("HEAD") {
        methods
    } else {
        methods.head(refuse)
    };
    methods.fallback(refuse)
}

fn not_allowed(allowed: &'static str, uri: &Uri, method: &Method) -> Answer {
    let message = format!("{} is not for {method}", uri.path());
    errors::Failure::new(conclave_proto::messages::ErrorCode::MethodNotAllowed, message)
        .answer()
        .with_header(ALLOW, HeaderValue::from_static(allowed))
}

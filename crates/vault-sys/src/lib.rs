//! Vault's `system` backend at `sys/`, and the router that puts status endpoints, CORS and quotas in front of
//! all backends. The handlers for policies, wrapping and locked users are in `conclave-vault`, next to their
//! records.
//!
//! | module | purpose |
//! |---|---|
//! | `status`, `node_state` | health, seal status and leader, served without a token |
//! | `seal` | init, seal, unseal, rekey, root token generation and key rotation |
//! | `ui` | the preflight requests of clients |
//! | `mounts`, `mount_request`, `mount_config` | enables, tunes and disables mounts |
//! | `remount` | moves a mount |
//! | `namespaces` | creates, lists and deletes namespaces |
//! | `leases`, `revoke_prefix`, `lease_lookup` | looks up and revokes leases |
//! | `high_availability` | HA status and step-down |
//! | `raft` | members, autopilot state and snapshots |
//! | `host` | host information, metrics and counters |
//! | `cors` | CORS |
//! | `audit` | the audit device and its hashes |
//! | `tools` | random bytes and hashes |
//! | `password_policies` | password generation |
//! | `capabilities` | a token's capabilities on paths |
//! | `quotas` | rate limit quotas |
//! | `import` | the routes that `conclave import vault --all` needs |
//!
//! May depend on `conclave-vault` and the crates below it, never on another secrets engine or auth method.
//!
//! The supported API is `conclave-client` plus the items already released; everything else is internal.

mod audit;
mod capabilities;
mod cors;
mod high_availability;
mod host;
mod import;
mod lease_lookup;
mod leases;
mod mount_config;
mod mount_request;
mod mounts;
mod namespaces;
mod node_state;
mod password_policies;
mod quotas;
mod raft;
mod remount;
mod revoke_prefix;
mod seal;
mod status;
mod tools;
mod ui;

pub use status::is_health_check;

use axum::{
    Router,
    extract::Request,
    http::StatusCode,
    response::{IntoResponse, Response},
};
use conclave_api::{AppState, nested::Responder};
use conclave_cluster::model::Action;
use conclave_proto::session::NODE_HEADER;
use conclave_service::mounts::Engine;
use conclave_vault::{
    address::Dispatcher,
    backend::{Backend, Backends},
    error_response,
    logins::lockout,
    openapi, policies,
    routes::{RouteOptions, RouteSpec, build_router},
    wrapping,
};
use std::sync::Arc;
use tower::ServiceExt;

/// The `system` backend, at `sys/`.
pub static BACKEND: Backend = Backend::new(Engine::System, "sys", routes);

/// Responds to everything below `/v1/`. Status endpoints are served even by a sealed or partitioned node.
/// All other requests go to one of `backends`, within their quota.
pub fn responder(app: Arc<AppState>, backends: Backends) -> Responder {
    let status = status::router().with_state(app.clone());
    let table = quotas::with_rate_limits(build_router(backends, app.clone()), app.clone());
    let parts = Arc::new((status, Dispatcher { app, backends, table }));
    Arc::new(move |request| {
        let parts = parts.clone();
        Box::pin(async move {
            let (status, dispatcher) = &*parts;
            cors::with_cors(request, |request| {
                if status::is_status_request(request.uri()) {
                    Box::pin(respond_with_status(&dispatcher.app, status, request))
                } else {
                    dispatcher.respond(request)
                }
            })
            .await
        })
    })
}

async fn respond_with_status(app: &AppState, status: &Router, request: Request) -> Response {
    // A load balancer must not scatter unseal keys over the nodes.
    let requested_node = request.headers().get(NODE_HEADER);
    if requested_node.is_some_and(|node_name| node_name != app.node_name.as_str()) {
        let message = "the request reached another node than the one that X-Conclave-Node names";
        return error_response(StatusCode::MISDIRECTED_REQUEST, message).into_response();
    }
    let response = status.clone().oneshot(request).await;
    response.unwrap_or_else(|never| match never {})
}

fn routes() -> Vec<(&'static str, RouteSpec)> {
    use Action::Info;
    let mut paths = vec![
        (
            "/sys/internal/ui/mounts",
            RouteSpec::new(
                "The mounts in which the token has any capability. Without a token, those with \
                 `listing_visibility=unauth`.",
            )
            .read(Info, ui::mounts)
            .with_options(RouteOptions::OPTIONAL_TOKEN),
        ),
        (
            "/sys/internal/ui/mounts/{*path}",
            RouteSpec::new("The mount that contains a path.")
                .read(Info, ui::mount_of_path)
                .with_options(RouteOptions::ANY_TOKEN),
        ),
        (
            "/sys/internal/ui/namespaces",
            RouteSpec::new("The namespaces below this one in which the token has any capability.")
                .read(Info, ui::namespaces)
                .with_options(RouteOptions::ANY_TOKEN),
        ),
        (
            "/sys/internal/ui/resultant-acl",
            RouteSpec::new("The token's merged policies.")
                .read(Info, ui::resultant_acl)
                .with_options(RouteOptions::OPTIONAL_TOKEN),
        ),
        openapi::route(),
    ];
    paths.extend(status::routes());
    paths.extend(mounts::routes());
    paths.extend(remount::routes());
    paths.extend(namespaces::routes());
    paths.extend(leases::routes());
    paths.extend(seal::routes());
    paths.extend(high_availability::routes());
    paths.extend(host::routes());
    paths.extend(raft::routes());
    paths.extend(cors::routes());
    paths.extend(audit::routes());
    paths.extend(tools::routes());
    paths.extend(password_policies::routes());
    paths.extend(quotas::routes());
    paths.extend(lockout::routes());
    paths.extend(policies::routes());
    paths.extend(capabilities::routes());
    paths.extend(wrapping::routes());
    paths.extend(import::routes());
    paths
}

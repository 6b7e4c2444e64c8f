//! The native JSON API under `/conclave/v1`: health, status, audit log, cluster, backups and seal.
//!
//! | module | purpose |
//! |---|---|
//! | `call` | authenticating a request and reading its body |
//! | `cors` | cross-origin requests from browsers |
//! | `denial` | the details of an "access denied" error |
//! | `health` | the health check for load balancers |
//! | `status` | a node's detailed status |
//! | `audit` | listing the audit log and setting its retention |
//! | `audit_devices` | the status of the audit devices, and resuming one |
//! | `proofs` | audit checkpoints, and entries with their proofs |
//! | `history` | the changes of secrets and configuration |
//! | `reports` | reports over the audit log and the current state |
//! | `export` | exports of many secrets under one checkpoint |
//! | `streams` | live streams of audit entries and secret changes |
//! | `cluster` | membership, leadership transfer and verification |
//! | `cluster_settings` | the cluster's name and public address |
//! | `backup` | downloading a backup |
//! | `seal` | seal status and key rotation |
//! | `seal_slots` | listing, testing, adding and removing seal slots |
//! | `doctor` | the production checklist, and the test of the newest backup |
//! | `external_effects` | pausing and resuming what database and AWS mounts do outside the cluster |
//! | `secrets` | adding an inactive version; deleting a secret |
//! | `store` | the secrets of any mount and namespace |
//! | `views` | read-only views of the caller, mounts, namespaces, policies and grants |
//! | `mount_filter` | the filters of `mounts/list` |
//! | `tasks` | administrative tasks, whose steps go through the node's own router |
//! | `env_file` | parsing a .env, JSON or YAML file |
//! | `import` | importing secrets from other servers |
//! | `certificates` | listing and revoking certificates |
//! | `mounts` | restoring disabled mounts |
//! | `vault` | creating Vault root tokens |
//! | `keys` | keys of the Scaleway and Tailscale APIs |
//! | `devices` | managing devices |
//! | `join` | device enrollment and certificate renewal |
//! | `sessions` | browser sessions |
//! | `monitor` | the stream of the cluster's state, traffic and problems |
//! | `errors` | error codes and statuses |
//!
//! The wire types are in `conclave-proto`. Health and device enrollment need no grant. The other routes
//! mostly require `audit` or `operate`, and their use is audited.
//!
//! May depend on `conclave-api` and the crates below it, never on another API.
//!
//! The supported API is `conclave-client` plus the items already released; everything else is internal.

mod audit;
mod audit_devices;
mod backup;
mod call;
mod certificates;
mod cluster;
mod cluster_settings;
mod cors;
mod denial;
mod devices;
mod doctor;
mod env_file;
mod errors;
mod export;
mod external_effects;
#[cfg(test)]
mod fuzz;
mod health;
mod history;
mod import;
mod join;
mod keys;
mod monitor;
mod mount_filter;
mod mounts;
mod proofs;
mod reports;
mod seal;
mod seal_slots;
mod secrets;
mod sessions;
mod status;
mod store;
mod streams;
mod tasks;
mod vault;
mod views;

pub use external_effects::{ExternalEffects, external_effects_router};
pub use health::root_health_response;
pub use monitor::run_sampler;
pub use tasks::task_router;

use axum::{
    Router,
    handler::Handler,
    routing::{self, MethodRouter},
};
use conclave_api::{ApiResponse, AppState, BoxedHandler, middleware::Routes};
use conclave_cluster::model::Action::{
    Activate, AuditRead, Configure, CreateVersion, Delete, DeleteVersion, Get, Grant, Info, List, Login,
    Move, Operate, Put, Renew, Restore, Revoke,
};
use conclave_service::operations::{ApiKind, StreamKind};
use hyper::{
    Method, Uri,
    header::{ALLOW, HeaderValue},
};
use std::sync::Arc;

type Methods = MethodRouter<Arc<AppState>>;

/// The routes of the native API.
pub fn router() -> Router<Arc<AppState>> {
    router_with(None)
}

/// Like [`router`], with reports that include what database and AWS mounts know.
pub fn router_with(effects: Option<ExternalEffects>) -> Router<Arc<AppState>> {
    let health = routing::get(health::show).options(health::show);
    let routes = Routes::new(ApiKind::Conclave, "/conclave/v1/", errors::rejection_response)
        .unauthenticated_route("health", same_origin_route("GET, HEAD, OPTIONS", health))
        .route("status", Operate, get(status::show));
    let routes = add_audit_routes(routes, effects);
    let routes = add_secret_routes(routes);
    let routes = add_view_routes(routes);
    let routes = add_operator_routes(routes);
    add_credential_routes(routes).into()
}

/// The audit log, its proofs and streams, and reports.
fn add_audit_routes(routes: Routes, effects: Option<ExternalEffects>) -> Routes {
    let (audit_action, changes_action) = (StreamKind::Audit.action(), StreamKind::Changes.action());
    let checkpoint = routing::get(proofs::checkpoint_note).post(proofs::checkpoint);
    let exposure = move |uri: hyper::Uri, call: call::Call| reports::exposure::run(effects, uri, call);
    let access = move |call: call::Call| reports::access::run(effects, call);
    routes
        .route("audit/list", AuditRead, post(audit::list))
        .route("audit/search", AuditRead, post(audit::search))
        .route("audit/histogram", AuditRead, post(audit::histogram))
        .route("audit/limit", Operate, post(audit::limit))
        .route("audit/check", Operate, post(doctor::check_archive))
        .route("audit/devices", Operate, get(audit_devices::status))
        .route("audit/devices/resume", Operate, post(audit_devices::resume))
        .route("audit/key", AuditRead, get(proofs::key))
        .route(
            "audit/checkpoint",
            AuditRead,
            same_origin_route("GET, POST", checkpoint),
        )
        .route("audit/tile", AuditRead, get(proofs::tile))
        .route("audit/tile/", AuditRead, get(proofs::tile))
        .route("audit/tile/{*tile}", AuditRead, get(proofs::tile))
        .route("audit/export", AuditRead, post(proofs::export))
        .route("audit/export/plan", AuditRead, post(export::plan))
        .route("audit/export/secret", AuditRead, post(export::secret))
        .route("audit/export/entries", AuditRead, post(export::entries))
        .route("audit/archived", AuditRead, post(proofs::archived))
        .route("audit/stream", audit_action, get_cross_origin(streams::audit))
        .route(
            "events/stream",
            changes_action,
            get_cross_origin(streams::changes),
        )
        .route("history/list", AuditRead, post(history::list))
        .route("reports/exposure", AuditRead, post(exposure))
        .route("reports/consumers", AuditRead, post(reports::consumers::run))
        .route("reports/access", AuditRead, post(access))
        .route("reports/stale", AuditRead, post(reports::stale::run))
}

/// Reading, writing and importing secrets.
fn add_secret_routes(routes: Routes) -> Routes {
    routes
        .route("secrets/create-version", CreateVersion, post(secrets::create))
        .route("secrets/delete", Delete, post(secrets::delete))
        .route("secrets/import", CreateVersion, post(import::import_secret))
        .route("import/batch", CreateVersion, post(import::import_batch))
        .route("store/list", List, post(store::read::list))
        .route("store/search", List, post(store::search::search))
        .route("store/info", Info, post(store::read::info))
        .route("store/get", Get, post(store::read::get))
        .route("store/put", Put, post(store::write::put))
        .route(
            "store/create-version",
            CreateVersion,
            post(store::write::create_version),
        )
        .route("store/activate", Activate, post(store::write::activate))
        .route(
            "store/soft-delete",
            DeleteVersion,
            post(store::delete::soft_delete),
        )
        .route("store/undelete", Restore, post(store::delete::undelete))
        .route(
            "store/destroy-version",
            DeleteVersion,
            post(store::delete::destroy_version),
        )
        .route("store/delete", Delete, post(store::delete::destroy))
        .route("store/move", Move, post(store::rename::move_secret))
        .route("store/metadata", Configure, post(store::metadata::edit))
        .route("store/directory", List, post(store::browse::directory))
        .route("store/permissions", List, post(store::browse::permissions))
        .route("env/parse", Info, post(env_file::parse))
}

/// Read-only views of the caller, grants, mounts, namespaces and policies.
fn add_view_routes(routes: Routes) -> Routes {
    routes
        .route("whoami", Info, get(views::whoami))
        .route("grants", Operate, get(views::grants))
        .route("mounts/list", List, post(views::mounts))
        .route("namespaces/list", List, post(views::namespaces))
        .route("policies/list", List, post(views::policies))
        .route("policies/get", Info, post(views::policy))
        .route("policies/validate", Info, post(views::validate_policy))
}

/// Membership, backups, the seal and removed mounts.
fn add_operator_routes(routes: Routes) -> Routes {
    routes
        .route("cluster", Operate, get(cluster::members))
        .route("cluster/versions", Operate, get(cluster::versions))
        .route("cluster/standbys", Operate, get(cluster::standbys))
        .route("cluster/settings", Info, get(cluster_settings::show))
        .route("cluster/update", Operate, post(cluster_settings::update))
        .route("cluster/add", Operate, post(cluster::add))
        .route("cluster/add-standby", Operate, post(cluster::add_standby))
        .route("cluster/promote", Operate, post(cluster::promote))
        .route("cluster/remove", Operate, post(cluster::remove))
        .route("cluster/replace", Operate, post(cluster::replace))
        .route("cluster/transfer", Operate, post(cluster::transfer))
        .route("cluster/time", Operate, get(cluster::time))
        .route("cluster/correct-time", Operate, post(cluster::correct_time))
        .route("cluster/verify", Operate, post(cluster::verify))
        .route("backup", Operate, get(backup::download))
        .route("backup/status", Operate, get(backup::status))
        .route("backup/start", Operate, post(backup::start))
        .route("backup/locate", Operate, post(store::recover::locate))
        .route("backup/names", Operate, post(store::recover::names))
        .route("backup/recover", Operate, post(store::recover::recover))
        .route("backup/test", Operate, post(doctor::test_backup))
        .route("engine-keys", Operate, get(status::engine_keys))
        .route("engine-certificates", Operate, get(status::engine_certificates))
        .route("checklist", Operate, get(doctor::checklist))
        .route("seal", Operate, get(seal::show))
        .route("seal/retry", Operate, post(seal::retry))
        .route("seal/seal", Operate, post(seal::seal_node))
        .route("seal/rotate", Operate, post(seal::rotate))
        .route("seal/rotate-after-leak", Operate, post(seal::rotate_after_leak))
        .route("seal/rekey", Operate, post(seal::rekey))
        .route("seal/slots", Operate, get(seal_slots::list))
        .route("seal/slots/test", Operate, post(seal_slots::test))
        .route("seal/slots/test-keys", Operate, post(seal_slots::test_keys))
        .route("seal/slots/add", Operate, post(seal_slots::add))
        .route("seal/slots/remove", Operate, post(seal_slots::remove))
        .route("mounts/removed", Operate, get(mounts::list_removed))
        .route("mounts/restore", Operate, post(mounts::restore))
        .route(
            "namespaces/removed",
            Operate,
            get(mounts::list_removed_namespaces),
        )
        .route("namespaces/restore", Operate, post(mounts::restore_namespace))
        .route("history/retention", Operate, post(history::retention))
}

/// Certificates, root tokens, devices and API keys.
fn add_credential_routes(routes: Routes) -> Routes {
    let join_methods = routing::get(join::ca_certificates).post(join::join);
    routes
        .route("certificates", Operate, get(certificates::list))
        .route("certificates/revoke", Operate, post(certificates::revoke))
        .route("certificates/rotate", Operate, post(certificates::rotate))
        .route("vault/root-token", Operate, post(vault::root_token))
        .route("vault/temporary-token", Operate, post(vault::temporary_token))
        .route("join", Login, same_origin_route("GET, POST", join_methods))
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
}

/// The routes that a node has only if it serves the web console.
pub fn console_router() -> Router<Arc<AppState>> {
    Routes::new(ApiKind::Conclave, "/conclave/v1/", errors::rejection_response)
        .route("node", Info, get(health::describe_node))
        .route("session", Info, get(sessions::show))
        .route("session/create", Grant, post(sessions::create))
        .route("session/renew", Renew, post(sessions::renew))
        .route("session/logout", Revoke, post(sessions::log_out))
        .route("overview", List, get(store::overview::overview))
        .route("cluster/stream", Operate, get(monitor::stream))
        .into()
}

fn get<H: Handler<T, Arc<AppState>>, T: 'static>(handler: H) -> Methods {
    same_origin_route("GET", routing::get(BoxedHandler::new(handler)))
}

fn post<H: Handler<T, Arc<AppState>>, T: 'static>(handler: H) -> Methods {
    same_origin_route("POST", routing::post(BoxedHandler::new(handler)))
}

/// Like [`get`], but allowed origins may read the response.
fn get_cross_origin<H: Handler<T, Arc<AppState>>, T: 'static>(handler: H) -> Methods {
    cors::allow_cross_origin(allow_only_methods(
        "GET",
        routing::get(BoxedHandler::new(handler)),
    ))
}

fn same_origin_route(allowed_methods: &'static str, methods: Methods) -> Methods {
    cors::deny_cross_origin(allow_only_methods(allowed_methods, methods))
}

/// Responds to other methods with 405 and `Allow`. HEAD is rejected unless it is listed, because it would run
/// the GET handler, which is audited and may take long.
fn allow_only_methods(allowed_methods: &'static str, methods: Methods) -> Methods {
    let refuse =
        move |uri: Uri, method: Method| async move { method_not_allowed(allowed_methods, &uri, &method) };
    let methods = if allowed_methods.contains("HEAD") {
        methods
    } else {
        methods.head(refuse)
    };
    denial::explain_denials(methods.fallback(refuse))
}

fn method_not_allowed(allowed_methods: &'static str, uri: &Uri, method: &Method) -> ApiResponse {
    let message = format!("{} does not support {method}", uri.path());
    errors::NativeError::new(conclave_proto::messages::ErrorCode::MethodNotAllowed, message)
        .into_api_response()
        .with_header(ALLOW, HeaderValue::from_static(allowed_methods))
}

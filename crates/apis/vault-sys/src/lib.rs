//! Vault's `system` backend at `sys/`. The handlers for policies, quotas, wrapping and locked users are in
//! `conclave-vault`, next to their records.
//!
//! | module | purpose |
//! |---|---|
//! | `status`, `node_state` | health, seal status and leader, served without a token |
//! | `seal` | init, seal, unseal, rekey, root token generation and key rotation |
//! | `ui` | the preflight requests of clients |
//! | `mounts`, `mount_request`, `mount_config`, `lockout_config`, `group_age` | enables, tunes and disables mounts |
//! | `read_window` | the setting that lets repeated reads share audit entries, and its permission |
//! | `remount` | moves a mount |
//! | `plugin_catalog`, `plugins` | the list of backends, and their reload, which has nothing to do |
//! | `namespaces` | creates, lists and deletes namespaces |
//! | `leases`, `revoke_prefix`, `lease_lookup`, `irrevocable_leases` | looks up, renews and revokes leases |
//! | `token_leases` | the database and AWS accounts that some tokens obtained |
//! | `certificate_mounts` | the PKI and SSH mounts that some entities have used |
//! | `high_availability` | HA status and step-down |
//! | `raft` | members, autopilot state and snapshots |
//! | `host` | host information, metrics and counters |
//! | `cors` | shows the CORS configuration |
//! | `audit` | the audit devices and their hashes |
//! | `password_policies` | password generation |
//! | `capabilities` | a token's capabilities on paths |
//! | `effective_access` | what groups, roles and entities may do, and how a change alters that |
//! | `import` | the routes that `conclave import vault --all` needs |
//! | `import_blocks` | lists, sets and lifts import blocks |
//!
//! May depend on `conclave-vault` and the crates below it, never on another secrets engine or auth method.
//!
//! The supported API is `conclave-client` plus the items already released; everything else is internal.

mod audit;
mod capabilities;
mod certificate_mounts;
mod cors;
mod effective_access;
mod group_age;
mod high_availability;
mod host;
mod import;
mod import_blocks;
mod irrevocable_leases;
mod lease_holders;
mod lease_lookup;
mod leases;
mod lockout_config;
mod mount_config;
mod mount_request;
mod mounts;
mod namespaces;
mod node_state;
mod password_policies;
mod plugin_catalog;
mod plugins;
mod raft;
mod read_window;
mod remount;
mod revoke_prefix;
mod seal;
mod status;
mod token_leases;
mod ui;

pub use status::is_health_check;

use conclave_api::{AppState, nested::Responder};
use conclave_cluster::model::Action;
use conclave_service::mounts::Engine;
use conclave_vault::{
    StatusRoutes,
    backend::{Backend, Backends},
    logins::lockout,
    openapi, policies, quotas,
    routes::{RouteOptions, RouteSpec},
    tools, wrapping,
};
use std::sync::Arc;

/// The `system` backend, at `sys/`.
pub static BACKEND: Backend = Backend::new(Engine::System, "sys", routes);

/// The routes that even a sealed or partitioned node serves.
pub const STATUS_ROUTES: StatusRoutes = StatusRoutes {
    router: status::router,
    matches: status::is_status_request,
};

#[doc(hidden)]
#[deprecated(note = "use `conclave_vault::responder`")]
pub fn responder(app: Arc<AppState>, backends: Backends) -> Responder {
    conclave_vault::responder(app, backends, STATUS_ROUTES)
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
    paths.push(plugins::route());
    paths.extend(plugin_catalog::routes());
    paths.extend(namespaces::routes());
    paths.extend(leases::routes());
    paths.extend([token_leases::route(), certificate_mounts::route()]);
    paths.extend(seal::routes());
    paths.extend(high_availability::routes());
    paths.extend(host::routes());
    paths.extend(raft::routes());
    paths.extend(cors::routes());
    paths.extend(audit::routes());
    paths.extend([
        ("/sys/tools/random", tools::random_route()),
        ("/sys/tools/random/{*wanted}", tools::random_route()),
        ("/sys/tools/hash", tools::hash_route()),
        ("/sys/tools/hash/{*algorithm}", tools::hash_route()),
    ]);
    paths.extend(password_policies::routes());
    paths.extend(quotas::routes());
    paths.extend(lockout::routes());
    paths.extend(policies::routes());
    paths.extend(capabilities::routes());
    paths.extend(effective_access::routes());
    paths.extend(wrapping::routes());
    paths.extend(import::routes());
    paths.extend(import_blocks::routes());
    paths
}

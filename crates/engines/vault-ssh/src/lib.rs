//! Vault's SSH secrets engine as a certificate authority, with OpenBao's issuers, an inventory and a key revocation list (KRL).
//!
//! | module | purpose |
//! |---|---|
//! | `format` | OpenSSH's keys, certificates and KRLs, without I/O |
//! | `issuers` | a mount's CA keys, and the routes that manage and publish them |
//! | `roles` | roles, and what one allows a request |
//! | `signing` | `sign` and `issue` |
//! | `revocation` | `revoke`, the KRL, and its repair after a restore |
//! | `inventory` | the issued certificates |
//! | `one_time_passwords` | rejects the routes of Vault's other mode |
//! | `access` | the requests of the `access` report |
//! | `responses` | errors and lists |
//!
//! `crates/services/operations/src/keys` stores the CA keys, and `conclave-certificates` the certificates and revocations.
//!
//! May depend on `conclave-certificates`, `conclave-x509`, `conclave-vault` and the crates below them, never on another
//! secrets engine or auth method.
//!
//! The supported API is `conclave-client` plus the items already released; everything else is internal.

mod access;
mod format;
mod inventory;
mod issuers;
mod one_time_passwords;
mod responses;
mod revocation;
mod roles;
mod signing;

use conclave_certificates::CertificateEngine;
use conclave_cluster::apply::KEY_USES;
use conclave_service::mounts::{Engine, EngineType};
use conclave_vault::{backend::Backend, routes::RouteSpec};

static TYPE: EngineType = EngineType {
    name: "ssh",
    is_login: false,
    has_keys: true,
    min_rules_version: KEY_USES,
    clean_up: Some(conclave_certificates::clean_up),
};

/// The `ssh` secrets engine.
pub static BACKEND: Backend = Backend {
    can_reveal_secret: |_| false,
    vault_path: issuers::vault_path,
    stored_key_requests: Some(access::key_requests),
    ..Backend::new(Engine::Registered(&TYPE), "ssh", routes)
};

/// What the monitor of certificates needs to know about the engine.
pub static CERTIFICATES: CertificateEngine = CertificateEngine {
    engine_type: &TYPE,
    describe: revocation::describe,
};

fn routes() -> Vec<(&'static str, RouteSpec)> {
    let groups = [
        issuers::routes(),
        roles::routes(),
        signing::routes(),
        revocation::routes(),
        inventory::routes(),
        one_time_passwords::routes(),
    ];
    groups.into_iter().flatten().collect()
}

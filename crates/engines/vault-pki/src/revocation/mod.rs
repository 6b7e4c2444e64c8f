//! Stored certificates, revocations, CRLs and OCSP. `conclave-certificates` stores them all (rule 18).
//!
//! | module | purpose |
//! |---|---|
//! | `certificates` | reads and lists stored certificates |
//! | `revoke` | revokes certificates and issuers |
//! | `lists` | the issuers that share a revocation list, and the one that signs it |
//! | `crls` | publishes and renews CRLs |
//! | `crl_routes` | serves them |
//! | `custom_crls` | signs CRLs that the caller composes |
//! | `ocsp` | responds to OCSP requests |
//! | `import` | imports CRLs and certificates, after a restore or from another CA |
//! | `publisher` | which mount published a CRL |
//! | `history` | the revocations and CRL numbers of a CA from before its import |
//! | `unstored` | until when certificates that are not stored can be valid |
//! | `config` | `config/crl` |
//! | `tidy` | Vault's routes for tidying, which have nothing to do |

mod certificates;
mod config;
mod crl_routes;
mod crls;
mod custom_crls;
mod history;
mod import;
mod lists;
mod ocsp;
mod publisher;
mod revoke;
mod tidy;
mod unstored;

pub(crate) use crls::RENEWAL_JOB;
pub(crate) use history::import_warnings;
pub(crate) use lists::{describe, withheld_issuer_ids};
pub(crate) use unstored::{allow_unstored_certificates, record_unstored};

use crate::errors::key_error;
use conclave_key_algorithms::KeyError;
use conclave_service::operations::OperationError;
use conclave_vault::{call::Call, errors::VaultError, routes::RouteSpec};
use tokio::task::spawn_blocking;

pub(crate) fn routes() -> Vec<(&'static str, RouteSpec)> {
    let groups = [
        certificates::routes(),
        revoke::routes(),
        crl_routes::routes(),
        custom_crls::routes(),
        ocsp::routes(),
        import::routes(),
        config::routes(),
        tidy::routes(),
    ];
    groups.into_iter().flatten().collect()
}

/// Vault's path whose `deny` also covers this route. An import of certificates can revoke any of them.
pub(crate) fn vault_path(path: &str) -> Option<String> {
    match path {
        "inventory" => Some("certs/".to_owned()),
        "certs/import" => Some("revoke".to_owned()),
        _ => None,
    }
}

/// Audits a read of `subject`. Afterwards this node's state is current.
async fn audit_lookup(call: &Call, subject: &str) -> Result<(), OperationError> {
    let mount_path = call.address.namespace.path_of(call.address.mount_path());
    call.audit_lookup(&format!("{subject} in {mount_path}")).await
}

/// Runs work that grows with a CRL off the async threads. In the pool for long jobs it would wait for the generation of RSA keys.
async fn run_blocking<T: Send + 'static>(
    job: impl FnOnce() -> Result<T, KeyError> + Send + 'static,
) -> Result<T, VaultError> {
    let interrupted = Err(KeyError::Internal("the work on a CRL was interrupted"));
    spawn_blocking(job)
        .await
        .unwrap_or(interrupted)
        .map_err(key_error)
}

//! The routes that manage keys. Each change is one command, on the precondition that the key is as the handler found it.
//!
//! | module | purpose |
//! |---|---|
//! | `keys` | creates, reads, lists and deletes keys |
//! | `view` | a key as responses show it |
//! | `config` | changes a key's settings, and trims its versions |
//! | `rotation` | manual and automatic rotation |
//! | `export` | exports, in plaintext or wrapped |
//! | `backup` | backup and restore in Vault's format |
//! | `import` | the wrapping key, and imports |
//! | `certificates` | certificate requests and chains |
//! | `deleted` | recovers and destroys deleted keys |

mod backup;
mod certificates;
mod config;
mod deleted;
mod export;
mod import;
mod keys;
mod rotation;
mod view;

pub(crate) use deleted::vault_path;
pub(crate) use rotation::ROTATION_JOB;

use crate::{errors::key_error, key::TransitKey};
use conclave_key_algorithms::{Cancellation, SlowPool};
use conclave_service::keys::KeyChange;
use conclave_vault::{call::Call, errors::VaultError, routes::RouteSpec};

/// The most versions that count as a short job of the pool.
const SHORT_JOB_VERSIONS_MAX: usize = 16;

pub(crate) fn routes() -> Vec<(&'static str, RouteSpec)> {
    let groups = [
        keys::routes(),
        config::routes(),
        rotation::routes(),
        export::routes(),
        backup::routes(),
        import::routes(),
        certificates::routes(),
        deleted::routes(),
    ];
    groups.into_iter().flatten().collect()
}

async fn change_key(call: &Call, key: &TransitKey, change: &KeyChange<'_>) -> Result<(), VaultError> {
    call.app
        .operations
        .change_key(&call.caller, &key.stored, change, call.deadline())
        .await?;
    Ok(())
}

/// Runs a computation on this many versions in the bounded pool.
async fn in_pool<T: Send + 'static>(
    version_count: usize,
    job: impl FnOnce(&Cancellation) -> Result<T, VaultError> + Send + 'static,
) -> Result<T, VaultError> {
    let result = if version_count <= SHORT_JOB_VERSIONS_MAX {
        SlowPool::shared().run(job).await
    } else {
        SlowPool::shared().run_long(job).await
    };
    result.map_err(key_error)?
}

//! Watches the keys of all secrets engines: who uses each version, how much it has encrypted, whether a backup has it, and
//! which keys a restore may have lost.
//!
//! Usage is derived from the audit log, which has every use before it happens (rule 17). One job adds new entries to a record
//! per version, and a reader adds the entries that the job has not reached. So a call costs nothing here, a crash loses no
//! caller, and no node can have a use that a reader misses.
//!
//! | module | purpose |
//! |---|---|
//! | `uses` | reads uses from the audit log |
//! | `exports` | reads exports from it |
//! | `version_usage` | the stored usage of one key version |
//! | `progress` | the stored position in the audit log, and the versions with the most encryptions |
//! | `follower` | the job that updates those records, and removes those of destroyed versions |
//! | `key_usage` | the current usage of one key |
//! | `status` | the job that finds versions that need a backup or a rotation |
//! | `lost_periods` | the periods that restores discarded |
//! | `metric_definitions` | names and descriptions of the metrics |
//!
//! May depend on `conclave-api` and the crates below it, never on an API or an engine.
//!
//! The supported API is `conclave-client` plus the items already released; everything else is internal.

mod exports;
mod follower;
mod key_usage;
mod lost_periods;
pub mod metric_definitions;
mod progress;
mod status;
mod uses;
mod version_usage;

pub use exports::BACKUP_DESCRIPTION;
pub use follower::usage_task;
pub use key_usage::{KeyUsage, key_usage};
pub use lost_periods::lost_periods;
pub use status::{key_status, status_task};
pub use version_usage::{CallerUse, VersionUsage};

use conclave_api::AppState;
use conclave_cluster::state::StateView;
use conclave_seal::Keyring;
use conclave_service::operations::OperationError;
use std::{io, sync::Arc};
use tokio::task::spawn_blocking;

const LOG_TARGET: &str = "conclave::key_monitor";

/// The number of items that one key version may safely encrypt with random 96-bit nonces (NIST SP 800-38D, section 8.3).
pub const ENCRYPTIONS_LIMIT: u64 = 1 << 32;
/// The number from which a version must be rotated. The alert has the same share.
pub const ENCRYPTIONS_WARNING: u64 = ENCRYPTIONS_LIMIT / 4;

/// Runs `read` on a blocking thread, with this node's applied state and a keyring that decrypts all of it.
async fn read_state<T: Send + 'static>(
    app: &Arc<AppState>,
    read: impl FnOnce(&AppState, &StateView, &Keyring) -> Result<T, OperationError> + Send + 'static,
) -> Result<T, OperationError> {
    let (app, view) = (app.clone(), app.cluster.view());
    let index = view.applied_index().unwrap_or(0);
    let keyring = app.sealer.keyring_as_of(index, app.deadline()).await?;
    let join_result = spawn_blocking(move || read(&app, &view, &keyring)).await;
    // The error's text has the panic's message, which may quote plaintext.
    join_result.map_err(|_| io::Error::other("reading the state of keys was interrupted"))?
}

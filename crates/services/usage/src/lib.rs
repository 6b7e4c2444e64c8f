//! Usage tracking: which caller last read or polled which version of a secret, and on which day.
//!
//! An unchanged poll leaves no audit entry, so the audit log cannot show that a secret is unused. Each node counts
//! reads and polls in memory, and periodically merges them into one encrypted, replicated table.
//!
//! Invariant: usage can be lost, but the loss is recorded, so that a secret in use is reported as unknown instead of
//! unused.
//!
//! | module | job |
//! |---|---|
//! | `tracker` | [`Usage`]: the entry points, the background job and shutdown |
//! | `collector` | this node's recent observations, in bounded memory |
//! | `writer` | merges them into the table |
//! | `bucket` | one part of the table, with its size limit and retention |
//! | `coverage` | the period for which the table is complete |
//! | `storage` | stores buckets and coverage in unaudited leases |
//! | `run_marker` | detects a node that stopped without writing its observations |
//! | `snapshot` | reads the table |
//! | `stale` | finds unused secrets, overdue rotations and expiring versions |
//! | `watchlist` | finds the secrets that are due or were written last, without a full scan |
//! | `metric_definitions` | names and descriptions of the metrics |
//!
//! May depend on `conclave-catalog`, `conclave-identity` and the crates below them.
//!
//! The supported API is `conclave-client` plus the items already released; everything else is internal.

mod bucket;
mod collector;
mod coverage;
pub mod metric_definitions;
mod run_marker;
mod snapshot;
mod stale;
mod storage;
mod tracker;
mod watchlist;
mod writer;

pub use snapshot::{SecretUsage, UsageSnapshot, VersionUse};
pub use stale::{Finding, StaleCriteria, StalePage, StaleSecret, StoreSet};
pub use tracker::Usage;
pub use watchlist::{WatchedSecret, WatchedSecrets, Watchlist};

use conclave_cluster::node::ProposeError;
use conclave_seal::SealedReason;
use std::io;

const LOG_TARGET: &str = "conclave::usage";

const DAY_MS: u64 = 24 * 60 * 60 * 1000;

/// Why usage could not be read or written.
#[derive(Debug, thiserror::Error)]
pub enum UsageError {
    #[error("{0}")]
    Sealed(SealedReason),
    #[error(transparent)]
    Cluster(#[from] ProposeError),
    #[error(transparent)]
    Storage(#[from] io::Error),
    /// Other nodes kept writing the same records, or a key rotation has not reached this node yet.
    #[error("the usage table is being changed; try again")]
    Conflict,
    #[error("the usage table has a format that only later versions of Conclave read")]
    NewerFormat,
}

impl From<SealedReason> for UsageError {
    fn from(reason: SealedReason) -> Self {
        Self::Sealed(reason)
    }
}

/// The first millisecond of the next UTC day. A stored time is not updated again on the same day, so the real last
/// use can be as late as this.
fn end_of_day_ms(time_ms: u64) -> u64 {
    (time_ms / DAY_MS + 1).saturating_mul(DAY_MS)
}

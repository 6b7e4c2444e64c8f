//! Searches of the audit log: resolves an [`AuditSelection`](conclave_proto::audit_search::AuditSelection), and scans the
//! archive and the live log for its entries. Listings, streams, exports and reports all select entries here.
//!
//! | module | purpose |
//! |---|---|
//! | `search` | the entry point: authorization, snapshots and pages |
//! | `mounts` | the paths of all current and deleted mounts |
//! | `mount_source` | keeps those up to date |
//! | `location` | the filters on namespace, mount and secret |
//! | `entry_mount` | the mount that an entry without a store identifies |
//! | `selected_paths` | matches those entries to the selected mounts, by path and time |
//! | `path_history` | when a mount had a path |
//! | `caller` | the filters on identity and principal |
//! | `selector` | a resolved selection, and the test whether an entry matches it |
//! | `exact_names` | looks up the secrets that it names exactly |
//! | `scan` | the scan over one snapshot, and its coverage |
//! | `gaps` | what a result cannot know |
//! | `read_windows` | counted reads at the start and end of a period |
//! | `live` | candidates from the indexes of the live log |
//! | `location_index` | skips the spans of the live log that are about other mounts |
//! | `prefilter` | skips candidates without decrypting them |
//! | `archive` | which bundles hold the pruned entries |
//! | `bundle` | verifies and reads one bundle |
//! | `secret_history` | notices about renamed, deleted and unknown secrets |
//! | `histogram` | counts the entries of a selection over time |
//! | `stream` | a selection for an open stream |
//!
//! May depend on `conclave-service` and the crates below it.
//!
//! The supported API is `conclave-client` plus the items already released; everything else is internal.

mod archive;
mod bundle;
mod caller;
mod entry_mount;
mod exact_names;
mod gaps;
mod histogram;
mod live;
mod location;
mod location_index;
mod mount_source;
mod mounts;
mod path_history;
mod prefilter;
mod read_windows;
mod scan;
mod search;
mod secret_history;
mod selected_paths;
mod selector;
mod stream;

pub use mounts::{KnownMount, MountDirectory};
pub use scan::{FoundEntry, LogSnapshot, ScanOptions, ScanProgress, ScanResult};
pub use search::{AuditSearch, EntityLookup};
pub use selector::Selector;

use conclave_service::operations::OperationError;

/// The error for a filter that cannot match.
fn invalid(field: &str, reason: impl std::fmt::Display) -> OperationError {
    OperationError::Invalid(format!("invalid request: {field}: {reason}"))
}

//! Reads and writes the state: one RocksDB database (`conclave-state-database`), whose key-value pairs are covered
//! by the state digest, and the audit files that it names.
//!
//! | module | purpose |
//! |---|---|
//! | `store` | the `StateMachine` that Raft applies entries to |
//! | `view` | read-only snapshots of the state |
//! | `transaction` | buffers the writes of apply until one batch commits them |
//! | `row_access` | the reads that views and transactions share |
//! | `parallel_scan` | computes the digest of a received snapshot |
//! | `inline_secret` | the fields of a secret that are stored inline in its name key's row |
//! | `caches` | the caches of apply: rows, the retry window, deferred deletions, digest terms and chain heads |
//! | `version_terms` | the cache with which a put destroys an old version without reading it |
//! | `version_summaries` | bulk reads of versions, for listings and background scans |
//! | `calendar` | the corrections of the cluster's time |
//! | `history` | the rows of history |
//! | `leases` | lease lookups and validity |
//! | `next_expiry` | when the next time-driven maintenance is due |
//! | `name_keys` | reads of name keys: their secrets, audit chains and proofs |
//! | `audit_files` | loads the audit log's files, and links them into snapshots |
//! | `headroom` | the disk space that the audit files' jobs may need |
//! | `offline_audit` | rebuilds the heads file of a stopped node, and records its audit files as lost |

mod audit_files;
mod caches;
mod calendar;
mod deferred_delete_index;
mod headroom;
mod history;
mod inline_secret;
mod leases;
mod name_keys;
mod next_expiry;
mod offline_audit;
mod parallel_scan;
mod row_access;
mod store;
mod transaction;
mod version_summaries;
mod version_terms;
mod view;
mod window_index;

use conclave_state_database::{
    active_versions, builder, database, digest, generation, key_range, meta, moment, options, retry,
    row_cache, rows, table,
};

pub use crate::audit::{AuditFilter, AuditPage};
pub use audit_files::REPAIR_REMEDY;
pub use digest::{DIGEST_INTERVAL, SAVED_DIGESTS_MAX, ScannedDigest};
pub use generation::copy_checkpoint;
pub use history::{HistoryLane, HistoryLaneMeta, HistoryMeta, HistoryPosition, HistoryRange};
pub use meta::{
    AuditMeta, AuditRetentionState, DEFAULT_AUDIT_LIMIT_BYTES, JoinTimes, LogRename, Meta, RestorePoint,
    WindowMeta,
};
pub use name_keys::NameKeySecrets;
pub use offline_audit::OfflineAudit;
pub use retry::retry_on_corruption;
pub use store::{Change, Store};
pub use version_summaries::{VersionCursor, VersionSummary};
pub use view::StateView;

pub(crate) use builder::StateBuilder;
pub(crate) use calendar::calendar_changes;
pub(crate) use database::Cursor;
#[cfg(test)]
pub(crate) use database::ROWS_READ_BY_THREAD;
pub(crate) use digest::Digest;
pub(crate) use generation::copy;
pub(crate) use history::{HISTORY_KEY, history_meta};
#[cfg(test)]
pub(crate) use inline_secret::{AUDIT_KEYS_PER_ROW, INLINE_SECRET_BYTES_MAX};
pub(crate) use inline_secret::{InlineSecret, NameKeyRow, inline_location};
pub(crate) use key_range::{Direction, KeyRange};
pub(crate) use leases::{all_ancestors, valid_lease};
pub(crate) use meta::{
    AUDIT_RETENTION_STATE_KEY, AUDIT_TREE_KEY, AuditTreeMeta, CALENDAR_KEY, IDENTITIES_SINCE_KEY,
    JOIN_TIMES_KEY, LEASES_KEY, LeaseMeta, MEMBERSHIP_KEY, META_KEY, RESTORE_POINTS_KEY,
};
pub(crate) use name_keys::is_store_unused;
pub(crate) use offline_audit::{record_loss, skip_unknown_heads};
pub(crate) use row_access::Rows;
pub(crate) use rows::{DeferredDelete, StoredValue, VersionCount, WindowOutcome, WindowRow};
pub(crate) use table::Table;
pub(crate) use transaction::Transaction;
pub(crate) use view::applied;

/// The state's subdirectory of the data directory.
pub const DIRECTORY: &str = "state";

pub(crate) mod keys {
    //! Key encodings.
    pub(crate) use super::rows::{
        audit_kind_prefix, audit_lease_prefix, audit_name_key_prefix, audit_principal_prefix,
        deferred_delete_group_key, deferred_delete_key, due_lease_key, due_lease_of_key, index_at_start,
        lease_child_key, lease_handle_key, lease_of_child_key, tree_key, version_key, version_of_key,
    };
}

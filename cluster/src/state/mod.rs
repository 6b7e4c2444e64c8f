//! The state as it is stored: one RocksDB database whose every pair counts in the digest.
//!
//! | file              | idea                                                            |
//! |-------------------|-----------------------------------------------------------------|
//! | `table`           | which column families there are                                 |
//! | `rows`            | keys, and rows that are no records of the model                 |
//! | `key_range`       | ranges of keys, and the direction of a scan                     |
//! | `meta`            | what the state knows of itself                                  |
//! | `digest`          | the multiset hash by which replicas prove that they agree       |
//! | `transaction`     | reads and writes of apply, until one batch carries them         |
//! | `residents`       | what a put changes of a secret, in the row of its place         |
//! | `recent`          | what apply is to find quickly: rows, and the window's outcomes   |
//! | `active_versions` | what polls are to find quickly                                  |
//! | `store`           | the state machine that the log feeds                            |
//! | `view`            | the state at one index, for readers                             |
//! | `outlines`        | what listings show of secrets, read for many at once            |
//! | `leases`          | what is presented and ends by itself, and whether it lives      |
//! | `upkeep`          | when time alone would end something                             |
//! | `generation`      | which directory is in use, replaced atomically                  |
//! | `filling`         | a state made from its pairs, as a backup holds them             |
//! | `database`        | RocksDB, its options and errors                                 |

mod active_versions;
mod database;
mod digest;
mod filling;
mod generation;
mod key_range;
mod leases;
mod meta;
mod moment;
mod outlines;
mod recent;
mod recent_lingering;
mod recent_rows;
mod recent_window;
mod residents;
mod rows;
mod store;
mod table;
mod transaction;
mod upkeep;
mod view;

pub use crate::audit::{AuditFilter, AuditPage};
pub use digest::{DIGEST_INTERVAL, DIGESTS_KEPT};
pub use meta::{AuditKeeping, AuditMeta, DEFAULT_AUDIT_LIMIT_BYTES, FoundedOn, Meta, RenamedLog, WindowMeta};
pub use outlines::Outline;
pub use store::Store;
pub use view::StateView;

pub(crate) use database::Cursor;
#[cfg(test)]
pub(crate) use database::ROWS_READ_BY_THREAD;
pub(crate) use digest::Digest;
#[cfg(test)]
pub(crate) use digest::Term;
pub(crate) use filling::Filling;
pub(crate) use generation::copy;
pub(crate) use key_range::{Direction, KeyRange};
pub(crate) use leases::{all_above, living_lease};
pub(crate) use meta::{
    AUDIT_KEEPING_KEY, AUDIT_TREE_KEY, AuditTreeMeta, FOUNDINGS_KEY, JOINED_KEY, Joined, LEASES_KEY,
    LeaseMeta, MEMBERSHIP_KEY, META_KEY,
};
pub(crate) use residents::{PlaceRow, Resident, residence};
#[cfg(test)]
pub(crate) use residents::{RECORDS_TOGETHER, RESIDENT_BYTES_MAX};
pub(crate) use rows::{LingeringValue, Rows, StoredValue, VersionCount, WindowOutcome, WindowRow};
pub(crate) use table::Table;
pub(crate) use transaction::Transaction;
pub(crate) use view::applied;

/// Where the state lies within the data directory.
pub(crate) const DIRECTORY: &str = "state";

pub(crate) mod keys {
    //! Keys of rows.
    pub(crate) use super::rows::{
        audit_kind_prefix, audit_lease_prefix, audit_place_prefix, audit_principal_prefix, due_lease_key,
        due_lease_of_key, index_at_start, lease_below_key, lease_handle_key, lease_of_below_key,
        lingering_key, lingering_values_key, tree_key, version_key, version_of_key,
    };
}

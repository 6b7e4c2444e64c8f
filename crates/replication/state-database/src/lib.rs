//! The RocksDB database that holds the state: its tables and rows, its digest, and the caches that apply shares with
//! readers. It holds only *ciphertext* (rule 1). `conclave-state-machine` decides what is written, and explains the
//! terms in stored names.
//!
//! | module | purpose |
//! |---|---|
//! | `table` | the column families |
//! | `rows` | key encodings, and row types that are not in `model` |
//! | `key_range` | key ranges and scan directions |
//! | `meta` | the applied position, counters and settings |
//! | `digest` | the multiset hash by which replicas are compared |
//! | `row_cache` | the cache of recently used rows |
//! | `active_versions` | the cache for polls, and for gets on nodes that send no response |
//! | `moment` | the version of the state that a cached row is valid from |
//! | `generation` | switches the database directory atomically |
//! | `builder` | builds a database from a backup |
//! | `retry` | confirms corruption with a second read |
//! | `database` | RocksDB and its errors |
//! | `options` | RocksDB's options |
//!
//! May depend on `conclave-state-types`, `conclave-audit-files` and the crates below them, and on no cipher for data.
//!
//! The supported API is `conclave-client` plus the items already released; everything else is internal.

pub mod active_versions;
pub mod builder;
pub mod database;
pub mod digest;
pub mod generation;
pub mod key_range;
pub mod meta;
pub mod metric_definitions;
pub mod moment;
pub mod options;
pub mod retry;
pub mod row_cache;
pub mod rows;
pub mod table;

use conclave_state_types::{command, model};

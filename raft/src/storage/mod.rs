//! Durable storage: the log, the vote, the data directory's identity, and snapshots of the state.
//!
//! There are two stores. `log` has the entries, the vote and the identity, and is synced as openraft
//! requires. `state` belongs to the state machine and is written without syncs; the log is its durable copy
//! until it is flushed.

pub mod background_writes;
pub mod database_metrics;
pub mod directory_lock;
pub mod durable_directory;
pub mod engine;
pub mod fatal;
#[cfg(test)]
mod fuzz;
pub mod identity_store;
pub mod log_store;
pub mod offline_log;
pub(crate) mod purged_entries;
pub mod record;
pub mod segments;
pub mod simulated_engine;
pub mod snapshot_policy;
pub mod snapshot_store;
pub mod space;
pub mod state_machine_adapter;
pub mod write_ahead_log;

// The released names of renamed items.
#[doc(hidden)]
pub use self::{database_metrics as database_figures, offline_log as abandoned_log};

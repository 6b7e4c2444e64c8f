//! A node of the replicated state machine. It runs `conclave-state-machine` on `conclave-raft`: it proposes commands,
//! confirms reads, keeps the time and checks that the replicas agree.
//!
//! This crate handles only *ciphertext* (rule 1). It has no keys and never sees a value, a secret's name or a caller.
//!
//! | module | purpose |
//! |---|---|
//! | `node` | `Cluster`, the handle through which the API layer uses a node |
//! | `propose` | batches commands, forwards them to the leader and retries them |
//! | `read` | read barriers, and the staleness bound of polls |
//! | `time` | the leader's timestamps and clock skew detection |
//! | `agreement` | replica consistency checks: digest exchange, scrub and verify |
//! | `bootstrap` | the state machine version at which a new cluster starts |
//! | `repair` | replaces missing and corrupt audit files with copies that have the recorded hash |
//! | `reexports` | the parts of `conclave-state-machine` that the API layer uses |
//!
//! `model` and `command` are those of `conclave-state-types`. `conclave-state-machine` explains the terms in stored and
//! public names.
//!
//! May depend on `conclave-state-machine`, `conclave-backoff` and the crates below them, and on no cipher for data.
//!
//! The supported API is `conclave-client` plus the items already released; everything else is internal.

mod agreement;
mod bootstrap;
pub mod metric_definitions;
pub mod node;
mod propose;
mod read;
mod reexports;
pub mod repair;
pub mod time;

pub use conclave_state_types::{command, model};
pub use reexports::{apply, audit, backup, disaster_recovery, state};

// The released names of renamed items.
#[doc(hidden)]
pub use self::disaster_recovery as founding;

//! Conclave's replicated log: it orders opaque entries and stores them durably on a quorum of nodes.
//!
//! This crate knows nothing about secrets. It wraps openraft, and implements log storage, snapshots, mutual
//! TLS between nodes, cluster formation, and the incarnations that make a wiped disk harmless. The clock,
//! randomness, storage and network are injected, so that a simulator can supply them.
//!
//! May depend on `conclave-files` and `conclave-backoff` only, and on no cipher for data.
//!
//! The supported API is `conclave-client` plus the items already released; everything else is internal.

pub mod codec;
pub mod collections;
pub mod formation;
pub mod identity;
mod members;
pub mod metric_definitions;
pub mod node;
#[cfg(feature = "planted-faults")]
pub mod planted;
pub mod runtime;
pub mod state_machine;
pub mod storage;
pub mod transport;
pub mod types;

#[doc(hidden)]
pub use conclave_files as files;

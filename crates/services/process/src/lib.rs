//! Process-wide setup: logging, and protection of memory from swap and core dumps.
//!
//! May depend on `conclave-config`, `conclave-platform` and `conclave-raft`.
//!
//! The supported API is `conclave-client` plus the items already released; everything else is internal.

pub mod hardening;
pub mod telemetry;

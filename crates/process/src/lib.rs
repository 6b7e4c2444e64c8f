//! Process-wide setup: logging, and protection of memory from swap and core dumps.
//!
//! May depend on `conclave-config` and `conclave-raft`.

pub mod hardening;
pub mod telemetry;

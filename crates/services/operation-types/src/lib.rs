//! The parts of the operations that need no node: their errors, results and rules, and the limits on their callers.
//!
//! | module | job |
//! |---|---|
//! | `error` | why an operation fails |
//! | `results` | what reads and writes return |
//! | `write_rules` | how an API wants a value to be written |
//! | `limits` | each caller's rate and concurrency |
//! | `daily_limit` | each caller's audit entries per day |
//! | `fair_semaphore` | capacity that no caller can take alone |
//! | `cas_retry` | locks and backoff for read-modify-write changes |
//!
//! This crate is internal. `conclave-operations` re-exports its items.
//!
//! May depend on `conclave-catalog`, `conclave-usage` and the crates below them. It proposes no command.
//!
//! The supported API is `conclave-client` plus the items already released; everything else is internal.

pub mod cas_retry;
pub mod daily_limit;
pub mod error;
pub mod fair_semaphore;
pub mod limits;
pub mod results;
pub mod write_rules;

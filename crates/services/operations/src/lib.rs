//! The operations that every API maps to. Each authorizes the caller, encrypts, proposes a Raft command with its audit
//! entry, and decrypts the result.
//!
//! | module | job |
//! |---|---|
//! | `operations` | reads and writes of secrets and registry records |
//! | `keys` | the keys of secrets engines, which are used but never read |
//! | `metric_definitions` | names and descriptions of the metrics |
//! | `mounts` | the stored records of namespaces and mounts |
//!
//! An `async fn` is compiled again in each crate that awaits it. So a large one that several crates use only awaits a
//! boxed, non-generic function, which is compiled here. setec's put, get and poll are exempt, to save the allocation.
//!
//! This crate is internal. The APIs use it through `conclave-service`, which re-exports its items by name.
//!
//! May depend on `conclave-audit`, `conclave-catalog`, `conclave-operation-types`, `conclave-usage` and the crates below them. It knows no API and no
//! HTTP server.
//!
//! The supported API is `conclave-client` plus the items already released; everything else is internal.

pub mod keys;
pub mod metric_definitions;
pub mod mounts;
pub mod operations;

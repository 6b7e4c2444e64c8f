//! The service layer that all APIs share: devices, operator actions, streams and audit proofs, on top of the operations
//! of `conclave-operations`.
//!
//! | module | job |
//! |---|---|
//! | `operations`, `keys` | re-exports from `conclave-operations` |
//! | `leases`, `mounts` | re-exports from `conclave-leases` and `conclave-mounts` |
//! | `devices` | devices that joined the cluster |
//! | `job_record` | the replicated, unaudited record of a background job |
//! | `operator` | membership, backup and key rotation requests |
//! | `stream` | live audit and change streams |
//! | `proofs` | background signing and archiving of the audit log |
//! | `metric_definitions` | names and descriptions of the metrics |
//!
//! May depend on `conclave-mounts` and the crates below it. It knows no API and no HTTP server.
//!
//! The supported API is `conclave-client` plus the items already released; everything else is internal.

pub mod devices;
pub mod job_record;
pub mod keys;
pub mod leases;
pub mod metric_definitions;
pub mod mounts;
pub mod operations;
pub mod operator;
pub mod proofs;
pub mod stream;

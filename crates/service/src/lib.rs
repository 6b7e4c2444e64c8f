//! The operations that every API maps to. Each authorizes the caller, encrypts, proposes a Raft command with its audit
//! entry, and decrypts the result.
//!
//! | module | job |
//! |---|---|
//! | `operations` | reads and writes of secrets and registry records |
//! | `leases` | tokens, API keys and other credentials that expire |
//! | `mounts` | namespaces, secrets engines and auth methods by path |
//! | `devices` | devices that joined the cluster |
//! | `operator` | membership, backup and key rotation requests |
//! | `stream` | live audit and change streams |
//! | `proofs` | background signing and archiving of the audit log |
//! | `metric_definitions` | names and descriptions of the metrics |
//!
//! May depend on `conclave-audit`, `conclave-catalog` and the crates below them. It knows no API and no HTTP server.

pub mod devices;
pub mod leases;
pub mod metric_definitions;
pub mod mounts;
pub mod operations;
pub mod operator;
pub mod proofs;
pub mod stream;

//! Copies secrets and configuration from another server, and compares the result. `conclave import` is its front end.
//!
//! | module | purpose |
//! |---|---|
//! | `secrets` | lists and copies secrets |
//! | `copy` | moves a whole Vault, or one of its mounts |
//! | `compare` | compares the values and permissions of both servers. It alone decides whether a role grants more |
//! | `report` | the report of `--all` |
//!
//! May depend on `conclave-migration-snapshot`, `conclave-x509` and the crates below them.
//!
//! The supported API is `conclave-client` plus the items already released; everything else is internal.

pub mod compare;
pub mod copy;
pub mod report;
pub mod secrets;

pub use conclave_migration_snapshot::{accessors, progress, server, snapshot};

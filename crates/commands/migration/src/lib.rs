//! Copies secrets and configuration from another server, and compares the result. `conclave import` is its front end.
//!
//! | module | purpose |
//! |---|---|
//! | `server` | a Vault API client, used for the source and the destination |
//! | `snapshot` | a namespace's mounts, roles, policies and identities |
//! | `accessors` | rewrites mount accessors in policies |
//! | `secrets` | lists and copies secrets |
//! | `copy` | moves a whole Vault, or one of its mounts |
//! | `compare` | compares the values and permissions of both servers. It alone decides whether a role grants more |
//! | `progress` | counts the work done |
//! | `report` | the report of `--all` |
//!
//! May depend on `conclave-client`, `conclave-vault-policy` and the crates below them.
//!
//! The supported API is `conclave-client` plus the items already released; everything else is internal.

pub mod accessors;
pub mod compare;
pub mod copy;
pub mod progress;
pub mod report;
pub mod secrets;
pub mod server;
pub mod snapshot;

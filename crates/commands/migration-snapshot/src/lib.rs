//! Reads the configuration of a Vault, OpenBao or Conclave server, in a form that an import can compare.
//!
//! | module | purpose |
//! |---|---|
//! | `server` | a Vault API client, used for the source and the destination |
//! | `snapshot` | a namespace's mounts, roles, policies and identities |
//! | `accessors` | rewrites mount accessors in policies |
//! | `connection_url` | recovers a database URL from the form in which Vault returns it |
//! | `rejections` | predicts which of a snapshot's objects Conclave rejects |
//! | `progress` | counts the work done |
//!
//! May depend on `conclave-client`, `conclave-vault-policy` and the crates below them.
//!
//! The supported API is `conclave-client` plus the items already released; everything else is internal.

pub mod accessors;
pub mod connection_url;
pub mod progress;
pub mod rejections;
pub mod server;
pub mod snapshot;

//! Decrypted views of the replicated state: the index of secret names, secret metadata, and the registry of typed
//! records such as policies and roles.
//!
//! May depend on `conclave-seal` and the crates below it.
//!
//! The supported API is `conclave-client` plus the items already released; everything else is internal.

pub mod index;
pub mod metadata;
pub mod registry;

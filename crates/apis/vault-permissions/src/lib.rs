//! Who has which permissions in Vault's API: the stored entities, groups and policies, and the ACL that they
//! give a token. Their routes, and the authorization of requests, are in `conclave-vault`.
//!
//! | module | purpose |
//! |---|---|
//! | `identity` | entities, aliases and groups |
//! | `policies` | policies and ACLs |
//! | `past` | those of a past time, for the `access` report |
//! | `records` | changes stored records atomically |
//!
//! May depend on `conclave-vault-policy`, `conclave-api` and the crates below them, never on another API.
//!
//! The supported API is `conclave-client` plus the items already released; everything else is internal.

pub mod identity;
pub mod past;
pub mod policies;
pub mod records;

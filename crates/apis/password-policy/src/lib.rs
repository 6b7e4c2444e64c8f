//! Vault's password policies, which `sys/policies/password` stores and secrets engines generate passwords from.
//!
//! | module | purpose |
//! |---|---|
//! | `stored` | a namespace's policies |
//! | `rules` | parses a policy |
//! | `generator` | generates a uniformly random password that satisfies it |
//!
//! May depend on `conclave-vault-policy`, `conclave-service` and the crates below them.
//!
//! The supported API is `conclave-client` plus the items already released; everything else is internal.

mod generator;
mod rules;
mod stored;

pub use rules::PasswordRules;
pub use stored::{PasswordPolicy, find};

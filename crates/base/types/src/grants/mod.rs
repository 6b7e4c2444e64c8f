//! Principals and their grants.
//!
//! Grants have setec's form: rules of actions and secret name patterns. Whatever no rule allows is denied,
//! and no action implies another. They come from a Tailscale capability or from the grants file. A caller has
//! the grants of one identity, never a union of two.

mod action;
mod capability;
mod configured;
#[cfg(test)]
mod fuzz;
mod listing;
mod lockout;
mod principal;
mod redact;
mod rules;
mod scope;
mod written;

pub use action::Action;
pub use capability::InvalidRuleError;
pub use configured::{ConfiguredGrants, GrantsStatus, GrantsTable, GrantsTableError};
pub use listing::{ListRules, ListWalk};
pub use principal::{Principal, PrincipalError, PrincipalKind};
pub use redact::redact_quoted;
pub use rules::{Grant, Grants, SecretCoverage};
pub use scope::{MountPath, RuleScope, names_store, path_of_stored_namespace};
pub use written::{GrantError, WrittenGrant};

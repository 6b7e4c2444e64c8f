//! Who callers are, and what they may do.
//!
//! Grants have setec's own form: rules of actions and secret patterns. What no rule allows is
//! refused; no action implies another. They come from Tailscale's capability or from the
//! configuration; a caller has those of one identity, never a union.

mod action;
mod capability;
mod configured;
#[cfg(test)]
mod fuzz;
mod lockout;
mod principal;
mod redact;
mod rules;
mod scope;
mod written;

pub use action::Action;
pub use capability::UnusableRule;
pub use configured::{ConfiguredGrants, GrantsStatus, GrantsTable, UnusableTable};
pub use principal::{Principal, PrincipalError, PrincipalKind};
pub use redact::without_quoted;
pub use rules::{Grant, Grants, Reach};
pub use scope::{MountPath, RuleScope, names_store, path_of_stored_namespace};
pub use written::{GrantError, WrittenGrant};

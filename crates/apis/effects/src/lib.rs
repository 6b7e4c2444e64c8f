//! Leases with an effect outside the cluster, such as a database user, and their clean-up (rule 19).
//!
//! The *credential* is the lease that `sys/leases` serves. The *effect* is a record of the duty to remove the account. It is
//! committed before the account is created, has no parent and no expiry, and stays until the removal is confirmed.
//!
//! | module | purpose |
//! |---|---|
//! | `engine` | what a secrets engine provides |
//! | `effect`, `credential` | the two stored forms |
//! | `holder` | a credential's token, and its end date |
//! | `snapshot` | reads effects, and decides whether their leases have ended |
//! | `commands` | builds and proposes the steps that change them |
//! | `issue`, `quota` | issuing, and the limit for each mount |
//! | `renew`, `revoke` | what `sys/leases` does with them |
//! | `undo` | ends one lease and removes its account |
//! | `job` | finds the effects that are due, and retries them |
//! | `server`, `tombstone` | where an account was created, and the record that it was removed |
//! | `reconcile` | compares each connection's accounts with the leases |
//! | `listing`, `overdue` | effects for reports, `status` and `doctor` |
//! | `reports` | the routes that report accounts and who obtained them |
//! | `pause` | stops all external changes in a restored or copied cluster |
//! | `metric_definitions` | the metrics |
//!
//! May depend on `conclave-vault` and the crates below it, never on a backend's crate.
//!
//! The supported API is `conclave-client` plus the items already released; everything else is internal.

mod commands;
mod credential;
mod effect;
mod engine;
mod holder;
mod issue;
mod job;
mod listing;
mod metric_definitions;
mod overdue;
pub mod pause;
mod quota;
pub mod reconcile;
mod renew;
pub mod reports;
mod revoke;
mod server;
mod snapshot;
mod tombstone;
mod undo;

pub use credential::{Credential, FoundCredential};
pub use effect::{Effect, EffectEnd, EndReason};
pub use engine::{EffectEngine, EffectScope, Failure, Ttls, UndoOutcome, is_out_of_space, mounts_in_use};
pub use holder::Holder;
pub use issue::{Creation, IssuedLease, NewEffect, issue, issue_without_effect};
pub use job::clean_up_task;
pub use listing::{
    EffectCursor, EffectFilter, EffectPage, EffectState, ListedEffect, check_none_remain, count, due_effects,
    list, obtained_by,
};
pub use overdue::STATUS_SOURCE;
pub use quota::EFFECTS_PER_MOUNT_MAX;
pub use revoke::{RevocationMode, revoke_prefix};
pub use server::{Server, ServerRelation};

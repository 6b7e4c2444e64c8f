//! User lockout: after five failed logins, a user name is locked for 15 minutes.
//!
//! Failures are counted through the Raft log, so the limit holds across all nodes. The result of an attempt
//! is returned only after it was counted, and per name in the order of arrival at a node. So concurrent
//! guesses reveal no more than sequential ones. A correct password after failures resets the count, provided
//! that the count is unchanged. None of this reveals whether the user exists.
//!
//! | module | purpose |
//! |---|---|
//! | `queue` | orders the attempts for a name at this node |
//! | `locked_users` | lists and unlocks locked-out users |

mod locked_users;
mod queue;

pub use locked_users::routes;
pub use queue::Queue;

use super::super::address::MountAddress;
use conclave_api::AppState;
use conclave_service::{
    leases::{LeaseContent, LeaseSelector, LeaseUpdate},
    operations::{Caller, OperationError},
};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

/// The number of failures that locks a name.
const FAILURES_MAX: u32 = 5;
/// The duration of a lockout. The count also expires this long after the last failure.
const LOCKOUT_MS: u64 = 15 * 60 * 1_000;

/// The number of recent failed logins for a name. It is a lease whose handle contains the name.
#[derive(Serialize, Deserialize)]
struct Failures {
    count: u32,
}

impl LeaseContent for Failures {
    const KIND: &'static str = "failed login";
    // Anyone can fail to log in. The failures themselves are audited, within the budget for such callers.
    const IS_AUDITED: bool = false;
}

impl Failures {
    fn is_locked_out(&self) -> bool {
        self.count >= FAILURES_MAX
    }
}

/// The handle of a name's lease. Accessors are unique, and user names are case-insensitive.
fn handle(accessor: &str, alias: &str) -> String {
    format!("{accessor}/{}", alias.to_lowercase())
}

/// The user name of a login attempt at a mount.
pub struct LoginName<'a> {
    address: &'a MountAddress,
    handle: String,
    /// Whether the name is valid. Failures for an invalid name, which may be very long, are not counted.
    is_valid: bool,
}

/// The name is locked after too many failed logins.
pub struct LockedOutError;

impl<'a> LoginName<'a> {
    pub fn new(address: &'a MountAddress, alias: &str) -> Self {
        Self {
            address,
            handle: handle(&address.mounted.mount.accessor, alias),
            is_valid: super::names::is_valid_name(alias),
        }
    }

    /// The queue of attempts for this name at this node.
    pub fn queue(&self) -> Queue {
        Queue::for_name(&self.handle)
    }

    /// Whether the name is locked. This is also a read barrier.
    pub async fn is_locked_out(&self, app: &AppState, deadline: Instant) -> Result<bool, OperationError> {
        let selector = LeaseSelector::Handle(&self.handle);
        let failures = app
            .leases
            .find_now::<Failures>(self.address.namespace_path(), selector, deadline);
        Ok(failures
            .await?
            .is_some_and(|failures| failures.content.is_locked_out()))
    }

    /// Counts a failure.
    pub async fn record_failure(
        &self,
        app: &AppState,
        caller: &Caller,
        deadline: Instant,
    ) -> Result<Result<(), LockedOutError>, OperationError> {
        if !self.is_valid {
            return Ok(Ok(()));
        }
        let count = |count| LeaseUpdate::Says {
            content: Failures { count },
            lifetime_ms: LOCKOUT_MS,
        };
        self.update_failures(app, caller, count, deadline).await
    }

    /// Resets the count after a correct password.
    pub async fn record_success(
        &self,
        app: &AppState,
        caller: &Caller,
        deadline: Instant,
    ) -> Result<Result<(), LockedOutError>, OperationError> {
        let forget = |count| {
            if count == 1 {
                LeaseUpdate::Stays
            } else {
                LeaseUpdate::Ends
            }
        };
        self.update_failures(app, caller, forget, deadline).await
    }

    /// Updates the count unless the name is locked. `next` is given the count including this attempt.
    async fn update_failures(
        &self,
        app: &AppState,
        caller: &Caller,
        next: impl Fn(u32) -> LeaseUpdate<Failures> + Send + Sync,
        deadline: Instant,
    ) -> Result<Result<(), LockedOutError>, OperationError> {
        let change = |existing_failures: Option<&Failures>| match existing_failures {
            Some(failures) if failures.is_locked_out() => (LeaseUpdate::Stays, Err(LockedOutError)),
            existing_failures => (
                next(existing_failures.map_or(0, |failures| failures.count) + 1),
                Ok(()),
            ),
        };
        let handle_and_parent = (&*self.handle, self.address.mounted.mount.anchor);
        app.leases
            .amend(
                caller,
                self.address.namespace_path(),
                handle_and_parent,
                change,
                deadline,
            )
            .await
    }
}

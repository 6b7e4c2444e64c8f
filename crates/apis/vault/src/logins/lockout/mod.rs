//! User lockout: after five failed logins, a user name is locked for 15 minutes, unless the mount is tuned otherwise.
//!
//! Failures are counted through the Raft log, so the limit holds across all nodes. The result of an attempt
//! is returned only after it was counted, and per name in the order of arrival at a node. So concurrent
//! guesses reveal no more than sequential ones. A correct password after failures resets the count, provided
//! that the count is unchanged. None of this reveals whether the user exists.
//!
//! | module | purpose |
//! |---|---|
//! | `settings` | a mount's `user_lockout_config` |
//! | `attempt` | an attempt that an external service checks |
//! | `queue` | orders the attempts for a name at this node |
//! | `locked_users` | lists and unlocks locked-out users |

mod attempt;
mod locked_users;
mod queue;
mod settings;

pub use attempt::Attempt;
pub use locked_users::routes;
pub use queue::Queue;
pub use settings::LockoutSettings;

use crate::{address::MountAddress, tokens::current_mount};
use conclave_api::AppState;
use conclave_service::{
    leases::{LeaseContent, LeaseSelector, LeaseUpdate},
    operations::{Caller, OperationError},
};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

/// The number of recent failed logins for a name. It is a lease whose handle contains the name.
#[derive(Serialize, Deserialize)]
struct Failures {
    count: u32,
    /// The state time of the last failure. Earlier releases store none: their count applies until its lease expires.
    #[serde(default)]
    last_ms: Option<u64>,
}

impl LeaseContent for Failures {
    const KIND: &'static str = "failed login";
    // Anyone can fail to log in. The failures themselves are audited, within the budget for such callers.
    const IS_AUDITED: bool = false;
}

impl Failures {
    fn is_locked_out(&self, settings: LockoutSettings, now_ms: u64) -> bool {
        !settings.is_disabled
            && self.count >= settings.threshold
            && self.is_within(settings.duration_s, now_ms)
    }

    /// The count to which a failure is added.
    fn current_count(&self, settings: LockoutSettings, now_ms: u64) -> u32 {
        if self.is_within(settings.counter_reset_s, now_ms) {
            self.count
        } else {
            0
        }
    }

    fn is_within(&self, duration_s: u64, now_ms: u64) -> bool {
        self.last_ms
            .is_none_or(|last_ms| now_ms.saturating_sub(last_ms) / 1_000 < duration_s)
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
        Ok(self.failures_left(app, deadline).await? == 0)
    }

    /// The number of failures that would lock the name, after a read barrier. 0: it is locked.
    async fn failures_left(&self, app: &AppState, deadline: Instant) -> Result<u32, OperationError> {
        let (settings, now_ms) = self.settings(app).await?;
        if settings.is_disabled {
            return Ok(u32::MAX);
        }
        let (home, selector) = (self.address.namespace_path(), LeaseSelector::Handle(&self.handle));
        let lease = app
            .leases
            .find::<Failures>(home, selector, now_ms, deadline)
            .await?;
        Ok(match lease.as_ref().map(|lease| &lease.content) {
            None => settings.threshold,
            Some(failures) if failures.is_locked_out(settings, now_ms) => 0,
            // If the count outlasts a lockout, one more failure starts the next.
            Some(failures) => settings
                .threshold
                .saturating_sub(failures.current_count(settings, now_ms))
                .max(1),
        })
    }

    /// The mount's settings and the state time, after a read barrier.
    async fn settings(&self, app: &AppState) -> Result<(LockoutSettings, u64), OperationError> {
        let accessor = &self.address.mounted.mount.accessor;
        let (located_mount, now_ms) = current_mount(app, &self.address.namespace, Some(accessor)).await?;
        Ok((LockoutSettings::effective(&located_mount.mount), now_ms))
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
        self.update_failures(app, caller, false, deadline).await
    }

    /// Resets the count after a correct password.
    pub async fn record_success(
        &self,
        app: &AppState,
        caller: &Caller,
        deadline: Instant,
    ) -> Result<Result<(), LockedOutError>, OperationError> {
        self.update_failures(app, caller, true, deadline).await
    }

    /// Updates the count unless the name is locked.
    async fn update_failures(
        &self,
        app: &AppState,
        caller: &Caller,
        is_success: bool,
        deadline: Instant,
    ) -> Result<Result<(), LockedOutError>, OperationError> {
        let (settings, now_ms) = self.settings(app).await?;
        if settings.is_disabled {
            return Ok(Ok(()));
        }
        let change = |failures: Option<&Failures>| match failures {
            Some(failures) if failures.is_locked_out(settings, now_ms) => {
                (LeaseUpdate::Stays, Err(LockedOutError))
            }
            _ if is_success => (LeaseUpdate::Ends, Ok(())),
            failures => {
                let count = failures.map_or(0, |failures| failures.current_count(settings, now_ms));
                let content = Failures {
                    count: count.saturating_add(1),
                    last_ms: Some(now_ms),
                };
                // Anyone can store a count for any name, so only a lockout is retained for the longer time.
                let lifetime_s = match content.count >= settings.threshold {
                    true => settings.duration_s.max(settings.counter_reset_s),
                    false => settings.counter_reset_s,
                };
                (
                    LeaseUpdate::Says {
                        content,
                        lifetime_ms: lifetime_s.saturating_mul(1_000),
                    },
                    Ok(()),
                )
            }
        };
        let handle_and_parent = (&*self.handle, self.address.mounted.mount.anchor);
        let home = self.address.namespace_path();
        app.leases
            .amend(caller, home, handle_and_parent, change, deadline)
            .await
    }
}

//! Whoever fails five times to log in as somebody is kept out for a quarter of an hour, and so is that somebody.
//!
//! Failures are counted in the log: so five are five, however many nodes somebody asks. What a try came to is told only once
//! it counts, and for each name in the order in which they came to a node: who tries many passwords at once learns no more than
//! one after the other. A right one after failures has to find the count as it was, and ends it. Nobody can tell by all this
//! whether there is such a user.
//!
//! | file           | idea                                                |
//! |----------------|------------------------------------------------------|
//! | `queue`        | those who wait to be told, at this node              |
//! | `locked_users` | who is locked out, and letting them in again         |

mod locked_users;
mod queue;

pub use locked_users::routes;
pub use queue::Queue;

use super::super::address::Address;
use conclave_api::Edge;
use conclave_service::{
    leases::{Amended, By, Kept},
    operations::{Caller, OperationError},
};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

/// So many failures lock somebody out.
const FAILURES: u32 = 5;
/// For so long; and so long after the last failure they are forgotten.
const LOCKED_MS: u64 = 15 * 60 * 1_000;

/// How often somebody failed of late to log in as somebody. Its handle says as whom.
#[derive(Serialize, Deserialize)]
struct Failures {
    count: u32,
}

impl Kept for Failures {
    const KIND: &'static str = "failed login";
    // Anyone can fail to log in. The failures themselves are audited, within the budget for such callers.
    const IS_AUDITED: bool = false;
}

impl Failures {
    fn lock_out(&self) -> bool {
        self.count >= FAILURES
    }
}

/// How the lease calls them. No other mount has this accessor, and user names are case-insensitive.
fn handle(accessor: &str, alias: &str) -> String {
    format!("{accessor}/{}", alias.to_lowercase())
}

/// As whom somebody tries to log in at a mount.
pub struct Name<'a> {
    address: &'a Address,
    handle: String,
    /// Whether anybody can be called so. Else nothing is counted: such a name may be long.
    can_be: bool,
}

/// Somebody failed too often: nobody can log in as them now.
pub struct LockedOut;

impl<'a> Name<'a> {
    pub fn new(address: &'a Address, alias: &str) -> Self {
        Self {
            address,
            handle: handle(&address.mounted.mount.accessor, alias),
            can_be: super::names::is_name(alias),
        }
    }

    /// Those who try this name at this node.
    pub fn queue(&self) -> Queue {
        Queue::of(&self.handle)
    }

    /// Whether nobody can log in as them now. Afterwards this node has applied all that was committed before.
    pub async fn is_locked_out(&self, edge: &Edge, deadline: Instant) -> Result<bool, OperationError> {
        let by = By::Handle(&self.handle);
        let failures = edge
            .leases
            .find_now::<Failures>(self.address.home(), by, deadline);
        Ok(failures
            .await?
            .is_some_and(|failures| failures.content.lock_out()))
    }

    /// Counts a failure.
    pub async fn fail(
        &self,
        edge: &Edge,
        caller: &Caller,
        deadline: Instant,
    ) -> Result<Result<(), LockedOut>, OperationError> {
        if !self.can_be {
            return Ok(Ok(()));
        }
        let count = |count| Amended::Says {
            content: Failures { count },
            lifetime_ms: LOCKED_MS,
        };
        self.amend(edge, caller, count, deadline).await
    }

    /// Somebody knew the password: earlier failures count no more.
    pub async fn succeed(
        &self,
        edge: &Edge,
        caller: &Caller,
        deadline: Instant,
    ) -> Result<Result<(), LockedOut>, OperationError> {
        let forget = |count| if count == 1 { Amended::Stays } else { Amended::Ends };
        self.amend(edge, caller, forget, deadline).await
    }

    /// `next`: what becomes of the count, given the one after this try.
    async fn amend(
        &self,
        edge: &Edge,
        caller: &Caller,
        next: impl Fn(u32) -> Amended<Failures> + Send + Sync,
        deadline: Instant,
    ) -> Result<Result<(), LockedOut>, OperationError> {
        let change = |present: Option<&Failures>| match present {
            Some(failures) if failures.lock_out() => (Amended::Stays, Err(LockedOut)),
            present => (next(present.map_or(0, |failures| failures.count) + 1), Ok(())),
        };
        let at = (&*self.handle, self.address.mounted.mount.anchor);
        edge.leases
            .amend(caller, self.address.home(), at, change, deadline)
            .await
    }
}

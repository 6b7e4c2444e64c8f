//! The limit on a mount's effects.
//!
//! Counting reads the whole index. So after a count a node may use an eighth of the remaining capacity before it counts again.

use crate::snapshot::{Snapshot, first_handle_at};
use conclave_vault::{
    call::Call,
    errors::{VaultError, invalid},
};
use std::{ops::ControlFlow, time::Duration};
use tokio::{sync::Mutex, time::Instant};

/// The maximum number of a mount's accounts, including those that await their removal.
pub const EFFECTS_PER_MOUNT_MAX: usize = 250_000;

/// The number of nodes that can use their allowances concurrently without exceeding the limit.
const NODES: usize = 8;
const ALLOWANCE_TTL: Duration = Duration::from_secs(5 * 60);
/// How long a full mount is not counted again, so that rejected requests are cheap.
const FULL_TTL: Duration = Duration::from_secs(1);

/// What this node may issue from a mount without counting.
#[derive(Default)]
struct Allowance {
    remaining: usize,
    is_full: bool,
    expires: Option<Instant>,
}

impl Allowance {
    fn after_count(count: usize, now: Instant) -> Self {
        let remaining = EFFECTS_PER_MOUNT_MAX.saturating_sub(count).div_ceil(NODES);
        let is_full = remaining == 0;
        Self {
            remaining,
            is_full,
            expires: Some(now + if is_full { FULL_TTL } else { ALLOWANCE_TTL }),
        }
    }

    fn needs_count(&self, now: Instant) -> bool {
        self.expires.is_none_or(|expires| expires <= now) || (self.remaining == 0 && !self.is_full)
    }

    fn take(&mut self) -> bool {
        self.remaining = self.remaining.saturating_sub(1);
        !self.is_full
    }
}

/// Reserves capacity for one more effect of the request's mount.
pub(crate) async fn reserve(call: &Call) -> Result<(), VaultError> {
    let allowance = call.mount_state::<Mutex<Allowance>>();
    let mut allowance = allowance.lock().await;
    if allowance.needs_count(Instant::now()) {
        let accessor = call.address.mounted.mount.accessor.clone();
        let count = move |snapshot: &Snapshot| {
            let mut count = 0;
            snapshot.visit_index(Some(&accessor), first_handle_at(0), &mut |_, _| {
                count += 1;
                ControlFlow::Continue(())
            })?;
            Ok(count)
        };
        let count = Snapshot::applied(&call.app).await?.scan(count).await?;
        *allowance = Allowance::after_count(count, Instant::now());
    }
    if allowance.take() {
        Ok(())
    } else {
        Err(limit_error())
    }
}

pub(crate) fn limit_error() -> VaultError {
    invalid(format!(
        "the mount has reached its limit of {EFFECTS_PER_MOUNT_MAX} leases and pending clean-ups; revoke some, or shorten \
         the roles' TTLs"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_issues_up_to_the_limit_with_few_counts() {
        let (now, mut allowance) = (Instant::now(), Allowance::default());
        let (mut issued, mut counts) = (0, 0);
        loop {
            if allowance.needs_count(now) {
                allowance = Allowance::after_count(issued, now);
                counts += 1;
            }
            if !allowance.take() {
                break;
            }
            issued += 1;
        }
        assert_eq!(issued, EFFECTS_PER_MOUNT_MAX);
        assert!(counts < 100, "{counts}");
        assert!(!allowance.needs_count(now));
        assert!(allowance.needs_count(now + FULL_TTL));
    }
}

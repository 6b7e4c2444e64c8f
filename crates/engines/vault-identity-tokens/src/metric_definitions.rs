//! The names, units and help texts of the metrics about the rotation of identity keys. No label names a key.

use metrics::{Unit, counter, describe_counter, describe_gauge, gauge};
use std::{
    collections::BTreeMap,
    sync::{Mutex, PoisonError},
    time::{Duration, Instant},
};

const OVERDUE: &str = "conclave_identity_key_rotation_overdue_seconds";
const FAILURES: &str = "conclave_identity_key_rotation_failures_total";

/// How long a mount's finding is retained. The job no longer visits that of a deleted namespace.
const FINDING_LIFETIME: Duration = Duration::from_secs(5 * 60);

/// The mounts with an overdue key, by accessor: by how much it was overdue, and when that was found.
static OVERDUE_MOUNTS: Mutex<BTreeMap<String, (Duration, Instant)>> = Mutex::new(BTreeMap::new());

/// Describes the metrics, and sets them to zero.
pub fn register() {
    describe_gauge!(
        OVERDUE,
        Unit::Seconds,
        "The longest time for which a key of identity tokens has been due for rotation; 0 if none is"
    );
    describe_counter!(
        FAILURES,
        Unit::Count,
        "Automatic rotations of keys of identity tokens that failed on this node"
    );
    gauge!(OVERDUE).set(0.0);
    counter!(FAILURES).increment(0);
}

pub(crate) fn count_rotation_failure() {
    counter!(FAILURES).increment(1);
}

/// Records by how much a mount's most overdue key has missed its rotation.
pub(crate) fn set_overdue(accessor: &str, overdue: Duration) {
    let mut mounts = OVERDUE_MOUNTS.lock().unwrap_or_else(PoisonError::into_inner);
    mounts.insert(accessor.to_owned(), (overdue, Instant::now()));
    mounts.retain(|_, (overdue, found_at)| !overdue.is_zero() && found_at.elapsed() < FINDING_LIFETIME);
    let longest = mounts.values().map(|(overdue, _)| *overdue).max();
    gauge!(OVERDUE).set(longest.unwrap_or_default().as_secs_f64());
}

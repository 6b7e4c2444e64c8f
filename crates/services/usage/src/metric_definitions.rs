//! The names, units and help texts of this crate's metrics. No label names a secret or a person.

use crate::Finding;
use metrics::{Unit, counter, describe_counter, describe_gauge, gauge};

const UNUSED: &str = "conclave_secrets_unused";
const UNKNOWN: &str = "conclave_secrets_usage_unknown";
const OVERDUE: &str = "conclave_secrets_rotation_overdue";
const ROTATION_UNKNOWN: &str = "conclave_secrets_rotation_unknown";
const EXPIRING: &str = "conclave_secret_versions_expiring";
const TABLE_BYTES: &str = "conclave_usage_bytes";
const LOST: &str = "conclave_usage_lost_total";

/// The number of findings of each kind in all mounts.
#[derive(Default)]
pub struct FindingCounts {
    unused: u32,
    unknown: u32,
    overdue: u32,
    rotation_unknown: u32,
    expiring: u32,
}

impl FindingCounts {
    pub fn add(&mut self, finding: Finding) {
        let count = match finding {
            Finding::Unused => &mut self.unused,
            Finding::Unknown => &mut self.unknown,
            // Otherwise a typo in the interval would turn the alert off.
            Finding::RotationOverdue { .. } | Finding::InvalidRotateEvery => &mut self.overdue,
            Finding::Expiring { .. } => &mut self.expiring,
            // A rotation cannot clear it if older versions are always destroyed, so it must not raise the alert.
            Finding::RotationUnknown => &mut self.rotation_unknown,
        };
        *count = count.saturating_add(1);
    }

    /// Sets the gauges.
    pub fn publish(&self) {
        gauge!(UNUSED).set(self.unused);
        gauge!(UNKNOWN).set(self.unknown);
        gauge!(OVERDUE).set(self.overdue);
        gauge!(ROTATION_UNKNOWN).set(self.rotation_unknown);
        gauge!(EXPIRING).set(self.expiring);
    }

    /// Sets the gauges to `NaN`, for a node that has no current counts.
    pub fn withdraw() {
        for name in [UNUSED, UNKNOWN, OVERDUE, ROTATION_UNKNOWN, EXPIRING] {
            gauge!(name).set(f64::NAN);
        }
    }
}

pub(crate) fn register() {
    describe_gauge!(
        UNUSED,
        Unit::Count,
        "Secrets that were neither read nor polled for usage.unused_after_days; NaN until this node has \
         counted them"
    );
    describe_gauge!(
        UNKNOWN,
        Unit::Count,
        "Secrets without a recorded use in that period, where usage does not cover all of it"
    );
    describe_gauge!(
        OVERDUE,
        Unit::Count,
        "Secrets whose active value is older than their rotate_every metadata, or whose rotate_every is \
         invalid"
    );
    describe_gauge!(
        ROTATION_UNKNOWN,
        Unit::Count,
        "Secrets that may be past their rotate_every, because the versions that would tell are destroyed"
    );
    describe_gauge!(
        EXPIRING,
        Unit::Count,
        "Enabled versions that expire within seven days"
    );
    describe_gauge!(
        TABLE_BYTES,
        Unit::Bytes,
        "Size of the usage table after this node's last write to it"
    );
    describe_counter!(
        LOST,
        Unit::Count,
        "Reads and polls that usage tracking had no memory for"
    );
    FindingCounts::withdraw();
    gauge!(TABLE_BYTES).set(f64::NAN);
    counter!(LOST).increment(0);
}

pub(crate) fn set_table_bytes(size_bytes: usize) {
    gauge!(TABLE_BYTES).set(size_bytes as f64);
}

pub(crate) fn count_lost_observation() {
    counter!(LOST).increment(1);
}

//! The names, units and help texts of this crate's metrics. The label `device` is a path as in `sys/audit`.

use crate::BUILT_IN_DEVICE;
use conclave_proto::audit_devices::AuditDeviceStatus;
use metrics::{Unit, counter, describe_counter, describe_gauge, gauge};

const LAG_SECONDS: &str = "conclave_audit_device_lag_seconds";
const LAG_ENTRIES: &str = "conclave_audit_device_lag_entries";
const SKIPPED: &str = "conclave_audit_device_skipped_entries_total";
const FAILURES: &str = "conclave_audit_device_failures_total";

/// The devices whose lag this node exports. A series cannot be removed, so that of a disabled device is set to 0.
#[derive(Default)]
pub(crate) struct LagGauges(Vec<String>);

pub(crate) fn register() {
    describe_gauge!(
        LAG_SECONDS,
        Unit::Seconds,
        "Age of the oldest audit entry that a device has not written, by device. Every unsealed node reports it, \
         whichever node writes"
    );
    describe_gauge!(
        LAG_ENTRIES,
        Unit::Count,
        "Audit entries that a device has not written, by device"
    );
    describe_counter!(
        SKIPPED,
        Unit::Count,
        "Audit entries that were pruned or lost before a device wrote them, by device. The writing node counts them"
    );
    describe_counter!(
        FAILURES,
        Unit::Count,
        "Attempts of this node to write an audit device that failed, by device"
    );
    set_lag(&format!("{BUILT_IN_DEVICE}/"), 0, 0);
}

impl LagGauges {
    pub(crate) fn set(&mut self, devices: &[AuditDeviceStatus]) {
        let paths: Vec<String> = devices.iter().map(|device| device.path.clone()).collect();
        for path in self.0.iter().filter(|path| !paths.contains(path)) {
            set_lag(path, 0, 0);
        }
        for device in devices {
            set_lag(&device.path, device.lag_entries, device.lag_ms);
        }
        self.0 = paths;
    }
}

/// Also creates the device's counters, because Prometheus sees no increase in a series' first sample.
fn set_lag(label: &str, entries: u64, age_ms: u64) {
    gauge!(LAG_SECONDS, "device" => label.to_owned()).set(age_ms as f64 / 1000.0);
    gauge!(LAG_ENTRIES, "device" => label.to_owned()).set(entries as f64);
    counter!(SKIPPED, "device" => label.to_owned()).increment(0);
    counter!(FAILURES, "device" => label.to_owned()).increment(0);
}

pub(crate) fn count_skipped(path: &str, entries: u64) {
    counter!(SKIPPED, "device" => format!("{path}/")).increment(entries);
}

pub(crate) fn count_failure(path: &str) {
    counter!(FAILURES, "device" => format!("{path}/")).increment(1);
}

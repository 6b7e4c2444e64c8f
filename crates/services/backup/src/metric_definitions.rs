//! The names, units and help texts of this crate's metrics.

use conclave_proto::backups::VerifiedBackup;
use metrics::{Unit, counter, describe_counter, describe_gauge, gauge};
use std::time::Duration;

const LAST_SUCCESS: &str = "conclave_backup_last_success_timestamp_seconds";
const LAST_SIZE: &str = "conclave_backup_last_size_bytes";
const LAST_DURATION: &str = "conclave_backup_last_duration_seconds";
const INTERVAL: &str = "conclave_backup_interval_seconds";
const FAILURES: &str = "conclave_backup_failures_total";
const RETENTION_FAILURES: &str = "conclave_backup_retention_failures_total";
const OTHER_HISTORY: &str = "conclave_backup_other_history_files";

/// `interval` is `None` on a node without a schedule.
pub(crate) fn register(interval: Option<Duration>) {
    describe_gauge!(
        LAST_SUCCESS,
        Unit::Seconds,
        "The Unix time of the data in the cluster's newest verified scheduled backup; 0 if there is none, or \
         until this node is unsealed"
    );
    describe_gauge!(
        LAST_SIZE,
        Unit::Bytes,
        "Size of the newest verified scheduled backup"
    );
    describe_gauge!(
        LAST_DURATION,
        Unit::Seconds,
        "How long it took to write and verify the newest scheduled backup"
    );
    describe_gauge!(
        INTERVAL,
        Unit::Seconds,
        "This node's backup.every; 0 if it takes no scheduled backups"
    );
    describe_counter!(
        FAILURES,
        Unit::Count,
        "Scheduled backups that failed on this node"
    );
    describe_counter!(
        RETENTION_FAILURES,
        Unit::Count,
        "Scheduled backups after which this node could not delete old ones"
    );
    describe_gauge!(
        OTHER_HISTORY,
        Unit::Count,
        "Scheduled backups in this cluster's directory that its own history did not write, as this node last saw it. \
         While there are any, no backup is deleted"
    );
    set_other_history(0);
    set_last_success(&VerifiedBackup::default());
    gauge!(INTERVAL).set(interval.unwrap_or_default().as_secs_f64());
    counter!(FAILURES).increment(0);
    counter!(RETENTION_FAILURES).increment(0);
}

pub(crate) fn set_last_success(backup: &VerifiedBackup) {
    gauge!(LAST_SUCCESS).set(backup.time_ms as f64 / 1000.0);
    gauge!(LAST_SIZE).set(backup.bytes as f64);
    gauge!(LAST_DURATION).set(backup.duration_ms as f64 / 1000.0);
}

pub(crate) fn set_other_history(files: usize) {
    gauge!(OTHER_HISTORY).set(files as f64);
}

pub(crate) fn count_failure() {
    counter!(FAILURES).increment(1);
}

pub(crate) fn count_retention_failure() {
    counter!(RETENTION_FAILURES).increment(1);
}

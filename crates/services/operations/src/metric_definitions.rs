//! The names, units and help texts of this crate's metrics.

use metrics::{Unit, counter, describe_counter, describe_gauge, gauge};

const REPEATED_READS: &str = "conclave_repeated_reads_total";
const READ_WINDOWS: &str = "conclave_read_windows";

/// Describes the metrics, and exports them from the start.
pub fn register() {
    describe_counter!(
        REPEATED_READS,
        Unit::Count,
        "Reads of secrets that this node served in a window, and logs as a count"
    );
    describe_gauge!(
        READ_WINDOWS,
        Unit::Count,
        "Open windows for repeated reads on this node"
    );
    counter!(REPEATED_READS).increment(0);
    set_read_windows(0);
}

pub(crate) fn count_repeated_read() {
    counter!(REPEATED_READS).increment(1);
}

pub(crate) fn set_read_windows(windows: usize) {
    gauge!(READ_WINDOWS).set(windows as f64);
}

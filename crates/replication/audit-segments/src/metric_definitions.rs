//! The metrics of the audit log's jobs.

use metrics::{Unit, counter, describe_counter};

pub const AUDIT_FILE_WAITS: &str = "conclave_audit_file_waits_total";

/// Registers each metric's help text and unit with the installed recorder.
pub fn describe() {
    describe_counter!(
        AUDIT_FILE_WAITS,
        Unit::Count,
        "Times that apply had to wait for an audit file to be written"
    );
    // Export it at zero from the start, so that the first wait shows as an increase.
    counter!(AUDIT_FILE_WAITS).increment(0);
}

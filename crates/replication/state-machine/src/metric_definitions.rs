//! The state machine's metrics: names, units and help texts. No label names a secret or a person.

use metrics::{Unit, describe_gauge};

pub use conclave_audit_segments::metric_definitions::AUDIT_FILE_WAITS;
pub use conclave_state_database::metric_definitions::STATE_ROWS_READ;

pub const AUDIT_FILES: &str = "conclave_audit_files";
pub const AUDIT_FILE_BYTES: &str = "conclave_audit_file_bytes";

/// Registers each metric's help text and unit with the installed recorder.
pub fn describe() {
    conclave_audit_segments::metric_definitions::describe();
    conclave_state_database::metric_definitions::describe();
    describe_gauge!(AUDIT_FILES, Unit::Count, "Files that hold the audit log");
    describe_gauge!(
        AUDIT_FILE_BYTES,
        Unit::Bytes,
        "Size of the audit log's files, by kind. The next snapshot frees those of kind retired"
    );
}

//! The state machine's metrics: names, units and help texts. No label names a secret or a person.

use metrics::{Unit, counter, describe_counter, describe_gauge};

pub use conclave_audit_segments::AUDIT_FILE_WAITS;
pub use conclave_state_database::database::STATE_ROWS_READ;

pub const AUDIT_FILES: &str = "conclave_audit_files";
pub const AUDIT_FILE_BYTES: &str = "conclave_audit_file_bytes";

/// Registers each metric's help text and unit with the installed recorder.
pub fn describe() {
    describe_counter!(
        STATE_ROWS_READ,
        Unit::Count,
        "Rows read from the state database, excluding scrubs and backups"
    );
    describe_gauge!(AUDIT_FILES, Unit::Count, "Files that hold the audit log");
    describe_gauge!(
        AUDIT_FILE_BYTES,
        Unit::Bytes,
        "Size of the audit log's files, by kind. The next snapshot frees those of kind retired"
    );
    describe_counter!(
        AUDIT_FILE_WAITS,
        Unit::Count,
        "Times that apply had to wait for an audit file to be written"
    );
    // Export it at zero from the start, so that the first wait shows as an increase.
    counter!(AUDIT_FILE_WAITS).increment(0);
}

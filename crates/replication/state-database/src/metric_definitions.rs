//! The metrics of the state's database.

use metrics::{Unit, describe_counter};

pub const STATE_ROWS_READ: &str = "conclave_state_rows_read_total";

/// Registers each metric's help text and unit with the installed recorder.
pub fn describe() {
    describe_counter!(
        STATE_ROWS_READ,
        Unit::Count,
        "Rows read from the state database, excluding scrubs and backups"
    );
}

//! Deliberate bugs, enabled one at a time, that show that `jepsen/` detects them. This module and its call
//! sites exist only with the feature `planted-faults`, which release builds do not have.

use std::sync::LazyLock;

/// The environment variable that selects the fault.
pub const VARIABLE: &str = "CONCLAVE_PLANTED_FAULT";

/// Whether this fault is planted in this process.
pub fn is_planted(fault: &str) -> bool {
    static PLANTED: LazyLock<Option<String>> = LazyLock::new(|| std::env::var(VARIABLE).ok());
    PLANTED.as_deref() == Some(fault)
}

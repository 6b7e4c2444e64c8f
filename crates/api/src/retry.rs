//! The `Retry-After` values that all APIs send during an outage.

use conclave_seal::SealedReason;
use conclave_service::operations::OperationError;
use std::time::Duration;

/// For an outage that ends on its own. An election or a node's start takes about a second.
pub const SOON: Duration = Duration::from_secs(1);
/// While a request awaits an operator, such as a device's approval.
pub const FOR_PEOPLE: Duration = Duration::from_secs(5);
/// For an outage that an operator has to fix.
const LATER: Duration = Duration::from_secs(30);

/// `Retry-After` for an operation that failed because of an outage.
pub fn after_outage(error: &OperationError) -> Duration {
    match error {
        OperationError::Sealed { reason } => after_seal(reason),
        OperationError::NoSpace | OperationError::AuditFull => LATER,
        _ => SOON,
    }
}

/// `Retry-After` for a sealed node.
pub fn after_seal(reason: &SealedReason) -> Duration {
    if reason.is_awaited() { SOON } else { LATER }
}

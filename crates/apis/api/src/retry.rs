//! The `Retry-After` values that all APIs send during an outage.

use conclave_seal::SealedReason;
use conclave_service::operations::OperationError;
use std::time::Duration;

/// For an outage that ends on its own. An election or a node's start takes about a second.
pub const TRANSIENT_OUTAGE: Duration = Duration::from_secs(1);
/// While a request awaits an operator, such as a device's approval.
pub const AWAITING_OPERATOR: Duration = Duration::from_secs(5);
/// For an outage that an operator has to fix.
const PERSISTENT_OUTAGE: Duration = Duration::from_secs(30);

/// `Retry-After` for an operation that failed because of an outage.
pub fn for_outage(error: &OperationError) -> Duration {
    match error {
        OperationError::Sealed { reason } => for_sealed_node(reason),
        OperationError::NoSpace | OperationError::AuditFull => PERSISTENT_OUTAGE,
        _ => TRANSIENT_OUTAGE,
    }
}

/// `Retry-After` for a sealed node.
pub fn for_sealed_node(reason: &SealedReason) -> Duration {
    if reason.is_awaited() {
        TRANSIENT_OUTAGE
    } else {
        PERSISTENT_OUTAGE
    }
}

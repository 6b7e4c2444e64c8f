//! When callers are to try again after an outage, in every dialect.

use conclave_seal::SealedReason;
use conclave_service::operations::OperationError;
use std::time::Duration;

/// After what ends by itself: a cluster elects a leader, and a node starts, in about a second.
pub const SOON: Duration = Duration::from_secs(1);
/// While somebody is waited for who has been told.
pub const FOR_PEOPLE: Duration = Duration::from_secs(5);
/// After what people have to end.
const LATER: Duration = Duration::from_secs(30);

/// After an operation met an outage.
pub fn after_outage(error: &OperationError) -> Duration {
    match error {
        OperationError::Sealed { reason } => after_seal(reason),
        OperationError::NoSpace | OperationError::AuditFull => LATER,
        _ => SOON,
    }
}

/// After a node was found sealed.
pub fn after_seal(reason: &SealedReason) -> Duration {
    if reason.is_awaited() { SOON } else { LATER }
}

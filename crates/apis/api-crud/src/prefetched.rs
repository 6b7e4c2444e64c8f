//! An authorization decision that a bulk request obtained in advance.

use super::{crud_operation::CrudOperation, uri::SecretUri};
use conclave_cluster::command::Precondition;
use conclave_identity::{DecisionPointError, Verdict};

/// The policy decision point's verdict on one operation of a bulk request.
pub(super) struct PrefetchedDecision {
    pub(super) purpose: CrudOperation,
    pub(super) resource: SecretUri,
    /// The precondition that the name still refers to the secret that was authorized.
    pub(super) precondition: Precondition,
    pub(super) verdict: Result<Verdict, DecisionPointError>,
}

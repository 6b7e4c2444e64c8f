//! An authorization decision that a bulk request obtained in advance.

use super::{purpose::Purpose, uri::SecretUri};
use conclave_cluster::command::Precondition;
use conclave_identity::{Undecided, Verdict};

/// The policy decision point's verdict on one operation of a bulk request.
pub(super) struct PrefetchedDecision {
    pub(super) purpose: Purpose,
    pub(super) resource: SecretUri,
    /// The precondition that the name still refers to the secret that was authorized.
    pub(super) standing: Precondition,
    pub(super) verdict: Result<Verdict, Undecided>,
}

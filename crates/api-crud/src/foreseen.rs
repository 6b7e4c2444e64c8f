//! An authorization decision that a bulk request obtained in advance.

use super::{purpose::Purpose, uri::SecretUri};
use conclave_cluster::command::Precondition;
use conclave_identity::{Undecided, Verdict};

/// What was decided about one thing that a call is to do.
pub(super) struct Foreseen {
    pub(super) purpose: Purpose,
    pub(super) resource: SecretUri,
    /// About what: that still has to lie there.
    pub(super) standing: Precondition,
    pub(super) verdict: Result<Verdict, Undecided>,
}

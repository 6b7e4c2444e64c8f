//! The names, units and help texts of the metrics about AWS logins. No label names a mount, a role or a principal.

use metrics::{Unit, counter, describe_counter};

const LOGINS: &str = "conclave_aws_logins_total";
const LOOKUPS: &str = "conclave_aws_principal_lookups_total";

/// How a login ended.
#[derive(Clone, Copy)]
pub(crate) enum Outcome {
    Accepted,
    Rejected,
    /// STS or IAM gave no usable response.
    Unavailable,
}

impl Outcome {
    fn label(self) -> &'static str {
        match self {
            Self::Accepted => "accepted",
            Self::Rejected => "rejected",
            Self::Unavailable => "unavailable",
        }
    }
}

/// Describes the metrics, and exports them as zero.
pub fn register() {
    describe_counter!(
        LOGINS,
        Unit::Count,
        "AWS logins that this node checked, by outcome"
    );
    describe_counter!(
        LOOKUPS,
        Unit::Count,
        "Users and roles that this node looked up in IAM for AWS auth methods"
    );
    for outcome in [Outcome::Accepted, Outcome::Rejected, Outcome::Unavailable] {
        counter!(LOGINS, "outcome" => outcome.label()).increment(0);
    }
    counter!(LOOKUPS).increment(0);
}

pub(crate) fn count_login(outcome: Outcome) {
    counter!(LOGINS, "outcome" => outcome.label()).increment(1);
}

pub(crate) fn count_lookup() {
    counter!(LOOKUPS).increment(1);
}

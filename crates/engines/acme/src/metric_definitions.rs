//! The names, units and help texts of the metrics about ACME. No label names an account or a host.

use crate::{ChallengeType, ProblemType};
use metrics::{Unit, counter, describe_counter, describe_gauge, gauge};

const VALIDATIONS: &str = "conclave_acme_validations_total";
const RUNNING_VALIDATIONS: &str = "conclave_acme_validations_in_flight";
const CERTIFICATES: &str = "conclave_acme_certificates_total";
const PROBLEMS: &str = "conclave_acme_problems_total";

/// Describes the metrics and gives them their initial values.
pub fn register() {
    describe_counter!(
        VALIDATIONS,
        Unit::Count,
        "ACME challenges that this node validated, by type and result: valid or invalid"
    );
    describe_gauge!(
        RUNNING_VALIDATIONS,
        Unit::Count,
        "ACME challenges that this node is validating"
    );
    describe_counter!(
        CERTIFICATES,
        Unit::Count,
        "Certificates that this node issued for ACME orders"
    );
    describe_counter!(
        PROBLEMS,
        Unit::Count,
        "ACME requests that this node rejected, by problem type, such as rateLimited"
    );
    for kind in ChallengeType::ALL {
        for result in ["valid", "invalid"] {
            counter!(VALIDATIONS, "type" => kind.name(), "result" => result).increment(0);
        }
    }
    set_running_validations(0);
    counter!(CERTIFICATES).increment(0);
    counter!(PROBLEMS, "type" => ProblemType::RateLimited.name()).increment(0);
}

pub(crate) fn count_validation(kind: ChallengeType, is_valid: bool) {
    let result = if is_valid { "valid" } else { "invalid" };
    counter!(VALIDATIONS, "type" => kind.name(), "result" => result).increment(1);
}

pub(crate) fn set_running_validations(count: usize) {
    gauge!(RUNNING_VALIDATIONS).set(count as f64);
}

pub fn count_certificate() {
    counter!(CERTIFICATES).increment(1);
}

pub fn count_problem(kind: ProblemType) {
    counter!(PROBLEMS, "type" => kind.name()).increment(1);
}

//! The names, units and help texts of the metrics about GitHub logins. No label names a mount or a user.

use metrics::{Unit, counter, describe_counter};

const REQUESTS: &str = "conclave_github_requests_total";

/// How a request to GitHub ended.
#[derive(Clone, Copy)]
pub(crate) enum RequestOutcome {
    Ok,
    Rejected,
    RateLimited,
    Failed,
}

impl RequestOutcome {
    const ALL: [Self; 4] = [Self::Ok, Self::Rejected, Self::RateLimited, Self::Failed];

    fn label(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Rejected => "rejected",
            Self::RateLimited => "rate_limited",
            Self::Failed => "failed",
        }
    }
}

/// Describes the metrics, and starts each series at 0.
pub fn register() {
    describe_counter!(
        REQUESTS,
        Unit::Count,
        "Requests of this node to GitHub's API, by outcome: ok, rejected, rate_limited or failed"
    );
    for outcome in RequestOutcome::ALL {
        counter!(REQUESTS, "outcome" => outcome.label()).increment(0);
    }
}

pub(crate) fn count_request(outcome: RequestOutcome) {
    counter!(REQUESTS, "outcome" => outcome.label()).increment(1);
}

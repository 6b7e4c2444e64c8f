//! This crate's metrics: names, units and help texts. No label names a client or a person.

use crate::oauth_error::EndpointError;
use metrics::{Unit, counter, describe_counter};

pub const REQUESTS: &str = "conclave_oidc_provider_requests_total";
pub const REUSED_CODES: &str = "conclave_oidc_provider_reused_codes_total";

/// Registers each metric's help text and unit with the installed recorder.
pub fn describe() {
    describe_counter!(
        REQUESTS,
        Unit::Count,
        "Requests to the OIDC provider, by endpoint and outcome: ok, failed, or the OAuth error code"
    );
    describe_counter!(
        REUSED_CODES,
        Unit::Count,
        "Authorization codes that were presented again after their exchange, which revoked their access tokens"
    );
    // Export it at zero from the start, so that the first reuse shows as an increase.
    counter!(REUSED_CODES).increment(0);
}

pub(crate) fn count_request<T>(endpoint: &'static str, result: &Result<T, EndpointError>) {
    let outcome = match result {
        Ok(_) => "ok",
        Err(EndpointError::Rejected(code, _)) => code.name(),
        Err(EndpointError::Failed(_)) => "failed",
    };
    counter!(REQUESTS, "endpoint" => endpoint, "outcome" => outcome).increment(1);
}

pub(crate) fn count_reused_code() {
    counter!(REUSED_CODES).increment(1);
}

//! The response of a route that computes: one result, or the results of a batch by position.

use super::{execution::Outcomes, request::Request};
use axum::{
    http::StatusCode,
    response::{IntoResponse, Response},
};
use conclave_key_algorithms::SecretText;
use conclave_vault::{
    call::Call,
    envelope,
    errors::{VaultError, invalid},
};
use serde::Serialize;

/// The result of one item. Each route sets its own members.
#[derive(Default)]
pub(super) struct Output {
    pub(super) ciphertext: Option<String>,
    /// In base64.
    pub(super) plaintext: Option<SecretText>,
    pub(super) signature: Option<String>,
    /// The public key that a context derives.
    pub(super) public_key: Option<String>,
    pub(super) hmac: Option<String>,
    pub(super) is_valid: Option<bool>,
    pub(super) key_version: Option<u32>,
}

/// How a route reports the failed items of a batch. Vault's routes differ, and clients rely on each.
#[derive(Default)]
pub(super) struct FailureFormat {
    /// The members that a failed item has in addition to its error.
    pub(super) output: Output,
    /// The status is 400, or the request's `partial_failure_response_code`, instead of 200.
    pub(super) sets_status: bool,
}

#[derive(Serialize)]
struct ItemView<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    ciphertext: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    plaintext: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    signature: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    public_key: Option<&'a str>,
    /// Vault's name for `public_key` in a batch.
    #[serde(skip_serializing_if = "Option::is_none")]
    publickey: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    hmac: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    valid: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    key_version: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    reference: Option<&'a str>,
}

#[derive(Serialize)]
struct BatchView<'a> {
    batch_results: Vec<ItemView<'a>>,
}

pub(super) fn respond(
    call: &Call,
    request: &Request,
    outcomes: &Outcomes,
    failure_format: &FailureFormat,
) -> Result<Response, VaultError> {
    let mut warnings = request.warnings.clone();
    warnings.extend(request.key_warning.get().map(|warning| (*warning).to_owned()));
    if let (false, [outcome]) = (request.is_batch(), outcomes.as_slice()) {
        let view = outcome
            .as_ref()
            .map_err(|message| invalid(message.as_str()))?
            .view();
        return Ok(envelope::ok_with_warnings(&call.caller, &view, &warnings).into_response());
    }
    let mut batch_results = Vec::with_capacity(outcomes.len());
    for (outcome, item) in outcomes.iter().zip(request.items()) {
        let mut view = outcome.as_ref().unwrap_or(&failure_format.output).view();
        view.publickey = view.public_key.take();
        view.error = outcome.as_ref().err().map(String::as_str);
        view.reference = Some(item.text_or_empty("reference").unwrap_or_default());
        batch_results.push(view);
    }
    let status = match outcomes.iter().filter(|outcome| outcome.is_err()).count() {
        0 => StatusCode::OK,
        _ if !failure_format.sets_status => StatusCode::OK,
        failure_count if failure_count == outcomes.len() => StatusCode::BAD_REQUEST,
        _ => partial_failure_status(request, &mut warnings),
    };
    Ok(envelope::with_status(
        status,
        &call.caller,
        &BatchView { batch_results },
        &warnings,
    ))
}

fn partial_failure_status(request: &Request, warnings: &mut Vec<String>) -> StatusCode {
    let code = request
        .parameters
        .integer("partial_failure_response_code")
        .unwrap_or_default();
    // A response with one of the excluded codes cannot have a body, so the results would be lost.
    let usable_code = u16::try_from(code)
        .ok()
        .filter(|code| (200..600).contains(code) && !matches!(code, 204 | 205 | 304));
    let status = usable_code.and_then(|code| StatusCode::from_u16(code).ok());
    if status.is_none() && code != 0 {
        let warning =
            "invalid HTTP response code override from partial_failure_response_code, reverting to 400";
        warnings.push(warning.to_owned());
    }
    status.unwrap_or(StatusCode::BAD_REQUEST)
}

impl Output {
    fn view(&self) -> ItemView<'_> {
        ItemView {
            ciphertext: self.ciphertext.as_deref(),
            plaintext: self.plaintext.as_ref().map(|plaintext| plaintext.as_str()),
            signature: self.signature.as_deref(),
            public_key: self.public_key.as_deref(),
            publickey: None,
            hmac: self.hmac.as_deref(),
            valid: self.is_valid,
            key_version: self.key_version,
            error: None,
            reference: None,
        }
    }
}

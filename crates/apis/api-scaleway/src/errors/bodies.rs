//! The error bodies that Scaleway's SDKs parse. Each has a `message`, a `type`, and the fields of that type.

use crate::{argument::ArgumentError, time_text::format_time};
use conclave_api::ApiResponse;
use hyper::StatusCode;
use serde_json::{Value, json};
use std::time::Duration;

/// The kind and ID of the resource that an error is about.
type Resource<'a, I> = (&'a str, I);

/// 400 `invalid_arguments`.
pub(super) fn invalid_arguments(argument: &ArgumentError) -> ApiResponse {
    invalid_arguments_with_status(StatusCode::BAD_REQUEST, argument)
}

/// `invalid_arguments` with a different status.
pub(super) fn invalid_arguments_with_status(status: StatusCode, argument: &ArgumentError) -> ApiResponse {
    let detail = json!({
        "argument_name": argument.argument,
        "reason": argument.reason.as_str(),
        "help_message": argument.help,
    });
    let fields = json!({ "details": [detail] });
    typed_error(status, "invalid_arguments", "invalid argument(s)", fields)
}

/// 401 `denied_authentication`.
pub(super) fn denied_authentication(message: &str, method: &str, reason: &str) -> ApiResponse {
    let (status, fields) = (
        StatusCode::UNAUTHORIZED,
        json!({ "method": method, "reason": reason }),
    );
    typed_error(status, "denied_authentication", message, fields)
}

/// 403 `permissions_denied`.
pub(super) fn permissions_denied(message: &str, resource: &str, action: &str) -> ApiResponse {
    let fields = json!({ "details": [{ "resource": resource, "action": action }] });
    typed_error(StatusCode::FORBIDDEN, "permissions_denied", message, fields)
}

/// 404 `not_found`.
pub(super) fn not_found((resource, id): Resource<'_, impl AsRef<str>>, message: &str) -> ApiResponse {
    let fields = json!({ "resource": resource, "resource_id": id.as_ref() });
    typed_error(StatusCode::NOT_FOUND, "not_found", message, fields)
}

/// 405 `method_not_allowed`.
pub(super) fn method_not_allowed(allowed_methods: &str) -> ApiResponse {
    let message = format!("method not allowed; this route supports {allowed_methods}");
    typed_error(
        StatusCode::METHOD_NOT_ALLOWED,
        "method_not_allowed",
        &message,
        json!({}),
    )
}

/// 409 `already_exists`.
pub(super) fn already_exists((resource, id): Resource<'_, impl AsRef<str>>, help: &str) -> ApiResponse {
    let fields = json!({ "resource": resource, "resource_id": id.as_ref(), "help_message": help });
    let message = "resource already exists";
    typed_error(StatusCode::CONFLICT, "already_exists", message, fields)
}

/// 410 `resource_expired`. `since_ms` is the state time of the expiry.
pub(super) fn resource_expired((resource, id): Resource<'_, impl AsRef<str>>, since_ms: u64) -> ApiResponse {
    let fields = json!({
        "resource": resource,
        "resource_id": id.as_ref(),
        "expired_since": format_time(since_ms),
    });
    typed_error(
        StatusCode::GONE,
        "resource_expired",
        "resource is expired",
        fields,
    )
}

/// 412 `precondition_failed`.
pub(super) fn precondition_failed(precondition: &str, help: &str) -> ApiResponse {
    let (status, fields) = (
        StatusCode::PRECONDITION_FAILED,
        json!({ "precondition": precondition, "help_message": help }),
    );
    let message = "precondition is not respected";
    typed_error(status, "precondition_failed", message, fields)
}

/// 429 `too_many_requests`.
pub(super) fn too_many_requests(help: &str, retry_after: Duration) -> ApiResponse {
    let (status, seconds) = (StatusCode::TOO_MANY_REQUESTS, retry_after.as_secs().max(1));
    let fields = json!({ "help_message": help, "reset_seconds": seconds });
    typed_error(status, "too_many_requests", "too many requests", fields).retry_after(retry_after)
}

/// 503 `transient_state`, which a client may retry.
pub(super) fn transient_state((resource, id): Resource<'_, impl AsRef<str>>, state: &str) -> ApiResponse {
    let fields = json!({ "resource": resource, "resource_id": id.as_ref(), "current_state": state });
    typed_error(StatusCode::SERVICE_UNAVAILABLE, "transient_state", state, fields)
}

/// `internal_error`, which a client cannot fix.
pub(super) fn internal_error(status: StatusCode, message: &str) -> ApiResponse {
    typed_error(status, "internal_error", message, json!({}))
}

fn typed_error(status: StatusCode, name: &str, message: &str, mut fields: Value) -> ApiResponse {
    fields["type"] = name.into();
    fields["message"] = message.into();
    ApiResponse::json(status, &fields)
}

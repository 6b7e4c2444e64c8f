//! The error bodies that Scaleway's SDKs parse. Each has a `message`, a `type`, and the fields of that type.

use crate::{argument::ArgumentError, time_text::time};
use conclave_api::Answer;
use hyper::StatusCode;
use serde_json::{Value, json};
use std::time::Duration;

/// The kind and ID of the resource that an error is about.
type Resource<'a, I> = (&'a str, I);

/// 400 `invalid_arguments`.
pub(super) fn invalid(argument: &ArgumentError) -> Answer {
    invalid_by(StatusCode::BAD_REQUEST, argument)
}

/// `invalid_arguments` with a different status.
pub(super) fn invalid_by(status: StatusCode, argument: &ArgumentError) -> Answer {
    let detail = json!({
        "argument_name": argument.argument,
        "reason": argument.reason.as_str(),
        "help_message": argument.help,
    });
    let fields = json!({ "details": [detail] });
    typed(status, "invalid_arguments", "invalid argument(s)", fields)
}

/// 401 `denied_authentication`.
pub(super) fn unknown_caller(message: &str, method: &str, reason: &str) -> Answer {
    let (status, fields) = (
        StatusCode::UNAUTHORIZED,
        json!({ "method": method, "reason": reason }),
    );
    typed(status, "denied_authentication", message, fields)
}

/// 403 `permissions_denied`.
pub(super) fn denied(message: &str, resource: &str, action: &str) -> Answer {
    let fields = json!({ "details": [{ "resource": resource, "action": action }] });
    typed(StatusCode::FORBIDDEN, "permissions_denied", message, fields)
}

/// 404 `not_found`.
pub(super) fn not_found((resource, id): Resource<'_, impl AsRef<str>>, message: &str) -> Answer {
    let fields = json!({ "resource": resource, "resource_id": id.as_ref() });
    typed(StatusCode::NOT_FOUND, "not_found", message, fields)
}

/// 405 `method_not_allowed`.
pub(super) fn no_such_method(allowed: &str) -> Answer {
    let message = format!("method not allowed; this route supports {allowed}");
    typed(
        StatusCode::METHOD_NOT_ALLOWED,
        "method_not_allowed",
        &message,
        json!({}),
    )
}

/// 409 `already_exists`.
pub(super) fn taken((resource, id): Resource<'_, impl AsRef<str>>, help: &str) -> Answer {
    let fields = json!({ "resource": resource, "resource_id": id.as_ref(), "help_message": help });
    let message = "resource already exists";
    typed(StatusCode::CONFLICT, "already_exists", message, fields)
}

/// 410 `resource_expired`. `since_ms` is the state time of the expiry.
pub(super) fn expired((resource, id): Resource<'_, impl AsRef<str>>, since_ms: u64) -> Answer {
    let fields = json!({
        "resource": resource,
        "resource_id": id.as_ref(),
        "expired_since": time(since_ms),
    });
    typed(
        StatusCode::GONE,
        "resource_expired",
        "resource is expired",
        fields,
    )
}

/// 412 `precondition_failed`.
pub(super) fn unmet(precondition: &str, help: &str) -> Answer {
    let (status, fields) = (
        StatusCode::PRECONDITION_FAILED,
        json!({ "precondition": precondition, "help_message": help }),
    );
    let message = "precondition is not respected";
    typed(status, "precondition_failed", message, fields)
}

/// 429 `too_many_requests`.
pub(super) fn too_many(help: &str, retry_after: Duration) -> Answer {
    let (status, seconds) = (StatusCode::TOO_MANY_REQUESTS, retry_after.as_secs().max(1));
    let fields = json!({ "help_message": help, "reset_seconds": seconds });
    typed(status, "too_many_requests", "too many requests", fields).retry_after(retry_after)
}

/// 503 `transient_state`, which a client may retry.
pub(super) fn transient((resource, id): Resource<'_, impl AsRef<str>>, state: &str) -> Answer {
    let fields = json!({ "resource": resource, "resource_id": id.as_ref(), "current_state": state });
    typed(StatusCode::SERVICE_UNAVAILABLE, "transient_state", state, fields)
}

/// `internal_error`, which a client cannot fix.
pub(super) fn internal(status: StatusCode, message: &str) -> Answer {
    typed(status, "internal_error", message, json!({}))
}

fn typed(status: StatusCode, name: &str, message: &str, mut fields: Value) -> Answer {
    fields["type"] = name.into();
    fields["message"] = message.into();
    Answer::json(status, &fields)
}

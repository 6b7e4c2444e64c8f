//! The forms of errors, as Scaleway's SDKs parse them: all have a `message` and a `type`, and the fields that belong to
//! their type.

use crate::{argument::BadArgument, moment::time};
use conclave_api::Answer;
use hyper::StatusCode;
use serde_json::{Value, json};
use std::time::Duration;

/// What an error is about: a kind of thing, and which.
type Resource<'a, I> = (&'a str, I);

/// An argument is not what it has to be.
pub(super) fn invalid(argument: &BadArgument) -> Answer {
    invalid_by(StatusCode::BAD_REQUEST, argument)
}

/// The same with another status.
pub(super) fn invalid_by(status: StatusCode, argument: &BadArgument) -> Answer {
    let detail = json!({
        "argument_name": argument.argument,
        "reason": argument.reason.as_str(),
        "help_message": argument.help,
    });
    let fields = json!({ "details": [detail] });
    typed(status, "invalid_arguments", "invalid argument(s)", fields)
}

/// Nobody is known by what was presented.
pub(super) fn unknown_caller(message: &str, method: &str, reason: &str) -> Answer {
    let (status, fields) = (
        StatusCode::UNAUTHORIZED,
        json!({ "method": method, "reason": reason }),
    );
    typed(status, "denied_authentication", message, fields)
}

/// Whoever calls may not do this.
pub(super) fn denied(message: &str, resource: &str, action: &str) -> Answer {
    let fields = json!({ "details": [{ "resource": resource, "action": action }] });
    typed(StatusCode::FORBIDDEN, "permissions_denied", message, fields)
}

/// It is not there.
pub(super) fn not_found((resource, id): Resource<'_, impl AsRef<str>>, message: &str) -> Answer {
    let fields = json!({ "resource": resource, "resource_id": id.as_ref() });
    typed(StatusCode::NOT_FOUND, "not_found", message, fields)
}

/// The path is there, and has only these methods.
pub(super) fn no_such_method(allowed: &str) -> Answer {
    let message = format!("the path has these methods: {allowed}");
    typed(
        StatusCode::METHOD_NOT_ALLOWED,
        "method_not_allowed",
        &message,
        json!({}),
    )
}

/// Another has its place.
pub(super) fn taken((resource, id): Resource<'_, impl AsRef<str>>, help: &str) -> Answer {
    let fields = json!({ "resource": resource, "resource_id": id.as_ref(), "help_message": help });
    let message = "resource already exists";
    typed(StatusCode::CONFLICT, "already_exists", message, fields)
}

/// Its time is over, since this state time in milliseconds.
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

/// It cannot be done as things are.
pub(super) fn unmet(precondition: &str, help: &str) -> Answer {
    let (status, fields) = (
        StatusCode::PRECONDITION_FAILED,
        json!({ "precondition": precondition, "help_message": help }),
    );
    let message = "precondition is not respected";
    typed(status, "precondition_failed", message, fields)
}

/// Whoever calls has to wait.
pub(super) fn too_many(help: &str, retry_after: Duration) -> Answer {
    let (status, seconds) = (StatusCode::TOO_MANY_REQUESTS, retry_after.as_secs().max(1));
    let fields = json!({ "help_message": help, "reset_seconds": seconds });
    typed(status, "too_many_requests", "too many requests", fields).retry_after(retry_after)
}

/// It ends by itself.
pub(super) fn transient((resource, id): Resource<'_, impl AsRef<str>>, state: &str) -> Answer {
    let fields = json!({ "resource": resource, "resource_id": id.as_ref(), "current_state": state });
    typed(StatusCode::SERVICE_UNAVAILABLE, "transient_state", state, fields)
}

/// No client can mend it.
pub(super) fn internal(status: StatusCode, message: &str) -> Answer {
    typed(status, "internal_error", message, json!({}))
}

fn typed(status: StatusCode, name: &str, message: &str, mut fields: Value) -> Answer {
    fields["type"] = name.into();
    fields["message"] = message.into();
    Answer::json(status, &fields)
}

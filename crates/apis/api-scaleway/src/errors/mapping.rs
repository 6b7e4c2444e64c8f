//! Maps each error to its HTTP status and body.

use super::{
    AdmissionError, AuthenticationError, ScalewayError,
    bodies::{
        already_exists, denied_authentication, internal_error, invalid_arguments,
        invalid_arguments_with_status, method_not_allowed, not_found, permissions_denied,
        precondition_failed, resource_expired, too_many_requests, transient_state,
    },
};
use crate::{argument::Reason, error_subject::ErrorSubject};
use conclave_api::{ApiResponse, admission::CallerAdmissionError, retry};
use conclave_service::operations::{ErrorClass, OperationError};
use hyper::StatusCode;

const LOG_TARGET: &str = "conclave::api::scaleway::errors::answer";

/// The response for a request that the server rejected before it reached a handler.
pub(super) fn rejection_response(status: StatusCode, message: &str) -> ApiResponse {
    match status {
        StatusCode::SERVICE_UNAVAILABLE => transient_state(("node", ""), message),
        StatusCode::FORBIDDEN => permissions_denied(message, "page", "send"),
        StatusCode::MISDIRECTED_REQUEST => {
            invalid_arguments_with_status(status, &Reason::Unknown.error("Host", message))
        }
        _ => internal_error(status, message),
    }
}

/// The response for an error, naming the resource of the request.
pub(super) fn error_response(error: &ScalewayError, subject: &ErrorSubject<'_>) -> ApiResponse {
    match error {
        ScalewayError::Argument(argument) => invalid_arguments(argument),
        ScalewayError::NotLetIn(error) => admission_error_response(error, subject),
        ScalewayError::OtherProject => {
            let message = "the API key belongs to another project";
            permissions_denied(message, "project", subject.verb())
        }
        ScalewayError::Taken { id, help } => already_exists(("secret", id), help),
        ScalewayError::Expired { since_ms } => resource_expired(subject.version(), *since_ms),
        ScalewayError::Precondition { precondition, help } => precondition_failed(precondition, help),
        ScalewayError::NoSuchPath => {
            let message = "no such route; paths start with /secret-manager/v1beta1/regions/{region}/";
            not_found(("path", subject.path()), message)
        }
        ScalewayError::NoSuchMethod { allowed_methods } => method_not_allowed(allowed_methods),
        ScalewayError::Operation(error) => operation_error_response(error, subject),
    }
}

fn admission_error_response(error: &AdmissionError, subject: &ErrorSubject<'_>) -> ApiResponse {
    match error {
        AdmissionError::Denied(auth_error) => {
            let (method, reason) = match auth_error {
                AuthenticationError::Missing | AuthenticationError::Malformed => {
                    ("api_key", "invalid_argument")
                }
                AuthenticationError::WebToken => ("jwt", "invalid_argument"),
                AuthenticationError::Unknown => ("api_key", "not_found"),
                AuthenticationError::Expired => ("api_key", "expired"),
            };
            denied_authentication(&format!("authentication is denied: {auth_error}"), method, reason)
        }
        AdmissionError::UnknownRegion => {
            let help = "unknown region; the default regions are fr-par, nl-ams and pl-waw";
            invalid_arguments(&Reason::Unknown.error("region", help))
        }
        AdmissionError::NotAdmitted(scope_error @ CallerAdmissionError::KeyWithoutSecrets) => {
            permissions_denied(&scope_error.to_string(), subject.secret().0, subject.verb())
        }
        AdmissionError::NotAdmitted(
            CallerAdmissionError::Unidentified
            | CallerAdmissionError::BehindProxy
            | CallerAdmissionError::UnknownDevice
            | CallerAdmissionError::UnknownKey,
        ) => admission_error_response(&AdmissionError::Denied(AuthenticationError::Unknown), subject),
        AdmissionError::NotAdmitted(CallerAdmissionError::Limited(error))
        | AdmissionError::Operation(error) => operation_error_response(error, subject),
        AdmissionError::NotAdmitted(busy @ CallerAdmissionError::Busy) => {
            transient_state(("node", ""), &busy.to_string()).retry_after(retry::TRANSIENT_OUTAGE)
        }
    }
}

fn resource_not_found(resource: (&str, String)) -> ApiResponse {
    not_found(resource, "resource is not found")
}

fn operation_error_response(error: &OperationError, subject: &ErrorSubject<'_>) -> ApiResponse {
    let message = error.to_string();
    let constraint = |argument| invalid_arguments(&Reason::Constraint.error(argument, &message));
    let later = || transient_state(subject.secret(), &message);
    match (error, error.class()) {
        (OperationError::VersionNotFound, _) => resource_not_found(subject.version()),
        (OperationError::TooLarge { .. }, _) => constraint("data"),
        (OperationError::MetadataTooLarge { .. }, _) => {
            let help = format!("the metadata, tags included, is too large: {message}");
            invalid_arguments(&Reason::Constraint.error("description", help))
        }
        (OperationError::Protected, _) => {
            precondition_failed("protected_resource", "cannot delete a protected secret")
        }
        (OperationError::Deleted, _) => {
            let help =
                "the secret is scheduled for deletion: restore it with POST …/secrets/{secret_id}/restore";
            precondition_failed("scheduled_for_deletion", help)
        }
        (OperationError::NumbersOverlap, _) => {
            let help = "another secret at that path and name had the same version numbers, so clients could \
                 confuse their values: create a secret there, copy the value into it, and delete this \
                 one";
            precondition_failed("version_numbers_overlap", help)
        }
        (OperationError::AlreadyExists, _) => {
            already_exists(subject.secret(), "another secret now has this path and name")
        }
        (OperationError::NotAvailable, _) => precondition_failed("version_not_enabled", &message),
        (OperationError::NotDeleted, _) => precondition_failed("not_scheduled_for_deletion", &message),
        (OperationError::NotRestorable, _) => precondition_failed("not_restorable", &message),
        (OperationError::ActiveVersion, _) => precondition_failed("active_version", &message),
        (OperationError::VersionUsed | OperationError::NumbersExhausted, _) => {
            precondition_failed("version_numbers", &message)
        }
        (OperationError::CheckAndSet | OperationError::CheckAndSetRequired, _) => {
            precondition_failed("check_and_set", &message)
        }
        (_, ErrorClass::NotFound) => resource_not_found(subject.secret()),
        (_, ErrorClass::Denied) => {
            permissions_denied("insufficient permissions", subject.secret().0, subject.verb())
        }
        (_, ErrorClass::Invalid) => constraint("request"),
        (_, ErrorClass::Conflict) => precondition_failed("state", &message),
        (_, ErrorClass::Transient) => later().retry_after(retry::TRANSIENT_OUTAGE),
        (_, ErrorClass::Outage) => later().outage(retry::for_outage(error)),
        (_, ErrorClass::RateLimited { retry_after }) => too_many_requests(&message, retry_after),
        (_, ErrorClass::Internal { reason }) => {
            tracing::error!(target: LOG_TARGET, reason, "an operation failed on corrupt data");
            internal_error(
                StatusCode::INTERNAL_SERVER_ERROR,
                "internal error; see the node's log",
            )
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use conclave_api::routes::{RequestInfo, RouteError};
    use conclave_cluster::model::Action;
    use conclave_seal::SealedReason;
    use hyper::header::{CONTENT_TYPE, RETRY_AFTER};
    use serde_json::{Value, json};
    use std::time::Duration;

    const SECRET_PATH: &str = "/v1beta1/regions/fr-par/secrets/1-2";

    fn response_parts(error: impl Into<ScalewayError>, path: &str) -> (u16, Value, Option<String>) {
        let about = RequestInfo {
            action: Some(Action::Configure),
            uri: path.parse().expect("the URI is valid"),
        };
        let response = error.into().answer(&about);
        assert_eq!(response.headers()[CONTENT_TYPE], "application/json");
        let after = response.headers().get(RETRY_AFTER);
        let after = after.map(|after| after.to_str().expect("digits").to_owned());
        let body = serde_json::from_slice(response.body()).expect("the body is JSON");
        (response.status().as_u16(), body, after)
    }

    /// Statuses, texts and fields match recorded responses of Scaleway's service, where those exist.
    #[test]
    fn errors_match_scaleways_format() {
        let version = format!("{SECRET_PATH}/versions/3");
        for (error, path, status, body) in [
            (
                ScalewayError::from(OperationError::NotFound),
                SECRET_PATH,
                404,
                json!({"message": "resource is not found", "resource": "secret", "resource_id": "1-2", "type": "not_found"}),
            ),
            (
                OperationError::VersionNotFound.into(),
                &version,
                404,
                json!({"message": "resource is not found", "resource": "secret_version", "resource_id": "1-2/3", "type": "not_found"}),
            ),
            (
                OperationError::Protected.into(),
                SECRET_PATH,
                412,
                json!({"help_message": "cannot delete a protected secret", "message": "precondition is not respected", "precondition": "protected_resource", "type": "precondition_failed"}),
            ),
            (
                Reason::Format.error("data", "why").into(),
                SECRET_PATH,
                400,
                json!({"details": [{"argument_name": "data", "help_message": "why", "reason": "format"}], "message": "invalid argument(s)", "type": "invalid_arguments"}),
            ),
            (
                OperationError::Denied.into(),
                SECRET_PATH,
                403,
                json!({"details": [{"action": "write", "resource": "secret"}], "message": "insufficient permissions", "type": "permissions_denied"}),
            ),
            (
                ScalewayError::Expired { since_ms: 0 },
                &version,
                410,
                json!({"expired_since": "1970-01-01T00:00:00.000000Z", "message": "resource is expired", "resource": "secret_version", "resource_id": "1-2/3", "type": "resource_expired"}),
            ),
        ] {
            assert_eq!(response_parts(error, path), (status, body, None));
        }
    }

    #[test]
    fn failed_preconditions_keep_their_names() {
        for (error, precondition) in [
            (OperationError::Deleted, "scheduled_for_deletion"),
            (OperationError::NumbersOverlap, "version_numbers_overlap"),
            (OperationError::NotAvailable, "version_not_enabled"),
            (OperationError::NotDeleted, "not_scheduled_for_deletion"),
            (OperationError::NotRestorable, "not_restorable"),
            (OperationError::ActiveVersion, "active_version"),
            (OperationError::VersionUsed, "version_numbers"),
            (OperationError::NumbersExhausted, "version_numbers"),
            (OperationError::CheckAndSet, "check_and_set"),
            (OperationError::CheckAndSetRequired, "check_and_set"),
            (OperationError::PreconditionFailed("why".to_owned()), "state"),
        ] {
            let (status, body, _) = response_parts(error, SECRET_PATH);
            assert_eq!((status, &body["precondition"]), (412, &json!(precondition)));
        }
    }

    #[test]
    fn authentication_errors_name_method_and_reason() {
        for (denied, method, reason) in [
            (AuthenticationError::Missing, "api_key", "invalid_argument"),
            (AuthenticationError::Malformed, "api_key", "invalid_argument"),
            (AuthenticationError::WebToken, "jwt", "invalid_argument"),
            (AuthenticationError::Unknown, "api_key", "not_found"),
            (AuthenticationError::Expired, "api_key", "expired"),
        ] {
            let (status, body, _) = response_parts(AdmissionError::Denied(denied), SECRET_PATH);
            assert_eq!((status, &body["type"]), (401, &json!("denied_authentication")));
            assert_eq!(
                (&body["method"], &body["reason"]),
                (&json!(method), &json!(reason))
            );
        }
    }

    /// Clients treat a 401 as final, but retry after these errors.
    #[test]
    fn transient_errors_have_retry_after() {
        let sealed = OperationError::Sealed {
            reason: SealedReason::Starting,
        };
        for error in [
            ScalewayError::NotLetIn(AdmissionError::Operation(sealed.clone())),
            ScalewayError::NotLetIn(AdmissionError::NotAdmitted(CallerAdmissionError::Busy)),
            sealed.into(),
            OperationError::NoMajority.into(),
            OperationError::Changing.into(),
        ] {
            let (status, body, after) = response_parts(error, SECRET_PATH);
            assert_eq!((status, after.as_deref()), (503, Some("1")), "{body}");
            assert_eq!(body["type"], "transient_state");
            assert!(
                ["resource", "resource_id", "current_state"]
                    .iter()
                    .all(|field| body[field].is_string())
            );
        }
        let limited = OperationError::RateLimited {
            retry_after: Duration::from_secs(7),
        };
        let (status, body, after) = response_parts(limited, SECRET_PATH);
        assert_eq!((status, after.as_deref()), (429, Some("7")));
        assert_eq!(
            (&body["type"], &body["reset_seconds"]),
            (&json!("too_many_requests"), &json!(7))
        );
        assert!(body["help_message"].is_string());
    }

    #[test]
    fn server_rejections_use_the_same_format() {
        for status in [403, 421, 500, 503] {
            let status = StatusCode::from_u16(status).expect("the input is valid");
            let response = ScalewayError::at_entrance(status, "why");
            assert_eq!(response.status(), status);
            let body: Value = serde_json::from_slice(response.body()).expect("the body is JSON");
            assert!(body["message"].is_string() && body["type"].is_string(), "{body}");
        }
    }
}

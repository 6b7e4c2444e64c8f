//! Maps each error to its HTTP status and body.

use super::{
    AdmissionError, AuthenticationError, ScalewayError,
    forms::{
        denied, expired, internal, invalid, invalid_by, no_such_method, not_found, taken, too_many,
        transient, unknown_caller, unmet,
    },
};
use crate::{argument::Reason, subject::Subject};
use conclave_api::{Answer, admission::NotAdmitted, retry};
use conclave_service::operations::OperationError;
use hyper::StatusCode;

const LOG_TARGET: &str = "conclave::api::scaleway::errors::answer";

/// The response for a request that the server rejected before it reached a handler.
pub(super) fn at_entrance(status: StatusCode, message: &str) -> Answer {
    match status {
        StatusCode::SERVICE_UNAVAILABLE => transient(("node", ""), message),
        StatusCode::FORBIDDEN => denied(message, "page", "send"),
        StatusCode::MISDIRECTED_REQUEST => invalid_by(status, &Reason::Unknown.of("Host", message)),
        _ => internal(status, message),
    }
}

/// The response for an error, naming the resource of the request.
pub(super) fn of(refusal: &ScalewayError, about: &Subject<'_>) -> Answer {
    match refusal {
        ScalewayError::Argument(argument) => invalid(argument),
        ScalewayError::NotLetIn(refusal) => admission_error(refusal, about),
        ScalewayError::OtherProject => {
            let message = "the API key belongs to another project";
            denied(message, "project", about.verb())
        }
        ScalewayError::Taken { id, help } => taken(("secret", id), help),
        ScalewayError::Expired { since_ms } => expired(about.version(), *since_ms),
        ScalewayError::Precondition { precondition, help } => unmet(precondition, help),
        ScalewayError::NoSuchPath => {
            let message = "no such route; paths start with /secret-manager/v1beta1/regions/{region}/";
            not_found(("path", about.path()), message)
        }
        ScalewayError::NoSuchMethod { allowed } => no_such_method(allowed),
        ScalewayError::Operation(error) => of_operation(error, about),
    }
}

fn admission_error(refusal: &AdmissionError, about: &Subject<'_>) -> Answer {
    match refusal {
        AdmissionError::Denied(denied) => {
            let (method, reason) = match denied {
                AuthenticationError::Missing | AuthenticationError::Malformed => {
                    ("api_key", "invalid_argument")
                }
                AuthenticationError::WebToken => ("jwt", "invalid_argument"),
                AuthenticationError::Unknown => ("api_key", "not_found"),
                AuthenticationError::Expired => ("api_key", "expired"),
            };
            unknown_caller(&format!("authentication is denied: {denied}"), method, reason)
        }
        AdmissionError::UnknownRegion => {
            let help = "unknown region; the default regions are fr-par, nl-ams and pl-waw";
            invalid(&Reason::Unknown.of("region", help))
        }
        AdmissionError::NotAdmitted(lacking @ NotAdmitted::KeyWithoutSecrets) => {
            denied(&lacking.to_string(), about.secret().0, about.verb())
        }
        AdmissionError::NotAdmitted(
            NotAdmitted::Unidentified | NotAdmitted::UnknownDevice | NotAdmitted::UnknownKey,
        ) => admission_error(&AdmissionError::Denied(AuthenticationError::Unknown), about),
        AdmissionError::NotAdmitted(NotAdmitted::Limited(error)) | AdmissionError::Operation(error) => {
            of_operation(error, about)
        }
        AdmissionError::NotAdmitted(busy @ NotAdmitted::Busy) => {
            transient(("node", ""), &busy.to_string()).retry_after(retry::SOON)
        }
    }
}

fn missing(resource: (&str, String)) -> Answer {
    not_found(resource, "resource is not found")
}

fn of_operation(error: &OperationError, about: &Subject<'_>) -> Answer {
    let message = error.to_string();
    let constraint = |argument| invalid(&Reason::Constraint.of(argument, &message));
    let later = || transient(about.secret(), &message);
    match error {
        OperationError::NotFound => missing(about.secret()),
        OperationError::VersionNotFound => missing(about.version()),
        OperationError::Denied => denied("insufficient permissions", about.secret().0, about.verb()),
        OperationError::Invalid(_) => constraint("request"),
        OperationError::TooLarge { .. } => constraint("data"),
        OperationError::MetadataTooLarge { .. } => {
            let help = format!("the metadata, tags included, is too large: {message}");
            invalid(&Reason::Constraint.of("description", help))
        }
        OperationError::Protected => unmet("protected_resource", "cannot delete a protected secret"),
        OperationError::Deleted => {
            let help =
                "the secret is scheduled for deletion: restore it with POST …/secrets/{secret_id}/restore";
            unmet("scheduled_for_deletion", help)
        }
        OperationError::NumbersOverlap => {
            let help = "another secret at that path and name had the same version numbers, so clients could \
                 confuse their values: create a secret there, copy the value into it, and delete this \
                 one";
            unmet("version_numbers_overlap", help)
        }
        OperationError::AlreadyExists => taken(about.secret(), "another secret now has this path and name"),
        OperationError::NotAvailable => unmet("version_not_enabled", &message),
        OperationError::NotDeleted => unmet("not_scheduled_for_deletion", &message),
        OperationError::NotRestorable => unmet("not_restorable", &message),
        OperationError::ActiveVersion => unmet("active_version", &message),
        OperationError::VersionUsed | OperationError::NumbersExhausted => unmet("version_numbers", &message),
        OperationError::CheckAndSet | OperationError::CheckAndSetRequired => unmet("check_and_set", &message),
        OperationError::PreconditionFailed(_) => unmet("state", &message),
        OperationError::RateLimited { retry_after } | OperationError::TooManyRecords { retry_after } => {
            too_many(&message, *retry_after)
        }
        OperationError::Sealed { .. }
        | OperationError::NoMajority
        | OperationError::OutcomeUnknown
        | OperationError::Overloaded
        | OperationError::Stopping
        | OperationError::NoSpace
        | OperationError::AuditFull => later().outage(retry::after_outage(error)),
        OperationError::JudgedAnew | OperationError::Changing | OperationError::NeedsUpgrade => {
            later().retry_after(retry::SOON)
        }
        OperationError::Damaged(reason) => {
            tracing::error!(target: LOG_TARGET, reason, "an operation failed on corrupt data");
            internal(
                StatusCode::INTERNAL_SERVER_ERROR,
                "internal error; see the node's log",
            )
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use conclave_api::routes::{About, Refuse};
    use conclave_cluster::model::Action;
    use conclave_seal::SealedReason;
    use hyper::header::{CONTENT_TYPE, RETRY_AFTER};
    use serde_json::{Value, json};
    use std::time::Duration;

    const SECRET_PATH: &str = "/v1beta1/regions/fr-par/secrets/1-2";

    fn told(refusal: impl Into<ScalewayError>, path: &str) -> (u16, Value, Option<String>) {
        let about = About {
            action: Some(Action::Configure),
            uri: path.parse().expect("the URI is valid"),
        };
        let answer = refusal.into().answer(&about);
        assert_eq!(answer.headers()[CONTENT_TYPE], "application/json");
        let after = answer.headers().get(RETRY_AFTER);
        let after = after.map(|after| after.to_str().expect("digits").to_owned());
        let body = serde_json::from_slice(answer.body()).expect("the body is JSON");
        (answer.status().as_u16(), body, after)
    }

    /// Statuses, texts and fields match recorded responses of Scaleway's service, where those exist.
    #[test]
    fn errors_match_scaleways_format() {
        let version = format!("{SECRET_PATH}/versions/3");
        for (refusal, path, status, body) in [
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
                Reason::Format.of("data", "why").into(),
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
            assert_eq!(told(refusal, path), (status, body, None));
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
            let (status, body, _) = told(AdmissionError::Denied(denied), SECRET_PATH);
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
        for refusal in [
            ScalewayError::NotLetIn(AdmissionError::Operation(sealed.clone())),
            ScalewayError::NotLetIn(AdmissionError::NotAdmitted(NotAdmitted::Busy)),
            sealed.into(),
            OperationError::NoMajority.into(),
            OperationError::Changing.into(),
        ] {
            let (status, body, after) = told(refusal, SECRET_PATH);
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
        let (status, body, after) = told(limited, SECRET_PATH);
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
            let answer = ScalewayError::at_entrance(status, "why");
            assert_eq!(answer.status(), status);
            let body: Value = serde_json::from_slice(answer.body()).expect("the body is JSON");
            assert!(body["message"].is_string() && body["type"].is_string(), "{body}");
        }
    }
}

//! What lies around every answer.

use super::{times, tokens::Auth};
use conclave_api::Answer;
use conclave_cluster::model::VersionState;
use conclave_service::operations::{Caller, SecretFacts, VersionFacts};
use conclave_types::{object::Object, plaintext};
use hyper::StatusCode;
use serde::Serialize;
use serde_json::value::RawValue;
use std::{collections::BTreeMap, time::Duration};

/// Every answer with content. What is never there has to be named all the same.
#[derive(Serialize)]
struct Envelope<'a, T> {
    request_id: &'a str,
    lease_id: &'a str,
    renewable: bool,
    lease_duration: u64,
    data: Option<&'a T>,
    wrap_info: Option<&'a WrapInfo<'a>>,
    warnings: Option<&'a [String]>,
    auth: Option<&'a Auth<'a>>,
}

/// What is said of an answer that waits to be taken out.
#[derive(Serialize)]
pub(super) struct WrapInfo<'a> {
    pub(super) token: &'a str,
    pub(super) accessor: &'a str,
    pub(super) ttl: u64,
    pub(super) creation_time: String,
    pub(super) creation_path: &'a str,
    /// Of the token, or of the secret id, that is in it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) wrapped_accessor: Option<&'a str>,
}

/// What is said of a version beside its value.
#[derive(Serialize)]
pub struct VersionMetadata {
    created_time: String,
    custom_metadata: Option<BTreeMap<String, String>>,
    deletion_time: String,
    destroyed: bool,
    version: u32,
}

impl VersionMetadata {
    pub fn new(secret: &SecretFacts, version: &VersionFacts) -> Self {
        Self {
            created_time: times::time(version.made_ms),
            custom_metadata: custom_metadata(secret),
            deletion_time: deletion_time(version),
            destroyed: is_destroyed(version),
            version: version.version.get(),
        }
    }
}

/// `None` where nothing is said.
pub fn custom_metadata(secret: &SecretFacts) -> Option<BTreeMap<String, String>> {
    let custom = &secret.metadata.custom;
    (!custom.is_empty()).then(|| custom.clone())
}

pub fn is_destroyed(version: &VersionFacts) -> bool {
    version.state == VersionState::Destroyed
}

/// When it was or will be deleted; empty where it was destroyed, which is told elsewhere.
pub fn deletion_time(version: &VersionFacts) -> String {
    times::time_or_nothing(version.hidden_ms.filter(|_| !is_destroyed(version)))
}

/// An object, as it is, within an answer.
#[derive(Clone, Copy, Serialize)]
#[serde(transparent)]
pub struct AsItIs<'a>(&'a RawValue);

impl<'a> AsItIs<'a> {
    pub fn new(object: &'a Object) -> Self {
        Self(serde_json::from_str(object.as_str()).expect("an object's text is JSON"))
    }
}

/// Answers with content.
pub fn answer(caller: &Caller, data: &impl Serialize) -> Answer {
    enveloped(StatusCode::OK, caller, Some(data), &[])
}

/// Answers with content that its reader should look at again after so long.
pub fn answer_for(caller: &Caller, data: &impl Serialize, lease: Duration) -> Answer {
    let envelope = Envelope {
        lease_duration: lease.as_secs(),
        ..Envelope::new(&caller.request_id, Some(data), &[])
    };
    written(StatusCode::OK, &envelope)
}

/// Answers with content, and with what the caller should know of the request.
pub fn answer_with_warnings(caller: &Caller, data: &impl Serialize, warnings: &[String]) -> Answer {
    enveloped(StatusCode::OK, caller, Some(data), warnings)
}

/// Says of what was asked for that it is gone, and what is still known of it.
pub fn gone(caller: &Caller, data: &impl Serialize) -> Answer {
    enveloped(StatusCode::NOT_FOUND, caller, Some(data), &[])
}

/// Says only why there is nothing.
pub fn nothing_but(caller: &Caller, warning: String) -> Answer {
    enveloped::<()>(StatusCode::NOT_FOUND, caller, None, &[warning])
}

/// Answers a change of which there is nothing to say, unless the caller should know something.
pub fn done(caller: &Caller, warnings: &[String]) -> Answer {
    if warnings.is_empty() {
        Answer::empty(StatusCode::NO_CONTENT)
    } else {
        enveloped::<()>(StatusCode::OK, caller, None, warnings)
    }
}

/// Answers that something was begun, or need not be.
pub fn accepted(caller: &Caller, warning: &str) -> Answer {
    enveloped::<()>(StatusCode::ACCEPTED, caller, None, &[warning.to_owned()])
}

/// Answers with content that stands beside `data` too: old clients look for it there.
pub fn answer_on_top(caller: &Caller, data: &impl Serialize) -> Answer {
    #[derive(Serialize)]
    struct OnTop<'a, T: Serialize> {
        #[serde(flatten)]
        envelope: Envelope<'a, T>,
        #[serde(flatten)]
        data: &'a T,
    }
    let envelope = Envelope::new(&caller.request_id, Some(data), &[]);
    written(StatusCode::OK, &OnTop { envelope, data })
}

/// Answers with a token, to whoever asked for it.
pub(super) fn of_token(caller: &Caller, auth: &Auth<'_>, warnings: &[String]) -> Answer {
    let envelope = Envelope {
        auth: Some(auth),
        ..Envelope::<()>::new(&caller.request_id, None, warnings)
    };
    written(StatusCode::OK, &envelope)
}

/// Answers with the token for an answer, in its place.
pub(super) fn of_wrapped(caller: &Caller, wrap_info: &WrapInfo<'_>) -> Answer {
    let envelope = Envelope {
        wrap_info: Some(wrap_info),
        ..Envelope::<()>::new(&caller.request_id, None, &[])
    };
    written(StatusCode::OK, &envelope)
}

fn enveloped<T: Serialize>(
    status: StatusCode,
    caller: &Caller,
    data: Option<&T>,
    warnings: &[String],
) -> Answer {
    written(status, &Envelope::new(&caller.request_id, data, warnings))
}

impl<'a, T> Envelope<'a, T> {
    fn new(request_id: &'a str, data: Option<&'a T>, warnings: &'a [String]) -> Self {
        Self {
            request_id,
            lease_id: "",
            renewable: false,
            lease_duration: 0,
            data,
            wrap_info: None,
            warnings: (!warnings.is_empty()).then_some(warnings),
            auth: None,
        }
    }
}

fn written(status: StatusCode, envelope: &impl Serialize) -> Answer {
    Answer::json_bytes(status, plaintext::json(envelope))
}

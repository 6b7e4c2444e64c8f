//! Handlers that stream audit entries and secret changes as server-sent events. The service layer authorizes
//! a stream and audits its opening and closing.

use super::{
    audit::{access, invalid},
    call::Call,
    errors::NativeError,
};
use conclave_api::Answer;
use conclave_audit::{action_named, outcome_named};
use conclave_proto::{events::StreamRequest, messages::ErrorCode};
use conclave_service::{
    operations::{Dialect, Streamed},
    stream::{Beginning, Filter, Telling, TooManyStreams},
};
use conclave_types::{
    grants::{Principal, PrincipalError},
    name::Pattern,
};
use hyper::{HeaderMap, StatusCode, Uri, header::HeaderValue};

/// The header in which a reconnecting `EventSource` sends the last ID that it received.
const LAST_EVENT_ID: &str = "last-event-id";

pub(super) async fn audit(uri: Uri, headers: HeaderMap, call: Call) -> Result<Answer, NativeError> {
    open(Streamed::Audit, &uri, &headers, call).await
}

pub(super) async fn changes(uri: Uri, headers: HeaderMap, call: Call) -> Result<Answer, NativeError> {
    open(Streamed::Changes, &uri, &headers, call).await
}

async fn open(streamed: Streamed, uri: &Uri, headers: &HeaderMap, call: Call) -> Result<Answer, NativeError> {
    let (edge, caller) = (&call.edge, &call.caller);
    let query = uri.query().unwrap_or_default();
    let request = StreamRequest::from_query(query);
    let request = request.map_err(|error| invalid(&error.parameter, error.reason))?;
    let filter = filter(streamed, &request)?;
    let beginning = beginning(&request, headers)?;
    if last_event_id(headers).is_some() && is_over(&call, &filter, beginning) {
        return Ok(Answer::empty(StatusCode::NO_CONTENT));
    }
    let open = edge.streams.open(&caller.principal)?;
    edge.operations
        .open_stream(caller, streamed, edge.deadline())
        .await?;
    let position = edge.streams.position(beginning)?;
    let connection = call.arrival.connection.clone();
    let telling = Telling::new(&edge.streams, connection, caller.clone(), filter, position, open)?;
    Ok(Answer::events(
        telling.following_mounts(edge.mounts.clone()).parts(),
    ))
}

/// Whether the stream that a client resumes has ended permanently. An `EventSource` reconnects until it gets
/// a 204, and such a request is not audited.
fn is_over(call: &Call, filter: &Filter, beginning: Beginning) -> bool {
    filter.streamed.is_allowed(&call.caller.grants)
        && filter
            .until_ms
            .is_some_and(|until_ms| matches!(call.edge.streams.is_over(beginning, until_ms), Ok(true)))
}

fn filter(streamed: Streamed, request: &StreamRequest) -> Result<Filter, NativeError> {
    if streamed == Streamed::Changes {
        // These parameters would reveal who made a change.
        for (parameter, given) in [
            ("outcome", &request.outcome),
            ("principal", &request.principal),
            ("api", &request.api),
            ("subject", &request.subject),
            ("purpose", &request.purpose),
            ("effect", &request.effect),
            ("format", &request.format),
        ] {
            if given.is_some() {
                return Err(invalid(parameter, "applies only to the audit stream"));
            }
        }
    }
    let unknown = |parameter| move || invalid(parameter, "is not a known value");
    let action = request.action.as_deref();
    let action = action.map(|word| action_named(word).ok_or_else(unknown("action")));
    let outcome = request.outcome.as_deref();
    let outcome = outcome.map(|word| outcome_named(word).ok_or_else(unknown("outcome")));
    let principal = request.principal.as_deref().map(|principal| {
        let principal = principal.parse::<Principal>();
        principal.map_err(|error: PrincipalError| invalid("principal", &error.to_string()))
    });
    let is_for_vault = match request.format.as_deref() {
        None => false,
        Some("vault") => true,
        Some(_) => return Err(invalid("format", "must be vault or omitted")),
    };
    let api = request.api.as_deref();
    let api = api.map(|word| Dialect::named(word).ok_or_else(unknown("api")));
    Ok(Filter {
        streamed,
        until_ms: request.until_ms,
        secret: request.secret.as_deref().map(Pattern::new),
        action: action.transpose()?,
        outcome: outcome.transpose()?,
        principal: principal.transpose()?.map(|principal| principal.to_string()),
        api: api.transpose()?,
        access: access(&request.subject, &request.purpose, request.effect.as_deref())?,
        is_for_vault,
    })
}

/// Where the stream starts. A reconnecting client repeats its query, so `Last-Event-ID` takes precedence.
fn beginning(request: &StreamRequest, headers: &HeaderMap) -> Result<Beginning, NativeError> {
    if let Some(last) = last_event_id(headers) {
        let number = last.to_str().ok().and_then(|last| last.parse().ok());
        let number = number.ok_or_else(|| invalid("Last-Event-ID", "must be a number"))?;
        return Ok(Beginning::After(number));
    }
    Ok(match (request.after, request.since_ms) {
        (Some(_), Some(_)) => return Err(invalid("since_ms", "cannot be combined with after")),
        (Some(number), None) => Beginning::After(number),
        (None, Some(since_ms)) => Beginning::Since(since_ms),
        (None, None) => Beginning::Now,
    })
}

fn last_event_id(headers: &HeaderMap) -> Option<&HeaderValue> {
    headers.get(LAST_EVENT_ID).filter(|last| !last.is_empty())
}

impl From<TooManyStreams> for NativeError {
    fn from(refusal: TooManyStreams) -> Self {
        Self::new(ErrorCode::Unavailable, refusal.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn filtered(streamed: Streamed, query: &str) -> Result<Filter, NativeError> {
        filter(streamed, &StreamRequest::from_query(query).unwrap())
    }

    #[test]
    fn filters_are_read_strictly() {
        let query = "action=create-version&outcome=done&principal=cn:app&api=setec&secret=a*";
        assert!(filtered(Streamed::Audit, query).is_ok());
        assert!(filtered(Streamed::Changes, "action=put&secret=a*").is_ok());
        for (streamed, query) in [
            (Streamed::Audit, "action=fetch"),
            (Streamed::Audit, "outcome=Done"),
            (Streamed::Audit, "principal=app"),
            (Streamed::Audit, "api=ftp"),
            (Streamed::Audit, "format=xml"),
            (Streamed::Changes, "format=vault"),
            (Streamed::Changes, "principal=cn:app"),
            (Streamed::Changes, "api=setec"),
            (Streamed::Changes, "outcome=done"),
        ] {
            let failure = filtered(streamed, query).err().map(|failure| failure.code);
            assert_eq!(failure, Some(ErrorCode::InvalidRequest), "{query}");
        }
    }

    #[test]
    fn last_event_id_overrides_the_query() {
        let request = StreamRequest::from_query("after=3").unwrap();
        let mut headers = HeaderMap::new();
        assert_eq!(beginning(&request, &headers).ok(), Some(Beginning::After(3)));
        headers.insert(LAST_EVENT_ID, HeaderValue::from_static(""));
        assert_eq!(beginning(&request, &headers).ok(), Some(Beginning::After(3)));
        headers.insert(LAST_EVENT_ID, HeaderValue::from_static("7"));
        assert_eq!(beginning(&request, &headers).ok(), Some(Beginning::After(7)));
        headers.insert(LAST_EVENT_ID, HeaderValue::from_static("seven"));
        assert!(beginning(&request, &headers).is_err());
        let both = StreamRequest::from_query("after=3&since_ms=4").unwrap();
        assert!(beginning(&both, &HeaderMap::new()).is_err());
    }
}

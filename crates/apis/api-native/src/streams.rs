//! Handlers that stream audit entries and secret changes as server-sent events. The service layer authorizes
//! a stream and audits its opening and closing.

use super::{audit::invalid_field, call::Call, errors::NativeError};
use conclave_api::ApiResponse;
use conclave_audit_search::Selector;
use conclave_proto::{
    audit_search::AuditSelection,
    events::{SOURCE_HEADER, StreamRequest},
    messages::ErrorCode,
};
use conclave_service::{
    operations::StreamKind,
    stream::{Filter, StreamLimitError, StreamSession, StreamStart},
};
use hyper::{
    HeaderMap, StatusCode, Uri,
    header::{HeaderName, HeaderValue},
};

/// The header in which a reconnecting `EventSource` sends the last ID that it received.
const LAST_EVENT_ID: &str = "last-event-id";

pub(super) async fn audit(uri: Uri, headers: HeaderMap, call: Call) -> Result<ApiResponse, NativeError> {
    open_stream(StreamKind::Audit, &uri, &headers, call).await
}

pub(super) async fn changes(uri: Uri, headers: HeaderMap, call: Call) -> Result<ApiResponse, NativeError> {
    open_stream(StreamKind::Changes, &uri, &headers, call).await
}

async fn open_stream(
    kind: StreamKind,
    uri: &Uri,
    headers: &HeaderMap,
    call: Call,
) -> Result<ApiResponse, NativeError> {
    let (app, caller) = (&call.app, &call.caller);
    let query = uri.query().unwrap_or_default();
    let parse_result = AuditSelection::from_stream_query(query);
    let (request, selection) = parse_result.map_err(|error| invalid_field(&error.parameter, error.reason))?;
    let mut filter = filter(kind, &request, &selection)?;
    let start = stream_start(&request, headers)?;
    if last_event_id(headers).is_some() && has_stream_ended(&call, &filter, start) {
        return Ok(ApiResponse::empty(StatusCode::NO_CONTENT));
    }
    let open = app.streams.open(&caller.principal)?;
    app.operations.open_stream(caller, kind, app.deadline()).await?;
    let position = app.streams.position(start)?;
    // Resolve after taking the position, so that every later change of the mounts is in the stream.
    let selector = app
        .audit_search
        .stream_selector(caller, selection, app.deadline())
        .await;
    filter.selector = selector.inspect_err(|_| app.operations.record_stream_end(caller, kind))?;
    let connection = call.request_context.connection.clone();
    let session = StreamSession::new(&app.streams, connection, caller.clone(), filter, position, open)?;
    let source = HeaderValue::from_str(session.source()).expect("a source is ASCII");
    let response = ApiResponse::events(session.with_mounts(app.mounts.clone()).parts());
    Ok(response.with_header(HeaderName::from_static(SOURCE_HEADER), source))
}

/// Whether the stream that a client resumes has ended permanently. An `EventSource` reconnects until it gets
/// a 204, and such a request is not audited.
fn has_stream_ended(call: &Call, filter: &Filter, start: StreamStart) -> bool {
    filter.streamed.is_allowed(&call.caller.grants)
        && filter
            .until_ms
            .is_some_and(|until_ms| matches!(call.app.streams.is_over(start, until_ms), Ok(true)))
}

/// Validates the filters. The selection is resolved later, once the caller is authorized.
fn filter(
    kind: StreamKind,
    request: &StreamRequest,
    selection: &AuditSelection,
) -> Result<Filter, NativeError> {
    if kind == StreamKind::Changes {
        // These parameters would reveal who made a change.
        for (parameter, argument) in [
            ("outcome", &selection.outcome),
            ("identity", &selection.identity),
            ("auth_mount", &selection.auth_mount),
            ("principal", &selection.principal),
            ("api", &selection.api),
            ("subject", &selection.subject),
            ("purpose", &selection.purpose),
            ("effect", &selection.effect),
            ("format", &request.format),
        ] {
            if argument.is_some() {
                return Err(invalid_field(parameter, "applies only to the audit stream"));
            }
        }
    }
    Selector::check(selection)?;
    let is_for_vault = match request.format.as_deref() {
        None => false,
        Some("vault") => true,
        Some(_) => return Err(invalid_field("format", "must be vault or omitted")),
    };
    Ok(Filter {
        until_ms: request.until_ms,
        is_for_vault,
        ..Filter::of(kind)
    })
}

/// Where the stream starts. A reconnecting client repeats its query, so `Last-Event-ID` takes precedence.
fn stream_start(request: &StreamRequest, headers: &HeaderMap) -> Result<StreamStart, NativeError> {
    if let Some(last) = last_event_id(headers) {
        let number = last.to_str().ok().and_then(|last| last.parse().ok());
        let number = number.ok_or_else(|| invalid_field("Last-Event-ID", "must be a number"))?;
        return Ok(StreamStart::After(number));
    }
    Ok(match (request.after, request.since_ms) {
        (Some(_), Some(_)) => return Err(invalid_field("since_ms", "cannot be combined with after")),
        (Some(number), None) => StreamStart::After(number),
        (None, Some(since_ms)) => StreamStart::Since(since_ms),
        (None, None) => StreamStart::Now,
    })
}

fn last_event_id(headers: &HeaderMap) -> Option<&HeaderValue> {
    headers.get(LAST_EVENT_ID).filter(|last| !last.is_empty())
}

impl From<StreamLimitError> for NativeError {
    fn from(error: StreamLimitError) -> Self {
        Self::new(ErrorCode::Unavailable, error.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse_test_filter(streamed: StreamKind, query: &str) -> Result<Filter, NativeError> {
        let (request, selection) = AuditSelection::from_stream_query(query).unwrap();
        filter(streamed, &request, &selection)
    }

    #[test]
    fn filters_are_read_strictly() {
        let query = "action=create-version&outcome=done&principal=cn:app&api=setec&secret=a*";
        assert!(parse_test_filter(StreamKind::Audit, query).is_ok());
        assert!(parse_test_filter(StreamKind::Changes, "action=put&secret=a*").is_ok());
        for (streamed, query) in [
            (StreamKind::Audit, "action=fetch"),
            (StreamKind::Audit, "outcome=Done"),
            (StreamKind::Audit, "principal=app"),
            (StreamKind::Audit, "api=ftp"),
            (StreamKind::Audit, "format=xml"),
            (StreamKind::Changes, "format=vault"),
            (StreamKind::Changes, "principal=cn:app"),
            (StreamKind::Changes, "identity=user:ada"),
            (StreamKind::Changes, "api=setec"),
            (StreamKind::Changes, "outcome=done"),
        ] {
            let failure = parse_test_filter(streamed, query)
                .err()
                .map(|failure| failure.code);
            assert_eq!(failure, Some(ErrorCode::InvalidRequest), "{query}");
        }
    }

    #[test]
    fn last_event_id_overrides_the_query() {
        let request = StreamRequest::from_query("after=3").unwrap();
        let mut headers = HeaderMap::new();
        assert_eq!(stream_start(&request, &headers).ok(), Some(StreamStart::After(3)));
        headers.insert(LAST_EVENT_ID, HeaderValue::from_static(""));
        assert_eq!(stream_start(&request, &headers).ok(), Some(StreamStart::After(3)));
        headers.insert(LAST_EVENT_ID, HeaderValue::from_static("7"));
        assert_eq!(stream_start(&request, &headers).ok(), Some(StreamStart::After(7)));
        headers.insert(LAST_EVENT_ID, HeaderValue::from_static("seven"));
        assert!(stream_start(&request, &headers).is_err());
        let both = StreamRequest::from_query("after=3&since_ms=4").unwrap();
        assert!(stream_start(&both, &HeaderMap::new()).is_err());
    }
}

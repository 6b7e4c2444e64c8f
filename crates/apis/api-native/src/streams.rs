//! Handlers that stream audit entries and secret changes as server-sent events. The service layer authorizes
//! a stream and audits its opening and closing.

use super::{audit::invalid_field, call::Call, errors::NativeError, mount_filter::first_kv_mounts};
use conclave_api::{ApiResponse, retry};
use conclave_audit_search::Selector;
use conclave_proto::{
    audit_search::AuditSelection,
    events::{ClosingReason, SOURCE_HEADER, StreamRequest},
    messages::ErrorCode,
};
use conclave_server::RequestContext;
use conclave_service::{
    mounts::Namespace,
    operations::{OperationError, StreamKind},
    stream::{Filter, StreamLimitError, StreamSession, StreamStart, retry_message},
};
use conclave_types::name::StorePath;
use hyper::{
    HeaderMap, StatusCode, Uri,
    header::{ACCEPT, HeaderName, HeaderValue},
    http::request::Parts,
};
use std::time::UNIX_EPOCH;

/// The header in which a reconnecting `EventSource` sends the last ID that it received.
const LAST_EVENT_ID: &str = "last-event-id";
/// Starts the event ID of a client that first connected during an outage. Unix seconds with three decimals follow, which a
/// proxy can produce too.
const TIME_ID_PREFIX: &str = "time-";
/// How much earlier such a client starts, because that time is not from the cluster's clock.
const TIME_ID_MARGIN_MS: u64 = 5_000;
const EVENT_STREAM: &str = "text/event-stream";

pub(super) async fn audit(parts: Parts, call: Result<Call, NativeError>) -> Result<ApiResponse, NativeError> {
    respond(StreamKind::Audit, &parts, call).await
}

pub(super) async fn changes(
    parts: Parts,
    call: Result<Call, NativeError>,
) -> Result<ApiResponse, NativeError> {
    respond(StreamKind::Changes, &parts, call).await
}

/// Opens a stream. Any status but 200 ends a standard client permanently, so it gets a temporary failure as an event.
async fn respond(
    kind: StreamKind,
    parts: &Parts,
    call: Result<Call, NativeError>,
) -> Result<ApiResponse, NativeError> {
    let now_ms = UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64;
    let error = match async { open_stream(kind, &parts.uri, &parts.headers, call?).await }.await {
        Err(error) if is_standard_client(&parts.headers) => error,
        result => return result,
    };
    let reason = match error.code {
        ErrorCode::Sealed => ClosingReason::Sealed,
        ErrorCode::Unavailable | ErrorCode::OutcomeUnknown | ErrorCode::RateLimited => {
            ClosingReason::Unavailable
        }
        _ => return Err(error),
    };
    // Some clients forget their position at an event without an ID. One that has none yet believes that it is subscribed.
    let time_id = |time_ms: u64| format!("{TIME_ID_PREFIX}{}.{:03}", time_ms / 1000, time_ms % 1000);
    let event_id = match stream_start(&parse_query(&parts.uri)?.0, &parts.headers)? {
        StreamStart::After(number) => number.to_string(),
        StreamStart::Since(since_ms) => time_id(since_ms),
        StreamStart::Now => time_id(now_ms),
    };
    let message = retry_message(
        &event_id,
        &RequestContext::of(&parts.extensions).request_id,
        reason,
    );
    let response = ApiResponse::shared(EVENT_STREAM, message.into());
    Ok(match error.code {
        ErrorCode::RateLimited => response,
        _ => response.outage(retry::TRANSIENT_OUTAGE),
    })
}

/// Whether `Accept` names event streams. Conclave's own clients accept `*/*`, and need a 503 to back off and fail over.
fn is_standard_client(headers: &HeaderMap) -> bool {
    let lines = headers
        .get_all(ACCEPT)
        .iter()
        .filter_map(|line| line.to_str().ok());
    lines
        .flat_map(|line| line.split([',', ';']))
        .any(|media_type| media_type.trim().eq_ignore_ascii_case(EVENT_STREAM))
}

fn parse_query(uri: &Uri) -> Result<(StreamRequest, AuditSelection), NativeError> {
    AuditSelection::from_stream_query(uri.query().unwrap_or_default())
        .map_err(|error| invalid_field(&error.parameter, error.reason))
}

async fn open_stream(
    kind: StreamKind,
    uri: &Uri,
    headers: &HeaderMap,
    call: Call,
) -> Result<ApiResponse, NativeError> {
    let (app, caller) = (&call.app, &call.caller);
    let (request, selection) = parse_query(uri)?;
    let mut filter = filter(kind, &request, &selection)?;
    let calendar = app.cluster.calendar();
    filter.until_ms = calendar.state_bound_ms(filter.until_ms);
    let start = match stream_start(&request, headers)? {
        StreamStart::Since(since_ms) => {
            let margin_ms = request.since_ms.map_or(TIME_ID_MARGIN_MS, |_| 0);
            StreamStart::Since(calendar.state_ms(since_ms.saturating_sub(margin_ms)))
        }
        start => start,
    };
    if last_event_id(headers).is_some() && has_stream_ended(&call, &filter, start) {
        return Ok(ApiResponse::empty(StatusCode::NO_CONTENT));
    }
    let open = app.streams.open(&caller.principal)?;
    app.operations.open_stream(caller, kind, app.deadline()).await?;
    let position = app.streams.position(start)?;
    // Resolve after taking the position, so that every later change of the mounts is in the stream.
    let selector = async {
        let stores = token_stores(&call, kind, &selection).await?;
        app.audit_search
            .stream_selector_with_stores(caller, &stores, selection, app.deadline())
            .await
    };
    filter.selector = selector
        .await
        .inspect_err(|_| app.operations.record_stream_end(caller, kind))?;
    let connection = call.request_context.connection.clone();
    let session = StreamSession::new(&app.streams, connection, caller.clone(), filter, position, open)?;
    // Only `fetch` sends this header. Python's clients need no position event, and would pass it to code that expects none.
    let is_javascript = is_standard_client(headers) && headers.contains_key("sec-fetch-mode");
    let session = session.with_position_events(is_javascript, !matches!(start, StreamStart::Now));
    let source = HeaderValue::from_str(session.source()).expect("a source is ASCII");
    let response = ApiResponse::events(session.with_mounts(app.mounts.clone()).parts());
    Ok(response.with_header(HeaderName::from_static(SOURCE_HEADER), source))
}

/// The stores of the KV mounts in which the request's token has a capability. Empty unless a change stream selects a
/// mount or namespace.
async fn token_stores(
    call: &Call,
    kind: StreamKind,
    selection: &AuditSelection,
) -> Result<Vec<StorePath>, OperationError> {
    let is_needed =
        kind == StreamKind::Changes && (selection.mount.is_some() || selection.namespace.is_some());
    let Some(token) = call.credential.token().filter(|_| is_needed) else {
        return Ok(Vec::new());
    };
    let (app, deadline, root) = (&call.app, call.app.deadline(), Namespace::root());
    let mut namespaces = app.mounts.namespaces(&root, deadline).await?;
    namespaces.push(root);
    let prefixes = token.mount_prefixes().await?;
    let mut mounts = first_kv_mounts(call, &namespaces, Some(&*prefixes), usize::MAX).await?;
    token.retain_usable(&mut mounts).await?;
    Ok(mounts.iter().map(|mount| mount.store()).collect())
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

/// Where the stream starts. A reconnecting client repeats its query, so a position in `Last-Event-ID` takes precedence.
fn stream_start(request: &StreamRequest, headers: &HeaderMap) -> Result<StreamStart, NativeError> {
    let mut default_start = StreamStart::Now;
    if let Some(last) = last_event_id(headers) {
        let invalid = || invalid_field("Last-Event-ID", "must be a number");
        let last = last.to_str().map_err(|_| invalid())?;
        let Some(time) = last.strip_prefix(TIME_ID_PREFIX) else {
            return last.parse().map(StreamStart::After).map_err(|_| invalid());
        };
        let digits = time.split_once('.').filter(|(_, fraction)| fraction.len() == 3);
        let since_ms = digits.and_then(|(seconds, fraction)| [seconds, fraction].concat().parse().ok());
        default_start = StreamStart::Since(since_ms.ok_or_else(invalid)?);
    }
    Ok(match (request.after, request.since_ms) {
        (Some(_), Some(_)) => return Err(invalid_field("since_ms", "cannot be combined with after")),
        (Some(number), None) => StreamStart::After(number),
        (None, Some(since_ms)) => StreamStart::Since(since_ms),
        (None, None) => default_start,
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
        headers.insert(LAST_EVENT_ID, HeaderValue::from_static("time-12.045"));
        assert_eq!(stream_start(&request, &headers).ok(), Some(StreamStart::After(3)));
        assert_eq!(
            stream_start(&StreamRequest::default(), &headers).ok(),
            Some(StreamStart::Since(12_045))
        );
        let both = StreamRequest::from_query("after=3&since_ms=4").unwrap();
        assert!(stream_start(&both, &HeaderMap::new()).is_err());
    }
}

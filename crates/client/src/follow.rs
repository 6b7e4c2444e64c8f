//! Follows an event stream across connection failures and nodes.
//!
//! Invariant: each event is returned once and in order, because a new connection resumes after the last id
//! seen.

use super::{
    Client, ClientError,
    connector::ConnectFailure,
    native::{ROOT, error_from_response},
    transport::{BACKOFF_MAX, BACKOFF_MIN, is_retryable_status, join_reasons, origin},
};
use bytes::Bytes;
use conclave_backoff::Backoff;
use conclave_outbound as outbound;
use conclave_proto::{
    audit_search::AuditSelection,
    events::{ClosingEvent, ClosingReason, CloudEvent, SOURCE_HEADER, StreamRequest},
};
use futures::stream::{self, BoxStream, StreamExt};
use reqwest::{Response, StatusCode, Url, header::CONTENT_TYPE};
use serde_json::Value;
use std::{io, sync::atomic::Ordering, time::Duration};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::{
    codec::{FramedRead, LinesCodec},
    io::StreamReader,
};

/// A cursor in an event stream. It reconnects and fails over automatically, and returns each event once, in
/// order.
pub struct Follower {
    client: Client,
    path: &'static str,
    /// Its `after` is the last event ID seen.
    request: StreamRequest,
    /// The query string of the filters that `request` has no fields for.
    other_filters: String,
    open: Option<Lines>,
    /// After the first successful connection, reconnecting has no time limit.
    was_connected: bool,
    /// The audit log that the position belongs to, once it is known.
    log_name: Option<String>,
}

/// An event or a heartbeat, with the position that the stream has reached.
pub struct Followed {
    /// The position. Store it and pass it as [`StreamRequest::after`] to resume after a restart.
    pub after: u64,
    /// `None` for a heartbeat.
    pub event: Option<Received>,
}

/// An event, both raw and parsed.
pub struct Received {
    /// The JSON that the node sent.
    pub json: String,
    /// The parsed event. Its `kind` tells which type of [`events`](crate::events) its `data` holds.
    pub event: CloudEvent<Value>,
}

type Lines = FramedRead<StreamReader<BoxStream<'static, io::Result<Bytes>>, Bytes>, LinesCodec>;

/// One server-sent event: the lines between two empty lines.
#[derive(Default)]
struct ServerSentEvent {
    id: Option<u64>,
    data: String,
}

/// Why a node did not open a stream.
enum OpenError {
    /// Another node, or a later attempt, may succeed.
    Here(String),
    /// The request was not sent, or got no response.
    Connection(ConnectFailure),
    /// The node rejected the client certificate.
    Certificate(String),
    Everywhere(ClientError),
}

/// The read timeout of a stream. A healthy node sends a heartbeat every 15 seconds.
pub(super) const STREAM_READ_TIMEOUT: Duration = Duration::from_secs(45);
/// The timeout for opening a stream on one node.
const OPEN_TIMEOUT: Duration = Duration::from_secs(10);
/// The maximum size of a line, and of an error body.
const LINE_BYTES_MAX: usize = 1 << 20;

impl Client {
    /// Follows the audit log. The connection is opened by the first [`Follower::next`]. Requires `audit`.
    pub fn follow_audit(&self, request: StreamRequest) -> Follower {
        Follower::new(self, "audit/stream", request)
    }

    /// Follows changes to the secrets for which the caller has `info`. Events carry no values.
    ///
    /// Without `after` or `since_ms` the stream starts when the first [`Follower::next`] connects.
    ///
    /// # Examples
    /// ```
    /// # #[tokio::main]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let cluster = conclave_testkit::TestCluster::builder().nodes(1).start().await;
    /// # let client = cluster.client();
    /// use conclave_client::events::StreamRequest;
    ///
    /// client.put("db/password", b"value").await?;
    /// let mut changes = client.follow_events(StreamRequest {
    ///     after: Some(0),
    ///     secret: Some("db/*".to_owned()),
    ///     ..StreamRequest::default()
    /// });
    /// while let Some(change) = changes.next().await? {
    ///     if let Some(received) = change.event {
    ///         assert_eq!(received.event.kind, "dev.conclave.secret.put");
    ///         assert_eq!(received.event.data["secret"], "db/password");
    ///         break;
    ///     }
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub fn follow_events(&self, request: StreamRequest) -> Follower {
        Follower::new(self, "events/stream", request)
    }

    /// Like [`Self::follow_audit`], with the filters of `selection`. `request` supplies `after` and `format`.
    pub fn follow_audit_matching(&self, selection: &AuditSelection, request: StreamRequest) -> Follower {
        let (request, other_filters) = selection.to_stream_request(request);
        Follower {
            other_filters,
            ..self.follow_audit(request)
        }
    }

    /// Like [`Self::follow_events`], with the filters of `selection`. Filters on the caller are rejected.
    pub fn follow_events_matching(&self, selection: &AuditSelection, request: StreamRequest) -> Follower {
        let (request, other_filters) = selection.to_stream_request(request);
        Follower {
            other_filters,
            ..self.follow_events(request)
        }
    }
}

impl Follower {
    fn new(client: &Client, path: &'static str, request: StreamRequest) -> Self {
        Self {
            client: client.clone(),
            path,
            request,
            other_filters: String::new(),
            open: None,
            was_connected: false,
            log_name: None,
        }
    }

    /// Resumes only on the audit log that has this [name](Self::log_name). A position means nothing in another log.
    pub fn expecting_log(self, log_name: String) -> Self {
        Self {
            log_name: Some(log_name),
            ..self
        }
    }

    /// The name of the audit log that the position belongs to. A restore or recovery keeps it. It is known once the
    /// stream is open, or from the first event if the node is an older release.
    pub fn log_name(&self) -> Option<&str> {
        self.log_name.as_deref()
    }

    /// Waits for the next event or heartbeat. Returns `None` once the stream has reached
    /// [`StreamRequest::restorable_until_ms`].
    ///
    /// The client's timeout applies only to the first connection. After that it reconnects without a limit.
    ///
    /// # Errors
    /// The cluster rejects the request, the first connection fails, or the cluster has another audit log than the one
    /// that the position belongs to.
    pub async fn next(&mut self) -> Result<Option<Followed>, ClientError> {
        loop {
            let lines = match &mut self.open {
                Some(lines) => lines,
                none => {
                    let mut target = format!("{}?{}", self.path, self.request.to_query());
                    if !self.other_filters.is_empty() {
                        target = format!("{target}&{}", self.other_filters);
                    }
                    let response = connect(&self.client, &target, self.was_connected).await?;
                    if let Some(source) = response.headers().get(SOURCE_HEADER) {
                        check_log(&mut self.log_name, &String::from_utf8_lossy(source.as_bytes()))?;
                    }
                    self.was_connected = true;
                    none.insert(lines(response))
                }
            };
            let Some(block) = next_event(lines).await else {
                self.disconnect();
                continue;
            };
            let event = match &*block.data {
                "" => None,
                json => Some(parse_event(json)?),
            };
            if let Some(message) = &event {
                check_log(&mut self.log_name, &message.event.source)?;
            }
            let Some(after) = block.id else {
                if event.as_ref().and_then(closing_reason) == Some(ClosingReason::Finished) {
                    return Ok(None);
                }
                if event.is_some() {
                    self.disconnect();
                }
                continue;
            };
            if event.is_some() && Some(after) <= self.request.after {
                continue;
            }
            self.request.after = Some(after);
            // `since_ms` applies only to the first connection.
            self.request.since_ms = None;
            return Ok(Some(Followed { after, event }));
        }
    }

    /// Drops the connection, so that the next one goes to the next node.
    fn disconnect(&mut self) {
        self.open = None;
        self.client.preferred_index.fetch_add(1, Ordering::Relaxed);
    }
}

/// Remembers the audit log of a `source`, which has the form `LOG/STREAM`, and rejects any other log from then on.
fn check_log(expected: &mut Option<String>, source: &str) -> Result<(), ClientError> {
    let log_name = source.rsplit_once('/').map_or(source, |(log_name, _)| log_name);
    let expected = expected.get_or_insert_with(|| log_name.to_owned());
    if expected == log_name {
        return Ok(());
    }
    Err(ClientError::Invalid(format!(
        "the stream position belongs to the audit log {expected}, but this cluster has {log_name}; \
         to follow this cluster, delete the stored position"
    )))
}

/// Opens a stream on the first node that accepts it. `target` is the path below [`ROOT`], with the query.
pub(super) async fn connect(
    client: &Client,
    target: &str,
    was_connected: bool,
) -> Result<Response, ClientError> {
    connect_with(client, target, None, was_connected).await
}

/// Like [`connect`], but posts `json` if there is any.
pub(super) async fn connect_with(
    client: &Client,
    target: &str,
    json: Option<&Bytes>,
    was_connected: bool,
) -> Result<Response, ClientError> {
    let deadline = Instant::now() + client.timeout();
    let mut backoff = Backoff::new(BACKOFF_MIN, BACKOFF_MAX);
    loop {
        let mut reasons = Vec::new();
        // A rejected client certificate is fatal only if every node rejects it.
        let mut rejections = Vec::new();
        let mut misconfigured_count = 0;
        for _ in 0..client.addresses.len() {
            let position = client.preferred_index.load(Ordering::Relaxed) % client.addresses.len();
            let address = &client.addresses[position];
            match open(client, address, target, json).await {
                Ok(response) => return Ok(response),
                Err(OpenError::Everywhere(error)) => return Err(error),
                Err(OpenError::Here(reason)) => reasons.push(format!("{}: {reason}", origin(address))),
                Err(OpenError::Connection(failure)) => {
                    misconfigured_count += usize::from(failure.is_permanent);
                    reasons.push(format!("{}: {}", origin(address), failure.reason));
                }
                Err(OpenError::Certificate(reason)) => {
                    let reason = format!("{}: {reason}", origin(address));
                    rejections.push(ClientError::Denied(reason.clone()));
                    reasons.push(reason);
                }
            }
            client.preferred_index.store(position + 1, Ordering::Relaxed);
        }
        if rejections.len() == client.addresses.len()
            && let Some(error) = rejections.into_iter().next()
        {
            return Err(error);
        }
        let pause = outbound::jittered(backoff.pause());
        let is_misconfigured = misconfigured_count == client.addresses.len();
        if !was_connected && (is_misconfigured || Instant::now() + pause >= deadline) {
            return Err(ClientError::Unavailable(join_reasons(reasons)));
        }
        sleep(pause).await;
    }
}

async fn open(
    client: &Client,
    address: &Url,
    target: &str,
    json: Option<&Bytes>,
) -> Result<Response, OpenError> {
    let url = address
        .join(&format!("{ROOT}/{target}"))
        .expect("an origin and an absolute path are a URL");
    let to_error = |error: reqwest::Error| OpenError::Here(outbound::describe(error));
    let slow = |_| OpenError::Here("the request timed out".to_owned());
    let download = client.download_ca(address, OPEN_TIMEOUT);
    download.await.map_err(OpenError::Connection)?;
    let request = match json {
        None => client.http.get(url),
        Some(json) => client
            .http
            .post(url)
            .header(CONTENT_TYPE, "application/json")
            .body(json.clone()),
    };
    let pending_response = timeout(OPEN_TIMEOUT, request.send());
    let mut response = match pending_response.await.map_err(slow)? {
        Ok(response) => response,
        Err(error) => {
            return Err(match client.certificate_rejection(address, &error).await {
                Some(reason) => OpenError::Certificate(reason),
                None => OpenError::Connection(client.explain(address, error)),
            });
        }
    };
    let status = response.status();
    if status == StatusCode::OK {
        return Ok(response);
    }
    let mut body = Vec::new();
    while body.len() < LINE_BYTES_MAX
        && let Some(chunk) = timeout(OPEN_TIMEOUT, response.chunk())
            .await
            .map_err(slow)?
            .map_err(to_error)?
    {
        body.extend_from_slice(&chunk);
    }
    let error = error_from_response(status, &body);
    Err(if is_retryable_status(status, false) {
        OpenError::Here(error.to_string())
    } else {
        OpenError::Everywhere(error)
    })
}

fn lines(response: Response) -> Lines {
    let chunks = stream::try_unfold(response, |mut response| async move {
        let chunk = timeout(STREAM_READ_TIMEOUT, response.chunk()).await?;
        let chunk = chunk.map_err(io::Error::other)?;
        Ok::<_, io::Error>(chunk.map(|chunk| (chunk, response)))
    });
    let codec = LinesCodec::new_with_max_length(LINE_BYTES_MAX);
    FramedRead::new(StreamReader::new(chunks.boxed()), codec)
}

/// Reads the next event. Returns `None` once the stream has ended, for any reason.
async fn next_event(lines: &mut Lines) -> Option<ServerSentEvent> {
    let mut block = ServerSentEvent::default();
    loop {
        let line = lines.next().await?.ok()?;
        if line.is_empty() {
            if block.id.is_some() || !block.data.is_empty() {
                return Some(block);
            }
            continue;
        }
        let (field, value) = line.split_once(':').unwrap_or((&line, ""));
        let value = value.strip_prefix(' ').unwrap_or(value);
        match field {
            "id" => block.id = value.parse().ok(),
            "data" => block.data += value,
            // Ignore comments, and `retry` because the client has its own backoff.
            _ => {}
        }
    }
}

fn parse_event(json: &str) -> Result<Received, ClientError> {
    let event = serde_json::from_str(json);
    let event = event.map_err(|error| ClientError::Other(format!("cannot parse an event: {error}")))?;
    Ok(Received {
        json: json.to_owned(),
        event,
    })
}

fn closing_reason(message: &Received) -> Option<ClosingReason> {
    if message.event.kind != ClosingEvent::KIND {
        return None;
    }
    let closing_event: ClosingEvent = serde_json::from_value(message.event.data.clone()).ok()?;
    Some(closing_event.reason)
}

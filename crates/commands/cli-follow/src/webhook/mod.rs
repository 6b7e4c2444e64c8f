//! Posts events to an HTTPS endpoint, singly or in batches.
//!
//! Invariant: one request is in flight at a time, and it starts with the oldest event that the receiver has not
//! confirmed. No event is ever skipped.
//!
//! | module | purpose |
//! |---|---|
//! | `options` | the command-line options |
//! | `queue` | reads ahead and forms batches |
//! | `splunk`, `elastic` | those receivers' requests and responses |
//! | `headers`, `signature`, `secret_file` | credentials |

mod elastic;
mod headers;
mod options;
mod queue;
mod secret_file;
mod signature;
mod splunk;

pub(super) use options::WebhookOptions;

use super::cursor_file::CursorFile;
use crate::{CliError, output::print_stderr};
use conclave_backoff::Backoff;
use conclave_client::Follower;
use conclave_outbound::{self as outbound, jittered, retry_after};
use headers::HeaderFile;
use queue::{Event, EventQueue};
use reqwest::{RequestBuilder, StatusCode, Url, header::CONTENT_TYPE};
use signature::SigningSecret;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use zeroize::Zeroizing;

/// An endpoint that events are posted to.
pub(super) struct Webhook {
    http: reqwest::Client,
    address: Url,
    format: BodyFormat,
    secret: Option<SigningSecret>,
    headers: Option<HeaderFile>,
    batch_events_max: usize,
    /// Lowered whenever the receiver responds with 413.
    batch_bytes_max: usize,
}

/// How a batch is encoded and confirmed.
enum BodyFormat {
    /// A batch has exactly one event.
    CloudEvent,
    CloudEventBatch,
    SplunkHec {
        channel: String,
    },
    ElasticBulk,
}

/// Why a batch was not accepted completely.
#[derive(Debug)]
struct Rejection {
    reason: String,
    /// The number of events at the start of the batch that were accepted.
    accepted_count: usize,
    /// The response's status, unless it was 2xx.
    status: Option<StatusCode>,
    retry_after: Option<Duration>,
}

/// The first retry delay. It doubles with each retry.
const BACKOFF_MIN: Duration = Duration::from_millis(100);
const BACKOFF_MAX: Duration = Duration::from_secs(60);
/// The longest `Retry-After` that is honored.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(60 * 60);
/// The size of a batch. Many receivers and proxies accept no more by default.
const BATCH_BYTES_MAX: usize = 1_000_000;
/// Enough for a bulk response in which every document of the largest batch has an error.
const RESPONSE_BYTES_MAX: usize = 16 << 20;
/// How long Splunk may take to acknowledge a batch before it is sent again.
const ACK_TIMEOUT: Duration = Duration::from_secs(5 * 60);
const ACK_POLL_MIN: Duration = Duration::from_millis(50);
const ACK_POLL_MAX: Duration = Duration::from_secs(10);
/// How much of a response an error message quotes.
const EXCERPT_BYTES_MAX: usize = 400;

impl Webhook {
    /// Posts events until the stream ends, and stores the position of those that were accepted.
    ///
    /// # Errors
    /// The stream fails, the cursor cannot be stored, or the receiver responds with 410 Gone.
    pub(super) async fn deliver_all(
        mut self,
        follower: Follower,
        mut cursor: Option<CursorFile>,
    ) -> Result<(), CliError> {
        let mut queue = EventQueue::start(follower, self.batch_events_max);
        while queue.fill().await {
            let batch = queue.batch(self.batch_bytes_max);
            let accepted_count = if batch.is_empty() {
                0
            } else {
                self.deliver(&batch).await?
            };
            if let (Some(after), Some(cursor)) = (queue.remove(accepted_count), &mut cursor) {
                cursor.store(after, queue.log_name())?;
            }
        }
        queue.finish().await
    }

    /// Posts a batch until the receiver accepts at least its first event, and returns the number accepted.
    /// Returns 0 if the batch is too large, after lowering the limit.
    async fn deliver(&mut self, batch: &[&Event]) -> Result<usize, CliError> {
        let body = self.format.encode(batch);
        let mut backoff = Backoff::new(BACKOFF_MIN, BACKOFF_MAX);
        loop {
            let Err(rejection) = self.post(batch, &body).await else {
                return Ok(batch.len());
            };
            let id = &batch[rejection.accepted_count].id;
            match rejection.status {
                Some(StatusCode::GONE) => {
                    let message = format!("the webhook rejected event {id} permanently (410 Gone)");
                    return Err(CliError::Invalid(message));
                }
                Some(StatusCode::PAYLOAD_TOO_LARGE) if batch.len() > 1 => {
                    self.batch_bytes_max = body.len().min(self.batch_bytes_max) / 2;
                    print_stderr(&format!(
                        "The receiver rejected a request as too large. Batches are now limited to {} bytes.",
                        self.batch_bytes_max
                    ));
                    return Ok(0);
                }
                _ => {}
            }
            let retry_after = rejection.retry_after.unwrap_or_default().min(RETRY_AFTER_MAX);
            let wait = jittered(backoff.pause()).max(retry_after);
            let (reason, seconds) = (rejection.reason, wait.as_secs_f32());
            print_stderr(&format!(
                "Event {id} was not accepted: {reason}. Retrying in {seconds:.1} s."
            ));
            sleep(wait).await;
            if let Some(headers) = &mut self.headers {
                headers.reload();
            }
            if rejection.accepted_count > 0 {
                return Ok(rejection.accepted_count);
            }
        }
    }

    /// Posts a batch once, and waits for the receiver's confirmation.
    async fn post(&self, batch: &[&Event], body: &str) -> Result<(), Rejection> {
        let mut request = self.request(self.address.clone());
        if let Some(secret) = &self.secret {
            request = secret.add_headers(request, &message_id(batch), body);
        }
        let response = send(request.body(body.to_owned())).await?;
        match self.format {
            BodyFormat::CloudEvent | BodyFormat::CloudEventBatch => Ok(()),
            BodyFormat::SplunkHec { .. } => match splunk::check_response(&response?)? {
                Some(ack_id) => self.wait_for_ack(ack_id).await,
                None => Ok(()),
            },
            BodyFormat::ElasticBulk => elastic::check_response(&response?, batch),
        }
    }

    /// Waits until Splunk has indexed a batch. A failed query counts as a lost batch, because Splunk reuses
    /// acknowledgment IDs after a restart.
    async fn wait_for_ack(&self, ack_id: u64) -> Result<(), Rejection> {
        let deadline = Instant::now() + ACK_TIMEOUT;
        let mut backoff = Backoff::new(ACK_POLL_MIN, ACK_POLL_MAX);
        while Instant::now() < deadline {
            sleep(backoff.pause()).await;
            let request = self.request(splunk::ack_address(&self.address));
            let response = send(request.body(splunk::encode_ack_query(ack_id))).await??;
            if splunk::is_acknowledged(&response, ack_id)? {
                return Ok(());
            }
        }
        Err(format!("Splunk did not acknowledge it within {} s", ACK_TIMEOUT.as_secs()).into())
    }

    /// A request with the format's and the user's headers.
    fn request(&self, address: Url) -> RequestBuilder {
        let mut request = self
            .http
            .post(address)
            .header(CONTENT_TYPE, self.format.content_type());
        if let BodyFormat::SplunkHec { channel } = &self.format {
            request = request.header(splunk::CHANNEL_HEADER, channel);
        }
        match &self.headers {
            Some(file) => request.headers(file.headers()),
            None => request,
        }
    }
}

impl BodyFormat {
    fn content_type(&self) -> &'static str {
        match self {
            Self::CloudEvent => "application/cloudevents+json",
            Self::CloudEventBatch => "application/cloudevents-batch+json",
            Self::SplunkHec { .. } => "application/json",
            Self::ElasticBulk => "application/x-ndjson",
        }
    }

    fn encode(&self, batch: &[&Event]) -> String {
        let join_events = || {
            batch
                .iter()
                .map(|event| &*event.json)
                .collect::<Vec<_>>()
                .join(",")
        };
        match self {
            Self::CloudEvent => join_events(),
            Self::CloudEventBatch => format!("[{}]", join_events()),
            Self::SplunkHec { .. } => splunk::encode(batch),
            Self::ElasticBulk => elastic::encode(batch),
        }
    }
}

impl From<String> for Rejection {
    fn from(reason: String) -> Self {
        Self {
            reason,
            accepted_count: 0,
            status: None,
            retry_after: None,
        }
    }
}

/// A response's body, or why it could not be read. That matters only to formats that confirm in the body.
type ResponseBody = Result<Zeroizing<Vec<u8>>, String>;

/// Sends a request, and requires a 2xx status.
async fn send(request: RequestBuilder) -> Result<ResponseBody, Rejection> {
    let response = request.send().await.map_err(outbound::describe)?;
    let (status, retry_after) = (response.status(), retry_after(response.headers()));
    let body = outbound::read_body(response, RESPONSE_BYTES_MAX).await;
    let body = body
        .map_err(outbound::describe)
        .and_then(|body| body.ok_or_else(|| "the response is too large".to_owned()));
    if status.is_success() {
        return Ok(body);
    }
    Err(Rejection {
        reason: match body {
            Ok(body) if !body.is_empty() => format!("{status}: {}", excerpt(&body)),
            _ => status.to_string(),
        },
        accepted_count: 0,
        status: Some(status),
        retry_after,
    })
}

/// The `webhook-id` of a batch: `SOURCE/ID` for one event, and `SOURCE/FIRST_LAST` for several. A batch with
/// other events has a different ID, so a receiver that deduplicates by it drops nothing.
fn message_id(batch: &[&Event]) -> String {
    match batch {
        [first, .., last] => format!("{}_{}", first.unique_id(), last.id),
        _ => batch.iter().map(|event| event.unique_id()).collect(),
    }
}

/// The start of a response's body, on one line.
fn excerpt(body: &[u8]) -> String {
    let start = String::from_utf8_lossy(&body[..body.len().min(EXCERPT_BYTES_MAX)]);
    start.split_whitespace().collect::<Vec<_>>().join(" ")
}

//! Sends a request to the nodes in turn, with failover, retries and a deadline.

use super::{
    ClientError, Settings, SettingsError,
    keyed::told,
    refused_certificate::{self, Refusal},
};
use bytes::Bytes;
use conclave_backoff::Backoff;
use conclave_outbound::{self as outbound, chain, jittered};
use conclave_proto::messages::{ErrorBody, ErrorCode};
use reqwest::{
    ClientBuilder, Method, StatusCode, Url,
    header::{HeaderMap, RETRY_AFTER},
};
use rustls::ClientConfig;
use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::Duration,
};
use tokio::time::Instant;
use zeroize::Zeroizing;

/// A client of one cluster. It is cheap to clone, and clones share connections.
///
/// The [crate documentation](crate) describes failover, retries and errors.
#[derive(Clone)]
pub struct Client {
    pub(super) http: reqwest::Client,
    pub(super) addresses: Arc<[Url]>,
    /// Index of the node that served last, so that a dead one is not tried first every time.
    pub(super) preferred: Arc<AtomicUsize>,
    /// With our certificate, to find out why a node hangs up; `None`: there is none.
    tls: Option<Arc<ClientConfig>>,
    /// Whether a node answered since one last refused our certificate.
    has_answer: Arc<AtomicBool>,
    timeout: Duration,
}

/// Whether the client retries a request that may have been executed already. Each method chooses this itself.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Repetition {
    /// The request is idempotent and is retried: a read, or a write that names the resulting state.
    Harmless,
    /// A second execution would fail or have a further effect, so the request is retried only if it certainly
    /// was not executed.
    Harmful,
}

/// A request to whichever node serves it.
pub(super) struct Request {
    pub method: Method,
    /// Absolute path with query.
    pub path: String,
    pub headers: HeaderMap,
    pub body: Bytes,
    pub repetition: Repetition,
    /// Which answers end the search for a node.
    pub accept: Accept,
}

/// Which answers end the search for a node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Accept {
    /// Those that do not say that another node, or a later time, would do better.
    Served,
    /// Those, and a 429, which the caller retries itself.
    ServedOrRateLimited,
    /// All: the question is about the node itself.
    Any,
}

/// A node's answer: one that says more than "ask another".
pub(super) struct Response {
    pub status: StatusCode,
    pub body: Zeroizing<Vec<u8>>,
}

/// What one attempt at one node came to.
enum Attempt {
    Answered(Response),
    /// Certainly not carried out.
    NotDone(String, Option<Duration>),
    /// Sent; perhaps carried out.
    Unknown(String),
    /// It does not take our certificate. Not carried out.
    Refused(ClientError),
}

impl Client {
    /// Creates a client. It connects on the first request.
    ///
    /// # Errors
    /// An address or a PEM file cannot be used; the message names it.
    pub fn new(settings: &Settings) -> Result<Self, SettingsError> {
        let tls = settings.tls()?;
        let http = outbound::to_nodes(tls.clone());
        let tls = settings.identity.is_some().then(|| Arc::new(tls));
        Self::with(http, settings.base_urls()?.into(), tls, settings.timeout)
    }

    pub(super) fn with(
        http: ClientBuilder,
        addresses: Arc<[Url]>,
        tls: Option<Arc<ClientConfig>>,
        timeout: Duration,
    ) -> Result<Self, SettingsError> {
        let http = http.build();
        Ok(Self {
            http: http.map_err(|error| SettingsError(format!("HTTP client: {}", chain(&error))))?,
            addresses,
            preferred: Arc::default(),
            tls,
            has_answer: Arc::default(),
            timeout,
        })
    }

    /// The base URLs of the nodes, in the configured order.
    pub fn addresses(&self) -> impl ExactSizeIterator<Item = &Url> {
        self.addresses.iter()
    }

    /// Returns a client that calls only the node at `position` in [`Self::addresses`]. Use it for methods
    /// that concern one node, such as [`Self::status`].
    ///
    /// # Panics
    /// If `position` is out of range.
    pub fn at(&self, position: usize) -> Self {
        Self {
            addresses: [self.addresses[position].clone()].into(),
            preferred: Arc::default(),
            ..self.clone()
        }
    }

    /// The time limit of one request, including failover and retries.
    pub fn timeout(&self) -> Duration {
        self.timeout
    }

    /// Returns a client with another time limit, which shares this one's connections.
    pub fn with_timeout(&self, timeout: Duration) -> Self {
        Self {
            timeout,
            ..self.clone()
        }
    }

    /// Sends a request to the nodes in turn until one answers or the time is up.
    pub(super) async fn send(&self, request: Request) -> Result<Response, ClientError> {
        let deadline = Instant::now() + self.timeout;
        let first = self.preferred.load(Ordering::Relaxed);
        let mut backoff = Backoff::new(FIRST_PAUSE, LONGEST_PAUSE);
        let mut perhaps_done = false;
        // Why each node did not serve, as it last said itself.
        let mut reasons = BTreeMap::new();
        loop {
            let mut wait = jittered(backoff.pause());
            // Those that do not take our certificate: only where no other is left is it hopeless.
            let mut refusals = Vec::new();
            for offset in 0..self.addresses.len() {
                let position = (first + offset) % self.addresses.len();
                let address = &self.addresses[position];
                let left = deadline.saturating_duration_since(Instant::now());
                if left.is_zero() {
                    break;
                }
                match self
                    .attempt(address, &request, self.attempt_time(left, request.repetition))
                    .await
                {
                    Attempt::Answered(response) => {
                        self.preferred.store(position, Ordering::Relaxed);
                        return Ok(response);
                    }
                    Attempt::NotDone(reason, retry_after) => {
                        reasons.insert(position, format!("{}: {reason}", origin(address)));
                        wait = wait.max(retry_after.unwrap_or_default().min(LONGEST_PAUSE));
                    }
                    Attempt::Refused(error) => {
                        reasons.insert(position, error.to_string());
                        refusals.push(error);
                    }
                    Attempt::Unknown(reason) => {
                        let reason = format!("{}: {reason}", origin(address));
                        if request.repetition == Repetition::Harmful {
                            return Err(ClientError::OutcomeUnknown(reason));
                        }
                        perhaps_done = true;
                        // The last try is mostly cut short by our own deadline, which explains nothing.
                        reasons.entry(position).or_insert(reason);
                    }
                }
            }
            if refusals.len() == self.addresses.len()
                && let Some(error) = refusals.into_iter().next()
            {
                return Err(if perhaps_done {
                    ClientError::OutcomeUnknown(error.to_string())
                } else {
                    error
                });
            }
            if Instant::now() + wait >= deadline {
                let reasons = reasons.into_values().collect::<Vec<_>>().join("; ");
                return Err(if perhaps_done {
                    ClientError::OutcomeUnknown(reasons)
                } else {
                    ClientError::Unavailable(reasons)
                });
            }
            tokio::time::sleep(wait).await;
        }
    }

    /// How long one node may take: all that is left when the request must not be repeated, else a
    /// part of it, so that a node that hangs leaves time for the others. By default that is 6 s, and a node
    /// says within 5 s why it cannot serve.
    fn attempt_time(&self, left: Duration, repetition: Repetition) -> Duration {
        match repetition {
            Repetition::Harmful => left,
            Repetition::Harmless if self.addresses.len() == 1 => left,
            Repetition::Harmless => left.min((self.timeout * 2 / 5).max(SHORTEST_ATTEMPT)),
        }
    }

    async fn attempt(&self, address: &Url, request: &Request, time: Duration) -> Attempt {
        let url = address
            .join(&request.path)
            .expect("an origin and an absolute path are a URL");
        let sending = self
            .http
            .request(request.method.clone(), url)
            .headers(request.headers.clone())
            .body(request.body.clone())
            .timeout(time)
            .send();
        let response = match sending.await {
            Ok(response) => response,
            Err(error) => return self.not_answered(address, error).await,
        };
        self.has_answer.store(true, Ordering::Relaxed);
        let status = response.status();
        let headers = response.headers();
        let retry_after = headers
            .contains_key(RETRY_AFTER)
            .then(|| outbound::retry_after(headers).unwrap_or(FIRST_PAUSE));
        let body = match outbound::read_body(response, LARGEST_RESPONSE_BYTES).await {
            Ok(Some(body)) => body,
            Ok(None) => {
                return Attempt::Unknown(format!("the answer has more than {LARGEST_RESPONSE_BYTES} bytes"));
            }
            Err(error) => return Attempt::Unknown(outbound::describe(error)),
        };
        let is_accepted = match request.accept {
            Accept::Served => false,
            Accept::ServedOrRateLimited => status == StatusCode::TOO_MANY_REQUESTS,
            Accept::Any => true,
        };
        if is_accepted || !asks_to_try_again(status, retry_after.is_some()) {
            return Attempt::Answered(Response { status, body });
        }
        let (reason, is_unknown) = match serde_json::from_slice::<ErrorBody>(&body) {
            Ok(body) => (body.error.message, body.error.code == ErrorCode::OutcomeUnknown),
            Err(_) => {
                let reason = told(&body);
                let is_unknown = reason.contains(UNKNOWN_OUTCOME);
                (reason, is_unknown)
            }
        };
        if is_unknown {
            Attempt::Unknown(reason)
        } else {
            Attempt::NotDone(reason, retry_after)
        }
    }

    async fn not_answered(&self, address: &Url, error: reqwest::Error) -> Attempt {
        let was_taken = self.has_answer.load(Ordering::Relaxed);
        match self.refusal(address, &error).await {
            // The request may have been on its way before that.
            Some(Refusal::Ours(reason)) if was_taken && !error.is_connect() => {
                self.has_answer.store(false, Ordering::Relaxed);
                Attempt::Unknown(reason)
            }
            Some(Refusal::Ours(reason)) => {
                Attempt::Refused(ClientError::Denied(format!("{}: {reason}", origin(address))))
            }
            Some(Refusal::Nodes(reason)) => Attempt::NotDone(reason, None),
            None if error.is_connect() || error.is_builder() => {
                Attempt::NotDone(outbound::describe(error), None)
            }
            None => Attempt::Unknown(outbound::describe(error)),
        }
    }

    /// Why there is no connection, if it is for a certificate.
    pub(super) async fn refusal(&self, address: &Url, error: &reqwest::Error) -> Option<Refusal> {
        refused_certificate::explain(address, error, self.tls.as_ref()).await
    }
}

const SHORTEST_ATTEMPT: Duration = Duration::from_secs(1);
pub(super) const FIRST_PAUSE: Duration = Duration::from_millis(50);
pub(super) const LONGEST_PAUSE: Duration = Duration::from_secs(1);
/// A list of 100,000 secrets fits.
const LARGEST_RESPONSE_BYTES: usize = 256 << 20;
/// The words by which setec's API says that a request may have been carried out.
const UNKNOWN_OUTCOME: &str = "outcome is unknown";

/// setec's document leaves "cannot serve now" no status of its own but 500; ours carries
/// `Retry-After` then.
pub(super) fn asks_to_try_again(status: StatusCode, has_retry_after: bool) -> bool {
    match status {
        StatusCode::INTERNAL_SERVER_ERROR => has_retry_after,
        StatusCode::TOO_MANY_REQUESTS => true,
        StatusCode::BAD_GATEWAY | StatusCode::SERVICE_UNAVAILABLE | StatusCode::GATEWAY_TIMEOUT => true,
        _ => false,
    }
}

pub(super) fn origin(address: &Url) -> &str {
    address.as_str().trim_end_matches('/')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_answers_that_say_so_are_tried_elsewhere() {
        assert!(asks_to_try_again(StatusCode::INTERNAL_SERVER_ERROR, true));
        assert!(!asks_to_try_again(StatusCode::INTERNAL_SERVER_ERROR, false));
        assert!(asks_to_try_again(StatusCode::SERVICE_UNAVAILABLE, false));
        assert!(!asks_to_try_again(StatusCode::NOT_FOUND, true));
        assert!(!asks_to_try_again(StatusCode::OK, true));
    }
}

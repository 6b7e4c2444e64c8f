//! Sends a request to the nodes in turn, with failover, retries and a deadline.

use super::{
    ClientError, Settings, SettingsError,
    connector::{ConnectFailure, Connector, Trust},
    keyed::error_message,
    tls_diagnosis,
};
use bytes::Bytes;
use conclave_backoff::Backoff;
use conclave_outbound::{self as outbound, chain, jittered};
use conclave_proto::messages::{ErrorBody, ErrorCode};
use conclave_types::credential;
use conclave_vault_client::{REASON_HEADER, Reason};
use futures::FutureExt;
use reqwest::{
    ClientBuilder, Method, RequestBuilder, StatusCode, Url,
    header::{HeaderMap, HeaderValue, LOCATION, RETRY_AFTER},
};
use rustls::ClientConfig;
use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex,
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
    pub(super) http: Http,
    pub(super) addresses: Arc<[Url]>,
    /// Index of the node that served last, so that a dead one is not tried first every time.
    pub(super) preferred_index: Arc<AtomicUsize>,
    /// The TLS configuration, for diagnosing closed connections. `None` without a client certificate.
    pub(super) tls: Option<Arc<ClientConfig>>,
    /// The CAs of the nodes. `None` in a client of another server.
    pub(super) trust: Option<Arc<Trust>>,
    /// Set in the CLI's clients.
    pub(super) connector: Option<Arc<Connector>>,
    /// Whether any node has responded since the client certificate was last rejected.
    has_response: Arc<AtomicBool>,
    /// Who wrote the last response, for which a [`ClientError`] has no room. Clones share it, so a concurrent request whose
    /// error a fallback judges needs [`Self::with_own_responder`].
    responder: Arc<Mutex<Responder>>,
    timeout: Duration,
}

/// Who wrote a response with a 4xx status. Any other response counts as a node's.
#[derive(Clone, Copy, PartialEq, Eq, Default)]
pub(super) enum Responder {
    #[default]
    Node,
    Proxy,
    /// Either may have written the response with this status.
    Ambiguous(u16),
}

/// The HTTP client. Every request starts here, so that none is sent without the token.
#[derive(Clone)]
pub(super) struct Http {
    client: reqwest::Client,
    pub(super) token: Option<HeaderValue>,
}

impl Http {
    pub(super) fn request(&self, method: Method, url: Url) -> RequestBuilder {
        let request = self.client.request(method, url);
        match &self.token {
            Some(token) => request.header("x-vault-token", token.clone()),
            None => request,
        }
    }

    pub(super) fn get(&self, url: Url) -> RequestBuilder {
        self.request(Method::GET, url)
    }

    pub(super) fn post(&self, url: Url) -> RequestBuilder {
        self.request(Method::POST, url)
    }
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

/// A request that any node may serve.
#[derive(Clone)]
pub(super) struct Request {
    pub method: Method,
    /// Absolute path with query.
    pub path: String,
    pub headers: HeaderMap,
    pub body: Bytes,
    pub repetition: Repetition,
    /// Which responses are returned instead of causing failover.
    pub accept: Accept,
}

/// Which responses are returned instead of causing failover.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Accept {
    /// All except those that ask the client to retry later or elsewhere.
    Served,
    /// Those, and a 429, which the caller retries itself.
    ServedOrRateLimited,
    /// Every response, for requests about the node itself.
    Any,
}

/// A response that was accepted according to [`Accept`].
pub(super) struct Response {
    pub status: StatusCode,
    pub body: Zeroizing<Vec<u8>>,
    /// The `Location` header of a redirect.
    pub location: Option<HeaderValue>,
    /// The reason code of an error in Vault's API.
    pub reason: Option<Reason>,
}

/// The result of one attempt on one node.
enum Attempt {
    Answered(Response),
    /// The request was certainly not executed. Holds the reason and any `Retry-After`.
    NotDone(String, Option<Duration>),
    /// The request was not sent, and will not be with this configuration.
    Misconfigured(String),
    /// The request was sent, and may have been executed.
    Unknown(String),
    /// The node rejected the client certificate, so the request was not executed.
    Refused(String),
}

impl Client {
    /// Creates a client. It connects on the first request.
    ///
    /// # Errors
    /// An address or a PEM file cannot be used; the message names it.
    pub fn new(settings: &Settings) -> Result<Self, SettingsError> {
        let tls = settings.tls()?;
        let http = outbound::node_client_builder(tls.clone());
        let tls = settings.identity.is_some().then(|| Arc::new(tls));
        Ok(Self {
            trust: Some(Arc::new(Trust::File(settings.authority.clone()))),
            ..Self::from_builder(http, settings.base_urls()?.into(), tls, settings.timeout)?
        })
    }

    /// Creates a client of the CLI. Internal.
    #[doc(hidden)]
    pub fn with_connector(connector: Connector, timeout: Duration) -> Result<Self, SettingsError> {
        let has_certificate = connector.tls.client_auth_cert_resolver.has_certs();
        let tls = has_certificate.then(|| connector.tls.clone());
        let client = Self::from_builder(connector.http(), connector.addresses.clone(), tls, timeout)?;
        Ok(Self {
            trust: Some(Arc::new(connector.trust.clone())),
            connector: Some(Arc::new(connector)),
            ..client
        })
    }

    pub(super) fn from_builder(
        http: ClientBuilder,
        addresses: Arc<[Url]>,
        tls: Option<Arc<ClientConfig>>,
        timeout: Duration,
    ) -> Result<Self, SettingsError> {
        let http = http.build();
        let client = http.map_err(|error| SettingsError(format!("HTTP client: {}", chain(&error))))?;
        Ok(Self {
            http: Http { client, token: None },
            addresses,
            preferred_index: Arc::default(),
            tls,
            trust: None,
            connector: None,
            has_response: Arc::default(),
            responder: Arc::default(),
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
            preferred_index: Arc::default(),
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

    /// Returns a client that authenticates with a Vault token, and shares this one's connections. The token's policies then
    /// decide every request, and a client certificate adds nothing to them.
    ///
    /// Nodes older than 0.3 ignore the token. Leave [`Settings::identity`] empty, so that they deny the request instead of
    /// serving it under the certificate.
    ///
    /// # Errors
    /// `token` is not a single word of printable ASCII. Surrounding white space is ignored.
    ///
    /// # Examples
    /// ```
    /// # #[tokio::main]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let cluster = conclave_testkit::TestCluster::builder().nodes(1).start().await;
    /// # let token = cluster.client().make_root_token().await?.token;
    /// # let client = cluster.client_as(None);
    /// let client = client.with_token(&token)?;
    /// client.put("db/password", b"correct horse").await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn with_token(&self, token: &str) -> Result<Self, SettingsError> {
        let token = credential::parse(token).and_then(|token| HeaderValue::from_str(token).ok());
        let mut token = token.ok_or_else(|| SettingsError("expected exactly one token".to_owned()))?;
        token.set_sensitive(true);
        let mut client = self.clone();
        client.http.token = Some(token);
        Ok(client)
    }

    /// Returns a clone whose [`Self::responder`] is independent of this client's.
    pub(super) fn with_own_responder(&self) -> Self {
        Self {
            responder: Arc::default(),
            ..self.clone()
        }
    }

    /// Who wrote the last response.
    pub(super) fn responder(&self) -> Responder {
        *self.responder.lock().expect("no holder of the lock panics")
    }

    pub(super) fn set_responder(&self, responder: Responder) {
        *self.responder.lock().expect("no holder of the lock panics") = responder;
    }

    /// Sends a request to the nodes in turn until one responds or the timeout passes.
    pub(super) async fn send(&self, request: Request) -> Result<Response, ClientError> {
        let deadline = Instant::now() + self.timeout;
        let first = self.preferred_index.load(Ordering::Relaxed);
        let mut backoff = Backoff::new(BACKOFF_MIN, BACKOFF_MAX);
        let mut perhaps_done = false;
        // The last reason for which each node did not serve the request.
        let mut reasons = BTreeMap::new();
        loop {
            let mut wait = jittered(backoff.pause());
            // A rejected client certificate is fatal only if every node rejects it.
            let mut rejections = Vec::new();
            let mut misconfigured_count = 0;
            for offset in 0..self.addresses.len() {
                let position = (first + offset) % self.addresses.len();
                let address = &self.addresses[position];
                let remaining = deadline.saturating_duration_since(Instant::now());
                if remaining.is_zero() {
                    break;
                }
                match self
                    .attempt(
                        address,
                        &request,
                        self.attempt_timeout(remaining, request.repetition),
                    )
                    .await
                {
                    Attempt::Answered(response) => {
                        self.preferred_index.store(position, Ordering::Relaxed);
                        return Ok(response);
                    }
                    Attempt::NotDone(reason, retry_after) => {
                        reasons.insert(position, format!("{}: {reason}", origin(address)));
                        wait = wait.max(retry_after.unwrap_or_default().min(BACKOFF_MAX));
                    }
                    Attempt::Misconfigured(reason) => {
                        reasons.insert(position, format!("{}: {reason}", origin(address)));
                        misconfigured_count += 1;
                    }
                    Attempt::Refused(reason) => {
                        self.set_responder(Responder::Node);
                        let reason = format!("{}: {reason}", origin(address));
                        reasons.insert(position, reason.clone());
                        rejections.push(reason);
                    }
                    Attempt::Unknown(reason) => {
                        let reason = format!("{}: {reason}", origin(address));
                        if request.repetition == Repetition::Harmful {
                            return Err(ClientError::OutcomeUnknown(reason));
                        }
                        perhaps_done = true;
                        // Keep an earlier reason: the last attempt usually just hits the client's deadline.
                        reasons.entry(position).or_insert(reason);
                    }
                }
            }
            if rejections.len() == self.addresses.len()
                && let Some(reason) = rejections.into_iter().next()
            {
                return Err(if perhaps_done {
                    ClientError::OutcomeUnknown(reason)
                } else {
                    ClientError::Denied(reason)
                });
            }
            if misconfigured_count == self.addresses.len() || Instant::now() + wait >= deadline {
                let reasons = join_reasons(reasons.into_values());
                return Err(if perhaps_done {
                    ClientError::OutcomeUnknown(reasons)
                } else {
                    ClientError::Unavailable(reasons)
                });
            }
            tokio::time::sleep(wait).await;
        }
    }

    /// The timeout of one attempt: all remaining time if the request cannot be retried, and otherwise a
    /// fraction, so that a node that hangs leaves time for the others. By default that is 6 s, and a node
    /// reports within 5 s why it cannot serve.
    fn attempt_timeout(&self, remaining: Duration, repetition: Repetition) -> Duration {
        match repetition {
            Repetition::Harmful => remaining,
            Repetition::Harmless if self.addresses.len() == 1 => remaining,
            Repetition::Harmless => remaining.min((self.timeout * 2 / 5).max(ATTEMPT_TIMEOUT_MIN)),
        }
    }

    async fn attempt(&self, address: &Url, request: &Request, time: Duration) -> Attempt {
        let start = Instant::now();
        if let Err(failure) = self.download_ca(address, time).await {
            return self.not_sent(failure);
        }
        let url = address
            .join(&request.path)
            .expect("an origin and an absolute path are a URL");
        let pending_response = self
            .http
            .request(request.method.clone(), url)
            .headers(request.headers.clone())
            .body(request.body.clone())
            .timeout(time.saturating_sub(start.elapsed()))
            .send();
        let response = match pending_response.await {
            Ok(response) => response,
            Err(error) => return self.classify_request_error(address, error).await,
        };
        self.has_response.store(true, Ordering::Relaxed);
        let status = response.status();
        let headers = response.headers();
        let retry_after = headers
            .contains_key(RETRY_AFTER)
            .then(|| outbound::retry_after(headers).unwrap_or(BACKOFF_MIN));
        let location = headers.get(LOCATION).filter(|_| status.is_redirection()).cloned();
        let reason = headers
            .get(REASON_HEADER)
            .map(|code| Reason::from_code(code.as_bytes()));
        let body = match outbound::read_body(response, RESPONSE_BYTES_MAX).await {
            Ok(Some(body)) => body,
            Ok(None) => {
                return Attempt::Unknown(format!("the response is larger than {RESPONSE_BYTES_MAX} bytes"));
            }
            Err(error) => return Attempt::Unknown(outbound::describe(error)),
        };
        let is_unmarked = status.is_client_error() && reason.is_none() && !is_native_error(&body);
        self.set_responder(match is_unmarked {
            true if resembles_node_error(&request.path, &body) => Responder::Ambiguous(status.as_u16()),
            true => Responder::Proxy,
            false => Responder::Node,
        });
        let is_accepted = match request.accept {
            Accept::Served => false,
            Accept::ServedOrRateLimited => status == StatusCode::TOO_MANY_REQUESTS,
            Accept::Any => true,
        };
        if is_accepted || !is_retryable_status(status, retry_after.is_some()) {
            return Attempt::Answered(Response {
                status,
                body,
                location,
                reason,
            });
        }
        let (reason, is_unknown) = match serde_json::from_slice::<ErrorBody>(&body) {
            Ok(body) => (body.error.message, body.error.code == ErrorCode::OutcomeUnknown),
            Err(_) => {
                let reason = error_message(&body);
                let is_unknown = reason.contains(UNKNOWN_OUTCOME)
                    || (request.repetition == Repetition::Harmful && is_gateway_error(status, &body));
                match body.starts_with(b"<") {
                    true => (format!("{status}: {reason}"), is_unknown),
                    false => (reason, is_unknown),
                }
            }
        };
        if is_unknown {
            Attempt::Unknown(reason)
        } else {
            Attempt::NotDone(reason, retry_after)
        }
    }

    async fn classify_request_error(&self, address: &Url, error: reqwest::Error) -> Attempt {
        let was_taken = self.has_response.load(Ordering::Relaxed);
        match self.certificate_rejection(address, &error).await {
            // The request may have been sent on an open connection before the certificate was rejected.
            Some(reason) if was_taken && !error.is_connect() => {
                self.has_response.store(false, Ordering::Relaxed);
                Attempt::Unknown(reason)
            }
            Some(reason) => Attempt::Refused(reason),
            None if error.is_connect() || error.is_builder() => self.not_sent(self.explain(address, error)),
            None => Attempt::Unknown(self.explain(address, error).reason),
        }
    }

    /// A configuration that has worked before is retried, because the node or the proxy may be changing.
    fn not_sent(&self, failure: ConnectFailure) -> Attempt {
        if failure.is_permanent && !self.has_response.load(Ordering::Relaxed) {
            return Attempt::Misconfigured(failure.reason);
        }
        Attempt::NotDone(failure.reason, None)
    }

    /// See [`Connector::download_ca`].
    pub(super) async fn download_ca(&self, address: &Url, time: Duration) -> Result<(), ConnectFailure> {
        let Some(connector) = &self.connector else {
            return Ok(());
        };
        let result = connector.download_ca(address, time).boxed().await;
        result.map_err(|error| connector.explain_download(address, error))
    }

    /// Describes a failed request.
    pub(super) fn explain(&self, address: &Url, error: reqwest::Error) -> ConnectFailure {
        match &self.connector {
            Some(connector) => connector.explain(address, error),
            None => ConnectFailure {
                reason: outbound::describe(error),
                is_permanent: false,
            },
        }
    }

    /// Returns why the node rejected the client certificate, if that caused the error. During a CA rotation, another node may
    /// accept it.
    pub(super) async fn certificate_rejection(
        &self,
        address: &Url,
        error: &reqwest::Error,
    ) -> Option<String> {
        let proxy = self
            .connector
            .as_ref()
            .and_then(|connector| connector.proxy(address));
        tls_diagnosis::explain(address, error, self.tls.as_ref(), proxy).await
    }
}

const ATTEMPT_TIMEOUT_MIN: Duration = Duration::from_secs(1);
pub(super) const BACKOFF_MIN: Duration = Duration::from_millis(50);
pub(super) const BACKOFF_MAX: Duration = Duration::from_secs(1);
/// Enough for a listing of 100,000 secrets.
const RESPONSE_BYTES_MAX: usize = 256 << 20;
/// The text with which the setec API reports that a request may have been executed.
const UNKNOWN_OUTCOME: &str = "outcome is unknown";

/// Whether a response asks for a retry. setec's API has no status but 500 for "temporarily unavailable", so
/// Conclave marks that case with `Retry-After`.
pub(super) fn is_retryable_status(status: StatusCode, has_retry_after: bool) -> bool {
    match status {
        StatusCode::INTERNAL_SERVER_ERROR => has_retry_after,
        StatusCode::TOO_MANY_REQUESTS => true,
        StatusCode::BAD_GATEWAY | StatusCode::SERVICE_UNAVAILABLE | StatusCode::GATEWAY_TIMEOUT => true,
        _ => false,
    }
}

/// Whether a proxy reports that it got no response, which leaves open whether the node executed the request. A node's own
/// errors with these statuses are in Vault's format.
fn is_gateway_error(status: StatusCode, body: &[u8]) -> bool {
    matches!(status, StatusCode::BAD_GATEWAY | StatusCode::GATEWAY_TIMEOUT)
        && !body.starts_with(br#"{"errors":"#)
}

pub(super) fn is_native_error(body: &[u8]) -> bool {
    serde_json::from_slice::<ErrorBody>(body).is_ok()
}

/// Whether an error without a reason code has the format of Vault's API, or the plain text of setec's. Gateways use both
/// too. But old nodes send no reason code, and a proxy may remove it.
fn resembles_node_error(path: &str, body: &[u8]) -> bool {
    body.starts_with(br#"{"errors":"#)
        || (path.starts_with("/api/") && body.first().is_some_and(u8::is_ascii_alphabetic))
}

pub(super) fn origin(address: &Url) -> &str {
    address.as_str().trim_end_matches('/')
}

/// Joins reasons of the form `ORIGIN: REASON`. Nodes that cannot be reached for the same reason are listed together.
pub(super) fn join_reasons(reasons: impl IntoIterator<Item = String>) -> String {
    const UNREACHABLE: &str = ": cannot connect";
    let mut groups: Vec<(String, String)> = Vec::new();
    for mut origin in reasons {
        let cause = origin.split_off(origin.find(UNREACHABLE).unwrap_or(origin.len()));
        match groups
            .iter_mut()
            .find(|(_, other)| !cause.is_empty() && *other == cause)
        {
            Some((origins, _)) => *origins += &format!(", {origin}"),
            None => groups.push((origin, cause)),
        }
    }
    let groups: Vec<String> = groups
        .into_iter()
        .map(|(origins, cause)| origins + &cause)
        .collect();
    groups.join("; ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_retryable_statuses_cause_failover() {
        assert!(is_retryable_status(StatusCode::INTERNAL_SERVER_ERROR, true));
        assert!(!is_retryable_status(StatusCode::INTERNAL_SERVER_ERROR, false));
        assert!(is_retryable_status(StatusCode::SERVICE_UNAVAILABLE, false));
        assert!(!is_retryable_status(StatusCode::NOT_FOUND, true));
        assert!(!is_retryable_status(StatusCode::OK, true));
    }

    #[test]
    fn only_a_proxy_sends_gateway_errors() {
        assert!(is_gateway_error(StatusCode::GATEWAY_TIMEOUT, b"<html>"));
        assert!(is_gateway_error(StatusCode::BAD_GATEWAY, b""));
        assert!(!is_gateway_error(
            StatusCode::BAD_GATEWAY,
            br#"{"errors":["no provider"]}"#
        ));
        assert!(!is_gateway_error(StatusCode::SERVICE_UNAVAILABLE, b"<html>"));
    }
}

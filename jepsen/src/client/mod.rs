//! One call to one node, sent once, and honestly what became of it: of setec's API, of what the audit proves
//! and tells (`events` reads its stream), of Vault's (`tokens`), or of Scaleway's (`keys`).
//!
//! The node's word is believed, for it is what is tested: an error that does not say that the outcome
//! is unknown claims that nothing was done. Everything that ended without an answer is *info* once
//! bytes may have been sent, and *fail* only where no connection came about.

mod events;
mod keys;
mod tokens;

pub use keys::{Keys, ONCE, place};
pub use tokens::Tokens;

use crate::{
    HarnessError,
    history::{Answer, Call, Invocation, Listed, Outcome, Recorder},
};
use base64::{Engine, engine::general_purpose::STANDARD};
use conclave_client::{Client, Settings};
use reqwest::{
    StatusCode,
    header::{CONTENT_TYPE, RETRY_AFTER},
};
use serde::Deserialize;
use serde_json::{Value, json};
use std::{sync::Arc, time::Duration};

/// A caller with a certificate and connections of its own.
pub struct Caller {
    http: reqwest::Client,
    recorder: Arc<Recorder>,
    /// Which of all clients it is.
    position: u64,
    /// How many clients there are: Jepsen's process numbers of one client are these apart.
    clients: u64,
    /// How often it did not learn what became of an operation.
    lives: u64,
    principal: String,
    workload: String,
    apis: Vec<String>,
    credentials: Arc<Credentials>,
}

/// What callers of other APIs are known by.
pub struct Credentials {
    pub tokens: Tokens,
    pub keys: Keys,
}

/// Who calls.
pub struct CallerOptions {
    pub position: u64,
    pub clients: u64,
    pub principal: String,
    pub workload: String,
    /// `https://…` of each node.
    pub apis: Vec<String>,
    /// For calls that are made by them.
    pub credentials: Arc<Credentials>,
    /// How long it waits for an answer.
    pub timeout: Duration,
}

impl Caller {
    /// Makes a caller. Nothing is connected yet.
    ///
    /// # Errors
    /// When its certificate cannot be used.
    pub fn new(
        settings: &Settings,
        recorder: Arc<Recorder>,
        options: CallerOptions,
    ) -> Result<Self, HarnessError> {
        Ok(Self {
            http: http(settings, options.timeout)?,
            recorder,
            position: options.position,
            clients: options.clients,
            lives: 0,
            principal: options.principal,
            workload: options.workload,
            apis: options.apis,
            credentials: options.credentials,
        })
    }

    /// How many nodes there are.
    pub fn nodes(&self) -> usize {
        self.apis.len()
    }

    /// Calls a node, takes it down, and returns what became of it.
    pub async fn call(&mut self, node: usize, secret: Option<&str>, call: Call) -> Outcome {
        let id = self.recorder.invoke(Invocation {
            process: self.position + self.lives * self.clients,
            principal: self.credentials.principal(&call).unwrap_or(&self.principal),
            workload: &self.workload,
            node,
            secret: secret.map(str::to_owned),
            call: call.clone(),
        });
        let (outcome, request_id) = self.send(node, secret, &call).await;
        if matches!(outcome, Outcome::Info { .. }) {
            self.lives += 1;
        }
        self.recorder.complete(id, outcome.clone(), request_id);
        outcome
    }

    async fn send(&self, node: usize, secret: Option<&str>, call: &Call) -> (Outcome, Option<String>) {
        let api = &self.apis[node];
        let Credentials { tokens, keys } = &*self.credentials;
        let to = |method, path: &str| self.http.request(method, format!("{api}{path}"));
        let sending = match call {
            Call::ByKey(call) => keys.request(call, to),
            _ if tokens::is_by_token(call) => tokens.request(secret, call, to),
            Call::Follow { after, for_ms } => self
                .http
                .get(format!("{api}{}", path(call)))
                .header("Last-Event-ID", *after)
                .timeout(Duration::from_millis(*for_ms)),
            _ => self
                .http
                .post(format!("{api}{}", path(call)))
                .header(CONTENT_TYPE, "application/json")
                .header("Sec-X-Tailscale-No-Browsers", "setec")
                .body(body(secret, call).to_string()),
        };
        let response = match sending.send().await {
            Ok(response) => response,
            Err(error) if error.is_connect() => {
                let reason = format!("no connection: {}", chain(&error.without_url()));
                return (Outcome::Fail { reason }, None);
            }
            Err(error) => {
                let reason = chain(&error.without_url());
                return (Outcome::Info { reason }, None);
            }
        };
        let status = response.status();
        let header = |name: &str| {
            let value = response.headers().get(name).and_then(|value| value.to_str().ok());
            value.map(str::to_owned)
        };
        let request_id = header("x-request-id");
        if let (Call::Follow { after, .. }, StatusCode::OK) = (call, status) {
            let answer = events::read(response, *after, request_id.as_deref()).await;
            return (Outcome::Ok { answer }, request_id);
        }
        let asks_to_try_again = response.headers().contains_key(RETRY_AFTER);
        let outcome = match response.bytes().await {
            Ok(body) => match call {
                Call::ByKey(call) => keys::read(call, status, &body),
                _ if tokens::is_by_token(call) => tokens.read(call, status, &body),
                _ => read(call, status, asks_to_try_again, &body),
            },
            Err(error) => Outcome::Info {
                reason: chain(&error.without_url()),
            },
        };
        (outcome, request_id)
    }
}

impl Credentials {
    /// Makes them, and the secrets that go with them, as somebody who may do everything.
    ///
    /// # Errors
    /// When a node refuses it.
    pub async fn first(settings: &Settings) -> Result<Self, HarnessError> {
        let administrator = Client::new(settings);
        let administrator = administrator.map_err(|error| HarnessError::about("the administrator", error))?;
        let http = http(settings, settings.timeout)?;
        let api = settings.addresses.first().map_or("", String::as_str);
        Ok(Self {
            tokens: Tokens::first(&administrator).await?,
            keys: Keys::first(&administrator, &http, api).await?,
        })
    }

    /// Who makes a call, where that is by one of them.
    fn principal(&self, call: &Call) -> Option<&str> {
        match call {
            Call::ByKey(_) => Some(self.keys.principal()),
            _ => self.tokens.principal(call),
        }
    }
}

fn http(settings: &Settings, timeout: Duration) -> Result<reqwest::Client, HarnessError> {
    let tls = settings.tls().map_err(|error| HarnessError(error.to_string()))?;
    reqwest::Client::builder()
        .tls_backend_preconfigured(tls)
        .https_only(true)
        .no_proxy()
        .connect_timeout(CONNECT_TIMEOUT.min(timeout))
        .timeout(timeout)
        // Nothing is sent twice: each operation is one request.
        .retry(reqwest::retry::never())
        .build()
        .map_err(|error| HarnessError::about("HTTP client", error))
}

/// Longer than an election, shorter than most faults: so that clients meet both.
pub const CALL_TIMEOUT: Duration = Duration::from_millis(2_500);
const CONNECT_TIMEOUT: Duration = Duration::from_millis(800);

/// What a node says where a request may have been carried out.
const UNKNOWN_OUTCOME: &str = "outcome is unknown";
/// The reason of an *info* for which there is no excuse: 500 without `Retry-After`.
pub const INTERNAL_ERROR: &str = "internal error";

/// What became of a request of Vault's or Scaleway's API that got none of the answers to it.
fn refused(status: StatusCode, text: &str) -> Outcome {
    let said = format!("{}: {text}", status.as_u16());
    match status {
        StatusCode::SERVICE_UNAVAILABLE if text.contains(UNKNOWN_OUTCOME) => Outcome::Info { reason: said },
        StatusCode::SERVICE_UNAVAILABLE | StatusCode::TOO_MANY_REQUESTS | StatusCode::REQUEST_TIMEOUT => {
            Outcome::Fail { reason: said }
        }
        StatusCode::INTERNAL_SERVER_ERROR => Outcome::Info {
            reason: format!("{INTERNAL_ERROR}: {said}"),
        },
        _ => Outcome::Ok {
            answer: Answer::Foreign {
                text: said.chars().take(200).collect(),
            },
        },
    }
}

fn path(call: &Call) -> &'static str {
    match call {
        Call::Put { .. } => "/api/put",
        Call::CreateVersion { .. } => "/api/create-version",
        Call::Activate { .. } => "/api/activate",
        Call::Get | Call::GetVersion { .. } | Call::Poll { .. } => "/api/get",
        Call::Info => "/api/info",
        Call::DeleteVersion { .. } => "/api/delete-version",
        Call::Delete => "/api/delete",
        Call::List => "/api/list",
        Call::Follow { .. } => "/conclave/v1/audit/stream",
        Call::Checkpoint { .. } => "/conclave/v1/audit/checkpoint",
        // Of other APIs: see `tokens` and `keys`.
        Call::ByKey(_)
        | Call::CheckAndSet { .. }
        | Call::MakeToken { .. }
        | Call::MakeTokenBelow { .. }
        | Call::UseToken { .. }
        | Call::RenewToken { .. }
        | Call::RevokeToken { .. } => "",
    }
}

fn body(secret: Option<&str>, call: &Call) -> Value {
    match call {
        // A stream is asked for without a body; and see `tokens` and `keys`.
        Call::List
        | Call::ByKey(_)
        | Call::Follow { .. }
        | Call::CheckAndSet { .. }
        | Call::MakeToken { .. }
        | Call::MakeTokenBelow { .. }
        | Call::UseToken { .. }
        | Call::RenewToken { .. }
        | Call::RevokeToken { .. } => json!({}),
        Call::Checkpoint { previous_size } => json!({ "previous_size": previous_size }),
        Call::Get | Call::Info | Call::Delete => json!({ "Name": secret }),
        Call::Put { value } => json!({ "Name": secret, "Value": STANDARD.encode(text_of(*value)) }),
        Call::CreateVersion { version, value } => {
            json!({ "Name": secret, "Version": version, "Value": STANDARD.encode(text_of(*value)) })
        }
        Call::Poll { version } => json!({ "Name": secret, "Version": version, "UpdateIfChanged": true }),
        Call::GetVersion { version } | Call::Activate { version } | Call::DeleteVersion { version } => {
            json!({ "Name": secret, "Version": version })
        }
    }
}

/// A value as it is stored. Some are long, so that logs and snapshots grow.
fn text_of(value: u64) -> String {
    let length = match value % 16 {
        0 => 8 << 10,
        1..4 => 512,
        _ => 0,
    };
    format!("{VALUE_PREFIX}{value}{}", ".".repeat(length))
}

/// The number of a value as it was stored; `None`: nobody stored this.
fn number_of(text: &str) -> Option<u64> {
    let number = text
        .strip_prefix(VALUE_PREFIX)?
        .trim_end_matches('.')
        .parse()
        .ok()?;
    (text_of(number) == text).then_some(number)
}

const VALUE_PREFIX: &str = "value ";

fn read(call: &Call, status: StatusCode, asks_to_try_again: bool, body: &[u8]) -> Outcome {
    let text = String::from_utf8_lossy(body);
    let ok = |answer| Outcome::Ok { answer };
    let said = format!("{}: {}", status.as_u16(), text.trim());
    match status {
        StatusCode::OK => match answer(call, body) {
            Some(answer) => ok(answer),
            None => ok(Answer::Foreign {
                text: text.chars().take(200).collect(),
            }),
        },
        StatusCode::NOT_MODIFIED => ok(Answer::NotModified),
        StatusCode::NOT_FOUND => ok(Answer::NotFound),
        StatusCode::PRECONDITION_FAILED => ok(Answer::VersionUsed),
        StatusCode::FORBIDDEN => ok(Answer::Denied),
        StatusCode::BAD_REQUEST if matches!(call, Call::DeleteVersion { .. }) => ok(Answer::ActiveVersion),
        // Our own API says it with another status than setec's.
        StatusCode::INTERNAL_SERVER_ERROR | StatusCode::SERVICE_UNAVAILABLE
            if text.contains(UNKNOWN_OUTCOME) =>
        {
            Outcome::Info { reason: said }
        }
        StatusCode::INTERNAL_SERVER_ERROR if asks_to_try_again => Outcome::Fail { reason: said },
        StatusCode::INTERNAL_SERVER_ERROR => Outcome::Info {
            reason: format!("{INTERNAL_ERROR}: {said}"),
        },
        StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE | StatusCode::REQUEST_TIMEOUT => {
            Outcome::Fail { reason: said }
        }
        // A node that begins anew has no tree for a moment.
        StatusCode::CONFLICT if matches!(call, Call::Checkpoint { .. }) => Outcome::Fail { reason: said },
        _ => ok(Answer::Foreign { text: said }),
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Info {
    name: String,
    versions: Vec<u32>,
    active_version: u32,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Secret {
    value: String,
    version: u32,
}

#[derive(Deserialize)]
struct Checkpoint {
    checkpoint: String,
    size: u64,
    consistency_proof: Option<Vec<String>>,
}

/// What a node's 200 says; `None`: nothing that fits the call.
fn answer(call: &Call, body: &[u8]) -> Option<Answer> {
    Some(match call {
        Call::Put { .. } => Answer::Version {
            version: serde_json::from_slice(body).ok()?,
        },
        Call::CreateVersion { .. } | Call::Activate { .. } | Call::DeleteVersion { .. } | Call::Delete => {
            let nothing: Value = serde_json::from_slice(body).ok()?;
            nothing.is_null().then_some(Answer::Done)?
        }
        Call::Get | Call::GetVersion { .. } | Call::Poll { .. } => {
            let secret: Secret = serde_json::from_slice(body).ok()?;
            let text = String::from_utf8(STANDARD.decode(secret.value).ok()?).ok()?;
            Answer::Value {
                version: secret.version,
                value: number_of(&text)?,
            }
        }
        Call::Info => {
            let info: Info = serde_json::from_slice(body).ok()?;
            Answer::Versions {
                versions: info.versions,
                active: info.active_version,
            }
        }
        Call::List => {
            let listed: Vec<Info> = serde_json::from_slice(body).ok()?;
            let listed = listed.into_iter().map(|info| Listed {
                name: info.name,
                versions: info.versions,
                active: info.active_version,
            });
            Answer::Listing {
                secrets: listed.collect(),
            }
        }
        Call::Checkpoint { .. } => {
            let signed: Checkpoint = serde_json::from_slice(body).ok()?;
            Answer::Checkpoint {
                note: signed.checkpoint,
                size: signed.size,
                consistency_proof: signed.consistency_proof.unwrap_or_default(),
            }
        }
        // They are read elsewhere: see `events`, `tokens` and `keys`.
        Call::Follow { .. }
        | Call::ByKey(_)
        | Call::CheckAndSet { .. }
        | Call::MakeToken { .. }
        | Call::MakeTokenBelow { .. }
        | Call::UseToken { .. }
        | Call::RenewToken { .. }
        | Call::RevokeToken { .. } => return None,
    })
}

/// An error with its causes.
fn chain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut next = error.source();
    while let Some(cause) = next {
        text = format!("{text}: {cause}");
        next = cause.source();
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_known_by_every_byte() {
        for value in 0..40 {
            assert_eq!(number_of(&text_of(value)), Some(value));
        }
        for text in ["", "value ", "value 7..", "value 07", "value 16.", "7", "value x"] {
            assert_eq!(number_of(text), None, "{text}");
        }
    }

    #[test]
    fn only_what_surely_was_not_done_is_a_failure() {
        let is = |status: u16, asks_to_try_again, body: &str| {
            let status = StatusCode::from_u16(status).expect("a status");
            read(
                &Call::Put { value: 7 },
                status,
                asks_to_try_again,
                body.as_bytes(),
            )
        };
        let unknown = is(500, true, "no majority answered in time; the outcome is unknown");
        assert!(matches!(unknown, Outcome::Info { .. }));
        assert!(matches!(is(500, true, "nothing was done"), Outcome::Fail { .. }));
        assert!(matches!(is(503, true, "busy"), Outcome::Fail { .. }));
        let Outcome::Info { reason } = is(500, false, "internal error; the log says more") else {
            panic!("an internal error says nothing about what was done");
        };
        assert!(reason.starts_with(INTERNAL_ERROR));
        let answer = Answer::Version { version: 3 };
        assert_eq!(is(200, false, "3"), Outcome::Ok { answer });
        assert!(matches!(
            is(200, false, "null"),
            Outcome::Ok {
                answer: Answer::Foreign { .. }
            }
        ));
        assert!(matches!(
            is(418, false, ""),
            Outcome::Ok {
                answer: Answer::Foreign { .. }
            }
        ));
    }

    #[test]
    fn a_value_that_nobody_put_is_foreign() {
        let body = |text: &str| json!({ "Value": STANDARD.encode(text), "Version": 2 }).to_string();
        let get = |text: &str| read(&Call::Get, StatusCode::OK, false, body(text).as_bytes());
        let answer = Answer::Value { version: 2, value: 4 };
        assert_eq!(get("value 4"), Outcome::Ok { answer });
        assert!(matches!(
            get("valuf 4"),
            Outcome::Ok {
                answer: Answer::Foreign { .. }
            }
        ));
    }
}

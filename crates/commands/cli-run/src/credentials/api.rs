//! The requests that obtain credentials, and that renew and end their leases.

use crate::CliError;
use conclave_client::{Client, ClientError, KeyedAnswer, KeyedClient, Repetition};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use reqwest::{Method, StatusCode};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::json;
use std::time::Duration;
use zeroize::Zeroizing;

const ENCODE_SET: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'/')
    .remove(b'-')
    .remove(b'_')
    .remove(b'.');

/// Vault's API in one namespace, with one token.
#[derive(Clone)]
pub(super) struct CredentialApi(KeyedClient);

/// The response of a path with credentials.
#[derive(Deserialize)]
pub(super) struct Issued {
    /// Empty for a static role.
    #[serde(default)]
    pub lease_id: String,
    #[serde(default)]
    pub renewable: bool,
    #[serde(default, rename = "lease_duration")]
    pub ttl_s: u64,
    pub data: Fields,
}

#[derive(Deserialize)]
pub(super) struct Fields {
    username: Option<Secret>,
    password: Option<Secret>,
    access_key: Option<Secret>,
    secret_key: Option<Secret>,
    session_token: Option<Secret>,
    /// The time until a static role's next rotation.
    #[serde(default, rename = "ttl")]
    pub rotation_s: u64,
}

pub(super) struct Secret(pub Zeroizing<String>);

/// Why a request about a lease failed.
pub(super) enum LeaseError {
    /// The lease or its token has expired, or was revoked.
    Ended,
    /// The request would fail again.
    Rejected(ClientError),
    /// The cluster or the database is unavailable.
    Temporary(ClientError),
}

impl CredentialApi {
    pub(super) fn new(client: &Client, namespace: Option<&str>) -> Result<Self, CliError> {
        let client = KeyedClient::of_cluster(client);
        let Some(namespace) = namespace else {
            return Ok(Self(client));
        };
        let invalid = || CliError::Usage(format!("{namespace:?} is not the path of a namespace"));
        let client = client.presenting("x-vault-namespace", namespace);
        client.map(Self).ok_or_else(invalid)
    }

    pub(super) async fn issue(&self, path: &str) -> Result<Issued, ClientError> {
        // A slow database must not get a second request for a user, which would have a lease that no one revokes.
        let repetition = match path.rsplit('/').nth(1) {
            Some("static-creds") => Repetition::Harmless,
            _ => Repetition::Harmful,
        };
        let target = target(path);
        let response = self
            .0
            .send_request(Method::GET, &target, Default::default(), repetition)
            .await?;
        response.expect().map_err(|error| match error {
            ClientError::Invalid(reason) if is_temporary(response.status) => {
                ClientError::Unavailable(format!("{path}: {reason}"))
            }
            ClientError::Invalid(reason) => ClientError::Invalid(format!("{path}: {reason}")),
            ClientError::NotFound(reason) => ClientError::NotFound(format!("{path}: {reason}")),
            ClientError::Denied(reason) if !is_invalid_token(&reason) => {
                ClientError::Denied(format!("the token needs `read` on {path}: {reason}"))
            }
            error => error,
        })
    }

    /// Returns the new TTL.
    pub(super) async fn renew(&self, lease_id: &str, ttl: Duration) -> Result<Duration, LeaseError> {
        #[derive(Deserialize)]
        struct Renewal {
            lease_duration: u64,
        }
        let body = json!({"lease_id": lease_id, "increment": ttl.as_secs()});
        let response = self.post("sys/leases/renew", &body).await?;
        let renewal: Renewal = response.read().map_err(LeaseError::Temporary)?;
        Ok(Duration::from_secs(renewal.lease_duration))
    }

    pub(super) async fn look_up(&self, lease_id: &str) -> Result<(), LeaseError> {
        let body = json!({"lease_id": lease_id});
        self.post("sys/leases/lookup", &body).await.map(drop)
    }

    /// Revokes a lease. The `default` policy allows only renewals, so without the permission it is renewed for one second.
    pub(super) async fn end(&self, lease_id: &str, is_renewable: bool) -> Result<(), ClientError> {
        // With the ID in the path, a policy can allow this for one role.
        let path = format!("sys/leases/revoke/{lease_id}");
        let result = match self.post(&path, &json!({})).await {
            Err(LeaseError::Rejected(ClientError::Denied(_))) if is_renewable => {
                self.renew(lease_id, Duration::from_secs(1)).await.map(drop)
            }
            // AWS cannot revoke a session, so its lease is only a record.
            Err(LeaseError::Rejected(ClientError::Denied(_))) => Ok(()),
            result => result.map(drop),
        };
        match result {
            Ok(()) | Err(LeaseError::Ended) => Ok(()),
            Err(LeaseError::Rejected(error) | LeaseError::Temporary(error)) => Err(error),
        }
    }

    async fn post(&self, path: &str, body: &impl Serialize) -> Result<KeyedAnswer, LeaseError> {
        let response = self.0.post(&target(path), body).await;
        let response = response.map_err(LeaseError::Temporary)?;
        if response.status.is_success() {
            return Ok(response);
        }
        let is_gone = |reason: &str| {
            let phrases = ["lease not found", "invalid lease", "lease expired"];
            phrases.iter().any(|phrase| reason.contains(phrase))
        };
        Err(match response.refusal() {
            error if is_temporary(response.status) => LeaseError::Temporary(error),
            ClientError::Denied(reason) if is_invalid_token(&reason) => LeaseError::Ended,
            ClientError::Invalid(reason) if is_gone(&reason) => LeaseError::Ended,
            error => LeaseError::Rejected(error),
        })
    }
}

impl Fields {
    pub(super) fn get(&self, name: &str) -> Option<&Secret> {
        let field = match name {
            "username" => &self.username,
            "password" => &self.password,
            "access_key" => &self.access_key,
            "secret_key" => &self.secret_key,
            "session_token" => &self.session_token,
            _ => &None,
        };
        field.as_ref().filter(|secret| !secret.0.is_empty())
    }
}

impl<'de> Deserialize<'de> for Secret {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer).map(|text| Self(Zeroizing::new(text)))
    }
}

/// Whether a denial by Vault's API means that the token is not valid. The native API has other words for it.
pub(crate) fn is_invalid_token(denial: &str) -> bool {
    denial.ends_with("invalid token")
}

fn target(path: &str) -> String {
    format!("/v1/{}", utf8_percent_encode(path, ENCODE_SET))
}

/// 424 means that the database is down, or that external effects are paused.
fn is_temporary(status: StatusCode) -> bool {
    status.is_server_error() || matches!(status.as_u16(), 409 | 412 | 424 | 429)
}

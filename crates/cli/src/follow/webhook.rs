//! Posts events to an HTTPS endpoint, signed according to [Standard
//! Webhooks](https://www.standardwebhooks.com).
//!
//! Invariant: an event is retried under its own unique ID until it is accepted, and no other event is posted
//! in between.

use crate::{CliError, output::print_stderr};
use base64::{Engine, engine::general_purpose::STANDARD};
use clap::Args;
use conclave_backoff::Backoff;
use conclave_client::Received;
use conclave_files::text;
use conclave_outbound::{self as outbound, ServerTrust, chain, jittered, retry_after};
use conclave_types::credential;
use hmac::{Hmac, Mac};
use jiff::Timestamp;
use reqwest::{Response, StatusCode, Url, header::CONTENT_TYPE};
use sha2::Sha256;
use std::{
    fmt, fs,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    time::Duration,
};
use tokio::time::sleep;
use zeroize::Zeroizing;

/// The webhook options.
#[derive(Args, Debug)]
pub struct WebhookOptions {
    /// Post each event to this HTTPS URL instead of printing it, with a Standard Webhooks signature. An event
    /// is retried until it is accepted, and later events wait for it
    #[arg(long, value_name = "URL", value_parser = parse_address, requires = "webhook_secret")]
    webhook: Option<Url>,
    /// File with the signing secret: whsec_ followed by 24 to 64 bytes in base64
    #[arg(long, value_name = "FILE", requires = "webhook")]
    webhook_secret: Option<PathBuf>,
    /// PEM file of the CA that signs the receiver's certificate. Default: the system's trusted CAs
    #[arg(long, value_name = "FILE", requires = "webhook")]
    webhook_ca: Option<PathBuf>,
}

/// An endpoint that events are posted to.
pub struct Webhook {
    http: reqwest::Client,
    address: Url,
    secret: Secret,
}

/// The signing secret, shared with the receiver.
struct Secret(Zeroizing<Vec<u8>>);

/// The first retry delay. It doubles with each retry.
const BACKOFF_MIN: Duration = Duration::from_millis(100);
const BACKOFF_MAX: Duration = Duration::from_secs(60);
/// The longest `Retry-After` that is honored.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(60 * 60);

impl WebhookOptions {
    /// Creates the webhook client, if a URL is given. `timeout` applies to each attempt.
    pub fn open(&self, timeout: Duration) -> Result<Option<Webhook>, CliError> {
        let Some((address, secret)) = self.webhook.clone().zip(self.webhook_secret.as_deref()) else {
            return Ok(None);
        };
        let trust = ServerTrust::from_file(self.webhook_ca.as_deref());
        let trust = trust.map_err(|fault| CliError::Invalid(fault.to_string()))?;
        let http = outbound::server_client_builder(&address, trust)
            .no_proxy()
            .timeout(timeout)
            .build()
            .map_err(|error| CliError::Other(format!("webhook: {}", chain(&error))))?;
        let secret = Secret::read(secret)?;
        Ok(Some(Webhook {
            http,
            address,
            secret,
        }))
    }
}

impl Webhook {
    /// Posts an event, and retries until the receiver accepts it.
    ///
    /// # Errors
    /// The receiver responds with 410 Gone.
    pub async fn deliver(&self, received: &Received) -> Result<(), CliError> {
        let number = &received.event.id;
        let mut backoff = Backoff::new(BACKOFF_MIN, BACKOFF_MAX);
        loop {
            let (reason, asked_for) = match self.post(received).await {
                Ok(response) if response.status().is_success() => return Ok(()),
                Ok(response) if response.status() == StatusCode::GONE => {
                    let refused = format!("the webhook rejected event {number} permanently (410 Gone)");
                    return Err(CliError::Invalid(refused));
                }
                Ok(response) => (response.status().to_string(), retry_after(response.headers())),
                Err(error) => (outbound::describe(error), None),
            };
            let wait = jittered(backoff.pause()).max(asked_for.unwrap_or_default().min(RETRY_AFTER_MAX));
            let seconds = wait.as_secs_f32();
            print_stderr(&format!(
                "Event {number} was not accepted: {reason}. Retrying in {seconds:.1} s."
            ));
            sleep(wait).await;
        }
    }

    async fn post(&self, received: &Received) -> reqwest::Result<Response> {
        // An event's ID is unique only within its source.
        let id = format!("{}/{}", received.event.source, received.event.id);
        let time_s = Timestamp::now().as_second().to_string();
        let signature = self.secret.sign(&id, &time_s, &received.json);
        let request = self.http.post(self.address.clone());
        request
            .header(CONTENT_TYPE, "application/cloudevents+json")
            .header("webhook-id", id)
            .header("webhook-timestamp", time_s)
            .header("webhook-signature", signature)
            .body(received.json.clone())
            .send()
            .await
    }
}

impl Secret {
    fn read(path: &Path) -> Result<Self, CliError> {
        if let Some(warning) = file_permission_warning(path) {
            print_stderr(&warning);
        }
        let text = text::read(path, 4096).map(Zeroizing::new);
        let text = text.map_err(|fault| CliError::Invalid(fault.to_string()))?;
        Self::parse(credential::trim(&text))
            .ok_or_else(|| invalid_file(path, &"expected whsec_ followed by 24 to 64 bytes in base64"))
    }

    fn parse(text: &str) -> Option<Self> {
        let secret = Zeroizing::new(STANDARD.decode(text.strip_prefix("whsec_")?).ok()?);
        (24..=64).contains(&secret.len()).then_some(Self(secret))
    }

    fn sign(&self, id: &str, time_s: &str, body: &str) -> String {
        let mut mac = Hmac::<Sha256>::new_from_slice(&self.0).expect("HMAC takes keys of any length");
        mac.update(format!("{id}.{time_s}.").as_bytes());
        mac.update(body.as_bytes());
        format!("v1,{}", STANDARD.encode(mac.finalize().into_bytes()))
    }
}

/// Returns a warning if every local user can access the secret's file. For compatibility, this is not an
/// error.
fn file_permission_warning(path: &Path) -> Option<String> {
    let mode = fs::metadata(path).ok()?.mode() & 0o777;
    let file = path.display();
    (mode & 0o006 != 0).then(|| {
        format!(
            "{file}: mode {mode:04o} lets every local user sign events; change it to 0600 and replace the \
             secret"
        )
    })
}

fn parse_address(text: &str) -> Result<Url, String> {
    let address = Url::parse(text).map_err(|error| error.to_string())?;
    if address.scheme() == "https" {
        Ok(address)
    } else {
        Err("the URL must start with https://".to_owned())
    }
}

fn invalid_file(path: &Path, reason: &dyn fmt::Display) -> CliError {
    CliError::Invalid(format!("{}: {reason}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The expected signature was computed with Python's `hmac`.
    #[test]
    fn signature_matches_reference_implementation() {
        let secret = Secret::parse("whsec_dHdlbnR5LWZvdXIgYnl0ZXMgc2VjcmV0").expect("a secret");
        assert_eq!(
            secret.sign("conclave/0f/events/7", "1700000000", r#"{"id":"7"}"#),
            "v1,kawohjJqx/hiQVsuE/IowhoCYWi6V6+1dTbdYdOzhog="
        );
        for wrong in [
            "dHdlbnR5LWZvdXIgYnl0ZXMgc2VjcmV0",
            "whsec_c2hvcnQ=",
            "whsec_?",
            "whsec_",
            "",
        ] {
            assert!(Secret::parse(wrong).is_none(), "{wrong}");
        }
    }

    #[test]
    fn world_readable_secret_causes_a_warning() {
        use std::os::unix::fs::PermissionsExt;
        let file = tempfile::NamedTempFile::new().expect("a file");
        for (mode, is_told) in [(0o600, false), (0o640, false), (0o644, true), (0o602, true)] {
            fs::set_permissions(file.path(), fs::Permissions::from_mode(mode)).expect("a mode");
            assert_eq!(
                file_permission_warning(file.path()).is_some(),
                is_told,
                "{mode:o}"
            );
        }
    }

    #[test]
    fn webhook_requires_https() {
        assert!(parse_address("https://siem.example/conclave?source=prod").is_ok());
        for wrong in ["http://siem.example", "siem.example", "https://"] {
            assert!(parse_address(wrong).is_err(), "{wrong}");
        }
    }
}

//! The `--webhook` options.

use super::{BATCH_BYTES_MAX, BodyFormat, Webhook, headers::HeaderFile, signature::SigningSecret, splunk};
use crate::CliError;
use clap::{ArgGroup, Args, ValueEnum};
use conclave_outbound::{self as outbound, ReloadingCertificate, ServerTrust, chain};
use reqwest::Url;
use std::{path::PathBuf, sync::Arc, time::Duration};

/// The webhook options.
#[derive(Args, Debug)]
#[command(group(ArgGroup::new("webhook_credentials").multiple(true).requires("webhook")))]
pub(crate) struct WebhookOptions {
    /// Post events to this HTTPS URL instead of printing them. A request is retried until it is accepted, and
    /// later events wait for it. Requires --webhook-secret, --webhook-headers or --webhook-client-cert
    #[arg(long, value_name = "URL", value_parser = parse_address, requires = "webhook_credentials")]
    webhook: Option<Url>,
    /// The format of the requests. Default: cloudevents
    #[arg(long, value_name = "FORMAT", value_enum, requires = "webhook")]
    webhook_format: Option<WebhookFormat>,
    /// The most events in one request, up to 10000. Default: 1 for cloudevents, otherwise 1000
    #[arg(long, value_name = "N", requires = "webhook", value_parser = clap::value_parser!(u16).range(1..=10_000))]
    webhook_batch_size: Option<u16>,
    /// File with the secret for Standard Webhooks signatures: whsec_ followed by 24 to 64 bytes in base64
    #[arg(long, value_name = "FILE", group = "webhook_credentials")]
    webhook_secret: Option<PathBuf>,
    /// File with headers to send, one per line, such as "Authorization: Splunk TOKEN". It is read again before
    /// each retry
    #[arg(long, value_name = "FILE", group = "webhook_credentials")]
    webhook_headers: Option<PathBuf>,
    /// PEM file of the client certificate to present to the receiver
    #[arg(
        long,
        value_name = "FILE",
        group = "webhook_credentials",
        requires = "webhook_client_key"
    )]
    webhook_client_cert: Option<PathBuf>,
    /// PEM file of that certificate's private key
    #[arg(long, value_name = "FILE", requires = "webhook_client_cert")]
    webhook_client_key: Option<PathBuf>,
    /// PEM file of the CA that signs the receiver's certificate. Default: the system's trusted CAs
    #[arg(long, value_name = "FILE", requires = "webhook")]
    webhook_ca: Option<PathBuf>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
enum WebhookFormat {
    /// One CloudEvent, or a JSON array of them if the batch size is above 1
    Cloudevents,
    /// Splunk's HTTP Event Collector; the URL ends in /services/collector/event
    SplunkHec,
    /// Elasticsearch's bulk API; the URL ends in /INDEX/_bulk
    ElasticBulk,
}

/// The batch size for Splunk and Elasticsearch.
const BATCH_SIZE_DEFAULT: usize = 1000;

impl WebhookOptions {
    /// Whether a URL is given.
    pub(crate) fn is_set(&self) -> bool {
        self.webhook.is_some()
    }

    /// Creates the webhook client, if a URL is given. `timeout` applies to each request.
    pub(crate) fn open(&self, timeout: Duration) -> Result<Option<Webhook>, CliError> {
        let Some(address) = self.webhook.clone() else {
            return Ok(None);
        };
        let batch_size = self.webhook_batch_size.map(usize::from);
        let format = match self.webhook_format.unwrap_or(WebhookFormat::Cloudevents) {
            WebhookFormat::Cloudevents if batch_size.unwrap_or(1) == 1 => BodyFormat::CloudEvent,
            WebhookFormat::Cloudevents => BodyFormat::CloudEventBatch,
            WebhookFormat::SplunkHec => BodyFormat::SplunkHec {
                channel: splunk::new_channel(),
            },
            WebhookFormat::ElasticBulk => BodyFormat::ElasticBulk,
        };
        let batch_events_max = match format {
            BodyFormat::CloudEvent => 1,
            _ => batch_size.unwrap_or(BATCH_SIZE_DEFAULT),
        };
        Ok(Some(Webhook {
            http: self.http_client(&address, timeout)?,
            address,
            format,
            secret: self
                .webhook_secret
                .as_deref()
                .map(SigningSecret::read)
                .transpose()?,
            headers: self
                .webhook_headers
                .as_deref()
                .map(HeaderFile::read)
                .transpose()?,
            batch_events_max,
            batch_bytes_max: BATCH_BYTES_MAX,
        }))
    }

    fn http_client(&self, address: &Url, timeout: Duration) -> Result<reqwest::Client, CliError> {
        let trust = ServerTrust::from_file(self.webhook_ca.as_deref());
        let mut tls = trust.map_err(|error| CliError::Invalid(error.to_string()))?.tls();
        if let (Some(certificate), Some(key)) = (&self.webhook_client_cert, &self.webhook_client_key) {
            let resolver = ReloadingCertificate::read(certificate, key);
            tls.client_auth_cert_resolver =
                Arc::new(resolver.map_err(|error| CliError::Invalid(error.to_string()))?);
        }
        outbound::server_client_builder_with_tls(address, tls)
            .no_proxy()
            // Only the indexer that got a batch can acknowledge it, and a load balancer finds that one by a cookie.
            .cookie_store(self.webhook_format == Some(WebhookFormat::SplunkHec))
            .timeout(timeout)
            .build()
            .map_err(|error| CliError::Other(format!("webhook: {}", chain(&error))))
    }
}

fn parse_address(text: &str) -> Result<Url, String> {
    let address = Url::parse(text).map_err(|error| error.to_string())?;
    if address.scheme() == "https" {
        Ok(address)
    } else {
        Err("the URL must start with https://".to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Command;

    #[test]
    fn webhook_requires_https() {
        assert!(parse_address("https://siem.example/conclave?source=prod").is_ok());
        for wrong in ["http://siem.example", "siem.example", "https://"] {
            assert!(parse_address(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn no_option_is_ignored() {
        let parses = |line: &str| {
            let line = format!("follow {line}").replace("URL", "--webhook=https://siem.example");
            let command = WebhookOptions::augment_args(Command::new("follow"));
            command.try_get_matches_from(line.split_whitespace()).is_ok()
        };
        for line in [
            "",
            "URL --webhook-secret=s",
            "URL --webhook-headers=h --webhook-secret=s --webhook-format=splunk-hec",
            "URL --webhook-client-cert=c --webhook-client-key=k --webhook-batch-size=10000",
        ] {
            assert!(parses(line), "{line}");
        }
        for line in [
            "URL",
            "--webhook-headers=h",
            "--webhook-secret=s",
            "--webhook-format=elastic-bulk",
            "--webhook-batch-size=2",
            "URL --webhook-client-cert=c",
            "URL --webhook-headers=h --webhook-client-key=k",
            "URL --webhook-headers=h --webhook-batch-size=0",
        ] {
            assert!(!parses(line), "{line}");
        }
    }
}

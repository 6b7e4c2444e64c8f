//! Probes one node step by step, so that a failure names its step. The requests carry no credential and are not audited.

use super::{
    certificate_expiry,
    report::{Check, Finding},
};
use crate::{CliError, connection::now_ms, seal::UnsealProgress};
use conclave_client::Settings;
use conclave_outbound as outbound;
use conclave_proto::messages::{Health, HealthState};
use reqwest::{Response, StatusCode, Url, tls::TlsInfo};
use serde::{Deserialize, de::DeserializeOwned};
use std::time::Duration;
use tokio::{net::lookup_host, time::timeout};

const RESPONSE_BYTES_MAX: usize = 64 << 10;

/// The HTTP client for probes.
pub(super) struct Prober {
    http: reqwest::Client,
    timeout: Duration,
}

/// The result for one address.
pub(super) struct Probe {
    pub address: String,
    pub result: Result<Observation, Finding>,
}

/// What a node tells any caller.
pub(super) struct Observation {
    pub state: HealthState,
    /// When its certificate expires, and whether that is soon.
    pub certificate_expiry: Option<(u64, bool)>,
    /// How far its clock is at least ahead of this host's. Negative if it is behind.
    pub clock_offset_ms: Option<i64>,
    pub seal: Option<UnsealProgress>,
}

impl Probe {
    /// The node's health, if it responded.
    pub(super) fn state(&self) -> Option<HealthState> {
        self.result.as_ref().ok().map(|observation| observation.state)
    }

    pub(super) fn is_ready(&self) -> bool {
        self.state().is_some_and(HealthState::is_ready)
    }
}

impl Prober {
    pub(super) fn new(settings: &Settings) -> Result<Self, CliError> {
        let builder = outbound::node_client_builder(settings.tls()?);
        let http = builder.timeout(settings.timeout).tls_info(true).build();
        Ok(Self {
            http: http.map_err(|error| CliError::Other(outbound::describe(error)))?,
            timeout: settings.timeout,
        })
    }

    pub(super) async fn probe(&self, url: &Url) -> Probe {
        let address = url.as_str().trim_end_matches('/').to_owned();
        let result = match self.resolve(url).await {
            Ok(()) => self.observe(&address).await,
            Err(finding) => Err(finding),
        };
        let result = result.map_err(|finding| finding.at(&address));
        Probe { address, result }
    }

    async fn resolve(&self, url: &Url) -> Result<(), Finding> {
        let Some(name) = url.domain() else { return Ok(()) };
        let reason = match timeout(self.timeout, lookup_host((name, 0))).await {
            Ok(Ok(_)) => return Ok(()),
            Ok(Err(error)) => error.to_string(),
            Err(_) => "the resolver does not respond".to_owned(),
        };
        Err(Finding::fail(
            Check::Dns,
            format!("cannot resolve {name}: {reason}"),
            "Check the spelling of the address, and whether this host needs a VPN or another resolver.",
        ))
    }

    async fn observe(&self, address: &str) -> Result<Observation, Finding> {
        let response = self.get(address, "/conclave/v1/health").await?;
        let tls = response.extensions().get::<TlsInfo>();
        let certificate_expiry = tls
            .and_then(TlsInfo::peer_certificate)
            .and_then(certificate_expiry);
        let status = response.status();
        let Some(health) = parse::<Health>(response).await else {
            return Err(Finding::fail(
                Check::Connection,
                format!("the response ({status}) is not that of a Conclave node"),
                "Use the address of a node's API. A load balancer must pass TLS through.",
            ));
        };
        // Unlike the health check, this route checks the host name.
        let response = self.get(address, "/v1/sys/seal-status").await?;
        if response.status() == StatusCode::MISDIRECTED_REQUEST {
            return Err(Finding::fail(
                Check::Connection,
                "the node does not accept this host name",
                "Add the name to `api.allowed_hosts` on the node.",
            ));
        }
        Ok(Observation {
            state: health.state,
            certificate_expiry,
            seal: parse(response).await,
            clock_offset_ms: self.clock_offset_ms(address).await,
        })
    }

    async fn clock_offset_ms(&self, address: &str) -> Option<i64> {
        #[derive(Deserialize)]
        struct VaultHealth {
            server_time_utc: i64,
        }
        let sent_ms = i64::try_from(now_ms()).ok()?;
        let response = self.get(address, "/v1/sys/health").await.ok()?;
        let received_ms = i64::try_from(now_ms()).ok()?;
        let health: VaultHealth = parse(response).await?;
        Some(least_offset_ms(health.server_time_utc, sent_ms, received_ms))
    }

    async fn get(&self, address: &str, path: &str) -> Result<Response, Finding> {
        let response = self.http.get(format!("{address}{path}")).send().await;
        response.map_err(explain)
    }
}

async fn parse<T: DeserializeOwned>(response: Response) -> Option<T> {
    let body = outbound::read_body(response, RESPONSE_BYTES_MAX).await.ok()??;
    serde_json::from_slice(&body).ok()
}

/// The smallest clock offset that explains a time, in whole seconds, that the node read during a request. A slow network
/// therefore never looks like a wrong clock.
fn least_offset_ms(node_time_s: i64, sent_ms: i64, received_ms: i64) -> i64 {
    let node_ms = node_time_s.saturating_mul(1_000);
    let ahead_ms = node_ms.saturating_sub(received_ms).max(0);
    let behind_ms = node_ms.saturating_add(1_000).saturating_sub(sent_ms).min(0);
    ahead_ms.saturating_add(behind_ms)
}

fn explain(error: reqwest::Error) -> Finding {
    use rustls::{CertificateError as Problem, Error as TlsError};
    let Some(tls_error) = outbound::tls_error(&error) else {
        if error.is_timeout() {
            let advice = "Check firewalls and routes to this port, and whether the node's host is running.";
            return Finding::fail(Check::Connection, "no response within the timeout", advice);
        }
        let causes = outbound::describe(error);
        let cause = causes.rsplit(": ").next().unwrap_or_default();
        let advice = "Start the node, or correct the address. If the node exited, its log says why.";
        return Finding::fail(Check::Connection, cause, advice);
    };
    let TlsError::InvalidCertificate(problem) = &tls_error else {
        return Finding::fail(
            Check::Tls,
            format!("the TLS handshake failed: {tls_error}"),
            "Check that this is the port of the node's API, and not its cluster or metrics port.",
        );
    };
    let advice = match problem {
        Problem::UnknownIssuer | Problem::BadSignature => {
            "Set --ca, CONCLAVE_CA or the context's CA to the CA that signs the nodes' API certificates."
        }
        Problem::NotValidForName | Problem::NotValidForNameContext { .. } => {
            "Use a name that the certificate has, or reissue the certificate with this name."
        }
        Problem::Expired
        | Problem::ExpiredContext { .. }
        | Problem::NotValidYet
        | Problem::NotValidYetContext { .. } => {
            "Check this host's clock. If it is right, renew the node's certificate and reload the node."
        }
        _ => "Reissue the node's API certificate, and reload the node.",
    };
    let message = format!(
        "the node's certificate {}",
        outbound::certificate_problem(problem)
    );
    Finding::fail(Check::Tls, message, advice)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn latency_and_rounding_are_not_a_clock_offset() {
        assert_eq!(least_offset_ms(100, 100_900, 100_950), 0);
        assert_eq!(least_offset_ms(104, 100_000, 109_000), 0);
        assert_eq!(least_offset_ms(160, 100_000, 100_100), 59_900);
        assert_eq!(least_offset_ms(40, 100_000, 100_100), -59_000);
    }
}

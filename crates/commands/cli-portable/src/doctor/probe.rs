//! Probes one node step by step, so that a failure names its step. The requests carry no credential and are not audited.

use super::report::{Check, Finding};
use crate::{
    CliError,
    connection::{ClusterSettings, now_ms},
    seal::UnsealProgress,
};
use conclave_client::connector::{CaDownloadError, Connector, Trust};
use conclave_files::{
    chain_expiry::{ChainExpiry, read_all},
    pem,
};
use conclave_outbound as outbound;
use conclave_proto::messages::{Health, HealthState};
use reqwest::{Response, StatusCode, Url, tls::TlsInfo};
use serde::{Deserialize, de::DeserializeOwned};
use std::time::Duration;
use tokio::{net::lookup_host, time::timeout};

const RESPONSE_BYTES_MAX: usize = 64 << 10;

/// The HTTP client for probes.
pub(super) struct Prober {
    pub connector: Connector,
    http: reqwest::Client,
    trust: Trust,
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
    /// When its certificate, or the trusted CA that signed it, expires.
    pub certificate_expiry: Option<ChainExpiry>,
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
    pub(super) fn new(settings: &ClusterSettings) -> Result<Self, CliError> {
        let connector = settings.connector()?;
        let http = connector.http().timeout(settings.timeout).tls_info(true).build();
        Ok(Self {
            connector,
            http: http.map_err(|error| CliError::Other(outbound::describe(error)))?,
            trust: settings.trust.clone(),
            timeout: settings.timeout,
        })
    }

    pub(super) async fn probe(&self, url: &Url) -> Probe {
        let address = url.as_str().trim_end_matches('/').to_owned();
        let result = match self.resolve(url).await {
            Ok(()) => self.observe(url).await,
            Err(finding) => Err(finding),
        };
        let result = result.map_err(|finding| finding.at(&address));
        Probe { address, result }
    }

    async fn resolve(&self, url: &Url) -> Result<(), Finding> {
        let Some(name) = url.domain().filter(|_| self.connector.proxy(url).is_none()) else {
            return Ok(());
        };
        let reason = match timeout(self.timeout, lookup_host((name, 0))).await {
            Ok(Ok(_)) => return Ok(()),
            Ok(Err(error)) => error.to_string(),
            Err(_) => "the resolver does not respond".to_owned(),
        };
        Err(Finding::fail(
            Check::Dns,
            self.mention_unused_proxy(url, &format!("cannot resolve {name}: {reason}")),
            "Check the spelling of the address, and whether this host needs a VPN or another resolver.",
        ))
    }

    async fn observe(&self, address: &Url) -> Result<Observation, Finding> {
        let download = self.connector.download_ca(address, self.timeout).await;
        download.map_err(|error| match error {
            CaDownloadError::Request(error) => self.explain(address, error),
            CaDownloadError::Response(failure) => Finding::fail(
                Check::Tls,
                failure.reason,
                "An operator prints the address and the fingerprint with `conclave login --print-command`.",
            ),
        })?;
        let response = self.get(address, "/conclave/v1/health").await?;
        let tls = response.extensions().get::<TlsInfo>();
        let certificate_expiry = match tls.and_then(TlsInfo::peer_certificate) {
            Some(certificate) => self.chain_expiry(certificate),
            None => {
                let certificate = timeout(self.timeout, self.connector.server_certificate(address)).await;
                certificate
                    .ok()
                    .flatten()
                    .and_then(|certificate| self.chain_expiry(&certificate))
            }
        };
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

    /// rustls accepts a trusted CA that has expired, but most other clients do not.
    fn chain_expiry(&self, certificate: &[u8]) -> Option<ChainExpiry> {
        let cas = match &self.trust {
            Trust::System => Vec::new(),
            Trust::File(path) => pem::certificates(path).unwrap_or_default(),
            Trust::Fingerprint(ca) => Vec::from_iter(ca.certificate().cloned()),
        };
        ChainExpiry::of(&[certificate.into()], &read_all(&cas))
    }

    async fn clock_offset_ms(&self, address: &Url) -> Option<i64> {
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

    async fn get(&self, address: &Url, path: &str) -> Result<Response, Finding> {
        let url = format!("{}{path}", address.origin().ascii_serialization());
        let response = self.http.get(url).send().await;
        response.map_err(|error| self.explain(address, error))
    }

    fn explain(&self, address: &Url, error: reqwest::Error) -> Finding {
        if let Some(tls_error) = outbound::tls_error(&error) {
            return explain_tls(&tls_error);
        }
        if self.connector.proxy(address).is_some() {
            let advice = "Check the proxy's URL and its log, and whether the node is running.";
            return Finding::fail(
                Check::Connection,
                self.connector.explain(address, error).reason,
                advice,
            );
        }
        if error.is_timeout() {
            let message = self.mention_unused_proxy(address, "no response within the timeout");
            let advice = "Check firewalls and routes to this port, and whether the node's host is running.";
            return Finding::fail(Check::Connection, message, advice);
        }
        let causes = outbound::describe(error);
        let cause = causes.rsplit(": ").next().unwrap_or_default();
        let advice = "Start the node, or correct the address. If the node exited, its log says why.";
        Finding::fail(
            Check::Connection,
            self.mention_unused_proxy(address, cause),
            advice,
        )
    }

    fn mention_unused_proxy(&self, address: &Url, message: &str) -> String {
        match self.connector.unused_proxy_advice(address) {
            Some(advice) => format!("{message} ({advice})"),
            None => message.to_owned(),
        }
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

fn explain_tls(tls_error: &rustls::Error) -> Finding {
    use rustls::{CertificateError as Problem, Error as TlsError};
    let TlsError::InvalidCertificate(problem) = tls_error else {
        return Finding::fail(
            Check::Tls,
            format!("the TLS handshake failed: {tls_error}"),
            "Check that this is the port of the node's API, and not its cluster or metrics port.",
        );
    };
    let advice = match problem {
        _ if outbound::is_unknown_issuer(problem) => {
            "Ask the cluster's operator for the CA of the nodes' API certificates, and pass it with --ca-sha256 or --ca."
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
    let description = outbound::certificate_problem(problem);
    // What follows a semicolon is advice for a node's configuration.
    let description = match outbound::is_unknown_issuer(problem) {
        true => description.split(';').next().unwrap_or_default(),
        false => description.as_str(),
    };
    Finding::fail(
        Check::Tls,
        format!("the node's certificate {description}"),
        advice,
    )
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

//! The CLI's ways to reach the nodes that `Settings` cannot express: the system's CAs, a CA's fingerprint, and a proxy.
//!
//! This module is internal. Its messages name the CLI's options.

use super::{
    ClientError, SettingsError,
    native::ROOT,
    settings::{parse_address, tls_config},
};
use conclave_files::pem;
use conclave_outbound::{self as outbound, HttpsProxy, ProxyVariables, ServerTrust};
use conclave_proto::{
    history::{CHANGE_HEADER, ChangeLabel},
    messages::Authorities,
};
use reqwest::{ClientBuilder, StatusCode, Url, header::HeaderMap};
use rustls::{ClientConfig, Error as TlsError};
use rustls_pki_types::CertificateDer;
use std::{env, fmt, path::PathBuf, sync::Arc, time::Duration};

pub use conclave_outbound::PinnedCa;

/// The variable with which a user decides whether the CLI uses `HTTPS_PROXY`.
pub const USE_PROXY_VARIABLE: &str = "CONCLAVE_USE_PROXY";

/// The parts of a message by which [`is_untrusted`] recognizes it, because [`ClientError`] cannot gain a variant.
const NOT_A_SYSTEM_CA: &str = "cannot be verified with the system's CAs";
const NO_SUCH_CA: &str = "the server has no CA with the fingerprint";
/// Only the operator is a safe source: an attacker can present any certificate.
const ASK_THE_OPERATOR: &str =
    "Ask the cluster's operator for its CA's fingerprint (--ca-sha256) or file (--ca)";
const CA_BUNDLE_BYTES_MAX: usize = 1 << 20;

/// The CAs that may sign the nodes' API certificates.
#[derive(Clone, Debug)]
pub enum Trust {
    /// Those of the system, or of `SSL_CERT_FILE` and `SSL_CERT_DIR`.
    System,
    /// Those in a PEM file.
    File(PathBuf),
    /// One CA. Unless its certificate is known, it is downloaded from a node before the first request.
    Fingerprint(PinnedCa),
}

/// Opens connections to the nodes of one cluster, and explains why that fails.
pub struct Connector {
    pub(super) addresses: Arc<[Url]>,
    pub(super) tls: Arc<ClientConfig>,
    pub(super) trust: Trust,
    route: Route,
    /// Sent with every request to a verified node.
    headers: HeaderMap,
}

/// Why the CA with a fingerprint could not be downloaded.
pub enum CaDownloadError {
    /// The request failed.
    Request(reqwest::Error),
    /// The server responded, but not with that CA.
    Response(ConnectFailure),
}

/// Why a node could not be reached.
pub struct ConnectFailure {
    /// The message, without the node's address.
    pub reason: String,
    /// Whether this host's configuration is the likely cause, so that a retry is useless.
    pub is_permanent: bool,
}

enum Route {
    Direct,
    Proxy(HttpsProxy),
    /// Direct, although a proxy is set.
    UnusedProxy(ProxyVariables),
}

impl Connector {
    /// The arguments correspond to the fields of `Settings`. `uses_proxy` decides whether `HTTPS_PROXY` applies.
    pub fn new(
        addresses: &[String],
        trust: Trust,
        identity: Option<&(PathBuf, PathBuf)>,
        uses_proxy: bool,
    ) -> Result<Self, SettingsError> {
        let verifier = match &trust {
            Trust::System => ServerTrust::system(),
            Trust::File(path) => ServerTrust::from_file(Some(path))?,
            Trust::Fingerprint(ca) => ServerTrust::pinned(ca.clone()),
        };
        let tls = Arc::new(tls_config(verifier, identity)?);
        let addresses = base_urls(addresses)?;
        let variables = ProxyVariables::read()
            .filter(|variables| addresses.iter().any(|address| variables.applies_to(address)));
        let route = match variables {
            None => Route::Direct,
            Some(variables) if uses_proxy => Route::Proxy(variables.parse().map_err(SettingsError)?),
            Some(variables) => Route::UnusedProxy(variables),
        };
        Ok(Self {
            addresses: addresses.into(),
            tls,
            trust,
            route,
            headers: HeaderMap::new(),
        })
    }

    /// Makes all requests through this connector part of one change in history.
    pub fn with_change_label(mut self, label: &ChangeLabel) -> Self {
        let value = label.to_header().parse().expect("a label is printable ASCII");
        self.headers.insert(CHANGE_HEADER, value);
        self
    }

    /// The nodes' base URLs.
    pub fn addresses(&self) -> &[Url] {
        &self.addresses
    }

    /// The TLS configuration. With a fingerprint, it accepts no server until [`Self::download_ca`] has succeeded.
    pub fn tls(&self) -> ClientConfig {
        ClientConfig::clone(&self.tls)
    }

    /// An HTTP client with that configuration and the proxy.
    pub fn http(&self) -> ClientBuilder {
        self.http_with(self.tls()).default_headers(self.headers.clone())
    }

    /// The proxy through which this address is reached.
    pub fn proxy(&self, address: &Url) -> Option<&HttpsProxy> {
        match &self.route {
            Route::Proxy(proxy) if proxy.applies_to(address) => Some(proxy),
            _ => None,
        }
    }

    /// The advice for a failed connection, if a proxy is set for this address but is not used.
    pub fn unused_proxy_advice(&self, address: &Url) -> Option<String> {
        match &self.route {
            Route::UnusedProxy(variables) if variables.applies_to(address) => Some(format!(
                "{} is set but was not used; to use it, set {USE_PROXY_VARIABLE}=true",
                variables.name()
            )),
            _ => None,
        }
    }

    /// Obtains the certificate of a CA that is known only by its fingerprint, from the server's chain or from the node's CA
    /// bundle. The server cannot be verified yet, so this uses a separate connection that carries no credential.
    pub async fn download_ca(&self, address: &Url, timeout: Duration) -> Result<(), CaDownloadError> {
        let ca = match &self.trust {
            Trust::Fingerprint(ca) if ca.certificate().is_none() => ca,
            _ => return Ok(()),
        };
        let download = async {
            let http = self.http_with(ServerTrust::searching_for(ca.clone()).tls());
            let url = address.join(&format!("{ROOT}/join"));
            let url = url.expect("an origin and an absolute path are a URL");
            let response = http.build()?.get(url).timeout(timeout).send().await?;
            let status = response.status();
            let body = outbound::read_body(response, CA_BUNDLE_BYTES_MAX).await?;
            let response = body.and_then(|body| serde_json::from_slice::<Authorities>(&body).ok());
            let bundle = response.and_then(|response| response.authorities);
            ca.find_in(&pem::parse_certificates(&bundle.unwrap_or_default()).unwrap_or_default());
            Ok::<_, reqwest::Error>(status)
        };
        let result = download.await;
        if ca.certificate().is_some() {
            return Ok(());
        }
        let status = result.map_err(CaDownloadError::Request)?;
        let reason = match status {
            StatusCode::OK => format!(
                "{NO_SUCH_CA} {ca}, so it belongs to another cluster or the connection is intercepted; no credential was \
                 sent. Check the fingerprint with the cluster's operator. If an external CA signs the API certificate, \
                 pass its file with --ca"
            ),
            StatusCode::MISDIRECTED_REQUEST => {
                "the node does not accept this host name (`api.allowed_hosts`)".to_owned()
            }
            status => format!("the request for the CA's certificate returned {status}"),
        };
        Err(CaDownloadError::Response(ConnectFailure {
            reason,
            is_permanent: status == StatusCode::OK,
        }))
    }

    /// Connects to a node without sending a request, and returns its verified certificate. The HTTP client does not report
    /// that for a tunnel.
    pub async fn server_certificate(&self, address: &Url) -> Option<CertificateDer<'static>> {
        let stream = super::tls_diagnosis::connect(address, self.tls.clone(), self.proxy(address));
        let stream = stream.await.ok()?;
        stream.get_ref().1.peer_certificates()?.first().cloned()
    }

    /// Describes a failed request, with the proxy that it used or could have used.
    pub fn explain(&self, address: &Url, error: reqwest::Error) -> ConnectFailure {
        let proxy = self.proxy(address);
        let through = proxy.map(|proxy| format!(" through {proxy}")).unwrap_or_default();
        if !error.is_connect() {
            let advice = self.unused_proxy_advice(address).filter(|_| error.is_timeout());
            let note = proxy.map(|proxy| format!("through {proxy}")).or(advice);
            return ConnectFailure {
                reason: with_note(outbound::describe(error), note),
                is_permanent: false,
            };
        }
        let ConnectFailure { reason, is_permanent } = self.cause(address, error);
        ConnectFailure {
            reason: format!("cannot connect{through}: {reason}"),
            is_permanent,
        }
    }

    /// Like [`Self::explain`], for [`Self::download_ca`].
    pub(super) fn explain_download(&self, address: &Url, error: CaDownloadError) -> ConnectFailure {
        match error {
            CaDownloadError::Request(error) => self.explain(address, error),
            CaDownloadError::Response(failure) => {
                let through = self.proxy(address).map(|proxy| format!(" through {proxy}"));
                ConnectFailure {
                    reason: format!(
                        "cannot connect{}: {}",
                        through.unwrap_or_default(),
                        failure.reason
                    ),
                    ..failure
                }
            }
        }
    }

    /// Why no connection was established.
    fn cause(&self, address: &Url, error: reqwest::Error) -> ConnectFailure {
        if let Some(TlsError::InvalidCertificate(problem)) = outbound::tls_error(&error) {
            let description = outbound::certificate_problem(&problem);
            let is_untrusted = outbound::is_unknown_issuer(&problem);
            let description = match &self.trust {
                _ if !is_untrusted => description,
                Trust::System if outbound::lacks_system_cas(&problem) => format!(
                    "{NOT_A_SYSTEM_CA}{}, because none were found (package ca-certificates). {ASK_THE_OPERATOR}",
                    system_ca_variables()
                ),
                Trust::System => format!("{NOT_A_SYSTEM_CA}{}. {ASK_THE_OPERATOR}", system_ca_variables()),
                trust => format!("{description} ({trust}). {ASK_THE_OPERATOR}"),
            };
            return ConnectFailure {
                reason: format!("the server's certificate {description}"),
                is_permanent: is_untrusted && !matches!(self.trust, Trust::File(_)),
            };
        }
        // The HTTP client does not export the type of a tunnel's errors.
        let description = outbound::describe(error);
        let (reason, is_permanent) = match description.trim_start_matches("cannot connect: ") {
            // Retrying a wrong password could lock the account.
            "tunnel error: proxy authorization required" => (
                "it requires a valid user name and password in its URL (407)",
                true,
            ),
            // Some proxies report a wrong password this way.
            "tunnel error: unsuccessful" => (
                "it denied the tunnel or cannot reach the node; check its password, and that it allows CONNECT to this \
                 port. To bypass it, add the node to NO_PROXY",
                false,
            ),
            reason => (reason, false),
        };
        ConnectFailure {
            reason: with_note(reason.to_owned(), self.unused_proxy_advice(address)),
            is_permanent,
        }
    }

    fn http_with(&self, tls: ClientConfig) -> ClientBuilder {
        match &self.route {
            Route::Proxy(proxy) => proxy.node_client_builder(tls),
            Route::Direct | Route::UnusedProxy(_) => outbound::node_client_builder(tls),
        }
    }
}

impl fmt::Display for Trust {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::System => write!(formatter, "the system's CAs{}", system_ca_variables()),
            Self::File(path) => write!(formatter, "CA {}", path.display()),
            Self::Fingerprint(ca) => write!(formatter, "CA with the fingerprint {ca}"),
        }
    }
}

/// Whether a request failed because the system's CAs do not cover a server, or a server has no CA with the fingerprint.
pub fn is_untrusted(error: &ClientError) -> bool {
    matches!(error, ClientError::Unavailable(reason) if reason.contains(NOT_A_SYSTEM_CA) || reason.contains(NO_SUCH_CA))
}

/// Parses the addresses of nodes. At least one is required.
pub fn base_urls(addresses: &[String]) -> Result<Vec<Url>, SettingsError> {
    if addresses.is_empty() {
        return Err(SettingsError("no node address is configured".into()));
    }
    addresses.iter().map(|address| parse_address(address)).collect()
}

fn with_note(text: String, note: Option<String>) -> String {
    match note {
        Some(note) => format!("{text} ({note})"),
        None => text,
    }
}

/// The variables that replace the system's CAs, in parentheses. Empty if none is set.
fn system_ca_variables() -> String {
    let assignment = |name: &str| Some(format!("{name}={}", env::var_os(name)?.display()));
    let assignments = ["SSL_CERT_FILE", "SSL_CERT_DIR"].into_iter();
    let assignments: Vec<String> = assignments.filter_map(assignment).collect();
    with_note(
        String::new(),
        Some(assignments.join(", ")).filter(|text| !text.is_empty()),
    )
}

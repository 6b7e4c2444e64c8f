//! The HTTP client for every connection that Conclave opens: to its own API, identity providers, import
//! sources and webhooks. Raft has its own transport.
//!
//! No client follows redirects, because a redirect would take credentials to an address that was not
//! configured.
//!
//! | module | purpose |
//! |---|---|
//! | `trust` | which server certificates are accepted |
//! | `pinned_ca` | a CA that is known by its fingerprint |
//! | `proxy` | the forward proxy through which the CLI may reach the nodes |
//! | `client_certificate` | a client certificate that is reloaded when its files change |
//! | `errors` | error messages that include the cause |
//! | `retry` | jitter for pauses, and the `Retry-After` header |
//!
//! May depend on `conclave-files` and `conclave-types`.
//!
//! The supported API is `conclave-client` plus the items already released; everything else is internal.

mod client_certificate;
mod errors;
mod pinned_ca;
mod proxy;
mod retry;
mod trust;

pub use client_certificate::{ClientCertificateError, ReloadingCertificate};
pub use errors::{
    certificate_problem, chain, describe, format_time, is_unknown_issuer, lacks_system_cas, tls_error,
};
pub use pinned_ca::PinnedCa;
pub use proxy::{HttpsProxy, ProxyVariables};
pub use retry::{jittered, retry_after};
pub use trust::ServerTrust;

use reqwest::{ClientBuilder, Response, Url, redirect::Policy};
use rustls::ClientConfig;
use std::{net::IpAddr, time::Duration};
use zeroize::Zeroizing;

/// Short, because the client has other nodes to try.
const NODE_CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Includes name resolution, a proxy and the TLS handshake.
const SERVER_CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// A client for the nodes of a Conclave cluster: HTTPS only, and never through a proxy.
pub fn node_client_builder(tls: ClientConfig) -> ClientBuilder {
    builder(tls, NODE_CONNECT_TIMEOUT).https_only(true).no_proxy()
}

/// A client for another server. It uses the environment's proxy (`HTTPS_PROXY`, `HTTP_PROXY`, `NO_PROXY`) unless the
/// address is a loopback address.
pub fn server_client_builder(address: &Url, trust: ServerTrust) -> ClientBuilder {
    server_client_builder_with_tls(address, trust.tls())
}

/// Like [`server_client_builder`], for a TLS configuration that may have a client certificate.
pub fn server_client_builder_with_tls(address: &Url, tls: ClientConfig) -> ClientBuilder {
    let http = builder(tls, SERVER_CONNECT_TIMEOUT).https_only(address.scheme() == "https");
    if is_loopback(address) {
        http.no_proxy()
    } else {
        http
    }
}

fn builder(tls: ClientConfig, connect_timeout: Duration) -> ClientBuilder {
    reqwest::Client::builder()
        .tls_backend_preconfigured(tls)
        .redirect(Policy::none())
        .connect_timeout(connect_timeout)
        .user_agent(concat!("conclave/", env!("CARGO_PKG_VERSION")))
}

/// Whether a URL names `localhost` or a loopback address.
pub fn is_loopback(url: &Url) -> bool {
    let host = url.host_str().unwrap_or_default();
    let address: Option<IpAddr> = host.trim_matches(['[', ']']).parse().ok();
    host == "localhost" || address.is_some_and(|address| address.is_loopback())
}

/// Reads a response body into memory that is wiped. Returns `None` if the body exceeds the limit.
pub async fn read_body(
    mut response: Response,
    limit_bytes: usize,
) -> reqwest::Result<Option<Zeroizing<Vec<u8>>>> {
    let mut body = Zeroizing::new(Vec::new());
    while let Some(chunk) = response.chunk().await? {
        if body.len() + chunk.len() > limit_bytes {
            return Ok(None);
        }
        body.extend_from_slice(&chunk);
    }
    Ok(Some(body))
}

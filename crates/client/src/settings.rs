//! The client's configuration: node addresses, the CA of their API certificates, and the client certificate.

use conclave_files::FileError;
use conclave_outbound::{ReloadingCertificate, ServerTrust, is_loopback};
use rustls::ClientConfig;
use std::{path::PathBuf, sync::Arc, time::Duration};

/// The configuration of a [`Client`](super::Client).
#[derive(Clone, Debug)]
pub struct Settings {
    /// The nodes, each as `https://host:port` or `host:port`. At least one is required; list all for
    /// failover.
    pub addresses: Vec<String>,
    /// PEM file of the CA that signs the nodes' API certificates.
    pub authority: PathBuf,
    /// PEM files of the client certificate chain and its private key, which may be the same file. They are
    /// reloaded for new connections when they change. `None`: connect without a certificate.
    pub identity: Option<(PathBuf, PathBuf)>,
    /// The time limit of one request, including failover and retries.
    pub timeout: Duration,
}

/// Why the settings cannot be used. The message names the file or address.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct SettingsError(pub String);

impl Settings {
    /// 15 seconds, which outlasts a leader election.
    pub const DEFAULT_TIMEOUT: Duration = Duration::from_secs(15);

    /// Builds the rustls configuration, for use with another HTTP client.
    ///
    /// # Errors
    /// A PEM file cannot be read or used.
    pub fn tls(&self) -> Result<ClientConfig, SettingsError> {
        let trust = ServerTrust::from_file(Some(&self.authority))?;
        tls_config(trust, self.identity.as_ref())
    }

    /// The addresses as base URLs.
    pub fn base_urls(&self) -> Result<Vec<reqwest::Url>, SettingsError> {
        super::connector::base_urls(&self.addresses)
    }
}

impl From<FileError> for SettingsError {
    fn from(error: FileError) -> Self {
        Self(error.to_string())
    }
}

pub(super) fn tls_config(
    trust: ServerTrust,
    identity: Option<&(PathBuf, PathBuf)>,
) -> Result<ClientConfig, SettingsError> {
    let mut config = trust.tls();
    if let Some((certificate, key)) = identity {
        let resolver = ReloadingCertificate::read(certificate, key);
        let resolver = resolver.map_err(|error| SettingsError(error.to_string()))?;
        config.client_auth_cert_resolver = Arc::new(resolver);
    }
    Ok(config)
}

pub(super) fn parse_address(address: &str) -> Result<reqwest::Url, SettingsError> {
    parse(address, &["https"])
}

/// Parses the address of an import source. Plain HTTP requires a loopback address or `allow_http`.
pub(super) fn parse_server(address: &str, allow_http: bool) -> Result<reqwest::Url, SettingsError> {
    let url = parse(address, &["https", "http"])?;
    if url.scheme() == "https" || is_loopback(&url) || allow_http {
        return Ok(url);
    }
    let reason = "plain HTTP exposes the secrets to the network: use https, or pass --allow-http";
    Err(SettingsError(format!("address {address:?}: {reason}")))
}

fn parse(address: &str, schemes: &[&str]) -> Result<reqwest::Url, SettingsError> {
    let address = address.trim().trim_end_matches('/');
    let full_address = if address.contains("://") {
        address.to_owned()
    } else {
        format!("https://{address}")
    };
    let refuse = |reason: &str| SettingsError(format!("address {address:?}: {reason}"));
    let url = reqwest::Url::parse(&full_address).map_err(|error| refuse(&error.to_string()))?;
    if !schemes.contains(&url.scheme()) {
        return Err(refuse(&format!("the scheme must be {}", schemes.join(" or "))));
    }
    if url.host_str().is_none() {
        return Err(refuse("no host"));
    }
    if url.path() != "/" || url.query().is_some() || url.fragment().is_some() || !url.username().is_empty() {
        return Err(refuse(&format!(
            "expected {}://host:port, without a path, query or user name",
            schemes[0]
        )));
    }
    Ok(url)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_https_origins() {
        for good in [
            "127.0.0.1:8200",
            "https://node.example:8200/",
            " https://[::1]:1 ",
        ] {
            assert_eq!(parse_address(good).expect(good).scheme(), "https");
        }
        for bad in [
            "",
            "http://a:1",
            "https://a/path",
            "https://user@a:1",
            "https://a?x",
            "ftp://a",
        ] {
            assert!(parse_address(bad).is_err(), "{bad} was accepted");
        }
    }

    #[test]
    fn a_missing_ca_is_reported() {
        let settings = Settings {
            addresses: vec!["a:1".into()],
            authority: "/nowhere/ca.pem".into(),
            identity: None,
            timeout: Settings::DEFAULT_TIMEOUT,
        };
        let error = settings.tls().expect_err("there is no such file");
        assert!(error.0.contains("/nowhere/ca.pem"), "{error}");
    }
}

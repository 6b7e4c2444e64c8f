//! Where the nodes are and who we are: addresses, the CA that signs the nodes' API certificates,
//! and our own certificate.

use super::own_certificate::OwnCertificate;
use conclave_files::FileFault;
use conclave_outbound::{ServerTrust, is_loopback};
use rustls::ClientConfig;
use std::{path::PathBuf, sync::Arc, time::Duration};

/// What a [`super::Client`] is made from.
#[derive(Clone, Debug)]
pub struct Settings {
    /// `https://host:port` of each known node, at least one. `https://` may be left out.
    pub addresses: Vec<String>,
    /// PEM file of the CA that signs the nodes' API certificates.
    pub authority: PathBuf,
    /// PEM files of our certificate chain and its key; without them the caller has no certificate.
    pub identity: Option<(PathBuf, PathBuf)>,
    /// How long a request may take over all nodes and repetitions.
    pub timeout: Duration,
}

/// Why settings cannot be used. The message names the file or address.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct SettingsError(pub String);

impl Settings {
    /// Over all nodes and repetitions: longer than an election, shorter than a user's patience.
    pub const DEFAULT_TIMEOUT: Duration = Duration::from_secs(15);

    /// TLS's side of the settings.
    pub fn tls(&self) -> Result<ClientConfig, SettingsError> {
        let mut config = ServerTrust::from_file(Some(&self.authority))?.tls();
        if let Some((certificate, key)) = &self.identity {
            config.client_auth_cert_resolver = Arc::new(OwnCertificate::read(certificate, key)?);
        }
        Ok(config)
    }

    /// The addresses as base URLs.
    pub fn base_urls(&self) -> Result<Vec<reqwest::Url>, SettingsError> {
        if self.addresses.is_empty() {
            return Err(SettingsError("no node's address is given".into()));
        }
        self.addresses
            .iter()
            .map(|address| parse_address(address))
            .collect()
    }
}

impl From<FileFault> for SettingsError {
    fn from(fault: FileFault) -> Self {
        Self(fault.to_string())
    }
}

pub(super) fn parse_address(address: &str) -> Result<reqwest::Url, SettingsError> {
    parse(address, &["https"])
}

/// The address of another server than ours. Without TLS that has to be on this machine, unless somebody asks for it.
pub(super) fn parse_server(address: &str, allow_http: bool) -> Result<reqwest::Url, SettingsError> {
    let url = parse(address, &["https", "http"])?;
    if url.scheme() == "https" || is_loopback(&url) || allow_http {
        return Ok(url);
    }
    let reason = "without TLS everybody on the way reads its secrets: use https, or --allow-http";
    Err(SettingsError(format!("address {address:?}: {reason}")))
}

fn parse(address: &str, schemes: &[&str]) -> Result<reqwest::Url, SettingsError> {
    let address = address.trim().trim_end_matches('/');
    let spelled = if address.contains("://") {
        address.to_owned()
    } else {
        format!("https://{address}")
    };
    let refuse = |reason: &str| SettingsError(format!("address {address:?}: {reason}"));
    let url = reqwest::Url::parse(&spelled).map_err(|error| refuse(&error.to_string()))?;
    if !schemes.contains(&url.scheme()) {
        return Err(refuse(&format!("only {} is spoken", schemes.join(" or "))));
    }
    if url.host_str().is_none() {
        return Err(refuse("no host"));
    }
    if url.path() != "/" || url.query().is_some() || url.fragment().is_some() || !url.username().is_empty() {
        return Err(refuse(&format!("only {}://host:port is understood", schemes[0])));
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
    fn a_missing_authority_is_named() {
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

//! What a command needs to reach one cluster, and whether it uses `HTTPS_PROXY`.
//!
//! Hosts that have a CA file often set `HTTPS_PROXY` for other programs and reach the nodes directly. A proxy would cut them
//! off or change their address, on which tailnet identities and address-bound tokens depend. So with a CA file the full CLI
//! uses the proxy only on request.

use crate::CliError;
use conclave_client::{
    Client, Settings,
    connector::{self, Connector, Trust, USE_PROXY_VARIABLE},
};
use conclave_proto::history::ChangeLabel;
use reqwest::Url;
use std::{
    env,
    path::PathBuf,
    sync::{
        OnceLock,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

static IS_PROXY_DEFAULT: AtomicBool = AtomicBool::new(false);
static CHANGE_LABEL: OnceLock<ChangeLabel> = OnceLock::new();

/// Like the client's `Settings`, with more ways to trust the nodes.
#[derive(Clone, Debug)]
pub struct ClusterSettings {
    pub addresses: Vec<String>,
    pub trust: Trust,
    /// The files of the client certificate and its key.
    pub identity: Option<(PathBuf, PathBuf)>,
    pub timeout: Duration,
}

impl ClusterSettings {
    /// Settings without a client certificate.
    pub fn new(addresses: Vec<String>, trust: Trust, timeout: Duration) -> Self {
        Self {
            addresses,
            trust,
            identity: None,
            timeout,
        }
    }

    /// The addresses as base URLs.
    pub fn base_urls(&self) -> Result<Vec<Url>, CliError> {
        Ok(connector::base_urls(&self.addresses)?)
    }

    /// Creates a client without a token.
    pub fn client(&self) -> Result<Client, CliError> {
        Ok(Client::with_connector(self.connector()?, self.timeout)?)
    }

    /// For a command that has its own HTTP client.
    pub fn connector(&self) -> Result<Connector, CliError> {
        self.connector_with(self.has_ca_file())
    }

    /// Creates a client that takes the same route as one that has, or has not, a CA file.
    pub(crate) fn client_routed_as(&self, has_ca_file: bool) -> Result<Client, CliError> {
        let connector = self.connector_with(has_ca_file)?;
        Ok(Client::with_connector(connector, self.timeout)?)
    }

    pub(crate) fn has_ca_file(&self) -> bool {
        matches!(self.trust, Trust::File(_))
    }

    fn connector_with(&self, has_ca_file: bool) -> Result<Connector, CliError> {
        let (trust, identity) = (self.trust.clone(), self.identity.as_ref());
        let uses_proxy = uses_proxy(has_ca_file)?;
        let connector = Connector::new(&self.addresses, trust, identity, uses_proxy)?;
        Ok(match CHANGE_LABEL.get() {
            Some(label) => connector.with_change_label(label),
            None => connector,
        })
    }
}

impl From<Settings> for ClusterSettings {
    fn from(settings: Settings) -> Self {
        Self {
            addresses: settings.addresses,
            trust: Trust::File(settings.authority),
            identity: settings.identity,
            timeout: settings.timeout,
        }
    }
}

/// Makes this process use `HTTPS_PROXY` also with a CA file, unless the user turns that off.
pub fn use_proxy_by_default() {
    IS_PROXY_DEFAULT.store(true, Ordering::Relaxed);
}

/// Makes all that this process changes in a cluster one change with this title. Only the first call takes effect.
pub fn label_changes(title: &str) {
    CHANGE_LABEL.get_or_init(|| ChangeLabel::new(title));
}

fn uses_proxy(has_ca_file: bool) -> Result<bool, CliError> {
    let value = env::var_os(USE_PROXY_VARIABLE).unwrap_or_default();
    match value.to_string_lossy().trim().to_ascii_lowercase().as_str() {
        "" => Ok(!has_ca_file || IS_PROXY_DEFAULT.load(Ordering::Relaxed)),
        "true" | "1" => Ok(true),
        "false" | "0" => Ok(false),
        // The value is not quoted, because it may be a proxy's URL with a password.
        _ => Err(CliError::Usage(format!(
            "{USE_PROXY_VARIABLE} must be true or false; the proxy's URL belongs in HTTPS_PROXY"
        ))),
    }
}

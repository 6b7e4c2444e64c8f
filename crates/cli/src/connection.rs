//! The connection options that all client commands share.

use super::{
    CliError,
    join::{self, DeviceDirectory},
};
use clap::Args;
use conclave_client::{Client, ClientError, Settings};
use conclave_files::pem;
use conclave_identity::ClientCertificate;
use conclave_proto::messages::access_denied_message;
use std::{path::PathBuf, time::Duration};

const NO_ADDRESS: &str = "no address is given: set CONCLAVE_ADDRESSES or --addresses (for a dev cluster: eval \"$(conclave dev \
     env)\"), or enroll this host with `conclave join`";
const NO_CA: &str =
    "no CA is given: set CONCLAVE_CA or --ca to the PEM file that signs the nodes' API certificates";
/// The whole response of setec's API to a caller who lacks a permission.
const SETEC_DENIAL: &str = "access denied";

/// The cluster's addresses and the caller's credentials. An enrolled device needs none of these options.
#[derive(Args, Debug, Clone)]
#[command(next_help_heading = "Connection")]
pub struct Connection {
    /// The nodes' API addresses (https://host:port), separated by commas. If one is unavailable, the next is
    /// tried
    #[arg(long, env = "CONCLAVE_ADDRESSES", value_delimiter = ',', value_name = "URL,…")]
    addresses: Vec<String>,
    /// PEM file of the CA that signs the nodes' API certificates
    #[arg(long, env = "CONCLAVE_CA", value_name = "FILE")]
    ca: Option<PathBuf>,
    /// PEM file of the client certificate. Not needed on a tailnet or in a development cluster
    #[arg(
        long,
        env = "CONCLAVE_CLIENT_CERT",
        value_name = "FILE",
        requires = "client_key"
    )]
    client_cert: Option<PathBuf>,
    /// PEM file of the client certificate's private key
    #[arg(
        long,
        env = "CONCLAVE_CLIENT_KEY",
        value_name = "FILE",
        requires = "client_cert"
    )]
    client_key: Option<PathBuf>,
    /// The directory in which `conclave join` stored this device's credentials. Ignored if --ca is set
    #[arg(long, env = "CONCLAVE_DEVICE_DIR", value_name = "DIR")]
    device_dir: Option<PathBuf>,
    /// Timeout for a request in seconds, including retries on other nodes
    #[arg(long, env = "CONCLAVE_TIMEOUT_S", value_name = "SECONDS", default_value_t = Settings::DEFAULT_TIMEOUT.as_secs(),
          value_parser = clap::value_parser!(u64).range(1..=86_400))]
    timeout_s: u64,
}

impl Connection {
    /// Creates the client.
    pub fn client(&self) -> Result<Client, CliError> {
        Ok(Client::new(&self.settings()?)?)
    }

    /// Builds the client's settings. On an enrolled device, its directory supplies what the options omit. It
    /// is not used if a CA is given, because the caller may mean another cluster.
    pub fn settings(&self) -> Result<Settings, CliError> {
        let given = self.addresses.iter().filter(|text| !text.trim().is_empty());
        let given: Vec<String> = given.cloned().collect();
        let identity = self.client_cert.clone().zip(self.client_key.clone());
        let Some(authority) = self.ca.clone() else {
            return self.device_settings(given, identity);
        };
        if given.is_empty() {
            return Err(CliError::Usage(NO_ADDRESS.into()));
        }
        Ok(Settings {
            addresses: given,
            authority,
            identity,
            timeout: self.timeout(),
        })
    }

    fn device_settings(
        &self,
        addresses: Vec<String>,
        identity: Option<(PathBuf, PathBuf)>,
    ) -> Result<Settings, CliError> {
        let folder = DeviceDirectory::locate(self.device_dir.as_deref());
        let joined = folder
            .as_ref()
            .map(DeviceDirectory::read_enrollment)
            .transpose()?
            .flatten();
        let (Some(folder), Some((joined, certificate))) = (folder, joined) else {
            let missing = if addresses.is_empty() { NO_ADDRESS } else { NO_CA };
            return Err(CliError::Usage(missing.into()));
        };
        let mut settings = folder.settings(&joined, self.timeout());
        if !addresses.is_empty() {
            settings.addresses = addresses;
        }
        if identity.is_some() {
            settings.identity = identity;
        } else {
            certificate.expect_valid()?;
            join::use_device_certificate(&folder);
        }
        Ok(settings)
    }

    /// Adds the caller, the action and the secret to a denial from setec's API, which names none of them. Other
    /// errors are unchanged.
    pub fn explain_denial(&self, error: ClientError, action: &str, secret: Option<&str>) -> ClientError {
        if !matches!(&error, ClientError::Denied(message) if message == SETEC_DENIAL) {
            return error;
        }
        let caller = self.principal().unwrap_or_else(|| "this caller".to_owned());
        let target = secret.map_or_else(|| "any secret".to_owned(), |name| format!("the secret {name:?}"));
        ClientError::Denied(access_denied_message(&caller, action, &target))
    }

    /// The principal that the client certificate names. Without one, only the node knows who the caller is.
    fn principal(&self) -> Option<String> {
        let (certificate, _) = self.settings().ok()?.identity?;
        let chain = pem::certificates(&certificate).ok()?;
        let leaf = chain.first()?;
        let client = ClientCertificate::of(leaf).ok()?;
        Some(client.principal.to_string())
    }

    /// The timeout for a request.
    pub fn timeout(&self) -> Duration {
        Duration::from_secs(self.timeout_s)
    }
}

//! The connection options that all client commands share.

use super::{
    CliError,
    join::{self, DeviceDirectory},
};
use clap::{
    Arg, Args, Command,
    builder::{PathBufValueParser, TypedValueParser},
    parser::ValueSource,
};
use conclave_client::{Client, ClientError, Settings};
use conclave_files::pem;
use conclave_identity::ClientCertificate;
use conclave_proto::messages::access_denied_message;
use conclave_types::credential;
use std::{env, ffi::OsStr, path::PathBuf, time::Duration};
use zeroize::Zeroizing;

const NO_ADDRESS: &str = "no address is given: set CONCLAVE_ADDRESSES or --addresses (for a dev cluster: eval \"$(conclave dev \
     env)\"), or enroll this host with `conclave join`";
const NO_CA: &str =
    "no CA is given: set CONCLAVE_CA or --ca to the PEM file that signs the nodes' API certificates";
/// The variable that holds a Vault token. There is no option for it, because other users can see arguments.
const TOKEN_VARIABLE: &str = "CONCLAVE_TOKEN";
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
    /// PEM file of the client certificate. Not needed on a tailnet, in a development cluster, or with a Vault token
    /// in CONCLAVE_TOKEN. The token wins over CONCLAVE_CLIENT_CERT, and this option wins over the token
    #[arg(
        long,
        env = "CONCLAVE_CLIENT_CERT",
        value_name = "FILE",
        requires = "client_key",
        value_parser = CertificateFileParser
    )]
    client_cert: Option<CertificateFile>,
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

/// The client certificate's file, and where it was named.
#[derive(Debug, Clone)]
struct CertificateFile {
    path: PathBuf,
    is_from_option: bool,
}

#[derive(Clone)]
struct CertificateFileParser;

impl TypedValueParser for CertificateFileParser {
    type Value = CertificateFile;

    fn parse_ref(
        &self,
        command: &Command,
        argument: Option<&Arg>,
        value: &OsStr,
    ) -> Result<CertificateFile, clap::Error> {
        self.parse_ref_(command, argument, value, ValueSource::CommandLine)
    }

    fn parse_ref_(
        &self,
        command: &Command,
        argument: Option<&Arg>,
        value: &OsStr,
        source: ValueSource,
    ) -> Result<CertificateFile, clap::Error> {
        Ok(CertificateFile {
            path: PathBufValueParser::new().parse_ref(command, argument, value)?,
            is_from_option: source == ValueSource::CommandLine,
        })
    }
}

impl Connection {
    /// Creates the client.
    pub fn client(&self) -> Result<Client, CliError> {
        let client = Client::new(&self.settings()?)?;
        Ok(match self.token()? {
            Some(token) => client.with_token(&token)?,
            None => client,
        })
    }

    /// The token to authenticate with. The order of precedence is `--client-cert`, `CONCLAVE_TOKEN`, `CONCLAVE_CLIENT_CERT`,
    /// and the enrolled device.
    pub fn token(&self) -> Result<Option<Zeroizing<String>>, CliError> {
        if self.client_cert.as_ref().is_some_and(|file| file.is_from_option) {
            return Ok(None);
        }
        let Some(text) = env::var_os(TOKEN_VARIABLE) else {
            return Ok(None);
        };
        // An empty value is an error too: after a failed login, a script must not continue under another identity.
        let text = Zeroizing::new(text.into_string().unwrap_or_default());
        match credential::parse(&text) {
            Some(token) => Ok(Some(Zeroizing::new(token.to_owned()))),
            None => Err(CliError::Usage(format!(
                "{TOKEN_VARIABLE} must hold exactly one token; unset it to use a client certificate"
            ))),
        }
    }

    /// Builds the client's settings. On an enrolled device, its directory supplies what the options omit. It
    /// is not used if a CA is given, because the caller may mean another cluster. With a token the settings have no
    /// certificate, so that a node that ignores tokens cannot serve the request under it.
    pub fn settings(&self) -> Result<Settings, CliError> {
        let given = self.addresses.iter().filter(|text| !text.trim().is_empty());
        let given: Vec<String> = given.cloned().collect();
        let has_token = self.token()?.is_some();
        let certificate = self.client_cert.as_ref().filter(|_| !has_token);
        let identity = certificate
            .map(|file| file.path.clone())
            .zip(self.client_key.clone());
        let Some(authority) = self.ca.clone() else {
            return self.device_settings(given, identity, has_token);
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
        has_token: bool,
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
        if has_token || identity.is_some() {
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
        let target = secret.map_or_else(|| "any secret".to_owned(), |name| format!("the secret {name:?}"));
        if matches!(self.token(), Ok(Some(_))) {
            return ClientError::Denied(format!(
                "access denied: the token in {TOKEN_VARIABLE} may not perform `{action}` on {target}; check the token's policies"
            ));
        }
        let caller = self.principal().unwrap_or_else(|| "this caller".to_owned());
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

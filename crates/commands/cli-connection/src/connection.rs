//! The connection options that all client commands share, and their one order of precedence:
//!
//! 1. options on the command line, including a login before the command
//! 2. the context named by `--context`, which hides the variables
//! 3. variables, with `CONCLAVE_TOKEN` before `CONCLAVE_CLIENT_CERT`
//! 4. the context named by `CONCLAVE_CONTEXT`
//! 5. the enrolled device
//! 6. the current context
//! 7. the system's CAs
//!
//! The current context is the last source of a credential, so that a login never changes the identity of a script that works without it.

mod public_address;
mod settings;
mod source;
mod sourced;
mod trust;

pub use settings::{ClusterSettings, label_changes, use_proxy_by_default};
pub use source::{CredentialSource, is_invalid_token, now_ms, suggest_login};
pub use sourced::{Sourced, SourcedParser};
pub use trust::{given_trust, preferred_trust, store_trust};
pub(crate) use trust::{stored_fingerprint, stored_trust};

use super::{
    CliError,
    context::{self, Context, ContextsFile},
    join::{self, DeviceDirectory},
    login::command_login,
    output::{Format, print_stderr},
    units,
};
use clap::{
    Args, FromArgMatches,
    builder::{PathBufValueParser, StringValueParser},
};
use conclave_client::{Client, ClientError, connector::Trust};
use conclave_files::{fingerprint::Fingerprint, pem};
use conclave_pki::CertificateSubject;
use conclave_proto::messages::access_denied_message;
use conclave_types::credential;
use conclave_vault_client::Phrase;
use std::{env, path::PathBuf, str::FromStr, time::Duration};
use zeroize::Zeroizing;

const NO_ADDRESS: &str = "no address is given: run `conclave login HOST`, set CONCLAVE_ADDRESSES or \
     --addresses (for a dev cluster: eval \"$(conclave dev env)\"), or enroll this host with `conclave join`";
/// The variable that holds a Vault token. There is no option for it, because other users can see arguments.
const TOKEN_VARIABLE: &str = "CONCLAVE_TOKEN";
/// The variables that hold a credential or point to one. Programs that the CLI starts do not inherit them.
pub(crate) const CREDENTIAL_VARIABLES: &[&str] = &[
    TOKEN_VARIABLE,
    "CONCLAVE_SECRET_ID",
    "CONCLAVE_JWT",
    "CONCLAVE_CLIENT_CERT",
    "CONCLAVE_CLIENT_KEY",
    "CONCLAVE_DEVICE_DIR",
    "CONCLAVE_CONTEXT",
    "CONCLAVE_CONTEXTS_FILE",
];

/// The cluster's addresses and the caller's credentials. After `conclave login` or `conclave join`, none is needed.
#[derive(Args, Debug, Clone)]
#[command(next_help_heading = "Connection", next_help_heading(None::<&str>))]
pub struct Connection {
    #[command(flatten)]
    context: ContextOption,
    /// The nodes' API addresses (https://host:port), separated by commas. If one is unavailable, the next is
    /// tried. CONCLAVE_USE_PROXY=true or false decides whether HTTPS_PROXY is used to reach them
    #[arg(
        long,
        env = "CONCLAVE_ADDRESSES",
        value_delimiter = ',',
        value_name = "URL,…",
        value_parser = SourcedParser(StringValueParser::new())
    )]
    addresses: Vec<Sourced<String>>,
    /// PEM file of the CA that signs the nodes' API certificates. Default: that of the context or device, or the system's CAs
    #[arg(long, env = "CONCLAVE_CA", value_name = "FILE", value_parser = SourcedParser(PathBufValueParser::new()))]
    ca: Option<Sourced<PathBuf>>,
    /// SHA-256 fingerprint of that CA's certificate, in place of --ca or to select one certificate from it. An operator gets
    /// it with `conclave login --print-command`
    #[arg(long, env = "CONCLAVE_CA_SHA256", value_name = "HEX", value_parser = SourcedParser(Fingerprint::from_str))]
    ca_sha256: Option<Sourced<Fingerprint>>,
    /// PEM file of the client certificate. Not needed after a login, on a tailnet, in a development cluster, or with a
    /// Vault token in CONCLAVE_TOKEN. The token wins over CONCLAVE_CLIENT_CERT, and this option wins over the token
    #[arg(
        long,
        env = "CONCLAVE_CLIENT_CERT",
        value_name = "FILE",
        requires = "client_key",
        value_parser = SourcedParser(PathBufValueParser::new())
    )]
    client_cert: Option<Sourced<PathBuf>>,
    /// PEM file of the client certificate's private key
    #[arg(
        long,
        env = "CONCLAVE_CLIENT_KEY",
        value_name = "FILE",
        requires = "client_cert"
    )]
    client_key: Option<PathBuf>,
    /// The directory in which `conclave join` stored this device's credentials. Ignored if a CA or --context is given
    #[arg(long, env = "CONCLAVE_DEVICE_DIR", value_name = "DIR")]
    device_dir: Option<PathBuf>,
    #[command(flatten)]
    timeout: TimeoutOption,
}

// No doc comment: clap would make it the description of a command.
#[derive(Args, Debug, Clone)]
pub(crate) struct ContextOption {
    /// Use this context instead of the current one. The option hides the other CONCLAVE_ variables of this section,
    /// except the timeout
    #[arg(long, env = "CONCLAVE_CONTEXT", value_name = "NAME", value_parser = SourcedParser(context::parse_name))]
    context: Option<Sourced<String>>,
}

// No doc comment: clap would make it the description of a command.
#[derive(Args, Debug, Clone)]
pub(crate) struct TimeoutOption {
    /// Timeout for a request, including retries on other nodes
    #[arg(
        long = "timeout",
        alias = "timeout-s",
        env = "CONCLAVE_TIMEOUT_S",
        value_name = "DURATION",
        default_value = "15s",
        value_parser = units::seconds(1..=86_400)
    )]
    timeout_s: u64,
}

/// The cluster and the credential that the order of precedence selects.
pub struct ResolvedConnection {
    /// With a token they have no certificate, so that a node that ignores tokens cannot serve the request under it.
    pub settings: ClusterSettings,
    pub token: Option<Zeroizing<String>>,
    pub source: CredentialSource,
    /// The name of the context in use.
    pub context: Option<String>,
    /// That context's namespace.
    pub namespace: Option<String>,
}

/// The nodes and the CA that options and variables give.
pub(crate) struct GivenCluster {
    pub addresses: Vec<String>,
    pub has_addresses_option: bool,
    pub trust: Option<Trust>,
    pub has_ca_option: bool,
}

/// What a client authenticates with.
enum Credential {
    Certificate(PathBuf, PathBuf),
    Token(Zeroizing<String>, CredentialSource),
    None,
}

impl ContextOption {
    /// The context that the option or its variable names.
    pub(crate) fn name(&self) -> Option<&str> {
        self.context.as_ref().map(|name| name.value.as_str())
    }

    fn hides_variables(&self) -> bool {
        self.context.as_ref().is_some_and(|name| name.is_from_option)
    }
}

impl TimeoutOption {
    /// The timeout for a request.
    pub(crate) fn duration(&self) -> Duration {
        Duration::from_secs(self.timeout_s)
    }
}

impl ResolvedConnection {
    fn new(mut settings: ClusterSettings, credential: Credential) -> Self {
        let (identity, token, source) = match credential {
            Credential::Certificate(certificate, key) => {
                let source = CredentialSource::Certificate(certificate.clone());
                (Some((certificate, key)), None, source)
            }
            Credential::Token(token, source) => (None, Some(token), source),
            Credential::None => (None, None, CredentialSource::None),
        };
        settings.identity = identity;
        Self {
            settings,
            token,
            source,
            context: None,
            namespace: None,
        }
    }

    /// Creates the client.
    pub fn client(&self) -> Result<Client, CliError> {
        let client = self.settings.client()?;
        Ok(match &self.token {
            Some(token) => client.with_token(token)?,
            None => client,
        })
    }
}

impl Connection {
    /// Creates the client.
    pub fn client(&self) -> Result<Client, CliError> {
        self.resolve()?.client()
    }

    /// Creates a client of the same nodes that presents neither a token nor a certificate.
    pub fn anonymous_client(&self) -> Result<Client, CliError> {
        self.resolve_anonymous()?.client()
    }

    /// Applies the order of precedence to the cluster only, and selects no credential.
    pub(crate) fn resolve_anonymous(&self) -> Result<ResolvedConnection, CliError> {
        self.resolve_with(Some(Credential::None))
    }

    /// Whether an option selects the credential, which hides the variables that would.
    pub(crate) fn has_credential_option(&self) -> bool {
        self.has_certificate_option() || self.context.hides_variables()
    }

    /// The token to authenticate with, if the credential is one.
    pub fn token(&self) -> Result<Option<Zeroizing<String>>, CliError> {
        Ok(self.resolve()?.token)
    }

    /// The client's settings.
    pub fn settings(&self) -> Result<ClusterSettings, CliError> {
        Ok(self.resolve()?.settings)
    }

    /// The namespace of the context in use. `None` is the root namespace.
    pub fn namespace(&self) -> Result<Option<String>, CliError> {
        Ok(self.resolve()?.namespace)
    }

    /// The timeout for a request.
    pub fn timeout(&self) -> Duration {
        self.timeout.duration()
    }

    /// The same connection with a timeout of at most `timeout_s`, for requests that are expected to fail.
    pub fn with_timeout_of_at_most(&self, timeout_s: u64) -> Self {
        let mut connection = self.clone();
        connection.timeout.timeout_s = timeout_s.min(self.timeout.timeout_s);
        connection
    }

    /// The same connection with a timeout of at least `timeout_s`, for requests that are known to be slow.
    pub fn with_timeout_of_at_least(&self, timeout_s: u64) -> Self {
        let mut connection = self.clone();
        connection.timeout.timeout_s = timeout_s.max(self.timeout.timeout_s);
        connection
    }

    /// Applies the order of precedence. Each call reads the contexts file again, and so sees a new login.
    pub fn resolve(&self) -> Result<ResolvedConnection, CliError> {
        let credential = match command_login::token(self)? {
            Some(token) => Some(Credential::Token(token, CredentialSource::Login)),
            None => self.given_credential()?,
        };
        let connection = self.resolve_with(credential)?;
        connection.source.record_use();
        if connection.source == CredentialSource::Device
            && let Some(directory) = self.device_directory()
        {
            join::use_device_certificate(&directory);
        }
        Ok(connection)
    }

    /// Uses this address as if it were in `--addresses`.
    pub(crate) fn use_host(&mut self, origin: &str) -> Result<(), CliError> {
        if self.addresses.iter().any(|address| address.is_from_option) {
            return Err(CliError::Usage("give either HOST or --addresses".to_owned()));
        }
        self.addresses = vec![Sourced {
            value: origin.to_owned(),
            is_from_option: true,
        }];
        Ok(())
    }

    /// The context that `--context` or its variable names.
    pub(crate) fn context_name(&self) -> Option<&str> {
        self.context.name()
    }

    /// The nodes and the CA in the options, and in the variables unless `--context` hides them.
    pub(crate) fn given_cluster(&self) -> Result<GivenCluster, CliError> {
        self.cluster_from(!self.context.hides_variables())
    }

    /// The nodes and the CA for a context that does not exist yet, and so hides nothing. An enrolled device supplies what
    /// the options and variables omit.
    pub(crate) fn new_cluster(&self) -> Result<ClusterSettings, CliError> {
        let given_cluster = self.cluster_from(true)?;
        match self.through_device(&given_cluster, &mut Some(Credential::None))? {
            Some(device) => Ok(device.settings),
            None => given_cluster.settings(self.timeout()),
        }
    }

    /// The client certificate and its key in the options or variables.
    pub(crate) fn given_certificate(&self) -> Option<(PathBuf, PathBuf)> {
        let certificate = self.client_cert.as_ref()?;
        let is_visible = certificate.is_from_option || !self.context.hides_variables();
        is_visible
            .then(|| certificate.value.clone())
            .zip(self.client_key.clone())
    }

    /// Whether `--client-cert` is on the command line.
    pub(crate) fn has_certificate_option(&self) -> bool {
        self.client_cert.as_ref().is_some_and(|file| file.is_from_option)
    }

    fn cluster_from(&self, uses_variables: bool) -> Result<GivenCluster, CliError> {
        let addresses = self
            .addresses
            .iter()
            .filter(|address| (uses_variables || address.is_from_option) && !address.value.trim().is_empty());
        let (ca, fingerprint) = (self.ca.as_ref(), self.ca_sha256.as_ref());
        let has_ca_option = trust::has_ca_option(ca, fingerprint);
        Ok(GivenCluster {
            has_addresses_option: addresses.clone().any(|address| address.is_from_option),
            addresses: addresses.map(|address| address.value.clone()).collect(),
            has_ca_option,
            trust: match uses_variables || has_ca_option {
                true => preferred_trust(ca, fingerprint)?,
                false => None,
            },
        })
    }

    /// The credential in the options or variables.
    fn given_credential(&self) -> Result<Option<Credential>, CliError> {
        let Some(text) = env::var_os(TOKEN_VARIABLE).filter(|_| !self.has_credential_option()) else {
            let certificate = self.given_certificate();
            return Ok(certificate.map(|(certificate, key)| Credential::Certificate(certificate, key)));
        };
        // An empty value is an error too: after a failed login, a script must not continue under another identity.
        let text = Zeroizing::new(text.into_string().unwrap_or_default());
        match credential::parse(&text) {
            Some(token) => Ok(Some(Credential::Token(
                Zeroizing::new(token.to_owned()),
                CredentialSource::TokenVariable,
            ))),
            None => Err(CliError::Usage(format!(
                "{TOKEN_VARIABLE} must hold exactly one token; unset it to use a client certificate or a login"
            ))),
        }
    }

    /// Selects the cluster, and also the credential if `credential` is `None`.
    fn resolve_with(&self, mut credential: Option<Credential>) -> Result<ResolvedConnection, CliError> {
        let given_cluster = self.given_cluster()?;
        if let Some(name) = self.context.name() {
            let contexts = ContextsFile::read_default()?;
            return self.through_context(name, contexts.get(name)?, given_cluster, credential);
        }
        if given_cluster.trust.is_some() && !given_cluster.addresses.is_empty() {
            // This is a complete configuration on a tailnet and in a development cluster. So the token applies only where
            // neither exists, and an unreadable contexts file is no error.
            if credential.is_none()
                && let Ok(contexts) = ContextsFile::read_default()
                && let Some((name, context)) = contexts.current_context()
                && context.denies_anonymous
                && context.has_addresses(&given_cluster.addresses)
            {
                return self.through_context(name, context, given_cluster, None);
            }
            return self.without_context(&given_cluster, credential);
        }
        if let Some(device) = self.through_device(&given_cluster, &mut credential)? {
            return Ok(device);
        }
        match ContextsFile::read_default()?.current_context() {
            Some((name, context))
                if given_cluster.addresses.is_empty() || context.has_addresses(&given_cluster.addresses) =>
            {
                self.through_context(name, context, given_cluster, credential)
            }
            _ => self.without_context(&given_cluster, credential),
        }
    }

    fn without_context(
        &self,
        given_cluster: &GivenCluster,
        credential: Option<Credential>,
    ) -> Result<ResolvedConnection, CliError> {
        let settings = given_cluster.settings(self.timeout())?;
        Ok(ResolvedConnection::new(
            settings,
            credential.unwrap_or(Credential::None),
        ))
    }

    fn device_directory(&self) -> Option<DeviceDirectory> {
        DeviceDirectory::locate(self.device_dir.as_deref())
    }

    /// Completes the options from the device directory, and takes `credential` if this host is enrolled. The directory is
    /// not used if a CA is given, because the caller may mean another cluster.
    fn through_device(
        &self,
        given_cluster: &GivenCluster,
        credential: &mut Option<Credential>,
    ) -> Result<Option<ResolvedConnection>, CliError> {
        let Some(directory) = self.device_directory().filter(|_| given_cluster.trust.is_none()) else {
            return Ok(None);
        };
        let Some((enrollment, certificate)) = directory.read_enrollment()? else {
            return Ok(None);
        };
        let mut settings = directory.settings(&enrollment, self.timeout());
        if !given_cluster.addresses.is_empty() {
            settings.addresses.clone_from(&given_cluster.addresses);
        }
        if let Some(credential) = credential.take() {
            return Ok(Some(ResolvedConnection::new(settings, credential)));
        }
        certificate.expect_valid()?;
        let identity = Credential::Certificate(directory.identity_path(), directory.identity_path());
        Ok(Some(ResolvedConnection {
            source: CredentialSource::Device,
            ..ResolvedConnection::new(settings, identity)
        }))
    }

    /// Completes the options from a context. This is the only reader of a stored credential for other commands, and
    /// rejects addresses that are not the context's.
    fn through_context(
        &self,
        name: &str,
        context: &Context,
        given_cluster: GivenCluster,
        credential: Option<Credential>,
    ) -> Result<ResolvedConnection, CliError> {
        let mut settings = context.settings(self.timeout());
        if !given_cluster.addresses.is_empty() {
            if !context.has_addresses(&given_cluster.addresses) {
                return Err(given_cluster.foreign_addresses_error(name, context));
            }
            settings.addresses = given_cluster.addresses;
        }
        if let Some(trust) = given_cluster.trust {
            settings.trust = trust;
        }
        let credential = match (credential, &context.token, &context.certificate) {
            (Some(credential), _, _) => credential,
            (None, Some(token), _) => Credential::Token(
                Zeroizing::new(token.value.clone()),
                CredentialSource::StoredToken {
                    context: name.to_owned(),
                    expires_at_ms: token.expires_at_ms,
                },
            ),
            (None, None, Some(files)) => Credential::Certificate(files.cert.clone(), files.key.clone()),
            (None, None, None) => Credential::None,
        };
        Ok(ResolvedConnection {
            context: Some(name.to_owned()),
            namespace: context.namespace.clone(),
            ..ResolvedConnection::new(settings, credential)
        })
    }

    /// Adds the caller, the action and the secret to a denial from setec's API, which names none of them. Other
    /// errors are unchanged.
    pub fn explain_denial(&self, error: ClientError, action: &str, secret: Option<&str>) -> ClientError {
        if !matches!(&error, ClientError::Denied(message) if Phrase::BareDenial.is_in(message)) {
            return error;
        }
        let Ok(connection) = self.resolve() else {
            return error;
        };
        let target = secret.map_or_else(|| "any secret".to_owned(), |name| format!("the secret {name:?}"));
        if connection.token.is_some() {
            return ClientError::Denied(format!(
                "access denied: {} may not perform `{action}` on {target}; check the token's policies, which \
                 `conclave whoami` lists",
                connection.source
            ));
        }
        let caller = certificate_principal(&connection.settings).unwrap_or_else(|| "this caller".to_owned());
        ClientError::Denied(access_denied_message(&caller, action, &target))
    }
}

impl GivenCluster {
    /// The error for addresses that do not belong to the named context.
    pub(crate) fn foreign_addresses_error(&self, name: &str, context: &Context) -> CliError {
        let origin = if self.has_addresses_option {
            "--addresses"
        } else {
            "CONCLAVE_ADDRESSES"
        };
        CliError::Usage(format!(
            "{origin} names a node that is not in context {name:?} ({}); nothing was sent. Remove it, or use another \
             context",
            context.addresses.join(", ")
        ))
    }

    /// The settings without a certificate. If no CA is given, they trust the system's.
    fn settings(&self, timeout: Duration) -> Result<ClusterSettings, CliError> {
        if self.addresses.is_empty() {
            return Err(CliError::Usage(NO_ADDRESS.into()));
        }
        let trust = self.trust.clone().unwrap_or(Trust::System);
        Ok(ClusterSettings::new(self.addresses.clone(), trust, timeout))
    }
}

/// Prints a warning if a command without options would not use this context and its credential.
pub(crate) fn warn_if_overridden(name: &str, format: Format) {
    let resolve = || {
        let command = Connection::augment_args(clap::Command::new("conclave"));
        let matches = command.try_get_matches_from(["conclave"]).ok()?;
        let connection = Connection::from_arg_matches(&matches).ok()?;
        let credential = connection.given_credential().ok()?;
        Some((credential.is_some(), connection.resolve_with(credential).ok()?))
    };
    let winner = match resolve() {
        Some((true, connection)) => connection.source.to_string(),
        Some((false, connection)) => match connection.context.as_deref() {
            Some(context) if context == name => return,
            Some(_) => "CONCLAVE_CONTEXT".to_owned(),
            None if connection.source == CredentialSource::Device => connection.source.to_string(),
            None => "CONCLAVE_ADDRESSES".to_owned(),
        },
        None => "a CONCLAVE_ variable or the enrolled device".to_owned(),
    };
    if format == Format::Text {
        print_stderr(&format!(
            "Warning: {winner} takes precedence over the current context. To use the context, add `--context {name}` to \
             each command."
        ));
    }
}

/// The principal that the client certificate names. Without one, only the node knows who the caller is.
fn certificate_principal(settings: &ClusterSettings) -> Option<String> {
    let (certificate, _) = settings.identity.as_ref()?;
    let chain = pem::certificates(certificate).ok()?;
    let subject = CertificateSubject::from_der(chain.first()?).ok()?;
    Some(subject.named.principal().to_string())
}

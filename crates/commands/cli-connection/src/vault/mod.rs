//! Requests to Vault's API, and to the native routes that need a token, with the current login and namespace.
//!
//! | module | purpose |
//! |---|---|
//! | `response` | a response, and the error that its status means |
//! | `temporary_token` | the token of an administrator who has none |

mod response;
mod temporary_token;

pub use conclave_vault_client::VaultRequest;
pub use response::VaultResponse;

use super::{
    CliError,
    connection::{Connection, CredentialSource},
    output::Format,
};
use bytes::Bytes;
use clap::{Args, builder::NonEmptyStringValueParser};
use conclave_cli_io::namespace_note;
use conclave_client::{Client, KeyedAnswer, KeyedClient, Repetition, store::Location};
use conclave_types::{plaintext, shell::shell_word};
use conclave_vault_client::{NAMESPACE_HEADER, Reason, is_segment, objects::Keys};
use futures::FutureExt;
use reqwest::Method;
use serde::{Serialize, de::DeserializeOwned};
use temporary_token::TemporaryToken;

/// The types of transit keys, with the default first.
pub const TRANSIT_KEY_TYPES: [&str; 11] = [
    "aes256-gcm96",
    "aes128-gcm96",
    "chacha20-poly1305",
    "ed25519",
    "ecdsa-p256",
    "ecdsa-p384",
    "ecdsa-p521",
    "rsa-2048",
    "rsa-3072",
    "rsa-4096",
    "hmac",
];

// No doc comment: clap would make it the description of a command.
#[derive(Args, Debug, Clone)]
pub struct NamespaceArgs {
    /// The namespace, as a path from the root namespace, or "root". Default: that of the context, or the root namespace
    #[arg(long, value_name = "PATH", value_parser = NonEmptyStringValueParser::new())]
    namespace: Option<String>,
    /// The command is about the whole cluster, so the commands that it suggests may be for any namespace.
    #[arg(skip)]
    is_cluster_wide: bool,
    #[command(flatten)]
    pub connection: Connection,
}

impl NamespaceArgs {
    /// Selects the root namespace, for a command about the whole cluster.
    pub fn root(connection: Connection) -> Self {
        Self {
            namespace: Some("root".to_owned()),
            is_cluster_wide: true,
            connection,
        }
    }

    /// The same connection in another namespace, given by its path from the root namespace.
    pub fn with_namespace(&self, path: &str) -> Self {
        Self {
            namespace: Some(path.to_owned()),
            is_cluster_wide: false,
            connection: self.connection.clone(),
        }
    }

    /// Whether `--namespace` was given.
    pub fn is_explicit(&self) -> bool {
        self.namespace.is_some()
    }

    /// The selected namespace. `None` is the root namespace.
    pub fn namespace(&self) -> Result<Option<String>, CliError> {
        let namespace = match &self.namespace {
            Some(namespace) => Some(namespace.clone()),
            None => self.connection.namespace()?,
        };
        Ok(Location::new(namespace.as_deref(), None).namespace)
    }
}

/// The result of [`VaultSession::look_up`].
pub enum Lookup<T> {
    Found(T),
    Missing,
    /// The token's policies do not allow the request, so it is unknown whether anything is there.
    Denied,
}

/// One command's access to Vault's API.
///
/// If the command's credential is a token, every request presents it, even if it has expired. Otherwise the caller must be
/// an administrator, and the first request obtains a temporary root token.
pub struct VaultSession {
    client: Client,
    source: CredentialSource,
    namespace: Option<String>,
    /// The namespace of a command without `--namespace`.
    default_namespace: Option<String>,
    /// `None` if `client` has a token, or the session is to present none.
    temporary_token: Option<TemporaryToken>,
    format: Format,
}

impl VaultSession {
    /// Runs `work` with a session, and then revokes its temporary token, also if `work` fails or is interrupted.
    pub async fn run<T>(
        scope: &NamespaceArgs,
        format: Format,
        work: impl AsyncFnOnce(&Self) -> Result<T, CliError>,
    ) -> Result<T, CliError> {
        let session = Self::new(scope, format)?;
        if !scope.is_cluster_wide {
            namespace_note::set_namespaces(session.namespace(), session.default_namespace.as_deref());
        }
        let result = work(&session).await;
        session.close().await;
        result
    }

    /// Sends one request to `node`, which has the scope's credential, for state that only that node has.
    pub async fn send_to(
        scope: &NamespaceArgs,
        node: &Client,
        format: Format,
        request: VaultRequest,
    ) -> Result<VaultResponse, CliError> {
        let session = Self {
            client: node.clone(),
            ..Self::new(scope, format)?
        };
        let result = session.send(request).await;
        session.close().await;
        result
    }

    /// A session that presents no token, for the routes that need none.
    pub fn without_token(scope: &NamespaceArgs, format: Format) -> Result<Self, CliError> {
        let connection = scope.connection.resolve()?;
        Ok(Self {
            default_namespace: Location::new(connection.namespace.as_deref(), None).namespace,
            client: connection.settings.client()?,
            source: CredentialSource::None,
            namespace: scope.namespace()?,
            temporary_token: None,
            format,
        })
    }

    fn new(scope: &NamespaceArgs, format: Format) -> Result<Self, CliError> {
        let connection = scope.connection.resolve()?;
        Ok(Self {
            client: connection.client()?,
            namespace: scope.namespace()?,
            default_namespace: Location::new(connection.namespace.as_deref(), None).namespace,
            temporary_token: connection
                .token
                .is_none()
                .then(|| TemporaryToken::new(connection.settings.clone(), format)),
            source: connection.source,
            format,
        })
    }

    async fn close(self) {
        if let Some(token) = &self.temporary_token {
            token.revoke(&self.client).boxed().await;
        }
    }

    /// The selected namespace, without slashes around it. `None` is the root namespace.
    pub fn namespace(&self) -> Option<&str> {
        self.namespace.as_deref()
    }

    /// The `--namespace` option after a space, for a suggested command that must act in `namespace`. The root namespace,
    /// `None`, needs it only if the context selects another.
    pub fn namespace_option(&self, namespace: Option<&str>) -> String {
        match namespace {
            None if self.default_namespace.is_none() => String::new(),
            _ => format!(" --namespace {}", shell_word(namespace.unwrap_or("root"))),
        }
    }

    /// The client with the command's own credential, for the native routes that accept any.
    pub fn client(&self) -> &Client {
        &self.client
    }

    /// Whether requests present a temporary root token, because the caller has no token.
    pub fn is_temporary(&self) -> bool {
        self.temporary_token.is_some()
    }

    /// The accessor of the temporary root token, once there is one.
    pub async fn temporary_accessor(&self) -> Option<String> {
        self.temporary_token.as_ref()?.accessor().await
    }

    /// Writes a warning to standard error, with `--json` as an object.
    pub fn warn(&self, warning: &str) {
        self.format.warn(warning);
    }

    /// Sends a request to Vault's API, and prints the response's warnings. A status other than 2xx is an error.
    pub async fn send(&self, request: VaultRequest) -> Result<VaultResponse, CliError> {
        let response = self.send_quietly(request).await?;
        for warning in response.warnings() {
            self.warn(&warning);
        }
        Ok(response)
    }

    /// Like [`Self::send`], but leaves the warnings to the caller.
    pub async fn send_quietly(&self, request: VaultRequest) -> Result<VaultResponse, CliError> {
        let response = self.exchange(&request).boxed().await?;
        match response.is_success() {
            true => Ok(response),
            false => Err(response.error(&request, &self.source)),
        }
    }

    /// Reads the `data` at a path. `None`: nothing is stored there.
    pub async fn read<T: DeserializeOwned>(&self, path: &str) -> Result<Option<T>, CliError> {
        self.find(VaultRequest::read(path)).await
    }

    /// Lists the keys at a path.
    pub async fn list(&self, path: &str) -> Result<Vec<String>, CliError> {
        let keys: Option<Keys> = self.find(VaultRequest::list(path)).await?;
        Ok(keys.map(|keys| keys.keys).unwrap_or_default())
    }

    /// Sends a request that looks something up, and returns its `data`. `None`: nothing was found.
    pub async fn find<T: DeserializeOwned>(&self, request: VaultRequest) -> Result<Option<T>, CliError> {
        let response = self.exchange(&request).boxed().await?;
        match response.is_success() {
            _ if response.0.vault().is_nothing() => Ok(None),
            true => response.data().map(Some),
            false => Err(response.error(&request, &self.source)),
        }
    }

    /// Like [`Self::find`], for a command that can continue without the permission.
    pub async fn look_up<T: DeserializeOwned>(&self, request: VaultRequest) -> Result<Lookup<T>, CliError> {
        let response = self.exchange(&request).boxed().await?;
        match response.is_success() {
            _ if response.0.vault().is_nothing() => Ok(Lookup::Missing),
            true => response.data().map(Lookup::Found),
            false if response.0.vault().reason() == Reason::PermissionDenied => Ok(Lookup::Denied),
            false => Err(response.error(&request, &self.source)),
        }
    }

    /// Posts to a route below `/conclave/v1/` with the session's token, and parses the response.
    pub async fn native<T: DeserializeOwned>(
        &self,
        route: &str,
        body: &impl Serialize,
        repetition: Repetition,
    ) -> Result<T, CliError> {
        let body = Bytes::from_owner(plaintext::json(body));
        let response = self.send_native(Method::POST, route, body, repetition);
        Ok(response.boxed().await?.read()?)
    }

    /// Like [`Self::native`], for a GET.
    pub async fn native_get<T: DeserializeOwned>(&self, route: &str) -> Result<T, CliError> {
        let response = self.send_native(Method::GET, route, Bytes::new(), Repetition::Harmless);
        Ok(response.boxed().await?.read()?)
    }

    async fn send_native(
        &self,
        method: Method,
        route: &str,
        body: Bytes,
        repetition: Repetition,
    ) -> Result<KeyedAnswer, CliError> {
        let (client, path) = (self.keyed_client(None).await?, format!("/conclave/v1/{route}"));
        let response = client.send_request(method, &path, body, repetition).await?;
        match response.status.is_success() {
            true => Ok(response),
            false => Err(response.native_error().into()),
        }
    }

    async fn exchange(&self, request: &VaultRequest) -> Result<VaultResponse, CliError> {
        // An invalid path is a usage error, for which no temporary token is obtained.
        request
            .target()
            .map_err(|error| CliError::Usage(error.to_string()))?;
        let client = self.keyed_client(request.child_namespace.as_deref()).await?;
        Ok(VaultResponse(client.send_vault(request).await?))
    }

    /// A client with the token, for the selected namespace or one below it.
    async fn keyed_client(&self, child_namespace: Option<&str>) -> Result<KeyedClient, CliError> {
        let client = match &self.temporary_token {
            Some(token) => token.client(&self.client, &self.source).await?,
            None => self.client.clone(),
        };
        let namespace: Vec<&str> = self.namespace().into_iter().chain(child_namespace).collect();
        client_in_namespace(&client, &namespace.join("/"))
    }
}

/// A client of Vault's API with `client`'s credential. An empty path selects no namespace.
pub fn client_in_namespace(client: &Client, namespace: &str) -> Result<KeyedClient, CliError> {
    let client = KeyedClient::of_cluster(client);
    if namespace.is_empty() {
        return Ok(client);
    }
    let client = client.presenting(NAMESPACE_HEADER, namespace);
    client.ok_or_else(|| CliError::Usage(format!("{namespace:?} is not the path of a namespace")))
}

/// Checks that a name is one segment of a path, so that it cannot select another route. `noun` says what it names.
pub fn path_segment<'a>(noun: &str, name: &'a str) -> Result<&'a str, CliError> {
    match is_segment(name) {
        true => Ok(name),
        false => Err(CliError::Usage(format!("{name:?} is not a valid {noun}"))),
    }
}

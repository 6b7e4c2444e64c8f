//! The options that select a mount and a key, and the requests to them.

use clap::Args;
use conclave_cli_admin::text::{in_namespace, namespace_option};
use conclave_cli_connection::{
    location::shell_word,
    vault::{Lookup, NamespaceArgs, VaultRequest, VaultResponse, VaultSession, path_segment},
};
use conclave_cli_io::{CliError, output::Format};
use conclave_client::ClientError;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use std::{collections::BTreeMap, fmt};

const DEFAULT_MOUNT: &str = "transit";

// No doc comment: clap would make it the description of a command.
#[derive(Args, Debug)]
pub(crate) struct MountArgs {
    /// The path of the transit mount
    #[arg(long, value_name = "PATH", default_value = DEFAULT_MOUNT)]
    mount: String,
    #[command(flatten)]
    pub(crate) scope: NamespaceArgs,
}

// No doc comment: clap would make it the description of a command.
#[derive(Args, Debug)]
pub(crate) struct KeyArgs {
    /// The key's name
    #[arg(value_name = "KEY")]
    name: String,
    #[command(flatten)]
    mount: MountArgs,
}

/// A key during a command. It need not exist.
pub(crate) struct Key<'a> {
    pub(crate) session: &'a VaultSession,
    mount: &'a MountArgs,
    pub(crate) name: &'a str,
}

/// The body of a request. It borrows secret fields, so that only the request has a copy, which is wiped.
#[derive(Default, Serialize)]
pub(crate) struct Body<'a> {
    #[serde(flatten)]
    fields: Map<String, Value>,
    #[serde(flatten)]
    secrets: BTreeMap<&'static str, &'a str>,
}

impl MountArgs {
    /// The path without slashes around it.
    pub(crate) fn path(&self) -> &str {
        self.mount.trim_matches('/')
    }

    /// Runs `work` with a session, unless another kind of mount is at the path.
    pub(crate) async fn run<T>(
        &self,
        format: Format,
        work: impl AsyncFnOnce(&VaultSession) -> Result<T, CliError>,
    ) -> Result<T, CliError> {
        VaultSession::run(&self.scope, format, async |session| {
            self.check_type(session).await?;
            work(session).await.map_err(|error| self.explain(session, error))
        })
        .await
    }

    /// A KV mount would store a plaintext as a secret, or delete a secret instead of a key. This request needs no capability,
    /// and spends no use of a token.
    async fn check_type(&self, session: &VaultSession) -> Result<(), CliError> {
        #[derive(Deserialize)]
        struct MountEntry {
            #[serde(rename = "type")]
            kind: String,
        }
        let request = VaultRequest::read(&format!("sys/internal/ui/mounts/{}", self.path()));
        match session.find::<MountEntry>(request).await {
            Ok(Some(MountEntry { kind })) if kind != "transit" => Err(CliError::Invalid(format!(
                "{}/{} is a {kind} mount, not a transit mount",
                self.path(),
                in_namespace(session)
            ))),
            // The command's own request gets the better message.
            Ok(_) | Err(CliError::Client(ClientError::Denied(_))) => Ok(()),
            Err(error) => Err(error),
        }
    }

    fn explain(&self, session: &VaultSession, error: CliError) -> CliError {
        match error {
            CliError::Client(ClientError::NotFound(reason)) if reason.contains("no handler for route") => {
                let message = format!(
                    "nothing is mounted at {}/{}; `conclave transit enable{}` creates a transit mount",
                    self.path(),
                    in_namespace(session),
                    self.options(session)
                );
                ClientError::NotFound(message).into()
            }
            error => error,
        }
    }

    /// The options that select this mount, each after a space, for a suggested command.
    fn options(&self, session: &VaultSession) -> String {
        match self.path() {
            DEFAULT_MOUNT => namespace_option(session),
            path => format!(" --mount {}{}", shell_word(path), namespace_option(session)),
        }
    }
}

impl KeyArgs {
    /// Like [`MountArgs::run`].
    pub(crate) async fn run<T>(
        &self,
        format: Format,
        work: impl AsyncFnOnce(&Key<'_>) -> Result<T, CliError>,
    ) -> Result<T, CliError> {
        let (mount, name) = (&self.mount, path_segment("key name", &self.name)?);
        let work_with_key = async |session: &VaultSession| {
            let key = Key { session, mount, name };
            work(&key).await.map_err(|error| key.explain(error))
        };
        mount.run(format, work_with_key).await
    }
}

impl Key<'_> {
    /// The path of one of the mount's routes.
    pub(crate) fn mount_route(&self, route: &str) -> String {
        format!("{}/{route}", self.mount.path())
    }

    /// The path `MOUNT/DIRECTORY/NAME`.
    pub(crate) fn route(&self, directory: &str) -> String {
        self.mount_route(&format!("{directory}/{}", self.name))
    }

    /// The path `MOUNT/keys/NAME/ACTION`.
    pub(crate) fn action_route(&self, action: &str) -> String {
        format!("{}/{action}", self.route("keys"))
    }

    /// Computes with the key. A repetition changes nothing, so a lost response is requested again.
    pub(crate) async fn compute(&self, operation: &str, body: &Body<'_>) -> Result<VaultResponse, CliError> {
        let request = VaultRequest::write(&self.route(operation), body);
        self.session.send(request.idempotent()).await
    }

    /// Reads the key's description. `None`: the token may not.
    ///
    /// # Errors
    /// `NotFound`: the key does not exist.
    pub(crate) async fn describe(&self) -> Result<Option<Value>, CliError> {
        match self
            .session
            .look_up(VaultRequest::read(&self.route("keys")))
            .await?
        {
            Lookup::Found(description) => Ok(Some(description)),
            Lookup::Denied => Ok(None),
            Lookup::Missing => Err(self.missing()),
        }
    }

    /// Most routes report a missing key with 400, as Vault does.
    fn explain(&self, error: CliError) -> CliError {
        match error {
            CliError::Client(ClientError::Invalid(reason)) if is_about_missing_key(&reason) => {
                ClientError::NotFound(format!("{self}: {reason}")).into()
            }
            error => error,
        }
    }

    pub(crate) fn missing(&self) -> CliError {
        ClientError::NotFound(format!("there is no key {self}")).into()
    }

    /// A suggested command for this key, in backticks. `options` is empty or starts with a space.
    pub(crate) fn command(&self, action: &str, options: &str) -> String {
        let (name, location) = (shell_word(self.name), self.mount.options(self.session));
        format!("`conclave transit {action} {name}{options}{location}`")
    }
}

pub(crate) fn is_about_missing_key(reason: &str) -> bool {
    let phrases = [
        "key not found",
        "key; not found",
        "\" not found",
        "no existing key named",
    ];
    phrases.iter().any(|phrase| reason.contains(phrase))
}

impl fmt::Display for Key<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (mount, namespace) = (self.mount.path(), in_namespace(self.session));
        write!(formatter, "{mount}/{}{namespace}", self.name)
    }
}

impl<'a> Body<'a> {
    /// Adds a field, unless it is `None`. A policy may restrict fields, so none is sent without need.
    pub(crate) fn with(mut self, name: &str, value: impl Into<Value>) -> Self {
        let value = Some(value.into()).filter(|value| !value.is_null());
        self.fields.extend(value.map(|value| (name.to_owned(), value)));
        self
    }

    /// Adds a field if it is true.
    pub(crate) fn with_flag(self, name: &str, is_set: bool) -> Self {
        self.with(name, is_set.then_some(true))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.fields.is_empty() && self.secrets.is_empty()
    }

    pub(crate) fn with_secret(mut self, name: &'static str, value: &'a str) -> Self {
        self.secrets.insert(name, value);
        self
    }
}

//! The `--mount` and `--namespace` options, and the secret that a command names.

mod command_line;
mod mount_query;
mod resolver;

pub use conclave_types::shell::shell_word;
pub use mount_query::{auth_mounts, engine_mounts, list_mounts};
pub use resolver::{NameKind, Resolver};

use super::{CliError, connection::Connection, output::Format};
use clap::{Args, builder::NonEmptyStringValueParser};
use conclave_client::{Client, ClientError, StoreClient, store::Location, views::MountDescription};
use conclave_proto::{mount_query::MountQuery, printed_name};
use conclave_vault_client::Phrase;
use futures::{FutureExt, future::LocalBoxFuture};
use std::{
    fmt,
    io::{self, IsTerminal},
};

/// The KV mount that holds the secrets.
///
/// Empty values are rejected, so that an unset shell variable does not select the default mount.
#[derive(Args, Debug, Clone)]
pub struct LocationArgs {
    /// The path of the KV mount. Default: the default mount, secret/
    #[arg(long, value_name = "PATH", value_parser = NonEmptyStringValueParser::new())]
    mount: Option<String>,
    /// The mount's namespace, as a path from the root namespace, or "root". Default: that of the context, or the root
    /// namespace
    #[arg(long, value_name = "PATH", value_parser = NonEmptyStringValueParser::new())]
    namespace: Option<String>,
    /// Take a name literally, even if it starts like a mount
    #[arg(long)]
    literal: bool,
}

impl LocationArgs {
    /// The mount that these options name, in the context's namespace unless they name one.
    pub fn resolve(&self, connection: &Connection) -> Result<Location, CliError> {
        let namespace = match &self.namespace {
            Some(namespace) => Some(namespace.clone()),
            None => connection.namespace()?,
        };
        Ok(Location::new(namespace.as_deref(), self.mount.as_deref()))
    }

    /// The resolver for names whose literal meaning is in `base`.
    pub fn resolver(&self, client: &Client, base: &Location) -> Resolver {
        Resolver::new(client.clone(), base.clone(), self.literal)
            .with_explicit_namespace(self.namespace.is_some())
    }

    /// The namespace that the option names.
    pub fn namespace(&self) -> Option<&str> {
        self.namespace.as_deref()
    }

    /// Whether `--literal` is given.
    pub fn is_literal(&self) -> bool {
        self.literal
    }

    /// The mount that these options name, with these defaults for what they omit.
    pub fn or_defaults(&self, namespace: Option<&str>, mount: Option<&str>) -> Location {
        Location::new(self.namespace().or(namespace), self.mount.as_deref().or(mount))
    }

    /// These options as shell words, each after a space, for a suggested command.
    fn to_options(&self) -> String {
        let option = |name: &str, value: Option<&str>| {
            value.map_or_else(String::new, |value| format!(" --{name} {}", shell_word(value)))
        };
        option("namespace", self.namespace.as_deref())
            + &option("mount", self.mount.as_deref())
            + if self.literal { " --literal" } else { "" }
    }
}

/// What a command does with its secret.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Intent {
    Read,
    /// It changes a secret that exists.
    Change,
    /// It writes a value, and creates the secret if necessary.
    Create,
}

/// The secret that a command names, and the client that reaches it.
pub struct SecretTarget<'a> {
    pub client: Client,
    pub location: Location,
    /// The name in the mount.
    pub name: &'a str,
    typed_name: &'a str,
    intent: Intent,
    format: Format,
    resolver: Resolver,
    options: &'a LocationArgs,
    connection: &'a Connection,
}

impl<'a> SecretTarget<'a> {
    /// Does [`Self::locate`] and [`Self::check`]. To read a name without `//`, it sends no request.
    pub async fn resolve(
        name: &'a str,
        options: &'a LocationArgs,
        connection: &'a Connection,
        intent: Intent,
        format: Format,
    ) -> Result<Self, CliError> {
        let target = Self::locate(name, options, connection, intent, format).await?;
        target.check().await?;
        Ok(target)
    }

    /// Finds the name's mount.
    pub fn locate(
        typed_name: &'a str,
        options: &'a LocationArgs,
        connection: &'a Connection,
        intent: Intent,
        format: Format,
    ) -> LocalBoxFuture<'a, Result<Self, CliError>> {
        async move {
            let client = connection.client()?;
            let mut resolver = options.resolver(&client, &options.resolve(connection)?);
            let (location, name) = resolver.locate(typed_name, NameKind::Secret).await?;
            if name != typed_name {
                resolver = resolver.within(&location);
            } else if intent == Intent::Read {
                resolver.warn_if_ambiguous(name, format).await;
            }
            Ok(Self {
                client,
                location,
                name,
                typed_name,
                intent,
                format,
                resolver,
                options,
                connection,
            })
        }
        .boxed_local()
    }

    /// Stops a change if only the name's reading as Vault's full path is an existing secret.
    pub fn check(&self) -> LocalBoxFuture<'_, Result<(), CliError>> {
        async move {
            let to_error = match self.intent {
                Intent::Read => return Ok(()),
                Intent::Change => ClientError::NotFound,
                Intent::Create => ClientError::Invalid,
            };
            match self.resolver.check_change(self.name, self.format).await? {
                Some(reason) => Err(to_error(reason).into()),
                None => Ok(()),
            }
        }
        .boxed_local()
    }

    /// The name as it was given, which selects this secret together with the same options.
    pub fn typed_name(&self) -> &str {
        self.typed_name
    }

    pub fn store(&self) -> StoreClient {
        self.client.store(&self.location)
    }

    /// The client for setec's routes, if the secret is in the default mount. Nodes of every version serve them.
    pub fn setec(&self) -> Option<&Client> {
        self.location.is_default().then_some(&self.client)
    }

    /// Takes the result of the command's last request, `action`. Explains an error, and otherwise warns of a split `secret/`.
    pub async fn explain<T>(&self, action: &str, result: Result<T, ClientError>) -> Result<T, CliError> {
        match result {
            Ok(value) => {
                // A script's successful read stays one request.
                if self.intent != Intent::Read || io::stdout().is_terminal() {
                    self.resolver.warn_if_split(self.format).await;
                }
                Ok(value)
            }
            Err(error) => Err(self.explain_error(action, error).await),
        }
    }

    /// Adds the caller, the secret and the name's other meaning to the error of `action`.
    pub fn explain_error<'s>(&'s self, action: &'s str, error: ClientError) -> LocalBoxFuture<'s, CliError> {
        async move {
            // The secret exists, so its name needs no hint.
            if matches!(&error, ClientError::NotFound(message) if Phrase::VersionNotAvailable.is_in(message)) {
                let command = self.command("secret show --long");
                let message = format!(
                    "the version is not available: {self}; `{command}` shows whether it is deleted, expired or disabled"
                );
                return ClientError::NotFound(message).into();
            }
            let error = self.connection.explain_denial(error, action, Some(self.name));
            CliError::from(self.resolver.explain(self.name, NameKind::Secret, error).await)
        }.boxed_local()
    }

    /// See [`Resolver::hint`].
    pub async fn mount_hint(&self) -> Option<String> {
        self.resolver.hint(self.name).await
    }

    /// A hint if the name may also mean a secret that exists in a mount.
    pub async fn other_secret_hint(&self) -> Option<String> {
        self.resolver.hint_unless_missing(self.name).await
    }

    /// A command line that applies `subcommand` to this secret, for the user to copy.
    pub fn command(&self, subcommand: &str) -> String {
        let separator = if self.typed_name.starts_with('-') {
            " --"
        } else {
            ""
        };
        let mut options = self.options.to_options();
        if let Some(context) = self.connection.context_name() {
            options = format!(" --context {}{options}", shell_word(context));
        }
        format!(
            "conclave {subcommand}{options}{separator} {}",
            shell_word(self.typed_name)
        )
    }
}

/// The quoted name, with the mount unless that is the default one.
impl fmt::Display for SecretTarget<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.location.is_default() {
            write!(f, "{:?}", self.name)
        } else {
            write!(f, "{:?}", printed(&self.location, self.name))
        }
    }
}

/// A secret's or directory's name as every command takes it.
pub fn printed(location: &Location, name: &str) -> String {
    printed_name::format(&location.to_string(), location.is_default(), name)
}

/// The KV mounts that the caller can see in the location's namespace and below it. They are only for hints, so a failed
/// request counts as no mounts.
pub async fn kv_mounts(client: &Client, location: &Location) -> Vec<MountDescription> {
    let mounts = client.mounts(location.namespace.as_deref()).await;
    let mut mounts = mounts.unwrap_or_default();
    mounts.retain(|mount| mount.kv_version.is_some());
    mounts
}

/// The KV mount that `location` selects. `None` if the caller cannot see it, or if the request fails.
pub async fn selected_kv_mount(client: &Client, location: &Location) -> Option<MountDescription> {
    let mounts = list_mounts(client, &MountQuery::for_location(location))
        .await
        .ok()?;
    mounts
        .into_iter()
        .find(|mount| mount.kv_version.is_some() && selects(location, mount))
}

/// A mount's path from the root namespace, with a trailing slash.
pub fn full_path(mount: &MountDescription) -> String {
    match mount.namespace.as_str() {
        "" => mount.path.clone(),
        namespace => format!("{namespace}/{}", mount.path),
    }
}

/// Whether `location` selects this mount.
pub fn selects(location: &Location, mount: &MountDescription) -> bool {
    if location.is_default() {
        mount.is_default
    } else {
        full_path(mount) == location.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shell_words_are_quoted_when_needed() {
        assert_eq!(shell_word("app/db-1.key"), "app/db-1.key");
        assert_eq!(shell_word("it's $HOME"), r"'it'\''s $HOME'");
        assert_eq!(shell_word(""), "''");
    }
}

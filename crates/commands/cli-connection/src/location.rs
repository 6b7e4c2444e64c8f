//! The `--mount` and `--namespace` options, the secret that a command names, and the hints for a user who looks for a
//! secret in the wrong mount.

use super::{
    CliError,
    connection::{Connection, is_invalid_token},
};
use clap::{Args, builder::NonEmptyStringValueParser};
use conclave_client::{Client, ClientError, StoreClient, store::Location, views::MountDescription};
pub use conclave_types::shell::shell_word;
use std::fmt;

/// How a node's error starts if a version exists but cannot be read.
pub const VERSION_NOT_AVAILABLE: &str = "the version is not available";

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

    /// The namespace that the option names.
    pub fn namespace(&self) -> Option<&str> {
        self.namespace.as_deref()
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
        option("namespace", self.namespace.as_deref()) + &option("mount", self.mount.as_deref())
    }
}

/// The secret that a command names, and the client that reaches it.
pub struct SecretTarget<'a> {
    pub client: Client,
    pub location: Location,
    pub name: &'a str,
    options: &'a LocationArgs,
    connection: &'a Connection,
}

impl<'a> SecretTarget<'a> {
    pub fn new(
        name: &'a str,
        options: &'a LocationArgs,
        connection: &'a Connection,
    ) -> Result<Self, CliError> {
        Ok(Self {
            client: connection.client()?,
            location: options.resolve(connection)?,
            name,
            options,
            connection,
        })
    }

    pub fn store(&self) -> StoreClient {
        self.client.store(&self.location)
    }

    /// The client for setec's routes, if the secret is in the default mount. Nodes of every version serve them.
    pub fn setec(&self) -> Option<&Client> {
        self.location.is_default().then_some(&self.client)
    }

    /// Adds the caller, the secret and a hint to the error of `action`.
    pub async fn explain<T>(&self, action: &str, result: Result<T, ClientError>) -> Result<T, CliError> {
        let error = match result {
            Ok(value) => return Ok(value),
            // The secret exists, so its name needs no hint.
            Err(ClientError::NotFound(message)) if message.starts_with(VERSION_NOT_AVAILABLE) => {
                let command = self.command("info --long");
                let message = format!(
                    "{VERSION_NOT_AVAILABLE}: {self}; `{command}` shows whether it is deleted, expired or disabled"
                );
                return Err(ClientError::NotFound(message).into());
            }
            Err(error) => self.connection.explain_denial(error, action, Some(self.name)),
        };
        Err(explain_not_found(&self.client, &self.location, self.name, error)
            .await
            .into())
    }

    /// See [`mount_hint`].
    pub async fn mount_hint(&self) -> Option<String> {
        mount_hint(&self.client, &self.location, self.name).await
    }

    /// A command line that applies `subcommand` to this secret, for the user to copy.
    pub fn command(&self, subcommand: &str) -> String {
        let separator = if self.name.starts_with('-') { " --" } else { "" };
        let mut options = self.options.to_options();
        if let Some(context) = self.connection.context_name() {
            options = format!(" --context {}{options}", shell_word(context));
        }
        format!(
            "conclave {subcommand}{options}{separator} {}",
            shell_word(self.name)
        )
    }
}

/// The quoted name, with the mount unless that is the default one.
impl fmt::Display for SecretTarget<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.location.is_default() {
            write!(f, "{:?}", self.name)
        } else {
            write!(f, "{:?} in {}", self.name, self.location)
        }
    }
}

/// Adds [`mount_hint`] to the error for a secret that was not found. It also adds it to a denial, which is what a caller
/// gets whose permissions are in the other mount, unless the credential is no longer valid. Other errors are unchanged.
pub async fn explain_not_found(
    client: &Client,
    location: &Location,
    name: &str,
    error: ClientError,
) -> ClientError {
    let with_hint = |message: String, hint: Option<String>| match hint {
        Some(hint) => format!("{message}; {hint}"),
        None => message,
    };
    match error {
        ClientError::NotFound(mut message) => {
            // setec's API does not name the secret.
            let quoted_name = format!("{name:?}");
            if location.is_default() && !message.contains(&quoted_name) {
                message = format!("{message}: {quoted_name}");
            }
            ClientError::NotFound(with_hint(message, mount_hint(client, location, name).await))
        }
        ClientError::Denied(message) if message.starts_with("access denied") => {
            // A token that expires or is revoked during a request is denied as if it lacked a permission.
            match client.whoami().await {
                Err(ClientError::Denied(cause)) if is_invalid_token(&cause) => ClientError::Denied(cause),
                _ => ClientError::Denied(with_hint(message, mount_hint(client, location, name).await)),
            }
        }
        error => error,
    }
}

/// If no mount was given and `name`, or a prefix of names, starts with the path of a KV mount: a clause that says how to
/// address that mount.
pub async fn mount_hint(client: &Client, location: &Location, name: &str) -> Option<String> {
    if location.mount.is_some() || !name.contains('/') {
        return None;
    }
    hint_among(&kv_mounts(client, location).await, location, name)
}

/// The KV mounts that the caller can see in the location's namespace and below it. They are only for hints, so a failed
/// request counts as no mounts.
pub async fn kv_mounts(client: &Client, location: &Location) -> Vec<MountDescription> {
    let mounts = client.mounts(location.namespace.as_deref()).await;
    let mut mounts = mounts.unwrap_or_default();
    mounts.retain(|mount| mount.kv_version.is_some());
    mounts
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

fn hint_among(mounts: &[MountDescription], location: &Location, name: &str) -> Option<String> {
    // As in Vault, a path can start at the current namespace or at the root.
    let relative = location
        .namespace
        .as_ref()
        .map(|namespace| format!("{namespace}/{name}"));
    let paths = relative.as_deref().into_iter().chain([name]);
    let (mount, rest) = paths
        .flat_map(|path| mounts.iter().map(move |mount| (mount, path)))
        .find_map(|(mount, path)| Some((mount, path.strip_prefix(full_path(mount).as_str())?)))?;
    let mut words = Vec::new();
    if mount.namespace != location.namespace.as_deref().unwrap_or_default() {
        words.extend(["--namespace", mount.namespace.as_str()]);
    }
    words.extend(["--mount", mount.path.trim_end_matches('/')]);
    if !rest.is_empty() {
        words.push(rest);
    }
    let words: Vec<_> = words.into_iter().map(shell_word).collect();
    Some(format!(
        "{name:?} starts like the mount {}, but a name does not include its mount: use `{}`",
        full_path(mount),
        words.join(" ")
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hint(namespace: Option<&str>, name: &str) -> Option<String> {
        let mounts = [("", "secret/"), ("", "team/kv/"), ("eu", "apps/")].map(|(namespace, path)| {
            let mut mount = MountDescription::default();
            (mount.namespace, mount.path) = (namespace.to_owned(), path.to_owned());
            mount
        });
        hint_among(&mounts, &Location::new(namespace, None), name)
    }

    #[test]
    fn the_hint_has_the_options_for_the_mount() {
        for (namespace, name, options) in [
            (None, "secret/app/db", "`--mount secret app/db`"),
            (None, "team/kv/a b", "`--mount team/kv 'a b'`"),
            (None, "team/kv/", "`--mount team/kv`"),
            (None, "eu/apps/db", "`--namespace eu --mount apps db`"),
            (Some("eu"), "apps/db", "`--mount apps db`"),
            (Some("eu"), "eu/apps/db", "`--mount apps db`"),
        ] {
            let hint = hint(namespace, name).expect("a hint");
            assert!(hint.ends_with(options), "{hint}");
        }
        for name in ["team/db", "team/kv2/db", "apps/db"] {
            assert_eq!(hint(None, name), None);
        }
    }

    #[test]
    fn shell_words_are_quoted_when_needed() {
        assert_eq!(shell_word("app/db-1.key"), "app/db-1.key");
        assert_eq!(shell_word("it's $HOME"), r"'it'\''s $HOME'");
        assert_eq!(shell_word(""), "''");
    }
}

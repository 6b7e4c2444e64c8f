//! The options of `history` and `undo` that select secrets or configuration.

use clap::{Args, builder::NonEmptyStringValueParser};
use conclave_cli_connection::{
    connection::Connection,
    location::{LocationArgs, NameKind},
};
use conclave_cli_io::CliError;
use conclave_client::ClientError;
use conclave_proto::{
    history::{ConfigurationFilter, SecretFilter},
    mount_query::split_namespace,
    store::Location,
};
use futures::FutureExt;

const KINDS: [&str; 12] = [
    "secret",
    "configuration",
    "policy",
    "password-policy",
    "group",
    "person",
    "user",
    "role",
    "mapping",
    "settings",
    "mount",
    "namespace",
];

// No doc comment: clap would make it the description of a command.
#[derive(Args, Debug)]
pub struct Selection {
    /// Only the secrets whose names start with this text, or MOUNT//TEXT
    #[arg(long, value_name = "PREFIX", conflicts_with = "name", value_parser = NonEmptyStringValueParser::new())]
    prefix: Option<String>,
    /// Only objects of this kind, in one namespace. `configuration` is all but secrets; its --mount can be auth/PATH
    #[arg(long, value_name = "KIND", value_parser = KINDS)]
    kind: Option<String>,
    /// Only the object of that kind with this name
    #[arg(long, value_name = "NAME", requires = "kind", value_parser = NonEmptyStringValueParser::new())]
    name: Option<String>,
    #[command(flatten)]
    location: LocationArgs,
}

impl Selection {
    /// At most one of the filters. Without options there is none.
    pub async fn filters(
        &self,
        connection: &Connection,
    ) -> Result<(Option<SecretFilter>, Option<ConfigurationFilter>), CliError> {
        let location = self.location.resolve(connection)?;
        match self.kind.as_deref() {
            None if self.prefix.is_none() && location.mount.is_none() => match self.location.namespace() {
                None => Ok((None, None)),
                Some(_) => Err(CliError::Usage(
                    "--namespace needs --prefix, --mount or --kind, such as --kind configuration".to_owned(),
                )),
            },
            None | Some("secret") => {
                let (text, kind) = match &self.name {
                    Some(name) => (name.as_str(), NameKind::Secret),
                    None => (self.prefix.as_deref().unwrap_or_default(), NameKind::Prefix),
                };
                let resolver = self.location.resolver(&connection.client()?, &location);
                let (location, text) = resolver.locate_unambiguous(text, kind).await?;
                let (name, prefix) = match kind {
                    NameKind::Secret => (Some(text.to_owned()), String::new()),
                    NameKind::Prefix => (None, text.to_owned()),
                };
                Ok((
                    Some(SecretFilter {
                        location,
                        name,
                        prefix,
                    }),
                    None,
                ))
            }
            Some(_) if self.prefix.is_some() => Err(CliError::Usage(
                "--prefix selects secrets; select other objects with --name".to_owned(),
            )),
            Some(kind) => {
                let location = resolve_mount(connection, location).boxed_local().await?;
                let filter = ConfigurationFilter {
                    namespace: Some(location.namespace.unwrap_or_default()),
                    kind: (kind != "configuration").then(|| kind.replace('-', " ")),
                    mount: location.mount.map(|mount| format!("{mount}/")),
                    name: self.name.clone(),
                    object: None,
                };
                Ok((None, Some(filter)))
            }
        }
    }
}

/// Gives the selected mount its own namespace and path. `--mount` can start with namespaces, but a filter for configuration
/// compares the two separately.
async fn resolve_mount(connection: &Connection, location: Location) -> Result<Location, CliError> {
    let mount_path = location.mount.as_deref().unwrap_or_default();
    if !mount_path.contains('/') || mount_path.starts_with("auth/") {
        return Ok(location);
    }
    let client = connection.client()?;
    let mounts = match client.mounts(location.namespace.as_deref()).await {
        Err(error @ ClientError::Unavailable(_)) => return Err(error.into()),
        // The command's own request reports a missing permission or namespace.
        mounts => mounts.unwrap_or_default(),
    };
    Ok(split_namespace(location, &mounts))
}

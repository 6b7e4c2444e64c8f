//! The history of one object, for the `history` subcommand of its noun.

use crate::{
    pages::{Changes, Extent},
    text,
};
use clap::Args;
use conclave_cli_connection::{
    connection::Connection,
    location::{Intent, LocationArgs, SecretTarget, printed, shell_word},
    vault::NamespaceArgs,
};
use conclave_cli_io::{
    CliError,
    output::{Format, one_line},
};
use conclave_proto::history::{ConfigurationFilter, HistoryQuery, SecretFilter};
use conclave_types::shell::namespace_option;
use std::collections::BTreeSet;

// No doc comment: clap would make it the description of a command.
#[derive(Args, Debug)]
pub struct ObjectHistory {
    /// Its name, also if it was deleted
    pub name: String,
    #[command(flatten)]
    extent: Extent,
    #[command(flatten)]
    pub scope: NamespaceArgs,
}

// No doc comment: clap would make it the description of a command.
#[derive(Args, Debug)]
pub struct SecretHistory {
    /// The secret's name, or MOUNT//NAME
    name: String,
    #[command(flatten)]
    extent: Extent,
    #[command(flatten)]
    location: LocationArgs,
    #[command(flatten)]
    connection: Connection,
}

impl ObjectHistory {
    /// Prints the changes of the object of this kind.
    pub async fn run(self, kind: &str, format: Format) -> Result<(), CliError> {
        self.print(&[(kind, &self.name)], format).await
    }

    /// Prints the changes of the objects that the name stands for, each given by its kind and name.
    pub async fn print(&self, objects: &[(&str, &str)], format: Format) -> Result<(), CliError> {
        let namespace = self.scope.namespace()?.unwrap_or_default();
        let filter = |kind: &str, name: Option<&str>, mount: Option<&str>| ConfigurationFilter {
            namespace: Some(namespace.clone()),
            kind: Some(kind.to_owned()),
            name: name.map(str::to_owned),
            mount: mount.map(str::to_owned),
            ..ConfigurationFilter::default()
        };
        let filters = objects.iter().flat_map(|&(kind, name)| {
            // Some of a mount's settings are objects inside it.
            let settings = (kind == "mount").then(|| filter("settings", None, Some(name)));
            [filter(kind, Some(name), None)].into_iter().chain(settings)
        });
        let queries = filters.map(|filter| HistoryQuery {
            configuration: Some(filter),
            ..self.extent.query()
        });
        let changes = Changes::read(&self.scope.connection.client()?, queries, self.extent.limit).await?;
        changes.print(format, text::details)?;
        if format == Format::Text && objects.iter().any(|&(kind, _)| kind == "person") {
            let mut command = "conclave history --kind group".to_owned();
            if self.scope.is_explicit() {
                command.push_str(&namespace_option(&namespace));
            }
            format.print_stderr(&format!("For memberships of groups and teams: {command}"));
        }
        Ok(())
    }
}

impl SecretHistory {
    pub async fn run(self, format: Format) -> Result<(), CliError> {
        let target =
            SecretTarget::resolve(&self.name, &self.location, &self.connection, Intent::Read, format).await?;
        let mut query = self.extent.query();
        query.secrets = Some(SecretFilter {
            location: target.location.clone(),
            name: Some(target.name.to_owned()),
            prefix: String::new(),
        });
        let changes = Changes::read(&target.client, [query], self.extent.limit).await?;
        changes.print(format, text::details)?;
        if format == Format::Text {
            let events = changes.changes.iter().flat_map(|change| &change.events);
            let previous_names: BTreeSet<&str> = events
                .filter_map(|event| event.secret.as_ref()?.previous_name.as_deref())
                .filter(|name| *name != target.name)
                .collect();
            let option = self
                .location
                .namespace()
                .map(namespace_option)
                .unwrap_or_default();
            for name in previous_names {
                let name = printed(&target.location, name);
                let command = format!("conclave secret history {}{option}", shell_word(&name));
                format.print_stderr(&one_line(&format!("For the changes before the move: {command}")));
            }
        }
        Ok(())
    }
}

//! `conclave history`.

use crate::{
    Selection,
    pages::{Changes, Extent, post},
    text,
};
use clap::{Args, Subcommand};
use conclave_cli_connection::connection::Connection;
use conclave_cli_io::{CliError, input::Confirmation, output::Format, progress::to_mib, units};
use conclave_client::{ClientError, Repetition};
use conclave_proto::history::{HistoryQuery, HistoryRetention};
use futures::{FutureExt, future::LocalBoxFuture};

/// List who changed what, newest first
///
/// A change is what one command or request did to secrets, policies, roles, groups, people, mounts or namespaces. Without
/// `audit`, it lists only the objects that you may read. `conclave undo` reverses a change.
#[derive(Args, Debug)]
#[command(args_conflicts_with_subcommands = true)]
pub struct History {
    #[command(subcommand)]
    action: Option<Action>,
    #[command(flatten)]
    extent: Extent,
    #[command(flatten)]
    selection: Selection,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Subcommand, Debug)]
enum Action {
    /// Show the versions, lines, fields and members that a change affected
    Show {
        /// The change's ID, from `conclave history`
        change: String,
        #[command(flatten)]
        connection: Connection,
    },
    Retention(Retention),
}

/// Show or set how much history is kept
///
/// The oldest changes are dropped when either limit is reached. Requires `operate`.
#[derive(Args, Debug)]
struct Retention {
    /// Keep changes for this long, in whole days
    #[arg(long, value_name = "DURATION", value_parser = units::parse_days)]
    max_age: Option<u32>,
    /// The space for the history of secrets, and again for that of configuration
    #[arg(long, value_name = "SIZE", value_parser = units::bytes(1..=u64::MAX))]
    max_size: Option<u64>,
    #[command(flatten)]
    confirmation: Confirmation,
    #[command(flatten)]
    connection: Connection,
}

impl History {
    pub fn run(self, format: Format) -> LocalBoxFuture<'static, Result<(), CliError>> {
        async move {
            match &self.action {
                None => self.list(format).await,
                Some(Action::Show { change, connection }) => show(change, connection, format).await,
                Some(Action::Retention(retention)) => retention.run(format).await,
            }
        }
        .boxed_local()
    }

    async fn list(&self, format: Format) -> Result<(), CliError> {
        let mut query = self.extent.query();
        (query.secrets, query.configuration) = self.selection.filters(&self.connection).await?;
        query.events_per_change = (format == Format::Text).then_some(1);
        let changes = Changes::read(&self.connection.client()?, [query], self.extent.limit).await?;
        changes.print(format, text::overview)
    }
}

async fn show(id: &str, connection: &Connection, format: Format) -> Result<(), CliError> {
    let query = HistoryQuery {
        change: Some(id.to_owned()),
        ..HistoryQuery::default()
    };
    let changes = Changes::read(&connection.client()?, [query], 1).await?;
    if changes.changes.is_empty() {
        let omissions: String = changes.omissions().flat_map(|omission| [" ", omission]).collect();
        return Err(ClientError::NotFound(format!("no change {id} was found.{omissions}")).into());
    }
    changes.print(format, text::details)
}

impl Retention {
    async fn run(&self, format: Format) -> Result<(), CliError> {
        let (client, route) = (self.connection.client()?, "history/retention");
        let current = post(&client, route, &HistoryRetention::default(), Repetition::Harmless).await;
        let mut retention: HistoryRetention = current.map_err(ClientError::of_reading)?;
        let request = HistoryRetention {
            keep_days: self.max_age,
            limit_bytes: self.max_size,
        };
        if self.max_age.is_some_and(|days| Some(days) < retention.keep_days)
            || self
                .max_size
                .is_some_and(|bytes| Some(bytes) < retention.limit_bytes)
        {
            self.confirmation
                .require("Lower the limit? The changes beyond it are dropped permanently.")?;
        }
        if request != HistoryRetention::default() {
            retention = post(&client, route, &request, Repetition::Harmful).await?;
        }
        let size = match retention.limit_bytes.unwrap_or_default() {
            bytes if bytes < (1 << 20) => format!("{} KiB", bytes.div_ceil(1 << 10)),
            bytes => format!("{} MiB", to_mib(bytes)),
        };
        format.print(&retention, || {
            format!(
                "History is kept for {} days, in at most {size} each for secrets and configuration.",
                retention.keep_days.unwrap_or_default(),
            )
        })
    }
}

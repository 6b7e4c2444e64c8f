//! The options and the loop that `conclave audit follow` and `conclave event follow` share.
//!
//! Invariant: the stored cursor advances only after an event was printed or accepted by the webhook.
//!
//! | module | purpose |
//! |---|---|
//! | `cursor_file` | stores the stream position in a file |
//! | `webhook` | posts events to an HTTPS endpoint |
//! | `vault` | prints entries in the format of Vault's audit devices |
//!
//! May depend on `conclave-cli-connection`, `conclave-cli-io`, `conclave-outbound` and the crates below them.
//!
//! The supported API is `conclave-client` plus the items already released; everything else is internal.

mod cursor_file;
mod vault;
mod webhook;

pub use vault::{AlternateFormat, write as write_for_vault};

use clap::Args;
use conclave_cli_connection::connection::Connection;
use conclave_cli_io::{
    CliError, new_file,
    output::{self, Columns, Format, cells},
};
use conclave_client::{Follower, Received};
use conclave_proto::events::{PrunedEvent, StreamRequest};
use cursor_file::CursorFile;
use std::path::PathBuf;
use webhook::WebhookOptions;

/// Where a stream starts, where its position is stored, and where its events go. The command must also have a
/// `--since` option.
#[derive(Args, Debug)]
pub struct FollowOptions {
    /// Store the stream position in this file, and resume from it next time. Delivery is at least once: if
    /// the command is killed, the last event or batch may be repeated with the same IDs
    #[arg(long, value_name = "FILE")]
    state: Option<PathBuf>,
    /// Start after the event with this ID; 0 starts at the oldest retained event. Default: new events only
    #[arg(long, value_name = "N", conflicts_with = "since")]
    after: Option<u64>,
    #[command(flatten)]
    webhook: WebhookOptions,
    #[command(flatten)]
    pub connection: Connection,
}

impl FollowOptions {
    /// Builds the stream request. A stored position overrides `--after` and `--since`.
    pub fn request(&self, since_ms: Option<u64>, until_ms: Option<u64>) -> Result<StreamRequest, CliError> {
        let stored_id = self.cursor()?.and_then(|cursor| cursor.last_event_id());
        Ok(StreamRequest {
            after: stored_id.or(self.after),
            since_ms: since_ms.filter(|_| stored_id.is_none()),
            until_ms,
            ..StreamRequest::default()
        })
    }

    /// Whether events are posted instead of printed.
    pub fn has_webhook(&self) -> bool {
        self.webhook.is_set()
    }

    /// Prints or posts events until the stream ends or standard output is closed.
    pub async fn deliver_all<const COLUMNS: usize>(
        &self,
        follower: Follower,
        format: Format,
        headings: [&str; COLUMNS],
        row: impl Fn(&Received) -> Result<[String; COLUMNS], CliError>,
    ) -> Result<(), CliError> {
        if let Some(webhook) = self.webhook.open(self.connection.timeout())? {
            let (follower, cursor) = self.resume(follower)?;
            return webhook.deliver_all(follower, cursor).await;
        }
        let mut columns = Columns::default();
        if format == Format::Text && !format.write_line(&columns.line(headings))? {
            return Ok(());
        }
        self.for_each_event(follower, async |message: &Received| {
            print(message, format, &mut columns, &row)
        })
        .await
    }

    /// Passes each event to `take`, until the stream ends or `take` returns false.
    pub async fn for_each_event(
        &self,
        follower: Follower,
        mut take: impl AsyncFnMut(&Received) -> Result<bool, CliError>,
    ) -> Result<(), CliError> {
        let (mut follower, mut cursor) = self.resume(follower)?;
        while let Some(stream_item) = follower.next().await? {
            if let Some(message) = &stream_item.event
                && !take(message).await?
            {
                return Ok(());
            }
            if let Some(cursor) = &mut cursor {
                cursor.store(stream_item.after, follower.log_name())?;
            }
        }
        Ok(())
    }

    /// Opens the `--state` file, and binds the follower to the audit log that its position belongs to.
    fn resume(&self, follower: Follower) -> Result<(Follower, Option<CursorFile>), CliError> {
        let cursor = self.cursor()?;
        let follower = match cursor.as_ref().and_then(CursorFile::log_name) {
            Some(log_name) => follower.expecting_log(log_name.to_owned()),
            None => follower,
        };
        Ok((follower, cursor))
    }

    fn cursor(&self) -> Result<Option<CursorFile>, CliError> {
        self.state.as_deref().map(CursorFile::open).transpose()
    }
}

/// Prints an event. Returns false if standard output is closed.
fn print<const COLUMNS: usize>(
    message: &Received,
    format: Format,
    columns: &mut Columns<COLUMNS>,
    row: impl Fn(&Received) -> Result<[String; COLUMNS], CliError>,
) -> Result<bool, CliError> {
    match format {
        Format::Json => format.write_line(&message.json),
        Format::Text if message.event.kind == PrunedEvent::KIND => report_pruned(message).map(|()| true),
        Format::Text => format.write_line(&columns.line(cells(&row(message)?))),
    }
}

/// Reports a range of pruned events on standard error.
pub fn report_pruned(message: &Received) -> Result<(), CliError> {
    let PrunedEvent { first, last } = data(message)?;
    output::print_stderr(&format!(
        "Events {first} to {last} are missing because they were pruned or lost."
    ));
    Ok(())
}

/// Deserializes an event's `data` field.
pub fn data<T: serde::de::DeserializeOwned>(message: &Received) -> Result<T, CliError> {
    let data = serde_json::from_value(message.event.data.clone());
    data.map_err(|error| CliError::Other(format!("cannot parse an event: {error}")))
}

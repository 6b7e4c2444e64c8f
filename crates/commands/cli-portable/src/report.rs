//! `conclave report`: answers from the audit log, usage and the current permissions.
//!
//! Rows go to standard output. Progress, the covered period and notices go to standard error.

use crate::{
    CliError,
    audit::{
        coverage::{print_coverage, print_default_mount_note, print_notice},
        rows::{RowFormat, RowFormatArgs, RowWriter},
        selection::{EntryFilterArgs, MountArgs},
    },
    connection::Connection,
    output::Format,
    progress::Progress,
    units::{parse_duration, to_ms},
};
use clap::{Args, Subcommand};
use conclave_cli_io::period::{Period, parse_time, to_unix_ms};
use conclave_client::{Client, ClientError};
use conclave_proto::audit_search::AuditSearchRequest;
use conclave_proto::reports::{
    AccessRow, ConsumerRow, ExposureRow, ReportLine, ReportProgress, ReportRequest, ReportRow, ReportSummary,
    StaleRow,
};
use conclave_types::grants::Principal;
use std::{
    io::{self, IsTerminal},
    time::Duration,
};

/// Find out what a leaked token read, who uses or can read a secret, and which secrets are stale
///
/// Reports require the audit permission, are audited, and never show a value.
#[derive(Args, Debug)]
pub struct Report {
    #[command(subcommand)]
    command: ReportCommand,
}

#[derive(Subcommand, Debug)]
enum ReportCommand {
    Exposure(Box<Exposure>),
    Consumers(Box<Consumers>),
    Access(Box<Access>),
    Stale(Box<Stale>),
}

/// List what an identity or token read and changed, and which secrets must be rotated
///
/// Includes the credentials that it created or unwrapped, and the backups and audit exports that it took. Covers all
/// mounts and namespaces unless you select some.
///
/// A version counts as replaced only if none of its fields is still in use. That comparison needs permission to read
/// the secret, and is audited; without it, the status is unknown.
#[derive(Args, Debug)]
#[command(mut_arg("identity", |arg| arg.hide(true)), mut_arg("outcome", |arg| arg.hide(true)))]
struct Exposure {
    /// A person or application, the accessor of a token, wrapping token or secret ID, a principal, or user:NAME, role:NAME, entity:NAME, entity:ID, device:NAME, key:NAME or
    /// tag:NAME
    #[arg(value_name = "IDENTITY", conflicts_with = "identity")]
    who: String,
    /// Only this secret: NAME in the default or selected mounts, MOUNT//NAME, or Vault's full path; * matches anything
    #[arg(long, value_name = "NAME")]
    secret: Option<String>,
    #[command(flatten)]
    period: Period,
    #[command(flatten)]
    entries: EntryFilterArgs,
    #[command(flatten)]
    shared: SharedArgs,
}

/// List who reads or polls a secret, which version each one has, and when it last asked
#[derive(Args, Debug)]
#[command(mut_arg("action", |arg| arg.hide(true)), mut_arg("outcome", |arg| arg.hide(true)))]
struct Consumers {
    /// NAME in the default or selected mounts, MOUNT//NAME, or Vault's full path; * matches anything
    secret: String,
    #[command(flatten)]
    period: Period,
    #[command(flatten)]
    entries: EntryFilterArgs,
    #[command(flatten)]
    shared: SharedArgs,
}

/// List who can read, write or delete a secret, with the deciding grant or policy rule
#[derive(Args, Debug)]
struct Access {
    /// NAME in the default or selected mounts, MOUNT//NAME, or Vault's full path; * matches anything
    secret: String,
    /// Who could at this time, such as 2026-01-31, 09:00 or "2 days ago", from history. Tokens, API keys, devices and
    /// grants files are then unknown
    #[arg(long, value_name = "TIME", value_parser = parse_time, allow_hyphen_values = true)]
    at: Option<jiff::Timestamp>,
    #[command(flatten)]
    shared: SharedArgs,
}

/// List unused secrets, secrets past their rotate_every metadata, and versions that expire soon
///
/// Covers all mounts and namespaces unless you select some.
#[derive(Args, Debug)]
struct Stale {
    /// List secrets that were neither read nor polled for this long, such as 30d. Default: the node's
    /// usage.unused_after_days
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    older_than: Option<Duration>,
    /// List versions that expire within this time. Default: 7d
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    expires_within: Option<Duration>,
    /// Only this secret: NAME in the default or selected mounts, MOUNT//NAME, or Vault's full path; * matches anything
    #[arg(long, value_name = "NAME")]
    secret: Option<String>,
    #[command(flatten)]
    shared: SharedArgs,
}

// The options of every report. No doc comment: clap would make it the description of each command.
#[derive(Args, Debug)]
struct SharedArgs {
    #[command(flatten)]
    mounts: MountArgs,
    #[command(flatten)]
    rows: RowFormatArgs,
    #[command(flatten)]
    connection: Connection,
}

impl Report {
    pub async fn run(self, format: Format) -> Result<(), CliError> {
        let mut request = ReportRequest::default();
        let selection = &mut request.selection;
        match self.command {
            ReportCommand::Exposure(command) => {
                command.entries.apply(selection);
                selection.identity = Some(command.who);
                selection.secret = command.secret;
                (selection.since_ms, selection.until_ms) =
                    (command.period.since_ms(), command.period.until_ms());
                command.shared.print::<ExposureRow>(request, format).await
            }
            ReportCommand::Consumers(command) => {
                command.entries.apply(selection);
                selection.secret = Some(command.secret);
                (selection.since_ms, selection.until_ms) =
                    (command.period.since_ms(), command.period.until_ms());
                command.shared.print::<ConsumerRow>(request, format).await
            }
            ReportCommand::Access(command) => {
                selection.secret = Some(command.secret);
                selection.until_ms = command.at.map(to_unix_ms);
                command.shared.print::<AccessRow>(request, format).await
            }
            ReportCommand::Stale(command) => {
                selection.secret = command.secret;
                request.older_than_ms = command.older_than.map(to_ms);
                request.expiring_within_ms = command.expires_within.map(to_ms);
                command.shared.print::<StaleRow>(request, format).await
            }
        }
    }
}

impl SharedArgs {
    async fn print<Row: ReportRow>(
        &self,
        mut request: ReportRequest,
        format: Format,
    ) -> Result<(), CliError> {
        self.mounts.apply(&mut request.selection);
        let row_format = self.rows.resolve(format)?;
        let cells = if row_format == RowFormat::Table {
            Row::table_cells
        } else {
            Row::cells
        };
        let mut writer = RowWriter::new(row_format, Row::COLUMNS);
        let client = self.connection.client()?;
        let mut progress = Some(Progress::start(format, Row::REPORT.to_owned()));
        let mut report = client.report::<Row>(&request).await.map_err(explain_old_node)?;
        let shares_terminal = io::stdout().is_terminal();
        let mut summary = ReportSummary::default();
        while let Some(line) = report.next().await.map_err(explain_not_found)? {
            match line {
                ReportLine::Progress(ReportProgress { done, total }) => {
                    if let Some(progress) = &progress {
                        progress.set_position(done, total);
                        progress.set_message(format!("{}: {done} examined", Row::REPORT));
                    }
                }
                ReportLine::Row(row) => {
                    // The bar would be drawn over the rows.
                    progress = progress.filter(|_| !shares_terminal);
                    if !writer.write(&row, || cells(&row))? {
                        return Ok(());
                    }
                }
                ReportLine::Summary(last) => summary = *last,
                _ => {}
            }
        }
        drop(progress);
        if let Some(identity) = request
            .selection
            .identity
            .as_deref()
            .filter(|_| summary.rows == 0 && summary.rejected.is_empty())
        {
            reject_unknown_name(&client, identity).await?;
        }
        writer.finish()?;
        if format == Format::Text
            && summary.rows == 0
            && summary.rejected.is_empty()
            && request.selection.identity.is_some()
        {
            format
                .warn("nothing matches this identity. A misspelled one gives the same result, so check it.");
        }
        // A secret that was found needs no note about other mounts.
        if format == Format::Text && summary.rows > 0 {
            request.selection.secret.take_if(|name| !name.contains('*'));
        }
        if format == Format::Text && summary.rows > 0 && Row::REPORT == StaleRow::REPORT {
            format.print_stderr(
                "An application that reads a secret only at startup, or watches only its metadata, leaves it `unused`. Check \
                 `conclave report consumers NAME`, and remove it with `conclave secret soft-delete`, which can be undone.",
            );
        }
        print_summary(format, &request, &summary);
        Ok(())
    }
}

/// Fails for a plain name that no audit entry has, because a typo must not pass for a caller who read nothing.
async fn reject_unknown_name(client: &Client, identity: &str) -> Result<(), CliError> {
    let is_in_accessor = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
    let may_be_accessor = identity.len() >= 20 && identity.bytes().all(is_in_accessor)
        || conclave_types::accessor::vault_token_suffix(identity).is_some();
    if may_be_accessor || identity.contains(':') || identity.parse::<Principal>().is_ok() {
        return Ok(());
    }
    let mut request = AuditSearchRequest::default();
    (request.selection.identity, request.limit) = (Some(identity.to_owned()), Some(1));
    loop {
        let page = client.audit_search(&request).await?;
        if !page.records.is_empty() {
            return Ok(());
        }
        request.cursor = page.next;
        if request.cursor.is_none() {
            return Err(CliError::Invalid(
                "the audit log has no user, role or entity with this name. Unless it is misspelled, write user:NAME or \
                 role:NAME to get the report anyway"
                    .to_owned(),
            ));
        }
    }
}

/// Prints the notices, and then the coverage, so that a warning about pruning is the last line.
fn print_summary(format: Format, request: &ReportRequest, summary: &ReportSummary) {
    for notice in &summary.notices {
        print_notice(format, notice);
    }
    match &summary.coverage {
        Some(coverage) => print_coverage(format, &request.selection, coverage),
        None => print_default_mount_note(format, &request.selection),
    }
}

/// Release 0.4 rejects every time in the access report.
fn explain_old_node(error: ClientError) -> ClientError {
    match error.to_string().contains("describes the current permissions") {
        true => ClientError::Unavailable(
            "--at needs history, which begins when every node runs 0.5 or later".to_owned(),
        ),
        false => error,
    }
}

fn explain_not_found(error: ClientError) -> ClientError {
    match error {
        ClientError::NotFound(message) => ClientError::NotFound(format!(
            "{message}; for a mount other than secret/, write MOUNT//NAME or use --mount"
        )),
        other => other,
    }
}

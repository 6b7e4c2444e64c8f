//! `conclave import vault --all`: its options, progress display and report. `conclave-migration` does the work.

use super::{super::source_key, Vault, terraform_state, undelete::UndeleteDirectory};
use crate::{CliError, output::Format, progress::Progress};
use clap::{Args, ValueEnum};
use conclave_cli_connection::vault::TRANSIT_KEY_TYPES;
use conclave_client::{ClientError, KeyedClient};
use conclave_files::text;
use conclave_migration::{
    copy::{self, Choices, Credentials, OpenUndeleteLog, Options},
    progress::Progress as Steps,
    report::{Report, ReportFormat},
    secrets::undelete::UndeleteLog,
    server::Server,
};
use std::{
    cell::Cell,
    path::PathBuf,
    pin::pin,
    rc::Rc,
    sync::atomic::{AtomicBool, Ordering},
};
use tokio::signal::unix::{SignalKind, signal};
use zeroize::Zeroizing;

#[derive(Args, Debug)]
pub(super) struct WholeServer {
    /// Move everything that Conclave supports, and compare both servers afterwards
    #[arg(long, conflicts_with_all = ["mount", "to", "only_secrets"])]
    pub(super) all: bool,
    /// With --all: a TOML or JSON file with passwords, secret IDs, tokens, OIDC client secrets, reviewer JWTs,
    /// LDAP bind passwords, AWS keys and the root credentials of databases, which the source does not reveal
    #[arg(long, value_name = "FILE", requires = "all")]
    credentials: Option<PathBuf>,
    /// With --all: take the credentials and CA keys that Conclave lacks from this state of Terraform or OpenTofu, or with `-`
    /// from standard input. A user's password is tested with a login at the source. Can be repeated
    #[arg(long, value_name = "FILE", requires = "all")]
    terraform_state: Vec<PathBuf>,
    /// With --all: resolve the conflict at this path of the report with the source's object. `*` matches anything.
    /// Can be repeated
    #[arg(long, value_name = "PATH", requires = "all")]
    overwrite: Vec<String>,
    /// With --all: leave Conclave as it is at this path of the report. Permissions are still compared. `*` matches
    /// anything. Can be repeated
    #[arg(long, value_name = "PATH", requires = "all")]
    keep: Vec<String>,
    /// With --all: delete, recoverably, what an earlier import created and the source no longer has
    #[arg(long, requires = "all")]
    prune: bool,
    /// With --prune: permanently destroy the imported versions that were destroyed at the source, or that a lowered
    /// max_versions dropped there. Otherwise destroyed ones are only deleted, and dropped ones stay readable
    #[arg(long, requires = "prune")]
    destroy_versions: bool,
    /// With --all: after the copy, read every value from both servers again, also those that an earlier run verified
    #[arg(long, requires = "all", conflicts_with = "dry_run")]
    compare_all: bool,
    /// With --all: read CA keys, and the transit keys that are not exportable, from the source's storage, which changes nothing
    /// there. It needs raw_storage_endpoint in the source's configuration, and a token with `sudo` on sys/raw
    #[arg(long, requires = "all")]
    raw_storage: bool,
    /// With --all: set exportable and allow_plaintext_backup at the source for the transit key at this path of the report, in
    /// order to copy it. That cannot be undone there. `*` matches anything. Can be repeated
    #[arg(long, value_name = "PATH", requires = "all")]
    make_exportable: Vec<String>,
    /// With --all: the format of the report. Default: table, or json with --json
    #[arg(long = "format", value_name = "FORMAT", requires = "all")]
    report_format: Option<ReportFormatArgument>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
enum ReportFormatArgument {
    Table,
    Json,
    Markdown,
}

const CREDENTIALS_BYTES_MAX: u64 = 64 << 20;

impl Vault {
    pub(super) async fn copy_whole_server(
        &self,
        format: Format,
        directory: Option<&UndeleteDirectory>,
    ) -> Result<(), CliError> {
        let (report_format, output) = self.whole.formats(format)?;
        let token = source_key::read(self.token_file.as_deref(), "--token-file", "VAULT_TOKEN")?;
        let (ca_path, timeout) = (self.from_ca.as_deref(), self.connection.timeout());
        let http = KeyedClient::of_server(&self.address, ca_path, self.allow_http, timeout)?;
        let source = Server::new(http.following_redirects(), &token, &self.namespace)?;
        let client = self.connection.client()?;
        if let Some(directory) = directory {
            directory.finish_leftovers(&source, &client, self.dry_run).await?;
        }

        let open_journal = directory.map(|directory| {
            move |mount: &str| -> Result<Rc<dyn UndeleteLog>, ClientError> {
                let journal = directory.journal_below(mount);
                let journal = journal.map_err(|error| ClientError::Other(error.to_string()))?;
                Ok(Rc::new(journal))
            }
        });
        let options = Options {
            source_address: self.address.clone(),
            namespace: self.namespace.clone(),
            is_dry_run: self.dry_run,
            prunes: self.whole.prune,
            destroys_versions: self.whole.destroy_versions,
            compares_all: self.whole.compare_all,
            choices: Choices::new(&self.whole.overwrite, &self.whole.keep),
            key_types: &TRANSIT_KEY_TYPES,
            reads_raw_storage: self.whole.raw_storage,
            exportable_keys: self.whole.make_exportable.clone(),
            credentials: self.whole.read_credentials()?,
            terraform_state: terraform_state::read(&self.whole.terraform_state)?,
            concurrency: self.concurrency,
            open_undelete_log: open_journal.as_ref().map(|open| open as &OpenUndeleteLog<'_>),
        };
        let mut report = Report::new(self.dry_run);
        let (run_result, has_started) = {
            let (bar, has_started) = (Progress::start(format, "connecting".to_owned()), Cell::new(false));
            let show = |step: &str, position: u64, total: u64| {
                has_started.set(true);
                if position == 0 {
                    // A new step has its own estimate.
                    bar.set_position(0, 0);
                }
                bar.set_position(position, total);
                if bar.is_shown() {
                    // The source chose the names in it.
                    let step = step.escape_debug();
                    bar.set_message(if position == 0 {
                        step.to_string()
                    } else {
                        format!("{step}: {position}")
                    });
                }
            };
            let is_stopped = AtomicBool::new(false);
            let steps = Steps::new(&show, &is_stopped);
            let import = copy::copy_all(&source, &client, &options, &steps, &mut report);
            (run_until_signal(import, &is_stopped).await?, has_started.get())
        };
        if run_result.is_err() {
            report.mark_interrupted();
        }
        for note in directory.into_iter().flat_map(UndeleteDirectory::take_notes) {
            report.note(note);
        }
        if has_started || run_result.is_ok() {
            output.write_line(&report.render(report_format))?;
        }
        Ok(run_result.and_then(|()| report.result())?)
    }
}

impl WholeServer {
    /// The report's format, and how it is escaped.
    fn formats(&self, format: Format) -> Result<(ReportFormat, Format), CliError> {
        match (self.report_format, format) {
            (Some(ReportFormatArgument::Json), _) | (None, Format::Json) => {
                Ok((ReportFormat::Json, Format::Json))
            }
            (Some(_), Format::Json) => Err(CliError::Usage(
                "--json cannot be used with another --format".to_owned(),
            )),
            (Some(ReportFormatArgument::Markdown), _) => Ok((ReportFormat::Markdown, format)),
            _ => Ok((ReportFormat::Table, format)),
        }
    }

    fn read_credentials(&self) -> Result<Credentials, CliError> {
        let Some(path) = &self.credentials else {
            return Ok(Credentials::default());
        };
        let text =
            text::read(path, CREDENTIALS_BYTES_MAX).map_err(|error| CliError::Invalid(error.to_string()))?;
        Credentials::parse(&Zeroizing::new(text))
            .map_err(|reason| CliError::Invalid(format!("{}: {reason}", path.display())))
    }
}

/// Sets `is_stopped` at a signal, and lets `work` end at a safe point.
async fn run_until_signal<T>(work: impl Future<Output = T>, is_stopped: &AtomicBool) -> Result<T, CliError> {
    let (mut interrupt, mut terminate) = (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?);
    let mut work = pin!(work);
    tokio::select! {
        ended = &mut work => return Ok(ended),
        _ = interrupt.recv() => {}
        _ = terminate.recv() => {}
    }
    is_stopped.store(true, Ordering::Relaxed);
    Ok(work.await)
}

//! `conclave audit export`: writes decrypted audit entries with proofs that they are authentic and complete.
//!
//! | selection | file | proven complete |
//! |---|---|---|
//! | a period | one bundle | yes |
//! | secrets or mounts | one bundle per secret, under one checkpoint | yes, with receipts for paths and patterns |
//! | also actions or an outcome | the same, but other entries have no opening | yes |
//! | a caller, an API or a decision | one partial bundle | no: these are in the encrypted part |
//!
//! | module | purpose |
//! |---|---|
//! | `complete` | writes and checks a bundle that is proven complete |
//! | `secrets` | the export of secrets and mounts |
//! | `partial` | the export with a filter that cannot be proven |
//! | `windows` | what a period lacks because reads and uses of keys are counted |
//! | `wrong_time` | extends the period while the cluster's time is ahead |

mod complete;
mod partial;
mod secrets;
mod windows;
mod wrong_time;

use super::{
    NOTE_BYTES_MAX,
    checkpoint::warn_about_missing_signatures,
    coverage::{DEFAULT_MOUNT_NOTE, notice_and_gap_lines, print_notice},
    pruning::{pruned_export_warning, pruned_until_ms},
    selection::SelectionArgs,
};
use crate::{
    CliError,
    connection::{Connection, now_ms},
    new_file::NewFile,
    output::Format,
};
use clap::Args;
use conclave_audit::{
    Checkpoint, DATE_TOLERANCE_MS, action_name, format_time_ms, parse_action, parse_outcome,
};
use conclave_cli_connection::interruption::discard_on_signal;
use conclave_cli_io::replacement::Replacement;
use conclave_client::{Client, ClientError};
use conclave_files::text;
use conclave_proto::{
    audit_gap::{AuditGap, GapKind},
    audit_search::AuditSelection,
    bundle::{BundleHeader, BundleScope, ConsistencyProof, FORMAT},
    messages::{AuditCheckpoint, AuditCheckpointRequest},
};
use serde::Serialize;
use std::path::{Path, PathBuf};

/// Export audit entries with proofs, for `conclave audit verify`
///
/// --secret can be repeated. An export by secret, mount, action, outcome and time is proven complete. With any
/// other filter, only the entries themselves are proven, and `verify` needs --allow-partial.
#[derive(Args, Debug)]
pub(super) struct Export {
    /// The file to write, or "-" for standard output. It names callers and secrets but contains no values
    #[arg(long, short, value_name = "FILE")]
    output: PathBuf,
    #[command(flatten)]
    replacement: Replacement,
    #[command(flatten)]
    selection: SelectionArgs,
    /// An earlier checkpoint. The export then proves that the log extends it
    #[arg(long, value_name = "FILE")]
    previous: Option<PathBuf>,
    #[command(flatten)]
    connection: Connection,
}

/// The summary of an export.
#[derive(Default, Serialize)]
struct ExportSummary {
    records: u64,
    /// The number of entries in the whole log.
    size: u64,
    /// The nodes that have not signed the checkpoint.
    unsigned_by: Vec<String>,
    /// The number of secrets, if secrets or mounts were selected.
    secrets: Option<usize>,
    /// The start of the period, if one was requested.
    since_ms: Option<u64>,
    /// The end of the period: the requested one, or the checkpoint's time if that is earlier. If that is in the
    /// future, the start of the export.
    until_ms: u64,
    /// Whether the requested end and the checkpoint are both in the future by this host's clock.
    #[serde(skip)]
    ends_in_future: bool,
    /// The time up to which entries of the period were pruned, if any were.
    pruned_until_ms: Option<u64>,
    /// Whether a filter prevents a proof of completeness.
    partial: bool,
    notices: Vec<String>,
    /// What the export cannot know.
    gaps: Vec<AuditGap>,
}

/// One attempt at an export.
struct Exporter<'a> {
    client: &'a Client,
    format: Format,
    /// The filters. With several secrets, those of the first.
    selection: &'a AuditSelection,
    previous_size: Option<u64>,
    /// Whether the node has named the gaps. It knows them more exactly than a bundle shows them.
    has_node_gaps: bool,
    summary: ExportSummary,
}

/// The result of writing. `None`: entries were pruned before they were read, so the export must start again.
type Written = Result<Option<NewFile>, CliError>;

/// The maximum number of attempts if entries are pruned during the export.
const ATTEMPTS_MAX: usize = 5;

impl Export {
    pub(super) async fn run(self, format: Format) -> Result<(), CliError> {
        let mut selections = self.selection.selections()?;
        check_actions_and_outcome(&selections[0])?;
        let is_partial = partial::is_required(&selections[0]);
        if is_partial && selections.len() > 1 {
            return Err(CliError::Usage(
                "--secret can be repeated only with mount, action, outcome and time filters".to_owned(),
            ));
        }
        let client = self.connection.client()?;
        let previous_size = self.previous.as_deref().map(size_of_checkpoint).transpose()?;
        self.replacement.ask_on_terminal(&self.output)?;
        let extension_notice = wrong_time::extend_period(&client, &mut selections).await?;
        let selection = &selections[0];
        for _ in 0..ATTEMPTS_MAX {
            let file = NewFile::begin(&self.output, 0o600)?.keeping_secrets(format);
            discard_on_signal(&file)?;
            let (can_be_repeated, stream) = (file.is_restartable(), file.summary_stream());
            let start_ms = now_ms();
            let mut exporter = Exporter {
                client: &client,
                format,
                selection,
                previous_size,
                has_node_gaps: false,
                summary: ExportSummary::default(),
            };
            let bundle_file = if is_partial {
                Some(exporter.write_partial(file).await?)
            } else if secrets::are_selected(selection) {
                exporter.write_secrets(file, &selections).await?
            } else {
                let checkpoint = exporter.checkpoint(None).await?;
                let header = exporter.header(&checkpoint)?;
                exporter.note_windows().await?;
                exporter.write_complete(file, header).await?
            };
            let Some(file) = bundle_file else {
                if can_be_repeated {
                    continue;
                }
                let reason =
                    "audit entries were pruned during the export, so the output is incomplete; run it again";
                return Err(ClientError::Unavailable(reason.to_owned()).into());
            };
            file.finish()?;
            let mut summary = exporter.summary;
            let future_notice = summary.ends_in_future.then_some(wrong_time::FUTURE_NOTICE);
            if let Some(notice) = extension_notice.or(future_notice) {
                summary.until_ms = summary.until_ms.min(start_ms);
                summary.notices.push(notice.to_owned());
            }
            if selection.implies_default_mount() {
                summary.notices.push(DEFAULT_MOUNT_NOTE.to_owned());
            }
            if let Some(until_ms) = summary.pruned_until_ms {
                let text = format!("the log was pruned up to {}", format_time_ms(until_ms));
                let gap = AuditGap::new(GapKind::Pruned, text).during(None, Some(until_ms));
                gap.add_to(&mut summary.gaps);
            }
            format.print_to(stream, &summary, || {
                let ExportSummary { records, size, .. } = summary;
                format!("{records} records of {size}, in {}", self.output.display())
            })?;
            if format == Format::Text {
                print_notice(format, &summary.describe());
            }
            return Ok(());
        }
        let reason = "audit entries are pruned faster than they are read: raise the limit (`conclave audit \
             limit`), or archive them";
        Err(ClientError::Unavailable(reason.to_owned()).into())
    }
}

impl Exporter<'_> {
    /// Requests a checkpoint, with the proof for a secret in the default mount if one is named.
    async fn checkpoint(&self, secret: Option<String>) -> Result<AuditCheckpoint, ClientError> {
        let request = AuditCheckpointRequest {
            secret,
            previous_size: self.previous_size,
        };
        self.client.audit_checkpoint(&request).await
    }

    /// Builds the header of a bundle without a secret, and notes the checkpoint in the summary.
    fn header(&mut self, signed_checkpoint: &AuditCheckpoint) -> Result<BundleHeader, CliError> {
        let AuditSelection {
            since_ms, until_ms, ..
        } = *self.selection;
        let checkpoint = Checkpoint::read_unverified(&signed_checkpoint.checkpoint).map_err(unverifiable)?;
        let time_ms = checkpoint.date_ms();
        if since_ms.is_some_and(|since_ms| since_ms > time_ms) {
            return Err(CliError::Usage("--since is in the future".to_owned()));
        }
        if self.summary.unsigned_by != signed_checkpoint.unsigned_by {
            warn_about_missing_signatures(self.format, signed_checkpoint);
            self.summary
                .unsigned_by
                .clone_from(&signed_checkpoint.unsigned_by);
        }
        self.summary.size = signed_checkpoint.size;
        self.summary.since_ms = since_ms;
        self.summary.until_ms = until_ms.map_or(time_ms, |until_ms| until_ms.min(time_ms));
        self.summary.ends_in_future |= self.summary.until_ms > now_ms() + DATE_TOLERANCE_MS;
        // Verifiers compare the header's period with the entries' state times.
        let [since_ms, until_ms] =
            [since_ms, until_ms].map(|date_ms| checkpoint.calendar.state_bound_ms(date_ms));
        self.summary.pruned_until_ms = pruned_until_ms(&checkpoint, since_ms);
        let consistency_proof = self
            .previous_size
            .zip(signed_checkpoint.consistency_proof.clone());
        Ok(BundleHeader {
            conclave_audit_bundle: FORMAT,
            checkpoint: signed_checkpoint.checkpoint.clone(),
            secret: None,
            since_ms,
            until_ms,
            leaves: None,
            place_proof: Vec::new(),
            pruned: None,
            continues: consistency_proof.map(|(size, proof)| ConsistencyProof { size, proof }),
            scope: BundleScope {
                actions: leaf_actions(&self.selection.actions),
                outcome: self.selection.outcome.clone(),
                ..BundleScope::default()
            },
        })
    }
}

impl ExportSummary {
    /// The period, the notices and the warnings.
    fn describe(&self) -> String {
        let since = self.since_ms.max(self.pruned_until_ms);
        let since = since.map_or_else(|| "the start of the log".to_owned(), format_time_ms);
        let mut gaps = self.gaps.clone();
        gaps.retain(|gap| gap.kind != GapKind::Pruned);
        let exception = if gaps.is_empty() { "" } else { ", with gaps" };
        let mut lines = Vec::new();
        if self
            .pruned_until_ms
            .is_none_or(|pruned_ms| pruned_ms < self.until_ms)
            && self.since_ms <= Some(self.until_ms)
        {
            let until = format_time_ms(self.until_ms);
            lines.push(format!("Covers {since} to {until}{exception}."));
        } else if self.ends_in_future {
            lines.push(format!(
                "Covers only entries that are dated in the future{exception}."
            ));
        }
        lines.extend(notice_and_gap_lines(&self.notices, &gaps));
        lines.extend(self.pruned_until_ms.map(pruned_export_warning));
        if self.partial {
            lines.push(
                "WARNING: this export cannot be proven complete, so `verify` needs --allow-partial. Only \
                 secret, mount, action, outcome and time filters can be proven."
                    .to_owned(),
            );
        }
        lines.join("\n")
    }
}

/// The actions that a bundle's scope names for the selected ones. It can name only what leaves do, so `use` and `get` select
/// each other's entries too.
fn leaf_actions(names: &[String]) -> Vec<String> {
    let mut leaf_names = Vec::new();
    for action in names.iter().filter_map(|name| parse_action(name)) {
        let name = action_name(action.in_leaf()).to_owned();
        if !leaf_names.contains(&name) {
            leaf_names.push(name);
        }
    }
    leaf_names
}

/// Rejects unknown names here, because the CLI applies these filters itself.
fn check_actions_and_outcome(selection: &AuditSelection) -> Result<(), CliError> {
    if let Some(action) = selection.actions.iter().find(|name| parse_action(name).is_none()) {
        return Err(CliError::Invalid(format!(
            "--action: {action:?} is not an action"
        )));
    }
    match selection
        .outcome
        .iter()
        .find(|name| parse_outcome(name).is_none())
    {
        Some(outcome) => Err(CliError::Invalid(format!(
            "--outcome: {outcome:?} is not an outcome"
        ))),
        None => Ok(()),
    }
}

fn unverifiable(reason: impl std::fmt::Display) -> CliError {
    CliError::Other(format!(
        "the exported entries do not match the cluster's signed checkpoint: {reason}"
    ))
}

/// The log size in a checkpoint file. The signature is left to `audit verify`.
fn size_of_checkpoint(path: &Path) -> Result<u64, CliError> {
    let with_path = |error: &dyn std::fmt::Display| CliError::Invalid(format!("{}: {error}", path.display()));
    let note = text::read(path, NOTE_BYTES_MAX).map_err(|error| CliError::Invalid(error.to_string()))?;
    let checkpoint = Checkpoint::read_unverified(&note).map_err(|error| with_path(&error))?;
    Ok(checkpoint.roots.size)
}

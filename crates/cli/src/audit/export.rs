//! `conclave audit export`: writes decrypted audit entries with proofs that they are authentic and complete.

use super::{NOTE_BYTES_MAX, checkpoint::warn_about_missing_signatures, time::Period};
use crate::{
    CliError,
    connection::Connection,
    new_file::NewFile,
    output::{Format, print_stderr},
};
use clap::Args;
use conclave_audit::{BundleWriter, Checkpoint, Fault, Verifier};
use conclave_client::{Client, ClientError};
use conclave_files::text;
use conclave_proto::{
    bundle::{BundleHeader, ConsistencyProof, FORMAT},
    messages::{AuditCheckpointRequest, AuditExportRequest, AuditListRequest},
};
use conclave_types::name::Pattern;
use serde::Serialize;
use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
};

/// Export audit entries with proofs, for `conclave audit verify`
#[derive(Args, Debug)]
pub struct Export {
    /// The file to write, or "-" for standard output. It names callers and secrets but contains no values
    #[arg(long, short, value_name = "FILE")]
    output: PathBuf,
    #[command(flatten)]
    period: Period,
    /// Export only the entries for this secret. A * matches anything, and requires a scan of the whole log.
    /// Can be repeated
    #[arg(long, value_name = "NAME")]
    secret: Vec<String>,
    /// An earlier checkpoint. The export then proves that the log extends it
    #[arg(long, value_name = "FILE")]
    previous: Option<PathBuf>,
    #[command(flatten)]
    connection: Connection,
}

/// The summary of an export.
#[derive(Serialize)]
struct ExportSummary {
    records: u64,
    /// The number of entries in the whole log.
    size: u64,
    /// The nodes that have not signed the checkpoint.
    unsigned_by: Vec<String>,
}

/// The maximum number of attempts if entries are pruned during the export.
const ATTEMPTS_MAX: usize = 5;
const PAGE_ENTRIES: usize = 1_000;

impl Export {
    pub async fn run(self, format: Format) -> Result<(), CliError> {
        let (since_ms, until_ms) = (self.period.since_ms(), self.period.until_ms());
        if since_ms
            .zip(until_ms)
            .is_some_and(|(since, until)| since >= until)
        {
            return Err(CliError::Usage("--until must be later than --since".to_owned()));
        }
        let client = self.connection.client()?;
        let previous_size = self.previous.as_deref().map(size_of_checkpoint).transpose()?;
        let secrets = self.secrets(&client).await?;
        for _ in 0..ATTEMPTS_MAX {
            let file = NewFile::begin(&self.output, 0o600)?;
            let (can_be_repeated, stream) = (file.is_restartable(), file.summary_stream());
            let written = self.write(&client, format, file, &secrets, previous_size).await?;
            let Some((file, exported)) = written else {
                if can_be_repeated {
                    continue;
                }
                let reason =
                    "audit entries were pruned during the export, so the output is incomplete; run it again";
                return Err(ClientError::Unavailable(reason.to_owned()).into());
            };
            file.finish()?;
            return format.print_to(stream, &exported, || {
                let ExportSummary { records, size, .. } = exported;
                format!("{records} records of {size}, in {}", self.output.display())
            });
        }
        let reason = "audit entries are pruned faster than they are read: raise the limit (`conclave audit \
             limit`), or archive them";
        Err(ClientError::Unavailable(reason.to_owned()).into())
    }

    /// The secrets to export one bundle each for. `None` means the whole log.
    async fn secrets(&self, client: &Client) -> Result<Vec<Option<String>>, CliError> {
        let (patterns, names): (Vec<&String>, Vec<&String>) =
            self.secret.iter().partition(|name| name.contains('*'));
        let mut names: BTreeSet<String> = names.into_iter().cloned().collect();
        let patterns: Vec<Pattern> = patterns.into_iter().map(Pattern::new).collect();
        let mut request = AuditListRequest {
            limit: Some(PAGE_ENTRIES),
            ..AuditListRequest::default()
        };
        // Search the audit log, because a listing would miss deleted secrets.
        while !patterns.is_empty() {
            let page = client.audit_list(&request).await?;
            let of_setec = page.records.into_iter().filter(|record| record.store.is_none());
            let found = of_setec.filter_map(|record| record.secret);
            names.extend(found.filter(|name| patterns.iter().any(|pattern| pattern.matches(name))));
            request.cursor = page.next;
            if request.cursor.is_none() {
                break;
            }
        }
        match (self.secret.is_empty(), names.is_empty()) {
            (true, _) => Ok(vec![None]),
            (false, true) => {
                let reason = "no audit entry names a secret that matches --secret";
                Err(ClientError::NotFound(reason.to_owned()).into())
            }
            (false, false) => Ok(names.into_iter().map(Some).collect()),
        }
    }

    /// Writes one bundle per secret. Returns `None` if entries were pruned before they were read.
    async fn write(
        &self,
        client: &Client,
        format: Format,
        mut file: NewFile,
        secrets: &[Option<String>],
        previous_size: Option<u64>,
    ) -> Result<Option<(NewFile, ExportSummary)>, CliError> {
        let mut exported = ExportSummary {
            records: 0,
            size: 0,
            unsigned_by: Vec::new(),
        };
        for secret in secrets {
            let made = client
                .audit_checkpoint(&AuditCheckpointRequest {
                    secret: secret.clone(),
                    previous_size,
                })
                .await?;
            if exported.unsigned_by != made.unsigned_by {
                warn_about_missing_signatures(format, &made);
            }
            let mut request = AuditExportRequest {
                size: made.size,
                secret: secret.clone(),
                since_ms: self.period.since_ms(),
                until_ms: self.period.until_ms(),
                ..AuditExportRequest::default()
            };
            let taken = Checkpoint::read_unverified(&made.checkpoint).map_err(unverifiable)?;
            if request
                .since_ms
                .is_some_and(|since_ms| since_ms > taken.roots.time_ms)
            {
                return Err(CliError::Usage("--since is in the future".to_owned()));
            }
            let mut page = client.audit_export(&request).await?;
            let has_pruned = page.pruned.is_some();
            let beginning = BundleHeader {
                conclave_audit_bundle: FORMAT,
                checkpoint: made.checkpoint,
                secret: secret.clone(),
                since_ms: request.since_ms,
                until_ms: request.until_ms,
                leaves: None,
                place_proof: made.place_proof.unwrap_or_default(),
                pruned: page.pruned.take(),
                continues: previous_size
                    .zip(made.consistency_proof)
                    .map(|(size, proof)| ConsistencyProof { size, proof }),
            };
            let mut bundle = BundleWriter::begin(file, &beginning)?;
            let mut verifier = Verifier::of_own(beginning).map_err(unverifiable)?;
            loop {
                for record in &page.records {
                    verifier.add(record);
                    bundle.add(record)?;
                }
                request.cursor = page.next;
                if request.cursor.is_none() {
                    break;
                }
                page = client.audit_export(&request).await?;
            }
            (file, _) = bundle.finish()?;
            verifier.end();
            let report = verifier.finish(true);
            for fault in &report.faults {
                match fault {
                    // An entry that cannot be decrypted is exported as it is.
                    Fault::Unopened { .. } => {}
                    // So is a forged one.
                    Fault::Forged { .. } => eprintln!("{fault}. `conclave audit verify` will report this."),
                    // Entries that were pruned before the cluster had proofs left no trace.
                    Fault::MissingAbout(_) if !has_pruned => print_stderr(&format!(
                        "{}: {fault}. They were pruned before the cluster had proofs, so `conclave audit \
                         verify` will report them as missing.",
                        secret.as_deref().unwrap_or_default()
                    )),
                    Fault::Missing(_) | Fault::MissingAbout(_) | Fault::EndUnproven => return Ok(None),
                    fault => return Err(unverifiable(fault)),
                }
            }
            exported.records += report.records;
            (exported.size, exported.unsigned_by) = (made.size, made.unsigned_by);
        }
        Ok(Some((file, exported)))
    }
}

fn unverifiable(reason: impl std::fmt::Display) -> CliError {
    CliError::Other(format!(
        "the exported entries do not match the cluster's signed checkpoint: {reason}"
    ))
}

/// The log size in a checkpoint file. The signature is left to `audit verify`.
fn size_of_checkpoint(path: &Path) -> Result<u64, CliError> {
    let named = |error: &dyn std::fmt::Display| CliError::Invalid(format!("{}: {error}", path.display()));
    let note = text::read(path, NOTE_BYTES_MAX).map_err(|fault| CliError::Invalid(fault.to_string()))?;
    let checkpoint = Checkpoint::read_unverified(&note).map_err(|error| named(&error))?;
    Ok(checkpoint.roots.size)
}

//! `conclave audit archive`: appends the audit log, with proofs, to consecutive bundles in a directory or
//! bucket. Nodes can do the same automatically (`audit.archive`).

use super::coverage::print_notice;
use crate::{
    CliError,
    backup::StorageOptions,
    connection::Connection,
    output::{Format, print_stderr},
    progress::Progress,
    units::parse_duration,
};
use clap::Args;
use conclave_audit::{
    self as audit, ArchiveError, ArchiveInventory, ArchiveProgress, ArchiveSource, ArchivedLog, Checkpoint,
    SignedCheckpoint, VerifierKeys,
};
use conclave_client::{Client, ClientError};
use conclave_files::durable;
use conclave_proto::{
    archive_check::CheckArchive,
    bundle::ProvenRecord,
    messages::{AuditArchived, AuditCheckpointRequest, AuditExportRequest},
};
use std::{io::ErrorKind, mem, path::PathBuf, sync::OnceLock, time::Duration};
use tokio::{runtime::Handle, task::spawn_blocking};

/// Archive the audit log to a directory or bucket
///
/// Appends all new entries with their proofs, and tells the cluster, which may then prune them (`conclave
/// audit limit --at-limit prune-archived`). First rewrites missing and truncated bundles, if the cluster still has their
/// entries. Verify the archive with `conclave audit verify DIR`.
#[derive(Args, Debug)]
pub(super) struct Archive {
    /// The archive directory, or s3://BUCKET/PREFIX. Its bundles name callers and secrets but contain no values.
    /// The oldest may be moved elsewhere
    #[arg(value_name = "DIR")]
    folder: PathBuf,
    /// Continue even if another archive is further ahead. From then on, this archive determines what may be
    /// pruned
    #[arg(long)]
    begin: bool,
    /// Keep running, and archive at this interval, such as 10m or 1h
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    every: Option<Duration>,
    #[command(flatten)]
    storage: StorageOptions,
    #[command(flatten)]
    connection: Connection,
}

/// Reads the audit log through the cluster's API.
struct ClusterAuditSource {
    client: Client,
    runtime: Handle,
    progress: Progress,
    /// The leaf at which this run started.
    first_leaf: OnceLock<u64>,
    /// False after a failed repair, so that the cluster may prune nothing more.
    reports_progress: bool,
    format: Format,
}

impl Archive {
    pub(super) async fn run(self, format: Format) -> Result<(), CliError> {
        let storage = self.storage.open(&self.folder)?;
        if !storage.is_bucket() {
            durable::create_directories(&self.folder, 0o777)?;
        }
        let mut may_begin = self.begin;
        let mut inventory = ArchiveInventory::new(audit::Archive::in_storage(storage.clone(), false), 0);
        loop {
            let mut cluster = ClusterAuditSource {
                client: self.connection.client()?,
                runtime: Handle::current(),
                progress: Progress::start(format, "archiving".to_owned()),
                first_leaf: OnceLock::new(),
                reports_progress: true,
                format,
            };
            let archive = audit::Archive::in_storage(storage.clone(), may_begin);
            let task = spawn_blocking(move || {
                let repair_result = repair(&archive, &mut inventory, &cluster);
                cluster.reports_progress = repair_result.is_ok();
                // New entries are written even if a hole remains.
                let result = archive
                    .catch_up(&cluster)
                    .and_then(|progress| repair_result.map(|()| progress));
                if !matches!(result, Ok(_) | Err(ArchiveError::Source(_))) {
                    cluster.pause_pruning();
                }
                (result, inventory)
            });
            let archive_result;
            (archive_result, inventory) = task.await.map_err(|error| CliError::Other(error.to_string()))?;
            if let Ok(ArchiveProgress { missing, .. }) = &archive_result {
                may_begin = false;
                if let Some(missing) = missing {
                    let (first, last) = (missing.start, missing.end - 1);
                    print_stderr(&format!(
                        "conclave: audit entries {first} to {last} were pruned before they were archived"
                    ));
                }
            }
            let Some(pause) = self.every else {
                let ArchiveProgress { records, .. } = archive_result?;
                return format.print(&AuditArchived { records }, || {
                    format!("{records} records are archived")
                });
            };
            match archive_result {
                Ok(_) => {}
                Err(error) if is_transient(&error, storage.is_bucket()) => {
                    print_stderr(&format!("conclave: {error}; will retry"))
                }
                Err(error) => return Err(error.into()),
            }
            tokio::time::sleep(pause).await;
        }
    }
}

/// Rewrites the holes between the first file and the last. Earlier files may have been moved, and an archive that lacks later ones
/// may be an old copy.
fn repair(
    archive: &audit::Archive,
    inventory: &mut ArchiveInventory,
    cluster: &ClusterAuditSource,
) -> Result<(), ArchiveError<ClientError>> {
    let archived = cluster.archived().map_err(ArchiveError::Source)?;
    if archived == 0 {
        return Ok(());
    }
    let keys = cluster.keys().map_err(ArchiveError::Source)?.of_log();
    let note = cluster.checkpoint(None).map_err(ArchiveError::Source)?.note;
    let Checkpoint {
        origin, roots, lost, ..
    } = Checkpoint::open(&note, &keys)?;
    let mut log = ArchivedLog {
        name: origin,
        keys,
        expected: roots.first..archived,
        first_live: roots.first,
        lost,
    };
    inventory.refresh(&log, None).map_err(archive.file_error())?;
    log.expected.start = inventory.first_number().unwrap_or(archived).max(roots.first);
    inventory.verify_sample(&log).map_err(archive.file_error())?;
    let mut is_paused = false;
    while let Some(hole) = inventory
        .holes(&log, &[])
        .first()
        .filter(|hole| !inventory.ends_before(hole.leaves.start))
    {
        if !mem::replace(&mut is_paused, true) {
            cluster.pause_pruning();
        }
        let first = hole.leaves.start;
        let last = first + inventory.repair(cluster, &log, &hole.leaves)? - 1;
        print_stderr(&format!(
            "conclave: rewrote audit entries {first} to {last}, which were missing or corrupt"
        ));
    }
    Ok(())
}

/// Whether the error is transient, so that a retry may succeed.
fn is_transient(error: &ArchiveError<ClientError>, is_bucket: bool) -> bool {
    if let ArchiveError::File { error, .. } = error {
        return is_bucket && matches!(error.kind(), ErrorKind::TimedOut | ErrorKind::Other);
    }
    matches!(
        error,
        ArchiveError::Source(ClientError::Unavailable(_) | ClientError::OutcomeUnknown(_))
            | ArchiveError::Checkpoint(_)
            | ArchiveError::Pruned(_)
            | ArchiveError::Contended(_)
    )
}

impl ClusterAuditSource {
    /// Stops `prune-archived` until the next report of progress, because the archive may lack entries that were reported.
    fn pause_pruning(&self) {
        let mut request = CheckArchive::default();
        request.pause_pruning = true;
        if let Err(error) = self.runtime.block_on(self.client.check_archive(&request)) {
            print_notice(self.format, &format!("WARNING: failed to pause pruning: {error}"));
        }
    }
}

impl ArchiveSource for ClusterAuditSource {
    type Error = ClientError;

    fn keys(&self) -> Result<VerifierKeys, ClientError> {
        let response = self.runtime.block_on(self.client.audit_key())?;
        Ok(VerifierKeys {
            log: response.key,
            former_logs: response.former_logs,
            nodes: response.nodes,
            former: response.former,
        })
    }

    fn checkpoint(&self, previous_size: Option<u64>) -> Result<SignedCheckpoint, ClientError> {
        let request = AuditCheckpointRequest {
            secret: None,
            previous_size,
        };
        let response = self.runtime.block_on(self.client.audit_checkpoint(&request))?;
        Ok(SignedCheckpoint {
            note: response.checkpoint,
            consistency: response.consistency_proof,
        })
    }

    fn records(&self, first: u64, size: u64) -> Result<Vec<ProvenRecord>, ClientError> {
        let start = *self.first_leaf.get_or_init(|| first);
        self.progress
            .set_position(first.saturating_sub(start), size.saturating_sub(start));
        self.progress.set_message("archiving".to_owned());
        let request = AuditExportRequest {
            size,
            first: Some(first),
            ..AuditExportRequest::default()
        };
        let page = self.runtime.block_on(self.client.audit_export(&request))?;
        Ok(page.records)
    }

    fn archived(&self) -> Result<u64, ClientError> {
        let status = self.runtime.block_on(self.client.status())?;
        Ok(status.audit_archived_records)
    }

    fn note_archived(&self, records: u64) -> Result<(), ClientError> {
        if !self.reports_progress {
            return Ok(());
        }
        let request = AuditArchived { records };
        self.runtime
            .block_on(self.client.note_archived(&request))
            .map(drop)
    }
}

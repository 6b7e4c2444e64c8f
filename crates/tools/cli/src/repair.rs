//! `conclave cluster repair`: replaces a stopped node's missing or corrupt audit files, or records them as lost.

use super::{
    CliError,
    backup::{is_directory, storage_error},
    bootstrap::{self, ConfiguredSeal, CredentialOptions, CredentialRetention},
    config::ConfigOptions,
    input::Confirmation,
    output::{Format, print_stderr},
};
use clap::Args;
use conclave_backup::Catalog;
use conclave_cluster::{
    audit::lost_ranges,
    backup::BackupError,
    disaster_recovery::RecoveryNode,
    repair::{RepairOptions, StoppedNodeRepair},
    state::StateView,
};
use conclave_config as config;
use conclave_object_storage::Storage;
use conclave_raft::transport::tls::{Revocations, TlsFiles};
use conclave_types::time::format_time_ms;
use serde_json::json;
use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

/// Replace this node's missing or corrupt audit files with intact copies
///
/// Run it on the node's host while the node is stopped. It hashes every audit file, and looks for copies in the node's
/// snapshots, on the other members and in each --from. It then writes recent files again from the Raft log. Only a copy
/// with the recorded hash is used.
///
/// If no copy is left, --record-lost brings the secrets back without those audit entries.
#[derive(Args, Debug)]
pub(crate) struct Repair {
    /// Also look in this backup, in this directory or s3://BUCKET/PREFIX of scheduled backups, or in this copy of a data
    /// directory. Can be repeated
    #[arg(long, value_name = "SOURCE")]
    from: Vec<PathBuf>,
    /// Record the entries of the files without a copy as lost, and bootstrap a new one-node cluster as `cluster recover`
    /// does. Needs the seal key. Every other node must be started, and confirm that it has no copy
    #[arg(long)]
    record_lost: bool,
    /// A node that cannot confirm that, because its data is permanently lost. Can be repeated
    #[arg(long, value_name = "NAME", requires = "record_lost")]
    gone: Vec<String>,
    /// Record the loss even if that may change the hashes of the audit entries just before a crash. Checkpoints that cover
    /// them may no longer match
    #[arg(long, requires = "record_lost")]
    allow_changed_hashes: bool,
    #[command(flatten)]
    confirmation: Confirmation,
    #[command(flatten)]
    credentials: CredentialOptions,
    #[command(flatten)]
    source: ConfigOptions,
}

impl Repair {
    pub(crate) async fn run(self, format: Format) -> Result<(), CliError> {
        let revokes = self
            .credentials
            .retention(CredentialRetention::WithOrWithoutExpiry)
            == CredentialRetention::None;
        if revokes && !self.record_lost {
            return Err(CliError::Usage(
                "--revoke-credentials needs --record-lost".to_owned(),
            ));
        }
        let Some((node, seal)) = bootstrap::prepare_bootstrap(&self.source, format)? else {
            return Ok(());
        };
        let no_files = CliError::Invalid(format!("{} has no audit files", node.data_dir.display()));
        let mut repair = StoppedNodeRepair::inspect(self.options(node)?, true)?.ok_or(no_files)?;
        repair.repair_locally()?;
        repair.fetch_from_members().await?;
        // Buckets and key services are reached with runtimes of their own.
        let task = tokio::task::spawn_blocking(move || self.finish(repair, &seal, format));
        task.await.map_err(|error| CliError::Other(error.to_string()))?
    }

    fn options(&self, node: RecoveryNode) -> Result<RepairOptions, CliError> {
        let config = config::load(&self.source.file, &self.source.overrides());
        let config = config.map_err(|error| CliError::Invalid(error.to_string()))?;
        let nodes = config.cluster.nodes.iter();
        let nodes: Vec<_> = nodes
            .map(|node| (node.name.clone(), node.address.clone()))
            .collect();
        let tls = TlsFiles {
            certificate: config.tls.node_certificate.clone(),
            private_key: config.tls.node_private_key.clone(),
            authority: config.tls.node_authority.clone(),
            revocations: Revocations {
                lists: config.tls.node_revocations.clone(),
                certificates: Arc::default(),
            },
            is_alone: nodes.len() == 1,
        };
        Ok(RepairOptions { node, nodes, tls })
    }

    fn finish(
        &self,
        mut repair: StoppedNodeRepair,
        seal: &ConfiguredSeal,
        format: Format,
    ) -> Result<(), CliError> {
        let (mut search_notes, mut has_read_all) = (Vec::new(), true);
        for source in &self.from {
            let is_readable = self.copy_from(&mut repair, source, format)?;
            has_read_all &= is_readable;
            let result = if is_readable {
                "has no copy"
            } else {
                "may have a copy, but a backup could not be read"
            };
            search_notes.push(format!("{} {result}", source.display()));
        }
        repair.rebuild_from_log()?;
        repair.repair_locally()?;
        for file in repair.repaired() {
            let summary = json!({"repaired": file.name, "source": file.source});
            format.print(&summary, || {
                format!("repaired {} from {}", file.name, file.source)
            })?;
        }
        if repair.corrupt().is_empty() {
            return format.print(&json!({"intact": true}), || {
                "All audit files are intact. Start the node; if it had halted, with `conclave server --rescan`.".to_owned()
            });
        }
        let corrupt = repair.corrupt().iter().map(|file| file.description.clone());
        let replies = repair
            .replies()
            .iter()
            .map(|(name, reply)| format!("{name} {reply}"));
        let problems = corrupt
            .chain(replies)
            .chain(search_notes)
            .collect::<Vec<_>>()
            .join("\n");
        if !self.record_lost {
            return Err(CliError::Other(format!(
                "{problems}\nName a backup with --from, or start the members that may have a copy. If no copy is \
                 left, add --record-lost"
            )));
        }
        if !has_read_all {
            return Err(CliError::Other(format!(
                "{problems}\nNothing was recorded as lost. Name a readable backup, or omit that --from"
            )));
        }
        if format == Format::Text {
            print_stderr(&problems);
        }
        self.record_loss(repair, seal, format)
    }

    /// Looks for copies in one --from. Returns false if a backup in it could not be read.
    fn copy_from(
        &self,
        repair: &mut StoppedNodeRepair,
        source: &Path,
        format: Format,
    ) -> Result<bool, CliError> {
        let storage = self.source.for_storage().open(source)?;
        if !is_directory(&storage, &["backup", "snap"])? {
            return copy_from_backup(repair, &storage, format);
        }
        if source.is_dir() {
            repair
                .copy_from_directory(source)
                .map_err(|error| storage_error(&storage, &error))?;
        }
        if repair.corrupt().is_empty() {
            return Ok(true);
        }
        let catalog = Catalog::read(&storage).map_err(|error| storage_error(&storage, &error))?;
        for file in &catalog.skipped {
            format.print_stderr(&format!("Warning: {}: {}", file.location, file.reason));
        }
        let mut has_read_all = catalog.skipped.is_empty();
        for backup in catalog.backups.iter().rev() {
            has_read_all &= copy_from_backup(repair, &backup.file, format)?;
        }
        Ok(has_read_all)
    }

    fn record_loss(
        &self,
        repair: StoppedNodeRepair,
        seal: &ConfiguredSeal,
        format: Format,
    ) -> Result<(), CliError> {
        let shares = self.credentials.unseal_keys()?;
        let survivor = repair.into_survivor(&self.gone, self.allow_changed_hashes)?;
        let (last, cluster_id) = (survivor.last_entry(), survivor.cluster_id());
        if format == Format::Text {
            print_stderr(&format!(
                "This node has the log of cluster {cluster_id} up to entry {} of term {}. If there are other nodes, run \
                 this on the one with the highest term and entry, and never start the others on their old data.",
                last.index, last.term
            ));
        }
        let retention = self
            .credentials
            .retention(CredentialRetention::WithOrWithoutExpiry);
        let mut review_outcome = None;
        let restore_report = survivor.recover_reviewed(|view: &StateView| {
            let seal = seal.check(view, shares)?;
            if let Some(problem) = seal.problem() {
                let key = seal.required_key_description();
                let message = format!("--record-lost needs seal key {key}, but {problem}; nothing was recorded");
                return Err(CliError::Usage(message));
            }
            let (selection, counts) = retention.select(view, &seal)?;
            let ranges = lost_ranges(view)?;
            if format == Format::Text {
                for range in &ranges {
                    let (first_leaf, last_leaf) = (range.first_leaf, range.end_leaf - 1);
                    let until = format_time_ms(range.last_ms);
                    print_stderr(&format!("lost: audit entries {first_leaf} to {last_leaf}, logged up to {until}"));
                }
                format.print_stderr(counts.to_text().trim_end());
            }
            self.confirmation.require(
                "The loss will be recorded permanently, and a new cluster will be bootstrapped on this node alone.",
            )?;
            review_outcome = Some((seal, counts, ranges));
            Ok(selection)
        })?;
        let (seal, counts, ranges) = review_outcome.expect("a recovery is reviewed before it takes effect");
        if format == Format::Json {
            format.print(&json!({"lost": ranges}), String::new)?;
        }
        bootstrap::report(&restore_report, &seal, &counts, &self.source, format)
    }
}

/// Looks for copies in one backup. Returns false for a corrupt backup, which is no error because the next source may be
/// intact.
fn copy_from_backup(
    repair: &mut StoppedNodeRepair,
    backup: &Storage,
    format: Format,
) -> Result<bool, CliError> {
    if repair.corrupt().is_empty() {
        return Ok(true);
    }
    let name = backup.address().to_string();
    let mut file = backup.open().map_err(|error| storage_error(backup, &error))?;
    match repair.copy_from_backup(&mut file, &name) {
        Ok(()) => Ok(true),
        Err(BackupError::Unsound(reason)) => {
            format.print_stderr(&format!("Warning: {name}: {reason}"));
            Ok(false)
        }
        Err(BackupError::Io(error)) => Err(storage_error(backup, &error)),
    }
}

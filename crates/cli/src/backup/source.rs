//! The backup that a command reads: the named file, or the latest one at an address.

use super::{
    Signers, backup_error, read_verified,
    storage::{is_directory, storage_error},
};
use crate::{CliError, output::Format};
use clap::Args;
use conclave_audit::{Checkpoint, format_time_ms};
use conclave_backup::{FoundBackup, find_backups};
use conclave_client::ClientError;
use conclave_cluster::backup::{BackupError, Contents};
use conclave_object_storage::Storage;
use std::path::PathBuf;

// No doc comment: clap would make it the description of a command.
#[derive(Args, Debug)]
pub struct BackupSource {
    /// A backup or a file from `vault operator raft snapshot save`, as a path or s3://BUCKET/KEY. With --latest, the
    /// directory or s3://BUCKET/PREFIX of scheduled backups
    #[arg(value_name = "FILE")]
    pub backup: PathBuf,
    /// Use the backup with the highest Raft index whose signature verifies. Requires --key
    #[arg(long, requires = "key")]
    pub latest: bool,
    /// Consider only the backups of the cluster with this name or ID. Default for `restore`: the configured cluster_name
    #[arg(long, value_name = "NAME|ID")]
    pub cluster: Option<String>,
    #[command(flatten)]
    pub signers: Signers,
}

/// A backup that was read to its end.
pub struct VerifiedFile {
    pub file: Storage,
    pub contents: Contents,
    pub checkpoint: Checkpoint,
}

/// The file to read, and the hash that it had if it was chosen as the latest.
pub struct ChosenFile {
    pub file: Storage,
    sha256: Option<[u8; 32]>,
}

impl BackupSource {
    /// Whether `storage`, which is the opened address, holds several backups.
    pub fn is_directory(&self, storage: &Storage) -> Result<bool, CliError> {
        let is_directory = is_directory(storage, &["backup", "snap"])?;
        if !is_directory && (self.latest || self.cluster.is_some()) {
            // Report a missing address as such.
            storage.open().map_err(|error| storage_error(storage, &error))?;
            return Err(CliError::Usage(format!(
                "{} is one file; --latest and --cluster choose among the backups in a directory or prefix",
                storage.address()
            )));
        }
        Ok(is_directory)
    }

    /// The one backup to read. `default_cluster` applies without `--cluster`.
    pub fn choose(
        &self,
        storage: Storage,
        default_cluster: Option<&str>,
        format: Format,
    ) -> Result<ChosenFile, CliError> {
        if !self.is_directory(&storage)? {
            let (file, sha256) = (storage, None);
            return Ok(ChosenFile { file, sha256 });
        }
        if !self.latest {
            return Err(CliError::Usage(format!(
                "{} is a directory; name one of the files that `conclave backup list` shows, or add --latest",
                storage.address()
            )));
        }
        let latest = self.find_latest(&storage, default_cluster, format)?;
        format.print_stderr(&format!("The latest backup is {}.", latest.file.address()));
        Ok(ChosenFile {
            file: latest.file,
            sha256: Some(latest.contents.sha256),
        })
    }

    /// Checks the signature of the chosen file after it was read.
    pub fn check(&self, chosen: &ChosenFile, contents: &Contents) -> Result<(), String> {
        self.signers.check(contents)?;
        match chosen.sha256 {
            Some(sha256) if sha256 != contents.sha256 => {
                Err("it was replaced after it was chosen".to_owned())
            }
            _ => Ok(()),
        }
    }

    /// Verifies each cluster's backups from the highest index down, until one passes. A file that cannot be read is an
    /// error: a network problem must not select an older backup.
    pub fn find_latest(
        &self,
        storage: &Storage,
        default_cluster: Option<&str>,
        format: Format,
    ) -> Result<VerifiedFile, CliError> {
        let found = find_of_cluster(storage, self.cluster.as_deref().or(default_cluster))?;
        let mut latest = Vec::new();
        for of_cluster in found.chunk_by(|a, b| a.cluster_id == b.cluster_id) {
            for candidate in of_cluster.iter().rev() {
                let address = candidate.file.address();
                match self.verify_found(candidate, format) {
                    Ok(verified) => {
                        latest.push(verified);
                        break;
                    }
                    Err(BackupError::Unsound(reason)) => {
                        format.print_stderr(&format!("Warning: skipped {address}: {reason}"));
                    }
                    Err(error) => return Err(backup_error(&address.to_path(), error)),
                }
            }
        }
        // After a restore, the keys are those of both clusters. The old one is out unless it has kept running.
        let successors: Vec<Checkpoint> = latest
            .iter()
            .map(|verified| verified.checkpoint.clone())
            .collect();
        latest.retain(|VerifiedFile { checkpoint, .. }| {
            !successors.iter().any(|successor| {
                let mut earlier = successor.continues.iter();
                earlier.any(|earlier| earlier.log == checkpoint.origin)
                    && successor.roots.time_ms > checkpoint.roots.time_ms
            })
        });
        if latest.len() > 1 {
            let describe = |verified: &VerifiedFile| {
                let header = &verified.contents.header;
                let time = format_time_ms(header.time_ms);
                format!(
                    "{} ({:?}, latest of {time})",
                    header.cluster_id, header.cluster_name
                )
            };
            let clusters: Vec<String> = latest.iter().map(describe).collect();
            return Err(CliError::Usage(format!(
                "the keys verify backups of several clusters, whose indexes cannot be compared: {}. Choose one with \
                 --cluster ID",
                clusters.join(", ")
            )));
        }
        let none = || {
            CliError::Invalid(format!(
                "no backup in {} verifies with these keys",
                storage.address()
            ))
        };
        latest.pop().ok_or_else(none)
    }

    /// Verifies a file that was found by its name.
    pub fn verify_found(&self, found: &FoundBackup, format: Format) -> Result<VerifiedFile, BackupError> {
        read_verified(&found.file, Some(found), &self.signers, format)
    }
}

/// The backups of the cluster with this name or ID, or of all. It is an error if there are none.
pub fn find_of_cluster(storage: &Storage, cluster: Option<&str>) -> Result<Vec<FoundBackup>, CliError> {
    let all = find_backups(storage).map_err(|error| storage_error(storage, &error))?;
    let (found, others): (Vec<_>, Vec<_>) =
        all.into_iter().partition(|backup| is_of_cluster(backup, cluster));
    if !found.is_empty() {
        return Ok(found);
    }
    let mut names: Vec<&str> = others.iter().map(|other| other.cluster_name.as_str()).collect();
    names.dedup();
    let address = storage.address();
    let message = match cluster.filter(|_| !names.is_empty()) {
        Some(cluster) => {
            format!("{address} has no backup of the cluster {cluster:?}, only of {names:?}; see --cluster")
        }
        None => format!("{address} has no backups"),
    };
    Err(ClientError::NotFound(message).into())
}

pub fn is_of_cluster(backup: &FoundBackup, cluster: Option<&str>) -> bool {
    cluster.is_none_or(|cluster| cluster == backup.cluster_name || cluster == backup.cluster_id)
}

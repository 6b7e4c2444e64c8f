//! The backup that a command reads: the named file, or the latest one at an address.

use super::{
    Signers, backup_error, read_contents, read_verified,
    storage::{is_directory, storage_error},
};
use crate::{CliError, output::Format};
use clap::Args;
use conclave_audit::Checkpoint;
use conclave_backup::{Catalog, FoundBackup, LatestError, LatestSearch, SkippedBackup};
use conclave_client::ClientError;
use conclave_cluster::backup::{BackupError, Contents};
use conclave_object_storage::Storage;
use std::{
    cell::RefCell,
    path::{Path, PathBuf},
};

// No doc comment: clap would make it the description of a command.
#[derive(Args, Debug)]
pub(crate) struct BackupSource {
    /// A backup or a file from `vault operator raft snapshot save`, as a path or s3://BUCKET/KEY. With --latest, the
    /// directory or s3://BUCKET/PREFIX of scheduled backups
    #[arg(value_name = "FILE")]
    pub backup: PathBuf,
    /// Use the newest backup. Fails if it does not verify, or if the backups belong to histories that have diverged.
    /// Requires --key
    #[arg(long, requires = "key")]
    pub latest: bool,
    /// With --latest, pass over newer backups that are corrupt, unreadable or not signed by the keys
    #[arg(long, requires = "latest")]
    pub allow_older: bool,
    /// Consider only the backups of the cluster with this name or ID. Default for `restore`: the configured cluster_name
    #[arg(long, value_name = "NAME|ID")]
    pub cluster: Option<String>,
    #[command(flatten)]
    pub signers: Signers,
}

/// A backup that was read to its end.
pub(crate) struct VerifiedFile {
    pub file: Storage,
    pub contents: Contents,
    pub checkpoint: Checkpoint,
    /// What was passed over in the search for it.
    pub skipped: Vec<SkippedBackup>,
}

/// The file to read, and the hash that it had if it was chosen as the latest.
pub(crate) struct ChosenFile {
    pub file: Storage,
    sha256: Option<[u8; 32]>,
    /// What was passed over in the search for it.
    pub skipped: Vec<SkippedBackup>,
}

impl BackupSource {
    /// Whether `storage`, which is the opened address, holds several backups.
    pub(crate) fn is_directory(&self, storage: &Storage) -> Result<bool, CliError> {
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
    pub(crate) fn choose(
        &self,
        storage: Storage,
        default_cluster: Option<&str>,
        format: Format,
    ) -> Result<ChosenFile, CliError> {
        if !self.is_directory(&storage)? {
            return Ok(ChosenFile {
                file: storage,
                sha256: None,
                skipped: Vec::new(),
            });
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
            skipped: latest.skipped,
        })
    }

    /// Checks the signature of the chosen file after it was read.
    pub(crate) fn check(&self, chosen_file: &ChosenFile, contents: &Contents) -> Result<(), String> {
        self.signers.check(contents)?;
        match chosen_file.sha256 {
            Some(sha256) if sha256 != contents.sha256 => {
                Err("it was replaced after it was chosen".to_owned())
            }
            _ => Ok(()),
        }
    }

    /// Finds the latest backup that verifies, and warns about each file that it passes over.
    ///
    /// # Errors
    /// Also if histories have diverged, or if a newer backup cannot be used and `--allow-older` is not given.
    pub(crate) fn find_latest(
        &self,
        storage: &Storage,
        default_cluster: Option<&str>,
        format: Format,
    ) -> Result<VerifiedFile, CliError> {
        let catalog = read_catalog(storage, format)?;
        let skipped_backups = RefCell::new(catalog.skipped);
        let backups = of_cluster(
            catalog.backups,
            storage,
            self.cluster.as_deref().or(default_cluster),
        )?;
        let search = LatestSearch {
            keys: &self.signers.key,
            allow_older: self.allow_older,
            read: &|backup| read_contents(&backup.file, Some(backup), format),
            on_skip: &|file| {
                warn_skipped(file, format);
                skipped_backups.borrow_mut().push(file.clone());
            },
        };
        let latest = search.choose(&backups).map_err(|error| match error {
            LatestError::Read(location, error) => backup_error(Path::new(&location), error.into()),
            LatestError::NoneVerifies => CliError::Invalid(format!(
                "no backup in {} verifies with these keys",
                storage.address()
            )),
            LatestError::Diverged(message) => CliError::Usage(message),
            LatestError::Outdated(message) => CliError::Invalid(message),
        })?;
        for file in &latest.before_restarts {
            format.print_stderr(&format!(
                "Warning: the whole cluster was restarted after {}. If a snapshot of its volumes was started instead, that \
                 file is the original's newest backup: name it to use it. After an ordinary restart, there is nothing to do.",
                file.address()
            ));
        }
        Ok(VerifiedFile {
            file: latest.file,
            contents: latest.contents,
            checkpoint: latest.checkpoint,
            skipped: skipped_backups.take(),
        })
    }

    /// Verifies a file that was found by its name.
    pub(crate) fn verify_found(
        &self,
        backup: &FoundBackup,
        format: Format,
    ) -> Result<VerifiedFile, BackupError> {
        read_verified(&backup.file, Some(backup), &self.signers, format)
    }
}

/// Lists the backups at an address, and warns about stray objects.
pub(super) fn read_catalog(storage: &Storage, format: Format) -> Result<Catalog, CliError> {
    let catalog = Catalog::read(storage).map_err(|error| storage_error(storage, &error))?;
    for file in &catalog.skipped {
        warn_skipped(file, format);
    }
    Ok(catalog)
}

fn warn_skipped(file: &SkippedBackup, format: Format) {
    format.print_stderr(&format!("Warning: skipped {}: {}", file.location, file.reason));
}

/// The backups of the cluster with this name or ID, or of all. It is an error if there are none.
pub(super) fn of_cluster(
    all_backups: Vec<FoundBackup>,
    storage: &Storage,
    cluster: Option<&str>,
) -> Result<Vec<FoundBackup>, CliError> {
    let (backups, others): (Vec<_>, Vec<_>) = all_backups
        .into_iter()
        .partition(|backup| is_of_cluster(backup, cluster));
    if !backups.is_empty() {
        return Ok(backups);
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

pub(super) fn is_of_cluster(backup: &FoundBackup, cluster: Option<&str>) -> bool {
    cluster.is_none_or(|cluster| cluster == backup.cluster_name || cluster == backup.cluster_id)
}

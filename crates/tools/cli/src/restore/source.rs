//! Chooses a backup, and restores it into a directory.

use crate::{
    CliError,
    backup::{
        BackupSource, ChosenFile, Signers, StorageOptions, backup_error, is_directory, progress,
        storage_error,
    },
    backup_file,
    bootstrap::{CredentialCounts, CredentialRetention, KeyringAccess, SealCheck},
    output::Format,
};
use clap::Args;
use conclave_backup::Catalog;
use conclave_cluster::{
    backup::{BackupError, Contents},
    disaster_recovery::{RecoveryNode, RestoreReport},
    state::StateView,
};
use conclave_config::{Config, is_url};
use conclave_files::text;
use conclave_object_storage::Storage;
use conclave_types::time::format_time_ms;
use serde::{Deserialize, Serialize};
use std::{
    fs::File,
    io::{self, Read},
    path::{self, Path, PathBuf},
};

const AUDIT_KEYS_BYTES_MAX: u64 = 1 << 20;

// No doc comment: clap would make it the description of a command.
#[derive(Args, Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(super) struct BackupChoice {
    /// A file, or a directory or s3:// prefix for its newest backup. Default: backup.to
    #[arg(value_name = "BACKUP")]
    address: Option<PathBuf>,
    /// Pass over newer backups that are corrupt or not signed by the keys
    #[arg(long)]
    allow_older: bool,
    /// Consider only the backups of the cluster with this name or ID
    #[arg(long, value_name = "NAME|ID")]
    cluster: Option<String>,
    #[arg(skip)]
    audit_keys: Vec<String>,
}

/// A backup that is ready to be read.
pub(super) struct OpenBackup {
    source: BackupSource,
    file: ChosenFile,
    reader: Box<dyn Read>,
}

impl BackupChoice {
    /// Reads the audit keys, and makes the choice independent of the working directory.
    pub(super) fn resolve(&self, key_file: &Path) -> Result<Self, CliError> {
        let keys = match key_file == Path::new("-") {
            true => io::read_to_string(io::stdin().take(AUDIT_KEYS_BYTES_MAX))?,
            false => text::read(key_file, AUDIT_KEYS_BYTES_MAX)
                .map_err(|error| CliError::Invalid(error.to_string()))?,
        };
        let mut choice = self.clone();
        // The choice is stored, so it must take nothing from a file of secret keys that was given by mistake.
        let keys = keys
            .lines()
            .map(str::trim)
            .filter(|line| line.starts_with("conclave/"));
        choice.audit_keys = keys.map(str::to_owned).collect();
        if choice.audit_keys.is_empty() {
            let message = "--key-file has no audit key; give audit-keys.txt from the offline directory";
            return Err(CliError::Invalid(message.to_owned()));
        }
        if let Some(address) = choice.address.as_mut().filter(|address| !is_url(address)) {
            *address = path::absolute(&*address)?;
        }
        Ok(choice)
    }

    /// Opens the backup if it is a local file, which the node's user may not be able to read.
    pub(super) fn local_file(&self) -> Result<Option<File>, CliError> {
        let path = self
            .address
            .as_deref()
            .filter(|path| !is_url(path) && !path.is_dir());
        path.map(|path| File::open(path).map_err(|error| backup_error(path, error.into())))
            .transpose()
    }

    /// Opens the backup. `content` is that of [`Self::local_file`], if another process has opened it.
    pub(super) fn open(
        self,
        options: &StorageOptions,
        config: &Config,
        content: Option<io::Stdin>,
        format: Format,
    ) -> Result<OpenBackup, CliError> {
        let address = self.address.or_else(|| config.backup.to.clone());
        let address =
            address.ok_or_else(|| CliError::Usage("backup.to is not set, so name the backup".to_owned()))?;
        let storage = options.open(&address)?;
        let latest = is_directory(&storage, &["backup", "snap"])?;
        let cluster = latest
            .then(|| current_cluster(&storage, &config.cluster_name, &self.audit_keys))
            .transpose()?;
        let source = BackupSource {
            backup: address,
            latest,
            allow_older: self.allow_older,
            cluster: self.cluster,
            signers: Signers { key: self.audit_keys },
        };
        let file = source.choose(storage, cluster.as_deref(), format)?;
        match content {
            Some(content) => Ok(OpenBackup {
                source,
                file,
                reader: backup_file::decode(content)?,
            }),
            None => OpenBackup::new(source, file),
        }
    }
}

/// The ID of the restored cluster that has replaced the others of this name, or otherwise the name. Such a cluster has the newest
/// backup, and `restore finish` has put its keys last.
fn current_cluster(storage: &Storage, name: &str, audit_keys: &[String]) -> Result<String, CliError> {
    let backups = Catalog::read(storage)
        .map_err(|error| storage_error(storage, &error))?
        .backups;
    let newest = backups
        .into_iter()
        .filter(|backup| backup.cluster_name == name)
        .max_by_key(|backup| backup.time_ms);
    let has_last_key = |id: &String| {
        audit_keys
            .last()
            .is_some_and(|key| key.starts_with(&format!("conclave/{id}")))
    };
    Ok(newest
        .map(|backup| backup.cluster_id)
        .filter(has_last_key)
        .unwrap_or_else(|| name.to_owned()))
}

impl OpenBackup {
    pub(super) fn new(source: BackupSource, file: ChosenFile) -> Result<Self, CliError> {
        let path = file.file.address().to_path();
        let reader = backup_file::open(&file.file).map_err(|error| backup_error(&path, error.into()))?;
        Ok(Self { source, file, reader })
    }

    pub(super) fn path(&self) -> PathBuf {
        self.file.file.address().to_path()
    }

    /// Verifies the backup and bootstraps a cluster from it. `check_seal` sees the state before it takes effect. The report has the
    /// backup's date in place of its state time.
    pub(super) fn restore(
        self,
        node: &RecoveryNode,
        survivors: CredentialRetention,
        check_seal: impl FnOnce(&StateView) -> Result<SealCheck, CliError>,
        format: Format,
    ) -> Result<(RestoreReport, SealCheck, CredentialCounts), CliError> {
        let path = self.path();
        let accept = |contents: &Contents| -> Result<(), String> {
            self.source.check(&self.file, contents)?;
            let signers = &self.source.signers;
            signers.warn_of_replaced_key(contents, &path.display().to_string(), format);
            Ok(())
        };
        let mut review_outcome = None;
        let review = |view: &StateView| {
            let seal = check_seal(view)?;
            if let KeyringAccess::WrongSeal(reason) = &seal.access {
                return Err(CliError::Invalid(format!(
                    "{} needs seal key {}, but {reason}. Configure the seal key that the cluster had when the backup \
                     was taken; nothing was changed",
                    path.display(),
                    seal.required_key_description()
                )));
            }
            let (selection, counts) = survivors.select(view, &seal)?;
            seal.warn(format);
            review_outcome = Some((seal, counts, view.calendar().date_ms(view.time_ms())));
            Ok(selection)
        };
        let report = node.restore_reviewed(self.reader, progress(format, "restoring"), accept, review);
        let report = report.map_err(|error| match error {
            // The error already names its file.
            BackupError::Io(error) => error.into(),
            unsound @ BackupError::Unsound(_) => backup_error(&path, unsound),
        })??;
        let (seal, counts, time_ms) = review_outcome.expect("a restore is reviewed before it takes effect");
        Ok((RestoreReport { time_ms, ..report }, seal, counts))
    }
}

pub(super) fn describe_verified(path: &Path, report: &RestoreReport) -> String {
    format!(
        "{} of {} is intact, and signed by your audit keys",
        path.display(),
        format_time_ms(report.time_ms)
    )
}

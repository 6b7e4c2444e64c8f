//! Reads the chosen backup, as often as a recovery needs.

use crate::{
    CliError,
    backup::{BackupSource, ChosenFile, Signers, backup_error, progress},
    backup_file,
    output::Format,
};
use conclave_cluster::{
    backup::{self, BackupError, Contents, Header, SecretRows, SecretTable},
    model::{NameKey, Version},
};
use conclave_object_storage::Storage;
use serde_json::{Value, json};
use std::{
    io::Read,
    sync::{Arc, OnceLock},
};
use tokio::task::spawn_blocking;

/// The most ciphertext that one command keeps in memory.
const VALUES_BYTES_MAX: usize = 1 << 30;

#[derive(Clone)]
pub(super) struct BackupReader(Arc<ChosenBackup>);

struct ChosenBackup {
    source: BackupSource,
    chosen_file: ChosenFile,
    /// The file's hash at its first read.
    sha256: OnceLock<[u8; 32]>,
    format: Format,
}

/// A backup that was read to its end.
pub(super) struct BackupFacts {
    pub(super) contents: Contents,
    pub(super) date_ms: u64,
    /// The fields about the backup in each JSON result.
    pub(super) summary: Value,
}

impl BackupReader {
    pub(super) async fn choose(
        source: BackupSource,
        storage: Storage,
        format: Format,
    ) -> Result<Self, CliError> {
        blocking(move || {
            Ok(Self(Arc::new(ChosenBackup {
                chosen_file: source.choose(storage, None, format)?,
                source,
                sha256: OnceLock::new(),
                format,
            })))
        })
        .await
    }

    /// One version of the secret at a name key. `None`: the active one.
    pub(super) async fn extract(
        &self,
        name_key: NameKey,
        version: Option<Version>,
    ) -> Result<(BackupFacts, SecretRows), CliError> {
        self.read(move |file, on_progress| {
            let mut rows = SecretRows {
                version,
                ..SecretRows::default()
            };
            Ok((backup::extract(file, (name_key, &mut rows), on_progress)?, rows))
        })
        .await
    }

    /// All secrets, without their values.
    pub(super) async fn list(&self) -> Result<(BackupFacts, SecretTable), CliError> {
        self.read(backup::list_secrets).await
    }

    /// Adds the values to some of the secrets that [`Self::list`] returned.
    pub(super) async fn add_values(&self, mut secrets: SecretTable) -> Result<SecretTable, CliError> {
        let extraction = self.read(move |file, on_progress| {
            Ok((
                backup::extract_all(file, &mut secrets, VALUES_BYTES_MAX, on_progress)?,
                secrets,
            ))
        });
        Ok(extraction.await?.1)
    }

    async fn read<T: Send + 'static>(
        &self,
        pick: impl FnOnce(&mut dyn Read, &mut dyn FnMut(&Header, u64)) -> Result<(Contents, T), BackupError>
        + Send
        + 'static,
    ) -> Result<(BackupFacts, T), CliError> {
        let backup = self.0.clone();
        let (contents, rows) = blocking(move || {
            let ChosenBackup {
                source,
                chosen_file,
                sha256,
                format,
            } = &*backup;
            let read = || -> Result<_, BackupError> {
                let (contents, rows) = pick(
                    &mut backup_file::open(&chosen_file.file)?,
                    &mut progress(*format, "reading"),
                )?;
                source
                    .check(chosen_file, &contents)
                    .map_err(BackupError::Unsound)?;
                if *sha256.get_or_init(|| contents.sha256) != contents.sha256 {
                    return Err(BackupError::Unsound(
                        "it was replaced while it was read".to_owned(),
                    ));
                }
                Ok((contents, rows))
            };
            read().map_err(|error| backup_error(&chosen_file.file.address().to_path(), error))
        })
        .await?;
        let date_ms = Signers::default()
            .check(&contents)
            .map_err(CliError::Invalid)?
            .date_ms();
        let mut summary = json!({"backup_entry": contents.header.position.index, "backup_time_ms": date_ms});
        if !self.0.chosen_file.skipped.is_empty() {
            summary["skipped"] = json!(self.0.chosen_file.skipped);
        }
        Ok((
            BackupFacts {
                contents,
                date_ms,
                summary,
            },
            rows,
        ))
    }
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, CliError> + Send + 'static,
) -> Result<T, CliError> {
    spawn_blocking(work)
        .await
        .map_err(|error| CliError::Other(error.to_string()))?
}

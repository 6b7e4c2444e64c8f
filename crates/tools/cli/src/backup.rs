//! `conclave backup` and its subcommands. This file downloads a backup, and verifies backups.
//!
//! | module | purpose |
//! |---|---|
//! | `target` | protects the file that a download replaces |
//! | `storage` | opens a path or an `s3://` address |
//! | `source` | chooses the backup to read |
//! | `list` | `backup list` |
//! | `recover` | `backup recover` |

mod list;
mod recover;
mod source;
mod storage;
mod target;

pub(crate) use source::{BackupSource, ChosenFile};
pub(crate) use storage::{StorageOptions, is_directory, storage_error};

use super::{
    CliError, backup_file,
    connection::Connection,
    new_file::NewFile,
    output::{Format, Stream, write_line},
    progress::{Progress, to_mib},
};
use bytes::{Buf, Bytes};
use clap::{Args, Subcommand};
use conclave_audit::{Checkpoint, format_time_ms};
use conclave_backup::{FoundBackup, SkippedBackup, check_signature};
use conclave_cli_connection::interruption::discard_on_signal;
use conclave_cli_io::replacement::Replacement;
use conclave_cli_portable::backup::format_size;
use conclave_cluster::backup::{self, BackupError, Contents, Header};
use conclave_config::is_url;
use conclave_object_storage::Storage;
use conclave_seal::{describe_seal, seal_key_id_of, seal_slot_keys_of};
use serde::Serialize;
use serde_json::json;
use source::{VerifiedFile, of_cluster, read_catalog};
use std::{
    io::{self, Read, Write},
    path::{Path, PathBuf},
    slice,
    sync::mpsc::{Receiver, sync_channel},
};
use target::ReplacedFile;
use tokio::task::spawn_blocking;

/// Back up the cluster to a file; list or verify backups; recover secrets
///
/// Any node can serve a backup while the cluster is running. A backup contains only ciphertext. Restoring it
/// requires the seal key, which it does not contain. For scheduled backups, see [backup] in the nodes'
/// configuration.
#[derive(Args, Debug)]
#[command(subcommand_negates_reqs = true)]
pub struct Backup {
    /// The file to write, or "-" for standard output. An earlier backup of this cluster is replaced once the
    /// new one is verified. Any other file is first saved under a name that ends in ".replaced"
    #[arg(long, short, value_name = "FILE", required_unless_present = "file")]
    output: Option<PathBuf>,
    /// The same as --output
    #[arg(hide = true, conflicts_with = "output")]
    file: Option<PathBuf>,
    #[command(flatten)]
    replacement: Replacement,
    #[command(flatten)]
    connection: Connection,
    #[command(subcommand)]
    action: Option<Action>,
}

#[derive(Subcommand, Debug)]
enum Action {
    List(list::List),
    Verify(Verify),
    Recover(Box<recover::RecoverCommand>),
}

/// Verify a backup offline
///
/// Checks that the backup is complete and that no row was changed. Given a directory or prefix without --latest, it
/// checks every backup in it. Reports any problem and exits with 5.
#[derive(Args, Debug)]
struct Verify {
    #[command(flatten)]
    source: BackupSource,
    #[command(flatten)]
    storage: StorageOptions,
}

/// The keys that must have signed a backup.
#[derive(Args, Debug, Default)]
pub(crate) struct Signers {
    /// The output of `conclave audit key`, or only its first line. Without it, a forged backup is not
    /// detected
    #[arg(long, value_name = "KEY", value_delimiter = '\n')]
    pub key: Vec<String>,
}

/// The output for `--json`.
#[derive(Serialize)]
struct BackupSummary<'c> {
    /// The file, if it was found in a directory or prefix.
    #[serde(skip_serializing_if = "Option::is_none")]
    location: Option<String>,
    /// The files that `--latest` passed over.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    skipped: Vec<SkippedBackup>,
    cluster_id: String,
    cluster_name: &'c str,
    /// The index and time of the last Raft entry in the backup.
    entry: u64,
    time_ms: u64,
    digest: String,
    rows: u64,
    bytes: u64,
    /// The number of entries in the audit log.
    audit_records: u64,
    /// Whether the given keys signed it.
    signed: bool,
    /// The ID of the seal key that a restore needs.
    seal_key_id: Option<String>,
    /// The seal slots, any of which opens it.
    seal_slots: Vec<String>,
    /// The same slots, each with its kind and key ID.
    seal_slot_keys: serde_json::Value,
    /// Whether a file was replaced, and where it was saved if it was not a backup of this cluster.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    replaced: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    replaced_saved_as: Option<String>,
}

impl Backup {
    pub async fn run(self, format: Format) -> Result<(), CliError> {
        if let (None, Some(file)) = (&self.action, &self.file) {
            target::check_name(file)?;
        }
        if self.action.is_some() && (self.output.is_some() || self.replacement.replace) {
            return Err(CliError::Usage(
                "`backup list`, `verify` and `recover` write no file, so they take no --output or --replace"
                    .to_owned(),
            ));
        }
        match (self.action, self.output.or(self.file)) {
            (Some(Action::Verify(verify)), _) => verify.run(format),
            (Some(Action::List(list)), _) => list.run(format),
            (Some(Action::Recover(recover)), _) => recover.run(format).await,
            (None, Some(file)) if is_url(&file) => Err(CliError::Usage(
                "--output takes a file; the nodes write to S3 themselves if they have a [backup] section"
                    .to_owned(),
            )),
            (None, Some(file)) => {
                self.replacement.ask_on_terminal(&file)?;
                download_backup(&file, &self.connection, format).await
            }
            (None, None) => unreachable!("clap requires one of them"),
        }
    }
}

async fn download_backup(file: &Path, connection: &Connection, format: Format) -> Result<(), CliError> {
    let mut download = connection.client()?.backup().await?;
    let mut output = NewFile::begin(file, 0o600)?;
    discard_on_signal(&output)?;
    let progress = Progress::start(format, "taking a backup".to_owned());
    let (chunks, receiver) = sync_channel(UNREAD_CHUNKS);
    let verification = spawn_blocking(|| backup::verify(ChunkReader::new(receiver), |_, _| {}));
    let (mut bytes, mut estimated_bytes) = (0, None);
    while let Some(chunk) = download.next().await? {
        if bytes == 0 {
            estimated_bytes = backup::parse_header(&chunk).map(|header| header.approximate_bytes);
        }
        output.write_all(&chunk)?;
        bytes += chunk.len() as u64;
        show_progress(&progress, "taking a backup", bytes, estimated_bytes);
        // The verifier stops at the first error, which is reported below.
        if chunks.send(chunk).is_err() {
            break;
        }
    }
    drop((progress, chunks));
    let verification = verification
        .await
        .map_err(|error| CliError::Other(error.to_string()))?;
    let contents = verification.map_err(|error| backup_error(file, error))?;
    let checkpoint = Signers::default().check(&contents);
    let checkpoint = checkpoint.map_err(|reason| backup_error(file, BackupError::Unsound(reason)))?;
    let stream = output.summary_stream();
    let replaced_file = if output.is_restartable() {
        target::prepare_to_replace(file, &contents.header)?
    } else {
        None
    };
    output.finish()?;
    if let (Some(ReplacedFile::Preserved(saved_path)), Format::Text) = (&replaced_file, format) {
        format.print_stderr(&format!(
            "Warning: {} was not a backup of this cluster at its current version. It was saved as {}.",
            file.display(),
            saved_path.display()
        ));
    }
    print(
        &contents,
        &checkpoint,
        Origin::Download(replaced_file),
        format,
        stream,
    )
}

/// How many chunks the download may be ahead of the verifier.
const UNREAD_CHUNKS: usize = 64;

/// Feeds the downloaded chunks to the verifier, because the output may be a pipe that cannot be read back.
struct ChunkReader {
    receiver: Receiver<Bytes>,
    rest: Bytes,
}

impl ChunkReader {
    fn new(receiver: Receiver<Bytes>) -> Self {
        let rest = Bytes::new();
        Self { receiver, rest }
    }
}

impl Read for ChunkReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.rest.is_empty() {
            match self.receiver.recv() {
                Ok(chunk) => self.rest = chunk,
                Err(_) => return Ok(0),
            }
        }
        let length = buffer.len().min(self.rest.len());
        self.rest.copy_to_slice(&mut buffer[..length]);
        Ok(length)
    }
}

impl Verify {
    fn run(&self, format: Format) -> Result<(), CliError> {
        let source = &self.source;
        let storage = self.storage.open(&source.backup)?;
        if !source.is_directory(&storage)? {
            let verified_file = read_verified(&storage, None, &source.signers, format);
            let verified_file = verified_file.map_err(|error| backup_error(&source.backup, error))?;
            self.print(&verified_file, false, format)
        } else if source.latest {
            self.print(&source.find_latest(&storage, None, format)?, true, format)
        } else {
            self.verify_all(&storage, format)
        }
    }

    fn verify_all(&self, storage: &Storage, format: Format) -> Result<(), CliError> {
        let all_backups = read_catalog(storage, format)?.backups;
        let backups = of_cluster(all_backups, storage, self.source.cluster.as_deref())?;
        let mut invalid = 0;
        for backup in &backups {
            let location = backup.file.address().to_string();
            match self.source.verify_found(backup, format) {
                Ok(verified_file) if format == Format::Json => self.print(&verified_file, true, format)?,
                Ok(verified_file) => {
                    let signers = &self.source.signers;
                    signers.warn_of_replaced_key(&verified_file.contents, &location, format);
                    write_line(&format!("ok       {location}"))?;
                }
                // Retention has deleted it since the listing.
                Err(BackupError::Io(error)) if error.kind() == io::ErrorKind::NotFound => {}
                Err(BackupError::Io(error)) if error.kind() != io::ErrorKind::PermissionDenied => {
                    return Err(backup_error(Path::new(&location), error.into()));
                }
                // One file that is corrupt, or in Glacier, must not hide the results of the others.
                Err(error) => {
                    invalid += 1;
                    let reason = error.to_string();
                    let line = json!({"location": location, "error": reason});
                    format.print(&line, || format!("invalid  {location}: {reason}"))?;
                }
            }
        }
        if invalid > 0 {
            let total = backups.len();
            return Err(CliError::Invalid(format!(
                "{invalid} of {total} backups failed verification"
            )));
        }
        if self.source.signers.key.is_empty() && format == Format::Text {
            write_line("the signatures were not verified: pass --key to verify them")?;
        }
        Ok(())
    }

    fn print(
        &self,
        verified_file: &VerifiedFile,
        shows_location: bool,
        format: Format,
    ) -> Result<(), CliError> {
        let (signers, location) = (&self.source.signers, verified_file.file.address().to_string());
        signers.warn_of_replaced_key(&verified_file.contents, &location, format);
        let origin = Origin::File {
            is_signed: !signers.key.is_empty(),
            location: shows_location.then_some(location),
            skipped: verified_file.skipped.clone(),
        };
        print(
            &verified_file.contents,
            &verified_file.checkpoint,
            origin,
            format,
            Stream::Output,
        )
    }
}

/// Reads a whole backup and checks its signature.
fn read_verified(
    file: &Storage,
    catalog_entry: Option<&FoundBackup>,
    signers: &Signers,
    format: Format,
) -> Result<VerifiedFile, BackupError> {
    let contents = read_contents(file, catalog_entry, format)?;
    Ok(VerifiedFile {
        file: file.clone(),
        checkpoint: signers.check(&contents).map_err(BackupError::Unsound)?,
        contents,
        skipped: Vec::new(),
    })
}

/// Reads a whole backup. If it has a `catalog_entry`, it must be what its name says.
fn read_contents(
    file: &Storage,
    catalog_entry: Option<&FoundBackup>,
    format: Format,
) -> Result<Contents, BackupError> {
    let contents = backup::verify(backup_file::open(file)?, progress(format, "verifying"))?;
    if catalog_entry.is_some_and(|catalog_entry| !catalog_entry.matches(&contents.header)) {
        return Err(BackupError::Unsound(
            "its name is that of another backup".to_owned(),
        ));
    }
    Ok(contents)
}

impl Signers {
    /// Checks that the checkpoint at the end of a backup covers this backup and, if keys were given, that
    /// they signed it.
    pub(crate) fn check(&self, contents: &Contents) -> Result<Checkpoint, String> {
        check_signature(contents, &self.key)
    }

    /// Warns if the last key of the backup's log did not sign it. Saved keys are oldest first, and only a leak replaces one.
    pub(crate) fn warn_of_replaced_key(&self, contents: &Contents, location: &str, format: Format) {
        let Ok(checkpoint) = Checkpoint::read_unverified(&contents.statement) else {
            return;
        };
        let prefix = format!("{}+", checkpoint.origin);
        let last_key = self.key.iter().rfind(|key| key.starts_with(&prefix));
        if last_key.is_some_and(|key| check_signature(contents, slice::from_ref(key)).is_err()) {
            format.warn(&format!(
                "{location} is not signed with its log's last key. If its key was replaced with --after-leak, anyone who has \
                 that key can forge a backup, so use the file only if they could not have written it"
            ));
        }
    }
}

/// Returns a callback that shows the progress of reading a backup.
pub(crate) fn progress(format: Format, label: &'static str) -> impl FnMut(&Header, u64) {
    let progress = Progress::start(format, label.to_owned());
    move |header, bytes| show_progress(&progress, label, bytes, Some(header.approximate_bytes))
}

fn show_progress(progress: &Progress, label: &str, bytes: u64, estimated_bytes: Option<u64>) {
    let total_text = estimated_bytes.map(|bytes| format!(" of about {}", to_mib(bytes)));
    progress.set_position(bytes, estimated_bytes.unwrap_or(0));
    progress.set_message(format!(
        "{label}: {}{} MiB",
        to_mib(bytes),
        total_text.unwrap_or_default()
    ));
}

/// Converts a backup error into one that names the file.
pub(crate) fn backup_error(file: &Path, error: BackupError) -> CliError {
    let file = file.display();
    match error {
        BackupError::Unsound(reason) => CliError::Invalid(format!("{file}: {reason}")),
        BackupError::Io(error) if error.kind() == io::ErrorKind::InvalidData => {
            CliError::Invalid(format!("{file}: {error}"))
        }
        BackupError::Io(error) => CliError::Other(format!("{file}: {error}")),
    }
}

/// Where the backup in a summary came from.
enum Origin {
    /// From the cluster, with the file that it replaced.
    Download(Option<ReplacedFile>),
    File {
        is_signed: bool,
        location: Option<String>,
        skipped: Vec<SkippedBackup>,
    },
}

/// Prints a backup's summary.
fn print(
    contents: &Contents,
    checkpoint: &Checkpoint,
    origin: Origin,
    format: Format,
    stream: Stream,
) -> Result<(), CliError> {
    let (is_signed, location, replaced_file) = match &origin {
        Origin::Download(replaced_file) => (None, None, replaced_file.as_ref()),
        Origin::File {
            is_signed, location, ..
        } => (Some(*is_signed), location.clone(), None),
    };
    let header = &contents.header;
    let slots = contents
        .keyring
        .as_ref()
        .map(seal_slot_keys_of)
        .unwrap_or_default();
    let summary = BackupSummary {
        location,
        skipped: match &origin {
            Origin::File { skipped, .. } => skipped.clone(),
            Origin::Download(_) => Vec::new(),
        },
        cluster_id: header.cluster_id.to_string(),
        cluster_name: &header.cluster_name,
        entry: header.position.index,
        time_ms: checkpoint.date_ms(),
        digest: hex::encode(header.digest),
        rows: contents.pairs,
        bytes: contents.bytes,
        audit_records: checkpoint.roots.size,
        signed: is_signed == Some(true),
        seal_key_id: contents.keyring.as_ref().and_then(seal_key_id_of),
        seal_slots: slots.iter().map(|slot| slot.name.clone()).collect(),
        seal_slot_keys: crate::bootstrap::slots_to_json(&slots),
        replaced: replaced_file.is_some(),
        replaced_saved_as: match replaced_file {
            Some(ReplacedFile::Preserved(saved_path)) => Some(saved_path.display().to_string()),
            _ => None,
        },
    };
    format.print_to(stream, &summary, || {
        let signature_note = match is_signed {
            None => String::new(),
            Some(true) => format!("\nsigned by {}", checkpoint.origin),
            Some(false) => "\nthe signature was not verified: pass --key to verify it".to_owned(),
        };
        let seal_key = summary.seal_key_id.as_deref();
        let seal_key = seal_key.map_or_else(|| "none".to_owned(), |id| describe_seal(id, &slots));
        let replacement_note = match replaced_file {
            Some(ReplacedFile::EarlierBackup { time_ms }) => format!("\nreplaced the backup of {}", format_time_ms(checkpoint.calendar.date_ms(*time_ms))),
            _ => String::new(),
        };
        let location = summary.location.as_ref().map(|location| format!("{location}\n"));
        let location = location.unwrap_or_default();
        format!(
            "{location}cluster {:?} ({}) on {}, up to entry {}\n{} rows in {}, and {} audit records\ndigest {}\nseal key {seal_key}{signature_note}{replacement_note}",
            summary.cluster_name,
            summary.cluster_id,
            format_time_ms(summary.time_ms),
            summary.entry,
            summary.rows,
            format_size(summary.bytes),
            summary.audit_records,
            summary.digest,
        )
    })
}

//! `conclave backup --output FILE` and `conclave backup verify FILE`: downloads a backup, and checks its integrity and
//! signature.

mod target;

use super::{
    CliError, backup_file,
    connection::Connection,
    new_file::NewFile,
    output::{Format, Stream},
    progress::{Progress, to_mib},
};
use bytes::{Buf, Bytes};
use clap::{Args, Subcommand};
use conclave_audit::{Checkpoint, format_time_ms};
use conclave_cluster::backup::{self, BackupError, Contents, Header};
use conclave_seal::{describe_seal_key, seal_key_id_of};
use serde::Serialize;
use std::{
    io::{self, Read, Write},
    path::{Path, PathBuf},
    sync::mpsc::{Receiver, sync_channel},
};
use target::ReplacedFile;
use tokio::task::spawn_blocking;

/// Back up the cluster to a file, or verify a backup
///
/// Any node can serve a backup while the cluster is running. A backup contains only ciphertext. Restoring it
/// requires the seal key, which it does not contain.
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
    connection: Connection,
    #[command(subcommand)]
    action: Option<Action>,
}

#[derive(Subcommand, Debug)]
enum Action {
    Verify(Verify),
}

/// Verify a backup offline
///
/// Checks that the backup is complete and that no row was changed. Reports any problem and exits with 5.
#[derive(Args, Debug)]
struct Verify {
    /// A file from `conclave backup` or `vault operator raft snapshot save`
    #[arg(value_name = "FILE")]
    backup: PathBuf,
    #[command(flatten)]
    signers: Signers,
}

/// The keys that must have signed a backup.
#[derive(Args, Debug, Default)]
pub struct Signers {
    /// The output of `conclave audit key`, or only its first line. Without it, a forged backup is not
    /// detected
    #[arg(long, value_name = "KEY", value_delimiter = '\n')]
    key: Vec<String>,
}

/// The output for `--json`.
#[derive(Serialize)]
struct BackupSummary<'c> {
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
        if self.action.is_some() && self.output.is_some() {
            return Err(CliError::Usage(
                "`backup verify` writes no file, so it takes no --output".to_owned(),
            ));
        }
        match (self.action, self.output.or(self.file)) {
            (Some(Action::Verify(verify)), _) => verify_file(&verify.backup, &verify.signers, format),
            (None, Some(file)) => download_backup(&file, &self.connection, format).await,
            (None, None) => unreachable!("clap requires one of them"),
        }
    }
}

async fn download_backup(file: &Path, connection: &Connection, format: Format) -> Result<(), CliError> {
    let mut download = connection.client()?.backup().await?;
    let mut output = NewFile::begin(file, 0o600)?;
    let progress = Progress::start(format, "taking a backup".to_owned());
    let (chunks, received) = sync_channel(UNREAD_CHUNKS);
    let verified = spawn_blocking(|| backup::verify(ChunkReader::new(received), |_, _| {}));
    let (mut bytes, mut about_bytes) = (0, None);
    while let Some(chunk) = download.next().await? {
        if bytes == 0 {
            about_bytes = backup::parse_header(&chunk).map(|header| header.approximate_bytes);
        }
        output.write_all(&chunk)?;
        bytes += chunk.len() as u64;
        show_progress(&progress, "taking a backup", bytes, about_bytes);
        // The verifier stops at the first error, which is reported below.
        if chunks.send(chunk).is_err() {
            break;
        }
    }
    drop((progress, chunks));
    let verified = verified
        .await
        .map_err(|error| CliError::Other(error.to_string()))?;
    let contents = verified.map_err(|error| backup_error(file, error))?;
    let checkpoint = Signers::default().check(&contents);
    let checkpoint = checkpoint.map_err(|reason| backup_error(file, BackupError::Unsound(reason)))?;
    let stream = output.summary_stream();
    let replaced = if output.is_restartable() {
        target::prepare_to_replace(file, &contents.header)?
    } else {
        None
    };
    output.finish()?;
    if let (Some(ReplacedFile::Preserved(saved)), Format::Text) = (&replaced, format) {
        format.print_stderr(&format!(
            "Warning: {} was not a backup of this cluster. It was saved as {}.",
            file.display(),
            saved.display()
        ));
    }
    print(&contents, &checkpoint, None, replaced.as_ref(), format, stream)
}

/// How many chunks the download may be ahead of the verifier.
const UNREAD_CHUNKS: usize = 64;

/// Feeds the downloaded chunks to the verifier, because the output may be a pipe that cannot be read back.
struct ChunkReader {
    received: Receiver<Bytes>,
    rest: Bytes,
}

impl ChunkReader {
    fn new(received: Receiver<Bytes>) -> Self {
        let rest = Bytes::new();
        Self { received, rest }
    }
}

impl Read for ChunkReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.rest.is_empty() {
            match self.received.recv() {
                Ok(chunk) => self.rest = chunk,
                Err(_) => return Ok(0),
            }
        }
        let length = buffer.len().min(self.rest.len());
        self.rest.copy_to_slice(&mut buffer[..length]);
        Ok(length)
    }
}

fn verify_file(file: &Path, signers: &Signers, format: Format) -> Result<(), CliError> {
    let opened = backup_file::open(file).map_err(BackupError::from);
    let contents = opened.and_then(|opened| backup::verify(opened, progress(format, "verifying")));
    let contents = contents.map_err(|error| backup_error(file, error))?;
    let checkpoint = signers.check(&contents);
    let checkpoint = checkpoint.map_err(|reason| backup_error(file, BackupError::Unsound(reason)))?;
    print(
        &contents,
        &checkpoint,
        Some(!signers.key.is_empty()),
        None,
        format,
        Stream::Output,
    )
}

impl Signers {
    /// Checks that the checkpoint at the end of a backup covers this backup and, if keys were given, that
    /// they signed it.
    pub fn check(&self, contents: &Contents) -> Result<Checkpoint, String> {
        let wrong = |error| format!("the backup's checkpoint: {error}");
        let checkpoint = Checkpoint::read_unverified(&contents.statement).map_err(wrong)?;
        if !self.key.is_empty() {
            // The node that wrote the backup signed it alone, with the log's key. Node keys sign only audit
            // checkpoints.
            let of_log = format!("{}+", checkpoint.origin);
            let keys = self.key.iter().filter(|key| key.starts_with(&of_log));
            let keys: Vec<String> = keys.cloned().collect();
            if keys.is_empty() {
                return Err(format!(
                    "none of the given keys (--key) belongs to the log {}",
                    checkpoint.origin
                ));
            }
            Checkpoint::open(&contents.statement, &keys).map_err(wrong)?;
        }
        if checkpoint.backup != Some(contents.sha256) {
            return Err("the backup's checkpoint belongs to another backup: the file was altered".to_owned());
        }
        let is_its_audit = checkpoint.entry == contents.header.position.index;
        if !is_its_audit || Some(checkpoint.roots) != contents.roots {
            return Err("the audit log in the backup does not match the backup's checkpoint".to_owned());
        }
        Ok(checkpoint)
    }
}

/// Returns a callback that shows the progress of reading a backup.
pub fn progress(format: Format, what: &'static str) -> impl FnMut(&Header, u64) {
    let progress = Progress::start(format, what.to_owned());
    move |header, bytes| show_progress(&progress, what, bytes, Some(header.approximate_bytes))
}

fn show_progress(progress: &Progress, what: &str, bytes: u64, about_bytes: Option<u64>) {
    let about = about_bytes.map(|bytes| format!(" of about {}", to_mib(bytes)));
    progress.set_position(bytes, about_bytes.unwrap_or(0));
    progress.set_message(format!(
        "{what}: {}{} MiB",
        to_mib(bytes),
        about.unwrap_or_default()
    ));
}

/// Converts a backup error into one that names the file.
pub fn backup_error(file: &Path, error: BackupError) -> CliError {
    let file = file.display();
    match error {
        BackupError::Unsound(reason) => CliError::Invalid(format!("{file}: {reason}")),
        BackupError::Io(error) if error.kind() == io::ErrorKind::InvalidData => {
            CliError::Invalid(format!("{file}: {error}"))
        }
        BackupError::Io(error) => CliError::Other(format!("{file}: {error}")),
    }
}

/// Prints a backup's summary. `is_signed` is `None` for a backup that was just downloaded from the cluster.
fn print(
    contents: &Contents,
    checkpoint: &Checkpoint,
    is_signed: Option<bool>,
    replaced: Option<&ReplacedFile>,
    format: Format,
    stream: Stream,
) -> Result<(), CliError> {
    let header = &contents.header;
    let described = BackupSummary {
        cluster_id: header.cluster_id.to_string(),
        cluster_name: &header.cluster_name,
        entry: header.position.index,
        time_ms: header.time_ms,
        digest: hex::encode(header.digest),
        rows: contents.pairs,
        bytes: contents.bytes,
        audit_records: checkpoint.roots.size,
        signed: is_signed == Some(true),
        seal_key_id: contents.keyring.as_ref().and_then(seal_key_id_of),
        replaced: replaced.is_some(),
        replaced_saved_as: match replaced {
            Some(ReplacedFile::Preserved(saved)) => Some(saved.display().to_string()),
            _ => None,
        },
    };
    format.print_to(stream, &described, || {
        let signed = match is_signed {
            None => String::new(),
            Some(true) => format!("\nsigned by {}", checkpoint.origin),
            Some(false) => "\nthe signature was not verified: pass --key to verify it".to_owned(),
        };
        let seal_key = described.seal_key_id.as_deref();
        let seal_key = seal_key.map_or_else(|| "none".to_owned(), describe_seal_key);
        let replaced = match replaced {
            Some(ReplacedFile::EarlierBackup { time_ms }) => format!("\nreplaced the backup of {}", format_time_ms(*time_ms)),
            _ => String::new(),
        };
        format!(
            "cluster {:?} ({}) on {}, up to entry {}\n{} rows in {} MiB, and {} audit records\ndigest {}\nseal key {seal_key}{signed}{replaced}",
            described.cluster_name,
            described.cluster_id,
            format_time_ms(described.time_ms),
            described.entry,
            described.rows,
            to_mib(described.bytes),
            described.audit_records,
            described.digest,
        )
    })
}

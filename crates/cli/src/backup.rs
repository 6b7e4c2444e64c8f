//! `conclave backup FILE`: the whole state in a file. `conclave backup verify FILE`: whether it is whole, and whose.

mod target;

use super::{
    Failure, backup_file,
    connection::Connection,
    new_file::NewFile,
    output::{Format, Stream},
    progress::{Progress, mebibytes},
};
use bytes::{Buf, Bytes};
use clap::{Args, Subcommand};
use conclave_audit::{Checkpoint, written};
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

/// Takes a backup of the whole cluster from any node, while it serves. It holds ciphertext only: whoever restores it
/// needs the seal key, which is not in it.
#[derive(Args, Debug)]
#[command(subcommand_negates_reqs = true)]
pub struct Backup {
    /// The file to write; "-" is standard output. An earlier backup of this cluster is replaced once the new one is
    /// verified. Any other file is first saved under a name that ends in ".replaced".
    #[arg(required = true)]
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

/// Verifies a backup without a cluster: that it is whole, and every row in it as it was stored. Ends with code 5 if
/// anything is wrong, naming it.
#[derive(Args, Debug)]
struct Verify {
    /// What `conclave backup` wrote, or `vault operator raft snapshot save`.
    #[arg(value_name = "FILE")]
    backup: PathBuf,
    #[command(flatten)]
    signers: Signers,
}

/// Who must have signed a backup.
#[derive(Args, Debug, Default)]
pub struct Signers {
    /// What `conclave audit key` printed, or its first line, the log's key: without it a forged backup passes.
    #[arg(long, value_name = "KEY", value_delimiter = '\n')]
    key: Vec<String>,
}

/// What is printed with `--json`.
#[derive(Serialize)]
struct Described<'c> {
    cluster_id: String,
    cluster_name: &'c str,
    /// The last entry that is in it, and its time.
    entry: u64,
    time_ms: u64,
    digest: String,
    rows: u64,
    bytes: u64,
    /// How many records the audit has.
    audit_records: u64,
    /// Whether the given keys signed it.
    signed: bool,
    /// The seal key that opens it.
    seal_key_id: Option<String>,
    /// Whether a file was replaced, and where it was saved if it was not a backup of this cluster.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    replaced: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    replaced_saved_as: Option<String>,
}

impl Backup {
    pub async fn run(self, format: Format) -> Result<(), Failure> {
        match (self.action, self.file) {
            (Some(Action::Verify(verify)), _) => verify_file(&verify.backup, &verify.signers, format),
            (None, Some(file)) => take(&file, &self.connection, format).await,
            (None, None) => unreachable!("clap requires one of them"),
        }
    }
}

async fn take(file: &Path, connection: &Connection, format: Format) -> Result<(), Failure> {
    target::check_name(file)?;
    let mut download = connection.client()?.backup().await?;
    let mut output = NewFile::begin(file, 0o600)?;
    let progress = Progress::start(format, "taking a backup".to_owned());
    let (chunks, received) = sync_channel(UNREAD_CHUNKS);
    let verified = spawn_blocking(|| backup::verify(Chunks::new(received), |_, _| {}));
    let (mut bytes, mut about_bytes) = (0, None);
    while let Some(chunk) = download.next().await? {
        if bytes == 0 {
            about_bytes = backup::begins_as(&chunk).map(|header| header.approximate_bytes);
        }
        output.write_all(&chunk)?;
        bytes += chunk.len() as u64;
        progress.say(how_far("taking a backup", bytes, about_bytes));
        // Whoever verifies stops at the first fault, and says it below.
        if chunks.send(chunk).is_err() {
            break;
        }
    }
    drop((progress, chunks));
    let verified = verified
        .await
        .map_err(|error| Failure::Other(error.to_string()))?;
    let contents = verified.map_err(|error| failure(file, error))?;
    let checkpoint = Signers::default().check(&contents);
    let checkpoint = checkpoint.map_err(|reason| failure(file, BackupError::Unsound(reason)))?;
    let stream = output.summary_stream();
    let replaced = if output.can_be_repeated() {
        target::prepare_to_replace(file, &contents.header)?
    } else {
        None
    };
    output.finish()?;
    if let (Some(ReplacedFile::Preserved(saved)), Format::Text) = (&replaced, format) {
        format.say(&format!(
            "Warning: {} was not a backup of this cluster. It was saved as {}.",
            file.display(),
            saved.display()
        ));
    }
    print(&contents, &checkpoint, None, replaced.as_ref(), format, stream)
}

/// How far the file may be ahead of its verification.
const UNREAD_CHUNKS: usize = 64;

/// What was written, to be read once more: a pipe cannot be read again.
struct Chunks {
    received: Receiver<Bytes>,
    rest: Bytes,
}

impl Chunks {
    fn new(received: Receiver<Bytes>) -> Self {
        let rest = Bytes::new();
        Self { received, rest }
    }
}

impl Read for Chunks {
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

fn verify_file(file: &Path, signers: &Signers, format: Format) -> Result<(), Failure> {
    let opened = backup_file::open(file).map_err(BackupError::from);
    let contents = opened.and_then(|opened| backup::verify(opened, progress(format, "verifying")));
    let contents = contents.map_err(|error| failure(file, error))?;
    let checkpoint = signers.check(&contents);
    let checkpoint = checkpoint.map_err(|reason| failure(file, BackupError::Unsound(reason)))?;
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
    /// Whether the checkpoint at the end of a backup is about just that one, and whose it is to be.
    pub fn check(&self, contents: &Contents) -> Result<Checkpoint, String> {
        let wrong = |error| format!("the checkpoint at its end: {error}");
        let checkpoint = Checkpoint::read_unverified(&contents.statement).map_err(wrong)?;
        if !self.key.is_empty() {
            // The node that wrote it signed alone, with the log's key. The nodes' own keys sign only the audit.
            let of_log = format!("{}+", checkpoint.origin);
            let keys = self.key.iter().filter(|key| key.starts_with(&of_log));
            let keys: Vec<String> = keys.cloned().collect();
            if keys.is_empty() {
                return Err(format!("none of the given keys is that of {}", checkpoint.origin));
            }
            Checkpoint::open(&contents.statement, &keys).map_err(wrong)?;
        }
        if checkpoint.backup != Some(contents.sha256) {
            return Err("the checkpoint at its end is of another backup: it was altered".to_owned());
        }
        let is_its_audit = checkpoint.entry == contents.header.position.index;
        if !is_its_audit || Some(checkpoint.roots) != contents.roots {
            return Err("its audit is not that of the checkpoint at its end".to_owned());
        }
        Ok(checkpoint)
    }
}

/// Shows how far the reading of a backup is.
pub fn progress(format: Format, what: &'static str) -> impl FnMut(&Header, u64) {
    let progress = Progress::start(format, what.to_owned());
    move |header, bytes| progress.say(how_far(what, bytes, Some(header.approximate_bytes)))
}

fn how_far(what: &str, bytes: u64, about_bytes: Option<u64>) -> String {
    let about = about_bytes.map(|bytes| format!(" of about {}", mebibytes(bytes)));
    format!("{what}: {}{} MiB", mebibytes(bytes), about.unwrap_or_default())
}

/// Names the file.
pub fn failure(file: &Path, error: BackupError) -> Failure {
    let file = file.display();
    match error {
        BackupError::Unsound(reason) => Failure::Invalid(format!("{file}: {reason}")),
        BackupError::Io(error) if error.kind() == io::ErrorKind::InvalidData => {
            Failure::Invalid(format!("{file}: {error}"))
        }
        BackupError::Io(error) => Failure::Other(format!("{file}: {error}")),
    }
}

/// `is_signed` is `None` where whoever asks has it from the cluster itself.
fn print(
    contents: &Contents,
    checkpoint: &Checkpoint,
    is_signed: Option<bool>,
    replaced: Option<&ReplacedFile>,
    format: Format,
    stream: Stream,
) -> Result<(), Failure> {
    let header = &contents.header;
    let described = Described {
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
            Some(false) => "\nwho wrote it was not checked: give --key".to_owned(),
        };
        let seal_key = described.seal_key_id.as_deref();
        let seal_key = seal_key.map_or_else(|| "none".to_owned(), describe_seal_key);
        let replaced = match replaced {
            Some(ReplacedFile::EarlierBackup { time_ms }) => format!("\nreplaced the backup of {}", written(*time_ms)),
            _ => String::new(),
        };
        format!(
            "cluster {:?} ({}) on {}, up to entry {}\n{} rows in {} MiB, and {} audit records\ndigest {}\nseal key {seal_key}{signed}{replaced}",
            described.cluster_name,
            described.cluster_id,
            written(described.time_ms),
            described.entry,
            described.rows,
            mebibytes(described.bytes),
            described.audit_records,
            described.digest,
        )
    })
}

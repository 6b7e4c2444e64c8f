//! Reads, verifies and deletes a complete audit file.

use crate::{FileCache, FileRecord};
use std::{
    fmt,
    fs::{self, File},
    io,
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

const LOG_TARGET: &str = "conclave::audit_files";

/// How much [`verify_file`] reads at a time.
const VERIFY_CHUNK_BYTES: u64 = 256 * 1024;

/// A file that the state names. It is opened on demand, so it must stay at its path while this exists.
pub struct AuditFile {
    cache: Arc<FileCache>,
    cache_key: u64,
    record: FileRecord,
    path: PathBuf,
    is_retired: AtomicBool,
    is_suspect: AtomicBool,
}

/// The payload of the error for a corrupt, truncated or missing file.
#[derive(Debug)]
struct CorruptFileError(String);

impl AuditFile {
    /// Refers to a file in the cache's directory, without any I/O.
    pub fn new(cache: &Arc<FileCache>, record: FileRecord) -> Arc<Self> {
        Arc::new(Self {
            cache: Arc::clone(cache),
            cache_key: cache.new_key(),
            record,
            path: cache.directory().join(record.id.name()),
            is_retired: AtomicBool::new(false),
            is_suspect: AtomicBool::new(false),
        })
    }

    /// What the state records about the file.
    pub fn record(&self) -> FileRecord {
        self.record
    }

    /// Where the file is.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Reads raw bytes. No checksum is verified.
    pub fn read_exact_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        let descriptor = self.cache.descriptor(self.cache_key, || self.open())?;
        self.read_from(&descriptor, buffer, offset)
    }

    /// Checks that the file exists and has its recorded size.
    pub fn check_size(&self) -> io::Result<()> {
        self.open().map(drop)
    }

    /// Has the file deleted when the last reference to it is dropped.
    pub fn delete_when_unused(&self) {
        self.is_retired.store(true, Ordering::Relaxed);
    }

    /// The error for corruption that a reader found in this file. It also reports the file as suspect.
    pub fn corruption_error(&self, reason: &str) -> io::Error {
        self.report(corruption_error(&self.path, reason))
    }

    /// Whether a read has found corruption since the last call.
    pub fn take_suspicion(&self) -> bool {
        self.is_suspect.swap(false, Ordering::SeqCst)
    }

    /// Drops the cached descriptor and index, so that reads see a file that replaced this one.
    pub fn reopen(&self) {
        self.cache.remove(self.cache_key);
    }

    fn report(&self, error: io::Error) -> io::Error {
        if is_corrupt_file_error(&error) {
            self.is_suspect.store(true, Ordering::SeqCst);
            self.cache.report_corruption();
        }
        error
    }

    /// Opens a descriptor outside the cache, and checks the file's size.
    pub(crate) fn open(&self) -> io::Result<File> {
        open(&self.path, &self.record).map_err(|error| self.report(error))
    }

    pub(crate) fn read_from(&self, descriptor: &File, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        descriptor
            .read_exact_at(buffer, offset)
            .map_err(|error| self.report(read_error(&self.path, &error)))
    }

    /// The cache, and this file's key in it.
    pub(crate) fn cache(&self) -> (&FileCache, u64) {
        (&self.cache, self.cache_key)
    }
}

impl fmt::Display for CorruptFileError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.0)
    }
}

impl std::error::Error for CorruptFileError {}

/// Whether an error means that an audit file is corrupt, truncated or missing. Another copy may be intact.
pub fn is_corrupt_file_error(error: &io::Error) -> bool {
    error
        .get_ref()
        .is_some_and(|payload| payload.is::<CorruptFileError>())
}

impl fmt::Debug for AuditFile {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_tuple("AuditFile").field(&self.path).finish()
    }
}

impl Drop for AuditFile {
    fn drop(&mut self) {
        self.cache.remove(self.cache_key);
        if *self.is_retired.get_mut()
            && let Err(error) = fs::remove_file(&self.path)
            && error.kind() != io::ErrorKind::NotFound
        {
            let path = self.path.display();
            tracing::warn!(target: LOG_TARGET, %path, %error, "cannot delete an audit file that is no longer used");
        }
    }
}

/// Compares a file's size and hash with its record. After each read it calls `should_continue` with the
/// number of bytes read, which may sleep. If that returns false, this stops and returns false.
///
/// # Errors
/// `InvalidData` if the file is missing or differs.
pub fn verify_file(
    directory: &Path,
    record: &FileRecord,
    should_continue: &mut dyn FnMut(usize) -> bool,
) -> io::Result<bool> {
    let path = directory.join(record.id.name());
    let descriptor = open(&path, record)?;
    let mut buffer = vec![0; record.size_bytes.min(VERIFY_CHUNK_BYTES) as usize];
    let mut hasher = blake3::Hasher::new();
    for offset in (0..record.size_bytes).step_by(VERIFY_CHUNK_BYTES as usize) {
        let chunk = &mut buffer[..(record.size_bytes - offset).min(VERIFY_CHUNK_BYTES) as usize];
        descriptor
            .read_exact_at(chunk, offset)
            .map_err(|error| read_error(&path, &error))?;
        hasher.update(chunk);
        if !should_continue(chunk.len()) {
            return Ok(false);
        }
    }
    if *hasher.finalize().as_bytes() != record.blake3 {
        return Err(corruption_error(&path, "its hash differs from the recorded one"));
    }
    Ok(true)
}

fn open(path: &Path, record: &FileRecord) -> io::Result<File> {
    let map_error = |error: io::Error| read_error(path, &error);
    let descriptor = File::open(path).map_err(map_error)?;
    let size_bytes = descriptor.metadata().map_err(map_error)?.len();
    if size_bytes != record.size_bytes {
        let reason = format!("it has {size_bytes} bytes instead of {}", record.size_bytes);
        return Err(corruption_error(path, &reason));
    }
    Ok(descriptor)
}

fn read_error(path: &Path, error: &io::Error) -> io::Error {
    match error.kind() {
        io::ErrorKind::NotFound => {
            let message = format!("audit file {} is missing", path.display());
            io::Error::new(io::ErrorKind::InvalidData, CorruptFileError(message))
        }
        io::ErrorKind::UnexpectedEof => corruption_error(path, "it is truncated"),
        _ => with_path(path, error),
    }
}

fn corruption_error(path: &Path, reason: &str) -> io::Error {
    let message = format!("audit file {} is corrupt: {reason}", path.display());
    io::Error::new(io::ErrorKind::InvalidData, CorruptFileError(message))
}

/// Adds the path to an error of the operating system, and keeps its kind.
pub(crate) fn with_path(path: &Path, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("audit file {}: {error}", path.display()))
}

//! Creates an audit file atomically: under its final name, a file is always complete.

use crate::{FileId, FileRecord, audit_file::with_path};
use std::{
    fs::{self, File, OpenOptions},
    io::{self, Write},
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
};

/// How much is collected before it is hashed and written.
const BUFFER_BYTES: usize = 256 * 1024;
/// How much is written between syncs. Many dirty pages would delay the syncs of the Raft log.
const BYTES_PER_SYNC: u64 = 2 * 1024 * 1024;

/// Creates or replaces a file with what `write` writes, and returns when the file is durable. At most one
/// writer may work on an ID at a time.
///
/// # Errors
/// An error of `write` is returned unchanged. No temporary file is left behind.
pub fn write_file(
    directory: &Path,
    id: FileId,
    write: impl FnOnce(&mut dyn Write) -> io::Result<()>,
) -> io::Result<FileRecord> {
    let mut writer = FileWriter::create(directory, id)?;
    write(&mut writer)?;
    writer.finish()
}

/// The form of [`write_file`] for contents that arrive in pieces. Dropping it removes the temporary file.
/// It must be dropped after an error, because a failed write or sync cannot be repeated safely.
pub struct FileWriter {
    id: FileId,
    directory: PathBuf,
    temporary: PathBuf,
    file: File,
    buffer: Vec<u8>,
    hasher: blake3::Hasher,
    written_bytes: u64,
    synced_bytes: u64,
}

impl FileWriter {
    /// Creates the temporary file, replacing one that a crash left behind.
    pub fn create(directory: &Path, id: FileId) -> io::Result<Self> {
        let temporary = directory.join(id.temporary_name());
        let file = OpenOptions::new()
            .write(true)
            .create(true)
            .truncate(true)
            .mode(0o600)
            .open(&temporary)
            .map_err(|error| with_path(&temporary, &error))?;
        Ok(Self {
            id,
            directory: directory.to_owned(),
            temporary,
            file,
            buffer: Vec::with_capacity(BUFFER_BYTES),
            hasher: blake3::Hasher::new(),
            written_bytes: 0,
            synced_bytes: 0,
        })
    }

    /// Syncs the file, gives it its name and syncs the directory.
    pub fn finish(mut self) -> io::Result<FileRecord> {
        let path = self.directory.join(self.id.name());
        self.make_durable(&path)
            .map_err(|error| with_path(&path, &error))?;
        Ok(FileRecord {
            id: self.id,
            size_bytes: self.written_bytes,
            blake3: self.hasher.finalize().into(),
        })
    }

    /// Like [`Self::finish`], but only if the contents have the size and hash in `record`. Otherwise it returns
    /// false, and an existing file stays as it is.
    pub fn finish_if_matches(mut self, record: &FileRecord) -> io::Result<bool> {
        self.flush()?;
        if self.written_bytes != record.size_bytes || *self.hasher.finalize().as_bytes() != record.blake3 {
            return Ok(false);
        }
        self.finish().map(|_| true)
    }

    fn make_durable(&mut self, path: &Path) -> io::Result<()> {
        self.write_buffer()?;
        self.file.sync_all()?;
        fs::rename(&self.temporary, path)?;
        File::open(&self.directory)?.sync_all()
    }

    fn write_buffer(&mut self) -> io::Result<()> {
        if self.written_bytes - self.synced_bytes >= BYTES_PER_SYNC {
            self.file.sync_data()?;
            self.synced_bytes = self.written_bytes;
        }
        self.file.write_all(&self.buffer)?;
        self.hasher.update(&self.buffer);
        self.written_bytes += self.buffer.len() as u64;
        self.buffer.clear();
        Ok(())
    }
}

impl Write for FileWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.buffer.len() == BUFFER_BYTES {
            self.flush()?;
        }
        let length = bytes.len().min(BUFFER_BYTES - self.buffer.len());
        self.buffer.extend_from_slice(&bytes[..length]);
        Ok(length)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.write_buffer()
            .map_err(|error| with_path(&self.temporary, &error))
    }
}

impl Drop for FileWriter {
    fn drop(&mut self) {
        // After `finish` there is none. One that cannot be removed is deleted when the state is next opened.
        let _ = fs::remove_file(&self.temporary);
    }
}

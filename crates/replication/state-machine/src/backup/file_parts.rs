//! Splits audit files into the parts of a backup, and checks such parts against the rows that name the files.

use super::format::{FilePart, PART_BYTES};
use conclave_audit_files::{AuditFile, FileRecord};
use std::{collections::VecDeque, io, sync::Arc};

/// Reads the audit files of a state, one part at a time.
#[derive(Default)]
pub(super) struct FileSplitter {
    files: VecDeque<Arc<AuditFile>>,
    progress: FileProgress,
}

/// Checks that the parts of a backup are exactly the files that its state names.
pub(super) struct FileValidator {
    files: VecDeque<FileRecord>,
    progress: FileProgress,
}

/// The length and hash of the current file so far.
#[derive(Default)]
struct FileProgress {
    offset: u64,
    hasher: blake3::Hasher,
}

impl FileSplitter {
    pub(super) fn new(files: Vec<Arc<AuditFile>>) -> Self {
        Self {
            files: files.into(),
            progress: FileProgress::default(),
        }
    }

    /// The next part; `None` after the last file.
    ///
    /// # Errors
    /// A file is corrupt. Not every receiver verifies a backup, so it must not appear complete.
    pub(super) fn next_part(&mut self) -> io::Result<Option<FilePart>> {
        let Some(file) = self.files.front() else {
            return Ok(None);
        };
        let (record, offset) = (file.record(), self.progress.offset);
        let mut bytes = vec![0; (record.size_bytes - offset).min(PART_BYTES as u64) as usize];
        file.read_exact_at(&mut bytes, offset)?;
        let is_complete = self.progress.advance(&record, &bytes);
        let is_complete = is_complete.map_err(|reason| file.corruption_error(reason))?;
        if is_complete {
            self.files.pop_front();
        }
        Ok(Some(FilePart {
            file: record.id,
            offset,
            bytes: bytes.into(),
        }))
    }
}

impl FileValidator {
    /// Expects these files, in this order. Errors here say why the backup is unsound.
    pub(super) fn new(files: Vec<FileRecord>) -> Result<Self, String> {
        // A restore would overwrite a file that is named twice.
        if !files.is_sorted_by(|first, second| first.id < second.id) {
            return Err("its state names audit files twice or out of order".to_owned());
        }
        Ok(Self {
            files: files.into(),
            progress: FileProgress::default(),
        })
    }

    pub(super) fn observe(&mut self, part: &FilePart) -> Result<(), String> {
        let name = part.file.name();
        let is_next = |file: &&FileRecord| file.id == part.file && self.progress.offset == part.offset;
        let Some(file) = self.files.front().filter(is_next) else {
            return Err(format!("it has an unexpected part of the audit file {name}"));
        };
        let is_complete = self.progress.advance(file, &part.bytes);
        if is_complete.map_err(|reason| format!("its audit file {name} is corrupt: {reason}"))? {
            self.files.pop_front();
        }
        Ok(())
    }

    pub(super) fn check_complete(&self) -> Result<(), String> {
        match self.files.front() {
            Some(file) => Err(format!(
                "its audit file {} is missing or incomplete",
                file.id.name()
            )),
            None => Ok(()),
        }
    }
}

impl FileProgress {
    /// Adds the next bytes of a file. Returns true, and starts over, if they are its last.
    fn advance(&mut self, file: &FileRecord, bytes: &[u8]) -> Result<bool, &'static str> {
        self.offset += bytes.len() as u64;
        self.hasher.update(bytes);
        if bytes.is_empty() || self.offset > file.size_bytes {
            return Err("its size differs from the recorded one");
        }
        if self.offset < file.size_bytes {
            return Ok(false);
        }
        if *self.hasher.finalize().as_bytes() != file.blake3 {
            return Err("its hash differs from the recorded one");
        }
        *self = Self::default();
        Ok(true)
    }
}

//! [`RetiredFiles`], which delays the deletion of audit files that the state no longer names.
//!
//! A crash returns the state to its last flush, which may still name such a file. So a file is deleted only
//! after a flush that includes the entry that retired it, and after its last reader is gone. Files that are
//! still waiting when the node stops are deleted at the next start.

use conclave_audit_files::AuditFile;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// The retired files of one state.
#[derive(Default)]
pub struct RetiredFiles(Mutex<Waiting>);

#[derive(Default)]
struct Waiting {
    /// The files that were retired since the last snapshot.
    files: Vec<RetiredFile>,
    /// The highest Raft index that is known to be flushed.
    flushed_index: Option<u64>,
    /// Number of existing [`DeletionPause`]s.
    pauses: usize,
}

struct RetiredFile {
    /// No state at or after this Raft index names the file.
    index: u64,
    size_bytes: u64,
    /// `None` once it is released for deletion.
    file: Option<Arc<AuditFile>>,
}

/// Prevents further deletions until it is dropped.
pub struct DeletionPause<'r>(&'r RetiredFiles);

impl RetiredFiles {
    /// Adds files that the state at `index` no longer names. That state must have been written.
    pub fn add(&self, index: u64, files: Vec<Arc<AuditFile>>) {
        self.lock()
            .files
            .extend(files.into_iter().map(|file| RetiredFile {
                index,
                size_bytes: file.record().size_bytes,
                file: Some(file),
            }));
    }

    /// Deletes the files that were retired up to `index`, which is now durable.
    pub fn release_flushed(&self, index: u64) {
        self.change_and_release(|state| state.flushed_index = state.flushed_index.max(Some(index)));
    }

    /// Keeps every file of the flushed state, and of all later ones, so that a snapshot can link them.
    pub fn pause_deletion(&self) -> DeletionPause<'_> {
        self.lock().pauses += 1;
        DeletionPause(self)
    }

    /// Records that a snapshot of the state at `index` was taken.
    pub fn record_snapshot(&self, index: u64) {
        let is_needed = |entry: &RetiredFile| entry.index > index || entry.file.is_some();
        self.lock().files.retain(is_needed);
    }

    /// Size of the files that were retired since the last snapshot. That snapshot has hard links to most of
    /// them, so only the next one frees their space.
    pub fn size_bytes(&self) -> u64 {
        self.lock().files.iter().map(|entry| entry.size_bytes).sum()
    }

    fn change_and_release(&self, change: impl FnOnce(&mut Waiting)) {
        let mut state = self.lock();
        change(&mut state);
        if state.pauses > 0 {
            return;
        }
        let flushed_index = state.flushed_index;
        let released_files: Vec<Arc<AuditFile>> = state
            .files
            .iter_mut()
            .filter(|entry| Some(entry.index) <= flushed_index)
            .filter_map(|entry| entry.file.take())
            .collect();
        // Apply takes this lock, and unlinking is slow.
        drop(state);
        for file in released_files {
            file.delete_when_unused();
        }
    }

    fn lock(&self) -> MutexGuard<'_, Waiting> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for DeletionPause<'_> {
    fn drop(&mut self) {
        self.0.change_and_release(|state| state.pauses -= 1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use conclave_audit_files::{FileCache, FileId, FileKind, write_file};

    #[test]
    fn a_file_stays_until_its_entry_is_flushed_and_no_snapshot_is_in_progress() {
        let directory = tempfile::tempdir().unwrap();
        let id = FileId {
            kind: FileKind::Segment,
            end_leaf: 1,
        };
        let record = write_file(directory.path(), id, |out| out.write_all(b"blocks")).unwrap();
        let exists = || directory.path().join(id.name()).exists();
        let retired = RetiredFiles::default();
        retired.add(
            10,
            vec![AuditFile::new(&FileCache::new(directory.path()), record)],
        );
        retired.release_flushed(9);
        retired.record_snapshot(9);
        assert!(exists());
        let pause = retired.pause_deletion();
        retired.release_flushed(10);
        assert!(exists());
        drop(pause);
        assert_eq!((exists(), retired.size_bytes()), (false, record.size_bytes));
        retired.record_snapshot(10);
        assert_eq!(retired.size_bytes(), 0);
    }
}

//! Notices that a node runs on a copy of its data directory.
//!
//! A copy of a stopped cluster finds no backup that it does not know, so only the file system can tell it from the original.
//! A snapshot of a whole volume keeps inodes and creation times, and is not noticed here.

use serde::{Deserialize, Serialize};
use std::{fs, os::unix::fs::MetadataExt, path::Path, time::UNIX_EPOCH};

/// What changes when a data directory is copied, but not when it is renamed or mounted elsewhere.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct DirectoryStamp {
    inode: u64,
    /// 0 if the file system does not store it.
    created_ms: u64,
}

impl DirectoryStamp {
    /// Uses the directory of the Raft log, because `data_dir` itself is often a mount point.
    pub(crate) fn read(data_dir: &Path) -> Option<Self> {
        let metadata = fs::metadata(data_dir.join("log")).ok()?;
        let creation_time = metadata.created().unwrap_or(UNIX_EPOCH);
        Some(Self {
            inode: metadata.ino(),
            created_ms: creation_time
                .duration_since(UNIX_EPOCH)
                .unwrap_or_default()
                .as_millis() as u64,
        })
    }

    /// Whether this directory is a different one than `original`.
    pub fn is_copy_of(self, original: Self) -> bool {
        match (self.created_ms, original.created_ms) {
            (0, _) | (_, 0) => self.inode != original.inode,
            // Some network file systems assign new inode numbers with each mount.
            (this_ms, original_ms) => this_ms != original_ms,
        }
    }
}

//! Writes a large file without letting unsynced data pile up.
//!
//! The kernel writes gigabytes of dirty pages in one burst, at the final sync or when it has too many. Every other
//! sync on that disk waits behind the burst. If a Raft log is there, so does every get and put.

use std::{
    fs::File,
    io::{self, Write},
};

/// The most bytes that one sync has to write.
const UNSYNCED_BYTES_MAX: usize = 2 * 1024 * 1024;

/// A regular file that is synced as it grows. The caller syncs the last portion.
pub struct GradualFile {
    file: File,
    unsynced_bytes: usize,
}

impl GradualFile {
    /// Wraps a file that is open for writing.
    pub fn new(file: File) -> Self {
        Self {
            file,
            unsynced_bytes: 0,
        }
    }

    /// The file itself.
    pub fn as_file(&self) -> &File {
        &self.file
    }
}

impl Write for GradualFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        // The sync comes first, because a write that fails must not have written anything.
        if self.unsynced_bytes == UNSYNCED_BYTES_MAX {
            self.file.sync_data()?;
            self.unsynced_bytes = 0;
        }
        let portion = &bytes[..bytes.len().min(UNSYNCED_BYTES_MAX - self.unsynced_bytes)];
        let written_bytes = self.file.write(portion)?;
        self.unsynced_bytes += written_bytes;
        Ok(written_bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    #[test]
    fn a_file_of_several_portions_is_complete() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("file");
        let content: Vec<u8> = (0..=250).cycle().take(2 * UNSYNCED_BYTES_MAX + 7).collect();
        let mut file = GradualFile::new(File::create(&path).unwrap());
        file.write_all(&content[..5]).unwrap();
        file.write_all(&content[5..]).unwrap();
        assert!(fs::read(&path).unwrap() == content);
    }

    /// On Linux, syncing `/dev/null` fails, which shows when a sync happens.
    #[test]
    #[cfg(target_os = "linux")]
    fn nothing_is_written_beyond_a_portion_until_it_is_synced() {
        let mut file = GradualFile::new(File::options().write(true).open("/dev/null").unwrap());
        file.write_all(b"start").unwrap();
        let large_write = vec![0; 2 * UNSYNCED_BYTES_MAX];
        assert_eq!(file.write(&large_write).unwrap(), UNSYNCED_BYTES_MAX - 5);
        let error = file.write(b"more").unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::InvalidInput);
    }
}

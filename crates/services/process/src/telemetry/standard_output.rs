//! Writes whole lines to standard output, which often is the same pipe, socket or file as standard error.

use super::standard_error::{lock_shared_output, write_waiting};
use std::{
    fs::File,
    io::{self, stderr, stdout},
    os::{fd::AsFd, unix::fs::MetadataExt},
    sync::{Mutex, PoisonError},
};

/// A duplicate of the standard output descriptor. Its methods block while the reader does.
pub struct StandardOutput {
    file: File,
    /// Whether the log goes to the same place. Only then may a stalled write delay the log.
    is_shared: bool,
    is_regular_file: bool,
}

/// Whether the last write failed, and so may have ended within a line.
static IS_TORN: Mutex<bool> = Mutex::new(false);

impl StandardOutput {
    pub fn open() -> io::Result<Self> {
        let file = File::from(stdout().as_fd().try_clone_to_owned()?);
        let (own, log) = (
            file.metadata()?,
            File::from(stderr().as_fd().try_clone_to_owned()?).metadata()?,
        );
        Ok(Self {
            file,
            is_shared: (own.dev(), own.ino()) == (log.dev(), log.ino()),
            is_regular_file: own.is_file(),
        })
    }

    /// Writes complete lines. No log line comes between them, or starts within one.
    pub fn write_lines(&self, lines: &[u8]) -> io::Result<()> {
        let mut is_torn = IS_TORN.lock().unwrap_or_else(PoisonError::into_inner);
        let _guard = self.is_shared.then(lock_shared_output);
        if *is_torn {
            write_waiting(&self.file, b"\n")?;
        }
        let result = write_waiting(&self.file, lines);
        *is_torn = result.is_err();
        result
    }

    /// Makes the lines durable, if standard output is a file.
    pub fn sync(&self) -> io::Result<()> {
        if self.is_regular_file {
            self.file.sync_data()?;
        }
        Ok(())
    }
}

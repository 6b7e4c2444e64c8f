//! Writes to standard error without the standard library's lock. A thread that blocked while holding that
//! lock would block every other thread that prints.

use std::{
    fs::File,
    io::{self, ErrorKind, Write, stderr},
    os::fd::AsFd,
    thread::sleep,
    time::Duration,
};

/// A duplicate of the standard error descriptor, used by one thread.
pub(super) struct StandardError(File);

/// The retry delay if another process has made the shared descriptor non-blocking.
const RETRY_DELAY: Duration = Duration::from_millis(10);

impl StandardError {
    pub(super) fn open() -> io::Result<Self> {
        Ok(Self(stderr().as_fd().try_clone_to_owned()?.into()))
    }
}

impl Write for StandardError {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        loop {
            match self.0.write(bytes) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => sleep(RETRY_DELAY),
                write_result => return write_result,
            }
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

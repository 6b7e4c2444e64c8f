//! Writes to standard error without the standard library's lock. A thread that blocked while holding that
//! lock would block every other thread that prints.

use std::{
    fs::File,
    io::{self, ErrorKind, Write, stderr},
    os::fd::AsFd,
    sync::{Mutex, MutexGuard, PoisonError},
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
    /// Writes all of `lines`, so that a line on standard output cannot start within one of them.
    fn write(&mut self, lines: &[u8]) -> io::Result<usize> {
        let _guard = lock_shared_output();
        write_waiting(&self.0, lines).map(|()| lines.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Excludes other writes to the place where standard error goes. A large write to a pipe or socket is not atomic.
pub(super) fn lock_shared_output() -> MutexGuard<'static, ()> {
    static LOCK: Mutex<()> = Mutex::new(());
    LOCK.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Writes all bytes, even if the descriptor is non-blocking.
pub(super) fn write_waiting(mut file: &File, mut bytes: &[u8]) -> io::Result<()> {
    while !bytes.is_empty() {
        match file.write(bytes) {
            Ok(0) => return Err(ErrorKind::WriteZero.into()),
            Ok(count) => bytes = &bytes[count..],
            Err(error) if error.kind() == ErrorKind::WouldBlock => sleep(RETRY_DELAY),
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

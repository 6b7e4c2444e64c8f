//! Standard error without the standard library's lock: whoever holds that while nobody reads would hold up
//! everybody else who has something to say.

use std::{
    fs::File,
    io::{self, ErrorKind, Write, stderr},
    os::fd::AsFd,
    thread::sleep,
    time::Duration,
};

/// Written to by one thread.
pub(super) struct StandardError(File);

/// Until it is tried again where whoever shares it made it refuse to wait.
const PAUSE: Duration = Duration::from_millis(10);

impl StandardError {
    pub(super) fn open() -> io::Result<Self> {
        Ok(Self(stderr().as_fd().try_clone_to_owned()?.into()))
    }
}

impl Write for StandardError {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        loop {
            match self.0.write(bytes) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => sleep(PAUSE),
                written => return written,
            }
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

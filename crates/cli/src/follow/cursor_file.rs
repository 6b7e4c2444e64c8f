//! The `--state` file, which stores the ID of the last delivered event.
//!
//! Invariant: after any crash or power failure, the file holds one complete number, or nothing if none was
//! stored yet. It is therefore overwritten in place, always with the same length. After a power failure the
//! number may be an older one.

use crate::CliError;
use std::{
    fs::{self, File},
    io::{self, Read},
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
};

/// An open state file.
pub struct CursorFile {
    path: PathBuf,
    file: File,
    after: Option<u64>,
    /// Whether the file has its full length, durably.
    has_length: bool,
}

/// The length of the largest `u64` and a newline.
const LENGTH_BYTES: usize = 21;

impl CursorFile {
    /// Opens the file, or creates an empty one.
    pub fn open(path: &Path) -> Result<Self, CliError> {
        // Reading a pipe would block, and a device stores nothing.
        if path == Path::new("-") || fs::metadata(path).is_ok_and(|there| !there.is_file()) {
            let reason = "not a regular file, which --state requires";
            return Err(CliError::Invalid(format!("{}: {reason}", path.display())));
        }
        let file = File::options()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .open(path)
            .map_err(|error| file_error(path, &error))?;
        let mut text = String::new();
        (&file)
            .take(2 * LENGTH_BYTES as u64)
            .read_to_string(&mut text)
            .map_err(|error| file_error(path, &error))?;
        let after = match text.trim() {
            "" => None,
            number => Some(number.parse().map_err(|_| {
                CliError::Invalid(format!(
                    "{}: not a --state file: it does not contain an event ID",
                    path.display()
                ))
            })?),
        };
        Ok(Self {
            path: path.to_owned(),
            file,
            after,
            has_length: text.len() >= LENGTH_BYTES,
        })
    }

    /// The ID of the last delivered event, if any.
    pub fn last_event_id(&self) -> Option<u64> {
        self.after
    }

    /// Stores the ID of a delivered event.
    pub fn store(&mut self, after: u64) -> Result<(), CliError> {
        let text = format!("{after:<width$}\n", width = LENGTH_BYTES - 1);
        let mut written = self.file.write_all_at(text.as_bytes(), 0);
        if !self.has_length {
            written = written.and_then(|()| self.file.sync_all());
        }
        written.map_err(|error| file_error(&self.path, &error))?;
        (self.after, self.has_length) = (Some(after), true);
        Ok(())
    }
}

fn file_error(path: &Path, error: &io::Error) -> CliError {
    CliError::Other(format!("{}: {error}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cursor_is_stored_and_garbage_is_rejected() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("state");
        let kept = || CursorFile::open(&path).map(|place| place.last_event_id());
        assert_eq!(kept().unwrap(), None);
        let mut place = CursorFile::open(&path).unwrap();
        for number in [u64::MAX, 7] {
            place.store(number).unwrap();
            assert_eq!(kept().unwrap(), Some(number));
        }
        // A manually written file has no padding.
        fs::write(&path, "41\n").unwrap();
        let mut place = CursorFile::open(&path).unwrap();
        assert_eq!(place.last_event_id(), Some(41));
        place.store(42).unwrap();
        assert_eq!(kept().unwrap(), Some(42));
        fs::write(&path, "x").unwrap();
        assert!(matches!(kept(), Err(CliError::Invalid(_))));
    }

    #[test]
    fn cursor_requires_a_regular_file() {
        for path in ["/dev/null", "/tmp", "-"] {
            let refused = CursorFile::open(Path::new(path)).map(|_| ());
            assert!(matches!(refused, Err(CliError::Invalid(_))), "{path}");
        }
    }
}

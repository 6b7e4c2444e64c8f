//! The `--state` file, which stores the ID of the last delivered event.
//!
//! Invariant: after any crash or power failure, the file holds one complete number, or nothing if none was
//! stored yet. It is therefore overwritten in place, always with the same length. After a power failure the
//! number may be an older one.
//!
//! `FILE.source` names the audit log that the number belongs to. It is a separate file because scripts and older
//! releases read the `--state` file as one number.

use crate::{CliError, new_file::NewFile, output::print_stderr};
use conclave_files::{durable, text};
use std::{
    fs::{self, File},
    io::{self, Read, Write},
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
};

/// An open state file.
pub(super) struct CursorFile {
    path: PathBuf,
    file: File,
    after: Option<u64>,
    /// Whether the file has its full length, durably.
    has_length: bool,
    log_name: Option<String>,
}

/// The length of the largest `u64` and a newline.
const LENGTH_BYTES: usize = 21;
const SOURCE_FILE_BYTES_MAX: u64 = 1024;

impl CursorFile {
    /// Opens the file, or creates an empty one.
    pub(super) fn open(path: &Path) -> Result<Self, CliError> {
        // Reading a pipe would block, and a device stores nothing.
        if path == Path::new("-") || fs::metadata(path).is_ok_and(|metadata| !metadata.is_file()) {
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
            log_name: match after {
                // The start of a log is a position in every log.
                None | Some(0) => None,
                Some(_) => read_log_name(&source_path(path))?,
            },
        })
    }

    /// The ID of the last delivered event, if any.
    pub(super) fn last_event_id(&self) -> Option<u64> {
        self.after
    }

    /// The audit log that the stored ID belongs to, if that is known.
    pub(super) fn log_name(&self) -> Option<&str> {
        self.log_name.as_deref()
    }

    /// Stores the ID of a delivered event, and the name of its log if that is known.
    pub(super) fn store(&mut self, after: u64, log_name: Option<&str>) -> Result<(), CliError> {
        if let (None, Some(log_name)) = (&self.log_name, log_name) {
            self.adopt_log(log_name);
        }
        let text = format!("{after:<width$}\n", width = LENGTH_BYTES - 1);
        let mut write_result = self.file.write_all_at(text.as_bytes(), 0);
        if !self.has_length {
            write_result = write_result
                .and_then(|()| self.file.sync_all())
                .and_then(|()| durable::sync_parent(&self.path));
        }
        write_result.map_err(|error| file_error(&self.path, &error))?;
        (self.after, self.has_length) = (Some(after), true);
        Ok(())
    }

    /// A failure is only a warning, so that delivery still works where only the `--state` file is writable.
    fn adopt_log(&mut self, log_name: &str) {
        if let Err(error) = write_log_name(&source_path(&self.path), log_name) {
            print_stderr(&format!(
                "Cannot store the name of the audit log, so a replaced cluster would not be noticed: {error}"
            ));
        }
        self.log_name = Some(log_name.to_owned());
    }
}

fn source_path(path: &Path) -> PathBuf {
    let mut source_path = path.as_os_str().to_owned();
    source_path.push(".source");
    source_path.into()
}

fn read_log_name(path: &Path) -> Result<Option<String>, CliError> {
    if !path.is_file() {
        return Ok(None);
    }
    let text =
        text::read(path, SOURCE_FILE_BYTES_MAX).map_err(|error| CliError::Invalid(error.to_string()))?;
    Ok(Some(text.trim().to_owned()).filter(|log_name| !log_name.is_empty()))
}

fn write_log_name(path: &Path, log_name: &str) -> io::Result<()> {
    let mut file = NewFile::begin(path, 0o644)?;
    writeln!(file, "{log_name}")?;
    file.finish()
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
        let stored_id = || CursorFile::open(&path).map(|place| place.last_event_id());
        assert_eq!(stored_id().unwrap(), None);
        let mut place = CursorFile::open(&path).unwrap();
        for number in [u64::MAX, 7] {
            place.store(number, None).unwrap();
            assert_eq!(stored_id().unwrap(), Some(number));
        }
        // A manually written file has no padding.
        fs::write(&path, "41\n").unwrap();
        let mut place = CursorFile::open(&path).unwrap();
        assert_eq!(place.last_event_id(), Some(41));
        place.store(42, None).unwrap();
        assert_eq!(stored_id().unwrap(), Some(42));
        fs::write(&path, "x").unwrap();
        assert!(matches!(stored_id(), Err(CliError::Invalid(_))));
    }

    #[test]
    fn cursor_requires_a_regular_file() {
        for path in ["/dev/null", "/tmp", "-"] {
            let refused = CursorFile::open(Path::new(path)).map(|_| ());
            assert!(matches!(refused, Err(CliError::Invalid(_))), "{path}");
        }
    }
}

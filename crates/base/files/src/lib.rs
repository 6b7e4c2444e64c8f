//! Tolerant readers for PEM files, text files and [certificates](certificate), the [durable] file writer, and a certificate's [fingerprint].
//!
//! Files that are read may have a byte-order mark, be in UTF-16, use any line endings, lack the final
//! newline, or be concatenated. Each is either read like its plain form or rejected with file, line and cause.
//!
//! May depend on no other Conclave crate. `conclave-raft` uses it, so it must not depend on a cipher.
//!
//! The supported API is `conclave-client` plus the items already released; everything else is internal.

pub mod certificate;
pub mod certificate_flaws;
pub mod chain_expiry;
pub mod durable;
mod exposure;
pub mod fingerprint;
mod gradual_file;
pub mod pem;
pub mod text;

pub use exposure::Exposure;
pub use gradual_file::GradualFile;

use std::{
    fmt,
    fs::File,
    io::{self, Read},
    path::{Path, PathBuf},
};

/// An error in a file, with its path and line.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub struct FileError {
    pub path: PathBuf,
    /// 1-based; `None` if the error concerns the whole file.
    pub line: Option<usize>,
    /// What is wrong and how to fix it. Never quotes the file, which may contain secrets.
    pub reason: String,
}

impl fmt::Display for FileError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}:", self.path.display())?;
        if let Some(line) = self.line {
            write!(formatter, "{line}:")?;
        }
        write!(formatter, " {}", self.reason)
    }
}

/// An error in a text, without a path.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{}{reason}", line.map_or_else(String::new, |line| format!("line {line}: ")))]
pub struct FileContentError {
    /// 1-based; `None` if the error concerns the whole text.
    pub line: Option<usize>,
    /// What is wrong and how to fix it.
    pub reason: String,
}

impl FileContentError {
    /// Creates an error for one line.
    pub fn at(line: usize, reason: impl Into<String>) -> Self {
        Self {
            line: Some(line),
            reason: reason.into(),
        }
    }

    /// Creates an error for the whole text.
    pub fn of_all(reason: impl Into<String>) -> Self {
        Self {
            line: None,
            reason: reason.into(),
        }
    }

    /// Attaches the file's path.
    pub fn of(self, path: &Path) -> FileError {
        FileError {
            path: path.to_owned(),
            line: self.line,
            reason: self.reason,
        }
    }
}

/// Reads a file or pipe of at most `limit_bytes`.
fn read_bytes(path: &Path, limit_bytes: u64) -> Result<Vec<u8>, FileError> {
    let unreadable = |error: io::Error| FileContentError::of_all(error.to_string()).of(path);
    let mut bytes = Vec::new();
    let file = File::open(path).map_err(unreadable)?;
    file.take(limit_bytes.saturating_add(1))
        .read_to_end(&mut bytes)
        .map_err(unreadable)?;
    if bytes.len() as u64 > limit_bytes {
        return Err(FileContentError::of_all(format!("has more than {limit_bytes} bytes")).of(path));
    }
    Ok(bytes)
}

/// The 1-based line of the byte at `offset`.
fn line_at(bytes: &[u8], offset: usize) -> usize {
    let before = &bytes[..offset.min(bytes.len())];
    // A carriage return alone also ends a line (classic Mac OS).
    let line_ends = before.iter().enumerate().filter(|(position, byte)| {
        **byte == b'\n' || (**byte == b'\r' && bytes.get(position + 1) != Some(&b'\n'))
    });
    line_ends.count() + 1
}

// The released names of renamed items.
#[doc(hidden)]
pub use self::{FileContentError as Fault, FileError as FileFault};

//! Files as people save them: with a byte-order mark, in UTF-16, with any line ends or none at the end, joined from
//! several. The rule is that each is read like its plain form, or refused with file, line and cause.
//!
//! May depend on no other Conclave crate. `conclave-raft` uses it, so it must not depend on a cipher.

pub mod certificate_flaws;
mod exposure;
pub mod pem;
pub mod text;

pub use exposure::Exposure;

use std::{
    fmt,
    fs::File,
    io::{self, Read},
    path::{Path, PathBuf},
};

/// Why a file cannot be used.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub struct FileFault {
    /// The file.
    pub path: PathBuf,
    /// 1-based; `None` where it is about the whole file.
    pub line: Option<usize>,
    /// What is wrong, and what to do. It quotes nothing of the file.
    pub reason: String,
}

impl fmt::Display for FileFault {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}:", self.path.display())?;
        if let Some(line) = self.line {
            write!(formatter, "{line}:")?;
        }
        write!(formatter, " {}", self.reason)
    }
}

/// What is wrong with the content of a file.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{}{reason}", line.map_or_else(String::new, |line| format!("line {line}: ")))]
pub struct Fault {
    /// 1-based; `None` where it is about the whole content.
    pub line: Option<usize>,
    /// What is wrong, and what to do.
    pub reason: String,
}

impl Fault {
    /// One that is about a line.
    pub fn at(line: usize, reason: impl Into<String>) -> Self {
        Self {
            line: Some(line),
            reason: reason.into(),
        }
    }

    /// One that is about the whole content.
    pub fn of_all(reason: impl Into<String>) -> Self {
        Self {
            line: None,
            reason: reason.into(),
        }
    }

    /// The same, of a file.
    pub fn of(self, path: &Path) -> FileFault {
        FileFault {
            path: path.to_owned(),
            line: self.line,
            reason: self.reason,
        }
    }
}

/// All bytes of a file, which must not have more than `limit_bytes`. It may be a pipe.
fn read_bytes(path: &Path, limit_bytes: u64) -> Result<Vec<u8>, FileFault> {
    let unreadable = |error: io::Error| Fault::of_all(error.to_string()).of(path);
    let mut bytes = Vec::new();
    let file = File::open(path).map_err(unreadable)?;
    file.take(limit_bytes.saturating_add(1))
        .read_to_end(&mut bytes)
        .map_err(unreadable)?;
    if bytes.len() as u64 > limit_bytes {
        return Err(Fault::of_all(format!("has more than {limit_bytes} bytes")).of(path));
    }
    Ok(bytes)
}

/// The 1-based line of the byte at `offset`.
fn line_at(bytes: &[u8], offset: usize) -> usize {
    let before = &bytes[..offset.min(bytes.len())];
    // Files of old programs end their lines with a carriage return alone.
    let ends = before.iter().enumerate().filter(|(position, byte)| {
        **byte == b'\n' || (**byte == b'\r' && bytes.get(position + 1) != Some(&b'\n'))
    });
    ends.count() + 1
}

//! Detects and initializes the format of a log directory, which the file `CURRENT` records.
//!
//! RocksDB keeps its manifest's name in that file. So a build that stores its log in RocksDB rejects a
//! segmented log, instead of treating it as empty.

use super::{
    super::durable_directory::{replace_file, sync_directory},
    ahead::TEMPORARY_FILE,
    segment::{Segment, numbers_in, path_of, with_path},
    started, takeover,
    writer::Sizes,
};
use crate::runtime::Runtime;
use std::{fs, io, path::Path};

const FILE: &str = "CURRENT";
const FORMAT_PREFIX: &str = "conclave log ";
const SEGMENTS_PREFIX: &str = "conclave log 2 ";
const ROCKSDB_PREFIX: &str = "MANIFEST-";

/// The format of a log directory.
pub(super) enum Layout {
    /// No log, except perhaps an interrupted initialization.
    Nothing,
    /// A legacy log in RocksDB.
    RocksDb,
    /// Segment files. `log` is the ID in all their frames.
    Segments { log: u32 },
}

impl Layout {
    /// Detects a directory's format.
    pub(super) fn of(directory: &Path) -> io::Result<Self> {
        let current = directory.join(FILE);
        let reject = |reason: &str| {
            let reason = format!("{}{reason}", current.display());
            Err(io::Error::new(io::ErrorKind::InvalidData, reason))
        };
        let text = match fs::read(&current) {
            Ok(text) => String::from_utf8_lossy(&text).into_owned(),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                if contains_log_data(directory)? {
                    return reject(
                        " is missing: refusing to start, because acknowledged entries would be lost",
                    );
                }
                return Ok(Self::Nothing);
            }
            Err(error) => return Err(with_path(&current, &error)),
        };
        if text.starts_with(ROCKSDB_PREFIX) {
            return Ok(Self::RocksDb);
        }
        let number = text.strip_prefix(SEGMENTS_PREFIX).and_then(|rest| rest.get(..8));
        let log = number.and_then(|number| u32::from_str_radix(number, 16).ok());
        match log {
            Some(log) if text == format_marker(log) => Ok(Self::Segments { log }),
            None if text.starts_with(FORMAT_PREFIX) && !text.starts_with(SEGMENTS_PREFIX) => {
                reject(": a later version of conclave wrote this log; start that version instead")
            }
            _ => reject(" is damaged: refusing to start, because acknowledged entries would be lost"),
        }
    }
}

/// The text of `CURRENT`. The log's ID has a checksum, because with a wrong ID no frame would be found.
fn format_marker(log: u32) -> String {
    let check = crc32c::crc32c(&log.to_le_bytes());
    format!(
        "{SEGMENTS_PREFIX}{log:08x} {check:08x}: segment files, which earlier versions cannot read. Start this version again.\n"
    )
}

/// Initializes or migrates a directory to the segment format, and returns the log's ID. It can be repeated
/// after a crash at any point. RocksDB's files are not deleted.
pub(super) fn prepare(directory: &Path, sizes: Sizes) -> io::Result<u32> {
    let layout = Layout::of(directory)?;
    remove_if_exists(&directory.join(TEMPORARY_FILE))?;
    let [a, b, c, d, ..] = Runtime::random_16_bytes();
    let new = u32::from_le_bytes([a, b, c, d]);
    let log = match layout {
        Layout::Segments { log } => log,
        Layout::RocksDb => {
            remove_segments(directory)?;
            if let Err(error) = takeover::copy_from_rocksdb(directory, sizes, new) {
                // The disk may be full, so do not leave a partial copy.
                let _ = remove_segments(directory);
                return Err(error);
            }
            replace_file(directory, FILE, format_marker(new).as_bytes())?;
            new
        }
        Layout::Nothing => {
            remove_segments(directory)?;
            Segment::create(directory, 1)?;
            replace_file(directory, FILE, format_marker(new).as_bytes())?;
            new
        }
    };
    Ok(log)
}

/// Whether a directory without [`FILE`] contains log data. An interrupted initialization leaves only an empty
/// segment, or RocksDB's first files.
fn contains_log_data(directory: &Path) -> io::Result<bool> {
    for number in numbers_in(directory)? {
        if fs::metadata(path_of(directory, number))?.len() > 0 {
            return Ok(true);
        }
    }
    takeover::contains_data(directory)
}

fn remove_segments(directory: &Path) -> io::Result<()> {
    started::remove_marker(directory)?;
    for number in numbers_in(directory)? {
        let path = path_of(directory, number);
        fs::remove_file(&path).map_err(|error| with_path(&path, &error))?;
    }
    sync_directory(directory)
}

fn remove_if_exists(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(with_path(path, &error)),
        _ => Ok(()),
    }
}

//! The marker `NNNNNNNNNN.started`, which names the newest segment that is known to hold synced frames.
//!
//! A crash can leave a new segment empty, and so can a file system repair that discards a segment full of acknowledged
//! entries. The marker tells the two apart. It is an empty file, so it has no content that could be lost with the
//! segment's. It is only a lower bound: versions that do not know it leave it alone, and their logs open without one.

use super::{
    super::{durable_directory::sync_directory, write_ahead_log::numbered_files},
    segment::with_path,
};
use std::{
    fs::{self, OpenOptions},
    io,
    os::unix::fs::OpenOptionsExt,
    path::Path,
};

const EXTENSION: &str = "started";

/// Durably marks a segment as started. Its first frame must be synced already.
pub(super) fn mark(directory: &Path, number: u32) -> io::Result<()> {
    let path = directory.join(format!("{number:010}.{EXTENSION}"));
    let mark_result = match numbered_files(directory, EXTENSION)?.pop() {
        Some((_, previous)) if previous == path => Ok(()),
        Some((_, previous)) => fs::rename(previous, &path),
        None => {
            let mut options = OpenOptions::new();
            options.write(true).create_new(true).mode(0o600);
            options.open(&path).map(drop)
        }
    };
    mark_result.map_err(|error| with_path(&path, &error))?;
    sync_directory(directory)
}

/// The number of the marked segment, if there is a marker.
pub(super) fn marked_segment(directory: &Path) -> io::Result<Option<u32>> {
    let newest = numbered_files(directory, EXTENSION)?.pop();
    Ok(newest.map(|(number, _)| u32::try_from(number).unwrap_or(u32::MAX)))
}

/// Removes the marker of a log that is being discarded. The caller syncs the directory.
pub(super) fn remove_marker(directory: &Path) -> io::Result<()> {
    for (_, path) in numbered_files(directory, EXTENSION)? {
        fs::remove_file(&path).map_err(|error| with_path(&path, &error))?;
    }
    Ok(())
}

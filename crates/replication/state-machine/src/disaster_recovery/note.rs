//! A file in the data directory that describes a restore or recovery. That operation has no keys, so it
//! cannot write an audit entry. The node writes one once it is unsealed and then removes the file, so the
//! operation is audited at least once.

use conclave_raft::storage::{durable_directory::replace_file, record};
use std::{fs, io, path::Path};

const NOTE_FILE: &str = "founded";

/// Writes the note.
pub(super) fn write_note(directory: &Path, words: &str) -> io::Result<()> {
    replace_file(directory, NOTE_FILE, &record::encode_checksummed(&words))
}

/// Reads the note of a restore or recovery that is not audited yet, if there is one.
pub fn read_note(data_dir: &Path) -> io::Result<Option<String>> {
    match fs::read(data_dir.join(NOTE_FILE)) {
        Ok(bytes) => record::decode_checksummed(
            &bytes,
            &data_dir.display().to_string(),
            "the record of the restore or recovery",
        )
        .map(Some),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

/// Removes the note after it was audited.
pub fn remove_note(data_dir: &Path) -> io::Result<()> {
    fs::remove_file(data_dir.join(NOTE_FILE))
}

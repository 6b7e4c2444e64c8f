//! Lists a directory, and writes files that appear in it only when they are complete and synced.

use super::{FileEntry, Listing};
use conclave_files::durable::{PendingFile, TEMPORARY_EXTENSION, sync_directory};
use conclave_types::random::random_bytes;
use std::{
    fs::{self, DirBuilder, File},
    io::{self, ErrorKind, Write},
    os::unix::fs::DirBuilderExt,
    path::Path,
    time::Duration,
};

/// An unfinished file that was not modified for this long belongs to a writer that died.
const ABANDONED_AFTER: Duration = Duration::from_secs(60 * 60);

/// A file under a temporary name, which is removed on drop, or later by `remove_abandoned`.
pub(super) struct NewFile {
    file: PendingFile,
}

impl NewFile {
    pub(super) fn begin(directory: &Path, name: &str) -> io::Result<Self> {
        let unique = u64::from_be_bytes(random_bytes());
        let temporary = directory.join(format!("{name}-{unique:016x}.{TEMPORARY_EXTENSION}"));
        Ok(Self {
            file: PendingFile::with_unique_name(&directory.join(name), temporary, 0o600)?,
        })
    }

    pub(super) fn write_all(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.file.write_all(bytes)
    }

    pub(super) fn read_back(&self) -> io::Result<File> {
        self.file.read_back()
    }

    /// Gives the file its name. It is renamed, because not every file system has hard links.
    pub(super) fn finish(self) -> io::Result<()> {
        self.file.commit()
    }

    /// Gives the file its name, and returns true, only if that name is free.
    pub(super) fn finish_if_absent(self) -> io::Result<bool> {
        self.file.commit_if_absent()
    }
}

/// Skips names that are not UTF-8, which Conclave never writes.
pub(super) fn names(directory: &Path) -> io::Result<Vec<String>> {
    let mut names = Vec::new();
    for entry in fs::read_dir(directory)? {
        names.extend(entry?.file_name().into_string().ok());
    }
    Ok(names)
}

pub(super) fn list(directory: &Path) -> io::Result<Listing> {
    let mut listing = Listing::default();
    for name in names(directory)? {
        let path = directory.join(&name);
        match fs::metadata(&path) {
            Ok(metadata) if metadata.is_dir() => listing.directories.push(name),
            // Opening a pipe would block.
            Ok(metadata) if !metadata.is_file() => {
                listing.skipped.push(format!("{name:?} is not a regular file"))
            }
            Err(error) if path.is_symlink() => listing.skipped.push(format!("the link {name:?}: {error}")),
            Ok(metadata) => listing.files.push(FileEntry {
                name,
                bytes: metadata.len(),
            }),
            // Another writer has just removed it.
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            Err(error) => return Err(error),
        }
    }
    Ok(listing)
}

/// Creates a directory, but not its parent: a missing parent is often a disk that is not mounted.
pub(super) fn create(directory: &Path) -> io::Result<()> {
    match DirBuilder::new().mode(0o700).create(directory) {
        Err(_) if directory.is_dir() => Ok(()),
        create_result => create_result.and_then(|()| sync_directory(&directory.join(".."))),
    }
}

pub(super) fn remove_abandoned(directory: &Path) -> io::Result<()> {
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        if path
            .extension()
            .is_none_or(|extension| extension != TEMPORARY_EXTENSION)
        {
            continue;
        }
        let remove_result = match fs::metadata(&path).and_then(|file| file.modified()) {
            Ok(modified_time) if modified_time.elapsed().is_ok_and(|age| age > ABANDONED_AFTER) => {
                fs::remove_file(&path)
            }
            metadata_result => metadata_result.map(drop),
        };
        match remove_result {
            // Another writer removed or finished it.
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            remove_result => remove_result?,
        }
    }
    Ok(())
}

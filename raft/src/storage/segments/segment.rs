//! Naming of segment files, and I/O on one of them.

use super::super::durable_directory::sync_directory;
use std::{
    fs::{self, File, OpenOptions},
    io,
    os::unix::fs::{FileExt, OpenOptionsExt},
    path::{Path, PathBuf},
};

const FILE_SUFFIX: &str = "segment";

/// An open segment. Numbers begin at 1, and none is used twice.
pub(super) struct Segment {
    pub(super) number: u32,
    path: PathBuf,
    file: File,
}

impl Segment {
    /// Creates an empty segment. Its directory entry is durable when this returns.
    pub(super) fn create(directory: &Path, number: u32) -> io::Result<Self> {
        let segment = Self::open_with(directory, number, OpenOptions::new().create_new(true))?;
        sync_directory(directory)?;
        Ok(segment)
    }

    /// Opens an existing segment.
    pub(super) fn open(directory: &Path, number: u32) -> io::Result<Self> {
        Self::open_with(directory, number, &mut OpenOptions::new())
    }

    fn open_with(directory: &Path, number: u32, options: &mut OpenOptions) -> io::Result<Self> {
        let path = path_of(directory, number);
        let file = options.read(true).write(true).mode(0o600).open(&path);
        Ok(Self {
            number,
            file: file.map_err(|error| with_path(&path, &error))?,
            path,
        })
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    pub(super) fn write_at(&self, bytes: &[u8], offset: u32) -> io::Result<()> {
        let write_result = self.file.write_all_at(bytes, offset.into());
        write_result.map_err(|error| with_path(&self.path, &error))
    }

    pub(super) fn read_at(&self, bytes: &mut [u8], offset: u32) -> io::Result<()> {
        let read = self.file.read_exact_at(bytes, offset.into());
        read.map_err(|error| with_path(&self.path, &error))
    }

    /// Syncs the data, and the file length as far as reading the data requires (`fdatasync`).
    pub(super) fn sync(&self) -> io::Result<()> {
        self.file
            .sync_data()
            .map_err(|error| with_path(&self.path, &error))
    }

    /// Like [`Self::sync`], and also makes a truncation durable (`fsync`).
    pub(super) fn sync_all(&self) -> io::Result<()> {
        self.file
            .sync_all()
            .map_err(|error| with_path(&self.path, &error))
    }

    /// Truncates the file to `end`, if it is longer.
    pub(super) fn truncate(&self, end: u32) -> io::Result<()> {
        if self.bytes()? > u64::from(end) {
            self.file
                .set_len(end.into())
                .map_err(|error| with_path(&self.path, &error))?;
        }
        Ok(())
    }

    /// Overwrites the file with zeros from `from` to its end.
    pub(super) fn zero_from(&self, from: u32) -> io::Result<()> {
        let zero_bytes = self.bytes()?.saturating_sub(from.into());
        self.write_at(&vec![0; zero_bytes as usize], from)
    }

    fn bytes(&self) -> io::Result<u64> {
        let metadata = self
            .file
            .metadata()
            .map_err(|error| with_path(&self.path, &error))?;
        Ok(metadata.len())
    }
}

/// Deletes an obsolete segment.
pub(super) fn remove(directory: &Path, number: u32) {
    let path = path_of(directory, number);
    if let Err(error) = fs::remove_file(&path) {
        // The next start tries again.
        tracing::warn!(file = %path.display(), %error, "failed to delete an obsolete log segment");
    }
}

pub(super) fn path_of(directory: &Path, number: u32) -> PathBuf {
    directory.join(format!("{number:010}.{FILE_SUFFIX}"))
}

/// The segments in a directory, in order.
pub(super) fn numbers_in(directory: &Path) -> io::Result<Vec<u32>> {
    let mut numbers = Vec::new();
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        let number = path.file_stem().and_then(|stem| stem.to_str()?.parse().ok());
        if let Some(number) = number
            && path == path_of(directory, number)
        {
            numbers.push(number);
        }
    }
    numbers.sort_unstable();
    Ok(numbers)
}

pub(super) fn with_path(path: &Path, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{}: {error}", path.display()))
}

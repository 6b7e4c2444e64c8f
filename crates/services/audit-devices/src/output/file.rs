//! Appends to a regular file in an allowed directory.
//!
//! Only the allowed directory itself may be reached through a symbolic link, because the operator named it. Below it, each
//! component is opened relative to its parent without following links, and the checks are made on the open file.

use crate::{allowlist::Allowlist, options::DEFAULT_MODE};
use rustix::{
    fs::{AtFlags, FileType, Mode, OFlags, fchmod, fstat, fsync, mkdirat, openat, statat},
    io::Errno,
};
use std::{
    ffi::OsStr,
    fs::{self, File, Metadata, Permissions},
    io::{self, Write},
    os::{
        fd::OwnedFd,
        unix::fs::{FileExt, MetadataExt, PermissionsExt},
    },
    path::{Path, PathBuf},
};

/// An open log file.
pub(super) struct LogFile {
    file: File,
    path: PathBuf,
    identity: (u64, u64),
}

const DIRECTORY_FLAGS: OFlags = OFlags::RDONLY.union(OFlags::DIRECTORY).union(OFlags::CLOEXEC);
const DIRECTORY_MODE: u32 = 0o750;
const NOT_REGULAR: &str = "it is a symbolic link, or not a regular file";

impl LogFile {
    /// Opens or creates a file, and ends its last line if a crash or a full disk tore it.
    pub(super) fn open(path: &Path, mode: Option<u32>, allowlist: &Allowlist) -> io::Result<Self> {
        let (allowed_directory, rest) = allowlist.locate(path).map_err(io::Error::other)?;
        let allowed_directory = allowed_directory.canonicalize().map_err(|error| {
            io::Error::other(format!(
                "{} of audit_devices.directories: {error}",
                allowed_directory.display()
            ))
        })?;
        reject_protected(&allowed_directory.join(rest), allowlist)?;
        let mut directory = rustix::fs::open(&allowed_directory, DIRECTORY_FLAGS, Mode::empty())?;
        let mut names = rest.iter();
        let file_name = names.next_back().ok_or(io::ErrorKind::InvalidInput)?;
        for name in names {
            directory = open_subdirectory(&directory, name)?;
        }
        let (mut file, metadata) = open_regular_file(&directory, file_name)?;
        if let Some(mode) = mode.filter(|mode| *mode != metadata.mode() & 0o7777) {
            file.set_permissions(Permissions::from_mode(mode))?;
        }
        let mut last_byte = *b"\n";
        file.read_at(&mut last_byte, metadata.len().saturating_sub(1))?;
        if last_byte != *b"\n" {
            file.write_all(b"\n")?;
        }
        fsync(&directory)?;
        Ok(Self {
            file,
            path: path.to_owned(),
            identity: identity(&metadata),
        })
    }

    /// Whether the path now names another file or none, as after a rotation.
    pub(super) fn has_moved(&self) -> bool {
        !fs::symlink_metadata(&self.path).is_ok_and(|metadata| identity(&metadata) == self.identity)
    }

    pub(super) fn append(&mut self, lines: &[u8]) -> io::Result<()> {
        self.file.write_all(lines)
    }

    pub(super) fn sync(&self) -> io::Result<()> {
        self.file.sync_data()
    }
}

/// Rejects a file in a protected directory, without opening or creating anything. Its directory need not exist yet.
pub(crate) fn check_location(path: &Path, allowlist: &Allowlist) -> io::Result<()> {
    let (directory, rest) = allowlist.locate(path).map_err(io::Error::other)?;
    let directory = directory.canonicalize().unwrap_or_else(|_| directory.to_owned());
    reject_protected(&directory.join(rest), allowlist)
}

/// Compares inodes, so that a bind mount of a protected directory is rejected too.
fn reject_protected(path: &Path, allowlist: &Allowlist) -> io::Result<()> {
    let identity_of = |path: &Path| fs::metadata(path).ok().as_ref().map(identity);
    let ancestors: Vec<_> = path.ancestors().filter_map(identity_of).collect();
    for (name, directory) in &allowlist.protected_directories {
        if identity_of(directory).is_some_and(|protected| ancestors.contains(&protected)) {
            return Err(io::Error::other(format!(
                "it is in the node's {name} directory, which audit_devices.directories cannot allow"
            )));
        }
    }
    Ok(())
}

fn open_subdirectory(parent: &OwnedFd, name: &OsStr) -> io::Result<OwnedFd> {
    let mode = Mode::from_raw_mode(DIRECTORY_MODE);
    let is_new = match mkdirat(parent, name, mode) {
        Ok(()) => true,
        Err(Errno::EXIST) => false,
        Err(error) => return Err(error.into()),
    };
    let directory = match openat(parent, name, DIRECTORY_FLAGS | OFlags::NOFOLLOW, Mode::empty()) {
        Err(Errno::LOOP | Errno::NOTDIR) => {
            return Err(io::Error::other(format!(
                "{name:?} is a symbolic link, or not a directory"
            )));
        }
        result => result?,
    };
    if is_new {
        // The umask must not keep the group from a file that its `mode` lets it read.
        if !Mode::from_raw_mode(fstat(&directory)?.st_mode).contains(mode) {
            fchmod(&directory, mode)?;
        }
        fsync(parent)?;
    }
    Ok(directory)
}

fn open_regular_file(directory: &OwnedFd, name: &OsStr) -> io::Result<(File, Metadata)> {
    // Merely opening a device or a FIFO can have an effect.
    let existing = statat(directory, name, AtFlags::SYMLINK_NOFOLLOW);
    if existing.is_ok_and(|status| FileType::from_raw_mode(status.st_mode) != FileType::RegularFile) {
        return Err(io::Error::other(NOT_REGULAR));
    }
    let safety = OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::NOCTTY | OFlags::CLOEXEC;
    let flags = OFlags::RDWR | OFlags::APPEND | OFlags::CREATE | safety;
    let file = File::from(openat(directory, name, flags, Mode::from_raw_mode(DEFAULT_MODE))?);
    let metadata = file.metadata()?;
    let reason = if !metadata.is_file() {
        NOT_REGULAR
    } else if metadata.nlink() > 1 {
        "it has another hard link"
    } else if metadata.mode() & 0o111 != 0 {
        "it is executable"
    } else {
        return Ok((file, metadata));
    };
    Err(io::Error::other(reason))
}

fn identity(metadata: &Metadata) -> (u64, u64) {
    (metadata.dev(), metadata.ino())
}

#[cfg(test)]
mod tests {
    use super::*;
    use rustix::process::umask;

    #[test]
    fn only_a_new_subdirectory_gets_its_mode_whatever_the_umask() {
        let temporary = tempfile::tempdir().unwrap();
        let parent = rustix::fs::open(temporary.path(), DIRECTORY_FLAGS, Mode::empty()).unwrap();
        let previous_umask = umask(Mode::from_raw_mode(0o077));
        fs::create_dir(temporary.path().join("existing")).unwrap();
        let modes = ["new", "existing"].map(|name| {
            let directory = open_subdirectory(&parent, OsStr::new(name)).unwrap();
            fstat(directory).unwrap().st_mode & 0o777
        });
        umask(previous_umask);
        assert_eq!(modes, [0o750, 0o700]);
    }
}

//! An exclusive lock on a data directory, which also works across hosts on NFS.
//!
//! The databases' own locks are not enough: they are lost when a subdirectory is replaced, and are taken only
//! after files have been read. This lock covers the whole directory and is taken first.
//!
//! It has two parts. A `flock` on the directory excludes other processes on this host and other users in this
//! process, but does not work across NFS. An `fcntl` lock on a file does. A process loses that when it closes
//! any descriptor of the file, so only the holder of the first lock opens it, once.

use rustix::{
    fs::{FlockOperation, fcntl_lock},
    io::Errno,
};
use std::{
    fs::{File, OpenOptions, TryLockError},
    io,
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
};

/// The lock file. It is empty and never removed.
const FILE: &str = "lock";

/// Exclusive use of a data directory, until this is dropped.
pub struct DirectoryLock {
    path: PathBuf,
    // Released in this order.
    _file: File,
    _directory: File,
}

impl DirectoryLock {
    /// Locks an existing directory.
    ///
    /// # Errors
    /// The directory is already locked, or cannot be used.
    pub fn take(path: &Path) -> io::Result<Self> {
        Self::take_with_file(path, FILE)
    }

    /// Like [`Self::take`], with a different name for the lock file.
    pub(super) fn take_with_file(path: &Path, file: &str) -> io::Result<Self> {
        let with_path =
            |error: io::Error| io::Error::new(error.kind(), format!("{}: {error}", path.display()));
        let directory = File::open(path).map_err(with_path)?;
        directory.try_lock().map_err(|error| match error {
            TryLockError::WouldBlock => with_path(in_use_error("another process")),
            TryLockError::Error(error) => with_path(error),
        })?;
        Ok(Self {
            path: path.to_owned(),
            _file: lock_file(&path.join(file)).map_err(with_path)?,
            _directory: directory,
        })
    }

    /// The directory.
    pub fn path(&self) -> &Path {
        &self.path
    }
}

fn lock_file(path: &Path) -> io::Result<File> {
    let mut options = OpenOptions::new();
    options.write(true).create(true).truncate(false).mode(0o600);
    let file = options.open(path)?;
    match fcntl_lock(&file, FlockOperation::NonBlockingLockExclusive) {
        Ok(()) => Ok(file),
        Err(Errno::AGAIN | Errno::ACCESS) => Err(in_use_error("a process, possibly on another machine,")),
        Err(Errno::NOLCK) => Err(io::Error::other(
            "its file system does not support locks, so two nodes could write to it; mount it with \
             locking enabled",
        )),
        Err(error) => Err(error.into()),
    }
}

fn in_use_error(owner: &str) -> io::Error {
    io::Error::new(
        io::ErrorKind::ResourceBusy,
        format!("{owner} uses this data directory"),
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{
        env,
        io::{BufRead, BufReader, Read},
        process::{Command, Stdio},
    };

    #[test]
    fn the_lock_is_exclusive() {
        let directory = tempfile::tempdir().unwrap();
        let first = DirectoryLock::take(directory.path()).unwrap();
        let refused = DirectoryLock::take(directory.path()).err().unwrap();
        assert_eq!(refused.kind(), io::ErrorKind::ResourceBusy);
        drop(first);
        assert!(DirectoryLock::take(directory.path()).is_ok());
    }

    /// A host that uses the directory over NFS is visible only through its lock on the file.
    #[test]
    fn a_lock_from_another_host_is_respected() {
        let directory = tempfile::tempdir().unwrap();
        let mut other = Command::new(env::current_exe().unwrap())
            .args(["--exact", "--ignored", "--nocapture", OTHER_MACHINE])
            .env(OTHERS_DIRECTORY, directory.path())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let stdout = BufReader::new(other.stdout.take().unwrap());
        let has_it = stdout
            .lines()
            .map_while(Result::ok)
            .any(|line| line.contains(LOCKED_MESSAGE));
        assert!(has_it, "the other process took no lock");
        let refused = DirectoryLock::take(directory.path()).err().unwrap();
        assert_eq!(refused.kind(), io::ErrorKind::ResourceBusy);
        assert!(refused.to_string().contains("another machine"), "{refused}");
        drop(other.stdin.take());
        other.wait().unwrap();
        assert!(DirectoryLock::take(directory.path()).is_ok());
    }

    const OTHER_MACHINE: &str = "storage::directory_lock::tests::another_machine";
    const OTHERS_DIRECTORY: &str = "DIRECTORY_OF_ANOTHER_MACHINE";
    const LOCKED_MESSAGE: &str = "it is taken";

    #[test]
    #[ignore = "runs in a process of its own, for another test"]
    fn another_machine() {
        let Some(directory) = env::var_os(OTHERS_DIRECTORY) else {
            return;
        };
        let _file = lock_file(&Path::new(&directory).join(FILE)).unwrap();
        println!("{LOCKED_MESSAGE}");
        // Hold the lock until the parent test closes stdin.
        io::stdin().read_to_end(&mut Vec::new()).unwrap();
    }
}

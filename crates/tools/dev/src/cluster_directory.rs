//! The directory of a development cluster. It is private, locked by one process, and identified by a marker
//! file so that no other directory is ever emptied.

use super::DevError;
use conclave_files::durable::{self, PendingFile};
use std::{
    fs::{self, File},
    io::{self, ErrorKind, Write},
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
};

/// A marked directory, locked until this is dropped.
#[derive(Debug)]
pub struct ClusterDirectory {
    path: PathBuf,
    _lock: File,
}

/// The default directory of `conclave dev`.
pub fn default_directory() -> Option<PathBuf> {
    let absolute = |variable: &str| {
        std::env::var_os(variable)
            .map(PathBuf::from)
            .filter(|path| path.is_absolute())
    };
    let data = absolute("XDG_DATA_HOME").or_else(|| Some(absolute("HOME")?.join(".local/share")))?;
    Some(data.join("conclave").join("dev"))
}

impl ClusterDirectory {
    /// Opens a marked directory. One that is missing or empty is created (mode 0700) and marked.
    pub fn open(path: &Path) -> Result<Self, DevError> {
        durable::create_directories(path, 0o700).map_err(|error| DevError::at(path, error))?;
        let path = path.canonicalize().map_err(|error| DevError::at(path, error))?;
        let mark = path.join(MARKER_FILE);
        if !is_marked(&mark)? {
            if !is_empty(&path).map_err(|error| DevError::at(&path, error))? {
                return Err(DevError::at(
                    &path,
                    "contains files that `conclave dev` did not create; nothing was changed",
                ));
            }
            write_marker(&mark).map_err(|error| DevError::at(&mark, error))?;
        }
        fs::set_permissions(&path, fs::Permissions::from_mode(0o700))
            .map_err(|error| DevError::at(&path, error))?;
        let lock = File::open(&mark).map_err(|error| DevError::at(&mark, error))?;
        lock.try_lock().map_err(|error| match error {
            fs::TryLockError::WouldBlock => {
                DevError::at(&path, "another `conclave dev` is running this cluster")
            }
            fs::TryLockError::Error(error) => DevError::at(&mark, error),
        })?;
        Ok(Self { path, _lock: lock })
    }

    /// Deletes everything but the marker. This is safe because only a marked directory can be opened.
    pub fn clear(&self) -> Result<(), DevError> {
        delete_all_except_marker(&self.path).map_err(|error| DevError::at(&self.path, error))
    }

    /// The absolute path.
    pub fn path(&self) -> &Path {
        &self.path
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `clear`")]
    pub fn empty(&self) -> Result<(), DevError> {
        self.clear()
    }
}

const MARKER_FILE: &str = ".conclave-dev";
const MARKER_TEXT: &str = "This folder was made by `conclave dev`, which may delete everything in it.\n";

fn is_marked(mark: &Path) -> Result<bool, DevError> {
    match fs::symlink_metadata(mark) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(false),
        Err(error) => Err(DevError::at(mark, error)),
        // A symbolic link could point to a marker elsewhere.
        Ok(metadata) if !metadata.is_file() => Ok(false),
        Ok(_) => Ok(fs::read_to_string(mark).map_err(|error| DevError::at(mark, error))? == MARKER_TEXT),
    }
}

fn write_marker(mark: &Path) -> io::Result<()> {
    // In place, because a directory with a leftover temporary file would be rejected as not empty.
    let mut file = PendingFile::create_new(mark, 0o600)?;
    file.write_all(MARKER_TEXT.as_bytes())?;
    file.commit()
}

fn is_empty(path: &Path) -> io::Result<bool> {
    Ok(fs::read_dir(path)?.next().is_none())
}

fn delete_all_except_marker(path: &Path) -> io::Result<()> {
    for entry in fs::read_dir(path)? {
        let entry = entry?;
        if entry.file_name() == MARKER_FILE {
            continue;
        }
        // Links are removed, never followed.
        if entry.file_type()?.is_dir() {
            fs::remove_dir_all(entry.path())?
        } else {
            fs::remove_file(entry.path())?
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_marked_directory_is_cleared() {
        let outer = tempfile::tempdir().expect("a temporary folder");
        let strange = outer.path().join("strange");
        fs::create_dir(&strange).expect("a folder");
        fs::write(strange.join("thesis.txt"), "years of work").expect("a file");
        assert!(ClusterDirectory::open(&strange).is_err());
        assert!(strange.join("thesis.txt").exists());

        let ours = outer.path().join("ours");
        drop(ClusterDirectory::open(&ours).expect("a new folder"));
        fs::create_dir(ours.join("node-1")).expect("a folder");
        std::os::unix::fs::symlink(&strange, ours.join("link")).expect("a link");
        drop(ClusterDirectory::open(&ours).expect("our folder"));
        assert!(ours.join("node-1").exists());
        let opened = ClusterDirectory::open(&ours).expect("our folder");
        opened.clear().expect("our folder is emptied");
        assert!(!ours.join("node-1").exists() && !ours.join("link").exists());
        assert!(strange.join("thesis.txt").exists());
        assert_eq!(
            fs::metadata(opened.path())
                .expect("metadata")
                .permissions()
                .mode()
                & 0o777,
            0o700
        );
    }

    #[test]
    fn one_process_at_a_time() {
        let outer = tempfile::tempdir().expect("a temporary folder");
        let first = ClusterDirectory::open(outer.path()).expect("a new folder");
        let second = ClusterDirectory::open(outer.path());
        assert!(second.is_err_and(|error| error.0.contains("another")));
        drop(first);
        assert!(ClusterDirectory::open(outer.path()).is_ok());
    }

    #[test]
    fn marker_with_other_content_is_rejected() {
        let outer = tempfile::tempdir().expect("a temporary folder");
        fs::write(outer.path().join(MARKER_FILE), "").expect("a file");
        assert!(ClusterDirectory::open(outer.path()).is_err());
    }
}

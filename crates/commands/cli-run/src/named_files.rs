//! The files of `--named-files`: ordinary files in a private directory on tmpfs, for programs that cannot use a descriptor.
//!
//! The supervisor locks the directory and removes it when it exits. If it is killed, the next one that uses the same parent
//! directory removes the files.

use crate::{CliError, values::ValueMap};
use conclave_files::durable;
use conclave_platform::{is_in_memory, shared_memory_directory};
use conclave_types::random::random_bytes;
use rustix::{
    fs::{CWD, RenameFlags, renameat_with},
    process::geteuid,
};
use std::{
    env,
    fs::{self, DirBuilder, File},
    io,
    os::unix::fs::{DirBuilderExt, MetadataExt},
    path::{self, Path, PathBuf},
};

const NAME_PREFIX: &str = "conclave-run-";
/// The subdirectory with the files of a set.
const CURRENT: &str = "current";
/// The subdirectory in which the next set is written. Afterwards it holds the last one, which a reader may still be opening.
const SPARE: &str = "spare";

/// A directory that is created with its first file, and removed when this is dropped.
pub(super) struct NamedFiles {
    directory: PathBuf,
    /// Whether the files are replaced together. Otherwise their directory stays the same, which a program may be watching.
    is_set: bool,
    lock: Option<File>,
    variables: Vec<String>,
}

impl NamedFiles {
    /// Chooses a directory below `parent`, or otherwise below the user's runtime directory or /dev/shm.
    pub(super) fn new(parent: Option<&Path>, is_set: bool) -> Result<Self, CliError> {
        let runtime_directory = env::var_os("XDG_RUNTIME_DIR").map(PathBuf::from);
        let runtime_directory = runtime_directory.filter(|path| is_own_directory(path) && is_in_memory(path));
        let parent = parent
            .or(runtime_directory.as_deref())
            .unwrap_or(shared_memory_directory()?);
        if !parent.is_dir() || !is_in_memory(parent) {
            return Err(CliError::Usage(format!(
                "{} is not a directory on tmpfs, and secrets are not written to disk; name one with --named-files=DIR",
                parent.display()
            )));
        }
        remove_abandoned(parent);
        let name = format!("{NAME_PREFIX}{}", hex::encode(random_bytes::<8>()));
        Ok(Self {
            directory: path::absolute(parent)?.join(name),
            is_set,
            lock: None,
            variables: Vec::new(),
        })
    }

    /// Creates the files, or replaces them atomically: each one, or the whole set.
    pub(super) fn write(&mut self, contents: &ValueMap) -> io::Result<()> {
        if self.lock.is_none() {
            DirBuilder::new().mode(0o700).create(&self.directory)?;
            self.lock.insert(File::open(&self.directory)?).lock()?;
        }
        self.variables = contents.keys().cloned().collect();
        let write_into = |directory: &Path| {
            let mut files = contents.iter();
            files.try_for_each(|(variable, content)| {
                durable::replace(&directory.join(variable), content, 0o400)
            })
        };
        if !self.is_set {
            return write_into(&self.directory);
        }
        let (current, spare) = (self.directory.join(CURRENT), self.directory.join(SPARE));
        if spare.exists() {
            fs::remove_dir_all(&spare)?;
        }
        DirBuilder::new().mode(0o700).create(&spare)?;
        write_into(&spare)?;
        // Unlike a symbolic link, an exchange also works for a program that has resolved the path.
        match current.exists() {
            true => Ok(renameat_with(CWD, &spare, CWD, &current, RenameFlags::EXCHANGE)?),
            false => fs::rename(&spare, &current),
        }
    }

    /// The path of a variable's file. It never changes.
    pub(super) fn path(&self, variable: &str) -> PathBuf {
        match self.is_set {
            true => self.directory.join(CURRENT).join(variable),
            false => self.directory.join(variable),
        }
    }

    /// Each variable with its file's path.
    pub(super) fn paths(&self) -> impl Iterator<Item = (&str, PathBuf)> {
        let variables = self.variables.iter();
        variables.map(|variable| (variable.as_str(), self.path(variable)))
    }
}

impl Drop for NamedFiles {
    fn drop(&mut self) {
        if self.lock.is_some() {
            // After a failure, the next supervisor tries again.
            let _ = fs::remove_dir_all(&self.directory);
        }
    }
}

fn is_own_directory(path: &Path) -> bool {
    let metadata = path.symlink_metadata();
    metadata.is_ok_and(|metadata| metadata.is_dir() && metadata.uid() == geteuid().as_raw())
}

/// Removes the directories of this user's killed supervisors. An empty one may be new, and not locked yet.
fn remove_abandoned(parent: &Path) {
    for entry in fs::read_dir(parent).into_iter().flatten().flatten() {
        let (path, name) = (entry.path(), entry.file_name());
        let suffix = name.to_str().and_then(|name| name.strip_prefix(NAME_PREFIX));
        if suffix.is_some_and(|suffix| suffix.len() == 16 && hex::decode(suffix).is_ok())
            && is_own_directory(&path)
            && fs::read_dir(&path).is_ok_and(|mut files| files.next().is_some())
            && let Ok(directory) = File::open(&path)
            && directory.try_lock().is_ok()
        {
            let _ = fs::remove_dir_all(&path);
        }
    }
}

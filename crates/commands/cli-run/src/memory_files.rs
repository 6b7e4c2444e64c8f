//! The files of `--file`: anonymous files in memory (memfd_create(2)), which the program inherits as descriptors.
//!
//! They are in no directory, so nothing has to remove them, even after SIGKILL. [`NamedFiles`] is the alternative.

use super::{named_files::NamedFiles, values::ValueMap};
use crate::CliError;
use conclave_platform::create_memory_file;
use std::{
    collections::BTreeMap,
    fs::{File, Permissions},
    io,
    os::{
        fd::{AsRawFd, RawFd},
        unix::fs::{FileExt, PermissionsExt},
    },
    path::PathBuf,
};

/// The program's files.
pub(super) struct MemoryFiles {
    /// The open files, by the variable that holds each one's path.
    anonymous: BTreeMap<String, File>,
    /// If present, all files are there instead.
    named: Option<NamedFiles>,
}

impl MemoryFiles {
    pub(super) fn new(named: Option<NamedFiles>) -> Self {
        let anonymous = BTreeMap::new();
        Self { anonymous, named }
    }

    /// Creates the files, or gives them new contents at the same paths.
    pub(super) fn write(&mut self, contents: &ValueMap) -> Result<(), CliError> {
        if let Some(named) = &mut self.named {
            let result = named.write(contents);
            return result
                .map_err(|error| CliError::Other(format!("cannot write the program's files: {error}")));
        }
        for (variable, content) in contents {
            self.write_one(variable, content).map_err(|error| {
                CliError::Other(format!("cannot write the in-memory file for {variable}: {error}"))
            })?;
        }
        Ok(())
    }

    /// Each variable with its file's descriptor.
    pub(super) fn descriptors(&self) -> impl Iterator<Item = (&str, RawFd)> {
        let files = self.anonymous.iter();
        files.map(|(variable, file)| (variable.as_str(), file.as_raw_fd()))
    }

    /// Each variable with its file's path, if the files are named.
    pub(super) fn named_paths(&self) -> impl Iterator<Item = (&str, PathBuf)> {
        self.named.iter().flat_map(NamedFiles::paths)
    }

    fn write_one(&mut self, variable: &str, content: &[u8]) -> io::Result<()> {
        if !self.anonymous.contains_key(variable) {
            let file = create_memory_file("conclave-secret")?;
            file.set_permissions(Permissions::from_mode(0o400))?;
            self.anonymous.insert(variable.to_owned(), file);
        }
        let file = &self.anonymous[variable];
        file.write_all_at(content, 0)?;
        file.set_len(content.len() as u64)
    }
}

/// The path by which the program opens one of this process's descriptors.
pub(super) fn descriptor_path(descriptor: RawFd) -> Result<PathBuf, CliError> {
    conclave_platform::descriptor_path(descriptor)
        .map_err(|error| CliError::Other(format!("--file needs /proc to be mounted: {error}")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;
    use zeroize::Zeroizing;

    #[test]
    fn a_shorter_value_replaces_a_longer_one_at_the_same_path() {
        let contents = |value: &[u8]| ValueMap::from([("KEY".to_owned(), Zeroizing::new(value.to_vec()))]);
        let mut files = MemoryFiles::new(None);
        files.write(&contents(b"a long\0value")).unwrap();
        let path = descriptor_path(files.descriptors().next().unwrap().1).unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"a long\0value");
        files.write(&contents(b"short")).unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"short");
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o400);
    }
}

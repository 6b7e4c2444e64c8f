//! The key files in which a node looks for its seal key: the configured one, and those passed to `rekey` on
//! this node, which the configuration may not name yet.

use super::{
    key_file::{KeyFile, KeyFileError},
    provider::{SealProvider, SealSource},
    reason::SealedReason,
};
use std::{
    path::{Path, PathBuf},
    sync::{Arc, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard},
};

/// The paths of the key files. A file is read again whenever its key is needed.
pub struct KeyFiles(RwLock<Paths>);

struct Paths {
    /// `None`: the node stays sealed.
    configured_path: Option<PathBuf>,
    /// Files passed to `rekey`, oldest first.
    rekey_files: Vec<RekeyFile>,
}

struct RekeyFile {
    path: PathBuf,
    /// The ID of the key that the file contained.
    id: String,
}

impl KeyFiles {
    /// How many `rekey` files are remembered. The previous one is needed while a rekey is in flight, or if it
    /// fails.
    const REKEY_FILES_MAX: usize = 8;

    /// Starts with only the configured file.
    pub fn new(configured_path: Option<PathBuf>) -> Self {
        Self(RwLock::new(Paths {
            configured_path,
            rekey_files: Vec::new(),
        }))
    }

    /// Replaces the configured path after a reload.
    pub fn configure(&self, path: Option<PathBuf>) {
        self.write().configured_path = path;
    }

    /// Whether the configuration names a key file.
    pub(super) fn is_configured(&self) -> bool {
        self.read().configured_path.is_some()
    }

    /// Loads and remembers a file passed to `rekey`, so that its key can be found by ID. The file of the key
    /// `in_use`, which the stored keyring needs, is never evicted, however many rekeys fail.
    pub fn add_rekey_file(
        &self,
        path: PathBuf,
        in_use: Option<&str>,
    ) -> Result<Arc<dyn SealProvider>, KeyFileError> {
        let key = KeyFile::load(&path)?;
        let rekey_files = &mut self.write().rekey_files;
        rekey_files.retain(|file| file.path != path);
        if rekey_files.len() >= Self::REKEY_FILES_MAX {
            let is_needed = |file: &RekeyFile| in_use == Some(file.id.as_str());
            let oldest = rekey_files.iter().position(|file| !is_needed(file));
            rekey_files.remove(oldest.unwrap_or(0));
        }
        rekey_files.push(RekeyFile {
            path,
            id: key.id().to_owned(),
        });
        Ok(Arc::new(key))
    }

    fn read(&self) -> RwLockReadGuard<'_, Paths> {
        self.0.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn write(&self) -> RwLockWriteGuard<'_, Paths> {
        self.0.write().unwrap_or_else(PoisonError::into_inner)
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `add_rekey_file`")]
    pub fn bring(&self, path: PathBuf, in_use: Option<&str>) -> Result<Arc<dyn SealProvider>, KeyFileError> {
        self.add_rekey_file(path, in_use)
    }
}

impl Paths {
    fn configured(&self) -> Result<KeyFile, SealedReason> {
        load(
            self.configured_path
                .as_ref()
                .ok_or(SealedReason::NoKeyConfigured)?,
        )
    }

    /// Finds the key with this ID. If no file has it, the error describes the configured file.
    fn with_id(&self, id: &str) -> Result<KeyFile, SealedReason> {
        let configured_key = self.configured();
        if configured_key.as_ref().is_ok_and(|key| key.id() == id) {
            return configured_key;
        }
        if let Some(rekey_file) = self.rekey_files.iter().rev().find(|file| file.id == id) {
            let key = load(&rekey_file.path)?;
            if key.id() == id {
                return Ok(key);
            }
        }
        Err(SealedReason::WrongSealKey {
            needed: id.to_owned(),
            configured: configured_key?.id().to_owned(),
        })
    }
}

fn load(path: &Path) -> Result<KeyFile, SealedReason> {
    KeyFile::load(path).map_err(|error| SealedReason::SealKey(error.to_string()))
}

impl SealSource for KeyFiles {
    fn configured(&self) -> Result<Arc<dyn SealProvider>, SealedReason> {
        Ok(Arc::new(self.read().configured()?))
    }

    fn with_id(&self, id: &str) -> Result<Arc<dyn SealProvider>, SealedReason> {
        Ok(Arc::new(self.read().with_id(id)?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rekey_files_are_remembered_up_to_the_limit() {
        let folder = tempfile::tempdir().unwrap();
        let make = |name: String| {
            let path = folder.path().join(name);
            let id = KeyFile::generate(&path).unwrap();
            (path, id)
        };
        let (path, configured) = make("configured".to_owned());
        let files = KeyFiles::new(Some(path));
        let brought: Vec<_> = (0..=KeyFiles::REKEY_FILES_MAX)
            .map(|number| make(number.to_string()))
            .collect();
        for (path, _) in &brought {
            files.add_rekey_file(path.clone(), None).unwrap();
        }
        for (_, id) in &brought[1..] {
            assert_eq!(files.with_id(id).unwrap().id(), id);
        }
        assert_eq!(files.with_id(&configured).unwrap().id(), configured);
        let forgotten = brought[0].1.clone();
        let expected = SealedReason::WrongSealKey {
            needed: forgotten.clone(),
            configured,
        };
        assert_eq!(files.with_id(&forgotten).err(), Some(expected));
        files.configure(None);
        assert_eq!(
            files.with_id(&forgotten).err(),
            Some(SealedReason::NoKeyConfigured)
        );

        // Repeated failed rekeys do not evict the key that is in use.
        let needed = &brought[1].1;
        for (path, _) in brought.iter().chain(&brought) {
            files.add_rekey_file(path.clone(), Some(needed)).unwrap();
        }
        for number in 0..2 * KeyFiles::REKEY_FILES_MAX {
            let (path, _) = make(format!("failing-{number}"));
            files.add_rekey_file(path, Some(needed)).unwrap();
            assert_eq!(files.with_id(needed).unwrap().id(), needed);
        }
    }
}

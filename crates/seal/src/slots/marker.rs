//! The file that keeps a manually sealed node sealed across restarts, so that a crash or a rescheduled pod does not undo an
//! operator's decision.

use std::{
    fs::{self, File},
    io,
    path::{Path, PathBuf},
};

const LOG_TARGET: &str = "conclave::seal::slots";

/// The empty file `sealed` in a data directory.
pub(crate) struct SealedMarker(PathBuf);

impl SealedMarker {
    pub(crate) fn in_directory(data_dir: &Path) -> Self {
        Self(data_dir.join("sealed"))
    }

    pub(crate) fn exists(&self) -> bool {
        self.0.exists()
    }

    /// Creates the file. A failure is only logged, because it must not prevent sealing.
    pub(crate) fn create(&self) {
        if let Err(error) = File::create(&self.0).and_then(|_| self.sync_directory()) {
            tracing::error!(target: LOG_TARGET, %error, path = %self.0.display(), "failed to record that the node is sealed; a restart will unseal it");
        }
    }

    pub(crate) fn remove(&self) {
        match fs::remove_file(&self.0).and_then(|()| self.sync_directory()) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                tracing::error!(target: LOG_TARGET, %error, path = %self.0.display(), "failed to remove the file; the node will start sealed");
            }
            _ => {}
        }
    }

    fn sync_directory(&self) -> io::Result<()> {
        File::open(self.0.with_file_name("."))?.sync_all()
    }
}

//! The file that keeps a manually sealed node sealed across restarts, so that a crash or a rescheduled pod does not undo an
//! operator's decision.

use conclave_files::durable;
use std::{
    fs, io,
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
        if let Err(error) = durable::create_marker(&self.0) {
            tracing::error!(target: LOG_TARGET, %error, path = %self.0.display(), "failed to record that the node is sealed; a restart will unseal it");
        }
    }

    pub(crate) fn remove(&self) {
        match fs::remove_file(&self.0).and_then(|()| durable::sync_parent(&self.0)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                tracing::error!(target: LOG_TARGET, %error, path = %self.0.display(), "failed to remove the file; the node will start sealed");
            }
            _ => {}
        }
    }
}

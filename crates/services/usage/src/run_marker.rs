//! A file in the data directory that exists while a node may hold observations that are not stored. A node that finds
//! it at startup knows that its previous process lost some.

use crate::LOG_TARGET;
use conclave_files::durable;
use std::{
    fs,
    path::{Path, PathBuf},
};

const FILE_NAME: &str = "usage-pending";

pub(crate) struct RunMarker {
    path: PathBuf,
    /// Whether the previous process left the file behind, or this one cannot tell.
    pub was_interrupted: bool,
}

impl RunMarker {
    /// Creates the file durably. Call it before the first request. A failure does not stop the node.
    pub(crate) fn create(data_dir: &Path) -> Self {
        let path = data_dir.join(FILE_NAME);
        let mut was_interrupted = fs::symlink_metadata(&path).is_ok();
        if !was_interrupted && let Err(error) = durable::create_marker(&path) {
            was_interrupted = true;
            tracing::warn!(target: LOG_TARGET, %error, path = %path.display(), "failed to create the usage marker");
        }
        Self {
            path,
            was_interrupted,
        }
    }

    /// Call it once every observation is stored.
    pub(crate) fn remove(&self) {
        // A file that stays only shortens the covered period.
        let _ = fs::remove_file(&self.path);
    }
}

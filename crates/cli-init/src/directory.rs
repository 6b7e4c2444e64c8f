//! A cluster's offline directory.

use crate::ClusterRecord;
use conclave_cli_io::CliError;
use conclave_files::{durable, text};
use std::path::{Path, PathBuf};

/// The default of `--dir`.
pub const DEFAULT_DIRECTORY: &str = "conclave-cluster";
const RECORD_FILE: &str = "cluster.toml";

/// A cluster's offline directory.
pub struct ClusterDirectory {
    pub path: PathBuf,
    pub cluster: ClusterRecord,
}

impl ClusterDirectory {
    /// Opens the directory that `conclave init` wrote.
    pub fn open(path: &Path) -> Result<Self, CliError> {
        let file = path.join(RECORD_FILE);
        let text = text::read(&file, 1 << 20).map_err(|error| CliError::Invalid(error.to_string()))?;
        let cluster = toml::from_str(&text)
            .map_err(|error| CliError::Invalid(format!("{}: {error}", file.display())))?;
        Ok(Self {
            path: path.to_owned(),
            cluster,
        })
    }

    /// Records that the cluster has started.
    pub fn mark_started(&mut self) -> Result<(), CliError> {
        self.cluster.has_started = true;
        let text = toml::to_string(&self.cluster).map_err(|error| CliError::Other(error.to_string()))?;
        Ok(durable::replace(
            &self.path.join(RECORD_FILE),
            text.as_bytes(),
            0o600,
        )?)
    }
}

//! The source of a node's configuration.

use conclave_config::Override;
use std::path::PathBuf;

/// Where a node's configuration comes from. Read again on SIGHUP.
#[derive(Clone, Debug)]
pub struct ConfigSource {
    /// The file.
    pub path: PathBuf,
    /// What environment and flags lay over it.
    pub overrides: Vec<Override>,
}

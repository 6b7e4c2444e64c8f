//! The source of a node's configuration.

use conclave_config::Override;
use std::path::PathBuf;

/// Where a node's configuration comes from. It is reloaded on SIGHUP.
#[derive(Clone, Debug)]
pub struct ConfigSource {
    /// The configuration file.
    pub path: PathBuf,
    /// The overrides from the environment and flags.
    pub overrides: Vec<Override>,
}

//! The source of a node's configuration.

use conclave_cli_portable::version::is_optimized;
use conclave_config::{Override, load};
use conclave_config_check::{check_strictly, is_seal_key_beside_data};
use conclave_proto::doctor::NodeChecklist;
use std::path::PathBuf;

/// Where a node's configuration comes from. It is reloaded on SIGHUP.
#[derive(Clone, Debug)]
pub struct ConfigSource {
    /// The configuration file.
    pub path: PathBuf,
    /// The overrides from the environment and flags.
    pub overrides: Vec<Override>,
}

impl ConfigSource {
    /// The part of the production checklist that follows from the build, and from the configuration as it is now.
    pub(super) fn checklist(&self) -> NodeChecklist {
        let findings = check_strictly(&self.path, &self.overrides);
        let config = load(&self.path, &self.overrides).ok();
        let mut checklist = NodeChecklist::default();
        // The reason why a file cannot be parsed may quote it.
        checklist.config_problems = match &config {
            Some(_) => findings.iter().map(ToString::to_string).collect(),
            None => vec![format!("{} cannot be loaded", self.path.display())],
        };
        checklist.seal_key_beside_data = config.as_ref().map(is_seal_key_beside_data);
        checklist.optimized = Some(is_optimized());
        checklist
    }
}

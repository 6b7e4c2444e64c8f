//! `conclave version`: prints the version of this binary.

use super::{CliError, output::Format};
use clap::Args;

/// Print the version
#[derive(Args, Debug)]
pub struct Version {}

impl Version {
    pub fn run(self, format: Format) -> Result<(), CliError> {
        let version = env!("CARGO_PKG_VERSION");
        format.print(&serde_json::json!({"version": version}), || {
            format!("conclave {version}")
        })
    }
}

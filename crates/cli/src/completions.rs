//! `conclave completions SHELL`: generates a shell completion script.

use super::CliError;
use clap::Args;
use clap_complete::{Shell, generate};

/// Print a shell completion script
#[derive(Args, Debug)]
pub struct Completions {
    shell: Shell,
}

impl Completions {
    pub fn run(self, mut definition: clap::Command) -> Result<(), CliError> {
        let mut script = Vec::new();
        generate(self.shell, &mut definition, "conclave", &mut script);
        super::output::write_bytes(&script)
    }
}

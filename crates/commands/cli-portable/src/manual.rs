//! `conclave manual DIR`: generates man pages.

use super::CliError;
use clap::Args;
use std::{fs, path::PathBuf};

/// Write a man page for each command to a directory
#[derive(Args, Debug)]
pub struct Manual {
    /// The directory. It is created if necessary
    #[arg(value_name = "DIR")]
    folder: PathBuf,
}

impl Manual {
    pub fn run(self, definition: clap::Command) -> Result<(), CliError> {
        fs::create_dir_all(&self.folder)
            .and_then(|()| clap_mangen::generate_to(definition, &self.folder))
            .map_err(|error| CliError::Other(format!("{}: {error}", self.folder.display())))
    }
}

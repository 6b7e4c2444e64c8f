//! `conclave manual DIR`.

use super::Failure;
use clap::Args;
use std::{fs, path::PathBuf};

/// Writes the manual into a folder: a page for `man` about each command.
#[derive(Args, Debug)]
pub struct Manual {
    /// The folder. Made where it is missing.
    #[arg(value_name = "DIR")]
    folder: PathBuf,
}

impl Manual {
    pub fn run(self, definition: clap::Command) -> Result<(), Failure> {
        fs::create_dir_all(&self.folder)
            .and_then(|()| clap_mangen::generate_to(definition, &self.folder))
            .map_err(|error| Failure::Other(format!("{}: {error}", self.folder.display())))
    }
}

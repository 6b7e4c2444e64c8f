//! `conclave audit`: adds the commands that check proofs to those of `conclave-cli-portable`.
//!
//! | module | purpose |
//! |---|---|
//! | `export` | writes entries with proofs to a file |
//! | `archive` | appends all entries with proofs to a directory |
//! | `verify` | verifies an export or an archive offline |
//! | `show` | prints an export or an archive as a table |
//! | `fault_text` | explanations of verification faults |
//! | `mirror` | copies the Merkle tree to a directory |
//! | `pruning` | what pruning has removed from an export's period |

mod archive;
mod export;
mod fault_text;
mod mirror;
mod pruning;
mod show;
mod verify;

use super::{CliError, output::Format};
use clap::{Args, Subcommand};
use conclave_cli_portable::audit::{
    self as portable, checkpoint, coverage, entry_row, pages, rows, selection,
};

/// The maximum size of a checkpoint file.
const NOTE_BYTES_MAX: u64 = 1 << 20;

/// Read, export and verify the audit log
#[derive(Args, Debug)]
pub struct Audit {
    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand, Debug)]
#[allow(clippy::large_enum_variant, reason = "only one value exists per process")]
enum Action {
    #[command(flatten)]
    Portable(portable::Action),
    Export(export::Export),
    Archive(archive::Archive),
    Verify(verify::Verify),
    Show(show::Show),
    Mirror(mirror::Mirror),
}

impl Audit {
    pub async fn run(self, format: Format) -> Result<(), CliError> {
        match self.action {
            Action::Portable(action) => action.run(format).await,
            Action::Export(export) => export.run(format).await,
            Action::Archive(archive) => archive.run(format).await,
            Action::Verify(verify) => verify.run(format),
            Action::Show(show) => show.run(format),
            Action::Mirror(mirror) => mirror.run(format).await,
        }
    }
}

//! `conclave audit`: commands that read, retain, export and verify the audit log.
//!
//! | module | purpose |
//! |---|---|
//! | `list` | queries entries |
//! | `follow` | streams entries |
//! | `callers` | counts entries by principal |
//! | `limit` | retention settings |
//! | `checkpoint` | signed checkpoints, and their public keys |
//! | `export` | writes entries with proofs to a file |
//! | `archive` | appends all entries with proofs to a directory |
//! | `verify` | verifies an export or an archive offline |
//! | `show` | prints an export or an archive as a table |
//! | `fault_text` | explanations of verification faults |
//! | `mirror` | copies the Merkle tree to a directory |
//! | `selection` | the shared filter options |
//! | `coverage` | notices about what a result covers |
//! | `rows` | table, CSV and JSON output |
//! | `entry_row` | the columns of an entry |
//! | `time` | the `--since` and `--until` options |
//! | `pages` | pagination |

mod archive;
mod callers;
mod checkpoint;
pub(crate) mod coverage;
mod entry_row;
mod export;
mod fault_text;
mod follow;
mod limit;
mod list;
mod mirror;
mod pages;
pub(crate) mod rows;
pub(crate) mod selection;
mod show;
pub(crate) mod time;
mod verify;

use super::{CliError, output::Format};
use clap::{Args, Subcommand};

/// The maximum size of a checkpoint file.
const NOTE_BYTES_MAX: u64 = 1 << 20;

/// Read, export and verify the audit log
#[derive(Args, Debug)]
pub struct Audit {
    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand, Debug)]
enum Action {
    List(list::List),
    Follow(follow::Follow),
    Callers(callers::Callers),
    Limit(limit::Limit),
    Key(checkpoint::Key),
    Checkpoint(checkpoint::Checkpoint),
    Export(export::Export),
    Archive(archive::Archive),
    Verify(verify::Verify),
    Show(show::Show),
    Mirror(mirror::Mirror),
}

impl Audit {
    pub async fn run(self, format: Format) -> Result<(), CliError> {
        match self.action {
            Action::List(list) => list.run(format).await,
            Action::Follow(follow) => follow.run(format).await,
            Action::Callers(callers) => callers.run(format).await,
            Action::Limit(limit) => limit.run(format).await,
            Action::Key(key) => key.run(format).await,
            Action::Checkpoint(checkpoint) => checkpoint.run(format).await,
            Action::Export(export) => export.run(format).await,
            Action::Archive(archive) => archive.run(format).await,
            Action::Verify(verify) => verify.run(format),
            Action::Show(show) => show.run(format),
            Action::Mirror(mirror) => mirror.run(format).await,
        }
    }
}

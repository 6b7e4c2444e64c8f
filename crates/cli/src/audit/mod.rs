//! `conclave audit`: what was done and refused, how much of it is kept, and how it is proven.
//!
//! | file         | idea                                                             |
//! |--------------|------------------------------------------------------------------|
//! | `list`       | who did what                                                     |
//! | `follow`     | the same, as it happens                                          |
//! | `callers`    | who makes the most records                                       |
//! | `limit`      | how much is kept                                                 |
//! | `checkpoint` | the signed state of the log, and the keys that sign it           |
//! | `export`     | records with their proofs, in a file                             |
//! | `archive`    | all of them, in a folder that goes on where it ends              |
//! | `verify`     | verifies either, without a cluster                               |
//! | `mirror`     | the log's tree in a folder                                       |
//! | `filter`     | of whom and of what records are wanted                           |
//! | `time`       | of which time                                                    |
//! | `pages`      | records up to a limit                                            |

mod archive;
mod callers;
mod checkpoint;
mod export;
mod filter;
mod follow;
mod limit;
mod list;
mod mirror;
mod pages;
pub mod time;
mod verify;

use super::{Failure, output::Format};
use clap::{Args, Subcommand};

/// The most bytes of a checkpoint in a file.
const NOTE_BYTES_MAX: u64 = 1 << 20;

/// Reads the audit log, exports it with proofs, and verifies those.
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
    Mirror(mirror::Mirror),
}

impl Audit {
    pub async fn run(self, format: Format) -> Result<(), Failure> {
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
            Action::Mirror(mirror) => mirror.run(format).await,
        }
    }
}

//! `conclave audit`: commands that read and retain the audit log. `conclave-cli` adds those that check proofs.
//!
//! | module | purpose |
//! |---|---|
//! | `list` | queries entries |
//! | `follow` | streams entries |
//! | `callers` | counts entries by principal |
//! | `limit` | retention settings |
//! | `check` | holes in the archive |
//! | `checkpoint` | signed checkpoints, and their public keys |
//! | `selection` | the shared filter options |
//! | `coverage` | notices about what a result covers |
//! | `rows` | table, CSV and JSON output |
//! | `entry_row` | the columns of an entry |
//! | `pages` | pagination |

mod callers;
pub(crate) mod check;
pub mod checkpoint;
pub mod coverage;
pub mod entry_row;
mod follow;
mod limit;
mod list;
pub mod pages;
pub mod rows;
pub mod selection;

use super::{CliError, output::Format};
use clap::{Args, Subcommand};
use futures::{FutureExt, future::LocalBoxFuture};

/// Read the audit log, and set its retention
#[derive(Args, Debug)]
pub struct Audit {
    #[command(subcommand)]
    pub(crate) action: Action,
}

// No doc comment: clap would make it the description of the command.
#[derive(Subcommand, Debug)]
pub enum Action {
    List(list::List),
    Follow(follow::Follow),
    Callers(callers::Callers),
    Limit(limit::Limit),
    Check(check::Check),
    Device(conclave_cli_admin::AuditDevice),
    Key(checkpoint::Key),
    Checkpoint(checkpoint::Checkpoint),
}

impl Action {
    /// The future is boxed, so that it is compiled only in this crate.
    pub fn run(self, format: Format) -> LocalBoxFuture<'static, Result<(), CliError>> {
        self.dispatch(format).boxed_local()
    }

    async fn dispatch(self, format: Format) -> Result<(), CliError> {
        match self {
            Self::List(list) => list.run(format).await,
            Self::Follow(follow) => follow.run(format).await,
            Self::Callers(callers) => callers.run(format).await,
            Self::Limit(limit) => limit.run(format).await,
            Self::Check(check) => check.run(format).await,
            Self::Device(device) => device.run(format).await,
            Self::Key(key) => key.run(format).await,
            Self::Checkpoint(checkpoint) => checkpoint.run(format).await,
        }
    }
}

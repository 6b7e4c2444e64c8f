//! `conclave secret`: the commands of [`read`] and [`write`](mod@write) under one noun.

use crate::{CliError, output::Format, read, write};
use clap::{Args, Subcommand};

/// Show, activate, roll back, destroy and restore secrets
#[derive(Args, Debug)]
pub struct Secret {
    #[command(subcommand)]
    action: Action,
}

// There is no `delete`: the released top-level command of that name is permanent, and a user would expect this one not to be.
#[derive(Subcommand, Debug)]
enum Action {
    List(read::List),
    Get(read::Get),
    Put(write::Put),
    Show(read::Info),
    /// Show who changed a secret, and how
    History(conclave_cli_history::SecretHistory),
    Update(write::Metadata),
    Activate(write::Activate),
    Rollback(write::Rollback),
    CreateVersion(write::CreateVersion),
    SoftDelete(write::SoftDelete),
    Restore(write::Undelete),
    Destroy(write::Destroy),
    DestroyVersion(write::DestroyVersion),
}

impl Secret {
    pub(crate) async fn run(self, format: Format) -> Result<(), CliError> {
        match self.action {
            Action::List(command) => command.run(format).await,
            Action::Get(command) => command.run(format).await,
            Action::Put(command) => command.run(format).await,
            Action::Show(command) => command.run(format).await,
            Action::History(command) => command.run(format).await,
            Action::Update(command) => command.run(format).await,
            Action::Activate(command) => command.run(format).await,
            Action::Rollback(command) => command.confirming_guesses().run(format).await,
            Action::CreateVersion(command) => command.run(format).await,
            Action::SoftDelete(command) => command.run(format).await,
            Action::Restore(command) => command.run(format).await,
            Action::Destroy(command) => command.run(format).await,
            Action::DestroyVersion(command) => command.run(format).await,
        }
    }
}

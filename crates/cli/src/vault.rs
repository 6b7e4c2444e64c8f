//! `conclave vault`: what Vault's API needs before its own clients can do the rest.

use super::{Failure, connection::Connection, output::Format};
use clap::{Args, Subcommand};

/// Prepares Vault's API.
#[derive(Args, Debug)]
pub struct Vault {
    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand, Debug)]
enum Action {
    /// Makes a token that may do everything in Vault's API, and prints it. It has no end: make others with it, and revoke it
    /// then (`vault token revoke -self`). Needs `operate`, and all rights on all secrets.
    RootToken {
        #[command(flatten)]
        connection: Connection,
    },
}

impl Vault {
    pub async fn run(self, format: Format) -> Result<(), Failure> {
        let Action::RootToken { connection } = self.action;
        let made = connection.client()?.make_root_token().await?;
        format.print(&made, || made.token.to_string())
    }
}

//! `conclave vault root-token`: issues the first token for the Vault API.

use super::{CliError, connection::Connection, output::Format};
use clap::{Args, Subcommand};

/// Set up access to the Vault API
#[derive(Args, Debug)]
pub struct Vault {
    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand, Debug)]
enum Action {
    /// Create and print a Vault root token
    ///
    /// The token does not expire. Use it to create other tokens, then revoke it (`vault token revoke -self`).
    /// Requires an administrator: `operate`, and all secret actions on all secrets.
    RootToken {
        #[command(flatten)]
        connection: Connection,
    },
}

impl Vault {
    pub async fn run(self, format: Format) -> Result<(), CliError> {
        let Action::RootToken { connection } = self.action;
        let response = connection.client()?.make_root_token().await?;
        format.print(&response, || response.token.to_string())
    }
}

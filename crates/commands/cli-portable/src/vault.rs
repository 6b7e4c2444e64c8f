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
    /// It is for other clients of Vault's API: `conclave` needs none. The token does not expire, so revoke it when you
    /// are done (`conclave token revoke --token-file FILE`).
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

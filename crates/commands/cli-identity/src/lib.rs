//! `conclave identity`: identity tokens and the OIDC provider, through Vault's API.
//!
//! | module | purpose |
//! |---|---|
//! | `token` | `token` and `verify` |
//! | `roles` | `role` |
//! | `keys` | `key` |
//! | `issuer` | `issuer` |
//! | `clients` | `client` |
//! | `objects` | reads and lists the objects below `identity/oidc` |
//!
//! May depend on `conclave-cli-admin` and the crates below it; never on a server crate.
//!
//! The supported API is `conclave-client` plus the items already released; everything else is internal.

mod clients;
mod issuer;
mod keys;
mod objects;
mod roles;
mod token;

use clap::{Args, Subcommand};
use conclave_cli_io::{CliError, output::Format};
use futures::{FutureExt, future::LocalBoxFuture};

/// Get signed identity tokens, and let applications sign users in with Conclave
///
/// Each command's help names the paths that a token needs. They are below identity/oidc/.
#[derive(Args, Debug)]
pub struct Identity {
    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand, Debug)]
enum Action {
    Token(token::Token),
    Verify(token::Verify),
    Role(roles::Roles),
    Key(keys::Keys),
    Issuer(issuer::Issuer),
    Client(clients::Clients),
}

impl Identity {
    /// The future is boxed, so that it is compiled in this crate.
    pub fn run(self, format: Format) -> LocalBoxFuture<'static, Result<(), CliError>> {
        async move { self.action.run(format).await }.boxed_local()
    }
}

impl Action {
    fn run(&self, format: Format) -> LocalBoxFuture<'_, Result<(), CliError>> {
        match self {
            Self::Token(command) => command.run(format).boxed_local(),
            Self::Verify(command) => command.run(format).boxed_local(),
            Self::Role(command) => command.run(format).boxed_local(),
            Self::Key(command) => command.run(format).boxed_local(),
            Self::Issuer(command) => command.run(format).boxed_local(),
            Self::Client(command) => command.run(format).boxed_local(),
        }
    }
}

//! `conclave import`: migrates secrets and their versions from other servers, and reads .env files.
//! `conclave-migration` does the copying.
//!
//! | module | purpose |
//! |---|---|
//! | `env` | imports the variables of a .env file |
//! | `setec` | imports all readable secrets of a setec server |
//! | `setec_copy` | copies one setec secret, version by version |
//! | `vault` | imports a KV mount, policies and AppRole roles from Vault or OpenBao |
//! | `scaleway` | imports a project from Scaleway's Secret Manager |
//! | `runner` | drives the concurrent copies, and handles signals |
//! | `report` | each object's outcome, and the summary |
//! | `source_key` | reads the credential for the source server |
//!
//! May depend on `conclave-cli-connection`, `conclave-cli-io`, `conclave-env`, `conclave-migration` and the crates below them.
//!
//! The supported API is `conclave-client` plus the items already released; everything else is internal.

mod env;
mod report;
mod runner;
mod scaleway;
mod setec;
mod setec_copy;
mod source_key;
mod vault;

use clap::{Args, Subcommand};
use conclave_cli_connection::{connection, location};
use conclave_cli_io::{
    CliError, new_file,
    output::{self, Format},
    progress,
};
use futures::future::LocalBoxFuture;

/// Import secrets from a .env file, Vault, OpenBao, setec or Scaleway
#[derive(Args, Debug)]
pub struct Import {
    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand, Debug)]
enum Action {
    Env(env::Env),
    Setec(setec::Setec),
    Vault(vault::Vault),
    Scaleway(scaleway::Scaleway),
}

impl Import {
    /// The future is boxed, so that it is compiled in this crate.
    pub fn run(self, format: Format) -> LocalBoxFuture<'static, Result<(), CliError>> {
        match self.action {
            Action::Env(env) => Box::pin(env.run(format)),
            Action::Setec(setec) => Box::pin(setec.run(format)),
            Action::Vault(vault) => Box::pin(vault.run(format)),
            Action::Scaleway(scaleway) => Box::pin(scaleway.run(format)),
        }
    }
}

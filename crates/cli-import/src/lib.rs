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

mod env;
mod report;
mod runner;
mod scaleway;
mod setec;
mod setec_copy;
mod source_key;
mod vault;

use super::{CliError, output::Format};
use clap::{Args, Subcommand};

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
    pub async fn run(self, format: Format) -> Result<(), CliError> {
        match self.action {
            Action::Env(env) => env.run(format).await,
            Action::Setec(setec) => setec.run(format).await,
            Action::Vault(vault) => vault.run(format).await,
            Action::Scaleway(scaleway) => scaleway.run(format).await,
        }
    }
}

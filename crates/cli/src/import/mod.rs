//! `conclave import`: secrets from other servers, with their history.
//!
//! | file       | idea                                                                 |
//! |------------|----------------------------------------------------------------------|
//! | `setec`    | all that the caller may read on setec's own server                   |
//! | `copy`     | one of its secrets, version by version                               |
//! | `vault`    | a key/value store of Vault or OpenBao, policies, and AppRole's roles |
//! | `scaleway` | a project of Scaleway's Secret Manager                               |
//! | `into`     | one secret of either, into the cluster                               |
//! | `room`     | how much of them is in memory at a time                              |
//! | `all`      | several at a time, until somebody wants it to end                    |
//! | `report`   | what became of each, and what is to be looked at                     |
//! | `key`      | what the other server knows the caller by                            |

mod all;
mod copy;
mod into;
mod key;
mod report;
mod room;
mod scaleway;
mod setec;
mod vault;

use super::{Failure, output::Format};
use clap::{Args, Subcommand};

/// Copies secrets from another server into the cluster.
#[derive(Args, Debug)]
pub struct Import {
    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand, Debug)]
enum Action {
    Setec(setec::Setec),
    Vault(vault::Vault),
    Scaleway(scaleway::Scaleway),
}

impl Import {
    pub async fn run(self, format: Format) -> Result<(), Failure> {
        match self.action {
            Action::Setec(setec) => setec.run(format).await,
            Action::Vault(vault) => vault.run(format).await,
            Action::Scaleway(scaleway) => scaleway.run(format).await,
        }
    }
}

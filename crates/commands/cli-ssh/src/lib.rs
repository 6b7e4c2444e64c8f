//! `conclave ssh`: sets up and uses an SSH mount, through Vault's API.
//!
//! | module | purpose |
//! |---|---|
//! | `setup` | `setup` |
//! | `sign` | `sign` |
//! | `hosts` | `ca-keys` and `krl`, which need no token |
//! | `issuers` | `issuer` |
//! | `import` | `issuer import` |
//! | `revoke` | `revoke` |
//! | `files` | reads key files, and replaces the files that OpenSSH reads |
//!
//! `inventory` and `revocation` are those of `conclave pki`.
//!
//! May depend on `conclave-cli-pki` and the crates below it; never on a server crate.
//!
//! The supported API is `conclave-client` plus the items already released; everything else is internal.

mod files;
mod hosts;
mod import;
mod issuers;
mod revoke;
mod setup;
mod sign;

use clap::{Args, Subcommand};
use conclave_cli_io::{CliError, output::Format};
use conclave_cli_pki::{Engine, Inventory, Revocations};
use futures::{FutureExt, future::LocalBoxFuture};

/// Certify SSH keys, and manage the CA that hosts trust
///
/// Each command's help names the paths that a token needs. They are below the mount, which is ssh/ by default.
#[derive(Args, Debug)]
pub struct Ssh {
    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand, Debug)]
enum Action {
    Setup(setup::Setup),
    Sign(sign::Sign),
    CaKeys(hosts::CaKeys),
    Krl(hosts::Krl),
    Inventory(Inventory),
    Revoke(revoke::Revoke),
    #[command(name = "revocation", alias = "revocations")]
    Revocations(Revocations),
    #[command(name = "issuer", alias = "issuers")]
    Issuers(issuers::Issuers),
}

impl Ssh {
    /// The future is boxed, so that it is compiled in this crate.
    pub fn run(self, format: Format) -> LocalBoxFuture<'static, Result<(), CliError>> {
        async move { self.action.run(format).await }.boxed_local()
    }
}

impl Action {
    fn run(&self, format: Format) -> LocalBoxFuture<'_, Result<(), CliError>> {
        match self {
            Self::Setup(command) => command.run(format).boxed_local(),
            Self::Sign(command) => command.run(format).boxed_local(),
            Self::CaKeys(command) => command.run(format).boxed_local(),
            Self::Krl(command) => command.run(format).boxed_local(),
            Self::Inventory(command) => command.run(Engine::Ssh, format).boxed_local(),
            Self::Revoke(command) => command.run(format).boxed_local(),
            Self::Revocations(command) => command.run(Engine::Ssh, format).boxed_local(),
            Self::Issuers(command) => command.run(format).boxed_local(),
        }
    }
}

//! The commands of `conclave pki` for PKI mounts, through Vault's API. `conclave ssh` shares [`Inventory`], [`Revocations`] and
//! [`send_revocation`].
//!
//! | module | purpose |
//! |---|---|
//! | `mount` | the options that select a mount |
//! | `certificate` | parses and describes X.509 certificates |
//! | `files` | starts output files without losing a key or an owner |
//! | `setup` | `setup` and `renew-issuer` |
//! | `issue` | `issue` and `sign` |
//! | `local_order` | signing a key that is generated here, for `issue` and `conclave run --certificate` |
//! | `inventory` | `inventory` and `show` |
//! | `published` | `issuer`, `chain` and `crl`, which need no token |
//! | `offline` | `request-issuer` and `install-issuer` |
//! | `import`, `ca_files` | `issuer import`, and the files that it reads |
//! | `krl` | the header of a mount's KRL |
//! | `revoke` | `revoke` |
//! | `revocation`, `settle` | `revocation` |
//!
//! May depend on `conclave-cli-admin`, `conclave-cli-tasks` and the crates below them; never on a server crate.
//!
//! The supported API is `conclave-client` plus the items already released; everything else is internal.

mod ca_files;
mod certificate;
mod files;
mod import;
mod inventory;
mod issue;
mod krl;
mod local_order;
mod mount;
mod offline;
mod published;
mod revocation;
mod revoke;
mod settle;
mod setup;

pub use ca_files::read_key_pair;
pub use certificate::encode_pem;
pub use conclave_cli_admin::engine::Mount;
pub use files::{protect_private_key, read_start};
pub use import::{enable_mount, parse_issuer_name};
pub use inventory::Inventory;
pub use issue::LocalKeyType;
pub use krl::MountKrl;
pub use local_order::{LocalKey, LocalOrder, SignedCertificate};
pub use mount::{Engine, ISSUER, MountArgs, ROLE};
pub use revocation::{Revocations, read_krl, send_revocation};
pub use revoke::{Revoke, RevokedCertificate, visible_mounts};
pub use settle::Settle;
pub use setup::parse_list_item;

use clap::Subcommand;
use conclave_cli_io::{CliError, output::Format};
use futures::{FutureExt, future::LocalBoxFuture};

// No doc comment: clap would make it the description of `conclave pki`.
#[derive(Subcommand, Debug)]
pub enum MountAction {
    Setup(setup::Setup),
    RenewIssuer(setup::RenewIssuer),
    RequestIssuer(offline::RequestIssuer),
    InstallIssuer(offline::InstallIssuer),
    Issue(issue::Issue),
    Sign(issue::Sign),
    Inventory(Inventory),
    Show(inventory::Show),
    /// List or import the CAs of a PKI mount
    #[command(subcommand)]
    Issuer(published::IssuerAction),
    #[command(hide = true)]
    Issuers(published::Issuers),
    Chain(published::Chain),
    Crl(published::Crl),
    #[command(name = "revocation", alias = "revocations")]
    Revocations(Revocations),
}

impl MountAction {
    /// The future is boxed, so that it is compiled in this crate.
    pub fn run(&self, format: Format) -> LocalBoxFuture<'_, Result<(), CliError>> {
        match self {
            Self::Setup(command) => command.run(format).boxed_local(),
            Self::RenewIssuer(command) => command.run(format).boxed_local(),
            Self::RequestIssuer(command) => command.run(format).boxed_local(),
            Self::InstallIssuer(command) => command.run(format).boxed_local(),
            Self::Issue(command) => command.run(format).boxed_local(),
            Self::Sign(command) => command.run(format).boxed_local(),
            Self::Inventory(command) => command.run(Engine::Pki, format).boxed_local(),
            Self::Show(command) => command.run(format).boxed_local(),
            Self::Issuer(published::IssuerAction::List(command)) | Self::Issuers(command) => {
                command.run(format).boxed_local()
            }
            Self::Issuer(published::IssuerAction::Import(command)) => command.run(format).boxed_local(),
            Self::Chain(command) => command.run(format).boxed_local(),
            Self::Crl(command) => command.run(format).boxed_local(),
            Self::Revocations(command) => command.run(Engine::Pki, format).boxed_local(),
        }
    }
}

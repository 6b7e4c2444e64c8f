//! `conclave import`: migrates secrets and their versions from other servers, and reads .env, JSON and YAML files.
//! `conclave-migration` does the copying.
//!
//! | module | purpose |
//! |---|---|
//! | `env` | imports the entries of a .env, JSON or YAML file |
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
use conclave_env::{document, dotenv};
use futures::future::LocalBoxFuture;

/// Import secrets from a file, Vault, OpenBao, setec or Scaleway
#[derive(Args, Debug)]
pub struct Import {
    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand, Debug)]
enum Action {
    /// Import the variables of a .env file as secrets
    ///
    /// Each variable becomes one secret below the prefix, and a changed value becomes the active version. Nothing is
    /// expanded or executed, and no secret is deleted. Nothing is written until the whole file has been parsed and
    /// compared. Requires `get`, `put` and `activate`.
    Env(env::Env),
    /// Import the fields of a JSON object as secrets, such as those of `export --format json`
    ///
    /// Each field becomes one secret below the prefix, and a changed value becomes the active version. Numbers stay as
    /// typed, and a nested object or array is one secret. No secret is deleted. Requires `get`, `put` and `activate`.
    Json(env::Env),
    /// Import the entries of a YAML mapping as secrets
    ///
    /// Each entry becomes one secret below the prefix, and a changed value becomes the active version. Values such as no,
    /// 0123 and 1e3 stay as typed, and a nested mapping or list is one secret, in JSON. No secret is deleted. Requires
    /// `get`, `put` and `activate`.
    Yaml(env::Env),
    Setec(setec::Setec),
    Vault(vault::Vault),
    Scaleway(scaleway::Scaleway),
}

impl Import {
    /// The future is boxed, so that it is compiled in this crate.
    pub fn run(self, format: Format) -> LocalBoxFuture<'static, Result<(), CliError>> {
        match self.action {
            Action::Env(file) => Box::pin(file.run(dotenv::read_from, format)),
            Action::Json(file) => Box::pin(file.run(document::read_json, format)),
            Action::Yaml(file) => Box::pin(file.run(document::read_yaml, format)),
            Action::Setec(setec) => Box::pin(setec.run(format)),
            Action::Vault(vault) => Box::pin(vault.run(format)),
            Action::Scaleway(scaleway) => Box::pin(scaleway.run(format)),
        }
    }
}

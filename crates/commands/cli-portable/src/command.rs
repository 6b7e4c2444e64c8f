//! The client's commands, and their dispatch.

use crate::{
    CliError, audit, backup, cluster, completions, connection, context, devices, doctor, events,
    external_effects, grants, health, init, join, keys, login, manual, output::Format, pki, read, report,
    seal, status, vault, version, write,
};
use clap::Subcommand;
use futures::{FutureExt, future::LocalBoxFuture};

// No doc comment: clap would make it the description of the whole program.
//
// `conclave_cli::Command` lists these again, because its variants are released API.
#[derive(Subcommand, Debug)]
pub enum Command {
    Login(login::Login),
    Logout(login::Logout),
    Whoami(login::Whoami),
    Context(context::ContextCommand),
    Sso(conclave_cli_tasks::Sso),
    Team(conclave_cli_tasks::Team),
    App(conclave_cli_tasks::App),
    User(conclave_cli_tasks::User),
    Share(conclave_cli_tasks::Share),
    List(read::List),
    Info(read::Info),
    Get(read::Get),
    Put(write::Put),
    CreateVersion(write::CreateVersion),
    Activate(write::Activate),
    Rollback(write::Rollback),
    Metadata(write::Metadata),
    Delete(write::Delete),
    DeleteVersion(write::DeleteVersion),
    Run(conclave_cli_run::Run),
    Undelete(write::Undelete),
    Transit(conclave_cli_transit::Transit),
    Ssh(conclave_cli_ssh::Ssh),
    Identity(conclave_cli_identity::Identity),
    Init(init::Init),
    Status(status::Status),
    Health(health::Health),
    Doctor(doctor::Doctor),
    Audit(audit::Audit),
    Report(report::Report),
    Events(events::Events),
    Cluster(cluster::Cluster),
    Backup(backup::Backup),
    Import(conclave_cli_import::Import),
    Export(conclave_cli_run::Export),
    Project(conclave_cli_run::ProjectCommand),
    Seal(seal::Seal),
    Pki(pki::Pki),
    Vault(vault::Vault),
    Mount(conclave_cli_admin::Mount),
    Namespace(conclave_cli_admin::Namespace),
    Policy(conclave_cli_admin::Policy),
    Auth(conclave_cli_admin::Auth),
    Group(conclave_cli_admin::Group),
    Token(conclave_cli_admin::Token),
    Api(conclave_cli_admin::Api),
    Grants(grants::Grants),
    Keys(keys::Keys),
    Devices(devices::Devices),
    Join(join::Join),
    Version(version::Version),
    Completions(completions::Completions),
    Manual(manual::Manual),
    Database(conclave_cli_database::Database),
    Aws(conclave_cli_database::Aws),
    Lease(conclave_cli_database::Lease),
    ExternalEffects(external_effects::ExternalEffects),
}

impl Command {
    /// Runs the command. It is not `async`, so that its futures are compiled only in this crate. `definition`
    /// builds the whole command line, for shell completions and man pages.
    pub fn run(self, format: Format, definition: fn() -> clap::Command) -> Result<(), CliError> {
        match self {
            // These build a runtime of their own, or need none.
            Self::Version(command) => command.run(format),
            Self::Completions(command) => command.run(definition()),
            Self::Manual(command) => command.run(definition()),
            other => block_on(other.run_client(format).boxed_local(), format),
        }
    }

    async fn run_client(self, format: Format) -> Result<(), CliError> {
        match self {
            Self::Login(command) => command.run(format).await,
            Self::Logout(command) => command.run(format).await,
            Self::Whoami(command) => command.run(format).await,
            Self::Context(command) => command.run(format),
            Self::Sso(command) => command.run(format).await,
            Self::Team(command) => command.run(format).await,
            Self::App(command) => command.run(format).await,
            Self::User(command) => command.run(format).await,
            Self::Share(command) => command.run(format).await,
            Self::List(command) => command.run(format).await,
            Self::Info(command) => command.run(format).await,
            Self::Get(command) => command.run(format).await,
            Self::Put(command) => command.run(format).await,
            Self::CreateVersion(command) => command.run(format).await,
            Self::Activate(command) => command.run(format).await,
            Self::Rollback(command) => command.run(format).await,
            Self::Metadata(command) => command.run(format).await,
            Self::Delete(command) => command.run(format).await,
            Self::DeleteVersion(command) => command.run(format).await,
            Self::Run(command) => command.run(format).await,
            Self::Undelete(command) => command.run(format).await,
            Self::Transit(command) => command.run(format).await,
            Self::Ssh(command) => command.run(format).await,
            Self::Identity(command) => command.run(format).await,
            Self::Database(command) => command.run(format).await,
            Self::Aws(command) => command.run(format).await,
            Self::Lease(command) => command.run(format).await,
            Self::ExternalEffects(command) => command.run(format).await,
            Self::Init(command) => command.run(format).await,
            Self::Status(command) => command.run(format).await,
            Self::Health(command) => command.run(format).await,
            Self::Audit(command) => command.action.run(format).await,
            Self::Report(command) => command.run(format).await,
            Self::Events(command) => command.run(format).await,
            Self::Cluster(command) => command.action.run(format).await,
            Self::Backup(command) => command.run(format).await,
            Self::Import(command) => command.run(format).await,
            Self::Export(command) => command.run(format).await,
            Self::Project(command) => command.run(format),
            Self::Seal(command) => command.run(format).await,
            Self::Pki(command) => command.run(format).await,
            Self::Vault(command) => command.run(format).await,
            Self::Doctor(command) => command.run(format).await,
            Self::Namespace(command) => command.run(format).await,
            Self::Policy(command) => command.run(format).await,
            Self::Auth(command) => command.run(format).await,
            Self::Group(command) => command.run(format).await,
            Self::Token(command) => command.run(format).await,
            Self::Api(command) => command.run(format).await,
            Self::Grants(command) => command.run(format).await,
            Self::Mount(command) => command.run(format).await,
            Self::Keys(command) => command.run(format).await,
            Self::Devices(command) => command.run(format).await,
            Self::Join(command) => command.run(format).await,
            Self::Version(_) | Self::Completions(_) | Self::Manual(_) => {
                unreachable!("`Command::run` handles the commands that need no client")
            }
        }
    }
}

/// Runs a command on a new runtime, and then renews the device's certificate if that is due.
pub fn block_on(command: LocalBoxFuture<'_, Result<(), CliError>>, format: Format) -> Result<(), CliError> {
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|error| CliError::Other(format!("cannot start: {error}")))?
        .block_on(join::run_and_renew(command, format))
        .map_err(connection::suggest_login)
}

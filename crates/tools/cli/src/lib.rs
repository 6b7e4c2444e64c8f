//! The full binary's CLI: every subcommand of `conclave` except `server`. It adds the commands that need the server's crates to
//! those of `conclave-cli-portable`.
//!
//! Results go to standard output, and everything else to standard error. Secret values are never taken from
//! arguments. [`exit`] lists the exit codes.
//!
//! May depend on the other `cli-` crates, and on server crates for the commands that work on files offline; never on an
//! API crate.
//!
//! The supported API is `conclave-client` plus the items already released; everything else is internal.

mod audit;
mod backup;
mod backup_file;
mod bench;
mod bootstrap;
mod cluster;
pub mod config;
mod dev;
mod init;
mod install;
mod kubernetes;
mod recover;
mod repair;
mod restore;

pub use conclave_cli_io::{CliError, exit, output};
pub use conclave_cli_portable::help;
pub use conclave_cli_run::exec_if_launcher;

use clap::Subcommand;
use conclave_cli_connection::{connection, context, join, location, login};
use conclave_cli_io::{input, new_file, progress, units};
use conclave_cli_portable::{
    Command as Portable, block_on, completions, devices, doctor, events, external_effects, grants, health,
    keys, manual, pki, read, report, seal, status, vault, version, write,
};
use conclave_cluster::apply::NEWEST_STATE_MACHINE_VERSION;
use futures::FutureExt;
use output::Format;

const _: () = assert!(status::NEWEST_STATE_MACHINE_VERSION == NEWEST_STATE_MACHINE_VERSION);

// No doc comment: clap would make it the description of the whole program.
#[derive(Subcommand, Debug)]
pub enum Command {
    Dev(dev::Dev),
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
    Init(init::Init),
    Status(status::Status),
    Health(health::Health),
    Doctor(doctor::Doctor),
    Audit(audit::Audit),
    Report(report::Report),
    Events(events::Events),
    Cluster(cluster::Cluster),
    Backup(backup::Backup),
    Restore(restore::Restore),
    Import(conclave_cli_import::Import),
    Export(conclave_cli_run::Export),
    Project(conclave_cli_run::ProjectCommand),
    Seal(seal::Seal),
    Bench(bench::Bench),
    Pki(pki::Pki),
    Vault(vault::Vault),
    Mount(conclave_cli_admin::Mount),
    Namespace(conclave_cli_admin::Namespace),
    Policy(conclave_cli_admin::Policy),
    Auth(conclave_cli_admin::Auth),
    Group(conclave_cli_admin::Group),
    Token(conclave_cli_admin::Token),
    Api(conclave_cli_admin::Api),
    Transit(conclave_cli_transit::Transit),
    Ssh(conclave_cli_ssh::Ssh),
    Identity(conclave_cli_identity::Identity),
    Grants(grants::Grants),
    Keys(keys::Keys),
    Devices(devices::Devices),
    Join(join::Join),
    Kubernetes(kubernetes::Kubernetes),
    Config(config::Config),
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
        let portable = match self {
            Self::Dev(command) => return block_on(command.run(format).boxed_local(), format),
            Self::Audit(command) => return block_on(command.run(format).boxed_local(), format),
            Self::Cluster(command) => return block_on(command.run(format).boxed_local(), format),
            Self::Backup(command) => return block_on(command.run(format).boxed_local(), format),
            Self::Kubernetes(command) => return block_on(command.run(format).boxed_local(), format),
            // These build a runtime of their own, or need none.
            Self::Restore(command) => return command.run(format),
            Self::Init(command) => return command.run(format),
            Self::Bench(command) => return command.run(format),
            Self::Config(command) => return command.run(format),
            Self::Login(command) => Portable::Login(command),
            Self::Logout(command) => Portable::Logout(command),
            Self::Whoami(command) => Portable::Whoami(command),
            Self::Context(command) => Portable::Context(command),
            Self::Sso(command) => Portable::Sso(command),
            Self::Team(command) => Portable::Team(command),
            Self::App(command) => Portable::App(command),
            Self::User(command) => Portable::User(command),
            Self::Share(command) => Portable::Share(command),
            Self::List(command) => Portable::List(command),
            Self::Info(command) => Portable::Info(command),
            Self::Get(command) => Portable::Get(command),
            Self::Put(command) => Portable::Put(command),
            Self::CreateVersion(command) => Portable::CreateVersion(command),
            Self::Activate(command) => Portable::Activate(command),
            Self::Rollback(command) => Portable::Rollback(command),
            Self::Metadata(command) => Portable::Metadata(command),
            Self::Delete(command) => Portable::Delete(command),
            Self::DeleteVersion(command) => Portable::DeleteVersion(command),
            Self::Run(command) => Portable::Run(command),
            Self::Undelete(command) => Portable::Undelete(command),
            Self::Status(command) => Portable::Status(command),
            Self::Health(command) => Portable::Health(command),
            Self::Doctor(command) => Portable::Doctor(command),
            Self::Report(command) => Portable::Report(command),
            Self::Events(command) => Portable::Events(command),
            Self::Import(command) => Portable::Import(command),
            Self::Export(command) => Portable::Export(command),
            Self::Project(command) => Portable::Project(command),
            Self::Seal(command) => Portable::Seal(command),
            Self::Pki(command) => Portable::Pki(command),
            Self::Vault(command) => Portable::Vault(command),
            Self::Mount(command) => Portable::Mount(command),
            Self::Namespace(command) => Portable::Namespace(command),
            Self::Policy(command) => Portable::Policy(command),
            Self::Auth(command) => Portable::Auth(command),
            Self::Group(command) => Portable::Group(command),
            Self::Token(command) => Portable::Token(command),
            Self::Api(command) => Portable::Api(command),
            Self::Transit(command) => Portable::Transit(command),
            Self::Ssh(command) => Portable::Ssh(command),
            Self::Identity(command) => Portable::Identity(command),
            Self::Database(command) => Portable::Database(command),
            Self::Aws(command) => Portable::Aws(command),
            Self::Lease(command) => Portable::Lease(command),
            Self::ExternalEffects(command) => Portable::ExternalEffects(command),
            Self::Grants(command) => Portable::Grants(command),
            Self::Keys(command) => Portable::Keys(command),
            Self::Devices(command) => Portable::Devices(command),
            Self::Join(command) => Portable::Join(command),
            Self::Version(command) => Portable::Version(command),
            Self::Completions(command) => Portable::Completions(command),
            Self::Manual(command) => Portable::Manual(command),
        };
        portable.run(format, definition)
    }
}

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
use conclave_cli_connection::{connection, location};
use conclave_cli_io::{input, new_file, progress, units};
use conclave_cli_portable::{Command as Portable, block_on, status, with_shared_commands};
use conclave_cluster::apply::NEWEST_STATE_MACHINE_VERSION;
use futures::FutureExt;
use output::Format;

const _: () = assert!(status::NEWEST_STATE_MACHINE_VERSION == NEWEST_STATE_MACHINE_VERSION);

// `restore` is left out, because the name of an existing file can change the meaning of its arguments.
conclave_cli_portable::declare_single_commands! {
    single_full_command;
    Init(init::Init),
    Audit(audit::Audit),
    Cluster(cluster::Cluster),
    Backup(backup::Backup),
    Dev(dev::Dev),
    Bench(bench::Bench),
    Kubernetes(kubernetes::Kubernetes),
    Config(config::Config),
}

macro_rules! declare {
    ($($(#[$($attribute:tt)*])* $variant:ident($arguments:ty): $kind:ident,)*) => {
        // No doc comment: clap would make it the description of the whole program.
        #[derive(Subcommand, Debug)]
        pub enum Command {
            $($(#[$($attribute)*])* $variant($arguments),)*
            Init(init::Init),
            Audit(audit::Audit),
            Cluster(cluster::Cluster),
            Backup(backup::Backup),
            Restore(restore::Restore),
            Dev(dev::Dev),
            Bench(bench::Bench),
            Kubernetes(kubernetes::Kubernetes),
            Config(config::Config),
        }

        impl Command {
            /// See [`Program::single_command`](conclave_cli_portable::entry::Program::single_command).
            pub fn single(name: &str) -> Option<fn(clap::Command) -> clap::Command> {
                single_full_command(name).or_else(|| Portable::single(name))
            }

            /// Runs the command. It is not `async`, so that its futures are compiled only in this crate. `definition`
            /// builds the whole command line, for shell completions and man pages.
            pub fn run(self, format: Format, definition: fn() -> clap::Command) -> Result<(), CliError> {
                match self {
                    $(Self::$variant(command) => Portable::$variant(command).run(format, definition),)*
                    Self::Dev(command) => block_on(command.run(format).boxed_local(), format),
                    Self::Audit(command) => block_on(command.run(format).boxed_local(), format),
                    Self::Cluster(command) => block_on(command.run(format).boxed_local(), format),
                    Self::Backup(command) => block_on(command.run(format).boxed_local(), format),
                    Self::Kubernetes(command) => block_on(command.run(format).boxed_local(), format),
                    // These build a runtime of their own, or need none.
                    Self::Restore(command) => command.run(format),
                    Self::Init(command) => command.run(format),
                    Self::Bench(command) => command.run(format),
                    Self::Config(command) => command.run(format),
                }
            }
        }
    };
}

with_shared_commands!(declare);

//! The one list of the commands that both binaries have, and their dispatch.

use crate::{CliError, audit, backup, cluster, connection, init, join, output::Format};
use clap::Subcommand;
use futures::{FutureExt, future::LocalBoxFuture};

/// Calls the macro `$declare` with the commands that are the same in both binaries, as `Variant(Arguments): kind,`. The
/// kinds are those of `start!`.
///
/// It is a macro because `conclave_cli::Command` cannot flatten an enum: its variants are released API.
#[macro_export]
macro_rules! with_shared_commands {
    ($declare:ident) => {
        $declare! {
            Login(conclave_cli_connection::login::Login): client,
            Logout(conclave_cli_connection::login::Logout): client,
            Whoami(conclave_cli_connection::login::Whoami): client,
            Context(conclave_cli_connection::context::ContextCommand): blocking,
            Sso(conclave_cli_tasks::Sso): client,
            Team(conclave_cli_tasks::Team): client,
            App(conclave_cli_tasks::App): client,
            User(conclave_cli_tasks::User): client,
            Share(conclave_cli_tasks::Share): client,
            List($crate::read::List): client,
            Get($crate::read::Get): client,
            Put($crate::write::Put): client,
            Secret($crate::secret::Secret): client,
            Move(conclave_cli_directory::Move): client,
            Copy(conclave_cli_directory::Copy): client,
            Diff(conclave_cli_directory::Diff): client,
            Edit(conclave_cli_directory::Edit): client,
            Delete($crate::write::Delete): client,
            History(conclave_cli_history::History): client,
            Undo(conclave_cli_tasks::Undo): client,
            Run(Box<conclave_cli_run::Run>): client,
            Transit(conclave_cli_transit::Transit): client,
            Ssh(conclave_cli_ssh::Ssh): client,
            Identity(conclave_cli_identity::Identity): client,
            Status($crate::status::Status): client,
            Health($crate::health::Health): client,
            Doctor($crate::doctor::Doctor): client,
            Report($crate::report::Report): client,
            #[command(name = "event", alias = "events")]
            Events($crate::events::Events): client,
            Import(conclave_cli_import::Import): client,
            Export(conclave_cli_run::Export): client,
            Project(conclave_cli_run::ProjectCommand): blocking,
            Seal($crate::seal::Seal): client,
            Pki($crate::pki::Pki): client,
            Tls($crate::tls::Tls): client,
            Vault($crate::vault::Vault): client,
            Mount(conclave_cli_admin::Mount): client,
            Namespace(conclave_cli_admin::Namespace): client,
            Policy(conclave_cli_admin::Policy): client,
            Auth(conclave_cli_admin::Auth): client,
            Group(conclave_cli_admin::Group): client,
            Token(conclave_cli_admin::Token): client,
            Api(conclave_cli_admin::Api): client,
            #[command(name = "grant", alias = "grants")]
            Grants($crate::grants::Grants): client,
            Key($crate::keys::Key): client,
            Device($crate::devices::Device): client,
            Join(conclave_cli_connection::join::Join): client,
            Version($crate::version::Version): offline,
            Completions($crate::completions::Completions): generator,
            Manual($crate::manual::Manual): generator,
            Database(conclave_cli_database::Database): client,
            Aws(conclave_cli_database::Aws): client,
            Lease(conclave_cli_database::Lease): client,
            ExternalEffects($crate::external_effects::ExternalEffects): client,
            // Released spellings that are not plain aliases.
            #[command(hide = true)] Info($crate::read::Info): client,
            #[command(hide = true)] CreateVersion($crate::write::CreateVersion): client,
            #[command(hide = true)] Activate($crate::write::Activate): client,
            #[command(hide = true)] Rollback($crate::write::Rollback): client,
            #[command(hide = true)] Metadata($crate::write::Metadata): client,
            #[command(hide = true)] DeleteVersion($crate::write::DeleteVersion): client,
            #[command(hide = true)] Undelete($crate::write::Undelete): client,
            #[command(hide = true)] Keys($crate::keys::Keys): client,
            #[command(hide = true)] Devices($crate::devices::Devices): client,
        }
    };
}

/// Declares a function like [`Program::single_command`](crate::entry::Program::single_command) for these variants,
/// which must be written as in the enum of all commands.
#[macro_export]
macro_rules! declare_single_commands {
    ($function:ident; $($(#[$($attribute:tt)*])* $variant:ident($arguments:ty),)*) => {
        fn $function(name: &str) -> Option<fn(clap::Command) -> clap::Command> {
            $({
                #[derive(clap::Subcommand)]
                #[allow(dead_code, reason = "the enum of all commands receives the arguments")]
                enum Single {
                    $(#[$($attribute)*])* $variant($arguments),
                }
                if <Single as clap::Subcommand>::has_subcommand(name) {
                    return Some(<Single as clap::Subcommand>::augment_subcommands);
                }
            })*
            None
        }
    };
}

/// Runs a command of one of these kinds:
/// - `client` is asynchronous.
/// - `blocking` is not, but uses the connection's settings.
/// - `offline` needs no runtime.
/// - `generator` describes the whole command line.
macro_rules! start {
    (client, $command:expr, $format:ident, $definition:ident) => {
        block_on(async move { $command.run($format).await }.boxed_local(), $format)
    };
    (blocking, $command:expr, $format:ident, $definition:ident) => {
        block_on(async move { $command.run($format) }.boxed_local(), $format)
    };
    (offline, $command:expr, $format:ident, $definition:ident) => {
        $command.run($format)
    };
    (generator, $command:expr, $format:ident, $definition:ident) => {
        $command.run($definition())
    };
}

macro_rules! declare {
    ($($(#[$($attribute:tt)*])* $variant:ident($arguments:ty): $kind:ident,)*) => {
        // No doc comment: clap would make it the description of the whole program.
        #[derive(Subcommand, Debug)]
        pub enum Command {
            $($(#[$($attribute)*])* $variant($arguments),)*
            // The full binary has larger versions of these.
            Init(init::Init),
            Audit(audit::Audit),
            Cluster(cluster::Cluster),
            Backup(backup::Backup),
        }

        declare_single_commands! {
            single_command;
            $($(#[$($attribute)*])* $variant($arguments),)*
            Init(init::Init),
            Audit(audit::Audit),
            Cluster(cluster::Cluster),
            Backup(backup::Backup),
        }

        impl Command {
            /// See [`Program::single_command`](crate::entry::Program::single_command).
            pub fn single(name: &str) -> Option<fn(clap::Command) -> clap::Command> {
                single_command(name)
            }

            /// Runs the command. It is not `async`, so that its futures are compiled only in this crate. `definition`
            /// builds the whole command line, for shell completions and man pages.
            pub fn run(self, format: Format, definition: fn() -> clap::Command) -> Result<(), CliError> {
                match self {
                    $(Self::$variant(command) => start!($kind, command, format, definition),)*
                    Self::Init(command) => start!(client, command, format, definition),
                    Self::Audit(command) => start!(client, command.action, format, definition),
                    Self::Cluster(command) => start!(client, command.action, format, definition),
                    Self::Backup(command) => start!(client, command, format, definition),
                }
            }
        }
    };
}

with_shared_commands!(declare);

/// Runs a command on a new runtime, and then renews the device's certificate if that is due.
pub fn block_on(command: LocalBoxFuture<'_, Result<(), CliError>>, format: Format) -> Result<(), CliError> {
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|error| CliError::Other(format!("cannot start: {error}")))?
        .block_on(join::run_and_renew(command, format))
        .map_err(connection::suggest_login)
}

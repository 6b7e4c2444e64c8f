//! The command line of the client for laptops: `conclave` without the commands that need the server's crates.
//!
//! May depend on `conclave-commit`, `conclave-cli-portable` and the crates below it; never on a server crate. It must compile
//! for macOS.
//!
//! The supported API is `conclave-client` plus the items already released; everything else is internal.

use clap::Parser;
use conclave_cli_io::{CliError, output::Format};
use conclave_cli_portable::{
    Command,
    entry::{self, GlobalOptions, Program},
};
use std::process::ExitCode;

/// Conclave, a replicated secrets cluster: the client, without the server and its offline tools
#[derive(Parser, Debug)]
#[command(name = "conclave", bin_name = "conclave", version, max_term_width = 100)]
struct CommandLine {
    #[command(flatten)]
    options: GlobalOptions,
    #[command(subcommand)]
    command: Command,
}

/// Parses this process's arguments and runs the command.
pub fn run_process() -> ExitCode {
    conclave_cli_connection::connection::use_proxy_by_default();
    entry::run_process::<CommandLine>()
}

impl Program for CommandLine {
    fn options(&self) -> &GlobalOptions {
        &self.options
    }

    fn starts_users_program(&self) -> bool {
        matches!(self.command, Command::Run(_))
    }

    fn single_command(name: &str) -> Option<fn(clap::Command) -> clap::Command> {
        Command::single(name)
    }

    fn run(self, format: Format) -> Result<(), CliError> {
        self.command.run(format, Self::definition)
    }
}

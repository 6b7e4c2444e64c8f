//! The command line of the full binary.

use crate::server_command::Server;
use clap::{Parser, Subcommand};
use conclave_cli::{
    CliError,
    output::{self, Format},
};
use conclave_cli_portable::entry::{self, GlobalOptions, Program};
use conclave_process::telemetry;
use std::process::ExitCode;

/// Conclave, a replicated secrets cluster: server, client and tools
#[derive(Parser, Debug)]
#[command(name = "conclave", version, max_term_width = 100)]
pub struct CommandLine {
    #[command(flatten)]
    options: GlobalOptions,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand, Debug)]
#[expect(clippy::large_enum_variant, reason = "only one value exists per process")]
enum Command {
    Server(Server),
    #[command(flatten)]
    Other(conclave_cli::Command),
}

conclave_cli_portable::declare_single_commands! {
    single_server_command;
    Server(Server),
}

impl CommandLine {
    /// Parses this process's arguments and runs the command.
    pub fn run_process() -> ExitCode {
        output::set_stderr_writer(telemetry::print_stderr);
        let code = entry::run_process::<Self>();
        telemetry::flush_before_exit();
        code
    }
}

impl Program for CommandLine {
    fn options(&self) -> &GlobalOptions {
        &self.options
    }

    fn starts_users_program(&self) -> bool {
        matches!(self.command, Command::Other(conclave_cli::Command::Run(_)))
    }

    fn single_command(name: &str) -> Option<fn(clap::Command) -> clap::Command> {
        single_server_command(name).or_else(|| conclave_cli::Command::single(name))
    }

    fn run(self, format: Format) -> Result<(), CliError> {
        let result = match self.command {
            Command::Server(command) => command.run(),
            Command::Other(command) => command.run(format, Self::definition),
        };
        // A full log queue would drop the error message that follows.
        result.inspect_err(|_| telemetry::flush_before_exit())
    }
}

#[cfg(test)]
mod grammar_tests;

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory;
    use std::{collections::BTreeSet, ffi::OsString};

    /// clap checks this only with debug assertions, which no profile enables.
    #[test]
    fn no_two_arguments_or_subcommands_of_a_command_share_a_name() {
        let mut open = vec![CommandLine::command()];
        while let Some(command) = open.pop() {
            let mut seen = BTreeSet::new();
            for argument in command.get_arguments() {
                let names = [Some(argument.get_id().as_str()), argument.get_long()];
                let names: BTreeSet<&str> = names
                    .into_iter()
                    .flatten()
                    .chain(argument.get_all_aliases().unwrap_or_default())
                    .collect();
                for name in names {
                    assert!(seen.insert(name.to_owned()), "{}: {name}", command.get_name());
                }
            }
            let mut seen = BTreeSet::new();
            for child in command.get_subcommands() {
                for name in child.get_all_aliases().chain([child.get_name()]) {
                    assert!(seen.insert(name), "{}: {name}", command.get_name());
                }
            }
            open.extend(command.get_subcommands().cloned());
        }
    }

    #[test]
    fn a_command_is_defined_the_same_without_the_others() {
        let describe = |command: &clap::Command| format!("{:?}", command.clone().display_order(0));
        for command in CommandLine::command().get_subcommands() {
            let name = command.get_name();
            let Some(add_command) = CommandLine::single_command(name) else {
                assert_eq!(name, "restore");
                continue;
            };
            let program = add_command(clap::Command::new("conclave"));
            let single: Vec<String> = program.get_subcommands().map(describe).collect();
            assert!(single == [describe(command)], "{name} differs");
        }
    }

    #[test]
    fn every_help_has_the_exit_codes() {
        let mut open = vec![CommandLine::definition()];
        while let Some(mut command) = open.pop() {
            let help = command.render_long_help().to_string();
            assert!(help.contains("4 denied"), "{help}");
            let own = command.get_subcommands();
            open.extend(own.filter(|command| command.get_name() != "help").cloned());
        }
    }

    #[test]
    fn every_command_has_examples_that_parse() {
        let mut open = vec![CommandLine::definition()];
        while let Some(command) = open.pop() {
            let footer = command.get_after_help().expect("a footer").to_string();
            let lines = footer.lines().filter(|line| !line.trim_start().starts_with('#'));
            let examples: Vec<&str> = lines.filter(|line| line.contains("conclave ")).collect();
            assert!(!examples.is_empty(), "{} has no example", command.get_name());
            for example in examples {
                let mut words = shlex::split(example).expect("balanced quotes");
                if words[0] == "eval" {
                    words = shlex::split(words[1].trim_matches(['$', '(', ')'])).expect("balanced quotes");
                }
                if let Some(position) = words.iter().position(|word| word == "|") {
                    words.drain(..=position);
                }
                let words: Vec<OsString> = words
                    .iter()
                    .take_while(|word| !matches!(word.as_str(), ">" | ">>"))
                    .map(OsString::from)
                    .collect();
                if let Err(error) = CommandLine::read(&words) {
                    assert!(!error.use_stderr(), "{example}: {error}");
                }
            }
            open.extend(
                command
                    .get_subcommands()
                    .filter(|child| !child.is_hide_set())
                    .cloned(),
            );
        }
    }

    #[test]
    fn released_spellings_mean_the_same() {
        let parsed = |line: &str| {
            let line = CommandLine::try_parse_from(format!("conclave {line}").split(' '));
            format!("{:?}", line.expect("a valid command"))
        };
        for (released, current) in [
            ("status --timeout-s 90", "status --timeout 1m30s"),
            ("cluster add n --wait-s 120", "cluster add n --max-wait 2m"),
            ("cluster verify --wait-s 120", "cluster verify --max-wait 2m"),
            (
                "audit limit --bytes 1048576 --keep-days 14",
                "audit limit --max-size 1MiB --max-age 2w",
            ),
            (
                "bench get --duration-s 60 --warm-up-s 0 --value-bytes 1024",
                "bench get --duration 1m --warm-up 0s --value-size 1KiB",
            ),
            ("pki init --days 7", "pki init --valid-for 1w"),
            (
                "pki node n --host h --days 7",
                "pki node n --host h --valid-for 7d",
            ),
            (
                "pki client cn:a --file a --days 7",
                "pki client cn:a -o a --valid-for 7d",
            ),
            ("keys create --out key", "keys create --output key"),
            ("join --server a --timeout-s 5", "join --addresses a --timeout 5s"),
            (
                "import vault --address a --at-once 4",
                "import vault --from a --concurrency 4",
            ),
        ] {
            assert_eq!(parsed(released), parsed(current));
        }
    }

    #[test]
    fn every_documented_command_exists() {
        let command = CommandLine::command();
        for name in [
            "server",
            "dev",
            "list",
            "info",
            "get",
            "put",
            "create-version",
            "activate",
            "delete",
            "delete-version",
            "status",
            "health",
            "audit",
            "events",
            "cluster",
            "backup",
            "restore",
            "import",
            "seal",
            "pki",
            "vault",
            "mount",
            "keys",
            "join",
            "config",
            "version",
            "completions",
            "manual",
        ] {
            assert!(command.find_subcommand(name).is_some(), "{name} is missing");
        }
    }

    #[test]
    fn no_command_takes_a_value_as_an_argument() {
        // `put` rejects one after parsing, to give advice. `cli_conventions` tests that.
        assert!(CommandLine::try_parse_from(["conclave", "create-version", "name", "1", "value"]).is_err());
    }
}

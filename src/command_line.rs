//! The command line of the `conclave` program: parsing, dispatch and error reporting.

use crate::server_command::Server;
use clap::{CommandFactory, FromArgMatches, Parser, Subcommand, error::ErrorKind};
use conclave_cli::{CliError, output::Format};
use conclave_process::{hardening, telemetry};
use std::{ffi::OsString, process::ExitCode};

/// Conclave, a replicated secrets cluster: server, client and tools
#[derive(Parser, Debug)]
#[command(name = "conclave", version, max_term_width = 100)]
pub struct CommandLine {
    /// Print JSON, one value per line. Errors go to standard error as {"error":{"code","message"}}
    #[arg(long, global = true)]
    json: bool,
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

const EXIT_CODES: &str = "Exit codes: 0 done, 1 failed, 2 usage, 3 not found, 4 denied, 5 invalid, \
                          6 unavailable (or still sealed) or outcome unknown.";

impl CommandLine {
    /// Parses this process's arguments and runs the command.
    pub fn run_process() -> ExitCode {
        let arguments: Vec<OsString> = std::env::args_os().collect();
        conclave_cli::exec_if_launcher(&arguments);
        match Self::read(&arguments) {
            Ok(line) => line.run(),
            Err(refused) if wants_json(&arguments) && is_usage_error(&refused) => {
                report(&CliError::Usage(one_line_message(&refused)), Format::Json)
            }
            // clap prints help and version to standard output, and errors to standard error.
            Err(answered) => answered.exit(),
        }
    }

    fn read(arguments: &[OsString]) -> Result<Self, clap::Error> {
        let matches = with_exit_codes(Self::command()).try_get_matches_from(arguments)?;
        Self::from_arg_matches(&matches)
    }

    fn run(self) -> ExitCode {
        let format = if self.json { Format::Json } else { Format::Text };
        if matches!(self.command, Command::Other(conclave_cli::Command::Run(_))) {
            // The program would inherit a hard core dump limit of 0, and could never raise it.
            let _ = hardening::make_non_dumpable();
        } else {
            // A node repeats this and logs any failure.
            let _ = hardening::protect_memory();
        }
        let result = match self.command {
            Command::Server(command) => command.run(),
            Command::Other(command) => command.run(format, || with_exit_codes(Self::command())),
        };
        let code = match result {
            Ok(()) => ExitCode::SUCCESS,
            Err(failure) => {
                // Flush first, because a full log queue would drop the error message.
                telemetry::flush_before_exit();
                report(&failure, format)
            }
        };
        telemetry::flush_before_exit();
        code
    }
}

/// Prints the error to standard error, and returns its exit code.
fn report(failure: &CliError, format: Format) -> ExitCode {
    match format {
        Format::Text => format.print_stderr(&format!("conclave: {failure}")),
        Format::Json => {
            let error = serde_json::json!({"code": failure.code(), "message": failure.to_string()});
            format.print_stderr(&serde_json::json!({"error": error}).to_string());
        }
    }
    failure.exit_code()
}

/// Adds the exit codes to the help of a command and all its subcommands.
fn with_exit_codes(command: clap::Command) -> clap::Command {
    command.after_help(EXIT_CODES).mut_subcommands(with_exit_codes)
}

/// Looks for `--json` without clap, because it is needed when clap rejects the arguments.
fn wants_json(arguments: &[OsString]) -> bool {
    let mut options = arguments.iter().skip(1).take_while(|argument| *argument != "--");
    options.any(|argument| argument == "--json")
}

fn is_usage_error(error: &clap::Error) -> bool {
    !matches!(error.kind(), ErrorKind::DisplayHelp | ErrorKind::DisplayVersion)
}

/// clap's error message on one line, without the usage text.
fn one_line_message(error: &clap::Error) -> String {
    let without_command = [
        ErrorKind::MissingSubcommand,
        ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand,
    ];
    if without_command.contains(&error.kind()) {
        return "a command is missing".to_owned();
    }
    let text = error.to_string();
    let lines: Vec<&str> = text
        .lines()
        .map(str::trim)
        .take_while(|line| !line.starts_with("Usage:") && !line.starts_with("For more information"))
        .filter(|line| !line.is_empty())
        .collect();
    lines.join(" ").trim_start_matches("error: ").to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    /// clap checks this only with debug assertions, which no profile enables.
    #[test]
    fn no_two_arguments_of_a_command_share_a_name() {
        let mut open = vec![CommandLine::command()];
        while let Some(command) = open.pop() {
            let mut seen = BTreeSet::new();
            for argument in command.get_arguments() {
                let names = [Some(argument.get_id().as_str()), argument.get_long()];
                let names: BTreeSet<&str> = names.into_iter().flatten().collect();
                for name in names {
                    assert!(seen.insert(name.to_owned()), "{}: {name}", command.get_name());
                }
            }
            open.extend(command.get_subcommands().cloned());
        }
    }

    #[test]
    fn every_help_has_the_exit_codes() {
        let mut open = vec![with_exit_codes(CommandLine::command())];
        while let Some(mut command) = open.pop() {
            let help = command.render_long_help().to_string();
            assert!(help.contains("4 denied"), "{help}");
            let own = command.get_subcommands();
            open.extend(own.filter(|command| command.get_name() != "help").cloned());
        }
    }

    #[test]
    fn usage_errors_fit_in_one_sentence() {
        let arguments = |words: &[&str]| words.iter().map(OsString::from).collect::<Vec<_>>();
        for (words, part) in [
            (&["conclave", "--json", "get"][..], "<NAME>"),
            (&["conclave", "--json", "status", "--nothing"], "--nothing"),
            (&["conclave", "--json"], "a command is missing"),
            (&["conclave", "seal", "--json"], "a command is missing"),
        ] {
            let line = arguments(words);
            let error = CommandLine::read(&line).expect_err("it is wrong");
            assert!(wants_json(&line) && is_usage_error(&error));
            let said = one_line_message(&error);
            assert!(said.contains(part) && !said.contains("Usage"), "{said}");
        }
        assert!(!wants_json(&arguments(&["conclave", "get", "--", "--json"])));
        let help = CommandLine::read(&arguments(&["conclave", "--json", "get", "--help"]));
        assert!(!is_usage_error(&help.expect_err("help")));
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
        let name = ["conclave", "put", "name", "value"];
        assert!(CommandLine::try_parse_from(name).is_err());
        assert!(CommandLine::try_parse_from(["conclave", "create-version", "name", "1", "value"]).is_err());
    }
}

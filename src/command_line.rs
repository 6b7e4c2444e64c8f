//! The command line of the `conclave` program: parsing, dispatch and error reporting.

use crate::server_command::Server;
use clap::{CommandFactory, FromArgMatches, Parser, Subcommand, error::ErrorKind};
use conclave_cli::{
    CliError, help,
    output::{self, Format},
};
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

impl CommandLine {
    /// Parses this process's arguments and runs the command.
    pub fn run_process() -> ExitCode {
        let arguments: Vec<OsString> = std::env::args_os().collect();
        conclave_cli::exec_if_launcher(&arguments);
        match Self::read(&arguments) {
            Ok(line) => line.run(),
            Err(error) if wants_json(&arguments) && is_usage_error(&error) => {
                report(&CliError::Usage(one_line_message(&error)), Format::Json)
            }
            // clap prints help and version to standard output, and errors to standard error.
            Err(error) => error.exit(),
        }
    }

    fn read(arguments: &[OsString]) -> Result<Self, clap::Error> {
        let matches = help::extend(Self::command()).try_get_matches_from(arguments)?;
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
            Command::Other(command) => command.run(format, || help::extend(Self::command())),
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
        Format::Text => output::print_error(failure),
        Format::Json => {
            let error = serde_json::json!({"code": failure.code(), "message": failure.to_string()});
            format.print_stderr(&serde_json::json!({"error": error}).to_string());
        }
    }
    failure.exit_code()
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
        let mut open = vec![help::extend(CommandLine::command())];
        while let Some(mut command) = open.pop() {
            let help = command.render_long_help().to_string();
            assert!(help.contains("4 denied"), "{help}");
            let own = command.get_subcommands();
            open.extend(own.filter(|command| command.get_name() != "help").cloned());
        }
    }

    #[test]
    fn every_command_has_examples_that_parse() {
        let mut open = vec![help::extend(CommandLine::command())];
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
                let words: Vec<OsString> = words
                    .iter()
                    .take_while(|word| *word != ">")
                    .map(OsString::from)
                    .collect();
                if let Err(error) = CommandLine::read(&words) {
                    assert!(!is_usage_error(&error), "{example}: {error}");
                }
            }
            open.extend(command.get_subcommands().cloned());
        }
    }

    #[test]
    fn options_follow_one_grammar() {
        let mut open = vec![CommandLine::command()];
        while let Some(command) = open.pop() {
            for option in command.get_arguments() {
                let Some(name) = option.get_long() else { continue };
                let place = format!("{} --{name}", command.get_name());
                let has_unit = ["-s", "-ms", "days", "bytes"]
                    .iter()
                    .any(|unit| name.ends_with(unit));
                assert!(!has_unit, "{place}: the unit belongs in the value");
                assert!(!["out", "server", "address"].contains(&name), "{place}");
                assert_eq!(name == "output", option.get_short() == Some('o'), "{place}");
                assert_eq!(name == "yes", option.get_short() == Some('y'), "{place}");
            }
            open.extend(command.get_subcommands().cloned());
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
            let message = one_line_message(&error);
            assert!(message.contains(part) && !message.contains("Usage"), "{message}");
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

//! What both binaries do around a command: parsing, protection of memory, error messages and the exit code.

use crate::{
    CliError,
    connection::label_changes,
    full_only::missing_command,
    help,
    login::{add_login_options, use_login_options},
    output::{self, Format},
    synonyms,
    words::PreparedLine,
};
use clap::{
    ArgMatches, Args, Command, FromArgMatches, Parser,
    error::{ContextKind, ErrorKind},
};
use std::{ffi::OsString, iter, process::ExitCode};

/// A binary's command line.
pub trait Program: Parser {
    fn options(&self) -> &GlobalOptions;

    /// Whether the command is `conclave run`.
    fn starts_users_program(&self) -> bool;

    fn run(self, format: Format) -> Result<(), CliError>;

    /// A function that adds only the top-level command of this name to a command line. Defining all commands takes longer than
    /// running most of them.
    fn single_command(_name: &str) -> Option<fn(Command) -> Command> {
        None
    }

    /// The command line with its complete help.
    fn definition() -> Command {
        help::extend(Self::command())
    }

    /// Matches the arguments. The help is built only if they run no command.
    fn read(arguments: &[OsString]) -> Result<ArgMatches, clap::Error> {
        if let Some(matches) = read_single_command::<Self>(arguments) {
            return Ok(matches);
        }
        let program = Self::command();
        let line = PreparedLine::new(&program, arguments);
        if let Some(words) = line.with_backup_path(arguments)
            && let Ok(matches) = program.clone().try_get_matches_from(words)
        {
            return Ok(matches);
        }
        program
            .try_get_matches_from(&line.words)
            .map_err(|error| explain(error, &line, Self::definition()))
    }
}

/// Matches a valid line that starts with a command's name. Other lines, the help and errors need all commands.
fn read_single_command<P: Program>(arguments: &[OsString]) -> Option<ArgMatches> {
    let name = arguments.iter().skip(1).find(|word| *word != "--json")?;
    let add_command = P::single_command(name.to_str()?)?;
    let program = add_command(GlobalOptions::augment_args(Command::new("conclave")));
    let line = PreparedLine::new(&program, arguments);
    program.try_get_matches_from(&line.words).ok()
}

// No doc comment: clap would make it the description of the whole program.
#[derive(Args, Debug)]
pub struct GlobalOptions {
    /// Print JSON, one value per line. Errors go to standard error as {"error":{"code","message"}}
    #[arg(long, global = true)]
    json: bool,
    #[command(flatten)]
    _login: LoginOptions,
}

/// Adds the options of a machine login before the command. `use_login_options` reads them from the matches.
#[derive(Debug)]
struct LoginOptions;

impl Args for LoginOptions {
    fn augment_args(program: Command) -> Command {
        add_login_options(program)
    }

    fn augment_args_for_update(program: Command) -> Command {
        add_login_options(program)
    }
}

impl FromArgMatches for LoginOptions {
    fn from_arg_matches(_: &ArgMatches) -> Result<Self, clap::Error> {
        Ok(Self)
    }

    fn update_from_arg_matches(&mut self, _: &ArgMatches) -> Result<(), clap::Error> {
        Ok(())
    }
}

/// Parses this process's arguments and runs the command.
pub fn run_process<P: Program>() -> ExitCode {
    let arguments: Vec<OsString> = std::env::args_os().collect();
    conclave_cli_run::exec_if_launcher(&arguments);
    let parsed = P::read(&arguments).and_then(|matches| Ok((P::from_arg_matches(&matches)?, matches)));
    let (line, matches) = match parsed {
        Ok(parsed) => parsed,
        Err(error) => return reject(&error, &arguments, P::command),
    };
    if line.starts_users_program() {
        // The program would inherit a hard core dump limit of 0, and could never raise it.
        let _ = conclave_platform::make_non_dumpable();
    } else {
        // A node repeats this and logs any failure.
        let _ = conclave_platform::protect_memory();
    }
    label_changes(&command_name(&matches));
    let format = format_for(line.options().json);
    match use_login_options(&matches).and_then(|()| line.run(format)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => report(&failure, format),
    }
}

/// The names of the subcommands, such as `import env`. Arguments are left out, because they can be secret.
fn command_name(matches: &ArgMatches) -> String {
    let commands = iter::successors(matches.subcommand(), |(_, matches)| matches.subcommand());
    commands.map(|(name, _)| name).collect::<Vec<_>>().join(" ")
}

/// Turns clap's response to a line into the help that was requested, or into an error with suggestions.
fn explain(mut error: clap::Error, line: &PreparedLine, definition: Command) -> clap::Error {
    let words: Vec<&OsString> = line
        .words
        .iter()
        .skip(1)
        .filter(|word| *word != "--json")
        .collect();
    if matches!(words[..], [first, second] if first == "help" && (second == "--all" || second == "-a")) {
        let response = help::with_all_commands(definition).try_get_matches_from(["conclave", "--help"]);
        return response.err().unwrap_or(error);
    }
    let help_option = words.into_iter().find(|word| *word == "-h" || *word == "--help");
    let definition = match error.kind() {
        ErrorKind::DisplayHelp if help_option.is_none_or(|word| word == "--help") => definition,
        ErrorKind::DisplayHelp | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => {
            help::shorten(definition, &line.path)
        }
        kind => {
            let parent = line.path.iter().try_fold(&definition, Command::find_subcommand);
            match (kind, parent) {
                (ErrorKind::InvalidSubcommand, Some(parent)) => synonyms::suggest(&mut error, parent),
                // clap would list the hidden spellings too.
                (ErrorKind::MissingSubcommand, _) => drop(error.remove(ContextKind::ValidSubcommand)),
                _ => {}
            }
            return error;
        }
    };
    definition
        .try_get_matches_from(&line.words)
        .err()
        .unwrap_or(error)
}

/// Ends a command line that clap did not accept, which includes requests for the help and the version.
fn reject(error: &clap::Error, arguments: &[OsString], definition: fn() -> Command) -> ExitCode {
    let format = format_for(wants_json(arguments));
    if is_usage_error(error) {
        let program = definition();
        let line = PreparedLine::new(&program, arguments);
        let words = line.words.iter().skip(1).map_while(|argument| argument.to_str());
        let words: Vec<&str> = words.filter(|word| !["--json", "help"].contains(word)).collect();
        if let Some(command) = missing_command(&program, &words) {
            let message = format!(
                "`conclave {command}` needs the full build of Conclave; this is the client, which lacks the server's code"
            );
            return report(&CliError::Usage(message), format);
        }
        if format == Format::Json {
            return report(&CliError::Usage(one_line_message(error)), format);
        }
    }
    // clap prints help and version to standard output, and errors to standard error.
    error.exit()
}

fn format_for(is_json: bool) -> Format {
    if is_json { Format::Json } else { Format::Text }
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

    #[derive(Parser, Debug)]
    struct CommandLine {
        #[command(flatten)]
        options: GlobalOptions,
        #[command(subcommand)]
        command: crate::Command,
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
            let error = CommandLine::try_parse_from(&line).expect_err("it is wrong");
            assert!(wants_json(&line) && is_usage_error(&error));
            let message = one_line_message(&error);
            assert!(message.contains(part) && !message.contains("Usage"), "{message}");
        }
        assert!(!wants_json(&arguments(&["conclave", "get", "--", "--json"])));
        let help = CommandLine::try_parse_from(arguments(&["conclave", "--json", "get", "--help"]));
        assert!(!is_usage_error(&help.expect_err("help")));
    }
}

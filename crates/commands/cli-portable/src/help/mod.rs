//! The parts of `--help` that clap cannot derive: command groups, examples and exit codes.
//!
//! A new command needs an entry in `GROUPS` and a line in `examples.txt`. Tests of the whole command line check that
//! it has both, and that every example parses.

mod brief;

pub use brief::SCREEN_LINES;
pub(crate) use brief::shorten;

use crate::{full_only::missing_command, synonyms::visible_subcommands};
use clap::{Command, builder::styling::Styles};

/// A heading, and the names of its top-level commands, separated by spaces.
type Group = (&'static str, &'static str);

/// The commands of `conclave --help`.
const DAILY_GROUPS: &[Group] = &[
    (
        "Every day",
        "login list get put edit run secret import history undo",
    ),
    ("Access", "team app user policy token"),
    ("Keys, certificates and databases", "transit pki ssh database"),
    ("Operations", "status doctor audit init dev"),
];

/// The commands of `conclave help --all`.
const GROUPS: &[Group] = &[
    ("Secrets", "list get put secret share"),
    ("Directories", "edit move copy diff delete"),
    ("Changes", "history undo"),
    ("Applications", "run project export import event"),
    ("Authentication", "login logout whoami context join"),
    ("People and applications", "sso team app user"),
    ("Encryption and signing", "transit pki ssh identity"),
    ("Dynamic credentials", "database aws lease external-effects"),
    (
        "Access control",
        "mount namespace policy auth group token api grant key device vault",
    ),
    ("Audit", "audit report"),
    (
        "Operations",
        "status health doctor cluster seal tls backup restore bench",
    ),
    ("Running nodes", "init dev server config kubernetes"),
    ("About the CLI", "version completions manual"),
];

/// Pairs of lines: a comment, and a shell command that calls `conclave`. A command's help shows the examples that call
/// it, and the first example of each of its subcommands.
const EXAMPLES: &str = include_str!("examples.txt");

const OVERVIEW_EXAMPLES: &str = "  conclave login secrets.example.org
  conclave import env .env --prefix app/dev/
  conclave run --prefix app/dev/ -- npm start
  conclave --context prod secret show app/db
  conclave help put";

const EXIT_CODES: &str = "Exit codes: 0 done, 1 failed, 2 usage, 3 not found, 4 denied, 5 invalid, \
                          6 unavailable (or still sealed) or outcome unknown.";

/// The width of the command list. clap does not wrap the text of a template.
const OVERVIEW_COLUMNS: usize = 80;

#[derive(Clone, Copy)]
struct Example {
    comment: &'static str,
    line: &'static str,
    /// The words after the name of the command whose help is being built.
    arguments: &'static str,
}

impl Example {
    /// This example as one of the subcommand `name`, if it calls that.
    fn of_subcommand(self, name: &str) -> Option<Self> {
        let rest = self.arguments.strip_prefix(name)?;
        let arguments = rest.trim_start();
        (rest.is_empty() || rest.starts_with([' ', ')'])).then_some(Self { arguments, ..self })
    }
}

/// Adds the groups, examples and exit codes to the program's help.
pub fn extend(program: Command) -> Command {
    let (template, mut examples) = (with_options(&daily_template(&program)), examples());
    examples.retain(|example| {
        let words: Vec<&str> = example.arguments.split(' ').collect();
        missing_command(&program, &words).is_none()
    });
    program
        .help_template(template)
        .after_help(footer(OVERVIEW_EXAMPLES))
        .mut_subcommands(|command| with_examples(command, &examples))
}

/// Makes the top-level help list every command.
pub(crate) fn with_all_commands(program: Command) -> Command {
    let template = with_options(&overview_template(&program, GROUPS));
    program.help_template(template)
}

fn examples() -> Vec<Example> {
    let lines: Vec<&str> = EXAMPLES.lines().filter(|line| !line.is_empty()).collect();
    let example = |pair: &[&'static str]| Example {
        comment: pair[0],
        line: pair[1],
        arguments: pair[1].split_once("conclave ").map_or("", |(_, rest)| rest),
    };
    lines.chunks_exact(2).map(example).collect()
}

fn with_examples(command: Command, parent_examples: &[Example]) -> Command {
    let narrow_to_command = |example: &Example| example.of_subcommand(command.get_name());
    let examples: Vec<Example> = parent_examples.iter().filter_map(narrow_to_command).collect();
    let (mut blocks, mut covered_subcommands) = (Vec::new(), Vec::new());
    for example in &examples {
        let mut names = visible_subcommands(&command).map(Command::get_name);
        match names.find(|name| example.of_subcommand(name).is_some()) {
            Some(name) if covered_subcommands.contains(&name) => continue,
            name => covered_subcommands.extend(name),
        }
        blocks.push(format!("  {}\n  {}", example.comment, example.line));
    }
    command
        .after_help(footer(&blocks.join("\n")))
        .mut_subcommands(|subcommand| with_examples(subcommand, &examples))
}

fn footer(examples: &str) -> String {
    if examples.is_empty() {
        return EXIT_CODES.to_owned();
    }
    format!("{}\n{examples}\n\n{EXIT_CODES}", heading("Examples"))
}

/// A heading in clap's style. clap removes the escape sequences if the output has no color.
fn heading(title: &str) -> String {
    let style = *Styles::default().get_header();
    format!("{style}{title}:{style:#}")
}

fn daily_template(program: &Command) -> String {
    let overview = overview_template(program, DAILY_GROUPS);
    format!("{overview}\n`conclave help --all` lists every command.\n")
}

fn with_options(template: &str) -> String {
    format!("{template}\n{}\n{{options}}{{after-help}}", heading("Options"))
}

/// The start of the top-level help, with the commands in groups.
fn overview_template(program: &Command, groups: &[Group]) -> String {
    let literal = *Styles::default().get_literal();
    let lengths = groups
        .iter()
        .flat_map(|(_, names)| names.split(' '))
        .map(str::len);
    let width = lengths.max().unwrap_or(0);
    let mut template = "{about-with-newline}\n{usage-heading} {usage}\n".to_owned();
    for (title, names) in groups {
        let commands = names.split(' ').filter_map(|name| program.find_subcommand(name));
        for (position, command) in commands.enumerate() {
            if position == 0 {
                template += &format!("\n{}\n", heading(title));
            }
            let description = command.get_about().map(ToString::to_string).unwrap_or_default();
            let (name, description) = (command.get_name(), wrap(&description, width + 4));
            template += &format!("  {literal}{name:width$}{literal:#}  {description}\n");
        }
    }
    template
}

/// Wraps text that starts at the column `indent`.
fn wrap(text: &str, indent: usize) -> String {
    let mut lines: Vec<String> = Vec::new();
    for word in text.split_whitespace() {
        match lines.last_mut() {
            Some(line) if indent + line.len() + word.len() < OVERVIEW_COLUMNS => {
                line.push(' ');
                line.push_str(word);
            }
            _ => lines.push(word.to_owned()),
        }
    }
    lines.join(&format!("\n{}", " ".repeat(indent)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Subcommand;

    fn program() -> Command {
        let program = crate::Command::augment_subcommands(Command::new("conclave"));
        extend(program.subcommands(crate::full_only::top_level_names().map(Command::new)))
    }

    #[test]
    fn every_command_is_in_exactly_one_group() {
        let program = program();
        let mut commands: Vec<&str> = visible_subcommands(&program).map(Command::get_name).collect();
        let mut grouped: Vec<&str> = GROUPS.iter().flat_map(|(_, names)| names.split(' ')).collect();
        commands.sort_unstable();
        grouped.sort_unstable();
        assert_eq!(commands, grouped);
        let mut daily = DAILY_GROUPS.iter().flat_map(|(_, names)| names.split(' '));
        assert!(daily.all(|name| commands.contains(&name)));
    }

    #[test]
    fn every_example_has_a_comment_and_fits_on_a_line() {
        let (program, examples) = (program(), examples());
        let lines = EXAMPLES.lines().filter(|line| !line.is_empty());
        assert_eq!(lines.count(), examples.len() * 2);
        for example in examples {
            let (comment, line) = (example.comment, example.line);
            assert!(comment.starts_with("# "), "{comment}");
            assert!(comment.len().max(line.len()) <= 96, "clap would wrap {line}");
            let mut names = visible_subcommands(&program).map(Command::get_name);
            assert!(names.any(|name| example.of_subcommand(name).is_some()), "{line}");
        }
    }

    #[test]
    fn a_command_shows_its_own_examples_and_one_for_each_subcommand() {
        let program = program();
        let footer = |name: &str| {
            let command = program.find_subcommand(name).expect("a command");
            command.get_after_help().expect("a footer").to_string()
        };
        assert_eq!(
            footer("secret")
                .matches("conclave secret destroy-version")
                .count(),
            1
        );
        assert_eq!(footer("audit").matches("conclave audit list").count(), 1);
        assert!(footer("dev").contains("conclave dev env") && footer("dev").contains("conclave dev\n"));
    }
}

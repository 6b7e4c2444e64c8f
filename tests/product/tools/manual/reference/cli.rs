//! Generates the CLI reference from `--help`: the index `cli.md`, and a page for each noun in `docs/reference/cli`.

use super::{UPDATE_VARIABLE, check_file, check_page, files_below};
use conclave_testkit::{BINARY, repository};
use std::{collections::BTreeMap, fs, process::Command};

const DIRECTORY: &str = "docs/reference/cli";
const SHARED_LINK: &str = "../cli.md#shared-options";
/// The command whose options are exactly those that the index describes.
const COMMAND_WITH_SHARED_OPTIONS: &str = "conclave group delete";
/// Small commands, and the page that they join. Every other top-level command has a page with its name.
const COMBINED_PAGES: [(&str, &[&str]); 7] = [
    ("secret", &["list", "get", "put"]),
    ("directories", &["edit", "move", "copy", "diff", "delete"]),
    ("run", &["project", "export"]),
    ("login", &["logout", "whoami"]),
    ("status", &["health", "doctor"]),
    ("server", &["config", "kubernetes"]),
    ("version", &["completions", "manual"]),
];

#[test]
fn cli_reference_is_current() {
    let root = Help::of("conclave --all");
    let shared = Help::of(COMMAND_WITH_SHARED_OPTIONS).options;
    let mut pages: BTreeMap<&str, Vec<Help>> = BTreeMap::new();
    for name in root.subcommands.iter().map(Entry::term) {
        let commands = pages.entry(page_of(name)).or_default();
        collect_commands(&format!("conclave {name}"), commands);
    }
    let mut paths = Vec::new();
    for (name, commands) in &pages {
        let page = page(commands, &shared);
        for help in commands {
            assert_no_option_is_lost(help, &page, &shared);
        }
        let path = repository().join(format!("{DIRECTORY}/{name}.md"));
        check_file(&path, &page);
        paths.push(path);
    }
    for path in files_below(DIRECTORY, ".md") {
        if !paths.contains(&path) {
            assert!(
                std::env::var_os(UPDATE_VARIABLE).is_some(),
                "{} is no command's page; run this test with {UPDATE_VARIABLE}=1",
                path.display()
            );
            fs::remove_file(path).expect("the page can be removed");
        }
    }
    let leading = root.options.iter().filter(|option| !option.is_among(&shared));
    let parts = [
        ("commands", command_list(&root)),
        (
            "shared options",
            format!("```text\n{}```\n", option_list(&shared)),
        ),
        (
            "leading options",
            format!("```text\n{}```\n", option_list(leading)),
        ),
    ];
    check_page("cli.md", &parts.map(|(name, text)| (name.to_owned(), text)));
}

/// Checks that a command's section has each option of its raw help, and that the page or the index describes it.
fn assert_no_option_is_lost(help: &Help, page: &str, shared: &[Entry]) {
    let heading = format!("{}\n", help.command);
    let section = page.split("\n## ").find(|section| section.starts_with(&heading));
    let section = section.expect("each command has a section");
    let is_connection = |name: &str| {
        shared
            .iter()
            .any(|option| option.section == "Connection:" && option.name() == name)
    };
    let (_, lists) = help.output.split_once("\nUsage: ").expect("a usage line");
    for line in lists
        .lines()
        .filter(|line| line.starts_with("  -") || line.starts_with("      --"))
    {
        let name = long_name(line);
        let is_listed = matches!(name, "--json" | "--help")
            || section
                .lines()
                .any(|line| line.starts_with('-') && long_name(line) == name)
            || section.contains(&format!("[`{name}`]"))
            || (section.contains("[connection]") && is_connection(name));
        assert!(is_listed, "the reference lacks {} {name}", help.command);
    }
    let page = single_spaced(page);
    for option in &help.options {
        let is_described = option.is_among(shared) || page.contains(&single_spaced(&option.text));
        assert!(
            is_described,
            "the reference does not describe {} {}",
            help.command,
            option.name()
        );
    }
}

fn page_of(name: &str) -> &str {
    let combined = COMBINED_PAGES.iter().find(|(_, names)| names.contains(&name));
    combined.map_or(name, |(page, _)| *page)
}

fn collect_commands(command: &str, commands: &mut Vec<Help>) {
    let help = Help::of(command);
    let subcommands = help.subcommands.clone();
    commands.push(help);
    for subcommand in subcommands {
        collect_commands(&format!("{command} {}", subcommand.term()), commands);
    }
}

/// Links to the top-level commands, in the groups of the overview.
fn command_list(root: &Help) -> String {
    let mut list = String::new();
    for group in root
        .subcommands
        .chunk_by(|left, right| left.section == right.section)
    {
        let names = group.iter().map(Entry::term);
        let links: Vec<String> = names
            .map(|name| format!("[`{name}`](cli/{}.md#conclave-{name})", page_of(name)))
            .collect();
        list += &format!("- {} {}\n", group[0].section, links.join(", "));
    }
    list
}

fn page(commands: &[Help], shared: &[Entry]) -> String {
    let names = commands
        .iter()
        .filter_map(|help| help.command.strip_prefix("conclave "));
    let top_level: Vec<&str> = names.filter(|name| !name.contains(' ')).collect();
    let mut page = format!(
        "# {}\n\nPart of the [CLI reference](../cli.md#commands), generated from `--help`.\n",
        top_level.join(", ")
    );
    for help in commands {
        page += &section(help, commands, shared);
    }
    page
}

/// A command's section. It links to the options that the index or an earlier command of the page describes.
fn section(help: &Help, commands: &[Help], shared: &[Entry]) -> String {
    let (mut own, mut links) = (Vec::new(), Vec::new());
    for option in &help.options {
        let mut earlier = commands.iter().take_while(|other| other.command != help.command);
        if option.is_among(shared) {
            if option.name() != "--json" {
                links.push(option.link(SHARED_LINK));
            }
        } else if let Some(first) = earlier.find(|other| option.is_among(&other.options)) {
            links.push(option.link(&format!("#{}", first.command.replace(' ', "-"))));
        } else {
            own.push(option);
        }
    }
    // A noun's help repeats the examples of its subcommands, and a bare command only repeats the heading.
    let prefix = format!("{} ", help.command);
    let mut examples = help.examples.clone();
    examples.retain(|example| {
        let mut subcommands = commands.iter().filter(|other| other.command.starts_with(&prefix));
        example.lines().next_back() != Some(help.command.as_str())
            && !subcommands.any(|other| other.examples.contains(example))
    });
    // Without a required option, the usage only repeats the list of arguments.
    let usage = if help.usage.contains("--") {
        format!("Usage: {}", help.usage)
    } else {
        String::new()
    };
    let entries = format!("{}{}", help.arguments.concat(), option_list(own));
    let examples = examples.join("\n");
    let mut parts = vec![help.about.trim(), usage.trim(), entries.trim(), examples.trim()];
    parts.retain(|part| !part.is_empty());
    let mut text = format!("\n## {}\n\n```text\n{}\n```\n", help.command, parts.join("\n\n"));
    if !links.is_empty() {
        let connection = shared.iter().filter(|option| option.section == "Connection:");
        let connection: Vec<String> = connection.map(|option| option.link(SHARED_LINK)).collect();
        let links = links
            .join(", ")
            .replace(&connection.join(", "), &format!("[connection]({SHARED_LINK})"));
        text += &format!("\nAlso: {links}\n");
    }
    text
}

fn option_list<'a>(options: impl IntoIterator<Item = &'a Entry>) -> String {
    let (mut list, mut section) = (String::new(), "Options:");
    for option in options {
        if option.section != section {
            section = option.section.as_str();
            list += &format!("\n{section}\n");
        }
        list += &option.text;
    }
    list
}

/// The first long option in a line, without its value.
fn long_name(line: &str) -> &str {
    let mut words = line.split([' ', '[', '=']);
    words.find(|word| word.starts_with("--")).unwrap_or(line)
}

fn single_spaced(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

/// A subcommand, an argument or an option in a help text.
#[derive(Clone)]
struct Entry {
    /// The heading above it, such as `Options:`.
    section: String,
    /// The term on one line, and the description on indented lines.
    text: String,
}

impl Entry {
    fn term(&self) -> &str {
        self.text.lines().next().expect("an entry has a term")
    }

    fn name(&self) -> &str {
        long_name(self.term())
    }

    fn link(&self, target: &str) -> String {
        format!("[`{}`]({target})", self.name())
    }

    /// Compares words, because clap wraps one description differently in different commands.
    fn is_among(&self, entries: &[Self]) -> bool {
        entries
            .iter()
            .any(|other| other.text.split_whitespace().eq(self.text.split_whitespace()))
    }
}

/// The help text of a command, in parts.
#[derive(Default)]
struct Help {
    command: String,
    output: String,
    about: String,
    usage: String,
    subcommands: Vec<Entry>,
    arguments: Vec<String>,
    options: Vec<Entry>,
    /// Each example is a comment and the lines after it.
    examples: Vec<String>,
}

impl Help {
    /// Runs `conclave help`. The environment is cleared because the help shows the values of variables.
    fn of(command: &str) -> Self {
        let output = Command::new(*BINARY)
            .arg("help")
            .args(command.split(' ').skip(1))
            .env_clear()
            .stdin(std::process::Stdio::null())
            .output()
            .expect("the binary runs");
        assert!(output.status.success(), "{command} --help: {output:?}");
        Self::parse(
            command,
            &String::from_utf8(output.stdout).expect("the help is UTF-8"),
        )
    }

    fn parse(command: &str, output: &str) -> Self {
        let (text, _) = output
            .rsplit_once("\nExit codes: ")
            .expect("every help ends with the exit codes");
        let (about, text) = text.split_once("\nUsage: ").expect("a usage line");
        let (usage, lists) = text.split_once("\n\n").expect("lists follow the usage");
        let mut help = Self {
            command: command.to_owned(),
            output: output.to_owned(),
            about: about.to_owned(),
            usage: usage.to_owned(),
            ..Self::default()
        };
        let (mut section, mut entries) = ("", Vec::<Entry>::new());
        for line in lists.lines().filter(|line| !line.trim().is_empty()) {
            let (indent, text) = (line.len() - line.trim_start().len(), line.trim());
            if indent == 0 {
                assert!(text.ends_with(':'), "{command}: {text:?} is not a heading");
                section = text;
            } else if section == "Examples:" {
                match help.examples.last_mut() {
                    Some(example) if !text.starts_with('#') => *example += &format!("\n{}", &line[2..]),
                    _ => help.examples.push(text.to_owned()),
                }
            } else if indent <= 6 {
                // clap indents an entry by two or six columns, and its description by more or on the same line.
                let text = match text.split_once("  ") {
                    Some((term, description)) => format!("{term}\n    {}\n", description.trim()),
                    None => format!("{text}\n"),
                };
                entries.push(Entry {
                    section: section.to_owned(),
                    text,
                });
            } else {
                entries.last_mut().expect("a description follows a term").text += &format!("    {text}\n");
            }
        }
        entries.retain(|entry| !matches!(entry.name(), "help" | "--help"));
        for entry in entries {
            match entry.text.chars().next() {
                Some('-') => help.options.push(entry),
                Some('<' | '[') => help.arguments.push(entry.text),
                _ => help.subcommands.push(entry),
            }
        }
        help
    }
}

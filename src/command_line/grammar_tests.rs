//! Walks the tree of commands, and enforces the grammar of `docs/reference/cli.md` on every visible one.

use super::CommandLine;
use clap::{Arg, Command, CommandFactory, FromArgMatches};
use conclave_cli_portable::{entry::Program, help::SCREEN_LINES};
use std::ffi::OsString;

/// A verb of the grammar, and the words that it replaces.
const VERBS: &[(&str, &str)] = &[
    ("create", "add new set write enable connect register"),
    ("list", "ls"),
    ("show", "info lookup describe inspect read"),
    ("update", "change tune configure modify"),
    ("delete", "remove removed rm disable"),
    ("restore", "undelete recover"),
];

/// The commands that keep one of those words, and why.
const OTHER_VERBS: &[(&str, &str)] = &[
    ("api describe", "it describes a route, not an object"),
    ("api read", "Vault's word for the request"),
    ("api write", "Vault's word for the request"),
    (
        "backup recover",
        "`restore` replaces a whole cluster; this copies one secret",
    ),
    ("cluster add", "it changes the membership, and creates no cluster"),
    ("cluster recover", "it undoes no deletion"),
    (
        "cluster remove",
        "it changes the membership, and deletes no cluster",
    ),
    ("init add", "as `cluster add`"),
    ("init remove", "as `cluster remove`"),
    ("user enable", "it lifts a lockout, and creates no user"),
];

/// The nouns that end in s, and why.
const OTHER_NOUNS: &[(&str, &str)] = &[
    ("aws", "a name"),
    ("external-effects", "one switch for all of them"),
    ("kubernetes", "a name"),
    ("tls", "a name"),
];

const CONNECTION_OPTIONS: [&str; 8] = [
    "context",
    "addresses",
    "ca",
    "ca-sha256",
    "client-cert",
    "client-key",
    "device-dir",
    "timeout",
];

/// Calls `check` with the path and definition of each visible command, and fails with all the problems that it adds.
fn check_commands(mut check: impl FnMut(&str, &Command, &mut Vec<String>)) {
    let program = CommandLine::command();
    let (mut pending, mut problems, mut count) = (vec![(String::new(), &program)], Vec::new(), 0);
    while let Some((path, command)) = pending.pop() {
        let mut own = Vec::new();
        check(path.trim_start(), command, &mut own);
        problems.extend(own.iter().map(|problem| format!("conclave{path}: {problem}")));
        let children = command.get_subcommands().filter(|child| !child.is_hide_set());
        pending.extend(children.map(|child| (format!("{path} {}", child.get_name()), child)));
        count += 1;
    }
    assert!(count > 250, "the commands were not found");
    assert!(problems.is_empty(), "{}", problems.join("\n"));
}

fn visible_arguments(command: &Command) -> impl Iterator<Item = &Arg> {
    command.get_arguments().filter(|argument| !argument.is_hide_set())
}

/// The parsed command, or the text that the CLI prints instead of running one.
fn read(line: &str) -> Result<String, String> {
    let words: Vec<OsString> = format!("conclave {line}")
        .split_whitespace()
        .map(OsString::from)
        .collect();
    let parsed = CommandLine::read(&words).and_then(|matches| CommandLine::from_arg_matches(&matches));
    parsed
        .map(|line| format!("{line:?}"))
        .map_err(|error| error.to_string())
}

#[test]
fn verbs_and_nouns_follow_the_grammar() {
    let mut exceptions: Vec<&str> = OTHER_VERBS
        .iter()
        .chain(OTHER_NOUNS)
        .map(|(path, _)| *path)
        .collect();
    check_commands(|path, command, problems| {
        let name = command.get_name();
        let verb = VERBS
            .iter()
            .find(|(_, words)| words.split(' ').any(|word| word == name));
        if exceptions.contains(&path) {
            exceptions.retain(|other| *other != path);
        } else if let Some((verb, _)) = verb {
            problems.push(format!("the verb is `{verb}`"));
        } else if command.has_subcommands() && name.ends_with('s') {
            problems.push("a noun is singular".to_owned());
        }
        if command.get_visible_aliases().next().is_some() {
            problems.push("the help shows one spelling".to_owned());
        }
        if name == "delete" || name.starts_with("destroy") {
            // Vault's routes do not report whether anything existed.
            let required = ["yes", "if-exists"]
                .into_iter()
                .filter(|long| (path, *long) != ("api delete", "if-exists"));
            let missing = required
                .filter(|long| visible_arguments(command).all(|option| option.get_long() != Some(*long)));
            problems.extend(missing.map(|long| format!("--{long} is missing")));
        }
    });
    assert!(exceptions.is_empty(), "these do not exist: {exceptions:?}");
}

#[test]
fn options_follow_the_grammar() {
    check_commands(|path, command, problems| {
        for argument in visible_arguments(command) {
            let name = argument.get_long().unwrap_or_default();
            let help = argument
                .get_help()
                .map(ToString::to_string)
                .unwrap_or_default()
                .to_lowercase();
            let is_auth_mount = ["auth", "auth-path", "sso-path"].contains(&name)
                || (name == "path" && (help.contains("auth m") || help.contains("login")));
            let has_connection_heading = argument.get_help_heading() == Some("Connection");
            let rules = [
                (help.is_empty(), "it needs a description"),
                (
                    ["-s", "-ms", "days", "bytes"]
                        .iter()
                        .any(|unit| name.ends_with(unit)),
                    "the unit belongs in the value",
                ),
                (
                    ["out", "server", "address"].contains(&name),
                    "use --output or --addresses",
                ),
                (
                    (name == "output") != (argument.get_short() == Some('o')),
                    "-o is --output",
                ),
                (
                    (name == "yes") != (argument.get_short() == Some('y')),
                    "-y is --yes",
                ),
                (is_auth_mount, "use --auth-mount"),
                (
                    name.ends_with("-file") && help.starts_with("write "),
                    "--…-file reads, and --output writes",
                ),
                // The top-level `delete` takes a directory only with `--soft` or `--destroy`.
                (
                    name == "soft" && path != "delete",
                    "the verb says whether it is permanent",
                ),
                (
                    argument
                        .get_visible_aliases()
                        .is_some_and(|aliases| !aliases.is_empty()),
                    "the help shows one spelling",
                ),
                (
                    has_connection_heading && !CONNECTION_OPTIONS.contains(&name),
                    "it is no connection option",
                ),
                (
                    argument.is_positional() && argument.get_help_heading().is_some(),
                    "an earlier heading was not closed",
                ),
            ];
            let broken = rules.iter().filter(|(is_broken, _)| *is_broken);
            problems.extend(broken.map(|(_, rule)| format!("{}: {rule}", argument.get_id())));
        }
    });
}

#[test]
fn every_short_help_fits_on_a_screen_and_names_the_options() {
    check_commands(|path, command, problems| {
        let help = read(&format!("{path} -h")).expect_err("the help");
        if help.lines().count() > SCREEN_LINES || !help.contains(format!("Usage: conclave {path}").trim_end())
        {
            problems.push(format!("{} lines:\n{help}", help.lines().count()));
        }
        let own = visible_arguments(command)
            .filter(|option| !path.is_empty() && option.get_help_heading() != Some("Connection"));
        let missing = own
            .filter_map(Arg::get_long)
            .filter(|long| !help.contains(&format!("--{long}")));
        problems.extend(missing.map(|long| format!("--{long} is missing")));
    });
}

#[test]
fn the_overview_is_short_and_help_all_is_complete() {
    let program = CommandLine::command();
    let listed = |line: &str| -> Vec<&str> {
        let help = read(line).expect_err("the help");
        let names = program.get_subcommands().map(Command::get_name);
        names
            .filter(|name| help.contains(&format!("\n  {name} ")))
            .collect()
    };
    for line in ["", "-h", "--help", "help"] {
        assert!((10..=35).contains(&listed(line).len()), "{line}");
    }
    let visible = program.get_subcommands().filter(|command| !command.is_hide_set());
    assert_eq!(
        listed("help --all"),
        Vec::from_iter(visible.map(Command::get_name))
    );
}

#[test]
fn synonyms_and_leading_options_mean_the_same() {
    for (other, usual) in [
        ("ls", "list"),
        ("--namespace eu team list", "team list --namespace eu"),
        ("secrets info ls", "secret show ls"),
        ("policies rm add", "policy delete add"),
        ("group add ops", "group create ops"),
        ("token lookup", "token show"),
        ("database roles ls", "database role list"),
        ("--context ls ls", "list --context ls"),
        (
            "--json --timeout-s=5 seal --ca a list",
            "seal list --json --timeout 5s --ca a",
        ),
        (
            "--context a run -- env --context b",
            "run --context a -- env --context b",
        ),
        ("--context a backup -o list", "backup --context a -o list"),
        (
            "--context a backup --timeout 5s recover f n",
            "backup recover f n --context a --timeout 5s",
        ),
        ("--context a share --ttl 1h", "share --ttl 1h --context a"),
        ("--ca a share open", "share open --ca a"),
    ] {
        assert_eq!(read(other).expect(other), read(usual).expect(usual));
    }
    assert!(read("backup ls").expect("a file").contains("\"ls\""));
}

#[test]
fn other_words_get_visible_suggestions() {
    for (line, part) in [
        ("rm a", "'secret destroy'"),
        ("secret delete a", "'soft-delete', 'destroy'"),
        ("mv a b", "'move'"),
        ("secret create a", "'put'"),
        ("identity key delete a", "'destroy'"),
        ("cluster delete a", "'remove'"),
        ("token delete a", "'revoke'"),
        ("keys rm a", "'delete'"),
        ("pki ls", "'inventory'"),
        ("rollbak a", "'secret rollback'"),
        ("--context a team shwo", "'show'"),
        ("grant create", "the subcommands are list"),
        ("zzz", "help --all"),
    ] {
        let error = read(line).expect_err(line);
        assert!(error.contains(part), "{line}: {error}");
    }
}

#[test]
fn a_leading_option_is_never_ignored() {
    for line in ["--namespace eu status", "--namespace eu version"] {
        assert!(read(line).expect_err(line).contains("'--namespace"), "{line}");
    }
    for line in [
        "version",
        "server",
        "tls init",
        "dev env",
        "backup verify f",
        "backup --timeout 5s verify f",
        "list --context b",
    ] {
        let error = read(&format!("--context a {line}")).expect_err(line);
        assert!(error.contains("'--context"), "{line}: {error}");
    }
}

//! Parses the `console` examples of the manual, and compares what they print with what a page shows.

use crate::{BINARY, TIMEOUT, TestCluster, repository};
use std::{
    collections::BTreeMap,
    path::Path,
    process::{Command, Output, Stdio},
};

/// Separates the output of a command from its exit status, and that from the output of the next command.
const SEPARATOR: char = '\u{1e}';

/// Text for people that 0.4 printed, and its present wording. None of these is part of a command that an example runs.
const REWORDED_OUTPUT: &[(&str, &str)] = &[
    ("it: conclave activate", "it: conclave secret activate"),
    (
        "rollback: conclave activate",
        "rollback: conclave secret activate",
    ),
    ("it: conclave undelete", "it: conclave secret restore"),
    ("run `conclave ssh issuers use", "run `conclave ssh issuer use"),
    // A secret of the default mount is printed as `get` takes it.
    ("\nsecret/prod/", "\nprod/"),
    ("AppRole  read secret/", "AppRole  read "),
    ("\n  secret/web/prod/: readable", "\n  web/prod/: readable"),
    // Advice on standard error.
    (
        "\nexport AWS_ACCESS_KEY_ID=AKIA…;",
        "\nThe IAM user is deleted early if your token expires or is revoked.\nexport AWS_ACCESS_KEY_ID=AKIA…;",
    ),
    (
        "shop-app of … is rotated.",
        "shop-app of … is rotated.\nWith two users, the previous password stays valid until the next rotation. …",
    ),
];

/// A shell command and the output that the page shows for it. Setup commands have no expected output.
pub struct Step {
    pub command: String,
    pub expected: Option<String>,
}

/// The tested examples of 0.4's manual, by the path of their page.
pub fn released_pages() -> BTreeMap<String, String> {
    let path = repository().join("tests/released/manual-0.4.txt");
    let mut text = std::fs::read_to_string(path).expect("the file exists");
    for (released, present) in REWORDED_OUTPUT {
        text = text.replace(released, present);
    }
    let pages = text
        .split("\n==> ")
        .skip(1)
        .filter_map(|page| page.split_once('\n'));
    pages
        .map(|(name, text)| (name.to_owned(), text.to_owned()))
        .collect()
}

/// Runs the blocks of a page that follow the line `<!-- server-tested -->`, for examples that need a server besides the cluster.
///
/// They share one shell in an empty directory, with the root token. Each pair of `replacements` substitutes a text in the
/// commands, such as the server's address. With `CONCLAVE_RELEASED_MANUAL=1`, it runs 0.4's version of the page.
pub fn run_page(cluster: &TestCluster, page: &str, replacements: &[(&str, &str)]) {
    let released = std::env::var_os("CONCLAVE_RELEASED_MANUAL").and_then(|_| released_pages().remove(page));
    let page = repository().join(page);
    let text = released.unwrap_or_else(|| std::fs::read_to_string(&page).expect("the page exists"));
    let blocks = text.split("<!-- server-tested -->\n```console\n").skip(1);
    let mut steps: Vec<Step> = blocks
        .flat_map(|block| parse_block(block.lines().take_while(|line| *line != "```")))
        .collect();
    assert!(!steps.is_empty(), "{} has no tested example", page.display());
    for step in &mut steps {
        for (from, to) in replacements {
            step.command = step.command.replace(from, to);
        }
    }
    let (directory, client) = (
        tempfile::tempdir().expect("a directory"),
        cluster.command_as(None),
    );
    let inherited = std::env::var_os("PATH").unwrap_or_default();
    let search_path = Path::new(*BINARY)
        .parent()
        .map(Path::to_owned)
        .into_iter()
        .chain(std::env::split_paths(&inherited));
    let output = Command::new("timeout")
        .args([&TIMEOUT.as_secs().to_string(), "bash", "-c", &script(&steps)])
        .env_clear()
        .envs(client.get_envs().filter_map(|(name, value)| Some((name, value?))))
        .env(
            "CONCLAVE_TOKEN",
            cluster.layout().root_token().expect("a root token"),
        )
        .env("PATH", std::env::join_paths(search_path).expect("a valid PATH"))
        .env("HOME", directory.path())
        .current_dir(directory.path())
        .stdin(Stdio::null())
        .output();
    assert_output(&page, &steps, &output.expect("bash runs"));
}

/// A Bash script that runs the steps, and prints what [`assert_output`] reads.
pub fn script<'a>(steps: impl IntoIterator<Item = &'a Step>) -> String {
    let mut script = String::new();
    for Step { command, .. } in steps {
        script += &format!("{{ {command}\n}} 2>&1\nprintf '{SEPARATOR}%d{SEPARATOR}' $?\n");
    }
    script
}

/// Panics at the first step that failed, or printed something else than the page shows.
pub fn assert_output<'a>(page: &Path, steps: impl IntoIterator<Item = &'a Step>, output: &Output) {
    let printed = String::from_utf8_lossy(&output.stdout);
    let mut parts = printed.split(SEPARATOR);
    for Step { command, expected } in steps {
        let (actual, status) = (parts.next().unwrap_or_default(), parts.next());
        let context = format!("{}: $ {command}\n{actual}", page.display());
        assert_eq!(
            status,
            Some("0"),
            "{context}{}",
            String::from_utf8_lossy(&output.stderr)
        );
        if let Some(expected) = expected {
            assert!(
                output_matches(expected, actual),
                "{context}\nThe page shows:\n{expected}"
            );
        }
    }
}

/// Splits a `console` block at its `$ ` prompts. A command continues after a backslash, and through a here-document.
pub fn parse_block<'a>(mut lines: impl Iterator<Item = &'a str>) -> Vec<Step> {
    let mut steps: Vec<Step> = Vec::new();
    while let Some(line) = lines.next() {
        let Some(command) = line.strip_prefix("$ ") else {
            let expected = steps.last_mut().and_then(|step| step.expected.as_mut());
            *expected.expect("a block starts with a prompt") += &format!("{line}\n");
            continue;
        };
        let mut command = command.to_owned();
        let has_here_document = command.contains("<<EOF") || command.contains("<<'EOF'");
        while command.ends_with('\\') || (has_here_document && !command.ends_with("\nEOF")) {
            command += &format!("\n{}", lines.next().expect("the command continues"));
        }
        let expected = Some(String::new());
        steps.push(Step { command, expected });
    }
    steps
}

/// Compares output line by line, ignoring blank lines and the width of columns.
///
/// In `expected`, a line that is only `…` matches any lines, a word that is only `…` any words, and `…` within
/// a word any characters. A word that [varies between runs](is_variable) matches any word.
pub fn output_matches<'a>(expected: &'a str, actual: &'a str) -> bool {
    fn words_by_line(text: &str) -> Vec<Vec<&str>> {
        let lines = text
            .lines()
            .map(|line| line.split_whitespace().collect::<Vec<_>>());
        lines.filter(|words| !words.is_empty()).collect()
    }
    let word_matches = |expected: &&'a str, actual: &&'a str| {
        let [pattern, text] = [expected, actual].map(|word| word.chars().collect::<Vec<_>>());
        is_variable(expected) || wildcard_matches(&pattern, &text, &'…', &|left, right| left == right)
    };
    let line_matches = |expected: &Vec<&'a str>, actual: &Vec<&'a str>| {
        wildcard_matches(expected, actual, &"…", &word_matches)
    };
    wildcard_matches(
        &words_by_line(expected),
        &words_by_line(actual),
        &vec!["…"],
        &line_matches,
    )
}

/// Whether `items` match `pattern`, in which `wildcard` stands for any number of items.
fn wildcard_matches<T: PartialEq>(
    pattern: &[T],
    items: &[T],
    wildcard: &T,
    matches: &dyn Fn(&T, &T) -> bool,
) -> bool {
    let Some((first, rest)) = pattern.split_first() else {
        return items.is_empty();
    };
    let rest_matches = |skipped: usize| wildcard_matches(rest, &items[skipped..], wildcard, matches);
    if first == wildcard {
        (0..=items.len()).any(rest_matches)
    } else {
        items.first().is_some_and(|item| matches(first, item)) && rest_matches(1)
    }
}

/// Whether a word is a Raft role, or looks like a time, address or ID: more than three characters, two of them digits.
fn is_variable(word: &str) -> bool {
    let has_digits = word.len() > 3 && word.chars().filter(char::is_ascii_digit).count() >= 2;
    matches!(word, "leader" | "follower") || (has_digits && !word.contains(['…', '{']))
}

//! Writes variables in a format that other programs read.
//!
//! A format's readers get every value byte for byte, or nothing is written. `tests/product/formats/env_files` checks this
//! against the real readers.

use crate::{EnvError, names::Variable};
use conclave_types::object::Object;
use std::{collections::BTreeMap, str};
use zeroize::Zeroizing;

/// The syntax of an export.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Syntax {
    /// `NAME='value'`, limited to what bash, python-dotenv and Node's dotenv all read alike.
    Dotenv,
    /// `NAME=value` for `docker run --env-file`, which has no quotes or escapes.
    Docker,
    /// `export NAME='value'` for POSIX shells.
    Shell,
    /// One object with a string per variable.
    Json,
}

/// Docker reads a line, with its line feed, into a buffer of this size.
const DOCKER_LINE_BYTES_MAX: usize = 64 << 10;

/// Variables that bash makes read-only, computes itself, or evaluates as arithmetic, which can run commands. So are
/// those that start with `BASH`.
const SHELL_VARIABLES: [&str; 18] = [
    "_",
    "DIRSTACK",
    "EPOCHREALTIME",
    "EPOCHSECONDS",
    "EUID",
    "FUNCNAME",
    "GROUPS",
    "HISTCMD",
    "LINENO",
    "MAILCHECK",
    "OPTIND",
    "PIPESTATUS",
    "PPID",
    "RANDOM",
    "SECONDS",
    "SHELLOPTS",
    "SRANDOM",
    "UID",
];

impl Syntax {
    /// Writes the variables, sorted by name. Their names must be valid and distinct.
    ///
    /// # Errors
    /// The error names every variable that the syntax cannot hold, with its secret and the reason.
    pub fn render(self, variables: &[Variable]) -> Result<Zeroizing<String>, EnvError> {
        let (mut texts, mut problems) = (BTreeMap::new(), String::new());
        for variable in variables {
            let Variable { name, source, .. } = variable;
            match self.text(variable) {
                Ok(text) => {
                    texts.insert(name.as_str(), text);
                }
                Err(reason) => {
                    let advice = advice(variable);
                    problems += &format!("\n  {name} (from {source:?}): {reason}; {advice}");
                }
            }
        }
        if !problems.is_empty() {
            return Err(EnvError(format!(
                "nothing was exported, because the {} format cannot hold:{problems}",
                self.name()
            )));
        }
        if self == Self::Json {
            return Ok(Zeroizing::new(
                [Object::from_strings(&texts).as_str(), "\n"].concat(),
            ));
        }
        // One concatenation at the end leaves no partial copies of values in freed memory.
        let mut parts = Vec::new();
        for (name, text) in texts {
            self.push_line(name, text, &mut parts);
        }
        Ok(Zeroizing::new(parts.concat()))
    }

    fn name(self) -> &'static str {
        match self {
            Self::Dotenv => "dotenv",
            Self::Docker => "docker",
            Self::Shell => "shell",
            Self::Json => "json",
        }
    }

    /// The variable's value, or why this syntax cannot hold it.
    fn text(self, variable: &Variable) -> Result<&str, &'static str> {
        let name = variable.name.as_str();
        let text = str::from_utf8(&variable.value).map_err(|_| "the value is not UTF-8")?;
        let problem = match self {
            Self::Json => None,
            _ if text.contains('\0') => Some("the value contains a NUL byte"),
            Self::Docker => docker_problem(name, text),
            _ if SHELL_VARIABLES.contains(&name) || name.starts_with("BASH") => {
                Some("bash gives this variable a special meaning")
            }
            Self::Shell => None,
            Self::Dotenv if name == "__proto__" => Some("Node's dotenv ignores this name"),
            Self::Dotenv => dotenv_problem(text),
        };
        problem.map_or(Ok(text), Err)
    }

    fn push_line<'a>(self, name: &'a str, text: &'a str, parts: &mut Vec<&'a str>) {
        if self == Self::Shell {
            parts.extend(["export ", name, "='"]);
            for (position, part) in text.split('\'').enumerate() {
                parts.extend([if position == 0 { "" } else { r"'\''" }, part]);
            }
            parts.push("'\n");
            return;
        }
        let quote = match self {
            Self::Docker => "",
            _ if text.contains('\'') => "\"",
            _ => "'",
        };
        parts.extend([name, "=", quote, text, quote, "\n"]);
    }
}

/// Suggests a way to deliver a variable that some syntax cannot hold.
fn advice(variable: &Variable) -> &'static str {
    if Syntax::Shell.text(variable).is_ok() {
        "use `--format shell`, `--format json` or `conclave run`"
    } else if Syntax::Json.text(variable).is_ok() {
        "use `--format json`"
    } else {
        "use `conclave get` or `conclave run --file`"
    }
}

fn docker_problem(name: &str, text: &str) -> Option<&'static str> {
    if text.contains(['\n', '\r']) {
        Some("the value contains a line break")
    } else if name.len() + text.len() + "=\n".len() > DOCKER_LINE_BYTES_MAX {
        Some("the line would be longer than Docker's limit of 64 KiB")
    } else {
        None
    }
}

/// The readers share no escape sequence, so a value must be literal within single or double quotes for all of them.
fn dotenv_problem(text: &str) -> Option<&'static str> {
    if text.contains('\r') {
        Some("python-dotenv and Node's dotenv would turn its carriage return into a line feed")
    } else if text.split_once("${").is_some_and(|(_, rest)| rest.contains('}')) {
        Some("python-dotenv would expand its `${...}`")
    } else if text.contains(r"\\") || text.ends_with('\\') {
        Some("python-dotenv would read its double or final backslash as an escape")
    } else if text.contains('\'') && !is_literal_in_double_quotes(text) {
        Some("it contains a single quote, and also a character that is special within double quotes")
    } else {
        None
    }
}

fn is_literal_in_double_quotes(text: &str) -> bool {
    const ESCAPED: [char; 9] = ['\n', '\'', 'a', 'b', 'f', 'n', 'r', 't', 'v'];
    !text.contains(['"', '$', '`']) && !text.split('\\').skip(1).any(|rest| rest.starts_with(ESCAPED))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dotenv;
    use proptest::prelude::*;

    fn variable(name: &str, value: &[u8]) -> Variable {
        Variable {
            name: name.to_owned(),
            value: Zeroizing::new(value.to_vec()),
            source: format!("app/{name}"),
        }
    }

    #[test]
    fn each_syntax_writes_sorted_lines() {
        let variables = [
            variable("B", b"it's"),
            variable("A", b" \"$x\" #"),
            variable("C", b""),
        ];
        for (syntax, expected) in [
            (Syntax::Dotenv, "A=' \"$x\" #'\nB=\"it's\"\nC=''\n"),
            (Syntax::Docker, "A= \"$x\" #\nB=it's\nC=\n"),
            (
                Syntax::Shell,
                "export A=' \"$x\" #'\nexport B='it'\\''s'\nexport C=''\n",
            ),
            (
                Syntax::Json,
                "{\"A\":\" \\\"$x\\\" #\",\"B\":\"it's\",\"C\":\"\"}\n",
            ),
        ] {
            assert_eq!(syntax.render(&variables).unwrap().as_str(), expected);
        }
    }

    #[test]
    fn errors_name_the_secret_and_not_the_value() {
        let long = "x".repeat(DOCKER_LINE_BYTES_MAX);
        let cases: [(Syntax, &str, &[u8], &str); 11] = [
            (Syntax::Json, "A", b"\xff", "conclave get"),
            (Syntax::Shell, "A", b"\0", "NUL"),
            (Syntax::Shell, "RANDOM", b"", "special meaning"),
            (Syntax::Dotenv, "UID", b"", "special meaning"),
            (Syntax::Dotenv, "A", b"\r\n", "carriage return"),
            (Syntax::Dotenv, "A", b"${B}", "expand"),
            (Syntax::Dotenv, "A", b"\\", "backslash"),
            (Syntax::Dotenv, "A", b"'\"", "--format shell"),
            (Syntax::Dotenv, "A", b"'\\n", "single quote"),
            (Syntax::Docker, "A", b"\n", "line break"),
            (Syntax::Docker, "A", long.as_bytes(), "64 KiB"),
        ];
        for (syntax, name, value, part) in cases {
            let variables = [
                variable("GOOD", b"1"),
                variable(name, &[b"hunter2".as_slice(), value].concat()),
            ];
            let Err(EnvError(error)) = syntax.render(&variables) else {
                panic!("{syntax:?} accepted the case {part:?}");
            };
            assert!(
                error.contains(part) && error.contains(&format!("app/{name}")),
                "{error}"
            );
            assert!(!error.contains("hunter2") && !error.contains("GOOD"), "{error}");
        }
    }

    proptest! {
        #[test]
        fn an_export_is_imported_unchanged(text in "[nt'\"`\\\\$#{}= é\n]{0,8}") {
            let variables = [variable("A", text.as_bytes()), variable("B", b"b")];
            let shell = Syntax::Shell.render(&variables).unwrap();
            for file in Syntax::Dotenv.render(&variables).into_iter().chain([shell]) {
                let entries = dotenv::parse(&file).unwrap();
                let values: Vec<&str> = entries.iter().map(|entry| entry.value.as_str()).collect();
                prop_assert_eq!(values, [text.as_str(), "b"]);
            }
        }

        #[test]
        fn json_holds_any_text(text: String) {
            let json = Syntax::Json.render(&[variable("A", text.as_bytes())]).unwrap();
            let read: BTreeMap<String, String> = serde_json::from_str(&json).unwrap();
            prop_assert_eq!(&read["A"], &text);
        }
    }
}

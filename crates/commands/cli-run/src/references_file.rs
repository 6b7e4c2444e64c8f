//! The files of `--env-file`, which have the syntax of a .env file.
//!
//! ```text
//! DATABASE_PASSWORD=app/${STAGE}/db#password
//! SESSION_KEY=conclave://session-key
//! PORT=3000
//! CONTENT_TYPE=literal:application/json
//! ```
//!
//! Two mistakes must not go unnoticed. A file of secret values would reach the audit log and error messages as names of
//! secrets, so anything but a plain path needs the scheme. And a secret's name must not become the program's password, so
//! unmarked text is a literal only in a file whose references all have the scheme.
//!
//! The name of a secret or field can contain `${`, so nothing is expanded after the scheme or in a field.

use crate::{
    CliError,
    reference::{Assignment, Reference, SCHEME, check_variable_name},
};
use conclave_env::{
    dotenv::{self, Entry},
    names::is_variable_name,
};
use std::{
    collections::BTreeMap,
    ffi::{OsStr, OsString},
    path::Path,
};

const LITERAL_MARK: &str = "literal:";

type Environment = BTreeMap<OsString, OsString>;

/// Reads a file. `environment` has the variables that it may expand.
pub(super) fn read(path: &Path, environment: &Environment) -> Result<Vec<Assignment>, CliError> {
    let entries = dotenv::read(path).map_err(|error| CliError::Invalid(error.to_string()))?;
    parse(&path.display().to_string(), &entries, environment).map_err(CliError::Invalid)
}

fn parse(file: &str, entries: &[Entry], environment: &Environment) -> Result<Vec<Assignment>, String> {
    let plain_path = entries.iter().find(|entry| is_plain_path(&entry.value));
    let allows_text = plain_path.is_none() && entries.iter().any(|entry| entry.value.starts_with(SCHEME));
    let parse_entry = |entry: &Entry| {
        let (name, value) = (entry.name.as_str(), entry.value.as_str());
        let expanded = |text: &str, is_path: bool| match entry.is_single_quoted {
            true => Ok(text.to_owned()),
            false => expand(text, |variable| look_up(variable, is_path, environment)),
        };
        if value.starts_with(SCHEME) {
            return Reference::new(name, value).map(Assignment::Reference);
        }
        if is_plain_path(value) {
            let (path, field) = value.split_at(value.find('#').unwrap_or(value.len()));
            return Reference::new(name, &(expanded(path, true)? + field)).map(Assignment::Reference);
        }
        let is_scalar = value.parse::<bool>().is_ok() || value.parse::<i32>().is_ok();
        let Some(text) = value
            .strip_prefix(LITERAL_MARK)
            .or((allows_text || is_scalar).then_some(value))
        else {
            let cause = plain_path.map(|path| format!(", as line {} does", path.line));
            return Err(format!(
                "{name} does not look like the path of a secret{}; write {name}={SCHEME}PATH or {name}={LITERAL_MARK}TEXT, \
                 or store a file of secret values with `conclave import env`",
                cause.unwrap_or_default()
            ));
        };
        check_variable_name(name)?;
        Ok(Assignment::Literal {
            variable: name.to_owned(),
            value: expanded(text, false)?,
            source: format!("{file}:{}", entry.line),
        })
    };
    let located =
        |entry: &Entry| parse_entry(entry).map_err(|reason| format!("{file}: line {}: {reason}", entry.line));
    entries.iter().map(located).collect()
}

/// Keys in base64 have slashes too, but rarely a lower-case word before the first. A variable counts as such a word.
fn is_plain_path(value: &str) -> bool {
    let path = value.split('#').next().unwrap_or_default();
    let is_directory = |first: &str| {
        first.starts_with(|letter: char| letter.is_ascii_lowercase())
            && !first.contains(|letter: char| letter.is_ascii_uppercase())
    };
    expand(path, |_| Ok("word")).is_ok_and(|path| {
        is_plain(&path) && path.split_once('/').is_some_and(|(first, _)| is_directory(first))
    })
}

fn is_plain(text: &str) -> bool {
    text.bytes()
        .all(|byte| byte.is_ascii_alphanumeric() || b"/_-.".contains(&byte))
}

/// Replaces each `${NAME}` with its value.
fn expand<'a>(text: &str, value_of: impl Fn(&str) -> Result<&'a str, String>) -> Result<String, String> {
    let (mut expanded, mut rest) = (String::new(), text);
    while let Some((before, after)) = rest.split_once("${") {
        let (name, after) = after
            .split_once('}')
            .filter(|(name, _)| is_variable_name(name))
            .ok_or("only ${NAME} is expanded; single quotes keep the text as it is")?;
        expanded.extend([before, value_of(name)?]);
        rest = after;
    }
    Ok(expanded + rest)
}

/// A missing value is an error, because the rest of a path could name another stage's secret.
fn look_up<'a>(name: &str, is_path: bool, environment: &'a Environment) -> Result<&'a str, String> {
    let value = environment.get(OsStr::new(name)).and_then(|value| value.to_str());
    let value = value.filter(|value| !value.is_empty());
    let value = value.ok_or_else(|| format!("the variable {name} is empty or not set"))?;
    if is_path && !is_plain(value) {
        return Err(format!(
            "the variable {name} is part of a path, so it can only have letters, digits, `/`, `_`, `-` and `.`"
        ));
    }
    Ok(value)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The last line's secret in angle brackets, or its literal value.
    fn last(text: &str) -> Result<String, String> {
        let variables = [("STAGE", "dev"), ("EMPTY", ""), ("ODD", "a#b")];
        let environment = variables.map(|(name, value)| (name.into(), value.into())).into();
        let mut assignments = parse("refs.env", &dotenv::parse(text).unwrap(), &environment)?;
        Ok(match assignments.pop().unwrap() {
            Assignment::Reference(reference) => format!("<{}>", reference.secret),
            Assignment::Literal { value, .. } => value,
        })
    }

    #[test]
    fn a_value_in_a_references_file_is_rejected_without_being_quoted() {
        for path in ["app/db#password", "conclave://db", "'conclave://a b'"] {
            assert!(last(&format!("A={path}")).unwrap().starts_with('<'), "{path}");
        }
        for value in [
            "hunter2",
            "postgres://ada:pw@db/app",
            "/var/lib",
            "ab/c+d==",
            "aBc/dEf",
            "ab/c}d",
        ] {
            for before in ["", "PORT=1\n", "B=conclave://b\nC=app/c\n"] {
                let error = last(&format!("{before}A={value}")).unwrap_err();
                assert!(!error.contains(value), "{error}");
            }
        }
    }

    #[test]
    fn literals_are_scalars_marked_or_next_to_references_with_the_scheme() {
        for (text, value) in [
            ("B=app/b\nA=3000", "3000"),
            ("A=true", "true"),
            ("B=app/b\nA=literal:text/html", "text/html"),
            ("B=conclave://b\nA=info", "info"),
            ("B=conclave://b\nA=", ""),
            ("B=conclave://b\nA=text/html", "<text/html>"),
        ] {
            assert_eq!(last(text).unwrap(), value, "{text}");
        }
    }

    #[test]
    fn variables_are_expanded_in_plain_paths_and_literals() {
        for (value, expanded) in [
            ("app/${STAGE}/db", "<app/dev/db>"),
            ("\"${STAGE}/${STAGE}#user\"", "<dev/dev>"),
            ("app-${STAGE}/db#${UNSET}", "<app-dev/db>"),
            ("'app/${STAGE}'", "<app/${STAGE}>"),
            ("conclave://${STAGE}/${", "<${STAGE}/${>"),
            ("literal:${ODD} $STAGE", "a#b $STAGE"),
        ] {
            assert_eq!(last(&format!("A={value}")).unwrap(), expanded);
        }
        for path in ["${UNSET}", "${EMPTY}", "${ODD}", "${STAGE:-dev}", "${STAGE"] {
            assert!(last(&format!("A=app/{path}")).is_err(), "{path}");
        }
    }
}

//! References to secrets: `NAME=PATH` or `NAME=PATH#FIELD`, in an option or in a references file.
//!
//! ```text
//! DATABASE_PASSWORD=app/db#password
//! SESSION_KEY=conclave://session-key
//! ```

use crate::CliError;
use conclave_env::{
    dotenv::{self, Entry},
    names::is_variable_name,
};
use std::path::Path;

const SCHEME: &str = "conclave://";

/// A variable, and the secret or field that it gets.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Reference {
    pub variable: String,
    pub secret: String,
    pub field: Option<String>,
}

impl Reference {
    /// Parses the value of `--env` or `--file`.
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let (variable, target) = text
            .split_once('=')
            .ok_or("expected NAME=PATH or NAME=PATH#FIELD")?;
        Self::new(variable, target)
    }

    /// `PATH` or `PATH#FIELD`, for messages.
    pub(super) fn source(&self) -> String {
        match &self.field {
            Some(field) => format!("{}#{field}", self.secret),
            None => self.secret.clone(),
        }
    }

    fn new(variable: &str, target: &str) -> Result<Self, String> {
        if !is_variable_name(variable) {
            return Err(format!(
                "{variable:?} is not a variable name: use letters, digits and _, and do not start with a digit"
            ));
        }
        let target = target.strip_prefix(SCHEME).unwrap_or(target);
        // The last # counts, so that a trailing one selects the whole value of a secret with a # in its name.
        let (secret, field) = target.rsplit_once('#').unwrap_or((target, ""));
        if secret.is_empty() {
            return Err(format!("{variable} names no secret"));
        }
        Ok(Self {
            variable: variable.to_owned(),
            secret: secret.to_owned(),
            field: (!field.is_empty()).then(|| field.to_owned()),
        })
    }

    /// If a file with values were accepted by mistake, they would reach the audit log and error messages as the names of
    /// secrets. So anything but a plain path needs the scheme.
    fn from_entry(entry: &Entry) -> Result<Self, String> {
        let name = &entry.name;
        let path = entry.value.split('#').next().unwrap_or_default();
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"/_-.".contains(&byte);
        // Keys in base64 have slashes too, but rarely a lower-case word before the first.
        let is_directory = |first: &str| {
            first.starts_with(|letter: char| letter.is_ascii_lowercase())
                && !first.contains(|letter: char| letter.is_ascii_uppercase())
        };
        let has_directory = path.split_once('/').is_some_and(|(first, _)| is_directory(first));
        let is_path = has_directory && path.bytes().all(is_plain);
        if !is_path && !path.starts_with(SCHEME) {
            return Err(format!(
                "{name} does not look like the path of a secret; write {name}={SCHEME}PATH, or store a file of values \
                 with `conclave import env`"
            ));
        }
        Self::new(name, &entry.value)
    }
}

/// Reads a references file, which has the syntax of a .env file.
pub(super) fn read_references(path: &Path) -> Result<Vec<Reference>, CliError> {
    let entries = dotenv::read(path).map_err(|error| CliError::Invalid(error.to_string()))?;
    let parse = |entry: &Entry| {
        Reference::from_entry(entry)
            .map_err(|reason| CliError::Invalid(format!("{}: line {}: {reason}", path.display(), entry.line)))
    };
    entries.iter().map(parse).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_field_follows_the_last_hash_sign() {
        for (text, secret, field) in [
            ("A=app/db", "app/db", None),
            ("A=conclave://db#user", "db", Some("user")),
            ("A=c#/key#", "c#/key", None),
            ("A=a=b#c#d", "a=b#c", Some("d")),
        ] {
            let reference = Reference::parse(text).unwrap();
            assert_eq!(reference.secret, secret);
            assert_eq!(reference.field.as_deref(), field);
        }
        for text in ["A", "=db", "1A=db", "A B=db", "A=", "A=#user"] {
            assert!(Reference::parse(text).is_err(), "{text}");
        }
    }

    #[test]
    fn a_value_in_a_references_file_is_rejected_without_being_quoted() {
        let parse = |value: &str| Reference::from_entry(&dotenv::parse(&format!("A={value}")).unwrap()[0]);
        for path in ["app/db#password", "conclave://db", "'conclave://a b'"] {
            assert!(parse(path).is_ok(), "{path}");
        }
        for value in [
            "hunter2",
            "postgres://ada:pw@db/app",
            "/var/lib",
            "ab/c+d==",
            "aBc/dEf",
        ] {
            assert!(!parse(value).unwrap_err().contains(value), "{value}");
        }
    }
}

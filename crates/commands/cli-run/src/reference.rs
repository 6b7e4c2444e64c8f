//! References to secrets: `NAME=PATH` or `NAME=PATH#FIELD`, in an option, a references file or a project file.

use crate::{
    CliError, fields,
    selection::{Secrets, value_of},
};
use conclave_client::ClientError;
use conclave_env::names::{Variable, is_variable_name};
use zeroize::Zeroizing;

pub(super) const SCHEME: &str = "conclave://";

/// How a file sets a variable.
#[derive(PartialEq, Eq, Debug)]
pub(super) enum Assignment {
    Reference(Reference),
    /// A value that is in the file, and so is no secret. `source` is its place there.
    Literal {
        variable: String,
        value: String,
        source: String,
    },
}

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

    /// The variable with its value.
    pub(super) fn resolve(&self, secrets: &Secrets<'_>) -> Result<Variable, CliError> {
        let Self { variable, secret, .. } = self;
        let secret_value = value_of(secret, secrets)?;
        let (value, source) = match &self.field {
            Some(field) => {
                let value = fields::select(secret_value, field).map_err(|error| {
                    ClientError::NotFound(format!(
                        "cannot set {variable} from the secret {secret:?}: {error}"
                    ))
                })?;
                (value, format!("{secret}#{field}"))
            }
            None => (Zeroizing::new(secret_value.to_vec()), secret.clone()),
        };
        Ok(Variable {
            name: variable.clone(),
            value,
            source,
        })
    }

    pub(super) fn new(variable: &str, target: &str) -> Result<Self, String> {
        check_variable_name(variable)?;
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
}

impl Assignment {
    pub(super) fn variable(&self) -> &str {
        match self {
            Self::Reference(Reference { variable, .. }) | Self::Literal { variable, .. } => variable,
        }
    }

    pub(super) fn secret(&self) -> Option<&str> {
        match self {
            Self::Reference(reference) => Some(&reference.secret),
            Self::Literal { .. } => None,
        }
    }

    /// The variable with its value.
    pub(super) fn resolve(&self, secrets: &Secrets<'_>) -> Result<Variable, CliError> {
        match self {
            Self::Reference(reference) => reference.resolve(secrets),
            Self::Literal {
                variable,
                value,
                source,
            } => Ok(Variable {
                name: variable.clone(),
                value: Zeroizing::new(value.clone().into_bytes()),
                source: source.clone(),
            }),
        }
    }
}

pub(super) fn check_variable_name(variable: &str) -> Result<(), String> {
    if is_variable_name(variable) {
        return Ok(());
    }
    Err(format!(
        "{variable:?} is not a variable name: use letters, digits and _, and do not start with a digit"
    ))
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
}

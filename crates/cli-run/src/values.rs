//! Turns secrets into the program's variables and files, and enforces the rules on their names and values.
//!
//! The order of precedence is `--env` and `--file`, then inherited variables, then everything else. Two sources of the same
//! rank must not set one variable.

use super::reference::Reference;
use crate::{CliError, fields};
use conclave_env::{
    names::{self, Objects, Variable},
    reserved::is_reserved_variable,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    ffi::{OsStr, OsString},
};
use zeroize::Zeroizing;

/// Linux's limit on `NAME=VALUE` with its NUL byte (MAX_ARG_STRLEN).
const ASSIGNMENT_BYTES_MAX: usize = 128 << 10;

/// Secret values, by the name of a variable.
pub(super) type ValueMap = BTreeMap<String, Zeroizing<Vec<u8>>>;

/// The secrets that the options ask for.
#[derive(Default)]
pub(super) struct Selection {
    /// Each is empty or ends with a slash.
    pub prefixes: Vec<String>,
    /// How the secrets under a prefix become variables.
    pub objects: Objects,
    /// From `--fields-of`.
    pub split_secrets: Vec<String>,
    /// From `--env-file`.
    pub referenced: Vec<Reference>,
    /// From `--env`.
    pub explicit: Vec<Reference>,
    /// From `--file`.
    pub files: Vec<Reference>,
}

/// What the program gets from the store.
#[derive(Default)]
pub(super) struct Values {
    pub variables: ValueMap,
    /// Each file's content, by the variable that holds its path.
    pub files: ValueMap,
    /// The variables that keep their inherited values although a secret would set them.
    pub shadowed: BTreeSet<String>,
}

impl Selection {
    /// The secrets that are selected by name instead of by prefix.
    pub(super) fn named_secrets(&self) -> BTreeSet<String> {
        let references = self.referenced.iter().chain(&self.explicit).chain(&self.files);
        let names = references.map(|reference| &reference.secret);
        names.chain(&self.split_secrets).cloned().collect()
    }

    /// Checks that no two options set the same variable.
    pub(super) fn check_options(&self) -> Result<(), CliError> {
        let mut variable_names = BTreeSet::new();
        let mut options = self.explicit.iter().chain(&self.files);
        match options.find(|reference| !variable_names.insert(reference.variable.clone())) {
            Some(Reference { variable, .. }) => Err(CliError::Usage(format!(
                "more than one --env or --file sets {variable}"
            ))),
            None => Ok(()),
        }
    }

    /// Builds the variables and files from the selected secrets' values.
    pub(super) fn resolve(
        &self,
        secrets: &BTreeMap<&str, &[u8]>,
        environment: &BTreeMap<OsString, OsString>,
    ) -> Result<Values, CliError> {
        let mut values = Values::default();
        for reference in &self.files {
            let Variable { name, value, .. } = dereference(reference, secrets)?;
            values.files.insert(name, value);
        }
        for reference in &self.explicit {
            values.set(dereference(reference, secrets)?)?;
        }
        let mut implicit = self.implicit_variables(secrets)?;
        implicit.retain(|Variable { name, .. }| {
            !values.variables.contains_key(name) && !values.files.contains_key(name)
        });
        // A references file may repeat what a prefix provides.
        let mut seen_variables = BTreeSet::new();
        implicit.retain(|variable| seen_variables.insert((variable.name.clone(), variable.source.clone())));
        names::check_collisions(&implicit).map_err(|error| CliError::Invalid(error.to_string()))?;
        for variable in implicit {
            let Variable { name, source, .. } = &variable;
            if is_reserved_variable(name) {
                return Err(CliError::Invalid(format!(
                    "{source:?} would set {name}, which controls what the program loads or trusts; rename the \
                     secret, or if you trust everyone who can write it, add --env {name}={source}"
                )));
            }
            if environment.contains_key(OsStr::new(name)) {
                values.shadowed.insert(variable.name);
            } else {
                values.set(variable)?;
            }
        }
        Ok(values)
    }

    /// The variables whose names are not on the command line.
    fn implicit_variables(&self, secrets: &BTreeMap<&str, &[u8]>) -> Result<Vec<Variable>, CliError> {
        let secret_variables = |prefix: &str, secret: &str| {
            names::variables(prefix, secret, value_of(secret, secrets)?, self.objects)
                .map_err(|error| CliError::Invalid(error.to_string()))
        };
        let mut variables = Vec::new();
        for reference in &self.referenced {
            variables.push(dereference(reference, secrets)?);
        }
        for secret in &self.split_secrets {
            variables.extend(secret_variables(secret, secret)?);
        }
        // A secret is passed as a file to keep it out of the environment, or because it does not fit there.
        let is_file = |secret: &str| self.files.iter().any(|file| file.secret == secret);
        for prefix in &self.prefixes {
            for &secret in secrets.keys() {
                if secret.starts_with(prefix.as_str()) && !is_file(secret) {
                    variables.extend(secret_variables(prefix, secret)?);
                }
            }
        }
        Ok(variables)
    }
}

impl Values {
    /// The variables and files that were added, changed or removed.
    pub(super) fn names_that_differ_from(&self, other: &Self) -> Vec<String> {
        let mut changed_names = BTreeSet::new();
        for (new, old) in [(&self.variables, &other.variables), (&self.files, &other.files)] {
            let names = new.keys().chain(old.keys());
            changed_names.extend(names.filter(|name| new.get(*name) != old.get(*name)).cloned());
        }
        changed_names.into_iter().collect()
    }

    fn set(&mut self, Variable { name, value, source }: Variable) -> Result<(), CliError> {
        let value_bytes_max = ASSIGNMENT_BYTES_MAX.saturating_sub(name.len() + "=\0".len());
        let problem = if value.contains(&0) {
            "contains a NUL byte, which a variable cannot hold".to_owned()
        } else if value.len() > value_bytes_max {
            let bytes = value.len();
            format!("has {bytes} bytes, and the variable {name} can hold only {value_bytes_max}")
        } else {
            self.variables.insert(name, value);
            return Ok(());
        };
        Err(CliError::Invalid(format!(
            "{source:?} {problem}; pass it as a file with --file {name}_FILE={source}"
        )))
    }
}

fn dereference(reference: &Reference, secrets: &BTreeMap<&str, &[u8]>) -> Result<Variable, CliError> {
    let Reference { variable, secret, .. } = reference;
    let secret_value = value_of(secret, secrets)?;
    let value = match &reference.field {
        Some(field) => fields::select(secret_value, field).map_err(|error| {
            let message = format!("cannot set {variable} from the secret {secret:?}: {error}");
            conclave_client::ClientError::NotFound(message)
        })?,
        None => Zeroizing::new(secret_value.to_vec()),
    };
    Ok(Variable {
        name: variable.clone(),
        value,
        source: reference.source(),
    })
}

fn value_of<'a>(secret: &str, secrets: &BTreeMap<&str, &'a [u8]>) -> Result<&'a [u8], CliError> {
    let missing = || CliError::Other(format!("the node's response has no value for {secret:?}"));
    secrets.get(secret).copied().ok_or_else(missing)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn references(texts: &[&str]) -> Vec<Reference> {
        texts.iter().map(|text| Reference::parse(text).unwrap()).collect()
    }

    fn app_prefix() -> Selection {
        Selection {
            prefixes: vec!["app/".to_owned()],
            ..Selection::default()
        }
    }

    /// The assignments or the error, for a program that inherits PORT.
    fn resolve(selection: &Selection, secrets: &[(&str, &str)]) -> Result<String, String> {
        let secrets = secrets.iter().map(|(name, value)| (*name, value.as_bytes()));
        let inherited = BTreeMap::from([("PORT".into(), "1".into())]);
        let values = selection.resolve(&secrets.collect(), &inherited);
        let variables = values.map_err(|error| error.to_string())?.variables.into_iter();
        let assignments =
            variables.map(|(name, value)| format!("{name}={}", String::from_utf8_lossy(&value)));
        Ok(assignments.collect::<Vec<_>>().join(" "))
    }

    #[test]
    fn only_an_option_overrides_an_inherited_variable() {
        let secrets = [("app/A", "a"), ("app/PORT", "2"), ("other/port", "3")];
        let mut selection = app_prefix();
        assert_eq!(resolve(&selection, &secrets).unwrap(), "A=a");
        selection.referenced = references(&["PORT=app/PORT"]);
        assert_eq!(resolve(&selection, &secrets).unwrap(), "A=a");
        selection.explicit = references(&["PORT=other/port"]);
        assert_eq!(resolve(&selection, &secrets).unwrap(), "A=a PORT=3");
    }

    #[test]
    fn only_an_option_sets_a_reserved_variable() {
        let secrets = [("app/ld-preload", "x.so")];
        let mut selection = app_prefix();
        let error = resolve(&selection, &secrets).unwrap_err();
        assert!(error.contains("--env LD_PRELOAD=app/ld-preload"), "{error}");
        selection.explicit = references(&["LD_PRELOAD=app/ld-preload"]);
        assert_eq!(resolve(&selection, &secrets).unwrap(), "LD_PRELOAD=x.so");

        let mut selection = Selection {
            split_secrets: vec!["config".to_owned()],
            ..Selection::default()
        };
        let secrets = [("config", r#"{"NODE_OPTIONS":"x"}"#)];
        assert!(resolve(&selection, &secrets).is_err());
        selection.split_secrets.clear();
        selection.referenced = references(&["PATH=config"]);
        assert!(resolve(&selection, &secrets).is_err());
    }

    #[test]
    fn a_collision_is_an_error_until_an_option_settles_it() {
        let secrets = [("app/a-b", "1"), ("app/a/b", "2")];
        let mut selection = app_prefix();
        let error = resolve(&selection, &secrets).unwrap_err();
        assert!(error.contains("app/a-b") && error.contains("app/a/b"), "{error}");
        selection.explicit = references(&["A_B=app/a/b"]);
        assert_eq!(resolve(&selection, &secrets).unwrap(), "A_B=2");
        selection.files = references(&["A_B=app/a-b"]);
        assert!(selection.check_options().is_err());
    }

    #[test]
    fn values_that_no_variable_can_hold_need_a_file() {
        let largest = "x".repeat(ASSIGNMENT_BYTES_MAX - "A=\0".len());
        assert!(resolve(&app_prefix(), &[("app/A", largest.as_str())]).is_ok());
        for value in ["a\0b".to_owned(), format!("{largest}x")] {
            let (mut selection, secrets) = (app_prefix(), [("app/A", value.as_str())]);
            let error = resolve(&selection, &secrets).unwrap_err();
            assert!(error.contains("--file A_FILE=app/A"), "{error}");
            selection.files = references(&["A_FILE=app/A"]);
            assert_eq!(resolve(&selection, &secrets).unwrap(), "");
        }
    }
}

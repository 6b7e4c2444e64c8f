//! The program's variables and files, and the limits of their values.
//!
//! The order of precedence is `--env`, `--file` and `--credentials`, then inherited variables, then the layers of the selection.

use crate::{
    CliError,
    credentials::CredentialVariables,
    selection::{Secrets, Selection},
};
use conclave_env::names::Variable;
use std::{
    collections::{BTreeMap, BTreeSet},
    ffi::{OsStr, OsString},
};
use zeroize::Zeroizing;

/// Linux's limit on `NAME=VALUE` with its NUL byte (MAX_ARG_STRLEN).
const ASSIGNMENT_BYTES_MAX: usize = 128 << 10;

/// Secret values, by the name of a variable.
pub(super) type ValueMap = BTreeMap<String, Zeroizing<Vec<u8>>>;

/// What the program gets from the store.
#[derive(Clone, Default)]
pub(super) struct Values {
    pub variables: ValueMap,
    /// Each file's content, by the variable that holds its path.
    pub files: ValueMap,
    /// The variables that keep their inherited values, each with the secret that would set it. Only templates get those.
    pub shadowed: ValueMap,
    /// The variables and files that are not secret as a whole: literals, certificates and rendered templates.
    pub unmasked: BTreeSet<String>,
    /// The variables that a template names.
    pub templated: BTreeSet<String>,
}

impl Values {
    /// Combines the options' secrets, the variables of the layers, and the environment that the program inherits.
    pub(super) fn new(
        selection: &Selection,
        secrets: &Secrets<'_>,
        layered_variables: Vec<Variable>,
        environment: &BTreeMap<OsString, OsString>,
    ) -> Result<Self, CliError> {
        let mut values = Self::default();
        for reference in &selection.files {
            let Variable { name, value, .. } = reference.resolve(secrets)?;
            values.files.insert(name, value);
        }
        for reference in &selection.explicit {
            values.set(reference.resolve(secrets)?)?;
        }
        for variable in layered_variables {
            if selection.is_literal(&variable) {
                values.unmasked.insert(variable.name.clone());
            }
            if environment.contains_key(OsStr::new(&variable.name)) {
                values.shadowed.insert(variable.name, variable.value);
            } else {
                values.set(variable)?;
            }
        }
        Ok(values)
    }

    /// Sets and removes the variables of dynamic credentials.
    pub(super) fn with_credentials(mut self, variables: CredentialVariables) -> Self {
        for (name, value) in variables {
            self.shadowed.remove(&name);
            self.unmasked.remove(&name);
            match value {
                Some(value) => self.variables.insert(name, value),
                None => self.variables.remove(&name),
            };
        }
        self
    }

    /// Every secret value, with its variable.
    pub(super) fn secrets(&self) -> impl Iterator<Item = (&str, &[u8])> {
        let values = self.variables.iter().chain(&self.shadowed).chain(&self.files);
        let secrets = values.filter(|(name, _)| !self.unmasked.contains(*name));
        secrets.map(|(name, value)| (name.as_str(), value.as_slice()))
    }

    /// Whether a program that was started with `old` misses a change, although its files are rewritten.
    pub(super) fn has_stale_variables(&self, old: &Self) -> bool {
        let mut names = self.variables.keys().chain(old.variables.keys());
        names
            .any(|name| self.variables.get(name) != old.variables.get(name) && !self.templated.contains(name))
    }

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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        reference::{Assignment, Reference},
        selection::Layer,
    };

    fn references(texts: &[&str]) -> Vec<Reference> {
        texts.iter().map(|text| Reference::parse(text).unwrap()).collect()
    }

    fn references_file(text: &str) -> Layer {
        Layer::Assignments(vec![Assignment::Reference(Reference::parse(text).unwrap())])
    }

    fn prefixes(prefixes: &[&str]) -> Selection {
        let prefixes: Vec<String> = prefixes.iter().map(ToString::to_string).collect();
        Selection {
            layers: Layer::of(&prefixes, false, &[]),
            ..Selection::default()
        }
    }

    fn app_prefix() -> Selection {
        prefixes(&["app/"])
    }

    /// The assignments or the error, for a program that inherits PORT.
    fn resolve(selection: &Selection, secrets: &[(&str, &str)]) -> Result<String, String> {
        let secrets: Secrets<'_> = secrets
            .iter()
            .map(|(name, value)| (*name, value.as_bytes()))
            .collect();
        let inherited = BTreeMap::from([("PORT".into(), "1".into())]);
        let variables = selection.layered_variables(&secrets, &BTreeSet::new());
        let values = variables.and_then(|variables| Values::new(selection, &secrets, variables, &inherited));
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
        selection.layers.push(references_file("PORT=app/PORT"));
        assert_eq!(resolve(&selection, &secrets).unwrap(), "A=a");
        selection.explicit = references(&["PORT=other/port"]);
        assert_eq!(resolve(&selection, &secrets).unwrap(), "A=a PORT=3");
    }

    #[test]
    fn only_an_option_sets_a_reserved_variable() {
        let secrets = [("app/ld-preload", "x.so")];
        let mut selection = app_prefix();
        let error = resolve(&selection, &secrets).unwrap_err();
        assert!(error.contains("--allow LD_PRELOAD"), "{error}");
        selection.explicit = references(&["LD_PRELOAD=app/ld-preload"]);
        assert_eq!(resolve(&selection, &secrets).unwrap(), "LD_PRELOAD=x.so");

        let mut selection = Selection {
            layers: vec![Layer::Fields("config".to_owned())],
            ..Selection::default()
        };
        let secrets = [("config", r#"{"NODE_OPTIONS":"x"}"#)];
        assert!(resolve(&selection, &secrets).is_err());
        selection.layers = vec![references_file("PATH=config")];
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
    fn a_later_layer_wins_on_request_but_not_within_a_layer() {
        let secrets = [
            ("a/X", "1"),
            ("a/Y", "1"),
            ("b/X", "2"),
            ("c/x-y", "3"),
            ("c/x/y", "4"),
        ];
        assert!(
            resolve(&prefixes(&["a", "b"]), &secrets)
                .unwrap_err()
                .contains("--override")
        );
        let overriding = |layers: &[&str]| Selection {
            is_overriding: true,
            ..prefixes(layers)
        };
        assert_eq!(resolve(&overriding(&["a", "b"]), &secrets).unwrap(), "X=2 Y=1");
        assert_eq!(
            resolve(&overriding(&["a", "b", "a"]), &secrets).unwrap(),
            "X=1 Y=1"
        );
        assert!(resolve(&overriding(&["a", "c"]), &secrets).is_err());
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

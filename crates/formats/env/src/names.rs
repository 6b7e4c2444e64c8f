//! The mapping from secrets and their fields to environment variables.
//!
//! | prefix | secret | variable |
//! |---|---|---|
//! | `app/` | `app/API_KEY` | `API_KEY` |
//! | `app/` | `app/apiKey` | `apiKey` |
//! | `app/` | `app/db/read-only.url` | `DB_READ_ONLY_URL` |
//! | `app/` | `app/db`, split, with the field `user` | `DB_USER` |
//! | `app/db` | `app/db`, with the field `USER` | `USER` |
//!
//! A name that is already valid keeps its case, so that a program gets exactly the variables of an imported file.

use crate::EnvError;
use conclave_types::object::{Object, decode_json_string};
use std::collections::BTreeMap;
use zeroize::Zeroizing;

/// An environment variable with a secret value.
pub struct Variable {
    pub name: String,
    pub value: Zeroizing<Vec<u8>>,
    /// Where the value comes from, for messages: `SECRET` or `SECRET#FIELD`.
    pub source: String,
}

/// How a value that is a JSON object becomes variables.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Objects {
    /// One variable with the exact bytes, as for any other value. Programs expect this of credentials in JSON.
    #[default]
    Whole,
    /// One variable per field.
    Split,
}

/// Whether every shell accepts this as the name of a variable.
pub fn is_variable_name(name: &str) -> bool {
    name.starts_with(|first: char| !first.is_ascii_digit())
        && name
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
}

/// Ends a non-empty prefix with a slash, so that `app/dev` does not match `app/development`.
pub fn directory(prefix: &str) -> String {
    if prefix.is_empty() || prefix.ends_with('/') {
        prefix.to_owned()
    } else {
        format!("{prefix}/")
    }
}

/// Whether a name has an empty, `.` or `..` segment, which Vault's and Scaleway's APIs cannot list.
pub fn has_unlistable_segment(name: &str) -> bool {
    name.split('/').any(|segment| matches!(segment, "" | "." | ".."))
}

/// The variable for a secret's name below a prefix. `None` if that is empty or not ASCII.
pub fn variable_name(relative: &str) -> Option<String> {
    if is_variable_name(relative) {
        return Some(relative.to_owned());
    }
    if relative.is_empty() || !relative.is_ascii() {
        return None;
    }
    let mut name = relative
        .to_ascii_uppercase()
        .replace(|character: char| !character.is_ascii_alphanumeric(), "_");
    if name.starts_with(|first: char| first.is_ascii_digit()) {
        name.insert(0, '_');
    }
    Some(name)
}

/// The variables of one secret. If `prefix` is the secret's whole name, they are its fields.
///
/// A string field gives its text, and any other field its JSON.
///
/// # Errors
/// A name is not ASCII, or fields are required and the value is not a JSON object.
pub fn variables(
    prefix: &str,
    secret: &str,
    value: &[u8],
    objects: Objects,
) -> Result<Vec<Variable>, EnvError> {
    let relative = secret.strip_prefix(prefix).unwrap_or(secret);
    let is_split = objects == Objects::Split || relative.is_empty();
    let Some(object) = is_split.then(|| Object::parse(value).ok()).flatten() else {
        if relative.is_empty() {
            return Err(EnvError(format!(
                "the secret {secret:?} has no fields to name variables after, because it is not a JSON object"
            )));
        }
        return Ok(vec![variable(relative, value, secret.to_owned())?]);
    };
    let fields = object.fields().map(|(field, json)| {
        let field = field.as_str();
        let text = decode_json_string(json);
        let value = text.as_ref().map_or(json, |text| text.as_str());
        let path = match relative {
            "" => field.to_owned(),
            relative => format!("{relative}/{field}"),
        };
        variable(&path, value.as_bytes(), format!("{secret}#{field}"))
    });
    fields.collect()
}

/// Checks that no two variables have the same name.
///
/// # Errors
/// The error names the variable and both sources.
pub fn check_collisions(variables: &[Variable]) -> Result<(), EnvError> {
    let mut sources = BTreeMap::new();
    for Variable { name, source, .. } in variables {
        if let Some(first) = sources.insert(name, source) {
            return Err(EnvError(format!(
                "{first:?} and {source:?} would both set the variable {name}; rename one of them"
            )));
        }
    }
    Ok(())
}

fn variable(relative: &str, value: &[u8], source: String) -> Result<Variable, EnvError> {
    let Some(name) = variable_name(relative) else {
        return Err(EnvError(format!(
            "no variable can be named after {source:?}, because the name is empty or not ASCII; rename it"
        )));
    };
    Ok(Variable {
        name,
        value: Zeroizing::new(value.to_vec()),
        source,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn mapped(prefix: &str, secret: &str, value: &str, objects: Objects) -> Result<Vec<String>, EnvError> {
        let variables = variables(prefix, secret, value.as_bytes(), objects)?;
        let lines = variables
            .iter()
            .map(|variable| format!("{}={}", variable.name, String::from_utf8_lossy(&variable.value)));
        Ok(lines.collect())
    }

    #[test]
    fn valid_names_are_kept_and_others_are_converted() {
        for (relative, name) in [
            ("API_KEY", "API_KEY"),
            ("apiKey", "apiKey"),
            ("db/read-only.url", "DB_READ_ONLY_URL"),
            ("2fa", "_2FA"),
            ("a=b", "A_B"),
        ] {
            assert_eq!(variable_name(relative).as_deref(), Some(name));
        }
        assert_eq!(variable_name(""), None);
        assert_eq!(variable_name("clé"), None);
    }

    #[test]
    fn a_prefix_is_a_directory() {
        assert_eq!(["", "app", "app/"].map(directory), ["", "app/", "app/"]);
    }

    #[test]
    fn objects_are_split_only_on_request() {
        let json = r#"{ "user": "a\nb", "port": 5432 }"#;
        let whole = mapped("app/", "app/db", json, Objects::Whole);
        assert_eq!(whole.unwrap(), [format!("db={json}")]);
        let split = mapped("app/", "app/db", json, Objects::Split);
        assert_eq!(split.unwrap(), ["DB_USER=a\nb", "DB_PORT=5432"]);
        let fields = mapped("app/db", "app/db", json, Objects::Whole);
        assert_eq!(fields.unwrap(), ["user=a\nb", "port=5432"]);
        assert_eq!(
            mapped("app/", "app/A", "text", Objects::Split).unwrap(),
            ["A=text"]
        );
        assert!(mapped("app/A", "app/A", "text", Objects::Split).is_err());
    }

    #[test]
    fn a_collision_names_both_secrets() {
        let mut all = variables("app/", "app/db-url", b"1", Objects::Whole).unwrap();
        assert_eq!(check_collisions(&all), Ok(()));
        all.extend(variables("app/", "app/db", br#"{"url":"2"}"#, Objects::Split).unwrap());
        let error = check_collisions(&all).unwrap_err().to_string();
        for part in ["app/db-url", "app/db#url", "DB_URL"] {
            assert!(error.contains(part), "{error}");
        }
    }

    proptest! {
        #[test]
        fn every_ascii_name_gives_a_valid_variable(relative in "[\\x00-\\x7f]{1,12}") {
            prop_assert!(variable_name(&relative).is_some_and(|name| is_variable_name(&name)));
        }
    }
}

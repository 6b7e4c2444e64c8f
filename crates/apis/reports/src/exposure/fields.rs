//! Compares the fields of two values. Nested objects are compared field by field, and arrays element by element.

use conclave_service::operations::SecretMetadata;
use conclave_types::{
    object::{Object, decode_json_string},
    plaintext::Plaintext,
};
use serde_json::value::RawValue;
use std::{
    collections::{BTreeSet, HashSet},
    rc::Rc,
};
use zeroize::Zeroizing;

/// The strings, numbers and constants in a value. A value that is no object has the one field that Vault's API shows.
pub(super) struct Fields(Vec<Field>);

struct Field {
    /// Its keys, joined by dots. The elements of an array have the array's path.
    path: Rc<str>,
    value: Zeroizing<String>,
}

/// The paths that a secret's metadata marks as not secret. Each includes the fields below it.
#[derive(Default)]
pub(super) struct NonSecretPaths(Vec<String>);

/// The fields of a version in use that have a value which was read, by path.
#[derive(Default)]
pub(super) struct UnchangedFields {
    pub secret: BTreeSet<String>,
    pub non_secret: BTreeSet<String>,
}

/// The key in a secret's custom metadata that lists its non-secret fields, separated by commas. APIs without custom
/// metadata set it as the tag `non_secret_fields=LIST`.
const NON_SECRET_FIELDS: &str = "non_secret_fields";
/// The length at which a path is truncated.
const PATH_CHARS_MAX: usize = 128;

impl Fields {
    pub(super) fn of(value: &Plaintext) -> Self {
        let mut fields = Self(Vec::new());
        fields.add_object("", &Object::of_value(value));
        fields
    }

    pub(super) fn get(&self, path: &str) -> Option<&str> {
        self.0.iter().find(|field| &*field.path == path).map(Field::text)
    }

    fn add_object(&mut self, prefix: &str, object: &Object) {
        for (name, json) in object.fields() {
            let path: String = prefix.chars().chain(name.chars()).take(PATH_CHARS_MAX).collect();
            self.add(&Rc::from(path), json);
        }
    }

    /// The depth of the recursion is bounded, because that of an [`Object`] is.
    fn add(&mut self, path: &Rc<str>, json: &str) {
        if json.starts_with('{')
            && let Ok(object) = Object::parse(json.as_bytes())
        {
            self.add_object(&format!("{path}."), &object);
        } else if json.starts_with('[')
            && let Ok(elements) = serde_json::from_str::<Vec<&RawValue>>(json)
        {
            for element in elements {
                self.add(path, element.get());
            }
        } else {
            let value = decode_json_string(json).unwrap_or_else(|| Zeroizing::new(json.to_owned()));
            let path = path.clone();
            self.0.push(Field { path, value });
        }
    }
}

impl Field {
    /// The value without surrounding white space, because adding or removing a final newline is no rotation.
    fn text(&self) -> &str {
        self.value.trim()
    }
}

impl NonSecretPaths {
    pub(super) fn of(metadata: &SecretMetadata) -> Self {
        let tags = metadata.tags.iter();
        let tag_lists = tags.filter_map(|tag| tag.strip_prefix(NON_SECRET_FIELDS)?.strip_prefix('='));
        let custom = metadata.custom.get(NON_SECRET_FIELDS).map(String::as_str);
        let paths = tag_lists
            .chain(custom)
            .flat_map(|list| list.split(','))
            .map(str::trim);
        Self(paths.filter(|path| !path.is_empty()).map(str::to_owned).collect())
    }

    pub(super) fn add(&mut self, path: &str) {
        self.0.push(path.to_owned());
    }

    fn contains(&self, path: &str) -> bool {
        let mut rests = self
            .0
            .iter()
            .filter_map(|prefix| path.strip_prefix(prefix.as_str()));
        rests.any(|rest| rest.is_empty() || rest.starts_with('.'))
    }
}

impl UnchangedFields {
    /// Adds the fields of `in_use` that have a value from `exposed_fields`, also if it moved to another field.
    pub(super) fn add(&mut self, exposed_fields: &Fields, in_use: &Fields, non_secret: &NonSecretPaths) {
        let by_path: HashSet<_> = exposed_fields
            .0
            .iter()
            .map(|field| (&*field.path, field.text()))
            .collect();
        let secret_fields = exposed_fields
            .0
            .iter()
            .filter(|field| !non_secret.contains(&field.path));
        // Unrelated fields often share these.
        let is_distinctive = |text: &&str| !["", "null", "true", "false"].contains(text);
        let secret_values: HashSet<_> = secret_fields.map(Field::text).filter(is_distinctive).collect();
        for field in &in_use.0 {
            let is_unchanged = by_path.contains(&(&*field.path, field.text()));
            if is_unchanged && non_secret.contains(&field.path) {
                self.non_secret.insert(field.path.to_string());
            } else if is_unchanged || secret_values.contains(field.text()) {
                self.secret.insert(field.path.to_string());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The unchanged secret and non-secret fields, if `host` and `tls` are marked.
    fn unchanged(exposed: &str, in_use: &str) -> (String, String) {
        let fields = |text: &str| Fields::of(&Plaintext::new(text.as_bytes().to_vec()));
        let metadata = SecretMetadata {
            tags: vec!["non_secret_fields=host, tls".to_owned()],
            ..SecretMetadata::default()
        };
        let mut unchanged = UnchangedFields::default();
        unchanged.add(&fields(exposed), &fields(in_use), &NonSecretPaths::of(&metadata));
        let join = |paths: BTreeSet<String>| Vec::from_iter(paths).join(",");
        (join(unchanged.secret), join(unchanged.non_secret))
    }

    #[test]
    fn a_value_is_found_in_any_field_and_spelling() {
        for (exposed, in_use, secret, non_secret) in [
            ("old", "new", "", ""),
            ("old\n", r#"{"password":"old"}"#, "password", ""),
            (r#"{"a":"x"}"#, r#"{"a":"\u0078"}"#, "a", ""),
            (r#"{"pin":1234}"#, r#"{"pin":"1234"}"#, "pin", ""),
            (r#"{"a":"x"}"#, r#"{"a":"y","previous":"x"}"#, "previous", ""),
            (r#"{"a":"x"}"#, r#"{"host":"x"}"#, "host", ""),
            (
                r#"{"db":{"a":"x","b":1}}"#,
                r#"{"db":{"a":"x","b":2}}"#,
                "db.a",
                "",
            ),
            (
                r#"{"keys":["x","y"]}"#,
                r#"{"keys":["z",{"old":"x"}]}"#,
                "keys.old",
                "",
            ),
            (r#"{"a":true}"#, r#"{"b":true}"#, "", ""),
            (r#"{"host":"h"}"#, r#"{"host":"h","replica":"h"}"#, "", "host"),
            (
                r#"{"tls":{"on":1},"hosts":2}"#,
                r#"{"tls":{"on":1},"hosts":2}"#,
                "hosts",
                "tls.on",
            ),
        ] {
            let expected = (secret.to_owned(), non_secret.to_owned());
            assert_eq!(unchanged(exposed, in_use), expected, "{exposed} {in_use}");
        }
    }
}

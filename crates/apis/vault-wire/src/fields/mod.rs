//! The fields of a request body, parsed as leniently as Vault parses them.
//!
//! A number may be quoted, `null` counts as missing, and `true` is 1. A value that cannot be converted to the
//! field's type is an error.
//!
//! | module | purpose |
//! |---|---|
//! | `collections` | list and map fields |
//! | `duration` | duration fields |
//! | `field` | a field's name, type and class |
//! | `hints` | what a form needs to know about a field |
//! | `check` | validation against a route's fields |
//! | `codec` | conversions to and from stored values |
//! | `table` | the settings of one resource |

mod check;
pub mod codec;
mod collections;
mod duration;
mod field;
mod hints;
mod table;

pub use collections::Pairs;
pub use conclave_vault_policy::field_types::{
    Kind, batch_items, decode_base64, parse_flag, parse_integer, scalar_text,
};
pub use field::{Class, Field, Location, SNAPSHOT_FIELDS, field};
pub use table::{Setting, Table, setting};

use super::errors::{VaultError, invalid};
use conclave_cluster::model::Version;
use conclave_types::object::{Object, ObjectError};
use std::sync::Arc;
use zeroize::Zeroizing;

/// The nesting depth at which a body contains a secret's value.
const VALUE_NESTING_DEPTH: usize = 1;

/// The top-level fields of a request body.
pub struct Fields(Option<Arc<Object>>);

impl From<Object> for Fields {
    fn from(object: Object) -> Self {
        Self(Some(Arc::new(object)))
    }
}

/// What [`Fields`] are read from: a request's [`Body`](super::body::Body), which is already parsed, or JSON text.
pub trait FieldSource {
    /// `None`: there are no fields.
    fn to_object(&self) -> Result<Option<Arc<Object>>, VaultError>;

    /// The whole object as a value to store. It must have a field.
    fn to_data(&self) -> Result<Object, VaultError> {
        let object = self
            .to_object()?
            .filter(|object| object.fields().next().is_some());
        let object = object.ok_or_else(|| invalid("missing data fields"))?;
        object.copy_as_value().map_err(VaultError::Json)
    }
}

impl FieldSource for [u8] {
    fn to_object(&self) -> Result<Option<Arc<Object>>, VaultError> {
        let object = parse_json(self, usize::MAX).map_err(VaultError::Json)?;
        Ok(object.map(Arc::new))
    }
}

impl<const LENGTH: usize> FieldSource for [u8; LENGTH] {
    fn to_object(&self) -> Result<Option<Arc<Object>>, VaultError> {
        self.as_slice().to_object()
    }
}

/// `{}`.
pub fn empty_object() -> Object {
    Object::parse(b"{}").expect("the literal is a JSON object")
}

/// Parses a JSON body with at most `values_max` values. `None`: it is empty.
pub(super) fn parse_json(body: &[u8], values_max: usize) -> Result<Option<Object>, ObjectError> {
    // Go clients send `null` for a request without parameters, such as `vault write -f`.
    if matches!(body.trim_ascii(), b"" | b"null") {
        return Ok(None);
    }
    Object::parse_limited(VALUE_NESTING_DEPTH, values_max, body).map(Some)
}

impl Fields {
    /// An empty body has no fields.
    pub fn read(body: &(impl FieldSource + ?Sized)) -> Result<Self, VaultError> {
        body.to_object().map(Self)
    }

    /// Selects the named fields. Returns `None` if the body has none of them.
    pub fn select(&self, names: &[&str]) -> Option<Self> {
        let mut selection: Option<Object> = None;
        for name in names {
            if let Some(value) = self.raw_json(name) {
                selection = Some(selection.unwrap_or_else(empty_object).with(name, value));
            }
        }
        selection.map(Self::from)
    }

    /// Each field's name and raw JSON. A lookup by name scans the body, so this is faster for reading many fields.
    pub fn entries(&self) -> impl Iterator<Item = (Zeroizing<String>, &str)> {
        self.0.iter().flat_map(|object| object.fields())
    }

    /// The raw JSON of a field.
    fn raw_json(&self, name: &str) -> Option<&str> {
        self.0.as_ref()?.field(name)
    }

    /// Parses an object field. `null` counts as missing.
    pub fn object(&self, name: &'static str) -> Result<Option<Object>, VaultError> {
        let Some(object) = self.0.as_ref() else {
            return Ok(None);
        };
        match object.field(name) {
            None | Some("null") => Ok(None),
            Some(_) => match object.object_in(name) {
                Some(object) => Ok(Some(object)),
                None => Err(VaultError::field(name, "it must be an object")),
            },
        }
    }

    /// The fields of a nested object that Vault decodes into a Go struct, which matches names case-insensitively.
    pub fn nested_ignoring_case(&self, name: &'static str) -> Result<Option<Self>, VaultError> {
        let Some(object) = self.object(name)? else {
            return Ok(None);
        };
        let object = object.with_lowercase_keys();
        let object = object.map_err(|_| VaultError::field(name, "two of its keys differ only in case"))?;
        Ok(Some(object.into()))
    }

    /// Parses a string field. A number is taken as written, and `null` counts as missing.
    pub fn string(&self, name: &'static str) -> Result<Option<Zeroizing<String>>, VaultError> {
        match self.raw_json(name) {
            None | Some("null") => Ok(None),
            Some(text) => scalar_text(text)
                .map(Some)
                .ok_or_else(|| VaultError::field(name, "it must be a string")),
        }
    }

    /// Parses an integer field.
    pub fn integer(&self, name: &'static str) -> Result<Option<i64>, VaultError> {
        let Some(text) = self.raw_json(name) else {
            return Ok(None);
        };
        parse_integer(text)
            .map(Some)
            .ok_or_else(|| VaultError::field(name, "it must be a whole number"))
    }

    /// Parses a boolean field.
    pub fn flag(&self, name: &'static str) -> Result<Option<bool>, VaultError> {
        let Some(text) = self.raw_json(name) else {
            return Ok(None);
        };
        let text = if text == "null" {
            ""
        } else {
            text.trim_matches('"')
        };
        parse_flag(text)
            .map(Some)
            .ok_or_else(|| VaultError::field(name, "it must be true or false"))
    }

    /// Whether a field is present and not `null`, `false` or an empty string.
    pub fn is_truthy(&self, name: &str) -> bool {
        let json = self.raw_json(name).unwrap_or("null");
        !matches!(json.trim_matches('"'), "null" | "false" | "")
    }

    /// Returns a warning that names the fields that are not in `known_names`, if there are any.
    pub fn unknown_field_warnings(&self, known_names: &[&str]) -> Vec<String> {
        let names = self.entries().map(|(name, _)| name);
        let mut unknown: Vec<Zeroizing<String>> = names
            .filter(|name| !known_names.contains(&name.as_str()))
            .collect();
        unknown.sort_unstable_by(|a, b| a.as_str().cmp(b.as_str()));
        if unknown.is_empty() {
            return Vec::new();
        }
        let names: Vec<&str> = unknown.iter().map(|name| name.as_str()).collect();
        vec![format!(
            "Endpoint ignored these unrecognized parameters: [{}]",
            names.join(" ")
        )]
    }
}

/// Converts a version number. Returns `None` if it is out of range.
pub(super) fn version(number: i64) -> Option<Version> {
    u32::try_from(number).ok().and_then(Version::new)
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    pub(super) fn fields(body: &str) -> Fields {
        Fields::read(body.as_bytes()).unwrap_or_else(|error| panic!("{error:?}"))
    }

    pub(crate) fn invalid_field(error: VaultError) -> &'static str {
        match error {
            VaultError::Field { name, .. } => name,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn data_is_any_object_with_a_field() {
        let data = |body: &str| body.as_bytes().to_data();
        assert_eq!(
            data(r#"{"data": {"a": 1.50}}"#).unwrap().as_str(),
            r#"{"data":{"a":1.50}}"#
        );
        for nothing in ["", " ", "{}", "null"] {
            assert!(
                matches!(data(nothing), Err(VaultError::Operation(_))),
                "{nothing:?}"
            );
        }
        for malformed in ["[]", "\"a\"", "{", r#"{"a":1,"a":2}"#] {
            assert!(matches!(data(malformed), Err(VaultError::Json(_))), "{malformed}");
        }
    }

    #[test]
    fn data_is_nested_no_deeper_than_a_stored_value() {
        for depth in 126..=130 {
            let body = format!("{}1{}", r#"{"a":"#.repeat(depth), "}".repeat(depth));
            assert_eq!(
                body.as_bytes().to_data().is_ok(),
                Object::parse(body.as_bytes()).is_ok(),
                "{depth}"
            );
        }
    }

    #[test]
    fn only_the_named_fields_are_selected() {
        let all = fields(r#"{"a":"x","b":[1, 2],"c":null}"#);
        let selected = all.select(&["b", "c", "d"]).unwrap();
        assert_eq!(
            ["a", "b", "c", "d"].map(|name| selected.raw_json(name)),
            [None, Some("[1,2]"), Some("null"), None]
        );
        assert!(all.select(&["d"]).is_none());
    }

    #[test]
    fn numbers_may_be_in_quotes() {
        for (text, number) in [
            ("3", 3),
            ("\"3\"", 3),
            ("-1", -1),
            ("null", 0),
            ("\"\"", 0),
            ("true", 1),
        ] {
            let read = fields(&format!("{{\"cas\":{text}}}")).integer("cas");
            assert_eq!(read.unwrap(), Some(number), "{text}");
        }
        for text in ["\"three\"", "1.5", "[1]", "{}", "1e3", "99999999999999999999"] {
            let read = fields(&format!("{{\"cas\":{text}}}")).integer("cas");
            assert_eq!(invalid_field(read.unwrap_err()), "cas", "{text}");
        }
    }

    #[test]
    fn a_body_may_be_empty() {
        for nothing in ["", " ", "null", "{}", "{\"a\":null}"] {
            assert!(fields(nothing).string("a").unwrap().is_none(), "{nothing:?}");
        }
        assert!(matches!(Fields::read(b"[]"), Err(VaultError::Json(_))));
    }

    #[test]
    fn fields_must_have_the_expected_type() {
        let kinds = [
            (Kind::Text, "\"a\"", "{}"),
            (Kind::Texts, "[\"a\"]", "{}"),
            (Kind::Integer, "1", "\"a\""),
            (Kind::Flag, "true", "\"a\""),
            (Kind::Duration, "\"1h\"", "\"a\""),
            (Kind::Pairs, "{\"a\":\"b\"}", "[1]"),
            (Kind::Object, "{\"a\":[]}", "[1]"),
        ];
        for (kind, right, wrong) in kinds {
            let known = [field("x", kind, "")];
            for (value, is_right) in [(right, true), ("null", true), (wrong, false)] {
                let checked = fields(&format!("{{\"x\":{value}}}")).check(&known);
                assert_eq!(checked.is_ok(), is_right, "{kind:?} {value}");
            }
        }
    }

    #[test]
    fn unknown_fields_cause_a_warning() {
        let fields = fields(r#"{"data":{},"ttl":1,"a":2}"#);
        assert_eq!(
            fields.unknown_field_warnings(&["data"]),
            ["Endpoint ignored these unrecognized parameters: [a ttl]"]
        );
        assert!(fields.unknown_field_warnings(&["data", "ttl", "a"]).is_empty());
    }

    #[test]
    fn string_fields_are_scalars() {
        let fields = fields(r#"{"a":"x","b":5,"d":{},"g":null}"#);
        assert_eq!(fields.string("a").unwrap().unwrap().as_str(), "x");
        assert_eq!(fields.string("b").unwrap().unwrap().as_str(), "5");
        assert!(fields.string("g").unwrap().is_none() && fields.string("z").unwrap().is_none());
        assert_eq!(invalid_field(fields.string("d").map(drop).unwrap_err()), "d");
    }
}

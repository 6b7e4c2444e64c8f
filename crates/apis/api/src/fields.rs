//! Typed access to the fields of a JSON request body.
//!
//! A missing field and `null` are both `None`, unknown fields are ignored, and no value is converted to another type. Each
//! API turns [`FieldTypeError`] into an error message of its own.

use conclave_types::object::{self, Object};
use serde::Deserialize;
use zeroize::Zeroizing;

/// The fields of a JSON object, in memory that is wiped. The default has none.
#[derive(Default)]
pub struct Fields(Option<Object>);

/// A field's value does not have the requested type.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FieldTypeError;

impl From<Object> for Fields {
    fn from(object: Object) -> Self {
        Self(Some(object))
    }
}

impl Fields {
    /// Whether the field is present, even if it is `null`.
    pub fn has(&self, name: &str) -> bool {
        self.0.as_ref().is_some_and(|object| object.field(name).is_some())
    }

    /// The names of all fields, in their order.
    pub fn names(&self) -> impl Iterator<Item = Zeroizing<String>> {
        self.0.iter().flat_map(Object::fields).map(|(name, _)| name)
    }

    /// A field's JSON text.
    pub fn json(&self, name: &str) -> Option<&str> {
        self.0.as_ref()?.field(name).filter(|json| *json != "null")
    }

    /// A string, which may be a secret.
    pub fn string(&self, name: &str) -> Result<Option<Zeroizing<String>>, FieldTypeError> {
        self.read(name, object::decode_json_string)
    }

    /// A nested object.
    pub fn object(&self, name: &str) -> Result<Option<Object>, FieldTypeError> {
        self.read(name, |_| self.0.as_ref()?.object_in(name))
    }

    /// A boolean, a number or a list. Not for secrets: serde does not wipe its copies.
    pub fn parse<'a, T: Deserialize<'a>>(&'a self, name: &str) -> Result<Option<T>, FieldTypeError> {
        self.read(name, |json| serde_json::from_str(json).ok())
    }

    fn read<'a, T>(
        &'a self,
        name: &str,
        convert: impl FnOnce(&'a str) -> Option<T>,
    ) -> Result<Option<T>, FieldTypeError> {
        self.json(name)
            .map(|json| convert(json).ok_or(FieldTypeError))
            .transpose()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fields(json: &str) -> Fields {
        Object::parse(json.as_bytes()).unwrap().into()
    }

    #[test]
    fn a_missing_field_and_null_are_none() {
        for (fields, is_present) in [
            (Fields::default(), false),
            (fields(r#"{"b":1}"#), false),
            (fields(r#"{"a":null}"#), true),
        ] {
            assert_eq!(fields.has("a"), is_present);
            assert_eq!(fields.json("a"), None);
            assert_eq!(fields.string("a"), Ok(None));
            assert_eq!(fields.parse::<bool>("a"), Ok(None));
            assert!(matches!(fields.object("a"), Ok(None)));
        }
    }

    #[test]
    fn a_value_is_read_only_as_its_own_type() {
        let fields = fields(r#"{"string":"\u0031","number":1,"flag":true,"list":["1"],"object":{}}"#);
        assert_eq!(fields.names().count(), 5);
        for name in fields.names() {
            let types = [
                ("string", fields.string(&name).is_ok()),
                ("number", fields.parse::<u32>(&name).is_ok()),
                ("flag", fields.parse::<bool>(&name).is_ok()),
                ("list", fields.parse::<Vec<String>>(&name).is_ok()),
                ("object", fields.object(&name).is_ok()),
            ];
            for (kind, is_read) in types {
                assert_eq!(is_read, kind == name.as_str(), "{} as {kind}", *name);
            }
        }
        assert_eq!(fields.string("string").unwrap().unwrap().as_str(), "1");
    }
}

//! The fields of a secret's value. They are those that the Vault API shows: a JSON object has its own, other text has
//! the field `value`, and binary data has `value_base64`.

use conclave_types::{
    object::{Object, decode_json_string},
    plaintext::Plaintext,
};
use zeroize::Zeroizing;

/// A value, seen as named fields.
pub struct Fields(Object);

/// A value lacks a field. The message names no other field, because their names are part of the plaintext.
#[derive(Debug, thiserror::Error)]
pub enum FieldError {
    #[error("it has no field {0:?}")]
    Missing(String),
    #[error("it has no field {0:?}, because its value is not a JSON object")]
    NotAnObject(String),
}

impl Fields {
    pub fn of(value: &[u8]) -> Self {
        Self(Object::of_value(&Plaintext::new(value.to_vec())))
    }

    /// Each field's name and content, in order. The content of a string is its text, and that of any other type its JSON.
    pub fn iter(&self) -> impl Iterator<Item = (Zeroizing<String>, Zeroizing<Vec<u8>>)> {
        self.0.fields().map(|(name, json)| {
            let text = decode_json_string(json);
            let content = text.as_ref().map_or(json, |text| text.as_str());
            (name, Zeroizing::new(content.as_bytes().to_vec()))
        })
    }
}

/// The content of one field, as [`Fields::iter`] gives it.
pub fn select(value: &[u8], field: &str) -> Result<Zeroizing<Vec<u8>>, FieldError> {
    let fields = Fields::of(value);
    let entry = fields.iter().find(|(name, _)| name.as_str() == field);
    match entry {
        Some((_, content)) => Ok(content),
        None if Object::parse(value).is_ok() => Err(FieldError::Missing(field.to_owned())),
        None => Err(FieldError::NotAnObject(field.to_owned())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_string_gives_its_text_and_other_types_their_json() {
        let object = br#"{"password": "a\"\n", "port": 5432.0, "tls": {"on": true}, "none": null}"#;
        for (field, content) in [
            ("password", "a\"\n"),
            ("port", "5432.0"),
            ("tls", r#"{"on":true}"#),
            ("none", "null"),
        ] {
            assert_eq!(select(object, field).unwrap().as_slice(), content.as_bytes());
        }
        assert!(matches!(select(object, "value"), Err(FieldError::Missing(_))));
    }

    #[test]
    fn other_values_have_one_field() {
        assert_eq!(select(b"text", "value").unwrap().as_slice(), b"text");
        assert_eq!(select(b"\xff\x00", "value_base64").unwrap().as_slice(), b"/wA=");
        assert!(matches!(select(b"text", "user"), Err(FieldError::NotAnObject(_))));
    }
}

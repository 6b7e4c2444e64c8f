//! Parses setec request bodies as Go's `encoding/json` does: field names are case-insensitive, the last
//! duplicate wins, unknown fields are ignored, and `null` leaves a field at its zero value.
//!
//! It is stricter than Go in three ways. It rejects trailing bytes, a `Value` that is not a string, and
//! invalid Unicode (Go substitutes U+FFFD, which could make two names equal). No error quotes the body, which
//! may contain a secret.

use conclave_api::base64_value;
use conclave_cluster::model::Version;
use conclave_types::{go_json::is_key, name::FullName, plaintext::Plaintext};
use serde::{
    Deserialize, Deserializer,
    de::{Error, IgnoredAny, MapAccess, Visitor},
};
use serde_json::{error::Category, value::RawValue};
use std::fmt;

/// The fields of all methods. Each method uses only its own.
#[derive(Default)]
pub(super) struct Request {
    name: String,
    version: u32,
    update_if_changed: bool,
    value: Option<Plaintext>,
}

/// Why a body is invalid. The message names the field.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("invalid request: {0}")]
pub(super) struct ParseError(String);

impl Request {
    pub(super) fn parse(body: &[u8]) -> Result<Self, ParseError> {
        if std::str::from_utf8(body).is_err() {
            return Err(ParseError("the body is not UTF-8".to_owned()));
        }
        let fields: Option<Fields> = serde_json::from_slice(body).map_err(|error| {
            ParseError(match error.classify() {
                Category::Eof if body.is_empty() => "the body is empty".to_owned(),
                Category::Data => "the body must be a JSON object or null".to_owned(),
                Category::Io | Category::Syntax | Category::Eof => {
                    format!(
                        "malformed JSON at line {} column {}",
                        error.line(),
                        error.column()
                    )
                }
            })
        })?;
        fields.unwrap_or_default().read()
    }

    /// Validates the body of `list`, which may also be empty.
    pub(super) fn parse_list(body: &[u8]) -> Result<(), ParseError> {
        if body.iter().all(u8::is_ascii_whitespace) {
            Ok(())
        } else {
            Self::parse(body).map(drop)
        }
    }

    /// The secret's name.
    pub(super) fn name(&self) -> Result<FullName, ParseError> {
        FullName::setec(self.name.as_str()).map_err(|error| ParseError(format!("Name: {error}")))
    }

    /// The version, or `None` for 0, which means the active one.
    pub(super) fn optional_version(&self) -> Option<Version> {
        Version::new(self.version)
    }

    /// The version, which must be greater than 0.
    pub(super) fn version(&self) -> Result<Version, ParseError> {
        self.optional_version()
            .ok_or_else(|| ParseError("Version must be greater than 0".to_owned()))
    }

    /// Whether this is a conditional get: return the value only if the active version differs.
    pub(super) fn update_if_changed(&self) -> bool {
        self.update_if_changed
    }

    /// The value, which is empty if absent.
    pub(super) fn into_value(self) -> Plaintext {
        self.value.unwrap_or_else(|| Plaintext::new(Vec::new()))
    }
}

/// The known fields of an object, as raw JSON.
#[derive(Default)]
struct Fields<'a> {
    name: Option<&'a RawValue>,
    version: Option<&'a RawValue>,
    update_if_changed: Option<&'a RawValue>,
    value: Option<&'a RawValue>,
}

impl<'a> Fields<'a> {
    fn read(self) -> Result<Request, ParseError> {
        fn field<'a, T: Deserialize<'a> + Default>(
            raw: Option<&'a RawValue>,
            rule: &str,
        ) -> Result<T, ParseError> {
            let Some(raw) = raw else { return Ok(T::default()) };
            let value: Option<T> =
                serde_json::from_str(raw.get()).map_err(|_| ParseError(rule.to_owned()))?;
            Ok(value.unwrap_or_default())
        }
        Ok(Request {
            name: field(self.name, "Name must be a string")?,
            version: field(self.version, "Version must be an integer from 0 to 4294967295")?,
            update_if_changed: field(self.update_if_changed, "UpdateIfChanged must be true or false")?,
            value: self.value.map(|raw| read_value(raw.get())).transpose()?.flatten(),
        })
    }
}

fn read_value(raw: &str) -> Result<Option<Plaintext>, ParseError> {
    if raw == "null" {
        return Ok(None);
    }
    let value = base64_value::read(raw);
    let base64_error = || ParseError("Value must be a string in standard base64".to_owned());
    value.map(Some).ok_or_else(base64_error)
}

impl<'de: 'a, 'a> Deserialize<'de> for Fields<'a> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct FieldsVisitor;

        impl<'de> Visitor<'de> for FieldsVisitor {
            type Value = Fields<'de>;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("an object")
            }

            fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Fields<'de>, A::Error> {
                let mut fields = Fields::default();
                while let Some(key) = map.next_key::<FieldName>()? {
                    let field = match key {
                        FieldName::Name => &mut fields.name,
                        FieldName::Version => &mut fields.version,
                        FieldName::UpdateIfChanged => &mut fields.update_if_changed,
                        FieldName::Value => &mut fields.value,
                        FieldName::Unknown => {
                            map.next_value::<IgnoredAny>()?;
                            continue;
                        }
                    };
                    let raw: &RawValue = map.next_value()?;
                    // As in Go, a later null leaves the field as it is.
                    if raw.get() != "null" {
                        *field = Some(raw);
                    }
                }
                Ok(fields)
            }
        }

        deserializer.deserialize_map(FieldsVisitor)
    }
}

enum FieldName {
    Name,
    Version,
    UpdateIfChanged,
    Value,
    Unknown,
}

impl<'de> Deserialize<'de> for FieldName {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct FieldNameVisitor;

        impl Visitor<'_> for FieldNameVisitor {
            type Value = FieldName;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a key")
            }

            fn visit_str<E: Error>(self, key: &str) -> Result<FieldName, E> {
                let is_field = |name: &str| is_key(key, name);
                Ok(if is_field("name") {
                    FieldName::Name
                } else if is_field("version") {
                    FieldName::Version
                } else if is_field("updateifchanged") {
                    FieldName::UpdateIfChanged
                } else if is_field("value") {
                    FieldName::Value
                } else {
                    FieldName::Unknown
                })
            }
        }

        deserializer.deserialize_str(FieldNameVisitor)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use base64::{Engine, engine::general_purpose::STANDARD};
    use proptest::prelude::*;

    fn parsed(body: &str) -> Result<Request, String> {
        Request::parse(body.as_bytes()).map_err(|error| error.to_string())
    }

    fn error(body: &str) -> String {
        parsed(body)
            .err()
            .unwrap_or_else(|| panic!("{body} was accepted"))
    }

    #[test]
    fn fields_are_matched_as_go_matches_them() {
        for body in [
            r#"{"Name":"a","Version":7,"Value":"aGk=","UpdateIfChanged":true}"#,
            r#"{"name":"a","VERSION":7,"vAlue":"aGk=","updateifchanged":true}"#,
            r#"{"Name":"b","name":"a","Verſion":7,"Extra":{"Name":["x"]},"Value":"aGk=","UpdateIfChanged":true}"#,
            r#" {"Na\u006de":"a","Version":7,"Name":null,"Value":"aG\nk=","UpdateIfChanged":true} "#,
        ] {
            let request = parsed(body).unwrap();
            assert_eq!(request.name().unwrap().name.as_str(), "a", "{body}");
            assert_eq!(request.version().unwrap().get(), 7);
            assert!(request.update_if_changed());
            assert_eq!(request.into_value().as_bytes(), b"hi");
        }
    }

    #[test]
    fn absent_or_null_fields_have_their_zero_value() {
        for body in [
            "{}",
            "null",
            r#"{"Name":null,"Version":null,"Value":null,"UpdateIfChanged":null}"#,
        ] {
            let request = parsed(body).unwrap();
            assert!(request.name().is_err() && request.version().is_err(), "{body}");
            assert!(request.optional_version().is_none() && !request.update_if_changed());
            assert!(request.into_value().is_empty());
        }
    }

    #[test]
    fn messages_name_the_field() {
        for version in [
            "-1",
            "4294967296",
            "1e30",
            "1.5",
            "1.0",
            "\"1\"",
            "true",
            "[1]",
            "{}",
        ] {
            let message = error(&format!(r#"{{"Version":{version}}}"#));
            assert_eq!(
                message, "invalid request: Version must be an integer from 0 to 4294967295",
                "{version}"
            );
        }
        assert!(parsed(r#"{"Version":4294967295}"#).is_ok());
        for value in [
            "1",
            "[104,105]",
            "\"aGk\"",
            "\"a Gk=\"",
            "\"aGk=aGk=\"",
            "\"\\u0000\"",
            "\"aGl=\"",
            "true",
        ] {
            assert!(
                error(&format!(r#"{{"Value":{value}}}"#)).contains("Value must be a string in"),
                "{value}"
            );
        }
        assert!(error(r#"{"Name":1}"#).contains("Name must be a string"));
        assert!(error(r#"{"Name":"\ud800"}"#).contains("Name must be a string"));
        assert!(error(r#"{"UpdateIfChanged":"yes"}"#).contains("UpdateIfChanged must be"));
        let named = |name: &str| {
            parsed(&format!(r#"{{"Name":"{name}"}}"#))
                .unwrap()
                .name()
                .unwrap_err()
                .to_string()
        };
        assert!(named("").contains("Name: the secret name is empty"));
        assert!(named("a\\u0000b").contains("Name: "));
        assert!(named(&"n".repeat(1025)).contains("Name: "));
    }

    #[test]
    fn malformed_bodies_are_rejected_without_being_quoted() {
        for body in [
            "",
            "{",
            "[]",
            "1",
            "\"hidden\"",
            "{\"Name\":\"hidden\"",
            "{\"Name\":hidden}",
            "{} {}",
            "{}x",
        ] {
            assert!(!error(body).contains("hidden"), "{body}");
        }
        assert_eq!(
            Request::parse(b"{\"Name\":\"\xff\"}").err().unwrap().to_string(),
            "invalid request: the body is not UTF-8"
        );
    }

    #[test]
    fn list_takes_null_nothing_and_objects() {
        for body in ["", " \n", "null", "{}", r#"{"x":1}"#] {
            assert_eq!(Request::parse_list(body.as_bytes()), Ok(()), "{body}");
        }
        for body in ["[]", "1", "{", "\"x\""] {
            assert!(Request::parse_list(body.as_bytes()).is_err(), "{body}");
        }
    }

    proptest! {
        #[test]
        fn every_value_round_trips(bytes: Vec<u8>, name in "[^\\p{Cc}]{1,40}", version: u32) {
            let body = serde_json::json!({"Name": name, "Version": version, "Value": STANDARD.encode(&bytes)});
            let request = parsed(&body.to_string()).unwrap();
            let parsed_name = request.name().unwrap();
            prop_assert_eq!(parsed_name.name.as_str(), name.as_str());
            prop_assert_eq!(request.optional_version().map_or(0, Version::get), version);
            let value = request.into_value();
            prop_assert_eq!(value.as_bytes(), bytes.as_slice());
        }

        #[test]
        fn garbage_never_panics(bytes: Vec<u8>, text in "[{}\\[\\]\":,naNveVlu0-9\\\\]{0,60}") {
            let _ = Request::parse(&bytes);
            let _ = Request::parse_list(&bytes);
            if let Ok(request) = Request::parse(text.as_bytes()) {
                let _ = (request.name(), request.version(), request.into_value());
            }
        }
    }
}

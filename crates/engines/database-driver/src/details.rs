//! A connection's settings: the fields that Vault returns as `connection_details`, and the secret ones.

use crate::InvalidInput;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use std::time::Duration;
use zeroize::Zeroize;

/// Enough for a bundle of CA certificates.
const TEXT_BYTES_MAX: usize = 256 * 1024;

/// A setting that a driver accepts.
#[derive(Clone, Copy, Debug)]
pub struct ConnectionField {
    pub name: &'static str,
    pub kind: FieldKind,
    pub help: &'static str,
}

/// The type of a setting. Numbers and booleans may also be strings, which the `vault` CLI sends.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FieldKind {
    Text,
    /// Text that is never returned.
    Secret,
    Integer,
    Boolean,
    /// Seconds, or a text such as `1h30m`.
    Duration,
    /// A feature of Vault that is not supported. Only an empty value, zero or false is accepted; the help says why.
    Unsupported,
}

impl ConnectionField {
    pub const fn new(name: &'static str, kind: FieldKind, help: &'static str) -> Self {
        Self { name, kind, help }
    }
}

/// Settings in the JSON types in which they were written. They are wiped on drop, and can be stored only as JSON.
///
/// Every driver takes its own user from `username` and `password`.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ConnectionDetails(Map<String, Value>);

impl ConnectionDetails {
    /// Sets a field. `null` removes it.
    pub fn set(&mut self, name: &str, value: impl Into<Value>) {
        let previous = match value.into() {
            Value::Null => self.0.remove(name),
            value => self.0.insert(name.to_owned(), value),
        };
        if let Some(Value::String(mut text)) = previous {
            text.zeroize();
        }
    }

    pub fn get(&self, name: &str) -> Option<&Value> {
        self.0.get(name)
    }

    pub fn iter(&self) -> impl Iterator<Item = (&String, &Value)> {
        self.0.iter()
    }

    /// A text field, unless it is missing or empty.
    pub fn text(&self, name: &str) -> Option<&str> {
        self.get(name)?.as_str().filter(|text| !text.is_empty())
    }

    pub fn integer(&self, name: &str) -> Result<Option<i64>, InvalidInput> {
        self.parse(name, "an integer", |value| match value {
            Value::String(text) => text.parse().ok(),
            value => value.as_i64(),
        })
    }

    /// A boolean field, by default false.
    pub fn boolean(&self, name: &str) -> Result<bool, InvalidInput> {
        let flag = self.parse(name, "true or false", |value| match value {
            Value::String(text) => parse_boolean(text),
            value => value.as_bool(),
        });
        Ok(flag?.unwrap_or(false))
    }

    pub fn duration(&self, name: &str) -> Result<Option<Duration>, InvalidInput> {
        self.parse(name, "a duration such as 30s", |value| match value {
            Value::String(text) => parse_duration(text),
            // Vault treats a negative lifetime like none.
            value => Some(Duration::from_secs(value.as_i64()?.max(0).unsigned_abs())),
        })
    }

    /// Rejects unknown fields, wrong types and unsupported features.
    pub fn check(&self, fields: &[ConnectionField]) -> Result<(), InvalidInput> {
        for (name, value) in &self.0 {
            let field = fields.iter().find(|field| field.name == name);
            let field = field.ok_or_else(|| InvalidInput(format!("this plugin has no setting {name:?}")))?;
            match field.kind {
                FieldKind::Text | FieldKind::Secret => {
                    let text = value.as_str().filter(|text| !text.contains('\0'));
                    if text.is_none_or(|text| text.len() > TEXT_BYTES_MAX) {
                        return Err(InvalidInput(format!(
                            "{name} must be text of at most {TEXT_BYTES_MAX} bytes, without NUL characters"
                        )));
                    }
                }
                FieldKind::Integer => drop(self.integer(name)?),
                FieldKind::Boolean => drop(self.boolean(name)?),
                FieldKind::Duration => drop(self.duration(name)?),
                FieldKind::Unsupported if self.boolean(name) == Ok(false) || *value == 0 => {}
                FieldKind::Unsupported => {
                    return Err(InvalidInput(format!("{name} is not supported: {}", field.help)));
                }
            }
        }
        Ok(())
    }

    /// The fields that are not secret.
    pub fn without_secrets(&self, fields: &[ConnectionField]) -> Map<String, Value> {
        let public_fields = fields.iter().filter(|field| field.kind != FieldKind::Secret);
        let entries =
            public_fields.filter_map(|field| Some((field.name.into(), self.get(field.name)?.clone())));
        entries.collect()
    }

    fn parse<T>(
        &self,
        name: &str,
        expected: &str,
        parse: impl Fn(&Value) -> Option<T>,
    ) -> Result<Option<T>, InvalidInput> {
        let value = self.get(name).filter(|value| *value != "");
        let parsed =
            value.map(|value| parse(value).ok_or_else(|| InvalidInput(format!("{name} must be {expected}"))));
        parsed.transpose()
    }

    /// Parses a duration in a connection URL, in the same forms as a field.
    pub fn parse_duration(text: &str) -> Option<Duration> {
        parse_duration(text)
    }
}

impl<Name: AsRef<str>> FromIterator<(Name, Value)> for ConnectionDetails {
    fn from_iter<Fields: IntoIterator<Item = (Name, Value)>>(fields: Fields) -> Self {
        let mut details = Self::default();
        for (name, value) in fields {
            details.set(name.as_ref(), value);
        }
        details
    }
}

impl Drop for ConnectionDetails {
    fn drop(&mut self) {
        for value in self.0.values_mut() {
            if let Value::String(text) = value {
                text.zeroize();
            }
        }
    }
}

fn parse_boolean(text: &str) -> Option<bool> {
    match text.to_ascii_lowercase().as_str() {
        "true" | "t" | "1" => Some(true),
        "false" | "f" | "0" => Some(false),
        _ => None,
    }
}

fn parse_duration(mut text: &str) -> Option<Duration> {
    if let Ok(seconds) = text.parse::<i64>() {
        return Some(Duration::from_secs(seconds.max(0).unsigned_abs()));
    }
    let mut total_s = 0.0;
    while !text.is_empty() {
        let (number, rest) = text.split_at(text.find(|c: char| !c.is_ascii_digit() && c != '.')?);
        let (unit, rest) = rest.split_at(rest.find(|c: char| c.is_ascii_digit()).unwrap_or(rest.len()));
        let unit_s = match unit {
            "ms" => 0.001,
            "s" => 1.0,
            "m" => 60.0,
            "h" => 3600.0,
            "d" => 86_400.0,
            _ => return None,
        };
        total_s += number.parse::<f64>().ok()? * unit_s;
        text = rest;
    }
    Duration::try_from_secs_f64(total_s).ok()
}

#[cfg(test)]
mod tests {
    use super::{FieldKind::*, *};
    use serde_json::json;

    const FIELDS: &[ConnectionField] = &[
        ConnectionField::new("password", Secret, ""),
        ConnectionField::new("port", Integer, ""),
        ConnectionField::new("tls", Boolean, ""),
        ConnectionField::new("lifetime", Duration, ""),
        ConnectionField::new("auth_type", Unsupported, "use a password"),
    ];

    fn details(fields: Value) -> ConnectionDetails {
        serde_json::from_value(fields).unwrap()
    }

    #[test]
    fn strings_are_accepted_for_every_type_and_read_back_unchanged() {
        let details = details(
            json!({"password": "p", "port": "1", "tls": "true", "lifetime": "1m30s", "auth_type": ""}),
        );
        assert_eq!(details.check(FIELDS), Ok(()));
        assert_eq!(details.duration("lifetime").unwrap().unwrap().as_secs(), 90);
        let expected = json!({"port": "1", "tls": "true", "lifetime": "1m30s", "auth_type": ""});
        assert_eq!(Value::Object(details.without_secrets(FIELDS)), expected);
    }

    #[test]
    fn unusable_fields_are_named() {
        for (name, value) in [
            ("other", json!(1)),
            ("password", json!(1)),
            ("port", json!("x")),
            ("tls", json!("yes")),
            ("lifetime", json!("1x")),
            ("auth_type", json!("gcp_iam")),
        ] {
            let error = details(json!({name: value})).check(FIELDS).unwrap_err();
            assert!(error.0.contains(name), "{error}");
        }
    }
}

//! Parses list and map fields.

use super::{Fields, parse_integer, scalar_text, version};
use crate::{body::VALUES_MAX, errors::VaultError};
use conclave_cluster::model::Version;
use conclave_types::object;
use serde::de::DeserializeOwned;
use serde_json::{Value, value::RawValue};
use std::collections::BTreeMap;
use zeroize::Zeroizing;

/// A map field of a merge patch. `None` stands for `null`, for the whole map and for each value.
pub type Pairs = Option<BTreeMap<String, Option<String>>>;

/// The most versions that one request can name.
const VERSIONS_MAX: usize = 4_096;

impl Fields {
    /// Parses a list of strings, or one comma-separated string.
    pub fn strings(&self, name: &'static str) -> Result<Option<Vec<String>>, VaultError> {
        let type_error = || VaultError::field(name, "it must be a list of strings");
        let text = match self.raw_json(name) {
            None | Some("null") => return Ok(None),
            Some(text) => text,
        };
        if !text.starts_with('[') {
            let text = scalar_text(text).ok_or_else(type_error)?;
            let texts = text.split(',').map(|text| text.trim().to_owned());
            let texts: Vec<String> = texts.take(VALUES_MAX + 1).collect();
            if texts.len() > VALUES_MAX {
                return Err(VaultError::field(
                    name,
                    format!("it has more than {VALUES_MAX} items"),
                ));
            }
            return Ok(Some(texts.into_iter().filter(|text| !text.is_empty()).collect()));
        }
        let list: Vec<&RawValue> = serde_json::from_str(text).map_err(|_| type_error())?;
        let texts = list
            .iter()
            .map(|text| scalar_text(text.get()).map(|text| text.to_string()));
        texts.collect::<Option<_>>().map(Some).ok_or_else(type_error)
    }

    /// Parses `versions`, a list or a comma-separated string. Numbers that are out of range are dropped.
    pub fn versions(&self) -> Result<Vec<Version>, VaultError> {
        const NAME: &str = "versions";
        let type_error = || VaultError::field(NAME, "it must be a list of whole numbers");
        let text = self.raw_json(NAME).ok_or(VaultError::NoVersions)?;
        let numbers: Option<Vec<i64>> = match serde_json::from_str(text) {
            Err(_) => None,
            Ok(Value::Array(list)) => list
                .iter()
                .map(|number| parse_integer(&number.to_string()))
                .collect(),
            Ok(Value::Null) => Some(Vec::new()),
            Ok(Value::String(list)) if list.is_empty() => Some(Vec::new()),
            Ok(Value::String(list)) => list.split(',').map(|number| number.trim().parse().ok()).collect(),
            Ok(number) => parse_integer(&number.to_string()).map(|number| vec![number]),
        };
        let numbers = numbers.ok_or_else(type_error)?;
        if numbers.is_empty() {
            return Err(VaultError::NoVersions);
        }
        let mut versions: Vec<Version> = numbers.into_iter().filter_map(version).collect();
        versions.sort_unstable();
        versions.dedup();
        if versions.len() > VERSIONS_MAX {
            let reason = format!("it has more than {VERSIONS_MAX} numbers");
            return Err(VaultError::field(NAME, reason));
        }
        Ok(versions)
    }

    /// A value with a structure of its own. `expected` says in the error what it must be.
    pub fn deserialized<T: DeserializeOwned>(
        &self,
        name: &'static str,
        expected: &str,
    ) -> Result<Option<T>, VaultError> {
        // serde's message is dropped because it can quote the value.
        let type_error = |_| VaultError::field(name, format!("it must be {expected}"));
        serde_json::from_str(self.raw_json(name).unwrap_or("null")).map_err(type_error)
    }

    /// A map of strings: an object, one `key=value` string, or a list of them.
    pub fn key_values(&self, name: &'static str) -> Result<Option<BTreeMap<String, String>>, VaultError> {
        let texts = match self.raw_json(name) {
            None | Some("null") => return Ok(None),
            Some(text) if text.starts_with('{') => {
                let pairs = self.pairs(name)?.flatten().unwrap_or_default().into_iter();
                let pairs = pairs.map(|(key, value)| (key, value.unwrap_or_default()));
                return Ok(Some(pairs.collect()));
            }
            Some(_) => self.strings(name)?.unwrap_or_default(),
        };
        let pair = |text: &String| {
            let (key, value) = text.split_once('=')?;
            Some((key.trim().to_owned(), value.trim().to_owned()))
        };
        let type_error =
            || VaultError::field(name, "it must be an object of strings, or strings like key=value");
        let pairs: Option<BTreeMap<String, String>> = texts.iter().map(pair).collect();
        pairs.map(Some).ok_or_else(type_error)
    }

    /// Parses a map of strings. `null` removes the whole map, or the key that has it as its value.
    pub fn pairs(&self, name: &'static str) -> Result<Option<Pairs>, VaultError> {
        if self.raw_json(name).is_none() {
            return Ok(None);
        }
        let Some(object) = self.object(name)? else {
            return Ok(Some(None));
        };
        let pair = |(key, value): (Zeroizing<String>, &str)| {
            let text = match value {
                "null" => None,
                "true" => Some("1".to_owned()),
                "false" => Some("0".to_owned()),
                value if value.starts_with(['{', '[']) => {
                    return Err(VaultError::field(name, "each value must be a string"));
                }
                // A number is taken as written.
                value => Some(
                    object::decode_json_string(value)
                        .map_or_else(|| value.to_owned(), |text| text.to_string()),
                ),
            };
            Ok((key.to_string(), text))
        };
        object
            .fields()
            .map(pair)
            .collect::<Result<_, _>>()
            .map(|pairs| Some(Some(pairs)))
    }
}

#[cfg(test)]
mod tests {
    use super::{
        super::tests::{fields, invalid_field},
        *,
    };

    #[test]
    fn versions_are_a_list_in_any_of_its_forms() {
        let numbers = |text: &str| -> Result<Vec<u32>, VaultError> {
            let versions = fields(&format!("{{\"versions\":{text}}}")).versions()?;
            Ok(versions.into_iter().map(Version::get).collect())
        };
        for (text, expected) in [
            ("[2,1,2]", &[1, 2][..]),
            ("[\"1\",\"2\"]", &[1, 2]),
            ("\"1, 2\"", &[1, 2]),
            ("7", &[7]),
            ("[0,-1,4294967296]", &[]),
        ] {
            assert_eq!(numbers(text).unwrap(), expected, "{text}");
        }
        for none in ["[]", "null", "\"\""] {
            assert!(matches!(numbers(none), Err(VaultError::NoVersions)), "{none}");
        }
        for wrong in ["[\"a\"]", "{}", "[[1]]", "\"1,b\""] {
            assert_eq!(invalid_field(numbers(wrong).unwrap_err()), "versions", "{wrong}");
        }
        assert!(matches!(fields("").versions(), Err(VaultError::NoVersions)));
    }

    #[test]
    fn pairs_are_texts_and_no_number_is_rounded() {
        let body = r#"{"m":{"a":"b\n","big":123456789012345678901,"far":1e999,"n":1.50,"t":true,"x":null}}"#;
        let pairs = fields(body).pairs("m").unwrap().unwrap().unwrap();
        let pairs: Vec<_> = pairs
            .iter()
            .map(|(key, value)| (key.as_str(), value.as_deref()))
            .collect();
        let expected = [
            ("a", Some("b\n")),
            ("big", Some("123456789012345678901")),
            ("far", Some("1e999")),
            ("n", Some("1.50")),
            ("t", Some("1")),
            ("x", None),
        ];
        assert_eq!(pairs, expected);
        assert_eq!(fields(r#"{"m":null}"#).pairs("m").unwrap(), Some(None));
        assert_eq!(
            fields(r#"{"m":{}}"#).pairs("m").unwrap(),
            Some(Some(BTreeMap::new()))
        );
        assert_eq!(fields("{}").pairs("m").unwrap(), None);
        assert_eq!(
            invalid_field(fields(r#"{"m":{"a":{}}}"#).pairs("m").unwrap_err()),
            "m"
        );
        assert_eq!(
            invalid_field(fields(r#"{"m":["a"]}"#).pairs("m").unwrap_err()),
            "m"
        );
    }

    #[test]
    fn string_lists_are_arrays_or_comma_separated() {
        let fields = fields(r#"{"a":"x","b":5,"c":["x",1],"d":{},"e":[[]],"f":"","g":null,"h":"x, y,"}"#);
        let strings = |name| fields.strings(name).unwrap();
        assert_eq!(strings("a").unwrap(), ["x"]);
        assert_eq!(strings("c").unwrap(), ["x", "1"]);
        assert_eq!(strings("h").unwrap(), ["x", "y"]);
        assert!(strings("f").is_some_and(|texts| texts.is_empty()));
        assert!(strings("g").is_none() && strings("z").is_none());
        for wrong in ["d", "e"] {
            assert_eq!(invalid_field(fields.strings(wrong).unwrap_err()), wrong);
        }
    }
}

//! Form-encoded parameters (`a=b&c=d`), as `curl -d` sends them, converted to the JSON object that handlers read.

use conclave_types::object::{Object, ObjectError};
use percent_encoding::percent_decode;
use std::collections::BTreeMap;
use zeroize::Zeroizing;

pub(super) const MEDIA_TYPE: &str = "application/x-www-form-urlencoded";

/// Parses a form. The values of a repeated name are joined with commas, as in Vault.
///
/// Returns `None` unless every part is `name=value` with a plain name. curl labels JSON as a form too, and JSON with a
/// quoting mistake must fail instead of becoming one unknown parameter that the handler ignores.
pub(super) fn parse(form: &[u8], values_max: usize) -> Result<Option<Object>, ObjectError> {
    let mut encoded_values: BTreeMap<&str, Vec<&[u8]>> = BTreeMap::new();
    let pairs = form.split(|byte| *byte == b'&').filter(|pair| !pair.is_empty());
    for (count, pair) in pairs.enumerate() {
        let Some((name, value)) = split_pair(pair) else {
            return Ok(None);
        };
        if count == values_max {
            return Err(ObjectError::TooManyValues { limit: values_max });
        }
        encoded_values.entry(name).or_default().push(value);
    }
    if encoded_values.is_empty() {
        return Ok(None);
    }
    let decoded_values: Vec<_> = encoded_values.values().map(|values| decode(values)).collect();
    let mut fields = BTreeMap::new();
    for (name, value) in encoded_values.keys().zip(&decoded_values) {
        fields.insert(*name, str::from_utf8(value).map_err(|_| ObjectError::NotText)?);
    }
    Ok(Some(Object::from_strings(&fields)))
}

fn split_pair(pair: &[u8]) -> Option<(&str, &[u8])> {
    let is_in_name = |byte: &&u8| byte.is_ascii_alphanumeric() || matches!(**byte, b'_' | b'-' | b'.');
    let (name, rest) = pair.split_at(pair.iter().take_while(is_in_name).count());
    let name = str::from_utf8(name).ok().filter(|name| !name.is_empty())?;
    Some((name, rest.strip_prefix(b"=")?))
}

/// Decodes into a buffer that never grows. `form_urlencoded` would leave copies of passwords in freed memory.
fn decode(values: &[&[u8]]) -> Zeroizing<Vec<u8>> {
    let capacity_bytes: usize = values.iter().map(|value| value.len() + 1).sum();
    let mut bytes = Zeroizing::new(Vec::with_capacity(capacity_bytes));
    for value in values {
        for word in value.split(|byte| *byte == b'+') {
            bytes.extend(percent_decode(word));
            bytes.push(b' ');
        }
        bytes.pop();
        bytes.push(b',');
    }
    bytes.pop();
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn json(form: &str) -> Option<String> {
        let object = parse(form.as_bytes(), 4).unwrap();
        object.map(|object| object.as_str().to_owned())
    }

    #[test]
    fn a_form_becomes_an_object_of_strings() {
        for (form, expected) in [
            ("b=1&a=x+y%2B%22", r#"{"a":"x y+\"","b":"1"}"#),
            ("a=1&a=2&", r#"{"a":"1,2"}"#),
            ("a=&b=c==", r#"{"a":"","b":"c=="}"#),
        ] {
            assert_eq!(json(form).as_deref(), Some(expected));
        }
    }

    #[test]
    fn other_text_is_not_a_form() {
        for text in [
            "",
            "null",
            "word",
            "=a",
            "a=1&b",
            r#"{"a":"b=c"}"#,
            "'{policies:[a=b]}'",
        ] {
            assert_eq!(json(text), None, "{text}");
        }
    }

    #[test]
    fn too_many_values_and_invalid_text_are_rejected() {
        assert!(parse(b"a=1&a=2", 2).is_ok());
        let too_many = ObjectError::TooManyValues { limit: 2 };
        assert_eq!(parse(b"a=1&a=2&a=3", 2).err(), Some(too_many));
        assert_eq!(parse(b"a=%ff", 2).err(), Some(ObjectError::NotText));
    }

    proptest! {
        #[test]
        fn any_encoded_value_is_decoded(value: String) {
            let form = form_urlencoded::Serializer::new(String::new()).append_pair("a", &value).finish();
            let expected = serde_json::json!({ "a": value }).to_string();
            prop_assert_eq!(json(&form), Some(expected));
        }
    }
}

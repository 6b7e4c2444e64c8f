//! Presents a secret's value as a JSON object, for the APIs that handle only objects.
//!
//! | bytes | object |
//! |---|---|
//! | one strict JSON object | that object |
//! | other UTF-8 text | `{"value": "the text"}` |
//! | anything else | `{"value_base64": "the bytes"}` |
//!
//! Writing inverts this: `{"value": "hunter2"}` stores `hunter2`, so each API reads what another wrote. An
//! object is stored as its original text without white space, so numbers are not rounded and keys keep their
//! order.

#[cfg(test)]
mod fuzz;
mod merge_patch;
mod scan;
mod string;
mod tree;

use crate::plaintext::Plaintext;
use base64::{Engine, engine::general_purpose::STANDARD};
use std::collections::BTreeMap;
use tree::Node;
use zeroize::Zeroizing;

/// A strict JSON object: UTF-8, without duplicate keys or trailing data, and of bounded depth. Its text has
/// no white space outside strings.
pub struct Object(Zeroizing<Vec<u8>>);

/// Why a text is not a strict JSON object. No message quotes the text.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ObjectError {
    /// The text is empty or only white space.
    #[error("it is empty")]
    Empty,
    /// The text is not UTF-8.
    #[error("it is not UTF-8")]
    NotText,
    /// The text is JSON but not an object.
    #[error("it is not an object")]
    NotAnObject,
    /// The text is not JSON, or has trailing data.
    #[error("malformed JSON at byte {at}")]
    Malformed { at: usize },
    /// A key occurs twice. Parsers disagree on which one wins.
    #[error("an object has the same key twice, at byte {at}")]
    DuplicateKey { at: usize },
    /// The nesting is too deep.
    #[error("it is nested more than {limit} levels deep")]
    TooDeep { limit: usize },
    /// Too many values, counted at every depth.
    #[error("it has more than {limit} values")]
    TooManyValues { limit: usize },
}

/// Decodes a raw JSON string. `None` for any other kind of value.
pub fn decode_json_string(value: &str) -> Option<Zeroizing<String>> {
    string::unquoted(value)
}

/// The field that wraps a value that is text.
const TEXT: &str = "value";
/// The field that wraps a binary value.
const BASE64: &str = "value_base64";
/// The maximum nesting depth of a value.
const DEPTH_MAX: usize = 128;

impl Object {
    /// Parses an object.
    pub fn parse(text: &[u8]) -> Result<Self, ObjectError> {
        Self::parse_limited(0, usize::MAX, text)
    }

    /// Parses an envelope that contains a secret's value `levels` deep. The depth limit is raised by that
    /// much.
    pub fn parse_around(levels: usize, text: &[u8]) -> Result<Self, ObjectError> {
        Self::parse_limited(levels, usize::MAX, text)
    }

    /// Like [`Self::parse_around`], but stops after `values_max` values. Many small values cost far more CPU time than one
    /// string of the same size.
    pub fn parse_limited(levels: usize, values_max: usize, text: &[u8]) -> Result<Self, ObjectError> {
        let text = std::str::from_utf8(text).map_err(|_| ObjectError::NotText)?;
        scan::object(text, DEPTH_MAX + levels, values_max).map(Self)
    }

    /// An object whose values are all strings.
    pub fn from_strings(fields: &BTreeMap<&str, &str>) -> Self {
        let field_bytes = fields
            .iter()
            .map(|(name, value)| string::quoted_bytes(name) + string::quoted_bytes(value) + 2);
        let mut text = Zeroizing::new(Vec::with_capacity(field_bytes.sum::<usize>() + 2));
        text.push(b'{');
        for (position, (name, value)) in fields.iter().enumerate() {
            if position > 0 {
                text.push(b',');
            }
            string::quote(name, &mut text);
            text.push(b':');
            string::quote(value, &mut text);
        }
        text.push(b'}');
        Self(text)
    }

    /// This object with its top-level keys in ASCII lowercase. Fails if two keys then collide.
    pub fn with_lowercase_keys(&self) -> Result<Self, ObjectError> {
        // A key that is quoted again is never longer than it was, so the buffer does not grow.
        let mut text = Zeroizing::new(Vec::with_capacity(self.0.len()));
        text.push(b'{');
        for (position, (mut name, value)) in self.fields().enumerate() {
            if position > 0 {
                text.push(b',');
            }
            name.make_ascii_lowercase();
            string::quote(&name, &mut text);
            text.push(b':');
            text.extend_from_slice(value.as_bytes());
        }
        text.push(b'}');
        Self::parse_around(1, &text)
    }

    /// Presents a value as an object, as in the module's table.
    pub fn of_value(value: &Plaintext) -> Self {
        if let Ok(object) = Self::parse(value.as_bytes()) {
            return object;
        }
        match std::str::from_utf8(value.as_bytes()) {
            Ok(text) => Self::from_single_field(TEXT, text),
            Err(_) => {
                let base64 = Zeroizing::new(STANDARD.encode(value.as_bytes()));
                Self::from_single_field(BASE64, &base64)
            }
        }
    }

    /// A copy that may be stored as a value. An object from [`Self::parse_around`] can be nested too deeply for that.
    pub fn copy_as_value(&self) -> Result<Self, ObjectError> {
        // The number of opening brackets bounds the depth, so nearly all objects need no second scan.
        let brackets = self.0.iter().filter(|byte| matches!(byte, b'{' | b'[')).count();
        if brackets <= DEPTH_MAX {
            Ok(Self(self.0.clone()))
        } else {
            Self::parse(&self.0)
        }
    }

    /// The value that [`Self::of_value`] shows as this object.
    pub fn into_value(self) -> Plaintext {
        match self.wrapped_bytes() {
            Some(bytes) => bytes.into(),
            None => self.0.into(),
        }
    }

    /// The bytes that this object wraps, if it is a wrapper.
    fn wrapped_bytes(&self) -> Option<Zeroizing<Vec<u8>>> {
        let Node::Object(fields) = self.tree() else {
            return None;
        };
        let [(key, Node::Other(text))] = fields.as_slice() else {
            return None;
        };
        let text = string::unquoted(text)?;
        if key.as_str() == TEXT {
            // If the string is itself an object, unwrapping it would read back as that object.
            return Self::parse(text.as_bytes())
                .is_err()
                .then(|| Zeroizing::new(text.as_bytes().to_vec()));
        }
        if key.as_str() == BASE64 {
            let mut bytes = Zeroizing::new(vec![0; text.len() / 4 * 3 + 3]);
            let length = STANDARD.decode_slice(text.as_str(), &mut bytes).ok()?;
            bytes.truncate(length);
            // If the bytes are UTF-8, unwrapping them would read back as text.
            return std::str::from_utf8(&bytes).is_err().then_some(bytes);
        }
        None
    }

    /// This object with a merge patch applied to it (RFC 7396).
    pub fn patched(&self, patch: &Self) -> Self {
        Self::from_node(&merge_patch::merged(self.tree(), patch.tree()))
    }

    /// A copy with the field `name` set to the raw JSON `value`. A new field is appended.
    pub fn with(&self, name: &str, value: &str) -> Self {
        let mut key = Zeroizing::new(Vec::with_capacity(string::quoted_bytes(name)));
        string::quote(name, &mut key);
        let key = std::str::from_utf8(&key).expect("the JSON is UTF-8");
        let Node::Object(mut fields) = self.tree() else {
            unreachable!("an Object's tree is an object")
        };
        match fields.iter_mut().find(|(key, _)| key.as_str() == name) {
            Some((_, existing)) => *existing = Node::Other(value),
            None => fields.push((
                string::Key::parse(key).expect("the key was just quoted"),
                Node::Other(value),
            )),
        }
        Self::from_node(&Node::Object(fields))
    }

    /// A copy without the field `name`. `None` if there is no such field.
    pub fn without(&self, name: &str) -> Option<Self> {
        let Node::Object(mut fields) = self.tree() else {
            return None;
        };
        let position = fields.iter().position(|(key, _)| key.as_str() == name)?;
        fields.remove(position);
        Some(Self::from_node(&Node::Object(fields)))
    }

    /// A copy with only the keys, down to `levels` deep (`None` for all). Every other value, including an
    /// empty or deeper object, becomes `null`.
    pub fn keys_alone(&self, levels: Option<usize>) -> Self {
        Self::from_node(&self.tree().subkeys(levels.unwrap_or(usize::MAX)))
    }

    /// A field's raw JSON.
    pub fn field(&self, name: &str) -> Option<&str> {
        let text = self.as_str();
        tree::fields(text).find_map(|(key, value)| (key.as_str() == name).then_some(value))
    }

    /// A field's value, if it is an object.
    pub fn object_in(&self, name: &str) -> Option<Self> {
        let text = self.field(name)?;
        text.starts_with('{')
            .then(|| Self(Zeroizing::new(text.as_bytes().to_vec())))
    }

    /// Each field's name and raw JSON, in order.
    pub fn fields(&self) -> impl Iterator<Item = (Zeroizing<String>, &str)> {
        tree::fields(self.as_str()).map(|(key, value)| (Zeroizing::new(key.as_str().to_owned()), value))
    }

    /// The object's JSON text.
    pub fn as_str(&self) -> &str {
        std::str::from_utf8(&self.0).expect("the JSON is UTF-8")
    }

    fn tree(&self) -> Node<'_> {
        Node::parse(self.as_str())
    }

    fn from_node(node: &Node<'_>) -> Self {
        let mut text = Zeroizing::new(Vec::with_capacity(node.size_bytes()));
        node.write(&mut text);
        Self(text)
    }

    fn from_single_field(name: &str, text: &str) -> Self {
        Self::from_strings(&BTreeMap::from([(name, text)]))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn a_field_is_set_and_removed() {
        let object = Object::parse(br#"{"a":1,"b\u0021":[2]}"#).expect("the input is valid");
        let with = |name: &str, value: &str| object.with(name, value).as_str().to_owned();
        assert_eq!(with("b!", r#"{"c":null}"#), r#"{"a":1,"b\u0021":{"c":null}}"#);
        assert_eq!(with("\"", "3"), r#"{"a":1,"b\u0021":[2],"\"":3}"#);
        let without = |name: &str| object.without(name).map(|object| object.as_str().to_owned());
        assert_eq!(without("b!").as_deref(), Some(r#"{"a":1}"#));
        assert_eq!(without("c"), None);
    }

    fn as_object_text(bytes: &[u8]) -> String {
        Object::of_value(&Plaintext::new(bytes.to_vec()))
            .as_str()
            .to_owned()
    }

    fn stored(object: &str) -> Vec<u8> {
        let object = Object::parse(object.as_bytes()).unwrap_or_else(|error| panic!("{object}: {error}"));
        object.into_value().as_bytes().to_vec()
    }

    #[test]
    fn bytes_are_objects_text_or_base64() {
        for (bytes, object) in [
            (
                &br#" {"user" : "a", "n": 1.50 , "l": [ 1, {"x" :null} ]} "#[..],
                r#"{"user":"a","n":1.50,"l":[1,{"x":null}]}"#,
            ),
            (b"hunter2", r#"{"value":"hunter2"}"#),
            (b"", r#"{"value":""}"#),
            (b"[1]", r#"{"value":"[1]"}"#),
            (b"a\"\\\n\x01", r#"{"value":"a\"\\\n\u0001"}"#),
            (br#"{"a":1,"a":2}"#, r#"{"value":"{\"a\":1,\"a\":2}"}"#),
            (br#"{"a":1} {}"#, r#"{"value":"{\"a\":1} {}"}"#),
            (b"\xff\x00", r#"{"value_base64":"/wA="}"#),
            (b"{}", "{}"),
        ] {
            assert_eq!(as_object_text(bytes), object);
            assert_eq!(as_object_text(&stored(object)), object);
        }
        assert_eq!(stored(r#"{"value":"hunter2"}"#), b"hunter2");
        assert_eq!(stored(r#"{"value_base64":"/wA="}"#), b"\xff\x00");
    }

    #[test]
    fn a_wrapper_is_unwrapped_however_it_is_escaped() {
        assert_eq!(stored(r#"{"value":"a\/b"}"#), b"a/b");
        assert_eq!(stored(r#"{"\u0076alue":"\u003c"}"#), b"<");
        assert_eq!(stored(r#"{"value_base64":"\/wA="}"#), b"\xff\x00");
    }

    #[test]
    fn a_near_wrapper_is_stored_as_an_object() {
        for object in [
            r#"{"value":"{\"a\":1}"}"#,
            r#"{"value":" {} "}"#,
            r#"{"value":1}"#,
            r#"{"value":null}"#,
            r#"{"value":"a","b":"c"}"#,
            r#"{"value_base64":"aGk="}"#,
            r#"{"value_base64":"/wB="}"#,
            r#"{"value_base64":"?"}"#,
            r#"{"value_base64":""}"#,
        ] {
            assert_eq!(stored(object), object.as_bytes());
            assert_eq!(as_object_text(object.as_bytes()), object);
        }
    }

    #[test]
    fn no_number_is_rounded() {
        let object = r#"{"a":123456789012345678901234567890,"b":0.1000,"c":1E+400,"d":-0}"#;
        assert_eq!(as_object_text(&stored(object)), object);
    }

    #[test]
    fn nesting_is_bounded_and_deeper_json_is_text() {
        let nested = |levels: usize| format!("{}1{}", "{\"a\":".repeat(levels), "}".repeat(levels));
        assert!(Object::parse(nested(DEPTH_MAX).as_bytes()).is_ok());
        let error = ObjectError::TooDeep { limit: DEPTH_MAX };
        assert_eq!(Object::parse(nested(DEPTH_MAX + 1).as_bytes()).err(), Some(error));
        assert!(Object::parse_around(1, nested(DEPTH_MAX + 1).as_bytes()).is_ok());
        let deep = nested(100_000);
        assert!(as_object_text(deep.as_bytes()).starts_with(r#"{"value":""#));
        assert_eq!(stored(&as_object_text(deep.as_bytes())), deep.as_bytes());
    }

    #[test]
    fn fields_are_found_by_their_decoded_keys() {
        let object = Object::parse(br#"{"d\u0061ta":{"x":[1,"}"]},"options":{}}"#).unwrap();
        assert_eq!(object.field("data"), Some(r#"{"x":[1,"}"]}"#));
        assert_eq!(object.object_in("data").unwrap().as_str(), r#"{"x":[1,"}"]}"#);
        assert!(object.field("dat").is_none());
        let names: Vec<String> = object.fields().map(|(name, _)| name.to_string()).collect();
        assert_eq!(names, ["data", "options"]);
    }

    #[test]
    fn subkeys_are_cut_at_their_depth() {
        let object = Object::parse(br#"{"a":1,"b":{"c":{"d":"secret"},"e":{}},"f":[{"g":1}]}"#).unwrap();
        for (levels, keys) in [
            (None, r#"{"a":null,"b":{"c":{"d":null},"e":null},"f":null}"#),
            (Some(1), r#"{"a":null,"b":null,"f":null}"#),
            (Some(2), r#"{"a":null,"b":{"c":null,"e":null},"f":null}"#),
        ] {
            assert_eq!(object.keys_alone(levels).as_str(), keys);
        }
    }

    /// Any JSON value, as text.
    fn json() -> impl Strategy<Value = String> {
        let leaf = prop_oneof![
            Just("null".to_owned()),
            Just("true".to_owned()),
            "-?(0|[1-9][0-9]{0,30})(\\.[0-9]{1,9})?([eE][+-]?[0-9]{1,4})?",
            any::<String>().prop_map(|text| serde_json::to_string(&text).expect("text has a JSON form")),
        ];
        leaf.prop_recursive(4, 24, 4, |inner| {
            prop_oneof![
                prop::collection::vec(inner.clone(), 0..4).prop_map(|list| format!("[{}]", list.join(","))),
                object_of(inner),
            ]
        })
    }

    fn object_of(value: impl Strategy<Value = String>) -> impl Strategy<Value = String> {
        let key = prop_oneof![Just(TEXT.to_owned()), Just(BASE64.to_owned()), any::<String>()];
        prop::collection::btree_map(key, value, 0..4).prop_map(|fields| {
            let fields: Vec<String> = fields
                .iter()
                .map(|(key, value)| {
                    format!(
                        "{}:{value}",
                        serde_json::to_string(key).expect("text has a JSON form")
                    )
                })
                .collect();
            format!("{{{}}}", fields.join(","))
        })
    }

    proptest! {
        /// An object that is written reads back exactly.
        #[test]
        fn every_object_round_trips(object in object_of(json())) {
            prop_assert_eq!(as_object_text(&stored(&object)), object);
        }

        /// Writing back what was read changes nothing but white space. The exception is a wrapper object,
        /// which becomes the bytes that it wraps.
        #[test]
        fn every_value_round_trips(bytes: Vec<u8>, text: String, object in object_of(json())) {
            for value in [bytes.as_slice(), text.as_bytes(), object.as_bytes()] {
                let stored = stored(&as_object_text(value));
                let wrapped_bytes = Object::parse(value).ok().and_then(|object| object.wrapped_bytes());
                prop_assert_eq!(&stored, &wrapped_bytes.map_or(value.to_vec(), |bytes| bytes.to_vec()));
                prop_assert_eq!(as_object_text(&stored), as_object_text(value));
            }
        }

        /// The parser accepts the same objects as serde_json, except those with duplicate keys.
        #[test]
        fn the_parser_agrees_with_serde_json(text in "[{}\\[\\]\":,a1\\-.eE+u\\\\ntrl 0]{0,24}") {
            let ours = Object::parse(text.as_bytes());
            match serde_json::from_str::<serde_json::Map<String, serde_json::Value>>(&text) {
                Ok(_) => prop_assert!(matches!(ours, Ok(_) | Err(ObjectError::DuplicateKey { .. })), "{}", text),
                Err(error) => prop_assert!(ours.is_err() || error.to_string().contains("out of range"), "{}", text),
            }
        }

        #[test]
        fn garbage_never_panics(bytes: Vec<u8>) {
            let _ = Object::parse(&bytes);
        }
    }
}

//! Fuzz tests of the object parser, the conversion of values, and merge patches.

use super::{Object, ObjectError};
use crate::plaintext::Plaintext;
use conclave_fuzz::{explore, in_bounded_memory};
use serde_json::{Map, Value};
use std::collections::BTreeMap;

#[test]
fn values() {
    let seeds = [
        "hunter2",
        r#" {"user" : "a", "n": 1.50, "l": [1, {"x" :null}]} "#,
        r#"{"value":"{\"a\":1}"}"#,
        r#"{"value_base64":"/wA="}"#,
        r#"{"a":1,"\u0061":2}"#,
        r#"{"a":"\ud83d\ude00\n\\"}"#,
        "{} {}",
    ];
    explore!("values", seeds, |input: &[u8]| {
        let read = in_bounded_memory(input.len(), || Object::parse(input));
        let plainly = serde_json::from_slice::<Map<String, Value>>(input);
        match (&read, plainly) {
            (Ok(object), Ok(plainly)) => {
                assert_eq!(
                    serde_json::from_str::<Map<String, Value>>(object.as_str()).ok(),
                    Some(plainly)
                );
            }
            // A number that overflows a float is still valid JSON.
            (Ok(_), Err(error)) => assert!(error.to_string().contains("out of range")),
            (Err(ObjectError::DuplicateKey { .. }), _) | (Err(_), Err(_)) => {}
            (Err(error), Ok(_)) => panic!("{error}"),
        }
        let shown = Object::of_value(&Plaintext::new(input.to_vec()));
        let text = shown.as_str().to_owned();
        let stored = shown.into_value();
        let shown_again = Object::of_value(&stored);
        if read.is_ok() && stored.as_bytes() != text.as_bytes() {
            // A wrapper is stored as its content, which does not keep how the wrapper was escaped.
            let fields =
                |text: &str| serde_json::from_str::<BTreeMap<String, String>>(text).expect("a wrapper");
            assert_eq!(fields(shown_again.as_str()), fields(&text));
        } else {
            assert_eq!(shown_again.as_str(), text);
        }
        if read.is_err() {
            assert!(stored.as_bytes() == input);
        }
    });
}

/// The input is an object on one line and a patch on the next.
#[test]
fn patches() {
    let seeds = [
        "{\"a\":{\"b\":\"c\"}}\n{\"a\":{\"b\":\"d\",\"c\":null}}",
        "{\"a\":[1],\"b\":2}\n{\"z\":1,\"\\u0062\":null,\"a\":{\"x\":null}}",
    ];
    explore!("patches", seeds, |input: &[u8]| {
        let mut lines = input.splitn(2, |byte| *byte == b'\n');
        let mut object = || Object::parse(lines.next()?).ok();
        let (Some(object), Some(patch)) = (object(), object()) else {
            return;
        };
        let patched = object.patched(&patch);
        // The result is a strict object too, and applying the patch again changes nothing.
        let again = Object::parse(patched.as_str().as_bytes()).expect("an object");
        assert_eq!(again.patched(&patch).as_str(), patched.as_str());
        let parse = |object: &Object| serde_json::from_str::<Value>(object.as_str()).ok();
        if let (Some(mut expected), Some(patch), Some(actual)) =
            (parse(&object), parse(&patch), parse(&patched))
        {
            merge(&mut expected, &patch);
            assert_eq!(actual, expected);
        }
    });
}

/// The reference algorithm of RFC 7396.
fn merge(target: &mut Value, patch: &Value) {
    let Value::Object(patch) = patch else {
        *target = patch.clone();
        return;
    };
    if !target.is_object() {
        *target = Value::Object(Map::new());
    }
    let fields = target
        .as_object_mut()
        .expect("the target was just made an object");
    for (name, value) in patch {
        if value.is_null() {
            fields.remove(name);
        } else {
            merge(fields.entry(name.clone()).or_insert(Value::Null), value);
        }
    }
}

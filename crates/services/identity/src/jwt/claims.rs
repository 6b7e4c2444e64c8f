//! The claims of a JWT, and the matching of their values.

use conclave_types::name::matches_glob;
use serde_json::{Map, Number, Value};

/// The claims of a JWT. Always a JSON object.
#[derive(Clone, PartialEq, Debug)]
pub struct Claims(Value);

impl Claims {
    /// `None` if the value is not an object.
    pub fn new(claims: Value) -> Option<Self> {
        claims.is_object().then_some(Self(claims))
    }

    /// A claim by name or, if `path` starts with a slash, by JSON pointer ([RFC
    /// 6901](https://www.rfc-editor.org/rfc/rfc6901)). `null` counts as absent.
    pub fn get(&self, path: &str) -> Option<&Value> {
        if path.starts_with('/') {
            self.0.pointer(path).filter(|value| !value.is_null())
        } else {
            self.named(path)
        }
    }

    /// A top-level claim by name.
    pub fn named(&self, name: &str) -> Option<&Value> {
        self.0.get(name).filter(|value| !value.is_null())
    }

    /// A string claim.
    pub fn text(&self, name: &str) -> Option<&str> {
        self.named(name).and_then(Value::as_str)
    }

    /// The `aud` claim. `None` if it is neither a string nor a list of strings.
    pub fn audiences(&self) -> Option<Vec<&str>> {
        match self.named("aud") {
            None => Some(Vec::new()),
            Some(audiences) => as_list(audiences).iter().map(Value::as_str).collect(),
        }
    }

    /// Merges in other claims, which replace those of the same name. `null` counts as absent.
    pub fn extend(&mut self, more: Self) {
        if let (Value::Object(claims), Value::Object(more)) = (&mut self.0, more.0) {
            claims.extend(more.into_iter().filter(|(_, value)| !value.is_null()));
        }
    }

    /// Removes a claim.
    pub fn remove(&mut self, name: &str) {
        if let Value::Object(claims) = &mut self.0 {
            claims.remove(name);
        }
    }

    /// All claims.
    pub fn all(&self) -> &Map<String, Value> {
        self.0.as_object().expect("claims are an object")
    }
}

/// The elements of a list, or else the value itself as a one-element slice.
pub fn as_list(value: &Value) -> &[Value] {
    match value {
        Value::Array(values) => values,
        value => std::slice::from_ref(value),
    }
}

/// How a claim's values are compared with the expected ones.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Comparison {
    /// By equality.
    Same,
    /// As strings, where `*` in the expected value matches any characters.
    Glob,
}

impl Comparison {
    /// Whether any of the claim's values matches any expected value.
    pub fn finds(self, expected: &Value, actual: &Value) -> bool {
        let is_one = |actual: &Value| {
            as_list(expected)
                .iter()
                .any(|expected| self.matches_one(expected, actual))
        };
        as_list(actual).iter().any(is_one)
    }

    fn matches_one(self, expected: &Value, actual: &Value) -> bool {
        match (self, expected, actual) {
            (Self::Glob, Value::String(glob), Value::String(text)) => matches_glob(glob, text),
            (Self::Glob, ..) => false,
            // Numbers are compared by value, so 1 equals 1.0.
            (Self::Same, Value::Number(expected), Value::Number(actual)) => numbers_equal(expected, actual),
            (Self::Same, Value::String(_) | Value::Bool(_), _) => expected == actual,
            (Self::Same, ..) => false,
        }
    }
}

fn numbers_equal(first: &Number, other: &Number) -> bool {
    first == other
        || first
            .as_f64()
            .is_some_and(|number| Some(number) == other.as_f64())
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use serde_json::json;

    fn claims(value: Value) -> Claims {
        Claims::new(value).unwrap()
    }

    #[test]
    fn claims_are_found_by_name_or_json_pointer() {
        let claims = claims(json!({
            "sub": "ann", "a": {"b": [1, {"c": true}]}, "/a": "x", "gone": null, "aud": "one",
        }));
        assert_eq!(claims.get("sub"), Some(&json!("ann")));
        assert_eq!(claims.get("/a/b/1/c"), Some(&json!(true)));
        assert_eq!(claims.named("/a"), Some(&json!("x")));
        for none in ["gone", "/gone", "/a/b/9", "b", "", "/"] {
            assert_eq!(claims.get(none), None, "{none}");
        }
        assert_eq!(claims.audiences(), Some(vec!["one"]));
        for (audiences, expected) in [
            (json!({}), Some(vec![])),
            (json!({"aud": ["a", "b"]}), Some(vec!["a", "b"])),
            (json!({"aud": [1]}), None),
            (json!({"aud": {"a": 1}}), None),
        ] {
            assert_eq!(self::claims(audiences).audiences(), expected);
        }
        assert!(Claims::new(json!([])).is_none());
    }

    #[test]
    fn one_of_the_values_is_enough() {
        for (expected, claimed, same, glob) in [
            (json!("a"), json!("a"), true, true),
            (json!(["a", "b"]), json!("b"), true, true),
            (json!("b"), json!(["a", "b"]), true, true),
            (json!("a*"), json!(["x", "ab"]), false, true),
            (json!(1), json!(1.0), true, false),
            (json!("1"), json!(1), false, false),
            (json!(true), json!(true), true, false),
            (json!([]), json!("a"), false, false),
            (json!("a"), json!([]), false, false),
            (json!({"a": 1}), json!({"a": 1}), false, false),
        ] {
            assert_eq!(
                Comparison::Same.finds(&expected, &claimed),
                same,
                "{expected} {claimed}"
            );
            assert_eq!(
                Comparison::Glob.finds(&expected, &claimed),
                glob,
                "{expected} {claimed}"
            );
        }
    }

    /// A slow but obviously correct reference implementation.
    fn matches_slowly(glob: &[u8], text: &[u8]) -> bool {
        match glob.split_first() {
            None => text.is_empty(),
            Some((b'*', rest)) => (0..=text.len()).any(|from| matches_slowly(rest, &text[from..])),
            Some((byte, rest)) => text.first() == Some(byte) && matches_slowly(rest, &text[1..]),
        }
    }

    proptest! {
        #[test]
        fn a_star_matches_any_characters(glob in "[ab*]{0,7}", text in "[ab]{0,8}") {
            let expected = matches_slowly(glob.as_bytes(), text.as_bytes());
            prop_assert_eq!(matches_glob(&glob, &text), expected);
        }
    }
}

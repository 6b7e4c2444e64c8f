//! What a JWT says.

use conclave_types::name::matches_glob;
use serde_json::{Map, Number, Value};

/// The claims of a JWT: an object.
#[derive(Clone, PartialEq, Debug)]
pub struct Claims(Value);

impl Claims {
    /// `None`: it is no object.
    pub fn new(claims: Value) -> Option<Self> {
        claims.is_object().then_some(Self(claims))
    }

    /// A claim by its name, or by its place in others where that begins with a slash
    /// ([RFC 6901](https://www.rfc-editor.org/rfc/rfc6901)). `null` is none.
    pub fn get(&self, place: &str) -> Option<&Value> {
        if place.starts_with('/') {
            self.0.pointer(place).filter(|value| !value.is_null())
        } else {
            self.named(place)
        }
    }

    /// A claim by its name alone.
    pub fn named(&self, name: &str) -> Option<&Value> {
        self.0.get(name).filter(|value| !value.is_null())
    }

    /// A claim that is a text.
    pub fn text(&self, name: &str) -> Option<&str> {
        self.named(name).and_then(Value::as_str)
    }

    /// For whom it was made out. `None`: that is neither a text nor a list of texts.
    pub fn audiences(&self) -> Option<Vec<&str>> {
        match self.named("aud") {
            None => Some(Vec::new()),
            Some(audiences) => each(audiences).iter().map(Value::as_str).collect(),
        }
    }

    /// Adds claims from elsewhere; what is there already is replaced.
    pub fn extend(&mut self, more: Self) {
        if let (Value::Object(claims), Value::Object(more)) = (&mut self.0, more.0) {
            claims.extend(more);
        }
    }

    /// Without this claim.
    pub fn remove(&mut self, name: &str) {
        if let Value::Object(claims) = &mut self.0 {
            claims.remove(name);
        }
    }

    /// All of them.
    pub fn all(&self) -> &Map<String, Value> {
        self.0.as_object().expect("claims are an object")
    }
}

/// The values of a list, or the one that stands in its place.
pub fn each(value: &Value) -> &[Value] {
    match value {
        Value::Array(values) => values,
        value => std::slice::from_ref(value),
    }
}

/// How a claim's values are compared with those that are wanted.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Comparison {
    /// They are the same.
    Same,
    /// Texts, in which a star of the wanted one stands for any characters.
    Glob,
}

impl Comparison {
    /// Whether one of a claim's values is one of those that are wanted.
    pub fn finds(self, wanted: &Value, claimed: &Value) -> bool {
        let is_one = |claimed: &Value| each(wanted).iter().any(|wanted| self.holds(wanted, claimed));
        each(claimed).iter().any(is_one)
    }

    fn holds(self, wanted: &Value, claimed: &Value) -> bool {
        match (self, wanted, claimed) {
            (Self::Glob, Value::String(glob), Value::String(text)) => matches_glob(glob, text),
            (Self::Glob, ..) => false,
            // However each of them is written.
            (Self::Same, Value::Number(wanted), Value::Number(claimed)) => is_same(wanted, claimed),
            (Self::Same, Value::String(_) | Value::Bool(_), _) => wanted == claimed,
            (Self::Same, ..) => false,
        }
    }
}

fn is_same(one: &Number, other: &Number) -> bool {
    one == other || one.as_f64().is_some_and(|number| Some(number) == other.as_f64())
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
    fn claims_are_found_by_name_or_place() {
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
        for (wanted, claimed, same, glob) in [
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
                Comparison::Same.finds(&wanted, &claimed),
                same,
                "{wanted} {claimed}"
            );
            assert_eq!(
                Comparison::Glob.finds(&wanted, &claimed),
                glob,
                "{wanted} {claimed}"
            );
        }
    }

    /// Slow, and plainly right.
    fn matches_slowly(glob: &[u8], text: &[u8]) -> bool {
        match glob.split_first() {
            None => text.is_empty(),
            Some((b'*', rest)) => (0..=text.len()).any(|from| matches_slowly(rest, &text[from..])),
            Some((byte, rest)) => text.first() == Some(byte) && matches_slowly(rest, &text[1..]),
        }
    }

    proptest! {
        #[test]
        fn a_star_is_any_characters(glob in "[ab*]{0,7}", text in "[ab]{0,8}") {
            let expected = matches_slowly(glob.as_bytes(), text.as_bytes());
            prop_assert_eq!(matches_glob(&glob, &text), expected);
        }
    }
}

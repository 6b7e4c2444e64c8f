//! A request's parameters, and their comparison with the values in a rule. Values may be secrets, so they are
//! compared in place or in memory that is wiped.

use super::{
    field_types::Kind,
    lexer::Number,
    parser::{Node, Value},
};
use conclave_types::object::{self, Object};
use serde_json::value::RawValue;
use zeroize::Zeroizing;

/// The parameters of a request.
#[derive(Clone, Copy)]
pub enum Parameters<'a> {
    None,
    /// The fields of its body.
    Body(&'a Object),
    /// Its query string, still percent-encoded.
    Query(&'a str),
    /// The fields of its body, with the types that its handler reads them as.
    Typed(TypedBody<'a>),
}

/// A parsed body and the fields that its route declares.
#[derive(Clone, Copy)]
pub struct TypedBody<'a> {
    pub object: &'a Object,
    /// The name and type of each body field.
    pub declared: &'a [(&'static str, Kind)],
}

/// One parameter's value.
#[derive(Clone, Copy)]
pub(super) enum ParameterValue<'a> {
    /// As JSON without white space.
    Json(&'a str),
    Text(&'a str),
}

impl Parameters<'_> {
    /// Whether `is_right` holds for the name and value of every parameter.
    pub(super) fn all(&self, mut is_right: impl FnMut(&str, ParameterValue<'_>) -> bool) -> bool {
        match self {
            Self::None => true,
            Self::Body(object) | Self::Typed(TypedBody { object, .. }) => object
                .fields()
                .all(|(name, value)| is_right(&name, ParameterValue::Json(value))),
            Self::Query(query) => form_urlencoded::parse(query.as_bytes())
                .all(|(name, value)| is_right(&name, ParameterValue::Text(&value))),
        }
    }

    /// The type that the handler reads a parameter as. `name` is in lowercase.
    pub(super) fn kind(&self, name: &str) -> Option<Kind> {
        match self {
            Self::None | Self::Body(_) => None,
            // The query parameters that select data, such as `version`, are integers.
            Self::Query(_) => Some(Kind::Integer),
            Self::Typed(body) => {
                let field = body.declared.iter().find(|(field_name, _)| *field_name == name);
                field.map(|(_, kind)| *kind)
            }
        }
    }

    pub(super) fn has(&self, parameter_name: &str) -> bool {
        !self.all(|name, _| name != parameter_name)
    }

    /// The text of a parameter's first value.
    pub(super) fn text(&self, parameter_name: &str) -> Option<String> {
        let mut parameter_text = None;
        self.all(|name, value| {
            if name == parameter_name {
                parameter_text = Some(match value {
                    ParameterValue::Json(json) => object::decode_json_string(json)
                        .map_or_else(|| json.to_owned(), |text| text.to_string()),
                    ParameterValue::Text(text) => text.to_owned(),
                });
            }
            parameter_text.is_none()
        });
        parameter_text
    }
}

impl ParameterValue<'_> {
    /// Its text, if it is a string.
    pub(super) fn string(&self) -> Option<Zeroizing<String>> {
        match *self {
            Self::Json(json) => object::decode_json_string(json),
            Self::Text(text) => Some(Zeroizing::new(text.to_owned())),
        }
    }

    /// Whether it matches one of these values. An empty list matches everything.
    pub(super) fn matches_any(&self, values: &[Value]) -> bool {
        let is_match = |value: &Value| match (value, self) {
            (Value::Text(pattern), Self::Text(text)) => matches(pattern, text),
            (_, Self::Text(_)) => false,
            (Value::Text(pattern), Self::Json(json)) => {
                object::decode_json_string(json).is_some_and(|text| matches(pattern, &text))
            }
            (value, Self::Json(json)) => is_equal(value, json),
        };
        values.is_empty() || values.iter().any(is_match)
    }
}

/// A leading or trailing `*` matches any text. A lone `*` matches only itself.
pub(super) fn matches(pattern: &str, text: &str) -> bool {
    if pattern.len() < 2 {
        return pattern == text;
    }
    match (pattern.strip_prefix('*'), pattern.strip_suffix('*')) {
        (Some(_), Some(_)) => text.contains(&pattern[1..pattern.len() - 1]),
        (Some(end), None) => text.ends_with(end),
        (None, Some(prefix)) => text.starts_with(prefix),
        (None, None) => text == pattern,
    }
}

fn is_equal(value: &Value, json: &str) -> bool {
    match value {
        Value::Null => json == "null",
        Value::Bool(is_true) => json == if *is_true { "true" } else { "false" },
        Value::Number(Number::Whole(number)) => match json.parse::<i64>() {
            Ok(json) => json == *number,
            // For example 1.0, which equals 1.
            Err(_) => json.parse() == Ok(*number as f64),
        },
        Value::Number(Number::Real(number)) => json.parse() == Ok(*number),
        Value::Text(text) => object::decode_json_string(json).is_some_and(|json| *json == *text),
        Value::List(nodes) => serde_json::from_str::<Vec<&RawValue>>(json).is_ok_and(|list| {
            let is_equal = |(node, json): (&Node, &&RawValue)| is_equal(&node.value, json.get());
            list.len() == nodes.len() && nodes.iter().zip(&list).all(is_equal)
        }),
        Value::Object(fields) => Object::parse(json.as_bytes()).is_ok_and(|object| {
            let mut field_iter = fields.iter();
            object.fields().count() == fields.len()
                && field_iter.all(|field| {
                    object
                        .field(&field.name)
                        .is_some_and(|json| is_equal(&field.node.value, json))
                })
        }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::parser;

    /// Whether a parameter with this value matches a rule's list.
    fn list_matches(list: &str, json: &str) -> bool {
        let mut fields = parser::parse(&format!("a = {list}")).unwrap_or_else(|_| panic!("{list}"));
        let Value::List(nodes) = fields.remove(0).node.value else {
            panic!("{list}")
        };
        let values: Vec<Value> = nodes.into_iter().map(|node| node.value).collect();
        let body = Object::parse(format!("{{\"a\": {json}}}").as_bytes()).unwrap();
        Parameters::Body(&body).all(|_, parameter| parameter.matches_any(&values))
    }

    #[test]
    fn values_are_compared_after_parsing() {
        for (list, json) in [
            ("[]", "{}"),
            ("[\"a\", \"b\"]", "\"b\""),
            ("[\"é\"]", r#""\u00e9""#),
            ("[\"bad*\"]", "\"bad glob\""),
            ("[\"*good\"]", "\"very good\""),
            ("[\"*oo*\"]", "\"good\""),
            ("[\"*\"]", "\"*\""),
            ("[\"**\"]", "\"\""),
            ("[1, 2.5]", "1"),
            ("[1, 2.5]", "2.50"),
            ("[1]", "1.0"),
            ("[false]", "false"),
            ("[[\"a\", 1]]", "[\"a\",1]"),
            (
                "[{good = \"one\", \"n\" = [{}]}]",
                r#"{"n": [{}], "good": "one"}"#,
            ),
        ] {
            assert!(list_matches(list, json), "{json} is not in {list}");
        }
        for (list, json) in [
            ("[\"a\"]", "\"A\""),
            ("[\"*\"]", "\"a\""),
            ("[\"bad*\"]", "\"a bad\""),
            ("[\"a\"]", "[\"a\"]"),
            ("[1]", "\"1\""),
            ("[\"1\"]", "1"),
            ("[9007199254740992]", "9007199254740993"),
            ("[false]", "0"),
            ("[\"\"]", "null"),
            ("[[\"a*\"]]", "[\"ab\"]"),
            ("[[]]", "[1]"),
            ("[{a = 1}]", "{}"),
            ("[{}]", r#"{"a": 1}"#),
        ] {
            assert!(!list_matches(list, json), "{json} is in {list}");
        }
    }

    #[test]
    fn a_query_is_text() {
        let query = Parameters::Query("limit=10&a+b=%2F&limit=20");
        assert_eq!(query.text("limit").as_deref(), Some("10"));
        assert_eq!(query.text("a b").as_deref(), Some("/"));
        assert!(query.has("a b") && !query.has("a"));
        assert!(!query.all(|_, given| given.matches_any(&[Value::Number(Number::Whole(10))])));
        assert_eq!(Parameters::None.text("limit"), None);
    }
}

//! `allowed_parameters` and `denied_parameters`, applied to a value as the handler will interpret it.
//!
//! Handlers accept one value in many spellings: `["a","b"]` and `"a, b"`, `3600` and `"1h"`, `Admin` and `admin`. A deny
//! rule matches every spelling. An allow rule must match every item that the handler will use.

use super::{
    field_types::{self, Kind},
    lexer::Number,
    parameters::{ParameterValue, matches},
    parser::Value,
};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde_json::value::RawValue;
use std::{collections::BTreeSet, iter};
use zeroize::Zeroizing;

/// Whether an allow rule with these values admits a parameter. `kind` is `None` if the route does not declare it.
pub(super) fn is_allowed(parameter: &ParameterValue<'_>, kind: Option<Kind>, values: &[Value]) -> bool {
    if values.is_empty() {
        return true;
    }
    if let Some(elements) = elements(parameter) {
        // An empty list often selects a default, such as all of the parent's policies, so it must be allowed explicitly.
        let all_elements_match =
            !elements.is_empty() && elements.iter().all(|element| element.matches_any(values));
        return all_elements_match || parameter.matches_any(values);
    }
    let is_list = matches!(kind, Some(Kind::Texts | Kind::Versions));
    match parameter
        .string()
        .filter(|text| is_list && items(text).next().is_some())
    {
        // A glob is matched against each item: `app-*` does not admit `app-a,admin`.
        Some(text) => {
            let is_literal = |value: &Value| matches!(value, Value::Text(literal) if *literal == *text);
            values.iter().any(is_literal)
                || items(&text).all(|item| ParameterValue::Text(item).matches_any(values))
        }
        None => parameter.matches_any(values),
    }
}

/// Whether a deny rule with these values matches a parameter. `kind` is `None` if the route does not declare it.
pub(super) fn is_denied(parameter: &ParameterValue<'_>, kind: Option<Kind>, values: &[Value]) -> bool {
    if parameter.matches_any(values) {
        return true;
    }
    if kind == Some(Kind::Base64) {
        let bytes = parameter_text(parameter, None).and_then(|text| field_types::decode_base64(&text));
        let canonical = bytes.map(|bytes| Zeroizing::new(STANDARD.encode(bytes.as_slice())));
        return canonical.is_some_and(|text| ParameterValue::Text(&text).matches_any(values));
    }
    let elements = elements(parameter).unwrap_or_else(|| vec![*parameter]);
    if elements.iter().any(|element| element.matches_any(values)) {
        return true;
    }
    let texts: Vec<_> = elements
        .iter()
        .filter_map(|element| parameter_text(element, kind))
        .collect();
    let all_items = || texts.iter().flat_map(|text| items(text));
    values.iter().any(|value| match value {
        Value::List(nodes) if kind == Some(Kind::Texts) => {
            let denied_items: Vec<_> = nodes
                .iter()
                .filter_map(|node| rule_text(&node.value, kind))
                .collect();
            let denied_items: BTreeSet<&str> = denied_items.iter().map(String::as_str).collect();
            all_items().all(|item| denied_items.contains(item))
                && all_items().collect::<BTreeSet<_>>() == denied_items
        }
        value => rule_text(value, kind).is_some_and(|pattern| {
            let mut candidates = texts
                .iter()
                .flat_map(|text| iter::once(text.trim()).chain(items(text)));
            candidates.any(|text| matches(&pattern, text) || is_equivalent(kind, &pattern, text))
        }),
    })
}

/// The elements of a JSON array.
fn elements<'a>(parameter: &ParameterValue<'a>) -> Option<Vec<ParameterValue<'a>>> {
    let ParameterValue::Json(json) = *parameter else {
        return None;
    };
    let list: Vec<&RawValue> = serde_json::from_str(json).ok()?;
    Some(
        list.into_iter()
            .map(|element| ParameterValue::Json(element.get()))
            .collect(),
    )
}

/// The items of a comma-separated list.
fn items(text: &str) -> impl Iterator<Item = &str> {
    text.split(',').map(str::trim).filter(|item| !item.is_empty())
}

/// A scalar parameter as text. Declared fields are compared in lowercase, because handlers lowercase most names.
fn parameter_text(parameter: &ParameterValue<'_>, kind: Option<Kind>) -> Option<Zeroizing<String>> {
    let text = match *parameter {
        // Handlers read it as 0 or false.
        ParameterValue::Json("null") if matches!(kind, Some(Kind::Integer | Kind::Flag)) => {
            Zeroizing::default()
        }
        ParameterValue::Json("null") => return None,
        ParameterValue::Json(json) => field_types::scalar_text(json)?,
        ParameterValue::Text(text) => Zeroizing::new(text.to_owned()),
    };
    Some(if kind.is_some() {
        Zeroizing::new(text.to_lowercase())
    } else {
        text
    })
}

/// A rule's scalar value, in the same form.
fn rule_text(value: &Value, kind: Option<Kind>) -> Option<String> {
    match value {
        Value::Text(text) if kind.is_some() => Some(text.to_lowercase()),
        Value::Text(text) => Some(text.clone()),
        Value::Bool(flag) => Some(flag.to_string()),
        Value::Number(Number::Whole(number)) => Some(number.to_string()),
        Value::Number(Number::Real(number)) => Some(number.to_string()),
        Value::Null | Value::List(_) | Value::Object(_) => None,
    }
}

/// Whether a handler reads two texts as the same number, flag or duration.
fn is_equivalent(kind: Option<Kind>, lhs: &str, rhs: &str) -> bool {
    fn parse_to_same_value<T: PartialEq>(lhs: &str, rhs: &str, parse: impl Fn(&str) -> Option<T>) -> bool {
        parse(lhs).is_some_and(|lhs_value| Some(lhs_value) == parse(rhs))
    }
    match kind {
        Some(Kind::Integer | Kind::Versions) => parse_to_same_value(lhs, rhs, |text| match text {
            "" => Some(0),
            text => field_types::parse_integer(text),
        }),
        Some(Kind::Flag) => parse_to_same_value(lhs, rhs, field_types::parse_flag),
        Some(Kind::Duration) => parse_to_same_value(lhs, rhs, field_types::parse_duration),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::parser;

    fn values(list: &str) -> Vec<Value> {
        let mut fields = parser::parse(&format!("a = {list}")).unwrap_or_else(|_| panic!("{list}"));
        let Value::List(nodes) = fields.remove(0).node.value else {
            panic!("{list}")
        };
        nodes.into_iter().map(|node| node.value).collect()
    }

    #[test]
    fn a_deny_matches_every_spelling_of_its_value() {
        let texts = Some(Kind::Texts);
        for (kind, list, json, expected) in [
            (texts, r#"["admin"]"#, r#"["app","admin"]"#, true),
            (texts, r#"["admin"]"#, r#""app, admin""#, true),
            (texts, r#"["admin"]"#, r#"[" ADMIN "]"#, true),
            (texts, r#"["Ops-*"]"#, r#""app,ops-a""#, true),
            (texts, r#"["7"]"#, "[7]", true),
            (texts, r#"[["a", "b"]]"#, r#""b,a""#, true),
            (texts, r#"[["a", "b"]]"#, r#"["a"]"#, false),
            (texts, r#"["admin"]"#, r#"["administrator","app"]"#, false),
            (texts, r#"["n*"]"#, "null", false),
            (Some(Kind::Integer), "[0]", r#""+00""#, true),
            (Some(Kind::Integer), "[0]", "null", true),
            (Some(Kind::Integer), "[0]", "10", false),
            (Some(Kind::Versions), "[1]", r#""2,01""#, true),
            (Some(Kind::Flag), "[true]", r#""T""#, true),
            (Some(Kind::Flag), r#"["true"]"#, "1", true),
            (Some(Kind::Flag), "[true]", "false", false),
            (Some(Kind::Duration), r#"["1h"]"#, "3600", true),
            (Some(Kind::Duration), r#"["1h"]"#, r#""59m""#, false),
            (Some(Kind::Base64), r#"["YQ=="]"#, r#""Y\r\nQ==\n""#, true),
            (Some(Kind::Base64), r#"["YQ=="]"#, r#""YR==""#, true),
            (Some(Kind::Base64), r#"["YQ=="]"#, r#""yQ==""#, false),
            (None, r#"["a"]"#, r#""b,a""#, true),
            (None, r#"["a"]"#, r#""A""#, false),
            (None, "[]", "{}", true),
        ] {
            assert_eq!(
                is_denied(&ParameterValue::Json(json), kind, &values(list)),
                expected,
                "{list} {json}"
            );
        }
    }

    #[test]
    fn an_allow_must_match_every_item() {
        let texts = Some(Kind::Texts);
        for (kind, list, json, expected) in [
            (texts, r#"["app-*"]"#, r#"["app-a","app-b"]"#, true),
            (texts, r#"["app-*"]"#, r#""app-a, app-b""#, true),
            (texts, r#"["app-*"]"#, r#"["app-a","admin"]"#, false),
            (texts, r#"["app-*"]"#, r#""app-a,admin""#, false),
            (texts, r#"["app-*"]"#, "[]", false),
            (texts, r#"["app-*"]"#, r#"",""#, false),
            (texts, r#"["app-*"]"#, "null", false),
            (texts, r#"["a,b"]"#, r#""a,b""#, true),
            (texts, r#"[["a", "b"], []]"#, r#"["a","b"]"#, true),
            (texts, r#"[["a", "b"], []]"#, "[]", true),
            (Some(Kind::Text), r#"["team *"]"#, r#""team a, b""#, true),
            (Some(Kind::Text), r#"["a", "b"]"#, r#""a,b""#, false),
        ] {
            assert_eq!(
                is_allowed(&ParameterValue::Json(json), kind, &values(list)),
                expected,
                "{list} {json}"
            );
        }
    }
}

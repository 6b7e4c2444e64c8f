//! Collects all parse errors of a configuration file, not only the first: every TOML syntax error or, if
//! there are none, every unknown key and every value of the wrong type.
//!
//! A message may quote the file, except `[grants]`: that section names secrets, and messages are logged.

use super::{Config, layers::line_at};
use conclave_types::grants::redact_quoted;
use serde::Deserialize;
use std::ops::Range;
use toml::de::{DeTable, DeValue, Deserializer};

/// One syntax or type error in a configuration file.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ConfigParseError {
    /// 1-based.
    pub line: usize,
    pub message: String,
}

/// The maximum number of errors reported for one file.
const ERRORS_MAX: usize = 50;

/// Returns the errors in file order.
pub fn collect_parse_errors(text: &str) -> Vec<ConfigParseError> {
    let (mut document, syntax_errors) = DeTable::parse_recoverable(text);
    let mut errors: Vec<ConfigParseError> = syntax_errors
        .iter()
        .map(|error| to_parse_error(text, error))
        .collect();
    // Type errors in a partly recovered document would be spurious.
    while syntax_errors.is_empty() && errors.len() < ERRORS_MAX {
        let Err(error) = Config::deserialize(Deserializer::from(document.clone())) else {
            break;
        };
        let mut parse_error = to_parse_error(text, &error);
        if error
            .span()
            .is_none_or(|span| in_grants(document.get_ref(), &span))
        {
            parse_error.message = redact_quoted(&parse_error.message);
        }
        errors.push(parse_error);
        // Remove the bad entry to reveal the next error.
        if !error.span().is_some_and(|span| remove(document.get_mut(), &span)) {
            break;
        }
    }
    errors.sort_by_key(|error| error.line);
    // After one error the parser often reports the rest of the line as well.
    errors.dedup_by_key(|error| error.line);
    errors.truncate(ERRORS_MAX);
    errors
}

fn to_parse_error(text: &str, error: &toml::de::Error) -> ConfigParseError {
    ConfigParseError {
        line: error.span().map_or(1, |span| line_at(text, span.start)),
        message: error.message().to_owned(),
    }
}

fn in_grants(document: &DeTable<'_>, span: &Range<usize>) -> bool {
    let grants = document.iter().find(|(key, _)| key.get_ref() == "grants");
    grants.is_some_and(|(_, value)| contains_span(value, span))
}

/// Removes the entry at this span, or the entry whose array contains it. Returns false if there is none.
fn remove(table: &mut DeTable<'_>, span: &Range<usize>) -> bool {
    for (_, value) in table.iter_mut() {
        if let DeValue::Table(inner) = value.get_mut()
            && remove(inner, span)
        {
            return true;
        }
    }
    let matching_key = table
        .iter()
        .find(|(key, value)| key.span() == *span || contains_span(value, span))
        .map(|(key, _)| key.clone());
    matching_key.is_some_and(|key| table.remove(&key).is_some())
}

fn contains_span(value: &toml::Spanned<DeValue<'_>>, span: &Range<usize>) -> bool {
    if value.span() == *span {
        return true;
    }
    match value.get_ref() {
        DeValue::Array(elements) => elements.iter().any(|element| contains_span(element, span)),
        DeValue::Table(table) => table
            .iter()
            .any(|(key, value)| key.span() == *span || contains_span(value, span)),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn lines(text: &str) -> Vec<usize> {
        collect_parse_errors(text)
            .iter()
            .map(|fault| fault.line)
            .collect()
    }

    #[test]
    fn all_errors_are_reported() {
        let text = r#"node_name = 7
data_dri = "d"
[api]
listen = "nowhere"
[cluster]
rejoin = "sometimes"
nodes = [
    { name = "a", address = "127.0.0.1:1" },
    { name = "b", adress = "127.0.0.1:2" },
]
[limits]
value_bytes = "many"
header_bytes = 9000
[nowhere]
key = 1
"#;
        assert_eq!(lines(text), [1, 2, 4, 6, 9, 12, 14]);
        assert_eq!(lines("node_name = \"a\"\n"), [0; 0]);
    }

    #[test]
    fn errors_do_not_quote_grants() {
        for (text, expected) in [
            ("[grants]\nmarked = 1\n", "unknown field"),
            ("[grants]\nprincipals = \"marked\"\n", "invalid type"),
            ("[grants.marked]\n", "unknown field"),
            ("grants = \"marked\"\n", "invalid type"),
            ("grants.principals.\"cn:a\" = [\"marked\"]\n", "invalid type"),
            (
                "[grants.principals]\n\"cn:a\" = [{ action = [\"get\"], marked = 1 }]\n",
                "unknown field",
            ),
            (
                "[[grants.principals.\"cn:a\"]]\naction = [\"get\"]\nsecret = \"marked\"\n",
                "invalid type",
            ),
            ("[grants.principals]\n\"marked = []\n", ""),
            ("[grants]\nprincipals = { \"marked\" }\n", ""),
            ("[grants.principals]\n\"marked\" = []\n\"marked\" = []\n", ""),
        ] {
            let errors = collect_parse_errors(text);
            assert!(!errors.is_empty(), "{text}");
            for ConfigParseError { message, .. } in errors {
                assert!(message.contains(expected), "{text}: {message}");
                assert!(!message.contains("marked"), "{text}: {message}");
            }
        }
        // Outside `[grants]`, the message quotes the input.
        assert!(collect_parse_errors("marked = 1\n")[0].message.contains("marked"));
    }

    #[test]
    fn syntax_errors_are_reported_by_line() {
        let error_lines = lines("node_name = \ncluster_name = \"c\"\n[api\nlisten = 'x\n");
        assert!(
            error_lines.contains(&1) && error_lines.contains(&3),
            "{error_lines:?}"
        );
    }

    proptest! {
        #[test]
        fn error_collection_terminates(text in "([a-z_.\\[\\]]{0,9}( = )?[\"a-z0-9\\[\\]{},=]{0,9}\n?){0,9}") {
            let errors = collect_parse_errors(&text);
            prop_assert_eq!(errors.is_empty(), toml::from_str::<Config>(&text).is_ok());
        }
    }
}

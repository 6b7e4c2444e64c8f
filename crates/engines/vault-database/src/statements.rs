//! The request fields that hold statements.

use conclave_catalog::registry::HistoryView;
use conclave_database_driver::statements::{check_spelling, decode};
use conclave_vault::{
    errors::VaultError,
    fields::{Fields, Kind, codec::Codec},
    history,
};
use serde_json::{Value, json};

/// The maximum size of one field's statements. Each lease stores a copy of the revocation statements.
const STATEMENTS_BYTES_MAX: usize = 16 * 1024;

/// A list of statements. Unlike in other lists, a comma in a single string separates nothing.
pub(crate) struct Statements;

impl Codec for Statements {
    type Stored = Vec<String>;

    const KIND: Kind = Kind::Texts;

    fn parse(fields: &Fields, name: &'static str) -> Result<Option<Vec<String>>, VaultError> {
        let statements = match fields.string(name) {
            Ok(None) => return Ok(None),
            Ok(Some(text)) if text.is_empty() => Vec::new(),
            Ok(Some(text)) => vec![text.to_string()],
            Err(_) => fields.strings(name)?.unwrap_or_default(),
        };
        if json!(statements).to_string().len() > STATEMENTS_BYTES_MAX {
            let limit = format!("it can have at most {STATEMENTS_BYTES_MAX} bytes");
            return Err(VaultError::field(name, limit));
        }
        check_spelling(&statements).map_err(|error| VaultError::field(name, error))?;
        Ok(Some(statements))
    }

    fn render(statements: &Vec<String>) -> Value {
        json!(statements)
    }
}

/// Withholds a field of statements from history if it may have a literal password.
pub(crate) fn hide_passwords(view: HistoryView, field: &'static str, statements: &[String]) -> HistoryView {
    let mut texts = statements.iter().flat_map(|entry| decode(entry));
    if texts.any(|text| may_have_password(&text)) {
        history::withhold(view, field, &statements)
    } else {
        view
    }
}

/// Whether a statement has a URL, a Redis password, or a keyword for passwords whose next value is not the placeholder.
fn may_have_password(statement: &str) -> bool {
    let text = statement.to_lowercase().replace("{{password}}", "\0");
    let has_literal = |rest: &str| {
        rest.split_once('\0').is_none_or(|(words, _)| {
            let words = words.strip_suffix(['\'', '"']).unwrap_or(words);
            words.contains(['\'', '"', '$', ';'])
        })
    };
    text.contains("://")
        || text.trim_start().starts_with(['>', '<', '#', '!'])
        || ["password", "identified"].iter().any(|keyword| {
            text.match_indices(keyword)
                .any(|(at, _)| has_literal(&text[at..]))
        })
}

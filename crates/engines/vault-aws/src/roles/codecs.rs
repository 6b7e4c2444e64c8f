//! Parses the fields that hold tags and policy documents.

use conclave_vault::{
    errors::VaultError,
    fields::{Fields, Kind, codec::Codec},
};
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;

/// IAM allows 50 tags, of which the engine needs two.
const TAGS_MAX: usize = 48;
const TAG_KEY_CHARACTERS_MAX: usize = 128;
const TAG_VALUE_CHARACTERS_MAX: usize = 256;
/// The limit of IAM's largest inline policies. AWS itself enforces the lower limits for users and sessions.
const POLICY_BYTES_MAX: usize = 10_240;

pub(super) struct Tags;

impl Codec for Tags {
    type Stored = BTreeMap<String, String>;

    const KIND: Kind = Kind::KeyValues;

    fn parse(fields: &Fields, name: &'static str) -> Result<Option<Self::Stored>, VaultError> {
        let Some(tags) = fields.key_values(name)? else {
            return Ok(None);
        };
        let fits = |(key, value): (&String, &String)| {
            (1..=TAG_KEY_CHARACTERS_MAX).contains(&key.chars().count())
                && value.chars().count() <= TAG_VALUE_CHARACTERS_MAX
        };
        if tags.len() > TAGS_MAX || !tags.iter().all(fits) {
            let reason = format!(
                "it can have {TAGS_MAX} tags, with keys of 1 to {TAG_KEY_CHARACTERS_MAX} characters and values of \
                 up to {TAG_VALUE_CHARACTERS_MAX}"
            );
            return Err(VaultError::field(name, reason));
        }
        Ok(Some(tags))
    }

    fn render(tags: &Self::Stored) -> Value {
        json!(tags)
    }
}

/// A JSON object in a string. It is stored without whitespace, as in Vault.
pub(super) struct PolicyDocument;

impl Codec for PolicyDocument {
    type Stored = String;

    const KIND: Kind = Kind::Text;

    fn parse(fields: &Fields, name: &'static str) -> Result<Option<String>, VaultError> {
        let Some(text) = fields.string(name)? else {
            return Ok(None);
        };
        if !text.is_empty() && serde_json::from_str::<Map<String, Value>>(&text).is_err() {
            return Err(VaultError::field(name, "it must be a JSON object"));
        }
        let document = compact(&text);
        if document.len() > POLICY_BYTES_MAX {
            return Err(VaultError::field(
                name,
                format!("it has more than {POLICY_BYTES_MAX} bytes"),
            ));
        }
        Ok(Some(document))
    }

    fn render(document: &String) -> Value {
        json!(document)
    }
}

/// Removes the whitespace between the tokens of valid JSON. Parsing and writing it would reorder its members.
fn compact(json: &str) -> String {
    let (mut is_in_string, mut is_escaped) = (false, false);
    let is_significant = |character: &char| {
        is_in_string ^= *character == '"' && !is_escaped;
        is_escaped = *character == '\\' && !is_escaped;
        is_in_string || !character.is_ascii_whitespace()
    };
    json.chars().filter(is_significant).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn compacting_keeps_strings_and_order() {
        assert_eq!(
            compact("{ \"b\": \"x \\\" y\\\\\",\n \"a\": [ 1 ] }"),
            r#"{"b":"x \" y\\","a":[1]}"#
        );
    }
}

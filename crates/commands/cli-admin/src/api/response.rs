//! Prints a response. Its JSON values are copied as text, so that no number loses a digit.

use crate::text::write_exactly;
use conclave_cli_io::{
    CliError,
    output::{Format, print_stderr, table, write_line},
};
use conclave_client::ClientError;
use conclave_types::object::decode_json_string;
use serde_json::value::RawValue;
use std::collections::BTreeMap;
use zeroize::{Zeroize, Zeroizing};

/// What to print of a response. With `--json`, all but `Field` print the whole response.
#[derive(Clone, Copy)]
pub(super) enum Selection<'a> {
    /// A table of all fields.
    Fields,
    /// The same for a request that changes nothing, so an empty response is not a confirmation.
    Lookup,
    /// The keys of a list, one per line.
    Keys,
    /// The text of a path's help.
    Help,
    Field(&'a str),
}

type Members<'a> = BTreeMap<String, &'a RawValue>;

pub(super) fn print(body: &[u8], selection: Selection<'_>, format: Format) -> Result<(), CliError> {
    let body = if body.is_empty() { &b"{}"[..] } else { body };
    let json = serde_json::from_slice::<&RawValue>(body).ok();
    let Some((json, content)) = json.and_then(|json| Some((json, content(json)?))) else {
        if format == Format::Json || matches!(selection, Selection::Field(_)) {
            let reason =
                "the response is not a JSON object; without --json and --field it is written as it is";
            return Err(CliError::Usage(reason.to_owned()));
        }
        return write_exactly(body);
    };
    let keys = content
        .get("keys")
        .and_then(|keys| serde_json::from_str::<Vec<String>>(keys.get()).ok());
    match (selection, format, keys) {
        (Selection::Field(name), ..) => {
            let missing = || {
                ClientError::NotFound(format!(
                    "the request succeeded, but its response has no field {name:?}"
                ))
            };
            let value = select(&content, name).ok_or_else(missing)?;
            match format {
                Format::Json => print_json(value),
                Format::Text => write_exactly(text_of(value).as_bytes()),
            }
        }
        (_, Format::Json, _) => print_json(json),
        (Selection::Keys, _, Some(keys)) => write_line(&keys.join("\n")),
        (Selection::Help, ..) if content.contains_key("help") => {
            write_line(text_of(content["help"]).trim_end())
        }
        (Selection::Lookup, ..) if content.is_empty() => {
            print_stderr("The response has no data.");
            Ok(())
        }
        _ if content.is_empty() => {
            print_stderr("Done.");
            Ok(())
        }
        _ => {
            let row = |(key, value): (&String, &&RawValue)| [key.clone(), text_of(value).as_str().to_owned()];
            let mut rows: Vec<_> = content.iter().map(row).collect();
            let text = Zeroizing::new(table(["KEY", "VALUE"], &rows));
            rows.zeroize();
            write_line(&text)
        }
    }
}

/// The fields that a response is about: those of its wrapping token, its token or its data. A few routes have no envelope.
fn content(json: &RawValue) -> Option<Members<'_>> {
    let envelope = members(json)?;
    if !envelope.contains_key("request_id") {
        return Some(envelope);
    }
    let mut parts = ["wrap_info", "auth", "data"].into_iter();
    Some(
        parts
            .find_map(|part| members(envelope.get(part)?))
            .unwrap_or_default(),
    )
}

/// `None` if the value is not an object.
fn members(json: &RawValue) -> Option<Members<'_>> {
    serde_json::from_str(json.get()).ok()
}

/// Finds a field by its whole name, or else by the names between its dots.
fn select<'a>(content: &Members<'a>, name: &str) -> Option<&'a RawValue> {
    // Vault's CLI has these names.
    let alias = match name {
        "token" => "client_token",
        "wrapping_token" if content.contains_key("creation_path") => "token",
        name => name,
    };
    if let Some(value) = content.get(name).or_else(|| content.get(alias)) {
        return Some(value);
    }
    let (first, rest) = name.split_once('.')?;
    select(&members(content.get(first)?)?, rest)
}

/// A string's text, or the JSON of any other value.
fn text_of(value: &RawValue) -> Zeroizing<String> {
    decode_json_string(value.get()).unwrap_or_else(|| value.get().to_owned().into())
}

/// A line break in JSON is white space, so removing it gives one value per line.
fn print_json(json: &RawValue) -> Result<(), CliError> {
    let line = Zeroizing::new(json.get().replace(['\r', '\n'], ""));
    Format::Json.write_line(&line).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn field(body: &str, name: &str) -> Option<String> {
        let content = content(serde_json::from_str(body).expect("JSON"))?;
        select(&content, name).map(|value| text_of(value).as_str().to_owned())
    }

    #[test]
    fn a_field_is_found_in_any_kind_of_response() {
        let secret = r#"{"request_id":"1","auth":null,"data":{"data":{"a.b":"x\n","n":1.10}}}"#;
        assert_eq!(field(secret, "data.a.b").as_deref(), Some("x\n"));
        assert_eq!(field(secret, "data.n").as_deref(), Some("1.10"));
        assert_eq!(field(secret, "request_id"), None);
        let login = r#"{"request_id":"1","data":null,"auth":{"client_token":"t"}}"#;
        assert_eq!(field(login, "token").as_deref(), Some("t"));
        assert_eq!(field(r#"{"sealed":false}"#, "sealed").as_deref(), Some("false"));
    }
}

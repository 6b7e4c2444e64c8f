//! The types of request fields, and how a value of each type is read. Handlers and the policy engine share these
//! functions, so a rule about a parameter sees the value that the handler will use.

use base64::{
    Engine as _, alphabet,
    engine::{GeneralPurpose, GeneralPurposeConfig},
};
use conclave_types::object::{self, Object};
use jiff::SignedDuration;
use serde_json::value::RawValue;
use std::time::Duration;
use zeroize::Zeroizing;

/// The type of a field's value.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Kind {
    Text,
    /// A list of strings, or one comma-separated string.
    Texts,
    Integer,
    Flag,
    /// `90s`, `12h`, `30d`, or a number of seconds.
    Duration,
    /// An object whose values are strings.
    Pairs,
    /// Like `Pairs`, or `key=value` strings, which is how Vault's CLI sends a map.
    KeyValues,
    /// Any JSON object.
    Object,
    /// A list of version numbers.
    Versions,
    /// Any JSON value. The handler validates it.
    Any,
    /// Bytes, as [`decode_base64`] reads them.
    Base64,
    /// A list of objects. Each has its own values for these fields, in place of the request's.
    Batch(&'static [&'static str]),
}

/// The text of a JSON scalar. `None` for an array or an object.
pub fn scalar_text(text: &str) -> Option<Zeroizing<String>> {
    match object::decode_json_string(text) {
        Some(text) => Some(text),
        None => (!text.starts_with(['{', '['])).then(|| Zeroizing::new(text.to_owned())),
    }
}

/// Decodes base64 as Go does. It skips line breaks, which the `base64` command inserts, and ignores unused bits.
pub fn decode_base64(text: &str) -> Option<Zeroizing<Vec<u8>>> {
    const LENIENT: GeneralPurpose = GeneralPurpose::new(
        &alphabet::STANDARD,
        GeneralPurposeConfig::new().with_decode_allow_trailing_bits(true),
    );
    let decode = |encoded: &[u8]| {
        // Reserve the full length, because a reallocation would leave a copy in freed memory.
        let mut bytes = Zeroizing::new(Vec::with_capacity(base64::decoded_len_estimate(encoded.len())));
        LENIENT.decode_vec(encoded, &mut bytes).ok().map(|()| bytes)
    };
    decode(text.as_bytes()).or_else(|| {
        let mut line = Zeroizing::new(Vec::with_capacity(text.len()));
        line.extend(text.bytes().filter(|byte| !matches!(byte, b'\r' | b'\n')));
        decode(&line)
    })
}

/// The items of a batch, from its JSON. `None` unless it is a list of objects.
pub fn batch_items(json: &str) -> Option<Vec<Object>> {
    let items: Vec<&RawValue> = serde_json::from_str(json).ok()?;
    let parse = |item: &RawValue| Object::parse(item.get().as_bytes()).ok();
    items.into_iter().map(parse).collect()
}

/// Parses a boolean as Go does. An empty string is false.
pub fn parse_flag(text: &str) -> Option<bool> {
    match text {
        "true" | "TRUE" | "True" | "t" | "T" | "1" => Some(true),
        "false" | "FALSE" | "False" | "f" | "F" | "0" | "" => Some(false),
        _ => None,
    }
}

/// Converts a JSON value to an integer, as leniently as Vault does.
pub fn parse_integer(text: &str) -> Option<i64> {
    match text {
        "null" | "false" | "\"\"" => Some(0),
        "true" => Some(1),
        text => text.trim_matches('"').parse().ok(),
    }
}

/// Parses seconds, days (`30d`) or a Go duration (`1h30m`). Returns whether it is negative, and its
/// magnitude.
pub fn parse_duration(text: &str) -> Option<(bool, Duration)> {
    if text.is_empty() {
        return Some((false, Duration::ZERO));
    }
    let to_seconds = |text: &str, seconds: i64| text.parse::<i64>().ok()?.checked_mul(seconds);
    let days = text.strip_suffix('d').and_then(|days| to_seconds(days, DAY_S));
    let duration = match to_seconds(text, 1).or(days) {
        Some(seconds) => SignedDuration::from_secs(seconds),
        None => text.parse().ok()?,
    };
    Some((duration.is_negative(), duration.unsigned_abs()))
}

const DAY_S: i64 = 86_400;

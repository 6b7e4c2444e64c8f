//! The types of request fields, and how a value of each type is read. Handlers and the policy engine share these
//! functions, so a rule about a parameter sees the value that the handler will use.

use conclave_types::object;
use jiff::SignedDuration;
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
}

/// The text of a JSON scalar. `None` for an array or an object.
pub fn scalar_text(text: &str) -> Option<Zeroizing<String>> {
    match object::decode_json_string(text) {
        Some(text) => Some(text),
        None => (!text.starts_with(['{', '['])).then(|| Zeroizing::new(text.to_owned())),
    }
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

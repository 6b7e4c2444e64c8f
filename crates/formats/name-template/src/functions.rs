//! Vault's template functions, and bounded versions of Go's.

use std::sync::Arc;

use base64::{Engine, engine::general_purpose::STANDARD};
use gotmpl::{FuncMap, Template, TemplateError, Value, ValueFunc};
use jiff::Timestamp;
use rand::{RngExt, distr::Alphanumeric};
use ring::digest;

use crate::{MAX_OUTPUT_BYTES, go_time};

/// Go's functions whose result is no longer than their arguments.
const GO_FUNCTIONS: &[&str] = &[
    "and", "or", "not", "eq", "ne", "lt", "le", "gt", "ge", "len", "index", "slice",
];
/// Go's functions whose result can be longer, so that a chain of them could exhaust memory.
const GROWING_GO_FUNCTIONS: &[&str] = &["print", "printf", "println", "html", "js", "urlquery"];
/// The number of hash digits that `truncate_sha256` appends.
const HASH_DIGITS: usize = 8;

/// Where the functions get time and randomness.
#[derive(Clone, Copy)]
pub(crate) enum Source {
    Live,
    /// Fixed values, which differ from those of another probe in their first character.
    Probe(u8),
}

impl Source {
    fn probe_text(self, length: usize) -> Option<String> {
        match self {
            Self::Live => None,
            Self::Probe(probe) => Some(probe.to_string().repeat(length)),
        }
    }
}

type Function = fn(&[Value], Source) -> Result<String, String>;

/// Each function's name, number of arguments and body.
const VAULT_FUNCTIONS: &[(&str, usize, Function)] = &[
    ("random", 1, |arguments, source| {
        let length = length(&arguments[0], 1)?;
        let characters = rand::rng().sample_iter(Alphanumeric).take(length).map(char::from);
        Ok(source.probe_text(length).unwrap_or_else(|| characters.collect()))
    }),
    ("truncate", 2, |arguments, _| {
        Ok(split(text(&arguments[1])?, length(&arguments[0], 1)?)
            .0
            .to_owned())
    }),
    ("truncate_sha256", 2, |arguments, _| {
        let (limit, text) = (length(&arguments[0], HASH_DIGITS + 1)?, text(&arguments[1])?);
        if text.len() <= limit {
            return Ok(text.to_owned());
        }
        let (start, rest) = split(text, limit - HASH_DIGITS);
        Ok(format!("{start}{}", &sha256(rest)[..HASH_DIGITS]))
    }),
    ("uppercase", 1, |arguments, _| {
        Ok(text(&arguments[0])?.to_uppercase())
    }),
    ("lowercase", 1, |arguments, _| {
        Ok(text(&arguments[0])?.to_lowercase())
    }),
    ("replace", 3, |arguments, _| {
        Ok(text(&arguments[2])?.replace(text(&arguments[0])?, text(&arguments[1])?))
    }),
    ("sha256", 1, |arguments, _| Ok(sha256(text(&arguments[0])?))),
    ("base64", 1, |arguments, _| {
        Ok(STANDARD.encode(text(&arguments[0])?))
    }),
    ("unix_time", 0, |_, source| {
        Ok(source
            .probe_text(10)
            .unwrap_or_else(|| Timestamp::now().as_second().to_string()))
    }),
    ("unix_time_millis", 0, |_, source| {
        Ok(source
            .probe_text(13)
            .unwrap_or_else(|| Timestamp::now().as_millisecond().to_string()))
    }),
    ("timestamp", 1, |arguments, source| {
        let time = go_time::format(Timestamp::now(), text(&arguments[0])?);
        Ok(source.probe_text(time.len()).unwrap_or(time))
    }),
    ("uuid", 0, |_, source| {
        let digits = source
            .probe_text(32)
            .unwrap_or_else(|| hex::encode(rand::random::<[u8; 16]>()));
        Ok([0..8, 8..12, 12..16, 16..20, 20..32]
            .map(|group| &digits[group])
            .join("-"))
    }),
];

pub(crate) fn exists(name: &str) -> bool {
    GO_FUNCTIONS.contains(&name)
        || GROWING_GO_FUNCTIONS.contains(&name)
        || VAULT_FUNCTIONS.iter().any(|function| function.0 == name)
}

/// The functions to add to a template. They replace Go's functions of the same name.
pub(crate) fn all(source: Source) -> FuncMap {
    let vault = VAULT_FUNCTIONS.iter().map(|&(name, count, function)| {
        bounded(name, move |arguments| {
            if arguments.len() != count {
                return Err(format!("got {} arguments instead of {count}", arguments.len()));
            }
            function(arguments, source)
        })
    });
    let go = GROWING_GO_FUNCTIONS
        .iter()
        .map(|&name| bounded(name, move |arguments| call_go(name, arguments)));
    vault.chain(go).collect()
}

fn bounded(
    name: &'static str,
    function: impl Fn(&[Value]) -> Result<String, String> + Send + Sync + 'static,
) -> (String, ValueFunc) {
    let function = move |arguments: &[Value]| {
        let error = |reason: String| TemplateError::Exec(format!("error calling {name}: {reason}"));
        let output = function(arguments).map_err(error)?;
        if output.len() > MAX_OUTPUT_BYTES {
            return Err(error(format!(
                "the result is longer than {MAX_OUTPUT_BYTES} bytes"
            )));
        }
        Ok(Value::String(output.into()))
    };
    (name.to_owned(), Arc::new(function))
}

/// Calls one of Go's functions, which the library offers only inside a template.
fn call_go(name: &str, arguments: &[Value]) -> Result<String, String> {
    if let ("printf", Some(format)) = (name, arguments.first()) {
        check_widths(text(format)?)?;
    }
    let references: String = (0..arguments.len())
        .map(|index| format!(" (index . {index})"))
        .collect();
    Template::new("")
        .parse(&format!("{{{{{name}{references}}}}}"))
        .and_then(|template| template.execute_to_string(&Value::List(arguments.into())))
        .map_err(|error| error.to_string())
}

/// Rejects widths and precisions that would allocate much more than the output may hold.
fn check_widths(format: &str) -> Result<(), String> {
    let mut characters = format.chars();
    while characters.any(|character| character == '%') {
        let mut digits = 0;
        for character in characters.by_ref() {
            match character {
                '0'..='9' => digits += 1,
                '+' | '-' | '#' | ' ' | '.' | '[' | ']' => digits = 0,
                '*' => return Err("a width of `*` is not supported".into()),
                _ => break,
            }
            if digits > 3 {
                return Err("a width or precision has more than three digits".into());
            }
        }
    }
    Ok(())
}

fn text(value: &Value) -> Result<&str, String> {
    match value {
        Value::String(text) => Ok(text),
        _ => Err("expected a string".into()),
    }
}

fn length(value: &Value, minimum: usize) -> Result<usize, String> {
    let length = value.as_int().and_then(|number| usize::try_from(number).ok());
    length
        .filter(|length| (minimum..=MAX_OUTPUT_BYTES).contains(length))
        .ok_or_else(|| format!("the length must be a number from {minimum} to {MAX_OUTPUT_BYTES}"))
}

/// Splits after at most `bytes` bytes. Unlike Vault, it never splits a character.
fn split(text: &str, bytes: usize) -> (&str, &str) {
    let mut boundaries = (0..=bytes.min(text.len())).rev();
    text.split_at(
        boundaries
            .find(|&index| text.is_char_boundary(index))
            .unwrap_or(0),
    )
}

fn sha256(text: &str) -> String {
    hex::encode(digest::digest(&digest::SHA256, text.as_bytes()))
}

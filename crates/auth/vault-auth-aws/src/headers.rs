//! The headers of a signed request: their encodings, and which of them go to STS.

use crate::signed_request::decode_base64;
use http::{HeaderMap, HeaderName, HeaderValue};
use serde_json::{Map, Value};
use zeroize::Zeroizing;

pub(crate) const SERVER_ID: &str = "x-vault-aws-iam-server-id";
const HEADERS_MAX: usize = 64;

/// What AWS's SDKs sign. `Accept` is missing because it selects a JSON response.
const USUAL_NAMES: [&str; 13] = [
    "accept-encoding",
    "amz-sdk-invocation-id",
    "amz-sdk-request",
    "amz-sdk-retry",
    "authorization",
    "content-length",
    "content-type",
    "host",
    "user-agent",
    "x-amz-content-sha256",
    "x-amz-date",
    "x-amz-security-token",
    "x-amz-user-agent",
];
/// These would change where the request ends, or which action it is.
const FORBIDDEN_NAMES: [&str; 8] = [
    "connection",
    "content-encoding",
    "expect",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
    "x-amz-target",
];

/// Whether a signature covers exactly this value. Signing trims it, and replaces several spaces with one.
pub(crate) fn is_signed_unchanged(value: &str) -> bool {
    let is_word = |word: &str| !word.is_empty() && word.bytes().all(|byte| byte.is_ascii_graphic());
    value.is_empty() || value.split(' ').all(is_word)
}

/// Checks an item of `allowed_sts_header_values`, and capitalizes it as Vault does.
pub(crate) fn allowed_name(name: &str) -> Result<String, String> {
    const NAME_BYTES_MAX: usize = 128;
    let name = HeaderName::try_from(name)
        .ok()
        .filter(|name| name.as_str().len() <= NAME_BYTES_MAX);
    let name =
        name.ok_or_else(|| format!("each must be the name of a header, of up to {NAME_BYTES_MAX} bytes"))?;
    if FORBIDDEN_NAMES.contains(&name.as_str()) {
        return Err(format!(
            "{name} cannot be allowed, because it changes how STS reads the request"
        ));
    }
    let capitalize = |word: &str| {
        let (initial, rest) = word.split_at(word.len().min(1));
        format!("{}{rest}", initial.to_ascii_uppercase())
    };
    Ok(name
        .as_str()
        .split('-')
        .map(capitalize)
        .collect::<Vec<_>>()
        .join("-"))
}

/// Parses the JSON of the field: an object, or a string that holds one, plain or in base64. Errors quote no value.
pub(crate) fn parse(field_json: &str) -> Result<HeaderMap, String> {
    let object = match serde_json::from_str::<String>(field_json).map(Zeroizing::new) {
        Err(_) => serde_json::from_str::<Map<String, Value>>(field_json).ok(),
        Ok(text) if text.trim_start().starts_with('{') => serde_json::from_str(&text).ok(),
        Ok(text) => decode_base64(&text).and_then(|json| serde_json::from_str(&json).ok()),
    };
    let object = object.ok_or("iam_request_headers must be a JSON object, plain or in base64")?;
    if object.len() > HEADERS_MAX {
        return Err(format!("iam_request_headers has more than {HEADERS_MAX} headers"));
    }
    let mut headers = HeaderMap::new();
    for (name, value) in object {
        let name = HeaderName::try_from(name).map_err(|_| "iam_request_headers has an invalid name")?;
        // If a header had several values, this node and STS could each read another.
        let value = single_value(value).filter(|_| !headers.contains_key(&name));
        let value = value.ok_or_else(|| {
            format!(
                "the header {} must have one value of printable ASCII",
                shorten(name.as_str())
            )
        })?;
        headers.insert(name, value);
    }
    Ok(headers)
}

fn single_value(value: Value) -> Option<HeaderValue> {
    let value = match value {
        Value::Array(mut values) if values.len() == 1 => values.pop()?,
        value => value,
    };
    let text = match value {
        Value::String(text) => Zeroizing::new(text),
        Value::Number(number) => Zeroizing::new(number.to_string()),
        _ => return None,
    };
    HeaderValue::from_str(text.trim())
        .ok()
        .filter(|value| value.to_str().is_ok())
}

/// The headers that go to STS. Another one is dropped if it cannot matter, and is otherwise an error.
pub(crate) fn forwarded(
    headers: &HeaderMap,
    signed_names: &[String],
    allowed_names: &[String],
) -> Result<HeaderMap, String> {
    let mut forwarded_headers = HeaderMap::new();
    for (name, value) in headers {
        let text = name.as_str();
        let is_allowed = text == SERVER_ID
            || USUAL_NAMES.contains(&text)
            || allowed_names
                .iter()
                .any(|allowed_name| allowed_name.eq_ignore_ascii_case(text));
        if is_allowed {
            forwarded_headers.insert(name, value.clone());
        } else if text.starts_with("x-amz-") || signed_names.iter().any(|signed_name| signed_name == text) {
            return Err(format!(
                "invalid request header: {} is not in allowed_sts_header_values",
                shorten(text)
            ));
        }
    }
    Ok(forwarded_headers)
}

/// The start of a header's name, for an error.
fn shorten(name: &str) -> &str {
    name.get(..64).unwrap_or(name)
}

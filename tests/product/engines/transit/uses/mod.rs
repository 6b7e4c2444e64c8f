//! The routes that compute with a key.

mod batches;
mod encryption;
mod policies;
mod signatures;

use super::{assert_rejected, call, start, text};
use serde_json::Value;

/// `one` and `two` in base64.
const ONE: &str = "b25l";
const TWO: &str = "dHdv";

/// `body` with more fields.
fn with(mut body: Value, more: &Value) -> Value {
    for (name, value) in more.as_object().expect("an object") {
        body[name] = value.clone();
    }
    body
}

//! Tells the user what `run` and `export` leave out of a prefix.

use crate::output::Format;
use conclave_client::{ClientError, Omission, OmissionReason};
use std::collections::BTreeSet;

/// Writes one line per omission to standard error.
pub fn report<'a>(omissions: impl IntoIterator<Item = &'a Omission>, format: Format) {
    for omission in omissions {
        let warning = format!("left out {omission}");
        format.print_stderr(&match format {
            Format::Text => format!("conclave: {warning}"),
            Format::Json => serde_json::json!({"warning": warning}).to_string(),
        });
    }
}

/// The error for a prefix without any value: `message`, and what was left out of it.
pub fn empty_prefix_error(mut message: String, prefix: &str, omissions: &BTreeSet<Omission>) -> ClientError {
    let mut is_denied = false;
    for omission in omissions
        .iter()
        .filter(|omission| omission.name.starts_with(prefix))
    {
        message.push_str(&format!("; left out {omission}"));
        is_denied |= omission.reason == OmissionReason::ReadDenied;
    }
    match is_denied {
        true => ClientError::Denied(message),
        false => ClientError::NotFound(message),
    }
}

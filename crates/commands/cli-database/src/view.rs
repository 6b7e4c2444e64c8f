//! Prints the fields of a response of Vault's API.

use conclave_cli_admin::text::{details, duration};
use conclave_cli_io::{
    CliError,
    output::{Format, one_line},
};
use serde_json::{Value, json};

/// The fields that hold seconds.
const DURATIONS: [&str; 7] = [
    "default_sts_ttl",
    "max_sts_ttl",
    "default_ttl",
    "max_ttl",
    "ttl",
    "rotation_period",
    "rotation_window",
];

/// A value as text, with a line for each item of a list. Empty for `null`.
pub(crate) fn text(value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::String(text) => text.clone(),
        Value::Bool(true) => "yes".to_owned(),
        Value::Bool(false) => "no".to_owned(),
        Value::Array(items) => items.iter().map(text).collect::<Vec<_>>().join("\n"),
        Value::Number(_) | Value::Object(_) => value.to_string(),
    }
}

/// A value as a table's cell.
pub(crate) fn cell(value: &Value) -> String {
    match text(value) {
        text if text.is_empty() => "-".to_owned(),
        text => one_line(&text),
    }
}

/// A line for each label, with the field of `data` at a path such as `a/b`. Fields that are not set are left out.
pub(crate) fn fields(data: &Value, labels: &[(&str, &str)]) -> String {
    let value = |field: &str| match data.pointer(&format!("/{field}")) {
        Some(Value::Number(seconds)) if DURATIONS.contains(&field) => {
            let seconds = seconds.as_u64().filter(|seconds| *seconds > 0);
            seconds.map(duration).unwrap_or_default()
        }
        Some(Value::Bool(is_off)) if field.starts_with("disable_") => {
            String::from(if *is_off { "off" } else { "on" })
        }
        value => value.map(text).unwrap_or_default(),
    };
    let rows: Vec<_> = labels
        .iter()
        .map(|(label, field)| (*label, value(field)))
        .collect();
    details(&rows)
}

/// Writes advice for a person to standard error, so that it does not change what a script reads.
pub(crate) fn advise(format: Format, advice: &str) {
    if matches!(format, Format::Text) {
        format.print_stderr(advice);
    }
}

/// Prints one name per line, or an object with the list under `key`.
pub(crate) fn print_names(key: &str, names: &[String], format: Format) -> Result<(), CliError> {
    format.print(&json!({ key: names }), || {
        let lines: Vec<String> = names.iter().map(|name| one_line(name)).collect();
        lines.join("\n")
    })
}

//! Reads the text files that commands name, and formats their results.

use conclave_cli_connection::vault::VaultSession;
pub(crate) use conclave_cli_io::output::one_line;
use conclave_cli_io::{
    CliError,
    output::{escape_invisible, is_text, write_bytes, write_line},
    units,
};
use conclave_files::text;
use std::{
    io::{self, IsTerminal, Read},
    path::Path,
};
use zeroize::Zeroizing;

/// Above the size of any request that a node accepts, so that a wrong file does not fill memory.
const FILE_BYTES_MAX: u64 = 64 << 20;
const TTL_S_MAX: u64 = 100 * 365 * 86_400;

/// Whether a path stands for standard input.
pub fn is_standard_input(path: &Path) -> bool {
    path == Path::new("-")
}

/// A file as messages name it.
pub fn file_name(path: &Path) -> String {
    match is_standard_input(path) {
        true => "standard input".to_owned(),
        false => path.display().to_string(),
    }
}

/// Reads a file or standard input, in any encoding that can be detected. Empty input is an error, because it is what a
/// pipe delivers after a failed command.
pub fn read_text(path: &Path) -> Result<Zeroizing<String>, CliError> {
    let name = file_name(path);
    let content = if is_standard_input(path) {
        let mut bytes = Zeroizing::new(Vec::new());
        io::stdin()
            .lock()
            .take(FILE_BYTES_MAX + 1)
            .read_to_end(&mut bytes)?;
        if bytes.len() as u64 > FILE_BYTES_MAX {
            return Err(CliError::Invalid(format!(
                "{name} has more than {FILE_BYTES_MAX} bytes"
            )));
        }
        text::decode(&bytes).map_err(|error| error.of(Path::new(&name)))
    } else {
        text::read(path, FILE_BYTES_MAX)
    };
    let content = Zeroizing::new(content.map_err(|error| CliError::Invalid(error.to_string()))?);
    if content.trim_matches(['\r', '\n']).is_empty() {
        return Err(CliError::Invalid(format!("{name} is empty")));
    }
    Ok(content)
}

/// Writes exactly these bytes to a pipe or a file. A terminal gets only plain text, and a line ending.
pub fn write_exactly(bytes: &[u8]) -> Result<(), CliError> {
    if !io::stdout().is_terminal() {
        return write_bytes(bytes);
    }
    if !is_text(bytes) {
        return Err(CliError::Invalid(
            "the response is not plain text and could control the terminal: redirect it to a file or a pipe"
                .to_owned(),
        ));
    }
    write_bytes(bytes)?;
    write_line("")
}

/// Parses a TTL into seconds. The options say what 0 means.
pub(crate) fn parse_ttl_s(text: &str) -> Result<u64, String> {
    units::seconds(0..=TTL_S_MAX)(text)
}

/// A duration such as `1h30m`.
pub fn duration(seconds: u64) -> String {
    let parts = [
        (seconds / 3_600, 'h'),
        (seconds / 60 % 60, 'm'),
        (seconds % 60, 's'),
    ];
    let parts = parts
        .iter()
        .filter(|(count, unit)| *count > 0 || (seconds == 0 && *unit == 's'));
    parts
        .map(|(count, unit)| format!("{count}{unit}"))
        .collect::<Vec<_>>()
        .concat()
}

/// A number with its noun, such as `1 role` or `2 entities`.
pub(crate) fn count(number: usize, noun: &str) -> String {
    match number {
        1 => format!("1 {noun}"),
        _ => format!("{number} {}", plural(noun)),
    }
}

pub(crate) fn plural(noun: &str) -> String {
    match noun.strip_suffix('y') {
        Some(stem) => format!("{stem}ies"),
        None => format!("{noun}s"),
    }
}

/// Names separated by commas, or `none`. A long list ends with the number of the others.
pub(crate) fn list_or_none(names: &[String]) -> String {
    const SHOWN_MAX: usize = 50;
    match names.len() {
        0 => "none".to_owned(),
        1..=SHOWN_MAX => names.join(", "),
        total => format!("{} and {} more", names[..SHOWN_MAX].join(", "), total - SHOWN_MAX),
    }
}

/// Aligned lines of labels and values, without those whose value is empty.
pub fn details(rows: &[(&str, String)]) -> String {
    let rows = || rows.iter().filter(|(_, value)| !value.is_empty());
    let width = rows().map(|(label, _)| label.len() + 3).max().unwrap_or(0);
    let lines = rows().map(|(label, value)| {
        let value = escape_invisible(value).replace('\n', &format!("\n{:width$}", ""));
        format!("{:width$}{value}", format!("{label}:"))
    });
    lines.collect::<Vec<_>>().join("\n")
}

/// ` in namespace NAME`, or nothing for the root namespace.
pub fn in_namespace(session: &VaultSession) -> String {
    let namespace = session.namespace();
    namespace
        .map(|path| format!(" in namespace {path}"))
        .unwrap_or_default()
}

/// Qualifies the report of a removal. Routes succeed for what does not exist, so without a lookup that is unknown.
pub(crate) fn if_it_existed(is_known: bool) -> &'static str {
    if is_known { "" } else { ", if it existed" }
}

/// The `--namespace` option after a space, for a suggested command in the session's namespace.
pub fn namespace_option(session: &VaultSession) -> String {
    session.namespace_option(session.namespace())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_omit_empty_units() {
        assert_eq!(
            [0, 45, 5_400, 2_764_800].map(duration),
            ["0s", "45s", "1h30m", "768h"]
        );
    }

    #[test]
    fn details_are_aligned() {
        let rows = [
            ("Name", "a".into()),
            ("Description", String::new()),
            ("Members", "b\nc".into()),
        ];
        assert_eq!(details(&rows), "Name:     a\nMembers:  b\n          c");
    }
}

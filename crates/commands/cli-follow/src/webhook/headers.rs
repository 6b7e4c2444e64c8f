//! The `--webhook-headers` file. Its values are credentials, so no message quotes any part of a line.

use super::{secret_file, splunk};
use crate::{CliError, output::print_stderr};
use reqwest::header::{HeaderMap, HeaderName, HeaderValue};
use std::path::{Path, PathBuf};

/// Headers to add to every request, and the file that they came from.
pub(super) struct HeaderFile {
    path: PathBuf,
    headers: HeaderMap,
}

const FILE_BYTES_MAX: u64 = 64 << 10;
const HEADERS_MAX: usize = 64;

/// Headers that describe the body or the connection, or that the CLI sets.
const RESERVED: [&str; 10] = [
    "accept-encoding",
    "connection",
    "content-encoding",
    "content-length",
    "content-type",
    "transfer-encoding",
    "webhook-id",
    "webhook-signature",
    "webhook-timestamp",
    splunk::CHANNEL_HEADER,
];

impl HeaderFile {
    pub(super) fn read(path: &Path) -> Result<Self, CliError> {
        secret_file::warn_if_public(path, "use its credentials");
        Ok(Self {
            path: path.to_owned(),
            headers: read(path)?,
        })
    }

    pub(super) fn headers(&self) -> HeaderMap {
        self.headers.clone()
    }

    /// Reads the file again, because the token in it may have been rotated.
    pub(super) fn reload(&mut self) {
        // A pipe, such as `<(command)`, can be read only once.
        if !self.path.is_file() {
            return;
        }
        match read(&self.path) {
            Ok(headers) => self.headers = headers,
            Err(error) => print_stderr(&format!("Keeping the previous headers: {error}")),
        }
    }
}

fn read(path: &Path) -> Result<HeaderMap, CliError> {
    let text = secret_file::read(path, FILE_BYTES_MAX)?;
    parse(&text).map_err(|reason| secret_file::invalid(path, &reason))
}

fn parse(text: &str) -> Result<HeaderMap, String> {
    let mut headers = HeaderMap::new();
    for (line, number) in text.lines().map(str::trim).zip(1_usize..) {
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let (name, value) = parse_line(line).ok_or_else(|| format!("line {number}: expected NAME: VALUE"))?;
        if RESERVED.contains(&name.as_str()) {
            return Err(format!("line {number}: the header {name} cannot be set"));
        }
        if headers.len() == HEADERS_MAX {
            return Err(format!("there are more than {HEADERS_MAX} headers"));
        }
        headers.append(name, value);
    }
    if headers.is_empty() {
        return Err("there is no header; expected lines of the form NAME: VALUE".to_owned());
    }
    Ok(headers)
}

fn parse_line(line: &str) -> Option<(HeaderName, HeaderValue)> {
    let (name, value) = line.split_once(':')?;
    let mut value = HeaderValue::from_str(value.trim()).ok()?;
    value.set_sensitive(true);
    (!value.is_empty()).then_some((name.parse().ok()?, value))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn comments_and_blank_lines_are_skipped() {
        let headers = parse("# Splunk\r\nAuthorization: Splunk a:b \r\n\r\nX-Team:blue").unwrap();
        assert_eq!(headers.len(), 2);
        assert_eq!(headers["authorization"], "Splunk a:b");
        assert_eq!(headers["x-team"], "blue");
    }

    #[test]
    fn errors_name_the_line_but_do_not_quote_it() {
        for (text, expected) in [
            ("hunter2", "line 1: expected"),
            ("A: b\nSplunk hunter2: x", "line 2: expected"),
            ("hunter2:", "line 1: expected"),
            ("A: hunter2\0", "line 1: expected"),
            ("Content-Type: hunter2", "line 1: the header content-type"),
            ("# hunter2", "there is no header"),
            (&"A: hunter2\n".repeat(HEADERS_MAX + 1), "there are more than"),
        ] {
            let error = parse(text).unwrap_err();
            assert!(
                error.starts_with(expected) && !error.contains("hunter2"),
                "{error}"
            );
        }
    }
}

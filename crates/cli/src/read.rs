//! `conclave list`, `info` and `get`: the commands that read secrets.

use super::{
    CliError,
    connection::Connection,
    output::{Format, is_terminal_control, print_stderr, table, write_bytes, write_line},
};
use base64::{Engine, engine::general_purpose::STANDARD};
use clap::Args;
use conclave_client::SecretInfo;
use serde::Serialize;
use std::io::{self, IsTerminal};

/// List the secrets for which you have the `info` permission
#[derive(Args, Debug)]
pub struct List {
    #[command(flatten)]
    connection: Connection,
}

/// Show a secret's versions
#[derive(Args, Debug)]
pub struct Info {
    /// The secret's name
    name: String,
    #[command(flatten)]
    connection: Connection,
}

/// Print a secret's value
///
/// Writes the exact bytes to a pipe or file. On a terminal it adds a newline, and rejects a value with
/// control characters unless you use --raw.
#[derive(Args, Debug)]
pub struct Get {
    /// The secret's name
    name: String,
    /// The version to read. Default: the active version
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    version: Option<u32>,
    /// Print nothing if this version is still the active one. Such a poll is not audited
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..), conflicts_with = "version")]
    unless_version: Option<u32>,
    /// Write the exact bytes even to a terminal
    #[arg(long)]
    raw: bool,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Serialize)]
struct SecretSummary<'a> {
    name: &'a str,
    versions: &'a [u32],
    active_version: u32,
}

impl<'a> SecretSummary<'a> {
    fn from_info(info: &'a SecretInfo) -> Self {
        Self {
            name: &info.name,
            versions: &info.versions,
            active_version: info.active_version,
        }
    }

    fn row(&self) -> [String; 3] {
        let versions = self
            .versions
            .iter()
            .map(u32::to_string)
            .collect::<Vec<_>>()
            .join(",");
        let active = if self.active_version == 0 {
            "-".to_owned()
        } else {
            self.active_version.to_string()
        };
        [self.name.to_owned(), active, versions]
    }
}

/// Whether a terminal would only display the value. CRLF line endings are allowed.
fn is_text(value: &[u8]) -> bool {
    std::str::from_utf8(value)
        .is_ok_and(|text| !text.split("\r\n").any(|line| line.contains(is_terminal_control)))
}

const HEADINGS: [&str; 3] = ["NAME", "ACTIVE", "VERSIONS"];

impl List {
    pub async fn run(self, format: Format) -> Result<(), CliError> {
        let explain = |error| self.connection.explain_denial(error, "list", None);
        let secrets = self.connection.client()?.list().await.map_err(explain)?;
        // setec's API returns an empty list in both cases.
        if secrets.is_empty() && format == Format::Text {
            print_stderr("No secrets to list: there are none, or you lack the `info` permission for them.");
        }
        let described: Vec<_> = secrets.iter().map(SecretSummary::from_info).collect();
        format.print(&described, || {
            if described.is_empty() {
                return String::new();
            }
            table(
                HEADINGS,
                &described.iter().map(SecretSummary::row).collect::<Vec<_>>(),
            )
        })
    }
}

impl Info {
    pub async fn run(self, format: Format) -> Result<(), CliError> {
        let explain = |error| {
            self.connection
                .explain_denial(error, "info", Some(self.name.as_str()))
        };
        let secret = self
            .connection
            .client()?
            .info(&self.name)
            .await
            .map_err(explain)?;
        let described = SecretSummary::from_info(&secret);
        format.print(&described, || table(HEADINGS, &[described.row()]))
    }
}

impl Get {
    pub async fn run(self, format: Format) -> Result<(), CliError> {
        let client = self.connection.client()?;
        let explain = |error| {
            self.connection
                .explain_denial(error, "get", Some(self.name.as_str()))
        };
        let disclosed = match self.unless_version {
            Some(version) => match client
                .get_if_changed(&self.name, version)
                .await
                .map_err(explain)?
            {
                Some(value) => value,
                None => {
                    return match format {
                        Format::Json => format.print(
                            &serde_json::json!({"name": self.name, "unchanged": true}),
                            String::new,
                        ),
                        Format::Text => {
                            eprintln!("version {version} is still the active one");
                            Ok(())
                        }
                    };
                }
            },
            None => client.get(&self.name, self.version).await.map_err(explain)?,
        };
        match format {
            Format::Json => {
                let value = zeroize::Zeroizing::new(STANDARD.encode(&disclosed.value));
                let json = serde_json::json!({"name": self.name, "version": disclosed.version, "value": value.as_str()});
                format.print(&json, String::new)
            }
            Format::Text if self.raw || !io::stdout().is_terminal() => write_bytes(&disclosed.value),
            Format::Text if is_text(&disclosed.value) => {
                write_bytes(&disclosed.value)?;
                write_line("")
            }
            Format::Text => Err(CliError::Invalid(
                "the value is not plain text and could control the terminal: redirect it to a file or a \
                 pipe, or add --raw"
                    .to_owned(),
            )),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_excludes_terminal_controls() {
        for text in ["", "pässword\t1\n", "-----BEGIN KEY-----\r\nAAAA\r\n"] {
            assert!(is_text(text.as_bytes()), "{text:?}");
        }
        for other in [
            &b"\x1b]0;title\x07\x1b[31mred"[..],
            b"shown\rhidden",
            b"\x9b2J",
            "a\u{202e}b".as_bytes(),
        ] {
            assert!(!is_text(other), "{other:?}");
        }
    }
}

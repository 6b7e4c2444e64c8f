//! User input: secret values and confirmations.
//!
//! A value comes from a file, standard input or a hidden prompt. It is never an argument, which other users
//! and the shell history would see.

use super::{
    CliError,
    output::{Format, escape_for_person, print_stderr},
};
use clap::Args;
use conclave_types::object::Object;
use std::{
    fs::File,
    io::{self, IsTerminal, Read, Write},
    path::{Path, PathBuf},
};
use zeroize::Zeroizing;

/// Where a value comes from.
#[derive(Args, Debug)]
pub struct ValueSource {
    /// Read the value from this file, byte for byte ("-" is standard input). Default: standard input, or a
    /// hidden prompt on a terminal
    #[arg(long, value_name = "FILE")]
    file: Option<PathBuf>,
    /// Reject an empty value, which a pipe delivers if the previous command failed
    #[arg(long)]
    not_empty: bool,
    /// Remove the line endings at the end of the value, which `echo` and most other programs add
    #[arg(long)]
    trim_newline: bool,
    /// Do not warn if the value is one line with its line ending
    #[arg(long, conflicts_with = "trim_newline")]
    keep_newline: bool,
}

/// The confirmation of an irreversible action.
#[derive(Args, Debug)]
pub struct Confirmation {
    /// Do not ask for confirmation
    #[arg(long, short)]
    yes: bool,
}

impl ValueSource {
    /// Whether `--file` is given.
    pub fn has_file(&self) -> bool {
        self.file.is_some()
    }

    /// The same options, for the value in another file.
    pub fn with_file(&self, file: &Path) -> Self {
        Self {
            file: Some(file.to_owned()),
            ..*self
        }
    }

    /// Reads the value.
    pub fn read(&self) -> Result<Zeroizing<Vec<u8>>, CliError> {
        let mut value = self.read_any()?;
        while self.trim_newline && value.ends_with(b"\n") {
            let length = value.len() - if value.ends_with(b"\r\n") { 2 } else { 1 };
            value.truncate(length);
        }
        if self.not_empty && value.is_empty() {
            return Err(CliError::Invalid("the value is empty; nothing was done".into()));
        }
        Ok(value)
    }

    /// Reads the value for the secret `name`. Without `--file` or piped input, a name with `=` is most likely Vault's
    /// `NAME=VALUE`, and sending it would put the value into the audit log.
    pub fn read_for(&self, name: &str) -> Result<Zeroizing<Vec<u8>>, CliError> {
        if self.file.is_some() || !name.contains('=') {
            return self.read();
        }
        if !io::stdin().is_terminal() {
            let value = self.read()?;
            if !value.is_empty() {
                return Ok(value);
            }
        }
        Err(CliError::Usage(
            "the argument looks like NAME=VALUE, but all of it would be the secret's name; nothing was sent. Give only \
             the name, and the value at the prompt or on standard input. If the name does contain `=`, use --file"
                .to_owned(),
        ))
    }

    /// Warns about an empty value from standard input. It is still stored, because scripts write empty values
    /// on purpose and the two cases look the same.
    pub fn warn_if_empty(&self, value: &[u8], version: u32, format: Format) {
        if value.is_empty() && self.file.is_none() && format == Format::Text {
            print_stderr(&format!(
                "Version {version} is empty because standard input was empty. Did the command before the \
                 pipe fail? --not-empty rejects empty values."
            ));
        }
    }

    /// Whether the value is one line of text with its line ending, which is rarely meant to be part of a key. After a
    /// JSON object it does no harm.
    pub fn has_stray_newline(&self, value: &[u8]) -> bool {
        let line = std::str::from_utf8(value)
            .ok()
            .and_then(|text| text.strip_suffix('\n'));
        !self.keep_newline && line.is_some_and(|line| !line.contains('\n') && Object::parse(value).is_err())
    }

    fn read_any(&self) -> Result<Zeroizing<Vec<u8>>, CliError> {
        match self.file.as_deref() {
            Some(path) if path != Path::new("-") => {
                let with_path = |error: io::Error| CliError::Invalid(format!("{}: {error}", path.display()));
                read_all(File::open(path).map_err(with_path)?).map_err(with_path)
            }
            None if io::stdin().is_terminal() => prompt_twice(),
            _ => read_all(io::stdin().lock())
                .map_err(|error| CliError::Invalid(format!("standard input: {error}"))),
        }
    }
}

impl Confirmation {
    /// For a command that declares `--yes` itself.
    pub fn new(yes: bool) -> Self {
        Self { yes }
    }

    /// Requires `--yes` or a confirmation at the prompt.
    ///
    /// # Errors
    /// The user declines, or standard input is not a terminal.
    pub fn require(&self, question: &str) -> Result<(), CliError> {
        if self.yes {
            return Ok(());
        }
        if !io::stdin().is_terminal() {
            return Err(CliError::Usage(format!(
                "{question} Standard input is not a terminal, so add --yes to confirm."
            )));
        }
        confirm_on_terminal(question)
    }

    /// Asks on a terminal, unless `--yes` was given. For commands that released scripts run without `--yes`.
    pub fn ask_on_terminal(&self, question: &str) -> Result<(), CliError> {
        if self.yes {
            return Ok(());
        }
        confirm_on_terminal(question)
    }
}

/// Reports a value for which [`ValueSource::has_stray_newline`] holds. `subject` names it.
pub fn warn_about_newline(subject: &str, format: Format) {
    format.warn(&format!(
        "{subject} ends with a newline, which its readers get too. To remove it, store the value again with \
         --trim-newline; --keep-newline hides this warning."
    ));
}

/// Asks for confirmation only if standard input is a terminal. For commands that scripts run without `--yes`.
pub fn confirm_on_terminal(question: &str) -> Result<(), CliError> {
    if !io::stdin().is_terminal() {
        return Ok(());
    }
    let question = escape_for_person(question);
    eprint!("{question} Type \"yes\" to continue: ");
    io::stderr().flush()?;
    let mut reply = String::new();
    io::stdin().read_line(&mut reply)?;
    if reply.trim() == "yes" {
        Ok(())
    } else {
        Err(CliError::Other("nothing was done".into()))
    }
}

/// Far above any cluster's limit, so that a wrong file does not fill memory.
const VALUE_BYTES_MAX: u64 = 64 << 20;

fn read_all(reader: impl Read) -> io::Result<Zeroizing<Vec<u8>>> {
    let mut value = Zeroizing::new(Vec::new());
    reader.take(VALUE_BYTES_MAX + 1).read_to_end(&mut value)?;
    if value.len() as u64 > VALUE_BYTES_MAX {
        return Err(io::Error::other(format!("more than {VALUE_BYTES_MAX} bytes")));
    }
    Ok(value)
}

fn prompt_twice() -> Result<Zeroizing<Vec<u8>>, CliError> {
    let read_hidden = |prompt: &str| rpassword::prompt_password(prompt).map(Zeroizing::new);
    let first = read_hidden("Value: ")?;
    let second = read_hidden("Value again: ")?;
    if first != second {
        return Err(CliError::Invalid(
            "the two values differ; nothing was done".into(),
        ));
    }
    Ok(Zeroizing::new(first.as_bytes().to_vec()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_read_byte_for_byte() {
        let directory = tempfile::tempdir().expect("a temporary folder");
        let path = directory.path().join("value");
        std::fs::write(&path, b"\x00line\r\n").expect("the file is written");
        let from = |name: &str, not_empty| {
            let file = Some(directory.path().join(name));
            let source = ValueSource {
                file,
                not_empty,
                trim_newline: false,
                keep_newline: false,
            };
            source.read()
        };
        let value = from("value", true).expect("the value is read");
        assert_eq!(&value[..], b"\x00line\r\n");
        std::fs::write(directory.path().join("empty"), b"").expect("the file is written");
        assert!(from("empty", false).expect("an empty value").is_empty());
        for (name, not_empty, part) in [("missing", false, "missing"), ("empty", true, "empty")] {
            let refused = from(name, not_empty).err();
            assert!(matches!(refused, Some(CliError::Invalid(message)) if message.contains(part)));
        }
    }
}

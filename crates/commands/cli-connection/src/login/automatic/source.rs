//! Where a role ID, secret ID, JWT or GitHub token comes from.

use crate::{CliError, login::method::read_secret};
use conclave_types::credential;
use std::path::{Path, PathBuf};
use zeroize::Zeroizing;

/// A credential that was given directly, or a file that is read for each login, because its content is rotated.
pub(super) struct Source {
    noun: &'static str,
    /// `None` if the value is fixed.
    file: Option<PathBuf>,
    last_value: Option<Zeroizing<String>>,
}

impl Source {
    /// `origin` is the option or variable that holds `text`.
    pub(super) fn value(noun: &'static str, origin: &str, text: &str) -> Result<Self, CliError> {
        Ok(Self {
            noun,
            file: None,
            last_value: Some(parse(noun, origin, text)?),
        })
    }

    pub(super) fn file(noun: &'static str, path: PathBuf) -> Result<Self, CliError> {
        if path == Path::new("-") {
            return Err(CliError::Usage(format!(
                "the {noun} cannot come from standard input; put it into a file or a variable"
            )));
        }
        Ok(Self {
            noun,
            file: Some(path),
            last_value: None,
        })
    }

    pub(super) fn read(&mut self) -> Result<Zeroizing<String>, CliError> {
        if let Some(path) = &self.file {
            let text = read_secret(Some(path), self.noun)?;
            self.last_value = Some(parse(self.noun, &path.display().to_string(), &text)?);
            // A pipe has its content only once, and opening it again could block.
            if path.metadata().is_ok_and(|metadata| !metadata.is_file()) {
                self.file = None;
            }
        }
        Ok(self.last_value.clone().expect("a source has a file or a value"))
    }

    pub(super) fn last_value(&self) -> Option<&str> {
        self.last_value.as_ref().map(|value| value.as_str())
    }
}

fn parse(noun: &str, origin: &str, text: &str) -> Result<Zeroizing<String>, CliError> {
    match credential::parse(text) {
        Some(word) => Ok(Zeroizing::new(word.to_owned())),
        None => Err(CliError::Invalid(format!(
            "{origin} must hold exactly one {noun}; nothing was sent"
        ))),
    }
}

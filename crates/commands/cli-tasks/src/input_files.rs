//! Reads the CAs and credentials that options name.

use conclave_cli_connection::login::read_credential;
use conclave_cli_io::CliError;
use conclave_files::{pem, text};
use conclave_proto::tasks::SecretText;
use conclave_types::credential;
use std::path::Path;

const CA_BYTES_MAX: u64 = 256 << 10;

/// The text of a CA bundle. Anyone who may read the configuration sees it, so it must have no key.
pub fn read_ca(path: &Path) -> Result<String, CliError> {
    let invalid = |reason: String| CliError::Invalid(format!("{}: {reason}", path.display()));
    let text = text::read(path, CA_BYTES_MAX).map_err(|error| CliError::Invalid(error.to_string()))?;
    if text.contains("PRIVATE KEY") {
        return Err(invalid(
            "it has a private key; give only the CA's certificate".to_owned(),
        ));
    }
    pem::parse_certificates(&text).map_err(|error| invalid(error.to_string()))?;
    Ok(text)
}

/// One line from a file, or for `None` and "-" from standard input or a hidden prompt. `noun` says what it is.
pub fn read_secret(path: Option<&Path>, noun: &str) -> Result<SecretText, CliError> {
    let text = read_credential(path, noun)?;
    match credential::trim(&text) {
        line if line.is_empty() || line.contains(char::is_control) => Err(CliError::Invalid(format!(
            "{noun}: expected exactly one line; nothing was sent"
        ))),
        line => Ok(SecretText::new(line)),
    }
}

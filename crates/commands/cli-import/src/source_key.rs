//! Reads the token or API key for the source server from a file or an environment variable. It is never an
//! argument, which other users could see.

use crate::CliError;
use conclave_files::text;
use conclave_types::credential;
use std::{env, path::Path};
use zeroize::Zeroizing;

/// The maximum size of a token or key.
const KEY_BYTES_MAX: u64 = 16 << 10;

/// Reads the credential from the file that `option` names, or otherwise from `variable`.
pub(super) fn read(file: Option<&Path>, option: &str, variable: &str) -> Result<Zeroizing<String>, CliError> {
    let (text, from) = match file {
        Some(path) => {
            let text =
                text::read(path, KEY_BYTES_MAX).map_err(|error| CliError::Invalid(error.to_string()))?;
            (Zeroizing::new(text), path.display().to_string())
        }
        None => {
            let missing = || {
                CliError::Usage(format!(
                    "no credential for the source server: pass {option} or set {variable}"
                ))
            };
            (
                env::var(variable).map(Zeroizing::new).map_err(|_| missing())?,
                variable.to_owned(),
            )
        }
    };
    let Some(key) = credential::parse(&text) else {
        let reason = format!("{from}: expected exactly one token or key; nothing was sent");
        return Err(CliError::Invalid(reason));
    };
    Ok(Zeroizing::new(key.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_file_must_hold_a_single_token() {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let path = folder.path().join("token");
        let read = |text: &str| {
            std::fs::write(&path, text).expect("written");
            read(Some(&path), "--token-file", "NO_SUCH_VARIABLE")
        };
        assert_eq!(
            *read(" s.abc\n").unwrap_or_else(|error| panic!("{error}")),
            "s.abc"
        );
        for wrong in ["", "\n", "a b", "-----BEGIN X-----\nabc"] {
            let refused = read(wrong).expect_err("it is refused");
            assert!(refused.to_string().contains("nothing was sent"), "{refused}");
        }
        let missing = super::read(None, "--token-file", "NO_SUCH_VARIABLE");
        assert!(matches!(missing, Err(CliError::Usage(_))));
    }
}

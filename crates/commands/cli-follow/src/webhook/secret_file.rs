//! Reads the files that hold a webhook's credentials.

use crate::{CliError, output::print_stderr};
use conclave_files::text;
use std::{fs, os::unix::fs::MetadataExt, path::Path};
use zeroize::Zeroizing;

/// Reads a text file into memory that is wiped.
pub(super) fn read(path: &Path, limit_bytes: u64) -> Result<Zeroizing<String>, CliError> {
    let text = text::read(path, limit_bytes).map(Zeroizing::new);
    text.map_err(|error| CliError::Invalid(error.to_string()))
}

/// Warns if every local user can access the file. For compatibility, this is not an error. `risk` is what its
/// content permits.
pub(super) fn warn_if_public(path: &Path, risk: &str) {
    if let Some(warning) = permission_warning(path, risk) {
        print_stderr(&warning);
    }
}

/// An error about the file's content. `reason` must not quote it.
pub(super) fn invalid(path: &Path, reason: &str) -> CliError {
    CliError::Invalid(format!("{}: {reason}", path.display()))
}

fn permission_warning(path: &Path, risk: &str) -> Option<String> {
    let mode = fs::metadata(path).ok()?.mode() & 0o777;
    let file = path.display();
    (mode & 0o006 != 0).then(|| {
        format!(
            "{file}: mode {mode:04o} lets every local user {risk}; change it to 0600 and replace the secret"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn world_readable_secret_causes_a_warning() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        for (mode, warns) in [(0o600, false), (0o640, false), (0o644, true), (0o602, true)] {
            fs::set_permissions(file.path(), fs::Permissions::from_mode(mode)).expect("a mode");
            let warning = permission_warning(file.path(), "sign events");
            assert_eq!(warning.is_some(), warns, "{mode:o}");
        }
    }
}

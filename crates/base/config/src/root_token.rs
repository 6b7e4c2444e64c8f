//! The fixed root token of a development cluster, which has all permissions in the APIs that accept tokens.
//! Only its digest is held in memory, so that it cannot be logged.

use conclave_files::{Exposure, FileContentError, FileError, durable, text};
use sha2::{Digest, Sha256};
use std::{fs, path::Path};
use subtle::ConstantTimeEq;
use zeroize::Zeroizing;

/// The SHA-256 digest of the root token.
pub struct RootToken([u8; 32]);

/// A string is not a valid token. The message does not quote it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("a token has 1 to {LIMIT_BYTES} characters of ASCII, without spaces")]
pub struct InvalidTokenError;

/// The maximum length of a token.
const LIMIT_BYTES: usize = 256;

impl RootToken {
    /// Rejects a token that an HTTP header cannot carry.
    pub fn check(token: &str) -> Result<(), InvalidTokenError> {
        let fits = (1..=LIMIT_BYTES).contains(&token.len());
        (fits && token.bytes().all(|byte| byte.is_ascii_graphic()))
            .then_some(())
            .ok_or(InvalidTokenError)
    }

    /// Writes a token to a file with mode 0600.
    pub fn write(token: &str, path: &Path) -> std::io::Result<()> {
        let line = Zeroizing::new([token, "\n"].concat());
        durable::replace(path, line.as_bytes(), 0o600)
    }

    /// Reads the token itself from a file, which other users must not be able to read.
    pub fn text_in(path: &Path) -> Result<Zeroizing<String>, FileError> {
        let file_error = |reason: String| FileContentError::of_all(reason).of(path);
        let metadata = fs::metadata(path).map_err(|error| file_error(error.to_string()))?;
        if Exposure::of(&metadata) == Exposure::ToOthers {
            return Err(file_error("can be read by others; chmod 600 it".to_owned()));
        }
        let text = Zeroizing::new(text::read(path, 2 * LIMIT_BYTES as u64)?);
        let token = text.trim_end_matches(['\r', '\n']);
        Self::check(token).map_err(|error| file_error(error.to_string()))?;
        Ok(Zeroizing::new(token.to_owned()))
    }

    /// Reads a token file and keeps the digest.
    pub fn read(path: &Path) -> Result<Self, FileError> {
        Self::text_in(path).map(|token| Self::of(&token))
    }

    /// Computes the digest of a token.
    pub fn of(token: &str) -> Self {
        Self(digest(token.as_bytes()))
    }

    /// Compares a presented token in constant time.
    pub fn is(&self, token: &[u8]) -> bool {
        self.0.ct_eq(&digest(token)).into()
    }
}

fn digest(token: &[u8]) -> [u8; 32] {
    Sha256::digest(token).into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn token_file_must_be_private() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("root-token");
        let token = "s.0123456789";
        RootToken::write("first", &path).unwrap();
        RootToken::write(token, &path).unwrap();
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        assert_eq!(*RootToken::text_in(&path).unwrap(), token);
        let root = RootToken::read(&path).unwrap();
        assert!(root.is(token.as_bytes()));
        for other in [&b""[..], b"first", &token.as_bytes()[1..]] {
            assert!(!root.is(other));
        }
        fs::set_permissions(&path, fs::Permissions::from_mode(0o644)).unwrap();
        assert!(RootToken::read(&path).is_err());
    }

    #[test]
    fn tokens_fit_into_a_header() {
        for token in ["root", "s.abc", &"t".repeat(LIMIT_BYTES)] {
            assert_eq!(RootToken::check(token), Ok(()), "{token}");
        }
        for token in ["", "a b", "a\n", "é", &"t".repeat(LIMIT_BYTES + 1)] {
            assert_eq!(RootToken::check(token), Err(InvalidTokenError), "{token}");
        }
    }
}

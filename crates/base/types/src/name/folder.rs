//! Converts between secret names and directory paths, for APIs that keep the two apart: the path `/a/b` and
//! the name `c` are the secret `a/b/c`. Not every secret name can be split this way, because `/` is an
//! ordinary character in other APIs.

use super::{NameError, Pattern, SecretName};
use serde::{Deserialize, Serialize};
use std::fmt;

/// A directory of secrets, written `/a/b`. The root is `/`.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct Folder {
    /// The prefix of the names in it: empty, or segments that each end in a slash.
    prefix: String,
}

/// An invalid path or name. The messages are sent to callers and do not quote it.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum SecretPathError {
    /// The path is invalid.
    #[error("{0}")]
    Path(String),
    /// The name is invalid.
    #[error("{0}")]
    Name(String),
}

impl Folder {
    /// Parses a path. A trailing slash is ignored, and the empty path is the root.
    pub fn new(path: &str) -> Result<Self, SecretPathError> {
        let path = path.strip_suffix('/').unwrap_or(path);
        let Some(parts) = path.strip_prefix('/') else {
            return if path.is_empty() {
                Ok(Self::default())
            } else {
                Err(SecretPathError::Path(
                    "a path must begin with a slash, as in /a/b".to_owned(),
                ))
            };
        };
        if !parts.split('/').all(is_valid_segment) {
            let reason = "a path segment must not be empty, `.` or `..`";
            return Err(SecretPathError::Path(reason.to_owned()));
        }
        SecretName::new(parts).map_err(|error| SecretPathError::Path(path_error_text(error)))?;
        Ok(Self {
            prefix: format!("{parts}/"),
        })
    }

    /// The full name of the secret `name` in this directory.
    pub fn secret(&self, name: &str) -> Result<SecretName, SecretPathError> {
        if name.contains('/') {
            let reason = "a name must not contain a slash; put directories in the path";
            return Err(SecretPathError::Name(reason.to_owned()));
        }
        if matches!(name, "." | "..") {
            return Err(SecretPathError::Name("a name must not be `.` or `..`".to_owned()));
        }
        let name_error = |error: NameError| SecretPathError::Name(error.to_string());
        SecretName::new(name).map_err(name_error)?;
        SecretName::new(format!("{}{name}", self.prefix)).map_err(name_error)
    }

    /// Splits a secret name into its directory and last segment. `None` if a segment is empty, `.` or `..`.
    pub fn of(secret: &SecretName) -> Option<(Self, &str)> {
        let (folder, name) = match secret.as_str().rsplit_once('/') {
            Some((folder, name)) => (Some(folder), name),
            None => (None, secret.as_str()),
        };
        let is_path =
            is_valid_segment(name) && folder.is_none_or(|folder| folder.split('/').all(is_valid_segment));
        let prefix = folder.map_or_else(String::new, |folder| format!("{folder}/"));
        is_path.then_some((Self { prefix }, name))
    }

    /// The prefix of all names in and below this directory, such as `a/b/`. Empty for the root.
    pub fn prefix(&self) -> &str {
        &self.prefix
    }

    /// The grant pattern for those names. `None` if the path contains `*`, which would match other names too.
    pub fn pattern(&self) -> Option<Pattern> {
        let is_plain = !self.prefix.contains(Pattern::EVERYTHING);
        is_plain.then(|| Pattern::new(format!("{}{}", self.prefix, Pattern::EVERYTHING)))
    }
}

fn is_valid_segment(part: &str) -> bool {
    !matches!(part, "" | "." | "..")
}

/// Rewords a name error for a path, which follows the same rules.
fn path_error_text(error: NameError) -> String {
    error.to_string().replace("secret name", "path")
}

impl fmt::Display for Folder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "/{}", self.prefix.strip_suffix('/').unwrap_or_default())
    }
}

/// Hides the path, as `Debug` does for names.
impl fmt::Debug for Folder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Folder(…)")
    }
}

impl From<Folder> for String {
    fn from(folder: Folder) -> Self {
        folder.to_string()
    }
}

impl TryFrom<String> for Folder {
    type Error = SecretPathError;

    fn try_from(path: String) -> Result<Self, SecretPathError> {
        Self::new(&path)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn name(path: &str, name: &str) -> Result<String, SecretPathError> {
        let secret = Folder::new(path)?.secret(name)?;
        Ok(secret.as_str().to_owned())
    }

    #[test]
    fn a_path_and_a_name_are_one_name() {
        for (path, of, whole) in [
            ("", "c", "c"),
            ("/", "c", "c"),
            ("/a", "c", "a/c"),
            ("/a/b", "c", "a/b/c"),
            ("/a/b/", "c", "a/b/c"),
            ("/ä b", "*", "ä b/*"),
        ] {
            assert_eq!(name(path, of).unwrap(), whole, "{path} {of}");
        }
        for path in ["a", "//", "/a//b", "/a//", "/.", "/a/../b", "/a\0"] {
            assert!(matches!(name(path, "c"), Err(SecretPathError::Path(_))), "{path}");
        }
        for of in ["", ".", "..", "a/b", "/a", "a/", "a\nb", &"a".repeat(1025)] {
            assert!(matches!(name("/", of), Err(SecretPathError::Name(_))), "{of}");
        }
        assert!(matches!(
            name(&format!("/{}", "a".repeat(1000)), &"a".repeat(30)),
            Err(SecretPathError::Name(_))
        ));
    }

    #[test]
    fn names_with_invalid_segments_have_no_directory() {
        for whole in ["/a", "a/", "a//b", "a/./b", "..", "a/.."] {
            assert!(Folder::of(&SecretName::new(whole).unwrap()).is_none(), "{whole}");
        }
    }

    #[test]
    fn its_pattern_matches_what_is_below_it_and_nothing_else() {
        let pattern = |path| Folder::new(path).unwrap().pattern();
        let below = pattern("/a/b").unwrap();
        assert!(below.matches("a/b/c") && below.matches("a/b/c/d"));
        assert!(!below.matches("a/b") && !below.matches("a/bc/d"));
        assert_eq!(pattern("/").unwrap().as_str(), Pattern::EVERYTHING);
        assert!(pattern("/a*/b").is_none());
    }

    proptest! {
        #[test]
        fn a_split_name_joins_to_the_original(whole in "[a./é]{1,12}") {
            let secret = SecretName::new(whole).unwrap();
            if let Some((folder, name)) = Folder::of(&secret) {
                prop_assert_eq!(&folder.secret(name).unwrap(), &secret);
                prop_assert_eq!(Folder::new(&folder.to_string()), Ok(folder));
            }
        }

        #[test]
        fn a_joined_name_splits_to_the_original(path in "/?[a./é]{0,9}", name in "[a./é]{0,5}") {
            if let Ok(folder) = Folder::new(&path) && let Ok(secret) = folder.secret(&name) {
                prop_assert_eq!(Folder::of(&secret), Some((folder.clone(), name.as_str())));
                let shown = folder.to_string();
                let is_shown = path.strip_suffix('/').unwrap_or(&path) == shown.trim_end_matches('/');
                prop_assert!(is_shown, "{} is shown as {}", path, shown);
            }
        }
    }
}

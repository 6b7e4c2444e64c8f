//! The validated names of secrets, stores and namespaces.

use super::format_character::needless_format_character;
use serde::{Deserialize, Serialize};
use std::{
    borrow::Borrow,
    cmp::Ordering,
    fmt,
    hash::{Hash, Hasher},
    ops::Deref,
    sync::Arc,
};

/// Why a name is invalid. The message never quotes the name.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum NameError {
    /// The name is empty.
    #[error("the {what} is empty")]
    Empty { what: &'static str },
    /// The name exceeds 1,024 bytes.
    #[error("the {what} has {size_bytes} bytes; at most {limit_bytes} are allowed", limit_bytes = LIMIT_BYTES)]
    TooLong { what: &'static str, size_bytes: usize },
    /// The name contains a control character (Unicode category Cc).
    #[error("the {what} contains a control character")]
    ControlCharacter { what: &'static str },
    /// A new name contains a character that is invisible or changes how others are displayed.
    #[error("the {what} contains an invisible or formatting character, which new names must not have")]
    FormatCharacter { what: &'static str },
    /// A namespace path has an empty segment.
    #[error("the namespace has an empty segment")]
    EmptyPart,
}

/// The maximum length of a name, in bytes of UTF-8.
const LIMIT_BYTES: usize = 1024;

/// A secret's name within its store: 1 to 1,024 bytes of UTF-8 without control characters. A new secret's
/// name also has no format characters, except joiners within words ([`FullName::check_new`]). `/` is an
/// ordinary character.
///
/// Clones share their bytes.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SecretName(Arc<str>);

/// A store's name within its namespace. It follows the rules of [`SecretName`].
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct StoreName(String);

/// A namespace's path: non-empty segments joined by `/`. The root is the empty path.
#[derive(Clone, Eq, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct NamespacePath(String);

/// A store, identified by namespace and name.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct StorePath {
    /// The store's namespace.
    pub namespace: NamespacePath,
    /// The store's name in that namespace.
    pub store: StoreName,
}

/// A secret's full path in plaintext. Ordered bytewise by namespace, store and name.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct FullName {
    /// The namespace.
    pub namespace: NamespacePath,
    /// The store in that namespace.
    pub store: StoreName,
    /// The secret's name in that store.
    pub name: SecretName,
}

impl SecretName {
    /// Validates a name.
    pub fn new(name: impl Into<String>) -> Result<Self, NameError> {
        validate_name("secret name", name.into()).map(|name| Self(name.into()))
    }

    /// Like [`Self::new`], with one allocation instead of two. Listings call it for every name.
    pub fn copy_of(name: &str) -> Result<Self, NameError> {
        validate_name("secret name", name).map(|name| Self(name.into()))
    }

    /// The name.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

/// Ordered and compared by its bytes, as text is.
impl Borrow<str> for SecretName {
    fn borrow(&self) -> &str {
        &self.0
    }
}

impl StoreName {
    /// The store name of the default mount, which the setec API uses.
    pub const SETEC: &str = "secret";

    /// Validates a name.
    pub fn new(name: impl Into<String>) -> Result<Self, NameError> {
        validate_name("store name", name.into()).map(Self)
    }

    /// The name.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl NamespacePath {
    /// The root namespace.
    pub fn root() -> Self {
        Self(String::new())
    }

    /// Validates a path. The empty path is the root.
    pub fn new(path: impl Into<String>) -> Result<Self, NameError> {
        let path = path.into();
        if path.is_empty() {
            return Ok(Self::root());
        }
        if path.split('/').any(str::is_empty) {
            return Err(NameError::EmptyPart);
        }
        validate_name("namespace", path).map(Self)
    }

    /// The path.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

/// Ordered by its bytes. The root is compared without `memcmp`: an empty `String` has a dangling pointer, with which glibc's
/// AVX-512 version is a hundred times slower.
impl Ord for NamespacePath {
    fn cmp(&self, other: &Self) -> Ordering {
        if self.0.is_empty() || other.0.is_empty() {
            return self.0.len().cmp(&other.0.len());
        }
        self.0.cmp(&other.0)
    }
}

impl PartialOrd for NamespacePath {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for NamespacePath {
    fn eq(&self, other: &Self) -> bool {
        self.0.len() == other.0.len() && self.cmp(other).is_eq()
    }
}

impl Hash for NamespacePath {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.0.hash(state);
    }
}

impl StorePath {
    /// The default mount: the store `secret` in the root namespace.
    pub fn setec() -> Self {
        Self {
            namespace: NamespacePath::root(),
            store: StoreName(StoreName::SETEC.to_owned()),
        }
    }

    /// The full name of a secret in this store.
    pub fn secret(&self, name: SecretName) -> FullName {
        FullName {
            namespace: self.namespace.clone(),
            store: self.store.clone(),
            name,
        }
    }

    /// The `store` field of audit entries and events. `None` for the default mount.
    pub fn store_field(&self) -> Option<String> {
        let (namespace, store) = (self.namespace.as_str(), self.store.as_str());
        match namespace {
            _ if *self == Self::setec() => None,
            "" => Some(store.to_owned()),
            namespace => Some(format!("{namespace}/{store}")),
        }
    }

    /// Parses the result of [`Self::store_field`].
    pub fn from_store_field(field: &str) -> Result<Self, NameError> {
        let (namespace, store) = field.rsplit_once('/').unwrap_or(("", field));
        Ok(Self {
            namespace: NamespacePath::new(namespace)?,
            store: StoreName::new(store)?,
        })
    }

    /// Whether a secret is in this store.
    pub fn contains(&self, name: &FullName) -> bool {
        name.namespace == self.namespace && name.store == self.store
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `store_field`")]
    pub fn told(&self) -> Option<String> {
        self.store_field()
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `from_store_field`")]
    pub fn of_told(field: &str) -> Result<Self, NameError> {
        Self::from_store_field(field)
    }
}

impl FullName {
    /// The full name of a secret in the default mount.
    pub fn setec(name: impl Into<String>) -> Result<Self, NameError> {
        let StorePath { namespace, store } = StorePath::setec();
        Ok(Self {
            namespace,
            store,
            name: SecretName::new(name)?,
        })
    }

    /// Checks the stricter rules for a new secret's name. Existing secrets keep names that break them.
    pub fn check_new(&self) -> Result<(), NameError> {
        let parts = [
            ("namespace", self.namespace.as_str()),
            ("store name", self.store.as_str()),
            ("secret name", self.name.as_str()),
        ];
        match parts
            .iter()
            .find(|(_, part)| needless_format_character(part).is_some())
        {
            Some((label, _)) => Err(NameError::FormatCharacter { what: label }),
            None => Ok(()),
        }
    }

    /// The secret's store.
    pub fn store_path(&self) -> StorePath {
        StorePath {
            namespace: self.namespace.clone(),
            store: self.store.clone(),
        }
    }
}

fn validate_name<T: Deref<Target = str>>(label: &'static str, name: T) -> Result<T, NameError> {
    if name.is_empty() {
        return Err(NameError::Empty { what: label });
    }
    if name.len() > LIMIT_BYTES {
        return Err(NameError::TooLong {
            what: label,
            size_bytes: name.len(),
        });
    }
    if name.chars().any(char::is_control) {
        return Err(NameError::ControlCharacter { what: label });
    }
    Ok(name)
}

macro_rules! written_as_text {
    ($($name:ident),*) => {$(
        impl From<$name> for String {
            fn from(name: $name) -> Self {
                name.0
            }
        }

        impl TryFrom<String> for $name {
            type Error = NameError;

            fn try_from(text: String) -> Result<Self, NameError> {
                Self::new(text)
            }
        }
    )*};
}

written_as_text!(StoreName, NamespacePath);

macro_rules! debug_without_the_name {
    ($($name:ident),*) => {$(
        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(concat!(stringify!($name), "(…)"))
            }
        }
    )*};
}

debug_without_the_name!(SecretName, StoreName, NamespacePath, StorePath, FullName);

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn rules_of_names() {
        let what = "secret name";
        assert_eq!(SecretName::new(""), Err(NameError::Empty { what }));
        assert_eq!(SecretName::new("a\0b"), Err(NameError::ControlCharacter { what }));
        assert_eq!(
            SecretName::new("a\u{85}b"),
            Err(NameError::ControlCharacter { what })
        );
        assert_eq!(SecretName::new("a\nb"), Err(NameError::ControlCharacter { what }));
        assert!(SecretName::new("é".repeat(512)).is_ok());
        assert_eq!(
            SecretName::new("é".repeat(513)),
            Err(NameError::TooLong {
                what,
                size_bytes: 1026
            })
        );
        assert!(SecretName::new(" spaces, //slashes// and *stars* ").is_ok());
    }

    #[test]
    fn new_names_have_no_needless_format_characters() {
        let check = |name: &str| {
            FullName::setec(name)
                .expect("an existing secret may have this name")
                .check_new()
        };
        for name in [
            "prod/pass\u{200b}word",
            "prod/\u{202e}drowssap",
            "a\u{2028}b",
            "\u{feff}a",
            // Joiners that join nothing, or characters that do not need them.
            "pass\u{200d}word",
            "a\u{200c}é",
            "é\u{200c}",
            "\u{200d}é",
            "می\u{200c}\u{200c}خواهم",
        ] {
            assert_eq!(
                check(name),
                Err(NameError::FormatCharacter { what: "secret name" })
            );
        }
        for name in [
            "prod/pässword 🔑",
            "prod/می\u{200c}خواهم",
            "prod/क्\u{200d}ष",
            "prod/👩\u{200d}💻",
            "prod/❤\u{fe0f}\u{200d}🔥",
        ] {
            assert_eq!(check(name), Ok(()));
        }
    }

    #[test]
    fn rules_of_namespaces() {
        assert_eq!(NamespacePath::new("").unwrap(), NamespacePath::root());
        assert!(NamespacePath::new("team/app").is_ok());
        for path in ["/", "/a", "a/", "a//b"] {
            assert_eq!(NamespacePath::new(path), Err(NameError::EmptyPart));
        }
    }

    #[test]
    fn namespaces_compare_as_their_paths_do() {
        let namespaces = ["", "a", "a/b", "b"].map(|path| NamespacePath::new(path).unwrap());
        for a in &namespaces {
            for b in &namespaces {
                assert_eq!(a.cmp(b), a.as_str().cmp(b.as_str()));
                assert_eq!(a == b, a.as_str() == b.as_str());
            }
        }
    }

    #[test]
    fn the_store_field_is_omitted_for_the_default_mount() {
        assert_eq!(StorePath::setec().store_field(), None);
        for field in ["kv_1a", "team/app~x7/kv_1a", "team/secret"] {
            let store = StorePath::from_store_field(field).unwrap();
            assert_eq!(store.store_field().as_deref(), Some(field));
        }
        for field in ["", "team/", "a//kv"] {
            assert!(StorePath::from_store_field(field).is_err(), "{field}");
        }
    }

    #[test]
    fn debug_shows_no_name() {
        let name = FullName::setec("hidden").unwrap();
        assert!(!format!("{name:?} {:?}", name.name).contains("hidden"));
    }

    proptest! {
        #[test]
        fn setec_names_are_kept_byte_for_byte_and_ordered_by_bytes(a in "[^\\p{Cc}]{1,40}", b in "[^\\p{Cc}]{1,40}") {
            let (a_name, b_name) = (FullName::setec(a.clone()).unwrap(), FullName::setec(b.clone()).unwrap());
            prop_assert_eq!(a_name.name.as_str().as_bytes(), a.as_bytes());
            prop_assert_eq!(a_name.cmp(&b_name), a.as_bytes().cmp(b.as_bytes()));
        }
    }
}

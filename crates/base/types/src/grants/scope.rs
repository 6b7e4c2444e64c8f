//! The mounts to which a rule applies: its keys `namespace`, `store` and `mount`.

use super::{GrantError, WrittenGrant};
use crate::name::{NameError, NamespacePath, StoreName, StorePath};
use std::fmt;

/// Where a rule applies.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum RuleScope {
    /// One store, wherever it is mounted. The namespace is given by its path or by its storage name.
    Store(StorePath),
    /// Whatever is mounted at a path.
    Mount(MountPath),
    Everywhere,
}

/// A mount as users name it.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct MountPath {
    pub namespace: NamespacePath,
    /// Ends in a slash.
    pub path: String,
}

impl RuleScope {
    pub(super) fn from_written(rule: &WrittenGrant) -> Result<Self, GrantError> {
        let grant_error = |error: NameError| GrantError::Malformed(error.to_string());
        let namespace = NamespacePath::new(rule.namespace.as_str()).map_err(grant_error)?;
        match (rule.store.as_deref(), rule.mount.as_deref()) {
            (Some(_), Some(_)) => Err(GrantError::Malformed(
                "a rule may have either `store` or `mount`, not both".to_owned(),
            )),
            (Some(store), None) => Ok(Self::Store(StorePath {
                namespace,
                store: StoreName::new(store).map_err(grant_error)?,
            })),
            (None, Some(mount)) => MountPath::new(namespace, mount).map(Self::Mount),
            (None, None) if namespace == NamespacePath::root() => Ok(Self::Store(StorePath::setec())),
            // Only the root namespace has the default store.
            (None, None) => MountPath::new(namespace, StoreName::SETEC).map(Self::Mount),
        }
    }
}

impl MountPath {
    /// Slashes around `path` are optional.
    pub fn new(namespace: NamespacePath, path: &str) -> Result<Self, GrantError> {
        let path = path.trim_matches('/');
        if StoreName::new(path).is_err() || path.contains('*') || path.contains("//") {
            return Err(GrantError::Malformed(
                "`mount` must be the path of one mount, without patterns".to_owned(),
            ));
        }
        let path = format!("{path}/");
        Ok(Self { namespace, path })
    }
}

/// The path of the namespace that is stored under this name: `team` for `team~UUID`. `None` for the root namespace.
pub fn path_of_stored_namespace(storage_path: &NamespacePath) -> Option<&str> {
    storage_path.as_str().rsplit_once('~').map(|(path, _)| path)
}

/// Whether the keys `namespace` and `store` of a rule name the store that has this storage name.
pub fn names_store(rule: &StorePath, namespace: &NamespacePath, store: &StoreName) -> bool {
    rule.store == *store
        && (rule.namespace == *namespace
            || path_of_stored_namespace(namespace) == Some(rule.namespace.as_str()))
}

impl fmt::Display for RuleScope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (key, value, namespace) = match self {
            Self::Store(store) => ("store", store.store.as_str(), &store.namespace),
            Self::Mount(mount) => ("mount", mount.path.as_str(), &mount.namespace),
            Self::Everywhere => return f.write_str("any mount"),
        };
        match namespace.as_str() {
            "" => write!(f, "{key} {value:?}"),
            namespace => write!(f, "{key} {value:?} in namespace {namespace:?}"),
        }
    }
}

//! What a namespace is, and where all that is in it is stored.

use super::uuid;
use conclave_catalog::registry::Record;
use conclave_cluster::model::LeaseId;
use conclave_types::{
    name::{NameError, NamespacePath},
    plaintext,
};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, sync::Arc};
use zeroize::Zeroizing;

/// A part of the cluster with policies, mounts and tokens of its own.
#[derive(Clone, PartialEq, Eq)]
pub struct Namespace {
    /// As callers name it. Policies match it.
    pub path: NamespacePath,
    /// Under which everything in it is stored: a namespace that is made anew at the same path finds nothing of the former.
    pub home: NamespacePath,
    /// Random, for good; the root's has no other digit than 0.
    pub uuid: String,
    /// What its tokens hang on that hang on nothing else. The root has none: it stays.
    pub anchor: Option<LeaseId>,
    /// What whoever made it says of it.
    pub metadata: Arc<Metadata>,
}

/// What is said of a namespace, in pairs.
pub type Metadata = BTreeMap<String, String>;

/// How a namespace is kept, in the registry of the one that it lies in, by its name there. What a later build adds to it has
/// a default.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Kept {
    pub(super) uuid: String,
    pub(super) anchor: Option<LeaseId>,
    #[serde(default)]
    pub(super) metadata: Metadata,
}

impl Record for Kept {
    const KIND: &'static str = "namespace";

    fn write(&self) -> Zeroizing<Vec<u8>> {
        plaintext::json(self)
    }

    fn read(bytes: &[u8]) -> Option<Self> {
        serde_json::from_slice(bytes).ok()
    }
}

impl Namespace {
    /// The one in which all others lie.
    pub fn root() -> Self {
        Self {
            path: NamespacePath::root(),
            home: NamespacePath::root(),
            uuid: uuid::NIL.to_owned(),
            anchor: None,
            metadata: Arc::default(),
        }
    }

    /// Whether it is that.
    pub fn is_root(&self) -> bool {
        self.path == NamespacePath::root()
    }

    /// By what it is known beside its path: what belongs to it may end in that.
    pub fn id(&self) -> &str {
        if self.is_root() {
            "root"
        } else {
            self.uuid.get(..Self::ID_BYTES).unwrap_or_default()
        }
    }

    pub(super) const ID_BYTES: usize = 8;

    /// The path of what lies in it, from the root.
    pub fn path_of(&self, path: &str) -> String {
        match self.path.as_str() {
            "" => path.to_owned(),
            namespace => format!("{namespace}/{path}"),
        }
    }

    /// One that lies in this one.
    pub(super) fn child(&self, name: &str, kept: &Kept) -> Result<Self, NameError> {
        let path = self.path_of(name);
        Ok(Self {
            home: NamespacePath::new(format!("{path}~{}", kept.uuid))?,
            path: NamespacePath::new(path)?,
            uuid: kept.uuid.clone(),
            anchor: kept.anchor,
            metadata: Arc::new(kept.metadata.clone()),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_that_is_made_anew_is_stored_elsewhere() {
        let make = || Kept {
            uuid: uuid::random(),
            anchor: None,
            metadata: Metadata::new(),
        };
        let root = Namespace::root();
        let (one, other) = (
            root.child("team", &make()).unwrap(),
            root.child("team", &make()).unwrap(),
        );
        assert!(one.path == other.path && one.home != other.home);
        let below = one.child("app", &make()).unwrap();
        assert_eq!(below.path.as_str(), "team/app");
        assert!(below.home.as_str().starts_with("team/app~"));
        assert!(one.child(&"a".repeat(1000), &make()).is_err());
    }
}

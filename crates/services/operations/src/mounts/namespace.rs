//! The namespace type, its stored record and its storage path.

use super::uuid;
use conclave_catalog::registry::{HistoryView, Record};
use conclave_cluster::model::LeaseId;
use conclave_types::{
    name::{NameError, NamespacePath},
    plaintext,
};
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::{collections::BTreeMap, sync::Arc};
use zeroize::Zeroizing;

/// An isolated set of policies, mounts and tokens.
#[derive(Clone, PartialEq, Eq)]
pub struct Namespace {
    /// The path that callers use and policies match.
    pub path: NamespacePath,
    /// The storage path. It includes the UUID, so a namespace that is recreated at the same path starts
    /// empty.
    pub home: NamespacePath,
    /// Its random, permanent ID. The root namespace has the nil UUID.
    pub uuid: String,
    /// Its [ID](Self::id), if an import chose that.
    pub imported_id: Option<String>,
    /// The parent lease of its tokens that have no other. The root namespace cannot be deleted and has none.
    pub anchor: Option<LeaseId>,
    /// Its custom metadata.
    pub metadata: Arc<Metadata>,
}

/// The custom metadata of a namespace.
pub type Metadata = BTreeMap<String, String>;

/// The record of a namespace, stored by name in its parent's registry. New fields must have defaults.
#[derive(Clone, Serialize, Deserialize)]
pub struct NamespaceRecord {
    /// See [`Namespace::uuid`].
    pub uuid: String,
    /// See [`Namespace::imported_id`]. Since state machine version 15.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub imported_id: Option<String>,
    /// See [`Namespace::anchor`].
    pub anchor: Option<LeaseId>,
    /// See [`Namespace::metadata`].
    #[serde(default)]
    pub metadata: Metadata,
}

impl Record for NamespaceRecord {
    const KIND: &'static str = "namespace";

    fn history_view(&self, name: &str) -> Option<HistoryView> {
        let fields = json!({"custom_metadata": self.metadata});
        Some(HistoryView::new(
            "namespace",
            name,
            format!("sys/namespaces/{name}"),
            fields,
        ))
    }

    fn write(&self) -> Zeroizing<Vec<u8>> {
        plaintext::json(self)
    }

    fn read(bytes: &[u8]) -> Option<Self> {
        serde_json::from_slice(bytes).ok()
    }
}

impl Namespace {
    /// The root namespace.
    pub fn root() -> Self {
        Self {
            path: NamespacePath::root(),
            home: NamespacePath::root(),
            uuid: uuid::NIL.to_owned(),
            imported_id: None,
            anchor: None,
            metadata: Arc::default(),
        }
    }

    /// Whether it is the root namespace.
    pub fn is_root(&self) -> bool {
        self.path == NamespacePath::root()
    }

    /// Its short ID, which its tokens can have as a suffix.
    pub fn id(&self) -> &str {
        if self.is_root() {
            "root"
        } else if let Some(id) = &self.imported_id {
            id
        } else {
            self.uuid.get(..Self::ID_BYTES).unwrap_or_default()
        }
    }

    /// The length of a generated [ID](Self::id).
    pub const ID_BYTES: usize = 8;

    /// Converts a path in this namespace to a path from the root namespace.
    pub fn path_of(&self, path: &str) -> String {
        match self.path.as_str() {
            "" => path.to_owned(),
            namespace => format!("{namespace}/{path}"),
        }
    }

    /// Builds a child namespace from its record.
    pub fn child(&self, name: &str, record: &NamespaceRecord) -> Result<Self, NameError> {
        let path = self.path_of(name);
        Ok(Self {
            home: NamespacePath::new(format!("{path}~{}", record.uuid))?,
            path: NamespacePath::new(path)?,
            uuid: record.uuid.clone(),
            imported_id: record.imported_id.clone(),
            anchor: record.anchor,
            metadata: Arc::new(record.metadata.clone()),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_recreated_namespace_has_a_new_storage_path() {
        let make = || NamespaceRecord {
            uuid: uuid::random(),
            imported_id: None,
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

//! What history may know about a registry record.

use conclave_types::plaintext;
use serde::Serialize;
use serde_json::{Map, Value};
use std::collections::{BTreeMap, BTreeSet};
use zeroize::Zeroizing;

/// A record as Vault's API shows it, without secrets and without fields that every write changes. A write that leaves the
/// view equal has no history.
#[derive(PartialEq)]
pub struct HistoryView {
    /// One of the kinds that `conclave_proto::history::ConfigurationEvent` lists.
    pub kind: &'static str,
    /// The name that people use.
    pub name: String,
    /// The accessor of the object's mount, if `path` is relative to a mount.
    pub mount_accessor: Option<String>,
    /// Where the API reads and writes the object.
    pub path: String,
    /// A write of all these to `path` restores the object, apart from its members and secrets.
    pub fields: Map<String, Value>,
    /// Lists of IDs that can be long, by field. History stores only what was added and removed.
    pub members: BTreeMap<&'static str, BTreeSet<String>>,
    /// Compared in memory, and never stored.
    pub(super) secrets: BTreeMap<&'static str, Zeroizing<Vec<u8>>>,
}

impl HistoryView {
    /// The view of an object whose `path` is relative to its namespace. `fields` is a JSON object.
    pub fn new(kind: &'static str, name: &str, path: String, fields: Value) -> Self {
        Self {
            kind,
            name: name.to_owned(),
            mount_accessor: None,
            path,
            fields: match fields {
                Value::Object(fields) => fields,
                _ => Map::new(),
            },
            members: BTreeMap::new(),
            secrets: BTreeMap::new(),
        }
    }

    /// Makes the path relative to the mount with this accessor.
    pub fn in_mount(mut self, accessor: &str) -> Self {
        self.mount_accessor = Some(accessor.to_owned());
        self
    }

    pub fn with_members(mut self, field: &'static str, ids: BTreeSet<String>) -> Self {
        self.members.insert(field, ids);
        self
    }

    /// Adds a password, a hash or another secret, of which history only says that it changed. Leave out one that is not set.
    pub fn with_secret(mut self, field: &'static str, secret: &impl Serialize) -> Self {
        self.fields.remove(field);
        self.secrets.insert(field, plaintext::json(secret));
        self
    }
}

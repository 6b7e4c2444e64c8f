//! What history may know about a registry record, and how a draft changes that.

use conclave_cluster::model::{HistoryTag, NameKey};
use conclave_types::{name::NamespacePath, plaintext};
use serde::Serialize;
use serde_json::{Map, Value};
use std::collections::{BTreeMap, BTreeSet};
use zeroize::Zeroizing;

/// A record as Vault's API shows it, without secrets and without fields that every write changes. A write that leaves the
/// view equal has no history.
#[derive(Clone, PartialEq)]
pub struct HistoryView {
    /// One of the kinds that `conclave_proto::history::ConfigurationEvent` lists.
    pub kind: &'static str,
    /// The name that people use.
    pub name: String,
    /// What to show in its place, if it was generated.
    pub shown_name: Option<String>,
    /// The accessor of the object's mount, if `path` is relative to a mount.
    pub mount_accessor: Option<String>,
    /// Where the API reads and writes the object.
    pub path: String,
    /// A write of all these to `path` restores the object, apart from its members and secrets.
    pub fields: Map<String, Value>,
    /// Lists of IDs that can be long, by field. History stores only what was added and removed.
    pub members: BTreeMap<&'static str, BTreeSet<String>>,
    /// Compared in memory, and never stored.
    secrets: BTreeMap<&'static str, Zeroizing<Vec<u8>>>,
}

impl HistoryView {
    /// The view of an object whose `path` is relative to its namespace. `fields` is a JSON object.
    pub fn new(kind: &'static str, name: &str, path: String, fields: Value) -> Self {
        Self {
            kind,
            name: name.to_owned(),
            shown_name: None,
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

/// A record's view before and after a draft. They differ.
pub struct RecordChange {
    /// The storage path of the record's namespace.
    pub namespace: NamespacePath,
    pub object: HistoryTag,
    /// `None` if the record did not exist, or is corrupt.
    pub before: Option<HistoryView>,
    pub was_corrupt: bool,
    pub after: Option<HistoryView>,
    /// By field, if there are any.
    pub members: BTreeMap<&'static str, MemberChanges>,
    /// The secrets that differ.
    pub secret_fields: BTreeSet<&'static str>,
    /// What happened, if the views do not show it.
    pub summary: Option<String>,
}

/// IDs, and their names.
pub struct MemberChanges {
    pub added: BTreeMap<String, String>,
    pub removed: BTreeMap<String, String>,
}

impl RecordChange {
    /// Each name costs a lookup. Further members are named by their IDs.
    const NAMED_MEMBERS_MAX: usize = 1_000;

    /// Compares two views. `before` is `None` if the stored record is corrupt.
    pub fn new(
        namespace: &NamespacePath,
        name_key: NameKey,
        before: Option<Option<HistoryView>>,
        after: Option<HistoryView>,
        member_name: &dyn Fn(&str, &str) -> Option<String>,
    ) -> Option<Self> {
        let (was_corrupt, before) = (before.is_none(), before.flatten());
        if before == after {
            return None;
        }
        let views = || before.iter().chain(&after);
        let only_in = |field: &str, lhs: &Option<HistoryView>, rhs: &Option<HistoryView>| {
            let [lhs, rhs] = [lhs, rhs].map(|view| view.as_ref()?.members.get(field));
            let ids = lhs
                .into_iter()
                .flatten()
                .filter(|id| rhs.is_none_or(|rhs| !rhs.contains(*id)));
            let named = ids.enumerate().map(|(position, id)| {
                let name = (position < Self::NAMED_MEMBERS_MAX).then(|| member_name(field, id));
                (id.clone(), name.flatten().unwrap_or_else(|| id.clone()))
            });
            named.collect::<BTreeMap<_, _>>()
        };
        let member_fields: BTreeSet<_> = views().flat_map(|view| view.members.keys().copied()).collect();
        let members = member_fields.into_iter().filter_map(|field| {
            let (added, removed) = (only_in(field, &after, &before), only_in(field, &before, &after));
            (!added.is_empty() || !removed.is_empty()).then_some((field, MemberChanges { added, removed }))
        });
        let secret_fields = views()
            .flat_map(|view| view.secrets.keys().copied())
            .filter(|field| {
                let [before, after] = [&before, &after].map(|view| view.as_ref()?.secrets.get(field));
                before != after
            });
        Some(Self {
            namespace: namespace.clone(),
            // The first bytes can be the same for all records of a kind.
            object: HistoryTag(*name_key.name.0.last_chunk()?),
            members: members.collect(),
            secret_fields: secret_fields.collect(),
            summary: None,
            before,
            was_corrupt,
            after,
        })
    }
}

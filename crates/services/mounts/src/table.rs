//! The mount table of one namespace, as of one log index.

use super::{BUILT_IN_MOUNTS, Engine, LocatedMount, Mount, Namespace, NamespaceRecord};
use conclave_catalog::registry::{CorruptRecordError, Record, Records};
use conclave_cluster::{command::Precondition, model::LeaseId};
use std::{
    collections::{BTreeMap, HashMap},
    ops::Bound,
    sync::{Arc, OnceLock},
};
use zeroize::Zeroizing;

/// The mounts and child namespaces of a namespace.
pub(super) struct MountTable {
    /// The precondition that no authorization record of the namespace has changed, including these.
    pub(super) precondition: Precondition,
    /// The anchor that the mounts' copies of the namespace have. A restored namespace has the same records and a new anchor.
    anchor: Option<LeaseId>,
    namespaces: Arc<BTreeMap<String, Namespace>>,
    mounts: Arc<MountMaps>,
}

/// The mounts of a namespace. Every change of a mount replaces them, so the secondary maps are built on first use.
#[derive(Default)]
struct MountMaps {
    by_path: BTreeMap<String, Arc<LocatedMount>>,
    by_accessor: OnceLock<Arc<HashMap<String, Arc<LocatedMount>>>>,
    by_type: OnceLock<Vec<MountsOfType>>,
    public: OnceLock<Vec<Arc<LocatedMount>>>,
}

/// The mounts of one type, in path order.
struct MountsOfType {
    engine: Engine,
    mounts: Vec<Arc<LocatedMount>>,
}

impl MountMaps {
    fn new(by_path: BTreeMap<String, Arc<LocatedMount>>) -> Arc<Self> {
        Arc::new(Self {
            by_path,
            ..Self::default()
        })
    }

    fn group_by_type(&self) -> Vec<MountsOfType> {
        let mut groups: Vec<MountsOfType> = Vec::new();
        for located_mount in self.by_path.values() {
            let engine = located_mount.mount.engine;
            match groups.iter().position(|group| group.engine == engine) {
                Some(position) => groups[position].mounts.push(located_mount.clone()),
                None => groups.push(MountsOfType {
                    engine,
                    mounts: vec![located_mount.clone()],
                }),
            }
        }
        groups
    }
}

/// The initial path of the default mount.
pub(super) const DEFAULT_MOUNT_PATH: &str = "secret/";

/// A marker record in the root namespace: the default mount is not at its initial path.
pub(super) struct DefaultMountMarker;

impl Record for DefaultMountMarker {
    const KIND: &'static str = "mount taken away";

    fn write(&self) -> Zeroizing<Vec<u8>> {
        Zeroizing::default()
    }

    fn read(bytes: &[u8]) -> Option<Self> {
        bytes.is_empty().then_some(Self)
    }
}

impl MountTable {
    /// Builds the table from a namespace's records, or returns the cached one.
    pub(super) fn from_records(
        records: &Records,
        namespace: &Namespace,
    ) -> Result<Arc<Self>, CorruptRecordError> {
        let read = || {
            // The maps survive changes to other kinds of records. The precondition does not.
            let kinds = &[Mount::KIND, NamespaceRecord::KIND, DefaultMountMarker::KIND];
            let maps = records.index_of(kinds, || Self::build(records, namespace))?;
            if maps.anchor != namespace.anchor {
                return Self::build(records, namespace);
            }
            Ok(Self {
                precondition: records.unchanged(),
                anchor: maps.anchor,
                namespaces: maps.namespaces.clone(),
                mounts: maps.mounts.clone(),
            })
        };
        records.derived(
            "what is mounted",
            |table: &Self| table.anchor == namespace.anchor,
            read,
        )
    }

    fn build(records: &Records, namespace: &Namespace) -> Result<Self, CorruptRecordError> {
        let mut mounts = BTreeMap::new();
        let mut lay = |path: &str, mount: Arc<Mount>| {
            let located_mount = LocatedMount {
                namespace: namespace.clone(),
                path: path.to_owned(),
                mount,
            };
            mounts.insert(path.to_owned(), Arc::new(located_mount));
        };
        for (path, engine) in BUILT_IN_MOUNTS {
            lay(path, Mount::new_built_in(engine, namespace).into());
        }
        if namespace.is_root() && records.get::<DefaultMountMarker>(DEFAULT_MOUNT_PATH)?.is_none() {
            lay(DEFAULT_MOUNT_PATH, Mount::default_mount().into());
        }
        for (path, mount) in records.all::<Mount>() {
            lay(path, mount?);
        }
        let mut namespaces = BTreeMap::new();
        for name in records.names::<NamespaceRecord>() {
            let record = records.get::<NamespaceRecord>(&name)?;
            // A namespace whose path is too long cannot have been created.
            if let Some(Ok(child)) = record.map(|record| namespace.child(&name, &record)) {
                namespaces.insert(name, child);
            }
        }
        Ok(Self {
            precondition: records.unchanged(),
            anchor: namespace.anchor,
            namespaces: namespaces.into(),
            mounts: MountMaps::new(mounts),
        })
    }

    /// The child namespace with this name.
    pub(super) fn namespace(&self, name: &str) -> Option<&Namespace> {
        self.namespaces.get(name)
    }

    /// All child namespaces in name order.
    pub(super) fn namespaces(&self) -> impl Iterator<Item = (&str, &Namespace)> {
        let entries = self.namespaces.iter();
        entries.map(|(name, namespace)| (name.as_str(), namespace))
    }

    /// The mount at exactly this path.
    pub(super) fn mount(&self, path: &str) -> Option<&Arc<LocatedMount>> {
        self.mounts.by_path.get(path)
    }

    /// All mounts in path order.
    pub(super) fn mounts(&self) -> impl Iterator<Item = &Arc<LocatedMount>> {
        self.mounts.by_path.values()
    }

    /// The mounts whose path starts with `prefix`, in path order. It does not visit the others.
    pub(super) fn with_prefix(&self, prefix: &str) -> Vec<Arc<LocatedMount>> {
        let from = (Bound::Included(prefix), Bound::Unbounded);
        let entries = self.mounts.by_path.range::<str, _>(from);
        let matches = entries.take_while(|(path, _)| path.starts_with(prefix));
        matches.map(|(_, located_mount)| located_mount.clone()).collect()
    }

    /// The mounts with `listing_visibility=unauth`, in path order.
    pub(super) fn public(&self) -> &[Arc<LocatedMount>] {
        self.mounts.public.get_or_init(|| {
            self.mounts()
                .filter(|located_mount| located_mount.mount.config.listing_visibility == "unauth")
                .cloned()
                .collect()
        })
    }

    /// All mounts by accessor.
    pub(super) fn by_accessor(&self) -> &Arc<HashMap<String, Arc<LocatedMount>>> {
        self.mounts.by_accessor.get_or_init(|| {
            let entries = self
                .mounts()
                .map(|located_mount| (located_mount.mount.accessor.clone(), located_mount.clone()));
            Arc::new(entries.collect())
        })
    }

    /// The mounts whose type `is_match` selects, in path order. It does not visit the others.
    pub(super) fn of_type(&self, is_match: impl Fn(Engine) -> bool) -> Vec<Arc<LocatedMount>> {
        let groups = self.mounts.by_type.get_or_init(|| self.mounts.group_by_type());
        let mut mounts = Vec::new();
        for group in groups.iter().filter(|group| is_match(group.engine)) {
            mounts.extend_from_slice(&group.mounts);
        }
        mounts.sort_by(|a, b| a.path.cmp(&b.path));
        mounts
    }

    /// The mount that contains a path. The mount's own path matches without its trailing slash too.
    pub(super) fn mount_of(&self, path: &str) -> Option<&Arc<LocatedMount>> {
        // Mounts do not nest, so only the last one that sorts before the path can contain it.
        let until = (Bound::Unbounded, Bound::Included(path));
        let before = self.mounts.by_path.range::<str, _>(until).next_back();
        let enclosing_mount = before.filter(|(mount, _)| path.starts_with(mount.as_str()));
        match enclosing_mount {
            Some((_, located_mount)) => Some(located_mount),
            None => self.mounts.by_path.get(&format!("{path}/")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;

    fn table(paths: &[&str]) -> MountTable {
        let mounted = |path: &&str| {
            let engine = match *path {
                "auth/approle/" => Engine::Approle,
                _ if path.ends_with("v1/") => Engine::KvV1,
                _ => Engine::KvV2,
            };
            let mut mount = Mount::new(engine);
            if path.contains("public") {
                mount.config.listing_visibility = "unauth".to_owned();
            }
            let mounted = LocatedMount {
                namespace: Namespace::root(),
                path: (*path).to_owned(),
                mount: mount.into(),
            };
            ((*path).to_owned(), Arc::new(mounted))
        };
        MountTable {
            precondition: Precondition::Unchanged {
                secret: conclave_cluster::model::SecretId([0; 16]),
                revision: 0,
            },
            anchor: None,
            namespaces: Arc::default(),
            mounts: MountMaps::new(paths.iter().map(mounted).collect()),
        }
    }

    #[test]
    fn a_search_by_type_examines_types_and_not_mounts() {
        let table = table(&["a/", "auth/approle/", "b-v1/", "c/", "d-v1/", "e/"]);
        let calls = Cell::new(0);
        let mounts = table.of_type(|engine| {
            calls.set(calls.get() + 1);
            engine != Engine::Approle
        });
        let paths: Vec<&str> = mounts.iter().map(|mount| mount.path.as_str()).collect();
        assert_eq!(paths, ["a/", "b-v1/", "c/", "d-v1/", "e/"]);
        assert_eq!(calls.get(), 3);
        assert!(table.of_type(|engine| engine == Engine::Cert).is_empty());
    }

    #[test]
    fn a_search_by_prefix_excludes_neighboring_paths() {
        let table = table(&["a/", "auth-x/", "auth/a/b/", "auth/approle/", "auth0/", "z/"]);
        let mounts = table.with_prefix("auth/");
        let paths: Vec<&str> = mounts.iter().map(|mount| mount.path.as_str()).collect();
        assert_eq!(paths, ["auth/a/b/", "auth/approle/"]);
        assert!(table.with_prefix("b/").is_empty());
    }

    #[test]
    fn the_list_of_public_mounts_is_built_once() {
        let table = table(&["a/", "auth/approle/", "auth/public/", "public/"]);
        let mounts = table.public();
        let paths: Vec<&str> = mounts.iter().map(|mount| mount.path.as_str()).collect();
        assert_eq!(paths, ["auth/public/", "public/"]);
        assert!(std::ptr::eq(mounts, table.public()));
    }

    #[test]
    fn the_map_of_accessors_is_built_once() {
        let table = table(&["a/", "auth/approle/"]);
        let first = table.by_accessor().clone();
        assert_eq!(first.len(), 2);
        for located_mount in table.mounts() {
            assert_eq!(first[&located_mount.mount.accessor].path, located_mount.path);
        }
        assert!(Arc::ptr_eq(&first, table.by_accessor()));
    }

    #[test]
    fn a_path_resolves_to_the_mount_that_contains_it() {
        let table = table(&["a-b/", "a/", "a0/b/", "auth/approle/", "b/c/d/"]);
        for (path, mount) in [
            ("a/x/y", Some("a/")),
            ("a/", Some("a/")),
            ("a", Some("a/")),
            ("a-b/x", Some("a-b/")),
            ("a-c/x", None),
            ("a0/b", Some("a0/b/")),
            ("a0/bc", None),
            ("a0/", None),
            ("auth/approle/login", Some("auth/approle/")),
            ("auth/other/login", None),
            ("b/c/d/e", Some("b/c/d/")),
            ("", None),
            ("zz", None),
        ] {
            let mount_path = table.mount_of(path).map(|mounted| mounted.path.as_str());
            assert_eq!(mount_path, mount, "{path}");
        }
    }
}

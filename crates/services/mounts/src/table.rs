//! The mount table of one namespace, as of one log index.

use super::{BUILT_IN_MOUNTS, Engine, LocatedMount, Mount, Namespace, NamespaceRecord};
use conclave_catalog::registry::{ChangedRecord, CorruptRecordError, Record, Records};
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
    /// Its keys are shared, so that a copy allocates little.
    by_path: BTreeMap<Arc<str>, Arc<LocatedMount>>,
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
    fn new(by_path: BTreeMap<Arc<str>, Arc<LocatedMount>>) -> Arc<Self> {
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

/// A mount that was put at a path, or removed from it.
struct MountChange {
    path: String,
    mount: Option<Arc<Mount>>,
}

impl MountChange {
    /// `None` if the record is corrupt, or of another kind.
    fn of(change: &ChangedRecord) -> Option<Self> {
        let mount = change.of_kind::<Mount>()?.ok()?;
        Some(Self {
            path: change.name().to_owned(),
            mount: change.is_added.then_some(mount),
        })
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
            let maps = records.updatable_index_of::<Self, CorruptRecordError>(
                kinds,
                |earlier, changes| {
                    let changes: Option<Vec<_>> = changes.iter().map(MountChange::of).collect();
                    earlier.updated(namespace, changes?).map(Arc::new)
                },
                || Self::build(records, namespace),
            )?;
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
            mounts.insert(Arc::<str>::from(path), Arc::new(located_mount));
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

    /// A copy with these changes, which shares the other mounts. It keeps the outdated precondition. `None` if the table must
    /// be built from all records.
    fn updated(&self, namespace: &Namespace, changes: Vec<MountChange>) -> Option<Self> {
        // A mount without a record is at such a path once its record is removed.
        let is_initial = |path: &str| {
            path == DEFAULT_MOUNT_PATH || BUILT_IN_MOUNTS.iter().any(|(built_in, _)| *built_in == path)
        };
        if self.anchor != namespace.anchor || changes.iter().any(|change| is_initial(&change.path)) {
            return None;
        }
        let mut by_path = self.mounts.by_path.clone();
        for MountChange { path, mount } in changes {
            let Some(mount) = mount else {
                by_path.remove(path.as_str());
                continue;
            };
            let key = Arc::<str>::from(path.as_str());
            let located_mount = LocatedMount {
                namespace: namespace.clone(),
                path,
                mount,
            };
            by_path.insert(key, Arc::new(located_mount));
        }
        Some(Self {
            precondition: self.precondition,
            anchor: self.anchor,
            namespaces: self.namespaces.clone(),
            mounts: MountMaps::new(by_path),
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
        self.starting_with(prefix).cloned().collect()
    }

    fn starting_with<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = &'a Arc<LocatedMount>> {
        let from = (Bound::Included(prefix), Bound::Unbounded);
        let entries = self.mounts.by_path.range::<str, _>(from);
        let matches = entries.take_while(move |(path, _)| path.starts_with(prefix));
        matches.map(|(_, located_mount)| located_mount)
    }

    /// The mounts that contain one of these paths or start with one, in path order. It does not visit the others.
    pub(super) fn overlapping(&self, prefixes: Vec<String>) -> Vec<Arc<LocatedMount>> {
        self.first_overlapping(prefixes, |_| true, usize::MAX)
    }

    /// The first `limit` mounts of [`Self::overlapping`] that `is_match` selects.
    pub(super) fn first_overlapping(
        &self,
        mut prefixes: Vec<String>,
        is_match: impl Fn(&LocatedMount) -> bool,
        limit: usize,
    ) -> Vec<Arc<LocatedMount>> {
        prefixes.sort_unstable();
        prefixes.dedup_by(|later, earlier| later.starts_with(earlier.as_str()));
        let mut mounts: Vec<Arc<LocatedMount>> = Vec::new();
        for prefix in &prefixes {
            let enclosing_mount = self
                .mount_of(prefix)
                .filter(|mount| mount.path.len() < prefix.len());
            for mount in enclosing_mount.into_iter().chain(self.starting_with(prefix)) {
                if mounts.len() == limit {
                    return mounts;
                }
                // Mounts do not nest, so they come in order.
                let is_repeated = mounts.last().is_some_and(|last| Arc::ptr_eq(last, mount));
                if !is_repeated && is_match(mount) {
                    mounts.push(mount.clone());
                }
            }
        }
        mounts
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
        let enclosing_mount =
            before.filter(|(_, located_mount)| path.starts_with(located_mount.path.as_str()));
        match enclosing_mount {
            Some((_, located_mount)) => Some(located_mount),
            None => self.mounts.by_path.get(format!("{path}/").as_str()),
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
            (Arc::<str>::from(*path), Arc::new(mounted))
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
    fn a_search_for_overlapping_mounts_agrees_with_a_scan() {
        let paths = ["a-b/", "a/", "ab/", "eu/kv/", "eu/kv2/", "z/"];
        let table = table(&paths);
        let prefixes = ["", "a", "a/", "a/x", "a/y/", "eu/", "eu/kv", "eu/kv/x", "m", "zz"];
        for first in prefixes {
            for second in prefixes {
                let overlaps = |path: &&str| {
                    let mut pair = [first, second].into_iter();
                    pair.any(|prefix| path.starts_with(prefix) || prefix.starts_with(*path))
                };
                let expected: Vec<&str> = paths.into_iter().filter(overlaps).collect();
                let mounts = table.overlapping(vec![first.to_owned(), second.to_owned()]);
                let actual: Vec<&str> = mounts.iter().map(|mount| mount.path.as_str()).collect();
                assert_eq!(actual, expected, "{first} {second}");
            }
        }
    }

    #[test]
    fn a_limited_search_counts_distinct_matches_and_stops_at_the_limit() {
        let table = table(&["a/", "b-v1/", "b/", "ba/", "bb/", "c/"]);
        let calls = Cell::new(0);
        let is_match = |mount: &LocatedMount| {
            calls.set(calls.get() + 1);
            mount.mount.engine == Engine::KvV2
        };
        let prefixes = ["b", "a/x", "a/y"].map(str::to_owned).to_vec();
        let mounts = table.first_overlapping(prefixes, is_match, 2);
        let paths: Vec<&str> = mounts.iter().map(|mount| mount.path.as_str()).collect();
        assert_eq!(paths, ["a/", "b/"]);
        assert_eq!(calls.get(), 3);
    }

    #[test]
    fn an_update_allocates_only_the_changed_mounts() {
        let (earlier, root) = (table(&["a/", "b/", "c/", "d/"]), Namespace::root());
        let change = |path: &str, is_added: bool| MountChange {
            path: path.to_owned(),
            mount: is_added.then(|| Arc::new(Mount::new(Engine::KvV2))),
        };
        let changes = vec![
            change("b/", false),
            change("c/", false),
            change("c/", true),
            change("e/", true),
        ];
        let later = earlier.updated(&root, changes).unwrap();
        let mounts = later.mounts();
        let is_shared: Vec<(&str, bool)> = mounts
            .map(|mount| (mount.path.as_str(), Arc::strong_count(mount) == 2))
            .collect();
        assert_eq!(
            is_shared,
            [("a/", true), ("c/", false), ("d/", true), ("e/", false)]
        );
        for path in [DEFAULT_MOUNT_PATH, "auth/token/"] {
            assert!(earlier.updated(&root, vec![change(path, false)]).is_none());
        }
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

//! The mount table of one namespace, as of one log index.

use super::{BUILT_IN_MOUNTS, Engine, LocatedMount, Mount, Namespace, NamespaceRecord};
use conclave_catalog::registry::{ChangedRecord, CorruptRecordError, Record, Records};
use conclave_cluster::{command::Precondition, model::LeaseId};
use rpds::RedBlackTreeMapSync;
use std::{collections::BTreeMap, ops::Bound, sync::Arc};
use zeroize::Zeroizing;

/// The mounts and child namespaces of a namespace.
pub(super) struct MountTable {
    /// The precondition that no authorization record of the namespace has changed, including these.
    pub(super) precondition: Precondition,
    /// The anchor that the mounts' copies of the namespace have. A restored namespace has the same records and a new anchor.
    anchor: Option<LeaseId>,
    namespaces: Arc<BTreeMap<String, Namespace>>,
    mounts: MountMaps,
}

/// Mounts by path or by accessor. A changed copy shares the other entries.
pub type MountMap = RedBlackTreeMapSync<String, Arc<LocatedMount>>;

/// The mounts of a namespace. All maps but `by_accessor` are by path.
#[derive(Clone, Default)]
struct MountMaps {
    by_path: MountMap,
    by_accessor: Arc<MountMap>,
    by_type: Vec<(Engine, MountMap)>,
    public: MountMap,
}

impl MountMaps {
    /// Adds a mount, or replaces the one at its path.
    fn insert(&mut self, namespace: &Namespace, path: &str, mount: Arc<Mount>) {
        self.remove(path);
        let located_mount = Arc::new(LocatedMount {
            namespace: namespace.clone(),
            path: path.to_owned(),
            mount: mount.clone(),
        });
        let add = |map: &mut MountMap, key: &str| map.insert_mut(key.to_owned(), located_mount.clone());
        add(&mut self.by_path, path);
        add(Arc::make_mut(&mut self.by_accessor), &mount.accessor);
        add(self.of_engine(mount.engine), path);
        if mount.config.listing_visibility == "unauth" {
            add(&mut self.public, path);
        }
    }

    fn remove(&mut self, path: &str) {
        let Some(mount) = self
            .by_path
            .get(path)
            .map(|located_mount| located_mount.mount.clone())
        else {
            return;
        };
        self.by_path.remove_mut(path);
        self.of_engine(mount.engine).remove_mut(path);
        self.public.remove_mut(path);
        // A moved mount may already be at its new path.
        let by_accessor = Arc::make_mut(&mut self.by_accessor);
        if by_accessor
            .get(&mount.accessor)
            .is_some_and(|current| current.path == path)
        {
            by_accessor.remove_mut(&mount.accessor);
        }
    }

    fn of_engine(&mut self, engine: Engine) -> &mut MountMap {
        let position = self.by_type.iter().position(|(other, _)| *other == engine);
        let position = position.unwrap_or_else(|| {
            self.by_type.push((engine, MountMap::default()));
            self.by_type.len() - 1
        });
        &mut self.by_type[position].1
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
        let mut mounts = MountMaps::default();
        let mut lay = |path: &str, mount: Arc<Mount>| mounts.insert(namespace, path, mount);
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
            mounts,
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
        let mut mounts = self.mounts.clone();
        for MountChange { path, mount } in changes {
            match mount {
                Some(mount) => mounts.insert(namespace, &path, mount),
                None => mounts.remove(&path),
            }
        }
        Some(Self {
            precondition: self.precondition,
            anchor: self.anchor,
            namespaces: self.namespaces.clone(),
            mounts,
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
    pub(super) fn public(&self) -> Vec<Arc<LocatedMount>> {
        self.mounts.public.values().cloned().collect()
    }

    /// All mounts by accessor.
    pub(super) fn by_accessor(&self) -> &Arc<MountMap> {
        &self.mounts.by_accessor
    }

    /// The mounts whose type `is_match` selects, in path order. It does not visit the others.
    pub(super) fn of_type(&self, is_match: impl Fn(Engine) -> bool) -> Vec<Arc<LocatedMount>> {
        let groups = self.mounts.by_type.iter().filter(|(engine, _)| is_match(*engine));
        let mut mounts = Vec::from_iter(groups.flat_map(|(_, group)| group.values()).cloned());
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
        let mut mounts = MountMaps::default();
        for path in paths {
            let engine = match *path {
                "auth/approle/" => Engine::Approle,
                _ if path.ends_with("v1/") => Engine::KvV1,
                _ => Engine::KvV2,
            };
            let mut mount = Mount::new(engine);
            if path.contains("public") {
                mount.config.listing_visibility = "unauth".to_owned();
            }
            mounts.insert(&Namespace::root(), path, mount.into());
        }
        MountTable {
            precondition: Precondition::Unchanged {
                secret: conclave_cluster::model::SecretId([0; 16]),
                revision: 0,
            },
            anchor: None,
            namespaces: Arc::default(),
            mounts,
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
    fn an_update_changes_every_map_of_only_the_copy() {
        let paths =
            |mounts: Vec<Arc<LocatedMount>>| Vec::from_iter(mounts.iter().map(|mount| mount.path.clone()));
        let (earlier, root) = (table(&["a/", "b-v1/", "public/", "public2/"]), Namespace::root());
        let moved_mount = earlier.mount("public/").unwrap().mount.clone();
        let change = |path: &str, mount: Option<Arc<Mount>>| MountChange {
            path: path.to_owned(),
            mount,
        };
        // A move can add the new path before it removes the old one.
        let changes = vec![
            change("b-v1/", None),
            change("public2/", Some(Mount::new(Engine::KvV1).into())),
            change("moved/", Some(moved_mount)),
            change("public/", None),
        ];
        let later = earlier.updated(&root, changes).unwrap();
        for (table, all, public, version_1) in [
            (&earlier, "a/ b-v1/ public/ public2/", "public/ public2/", "b-v1/"),
            (&later, "a/ moved/ public2/", "moved/", "public2/"),
        ] {
            assert_eq!(paths(table.with_prefix("")).join(" "), all);
            assert_eq!(paths(table.public()).join(" "), public);
            assert_eq!(paths(table.of_type(|engine| engine == Engine::KvV1)), [version_1]);
            assert_eq!(table.by_accessor().size(), table.mounts().count());
            for mount in table.mounts() {
                assert!(Arc::ptr_eq(&table.by_accessor()[&mount.mount.accessor], mount));
            }
        }
        assert!(Arc::ptr_eq(
            earlier.mount("a/").unwrap(),
            later.mount("a/").unwrap()
        ));
        assert!(!Arc::ptr_eq(earlier.by_accessor(), later.by_accessor()));
        for path in [DEFAULT_MOUNT_PATH, "auth/token/"] {
            assert!(earlier.updated(&root, vec![change(path, None)]).is_none());
        }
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

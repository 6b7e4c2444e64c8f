//! The paths of all current and deleted mounts. Audit entries record only a mount's store.

use conclave_audit::redact_tokens;
use conclave_proto::{
    audit_gap::{AuditGap, GapKind},
    printed_name,
};
use conclave_service::{
    mounts::{DeletedMount, Engine, LocatedMount, MountMap, Mounts, Namespace, is_key_store},
    operations::{OperationError, Operations},
};
use conclave_types::{
    grants::path_of_stored_namespace,
    name::{FullName, NamespacePath, StoreName, StorePath},
};
use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::Arc,
};
use tokio::time::Instant;

/// A mount that exists or existed.
#[derive(Clone)]
pub struct KnownMount {
    /// Its store.
    pub store: StorePath,
    /// The path of its namespace; empty for the root namespace.
    pub namespace: String,
    /// Its current or last path in that namespace, which ends in a slash.
    pub path: String,
    /// Its path before its last move.
    pub former_path: Option<String>,
    /// Its paths before that one, oldest first.
    pub earlier_paths: Vec<String>,
    /// Whether it is known to have had no other paths.
    pub has_all_paths: bool,
    /// Its accessor.
    pub accessor: String,
    /// Whether it can contain secrets that callers read.
    pub has_secrets: bool,
    /// Whether it can contain keys, which are used but never read.
    pub has_keys: bool,
    /// The longest window for repeated reads that it ever had, in seconds.
    pub longest_read_window_s: u32,
    /// Whether it, or its namespace, was deleted.
    pub is_deleted: bool,
    /// The mount, if it is in a mount table now.
    pub live: Option<Arc<LocatedMount>>,
}

/// All mounts that exist or existed, by store.
#[derive(Default)]
pub struct MountDirectory {
    by_store: BTreeMap<StorePath, KnownMount>,
    /// The stores of the current mounts, by full path.
    current_stores: BTreeMap<String, StorePath>,
    /// The stores by each of [`KnownMount::names`].
    by_name: StoreIndex,
    /// The stores by the path of their namespace.
    by_namespace: StoreIndex,
    /// The stores of the moved mounts whose former paths are not all recorded.
    stores_with_unknown_paths: BTreeSet<StorePath>,
    /// The stores of the auth mounts.
    auth_stores: BTreeSet<StorePath>,
    /// The stores of the mounts that ever had a window for repeated reads.
    windowed_stores: BTreeSet<StorePath>,
    /// The storage paths of all current and deleted namespaces.
    homes: BTreeSet<NamespacePath>,
    /// The namespaces that exist, by storage path.
    live_namespaces: HashMap<String, Namespace>,
}

/// Stores by a key that several can share. No list is empty.
#[derive(Default)]
struct StoreIndex(HashMap<String, Vec<StorePath>>);

impl StoreIndex {
    fn insert(&mut self, key: String, store: &StorePath) {
        self.0.entry(key).or_default().push(store.clone());
    }

    fn remove(&mut self, key: &str, store: &StorePath) {
        if let Some(stores) = self.0.get_mut(key) {
            stores.retain(|other| other != store);
            if stores.is_empty() {
                self.0.remove(key);
            }
        }
    }

    /// The stores that have any of these keys.
    fn get<'k>(&self, keys: impl Iterator<Item = &'k str>) -> BTreeSet<&StorePath> {
        keys.filter_map(|key| self.0.get(key)).flatten().collect()
    }
}

/// Everything that a [`MountDirectory`] is built from. Reading and comparing it visits no current mount.
#[derive(Clone, PartialEq)]
struct DirectorySource {
    namespaces: Vec<NamespaceSource>,
    /// The deleted mounts as JSON, which is only compared.
    deleted_json: Vec<u8>,
}

/// The current mounts of one namespace.
#[derive(Clone)]
struct NamespaceSource {
    namespace: Namespace,
    /// The mount table's own map, which every change of a mount replaces. This reference keeps its address from being reused.
    mounts: Arc<MountMap>,
    /// The accessors of the identity mounts that have a key.
    identities_with_keys: Vec<String>,
}

impl PartialEq for NamespaceSource {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.mounts, &other.mounts)
            && self.namespace == other.namespace
            && self.identities_with_keys == other.identities_with_keys
    }
}

impl NamespaceSource {
    async fn read(mounts: &Mounts, namespace: Namespace, deadline: Instant) -> Result<Self, OperationError> {
        let is_identity = |engine: Engine| engine == Engine::Identity;
        let mut identities_with_keys = Vec::new();
        for located_mount in mounts.of_type(&namespace, is_identity, deadline).await? {
            if mounts.has_keys(&located_mount, deadline).await? {
                identities_with_keys.push(located_mount.mount.accessor.clone());
            }
        }
        Ok(Self {
            mounts: mounts.by_accessor(&namespace, deadline).await?,
            namespace,
            identities_with_keys,
        })
    }
}

/// The store of the CRUD API's `yaml://` secrets, which has no mount.
const YAML_STORE: &str = "yaml";

impl KnownMount {
    /// Whether this is its accessor, or the one that an import gave it.
    pub(crate) fn has_accessor(&self, text: &str) -> bool {
        let imported = self
            .live
            .as_ref()
            .and_then(|live| live.mount.imported_accessor.as_deref());
        self.accessor == text || imported == Some(text)
    }

    /// Whether it can contain secrets or keys, which audit entries name.
    pub fn is_reportable(&self) -> bool {
        self.has_secrets || self.has_keys
    }

    /// Its path from the root namespace.
    pub fn full_path(&self) -> String {
        join(&self.namespace, &self.path)
    }

    /// The paths in its namespace that it is known to have had before, oldest first.
    pub(crate) fn former_paths(&self) -> impl Iterator<Item = &String> {
        self.earlier_paths.iter().chain(&self.former_path)
    }

    /// Its former paths and its current or last one.
    pub(crate) fn paths(&self) -> impl Iterator<Item = &String> {
        self.former_paths().chain([&self.path])
    }

    /// Every text that can name it: its accessors, the `store` field of its entries, and its paths with and without the
    /// namespace, without trailing slashes.
    fn names(&self) -> BTreeSet<String> {
        let mut names = BTreeSet::from([self.accessor.clone()]);
        names.extend(
            self.live
                .as_ref()
                .and_then(|live| live.mount.imported_accessor.clone()),
        );
        names.extend(self.store.store_field());
        for path in self.paths().map(|path| path.trim_end_matches('/')) {
            names.extend([join(&self.namespace, path), path.to_owned()]);
        }
        names
    }

    /// Whether `text` is its accessor or the `store` field of its entries.
    pub(crate) fn is_named_by_id(&self, text: &str) -> bool {
        self.store
            .store_field()
            .is_some_and(|field| field == text || self.accessor == text)
    }

    /// What follows this mount in `text`, which is a printed name or Vault's full path. That path can also start at the
    /// mount's namespace if `may_omit_namespace`.
    pub(crate) fn name_in<'t>(&self, text: &'t str, may_omit_namespace: bool) -> Option<&'t str> {
        let full_paths = || self.paths().map(|path| join(&self.namespace, path));
        if let Some((mount, name)) = printed_name::split(text)
            && (self.is_named_by_id(mount) || full_paths().any(|path| path.trim_end_matches('/') == mount))
        {
            return Some(name);
        }
        let relative_paths = self.paths().filter(|_| may_omit_namespace).cloned();
        full_paths()
            .chain(relative_paths)
            .find_map(|path| text.strip_prefix(path.as_str()))
    }

    /// The gap of a search by path that does not select this mount, although it may have had that path.
    pub(crate) fn unknown_paths_gap(&self) -> AuditGap {
        let (path, accessor) = (self.full_path(), &self.accessor);
        let text = format!(
            "the mount {path} ({accessor}) was moved and not all its former paths are recorded, so it may have had \
             the selected one; select it by its accessor to see its entries"
        );
        AuditGap::new(GapKind::MovedMount, text)
    }

    /// Describes a store that has no mount record by its own name.
    pub(crate) fn of_store(store: StorePath) -> Self {
        Self {
            namespace: namespace_path(&store.namespace).to_owned(),
            path: format!("{}/", store.store.as_str()),
            former_path: None,
            earlier_paths: Vec::new(),
            has_all_paths: true,
            accessor: store.store.as_str().to_owned(),
            has_secrets: true,
            has_keys: false,
            longest_read_window_s: 0,
            is_deleted: false,
            live: None,
            store,
        }
    }
}

impl MountDirectory {
    /// Reads the mounts from this node's applied state.
    ///
    /// The directory decides who may see an entry, so it must never be stale. Every call reads its source, and reuses the
    /// last directory only if that is the same. It is cached with the root namespace's records, so sealing drops it.
    pub(crate) async fn read(
        mounts: &Mounts,
        operations: &Operations,
        deadline: Instant,
    ) -> Result<Arc<Self>, OperationError> {
        let root = Namespace::root();
        let root_records = operations.registry().records(&root.home, deadline).await?;
        let descendants = mounts.namespaces(&root, deadline).await?;
        let mut namespaces = Vec::new();
        for namespace in descendants.into_iter().chain([root]) {
            namespaces.push(NamespaceSource::read(mounts, namespace, deadline).await?);
        }
        // Read these last, so that a mount that is deleted concurrently is in one of the two lists.
        let deleted_mounts = mounts.deleted(deadline).await?;
        let source = DirectorySource {
            namespaces,
            deleted_json: serde_json::to_vec(&deleted_mounts).expect("a deleted mount is stored as JSON"),
        };
        let cached = root_records.derived(
            "mount directory",
            |(cached_source, _): &(DirectorySource, Arc<Self>)| *cached_source == source,
            || {
                Self::build(&source.namespaces, deleted_mounts)
                    .map(|directory| (source.clone(), Arc::new(directory)))
            },
        )?;
        Ok(cached.1.clone())
    }

    fn build(
        namespaces: &[NamespaceSource],
        deleted_mounts: Vec<DeletedMount>,
    ) -> Result<Self, OperationError> {
        let mut directory = Self::default();
        directory.insert(KnownMount::of_store(StorePath::setec()));
        directory.insert(KnownMount {
            path: format!("{YAML_STORE}://"),
            ..KnownMount::of_store(StorePath {
                namespace: NamespacePath::root(),
                store: StoreName::new(YAML_STORE).expect("`yaml` is a valid store name"),
            })
        });
        for source in namespaces {
            let namespace = &source.namespace;
            let home = namespace.home.as_str().to_owned();
            directory.live_namespaces.insert(home, namespace.clone());
            for (accessor, located_mount) in source.mounts.iter() {
                let last_move = located_mount.mount.moved.clone();
                directory.insert(KnownMount {
                    store: located_mount.store(),
                    namespace: namespace.path.as_str().to_owned(),
                    path: located_mount.path.clone(),
                    former_path: last_move.as_ref().map(|last_move| last_move.from.clone()),
                    has_all_paths: last_move.as_ref().is_none_or(|last_move| last_move.has_all_paths),
                    earlier_paths: last_move
                        .map(|last_move| last_move.earlier_paths)
                        .unwrap_or_default(),
                    accessor: accessor.clone(),
                    has_secrets: located_mount.mount.engine.is_readable(),
                    has_keys: located_mount.mount.engine.has_keys()
                        || source.identities_with_keys.contains(accessor),
                    longest_read_window_s: located_mount.mount.config.longest_read_window,
                    is_deleted: false,
                    live: Some(located_mount.clone()),
                });
            }
        }
        for deleted_mount in deleted_mounts {
            let store = deleted_mount.store()?;
            directory.insert(KnownMount {
                namespace: namespace_path(&store.namespace).to_owned(),
                store,
                path: deleted_mount.path,
                has_all_paths: deleted_mount.has_all_paths || deleted_mount.former_path.is_none(),
                former_path: deleted_mount.former_path,
                earlier_paths: deleted_mount.earlier_paths,
                accessor: deleted_mount.accessor,
                has_secrets: deleted_mount.has_secrets,
                has_keys: deleted_mount.has_keys,
                longest_read_window_s: deleted_mount.longest_read_window_s.unwrap_or(0),
                is_deleted: true,
                live: None,
            });
        }
        let current_mounts = directory.iter().filter(|mount| !mount.is_deleted);
        directory.current_stores = current_mounts
            .map(|mount| (mount.full_path(), mount.store.clone()))
            .collect();
        Ok(directory)
    }

    pub(crate) fn insert(&mut self, mount: KnownMount) {
        if let Some(replaced_mount) = self.by_store.get(&mount.store) {
            for name in replaced_mount.names() {
                self.by_name.remove(&name, &mount.store);
            }
            self.by_namespace.remove(&replaced_mount.namespace, &mount.store);
        }
        for name in mount.names() {
            self.by_name.insert(name, &mount.store);
        }
        self.by_namespace.insert(mount.namespace.clone(), &mount.store);
        for (stores, is_member) in [
            (&mut self.stores_with_unknown_paths, !mount.has_all_paths),
            (&mut self.auth_stores, mount.path.starts_with("auth/")),
            (&mut self.windowed_stores, mount.longest_read_window_s > 0),
        ] {
            if is_member {
                stores.insert(mount.store.clone());
            } else {
                stores.remove(&mount.store);
            }
        }
        self.homes.insert(mount.store.namespace.clone());
        self.by_store.insert(mount.store.clone(), mount);
    }

    /// The mounts that have one of these [`KnownMount::names`], in the order of [`Self::iter`]. Different kinds of names can
    /// collide, so the caller must check each mount.
    pub(crate) fn named<'k>(&self, names: impl Iterator<Item = &'k str>) -> Vec<&KnownMount> {
        let stores = self.by_name.get(names).into_iter();
        stores.filter_map(|store| self.get(store)).collect()
    }

    /// At least the mounts for which [`KnownMount::name_in`] finds a name in `text`, in the order of [`Self::iter`].
    pub(crate) fn named_by_start_of(&self, text: &str) -> Vec<&KnownMount> {
        self.named(text.match_indices('/').map(|(end, _)| &text[..end]))
    }

    /// The mounts of the namespaces with these paths, in the order of [`Self::iter`].
    pub(crate) fn in_namespaces(&self, paths: &BTreeSet<String>) -> Vec<&KnownMount> {
        let stores = self
            .by_namespace
            .get(paths.iter().map(String::as_str))
            .into_iter();
        stores.filter_map(|store| self.get(store)).collect()
    }

    /// The paths of all current and deleted namespaces, in no order. Every namespace has built-in mounts, so none is missing.
    pub(crate) fn namespace_paths(&self) -> impl Iterator<Item = &String> {
        self.by_namespace.0.keys()
    }

    /// The moved mounts whose former paths are not all recorded, in the order of [`Self::iter`].
    pub(crate) fn mounts_with_unknown_paths(&self) -> impl Iterator<Item = &KnownMount> {
        self.stores_with_unknown_paths
            .iter()
            .filter_map(|store| self.get(store))
    }

    /// The current and deleted auth mounts, in the order of [`Self::iter`].
    pub(crate) fn auth_mounts(&self) -> impl Iterator<Item = &KnownMount> {
        self.auth_stores.iter().filter_map(|store| self.get(store))
    }

    /// The mounts that ever had a window for repeated reads.
    pub(crate) fn windowed_mounts(&self) -> impl Iterator<Item = &KnownMount> {
        self.windowed_stores.iter().filter_map(|store| self.get(store))
    }

    /// The storage paths of all current and deleted namespaces.
    pub fn homes(&self) -> &BTreeSet<NamespacePath> {
        &self.homes
    }

    /// The namespace with this storage path, if it exists.
    pub fn live_namespace(&self, home: &str) -> Option<&Namespace> {
        self.live_namespaces.get(home)
    }

    /// All mounts, including auth methods and the built-in ones.
    pub fn iter(&self) -> impl Iterator<Item = &KnownMount> {
        self.by_store.values()
    }

    /// The current mounts whose full path starts with `prefix`, in path order.
    pub fn current_below<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = &'a KnownMount> {
        let entries = self.current_stores.range(prefix.to_owned()..);
        let entries = entries.take_while(move |(path, _)| path.starts_with(prefix));
        entries.filter_map(|(_, store)| self.get(store))
    }

    /// The mount of a store.
    pub fn get(&self, store: &StorePath) -> Option<&KnownMount> {
        self.by_store.get(store)
    }

    /// The full path of a store's mount, which ends in a slash. If the path is unknown, the accessor stands in for it.
    pub fn mount_path(&self, store: &StorePath) -> String {
        match self.get(store) {
            Some(mount) => mount.full_path(),
            None => KnownMount::of_store(store.clone()).full_path(),
        }
    }

    /// A secret's full path, such as `secret/team/prod/db`.
    pub fn path_of(&self, name: &FullName) -> String {
        self.mount_path(&name.store_path()) + name.name.as_str()
    }

    /// Like [`Self::path_of`], without tokens. Reports and notices use it, because their readers may not be permitted to
    /// list the secret.
    pub fn redacted_path_of(&self, name: &FullName) -> String {
        self.mount_path(&name.store_path()) + &*redact_tokens(name.name.as_str())
    }

    /// A secret's name as commands take it, without tokens. Those for keys take the full path.
    pub fn printed_name_of(&self, name: &FullName) -> String {
        if is_key_store(&name.store) {
            return self.redacted_path_of(name);
        }
        let mount_path = self.mount_path(&name.store_path());
        let is_default_mount = StorePath::setec().contains(name);
        printed_name::format(&mount_path, is_default_mount, &redact_tokens(name.name.as_str()))
    }

    /// The name of a store's mount in canonical URIs. Only KV version 2 mounts in the root namespace whose path has one
    /// segment have one.
    pub fn uri_mount(&self, store: &StorePath) -> Option<String> {
        let located_mount = self.get(store)?.live.as_ref()?;
        let path = located_mount.path.strip_suffix('/')?;
        let has_uri = located_mount.namespace.is_root() && located_mount.mount.engine == Engine::KvV2;
        (has_uri && !path.contains('/')).then(|| path.to_owned())
    }
}

/// The path of a namespace, given its storage path.
pub(crate) fn namespace_path(home: &NamespacePath) -> &str {
    path_of_stored_namespace(home).unwrap_or(home.as_str())
}

/// Converts a path in a namespace to a path from the root namespace.
pub(crate) fn join(namespace: &str, path: &str) -> String {
    match namespace {
        "" => path.to_owned(),
        namespace => format!("{namespace}/{path}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use conclave_service::mounts::Mount;

    fn root_with_default_mount() -> NamespaceSource {
        let located_mount = LocatedMount {
            namespace: Namespace::root(),
            path: "secret/".to_owned(),
            mount: Arc::new(Mount::default_mount()),
        };
        let accessor = located_mount.mount.accessor.clone();
        NamespaceSource {
            namespace: Namespace::root(),
            mounts: Arc::new(MountMap::from_iter([(accessor, Arc::new(located_mount))])),
            identities_with_keys: Vec::new(),
        }
    }

    #[test]
    fn a_source_differs_after_any_of_its_parts_changed() {
        let source = root_with_default_mount();
        let (same, mut with_key, mut other_namespace) = (source.clone(), source.clone(), source.clone());
        with_key.identities_with_keys.push("identity_1".to_owned());
        other_namespace.namespace.uuid = "other".to_owned();
        let sources = [same, with_key, other_namespace, root_with_default_mount()];
        assert_eq!(sources.map(|other| other == source), [true, false, false, false]);
    }

    /// Mounts that share paths, were moved, deleted or imported, or replace an earlier entry.
    fn varied_directory() -> MountDirectory {
        let mut directory = MountDirectory::build(&[root_with_default_mount()], Vec::new()).unwrap();
        let known_mount = |field: &str| KnownMount::of_store(StorePath::from_store_field(field).unwrap());
        for (field, path, former_path, has_all_paths) in [
            ("kv_7", "replaced/", None, false),
            ("kv_2", "team/", None, true),
            ("kv_1", "team/", None, true),
            ("kv_3", "team/app/", Some("old/"), false),
            ("kv_7", "kv_1/", None, true),
            ("eu~2/kv_4", "team/", Some("a/b/"), false),
            ("eu~1/kv_5", "team/", None, true),
            ("eu/west~3/kv_6", "équipe/", None, true),
        ] {
            directory.insert(KnownMount {
                path: path.to_owned(),
                former_path: former_path.map(str::to_owned),
                earlier_paths: Vec::from_iter(former_path.map(|_| "oldest/".to_owned())),
                has_all_paths,
                is_deleted: field == "kv_1",
                ..known_mount(field)
            });
        }
        let mut mount = Mount::default_mount();
        mount.imported_accessor = Some("kv_imported".to_owned());
        directory.insert(KnownMount {
            namespace: "replaced".to_owned(),
            ..known_mount("kv_8")
        });
        directory.insert(KnownMount {
            live: Some(Arc::new(LocatedMount {
                namespace: Namespace::root(),
                path: "kv_8/".to_owned(),
                mount: Arc::new(mount),
            })),
            ..known_mount("kv_8")
        });
        directory
    }

    fn stores_where<'a>(
        mounts: impl IntoIterator<Item = &'a KnownMount>,
        is_match: impl Fn(&KnownMount) -> bool,
    ) -> Vec<Option<String>> {
        let mounts = mounts.into_iter().filter(|mount| is_match(mount));
        mounts.map(|mount| mount.store.store_field()).collect()
    }

    #[test]
    fn lookups_by_name_find_what_a_scan_finds() {
        let directory = varied_directory();
        let names = "|secret|yaml:|yaml|team|team/app|tea|old|oldest|replaced|a|a/b|eu|eu/team|eu/a/b|eu/oldest|\
                     eu/west/équipe|équipe|kv_1|kv_4|eu~2/kv_4|kv_imported|/team|*";
        for name in names.split('|') {
            let is_named = |mount: &KnownMount| {
                let mut full_paths = mount.paths().map(|path| join(&mount.namespace, path));
                mount.has_accessor(name) || full_paths.any(|path| path.trim_end_matches('/') == name)
            };
            assert_eq!(
                stores_where(directory.named([name].into_iter()), is_named),
                stores_where(directory.iter(), is_named),
                "{name}"
            );
            for rest in ["", "/", "//", "/db", "//db", "///db", "/app/db", "/a//b", "//*"] {
                let text = format!("{name}{rest}");
                for may_omit_namespace in [false, true] {
                    let has_name = |mount: &KnownMount| mount.name_in(&text, may_omit_namespace).is_some();
                    assert_eq!(
                        stores_where(directory.named_by_start_of(&text), has_name),
                        stores_where(directory.iter(), has_name),
                        "{text}"
                    );
                }
            }
        }
        assert_eq!(directory.named_by_start_of("eu/team/db").len(), 2);
        assert!(directory.named_by_start_of("replaced/db").is_empty());
    }

    #[test]
    fn lookups_by_namespace_and_of_moved_mounts_find_what_a_scan_finds() {
        let directory = varied_directory();
        for text in ["", "eu", "eu/west|", "eu|eu/west", "us", "replaced"] {
            let paths: BTreeSet<String> = text.split('|').map(str::to_owned).collect();
            assert_eq!(
                stores_where(directory.in_namespaces(&paths), |_| true),
                stores_where(directory.iter(), |mount| paths.contains(&mount.namespace)),
                "{text}"
            );
        }
        assert_eq!(
            BTreeSet::from_iter(directory.namespace_paths()),
            BTreeSet::from_iter(directory.iter().map(|mount| &mount.namespace))
        );
        assert_eq!(
            stores_where(directory.mounts_with_unknown_paths(), |_| true),
            stores_where(directory.iter(), |mount| !mount.has_all_paths)
        );
    }

    #[test]
    fn auth_mounts_and_namespaces_are_indexed() {
        let mut directory = MountDirectory::build(&[root_with_default_mount()], Vec::new()).unwrap();
        let root = NamespacePath::root();
        directory.insert(KnownMount {
            path: "auth/userpass/".to_owned(),
            ..KnownMount::of_store(StorePath {
                namespace: root.clone(),
                store: StoreName::new("userpass").unwrap(),
            })
        });
        let paths: Vec<_> = directory.auth_mounts().map(KnownMount::full_path).collect();
        assert_eq!(paths, ["auth/userpass/"]);
        assert!(directory.homes().contains(&root));
        assert!(directory.live_namespace(root.as_str()).is_some());
        assert!(directory.live_namespace("other").is_none());
        assert_eq!(directory.mount_path(&StorePath::setec()), "secret/");
    }
}

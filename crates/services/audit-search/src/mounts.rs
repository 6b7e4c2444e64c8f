//! The paths of all current and deleted mounts. Audit entries record only a mount's store.

use conclave_audit::redact_tokens;
use conclave_proto::{
    audit_gap::{AuditGap, GapKind},
    printed_name,
};
use conclave_service::mounts::{Engine, LocatedMount, Namespace, is_key_store};
use conclave_types::{
    grants::path_of_stored_namespace,
    name::{FullName, NamespacePath, StorePath},
};
use rpds::{RedBlackTreeMapSync, RedBlackTreeSetSync};
use std::{
    collections::{BTreeSet, HashMap},
    sync::Arc,
};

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

/// All mounts that exist or existed, by store. A changed copy shares the other mounts.
#[derive(Clone, Default)]
pub struct MountDirectory {
    by_store: RedBlackTreeMapSync<StorePath, KnownMount>,
    /// The stores of the current mounts, by full path.
    by_current_path: StoreIndex,
    /// The stores by each of [`KnownMount::names`].
    by_name: StoreIndex,
    /// The stores by the path of their namespace.
    by_namespace: StoreIndex,
    /// The stores of the moved mounts whose former paths are not all recorded.
    stores_with_unknown_paths: StoreSet,
    /// The stores of the auth mounts.
    auth_stores: StoreSet,
    /// The stores of the mounts that can contain keys.
    key_stores: StoreSet,
    /// The stores of the mounts that ever had a window for repeated reads.
    windowed_stores: StoreSet,
    /// The storage paths of all current and deleted namespaces.
    homes: BTreeSet<NamespacePath>,
    /// The namespaces that exist, by storage path.
    live_namespaces: Arc<HashMap<String, Namespace>>,
}

type StoreSet = RedBlackTreeSetSync<StorePath>;

/// Stores by a key that several can share. No set is empty.
#[derive(Clone, Default)]
struct StoreIndex(RedBlackTreeMapSync<String, StoreSet>);

impl StoreIndex {
    /// Adds a store to a key, or removes it.
    fn set(&mut self, key: String, store: &StorePath, is_member: bool) {
        let mut stores = self.0.get(&key).cloned().unwrap_or_default();
        set_member(&mut stores, store, is_member);
        if stores.is_empty() {
            self.0.remove_mut(&key);
        } else {
            self.0.insert_mut(key, stores);
        }
    }

    /// The stores that have any of these keys.
    fn get<'k>(&self, keys: impl Iterator<Item = &'k str>) -> BTreeSet<&StorePath> {
        keys.filter_map(|key| self.0.get(key)).flatten().collect()
    }
}

fn set_member(stores: &mut StoreSet, store: &StorePath, is_member: bool) {
    if is_member {
        stores.insert_mut(store.clone());
    } else {
        stores.remove_mut(store);
    }
}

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

    pub(crate) fn is_auth_method(&self) -> bool {
        self.path.starts_with("auth/")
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
    /// A directory of the namespaces that exist, without their mounts.
    pub(crate) fn of_namespaces<'a>(namespaces: impl Iterator<Item = &'a Namespace>) -> Self {
        let entries = namespaces.map(|namespace| (namespace.home.as_str().to_owned(), namespace.clone()));
        Self {
            live_namespaces: Arc::new(entries.collect()),
            ..Self::default()
        }
    }

    /// Adds a mount, or replaces the one with its store.
    pub(crate) fn insert(&mut self, mount: KnownMount) {
        self.remove(&mount.store);
        self.set_indexed(&mount, true);
        self.homes.insert(mount.store.namespace.clone());
        self.by_store.insert_mut(mount.store.clone(), mount);
    }

    pub(crate) fn remove(&mut self, store: &StorePath) {
        if let Some(mount) = self.get(store).cloned() {
            self.set_indexed(&mount, false);
            self.by_store.remove_mut(store);
        }
    }

    fn set_indexed(&mut self, mount: &KnownMount, is_indexed: bool) {
        for name in mount.names() {
            self.by_name.set(name, &mount.store, is_indexed);
        }
        self.by_namespace
            .set(mount.namespace.clone(), &mount.store, is_indexed);
        self.by_current_path
            .set(mount.full_path(), &mount.store, is_indexed && !mount.is_deleted);
        for (stores, is_member) in [
            (&mut self.stores_with_unknown_paths, !mount.has_all_paths),
            (&mut self.auth_stores, mount.is_auth_method()),
            (&mut self.key_stores, mount.has_keys),
            (&mut self.windowed_stores, mount.longest_read_window_s > 0),
        ] {
            set_member(stores, &mount.store, is_indexed && is_member);
        }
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

    /// The mounts that ever had this full path, which ends in a slash, or one above or below it.
    pub(crate) fn with_overlapping_path(&self, path: &str) -> Vec<&KnownMount> {
        let later_names = self.by_name.0.range(path.to_owned()..);
        let names_below = later_names
            .map(|(name, _)| name.as_str())
            .take_while(|name| name.starts_with(path));
        let mut mounts = self.named_by_start_of(path);
        mounts.extend(self.named(names_below));
        mounts.retain(|mount| {
            let mut full_paths = mount.paths().map(|other| join(&mount.namespace, other));
            full_paths.any(|other| other.starts_with(path) || path.starts_with(&other))
        });
        mounts
    }

    /// The mounts of the namespaces with these paths, in the order of [`Self::iter`].
    pub(crate) fn in_namespaces(&self, paths: &BTreeSet<String>) -> Vec<&KnownMount> {
        let stores = self
            .by_namespace
            .get(paths.iter().map(String::as_str))
            .into_iter();
        stores.filter_map(|store| self.get(store)).collect()
    }

    /// The paths of all current and deleted namespaces. Every namespace has built-in mounts, so none is missing.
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

    pub(crate) fn first_with_keys(&self) -> Option<&KnownMount> {
        self.get(self.key_stores.first()?)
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
        let entries = self.by_current_path.0.range(prefix.to_owned()..);
        let entries = entries.take_while(move |(path, _)| path.starts_with(prefix));
        entries
            .flat_map(|(_, stores)| stores)
            .filter_map(|store| self.get(store))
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
    use crate::mount_source::default_directory;
    use conclave_service::mounts::Mount;
    use conclave_types::name::StoreName;

    /// Mounts that share paths, were moved, deleted or imported, or replace an earlier entry.
    fn varied_directory() -> MountDirectory {
        let mut directory = default_directory();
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
        let mut directory = default_directory();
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

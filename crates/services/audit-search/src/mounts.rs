//! The paths of all current and deleted mounts. Audit entries record only a mount's store.

use conclave_audit::redact_tokens;
use conclave_proto::{
    audit_gap::{AuditGap, GapKind},
    printed_name,
};
use conclave_service::{
    mounts::{Engine, LocatedMount, Mounts, Namespace, is_key_store},
    operations::OperationError,
};
use conclave_types::{
    grants::path_of_stored_namespace,
    name::{FullName, NamespacePath, StoreName, StorePath},
};
use std::{collections::BTreeMap, sync::Arc};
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
pub struct MountDirectory(BTreeMap<StorePath, KnownMount>);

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
    pub async fn read(mounts: &Mounts, deadline: Instant) -> Result<Self, OperationError> {
        let mut directory = Self::default();
        directory.insert(KnownMount::of_store(StorePath::setec()));
        directory.insert(KnownMount {
            path: format!("{YAML_STORE}://"),
            ..KnownMount::of_store(StorePath {
                namespace: NamespacePath::root(),
                store: StoreName::new(YAML_STORE).expect("`yaml` is a valid store name"),
            })
        });
        let root = Namespace::root();
        let mut namespaces = mounts.namespaces(&root, deadline).await?;
        namespaces.push(root);
        for namespace in &namespaces {
            for located_mount in mounts.all(namespace, deadline).await? {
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
                    accessor: located_mount.mount.accessor.clone(),
                    has_secrets: located_mount.mount.engine.is_readable(),
                    has_keys: mounts.has_keys(&located_mount, deadline).await?,
                    longest_read_window_s: located_mount.mount.config.longest_read_window,
                    is_deleted: false,
                    live: Some(located_mount),
                });
            }
        }
        // Read these last, so that a mount that is deleted concurrently is in one of the two lists.
        for deleted_mount in mounts.deleted(deadline).await? {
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
        Ok(directory)
    }

    pub(crate) fn insert(&mut self, mount: KnownMount) {
        self.0.insert(mount.store.clone(), mount);
    }

    /// All mounts, including auth methods and the built-in ones.
    pub fn iter(&self) -> impl Iterator<Item = &KnownMount> {
        self.0.values()
    }

    /// The mount of a store.
    pub fn get(&self, store: &StorePath) -> Option<&KnownMount> {
        self.0.get(store)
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

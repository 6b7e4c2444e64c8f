//! Keeps the [`MountDirectory`] up to date with the mount tables and the deleted mounts.

use crate::mounts::{KnownMount, MountDirectory, namespace_path};
use conclave_service::{
    mounts::{DeletedMount, Engine, LocatedMount, MountMap, Mounts, Namespace},
    operations::{OperationError, Operations},
};
use conclave_types::name::{NamespacePath, StoreName, StorePath};
use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
};
use tokio::time::Instant;

/// The store of the CRUD API's `yaml://` secrets, which has no mount.
const YAML_STORE: &str = "yaml";

/// Everything that a [`MountDirectory`] is built from. Reading and comparing it visits no current mount.
#[derive(Clone, Default, PartialEq)]
struct DirectorySource {
    namespaces: Vec<NamespaceSource>,
    deleted_mounts: BTreeMap<StorePath, DeletedMount>,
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

/// The last directory that was read, with its source.
type DirectoryCache = Mutex<Option<(Arc<DirectorySource>, Arc<MountDirectory>)>>;

/// Reads the mounts from this node's applied state.
///
/// The directory decides who may see an entry, so it must never be stale. Every call reads its source, and reuses the
/// last directory only as far as that is the same. It is cached with the root namespace's records, so sealing drops it.
pub(crate) async fn read_directory(
    mounts: &Mounts,
    operations: &Operations,
    deadline: Instant,
) -> Result<Arc<MountDirectory>, OperationError> {
    let root = Namespace::root();
    let root_records = operations.registry().records(&root.home, deadline).await?;
    let descendants = mounts.namespaces(&root, deadline).await?;
    let mut source = DirectorySource::default();
    for namespace in descendants.into_iter().chain([root]) {
        source
            .namespaces
            .push(NamespaceSource::read(mounts, namespace, deadline).await?);
    }
    // Read these last, so that a mount that is deleted concurrently is in one of the two lists.
    for deleted_mount in mounts.deleted(deadline).await? {
        source
            .deleted_mounts
            .insert(deleted_mount.store()?, deleted_mount);
    }
    let cache = root_records.index_of::<DirectoryCache, OperationError>(&[], || Ok(Mutex::default()))?;
    let lock = || cache.lock().unwrap_or_else(PoisonError::into_inner);
    let cached = lock().clone();
    let directory = Arc::new(match cached {
        Some((earlier, directory)) if *earlier == source => return Ok(directory),
        Some((earlier, directory)) if source.can_update(&earlier) => {
            source.update(&earlier, (*directory).clone())
        }
        _ => source.build(),
    });
    *lock() = Some((Arc::new(source), directory.clone()));
    Ok(directory)
}

impl DirectorySource {
    fn build(&self) -> MountDirectory {
        let namespaces = self.namespaces.iter().map(|source| &source.namespace);
        self.update(&Self::default(), MountDirectory::of_namespaces(namespaces))
    }

    /// Whether it has the same namespaces as an earlier source, and all of its deleted mounts.
    fn can_update(&self, earlier: &Self) -> bool {
        let mut pairs = self.namespaces.iter().zip(&earlier.namespaces);
        self.namespaces.len() == earlier.namespaces.len()
            && pairs.all(|(source, other)| source.has_same_settings(other))
            && earlier
                .deleted_mounts
                .keys()
                .all(|store| self.deleted_mounts.contains_key(store))
    }

    /// Applies the differences from an earlier source to that one's directory.
    fn update(&self, earlier: &Self, mut directory: MountDirectory) -> MountDirectory {
        let (mut changes, no_mounts) = (Vec::new(), Arc::default());
        for (position, source) in self.namespaces.iter().enumerate() {
            let other = earlier.namespaces.get(position);
            source.add_changes(other.map_or(&no_mounts, |other| &other.mounts), &mut changes);
        }
        // A store that is in both lists counts as deleted.
        changes.retain(|(store, _)| !self.deleted_mounts.contains_key(store));
        for (store, mount) in changes {
            match mount {
                Some(mount) => directory.insert(mount),
                None => directory.remove(&store),
            }
        }
        for (store, mount) in &self.deleted_mounts {
            if earlier.deleted_mounts.get(store) != Some(mount) {
                directory.insert(describe_deleted(store.clone(), mount.clone()));
            }
        }
        let yaml_mount = KnownMount {
            path: format!("{YAML_STORE}://"),
            ..KnownMount::of_store(StorePath {
                namespace: NamespacePath::root(),
                store: StoreName::new(YAML_STORE).expect("`yaml` is a valid store name"),
            })
        };
        for mount in [KnownMount::of_store(StorePath::setec()), yaml_mount] {
            if directory.get(&mount.store).is_none() {
                directory.insert(mount);
            }
        }
        directory
    }
}

impl PartialEq for NamespaceSource {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.mounts, &other.mounts) && self.has_same_settings(other)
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

    fn has_same_settings(&self, other: &Self) -> bool {
        self.namespace == other.namespace && self.identities_with_keys == other.identities_with_keys
    }

    /// Adds the stores whose mount was removed or differs since `earlier`, each with its present mount.
    fn add_changes(&self, earlier: &Arc<MountMap>, changes: &mut Vec<(StorePath, Option<KnownMount>)>) {
        if Arc::ptr_eq(earlier, &self.mounts) {
            return;
        }
        let mut earlier_mounts = earlier.iter().peekable();
        for (accessor, mount) in self.mounts.iter() {
            while let Some((_, removed_mount)) = earlier_mounts.next_if(|(other, _)| *other < accessor) {
                changes.push((removed_mount.store(), None));
            }
            let earlier_mount = earlier_mounts.next_if(|(other, _)| *other == accessor);
            if !earlier_mount.is_some_and(|(_, other)| Arc::ptr_eq(other, mount)) {
                changes.push((mount.store(), Some(self.describe(mount))));
            }
        }
        changes.extend(earlier_mounts.map(|(_, removed_mount)| (removed_mount.store(), None)));
    }

    fn describe(&self, located_mount: &Arc<LocatedMount>) -> KnownMount {
        let mount = &located_mount.mount;
        let last_move = mount.moved.clone();
        KnownMount {
            store: located_mount.store(),
            namespace: self.namespace.path.as_str().to_owned(),
            path: located_mount.path.clone(),
            former_path: last_move.as_ref().map(|last_move| last_move.from.clone()),
            has_all_paths: last_move.as_ref().is_none_or(|last_move| last_move.has_all_paths),
            earlier_paths: last_move
                .map(|last_move| last_move.earlier_paths)
                .unwrap_or_default(),
            accessor: mount.accessor.clone(),
            has_secrets: mount.engine.is_readable(),
            has_keys: mount.engine.has_keys() || self.identities_with_keys.contains(&mount.accessor),
            longest_read_window_s: mount.config.longest_read_window,
            is_deleted: false,
            live: Some(located_mount.clone()),
        }
    }
}

fn describe_deleted(store: StorePath, mount: DeletedMount) -> KnownMount {
    KnownMount {
        namespace: namespace_path(&store.namespace).to_owned(),
        store,
        path: mount.path,
        has_all_paths: mount.has_all_paths || mount.former_path.is_none(),
        former_path: mount.former_path,
        earlier_paths: mount.earlier_paths,
        accessor: mount.accessor,
        has_secrets: mount.has_secrets,
        has_keys: mount.has_keys,
        longest_read_window_s: mount.longest_read_window_s.unwrap_or(0),
        is_deleted: true,
        live: None,
    }
}

/// The directory of a root namespace that has only the default mount.
#[cfg(test)]
pub(crate) fn default_directory() -> MountDirectory {
    tests::default_source().build()
}

#[cfg(test)]
mod tests {
    use super::*;
    use conclave_service::mounts::Mount;

    pub(super) fn default_source() -> DirectorySource {
        let mut source = DirectorySource::default();
        source.namespaces.push(NamespaceSource {
            namespace: Namespace::root(),
            mounts: Arc::default(),
            identities_with_keys: Vec::new(),
        });
        put(&mut source, "secret/", &Mount::default_mount().accessor);
        source
    }

    fn put(source: &mut DirectorySource, path: &str, accessor: &str) {
        let mut mount = Mount::default_mount();
        accessor.clone_into(&mut mount.accessor);
        let located_mount = LocatedMount {
            namespace: Namespace::root(),
            path: path.to_owned(),
            mount: Arc::new(mount),
        };
        Arc::make_mut(&mut source.namespaces[0].mounts)
            .insert_mut(accessor.to_owned(), Arc::new(located_mount));
    }

    fn remove(source: &mut DirectorySource, accessor: &str) {
        Arc::make_mut(&mut source.namespaces[0].mounts).remove_mut(accessor);
    }

    fn record_deletion(source: &mut DirectorySource, path: &str, accessor: &str) {
        let fields =
            serde_json::json!({"store": accessor, "path": path, "accessor": accessor, "has_secrets": true});
        let mount: DeletedMount = serde_json::from_value(fields).unwrap();
        source.deleted_mounts.insert(mount.store().unwrap(), mount);
    }

    #[test]
    fn a_source_differs_after_any_of_its_parts_changed() {
        let source = default_source();
        let [same, mut with_key, mut other_namespace, mut with_deletion] = [(); 4].map(|()| source.clone());
        with_key.namespaces[0]
            .identities_with_keys
            .push("identity_1".to_owned());
        other_namespace.namespaces[0].namespace.uuid = "other".to_owned();
        record_deletion(&mut with_deletion, "a/", "kv_1");
        assert!(!source.can_update(&with_deletion));
        let sources = [same, with_key, other_namespace, with_deletion, default_source()];
        assert_eq!(
            sources.map(|other| (other == source, other.can_update(&source))),
            [
                (true, true),
                (false, false),
                (false, false),
                (false, true),
                (false, true)
            ]
        );
    }

    #[test]
    fn an_updated_directory_equals_a_new_one() {
        let summary = |directory: &MountDirectory| {
            let describe =
                |mount: &KnownMount| format!("{} {} {}", mount.accessor, mount.path, mount.is_deleted);
            [
                Vec::from_iter(directory.iter().map(describe)),
                directory.current_below("").map(describe).collect(),
                directory.auth_mounts().map(describe).collect(),
                directory
                    .named(["a", "b", "secret", "kv_1"].into_iter())
                    .into_iter()
                    .map(describe)
                    .collect(),
                directory
                    .in_namespaces(&[String::new()].into())
                    .into_iter()
                    .map(describe)
                    .collect(),
            ]
        };
        let steps: [fn(&mut DirectorySource); 8] = [
            |source| put(source, "a/", "kv_1"),
            |source| put(source, "auth/b/", "kv_2"),
            // The two swap their paths.
            |source| {
                [("auth/b/", "kv_1"), ("a/", "kv_2")]
                    .into_iter()
                    .for_each(|(path, id)| put(source, path, id))
            },
            |source| record_deletion(source, "auth/b/", "kv_1"),
            |source| remove(source, "kv_1"),
            |source| remove(source, "kv_2"),
            |source| remove(source, &Mount::default_mount().accessor),
            |source| put(source, "b/", &Mount::default_mount().accessor),
        ];
        let mut source = default_source();
        let mut directory = source.build();
        for (number, step) in steps.into_iter().enumerate() {
            let (earlier, earlier_summary) = (source.clone(), summary(&directory));
            step(&mut source);
            assert!(source.can_update(&earlier));
            let updated = source.update(&earlier, directory.clone());
            assert_eq!(summary(&updated), summary(&source.build()), "step {number}");
            assert_eq!(summary(&directory), earlier_summary);
            directory = updated;
        }
        assert_eq!(summary(&directory)[2], ["kv_1 auth/b/ true"]);
    }
}

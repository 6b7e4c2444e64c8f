//! Decides which names and metadata a token sees: those that KV requests would show it.
//!
//! A token finds a name by listing each directory on the way to it. It can pass through a directory that it may not list only
//! to a subdirectory that its own policies name, as `secret/metadata/web/*` names `web/`.

use super::{is_addressable, kv_mount_of};
use crate::paths::is_clean_segment;
use conclave_service::mounts::{Engine, LocatedMount, MountMap};
use conclave_types::{
    grants::{ListRules, ListWalk},
    name::{FullName, NamespacePath, StorePath},
};
use conclave_vault_policy::{Acl, NamedDirectories, Operation, Parameters, Request};
use std::{collections::BTreeMap, sync::Arc};

/// A token's view of some KV mounts.
pub(super) struct VisibleNames {
    acl: Arc<Acl>,
    named_directories: NamedDirectories,
    mounts: ViewedMounts,
}

/// The KV mounts of a [`VisibleNames`].
pub(super) enum ViewedMounts {
    /// Mounts in which the token has a capability.
    Usable(BTreeMap<StorePath, Arc<LocatedMount>>),
    /// All mounts of some namespaces, by their storage paths. The token's capability is checked at each use.
    Unchecked(BTreeMap<NamespacePath, Arc<MountMap>>),
}

/// What a list of a directory does with one of its keys.
#[derive(Clone, Copy, PartialEq, Eq)]
enum KeyVisibility {
    Shown,
    Filtered,
    ListDenied,
}

impl VisibleNames {
    pub(super) fn new(acl: Arc<Acl>, mounts: ViewedMounts) -> Self {
        Self {
            named_directories: NamedDirectories::of(&acl),
            acl,
            mounts,
        }
    }

    /// The mount of a store, if the token has a capability in it.
    fn mount(&self, store: &StorePath) -> Option<&Arc<LocatedMount>> {
        match &self.mounts {
            ViewedMounts::Usable(mounts) => mounts.get(store),
            ViewedMounts::Unchecked(namespaces) => {
                let mount = kv_mount_of(namespaces.get(&store.namespace)?, store)?;
                let is_usable = self.acl.has_capability_below(&mount.namespace.path, &mount.path);
                is_usable.then_some(mount)
            }
        }
    }

    /// Whether a list of the secret's own directory shows it, and the token may read its metadata.
    pub(super) fn shows_metadata(&self, secret: &FullName) -> bool {
        let Some(located_mount) = self.mount(&secret.store_path()) else {
            return false;
        };
        let path = metadata_path(located_mount, secret.name.as_str());
        let (directory, key) = path.split_at(path.rfind('/').map_or(0, |slash| slash + 1));
        is_addressable(secret.name.as_str())
            && self
                .acl
                .decide(&request(located_mount, &path, Operation::Read))
                .is_some()
            && self.key_visibility(located_mount, directory, key) == KeyVisibility::Shown
    }

    fn key_visibility(&self, located_mount: &LocatedMount, directory: &str, key: &str) -> KeyVisibility {
        let list = request(located_mount, directory, Operation::List);
        match self.acl.decide(&list).map(|decision| decision.keys) {
            None => KeyVisibility::ListDenied,
            Some(Some(filter)) if !self.acl.passes_keys_filter(filter, &list, key) => KeyVisibility::Filtered,
            Some(_) => KeyVisibility::Shown,
        }
    }
}

impl ListRules for VisibleNames {
    fn allows_list(&self, store: &StorePath, directory: &str) -> bool {
        self.mount(store).is_some_and(|located_mount| {
            let path = metadata_path(located_mount, directory);
            has_path(directory)
                && self
                    .acl
                    .decide(&request(located_mount, &path, Operation::List))
                    .is_some()
        })
    }

    fn walk(&self, secret: &FullName, start_bytes: usize) -> ListWalk {
        let (mut walk, name) = (ListWalk::default(), secret.name.as_str());
        let (start, rest) = name.split_at(start_bytes);
        let Some(located_mount) = self.mount(&secret.store_path()).filter(|_| has_path(start)) else {
            return walk;
        };
        let path = metadata_path(located_mount, name);
        let name_offset = path.len() - name.len();
        let (mut directory_end, mut is_directory_visible) = (name_offset + start_bytes, false);
        for key in rest.split_inclusive('/') {
            let visibility = self.key_visibility(located_mount, &path[..directory_end], key);
            if visibility == KeyVisibility::ListDenied && is_directory_visible {
                walk.denied_directory_bytes.push(directory_end - name_offset);
            }
            directory_end += key.len();
            let is_visible = visibility == KeyVisibility::Shown;
            let is_known = is_visible
                || self
                    .named_directories
                    .contains(&located_mount.namespace.path, &path[..directory_end]);
            if !is_known || !is_clean_segment(key.strip_suffix('/').unwrap_or(key)) {
                break;
            }
            walk.shows_anything |= is_visible;
            walk.shows_secret = is_visible && !key.ends_with('/');
            is_directory_visible = is_visible;
        }
        walk
    }
}

/// Whether a Vault path can address a directory, which is empty or ends in a slash.
fn has_path(directory: &str) -> bool {
    directory.strip_suffix('/').is_none_or(is_addressable)
}

/// The path at which KV lists a directory or describes a secret.
pub(crate) fn metadata_path(located_mount: &LocatedMount, name: &str) -> String {
    let route = match located_mount.mount.engine {
        Engine::KvV2 => "metadata/",
        _ => "",
    };
    format!("{}{route}{name}", located_mount.path)
}

fn request<'a>(located_mount: &'a LocatedMount, path: &'a str, operation: Operation) -> Request<'a> {
    Request {
        namespace: &located_mount.namespace.path,
        path,
        operation,
        parameters: Parameters::None,
        wrap_for: None,
    }
}

//! The commands that bring a mount or a namespace back to its path. None depends on the namespace of the user's context.

use conclave_proto::{
    store::Location,
    views::{MountDescription, MountList},
};
use conclave_tasks::{Api, TaskError, permissions::unless_denied};
use conclave_types::shell::{namespace_option, shell_word};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};

/// The most descendants of a new namespace whose deletion is printed.
const DESCENDANTS_MAX: usize = 20;

/// The mounts at and below a namespace that the caller sees. Every namespace has built-in ones.
pub(super) struct VisibleMounts(Vec<MountDescription>);

impl VisibleMounts {
    pub(super) async fn read(api: &Api, namespace: Option<&str>) -> Result<Self, TaskError> {
        let body = json!({ "namespace": namespace.filter(|path| !path.is_empty()) });
        let list: Option<MountList> = unless_denied(api.native_post("mounts/list", &body).await)?;
        Ok(Self(list.map(|list| list.mounts).unwrap_or_default()))
    }

    pub(super) fn contains(&self, namespace: &str, accessor: &str) -> bool {
        self.0
            .iter()
            .any(|mount| mount.accessor == accessor && mount.namespace == namespace)
    }

    /// The commands that move a mount back to `location`, where the mount with the accessor `present` is now.
    pub(super) fn move_back(
        &self,
        location: &Location,
        present: Option<&str>,
        accessor: &str,
    ) -> Vec<String> {
        let (namespace, path) = split(location);
        let mut commands = self.free(location, present);
        commands.push(move_command(namespace, accessor, path));
        commands
    }

    /// Like [`Self::move_back`], for a deleted mount.
    pub(super) fn restore(&self, location: &Location, present: Option<&str>, accessor: &str) -> Vec<String> {
        let mut commands = self.free(location, present);
        // Unlike `mount move`, it has no --namespace, and takes a path from the root namespace.
        commands.push(format!(
            "conclave mount restore {accessor} --to {}",
            shell_word(&location.to_string())
        ));
        commands
    }

    /// The commands that free a path of the namespace that has its first segment, or of the mounts at, above and below it.
    /// `present` is the accessor of the mount at the path, which the caller may not see.
    pub(super) fn free(&self, location: &Location, present: Option<&str>) -> Vec<String> {
        let (namespace, path) = split(location);
        let child = child_path(namespace, path.split('/').next().unwrap_or(path));
        if self.0.iter().any(|mount| is_within(&mount.namespace, &child)) {
            return self.delete_namespace(&child);
        }
        // By accessor, the shorter of the two paths. With a suffix, it overlaps neither.
        let mut stems = BTreeMap::from_iter(present.map(|accessor| (accessor, path)));
        for mount in self.0.iter().filter(|mount| mount.namespace == namespace) {
            let mount_path = mount.path.trim_end_matches('/');
            if is_within(mount_path, path) {
                stems.insert(mount.accessor.as_str(), path);
            } else if is_within(path, mount_path) {
                stems.insert(mount.accessor.as_str(), mount_path);
            }
        }
        let move_away = |(accessor, stem): (&str, &str)| {
            // The accessor's digits make the new path unique.
            let digits = accessor.rsplit_once('_').map_or(accessor, |(_, digits)| digits);
            move_command(namespace, accessor, &format!("{stem}-{digits}"))
        };
        stems.into_iter().map(move_away).collect()
    }

    /// The commands that delete a namespace, which cannot move. Children precede their parents.
    pub(super) fn delete_namespace(&self, path: &str) -> Vec<String> {
        let namespaces = self.0.iter().map(|mount| mount.namespace.as_str());
        let descendants =
            BTreeSet::from_iter(namespaces.filter(|other| *other != path && is_within(other, path)));
        let paths = descendants.into_iter().rev().take(DESCENDANTS_MAX).chain([path]);
        paths
            .map(|path| format!("conclave namespace delete {} --namespace root", shell_word(path)))
            .collect()
    }
}

pub(super) fn child_path(parent: &str, name: &str) -> String {
    format!("{parent}/{name}").trim_start_matches('/').to_owned()
}

fn move_command(namespace: &str, accessor: &str, path: &str) -> String {
    // After an accessor, `mount move` removes the namespace from the start of the new path.
    let path = match is_within(path, namespace) && path != namespace {
        true => child_path(namespace, path),
        false => path.to_owned(),
    };
    let option = namespace_option(namespace);
    format!("conclave mount move {accessor} {}{option}", shell_word(&path))
}

/// The namespace, and the path in it.
fn split(location: &Location) -> (&str, &str) {
    (
        location.namespace.as_deref().unwrap_or_default(),
        location.mount.as_deref().unwrap_or("secret"),
    )
}

/// Whether `path` is `ancestor` or below it. Neither has a trailing slash.
fn is_within(path: &str, ancestor: &str) -> bool {
    path.strip_prefix(ancestor)
        .is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

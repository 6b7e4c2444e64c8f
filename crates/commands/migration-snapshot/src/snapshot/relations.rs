//! How a namespace's entities, groups and auth mounts refer to each other.

use super::{Alias, Group, Mount, Namespace, Object};
use std::collections::BTreeSet;

/// A group and all groups whose members are also its members.
pub fn with_member_groups<'n>(namespace: &'n Namespace, id: &str) -> Vec<&'n Group> {
    let (mut groups, mut visited) = (Vec::new(), BTreeSet::new());
    let mut pending = Vec::from_iter(namespace.groups.get(id));
    while let Some(group) = pending.pop() {
        if visited.insert(&group.id) {
            pending.extend(
                group
                    .member_group_ids
                    .iter()
                    .filter_map(|id| namespace.groups.get(id)),
            );
            groups.push(group);
        }
    }
    groups
}

/// The path of an alias's auth mount, and the mount.
pub fn mount_of<'n>(namespace: &'n Namespace, alias: &Alias) -> Option<(&'n String, &'n Mount)> {
    let mut mounts = namespace.auth_mounts.iter();
    mounts.find(|(_, mount)| mount.accessor == alias.mount_accessor)
}

/// Whether a login created this entity, and no one has given it anything since.
pub fn is_blank_entity(namespace: &Namespace, object: &Object) -> bool {
    let Object::Entity(id) = object else { return false };
    let Some(entity) = namespace.entities.get(id) else {
        return false;
    };
    let is_member = |group: &Group| !group.is_external() && group.member_entity_ids.contains(id);
    entity.name.starts_with("entity_")
        && !entity.disabled
        && entity.policies.is_empty()
        && entity.metadata.is_empty()
        && entity.aliases.len() == 1
        && !namespace.groups.values().any(is_member)
}

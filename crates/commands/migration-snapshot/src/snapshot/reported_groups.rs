//! The groups that logins reported. Vault shows them only as the members of its external groups.

use super::{Alias, Entity, Namespace};
use std::collections::{BTreeSet, HashMap};

/// For an entity's ID and a mount accessor, the names of the external groups that its last login there reported.
pub struct ReportedGroups(HashMap<(String, String), BTreeSet<String>>);

impl ReportedGroups {
    pub fn new(namespace: &Namespace) -> Self {
        let mut group_names: HashMap<_, BTreeSet<String>> = HashMap::new();
        for group in namespace.groups.values().filter(|group| group.is_external()) {
            let Some(alias) = &group.alias else { continue };
            for id in &group.member_entity_ids {
                group_names
                    .entry((id.clone(), alias.mount_accessor.clone()))
                    .or_default()
                    .insert(alias.name.clone());
            }
        }
        Self(group_names)
    }

    pub fn of(&self, entity: &Entity, alias: &Alias) -> BTreeSet<String> {
        let key = (entity.id.clone(), alias.mount_accessor.clone());
        self.0.get(&key).cloned().unwrap_or_default()
    }
}

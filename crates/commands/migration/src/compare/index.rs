//! One server's namespace, prepared for evaluation: parsed policies, and aliases and groups by their keys.
//!
//! Each server has its own mount accessors. Here they are replaced by a name that depends only on the mount's path, so
//! equal meaning gives equal text, and an accessor that was not rewritten does not.

use crate::{
    accessors::AccessorMap,
    snapshot::{Entity, Gap, Group, Namespace},
};
use conclave_types::name::NamespacePath;
use conclave_vault_policy::{self as policy, Policy, TemplateOptions};
use std::collections::{BTreeMap, BTreeSet};

/// A namespace of the source or the destination.
pub(super) struct ServerIndex<'a> {
    pub(super) namespace: &'a Namespace,
    /// By lowercase name.
    pub(super) policies: BTreeMap<String, IndexedPolicy>,
    /// The policies that the token may not read, in lowercase.
    hidden_policies: BTreeSet<String>,
    /// By the server's own accessors.
    neutral_accessors: BTreeMap<&'a str, String>,
    /// By neutral accessor and lowercase alias name.
    entities_by_alias: BTreeMap<String, BTreeMap<String, &'a Entity>>,
    /// External groups, likewise.
    groups_by_alias: BTreeMap<String, BTreeMap<String, &'a Group>>,
    /// By the ID of a member entity or group.
    groups_by_member: BTreeMap<&'a str, Vec<&'a Group>>,
}

pub(super) struct IndexedPolicy {
    text: String,
    pub(super) options: TemplateOptions,
    pub(super) parse_result: Result<Policy, String>,
}

/// What decides a token's requests.
#[derive(Default)]
pub(super) struct TokenAccess {
    /// Its own policies and those of its entity and groups, in lowercase.
    pub(super) policies: BTreeSet<String>,
    pub(super) identity: policy::Identity,
    pub(super) is_disabled: bool,
}

/// The accessor that stands for the auth mount at this path on both servers.
pub(super) fn neutral_accessor(mount: &str) -> String {
    format!("auth_mount_{}", hex::encode(mount))
}

impl<'a> ServerIndex<'a> {
    pub(super) fn new(namespace: &'a Namespace) -> Self {
        let hidden_policies = namespace.gaps.iter().filter_map(|gap| match gap {
            Gap::Policy(name) => Some(name.to_lowercase()),
            _ => None,
        });
        let mut index = Self {
            namespace,
            policies: BTreeMap::new(),
            hidden_policies: hidden_policies.collect(),
            neutral_accessors: BTreeMap::new(),
            entities_by_alias: BTreeMap::new(),
            groups_by_alias: BTreeMap::new(),
            groups_by_member: BTreeMap::new(),
        };
        let mut accessors = AccessorMap::default();
        for (path, mount) in &namespace.auth_mounts {
            let neutral = neutral_accessor(path);
            accessors.insert(&mount.accessor, &neutral);
            index.neutral_accessors.insert(&mount.accessor, neutral);
        }
        for (name, text) in &namespace.policies {
            let text = accessors.rewrite(text.trim());
            let parse_result = Policy::parse(&text).map_err(|error| error.to_string());
            let options = namespace.template_options.get(name).copied();
            let options = options.filter(|_| parse_result.as_ref().is_ok_and(Policy::is_templated));
            let options = options.unwrap_or_default();
            let policy = IndexedPolicy {
                text,
                options,
                parse_result,
            };
            index.policies.insert(name.to_lowercase(), policy);
        }
        for entity in namespace.entities.values() {
            for alias in &entity.aliases {
                let accessor = index.neutral(&alias.mount_accessor);
                let by_name = index.entities_by_alias.entry(accessor).or_default();
                by_name.insert(alias.name.to_lowercase(), entity);
            }
        }
        for group in namespace.groups.values() {
            for member in group.member_entity_ids.iter().chain(&group.member_group_ids) {
                index.groups_by_member.entry(member).or_default().push(group);
            }
            if let Some(alias) = &group.alias {
                let accessor = index.neutral(&alias.mount_accessor);
                let by_name = index.groups_by_alias.entry(accessor).or_default();
                by_name.insert(alias.name.to_lowercase(), group);
            }
        }
        index
    }

    /// The entity that a login with this alias name belongs to.
    pub(super) fn entity_by_alias(&self, accessor: &str, name: &str) -> Option<&'a Entity> {
        let by_name = self.entities_by_alias.get(accessor)?;
        by_name.get(&name.to_lowercase()).copied()
    }

    /// The external group that a login joins by reporting this lowercase name.
    pub(super) fn group_by_alias(&self, accessor: &str, name: &str) -> Option<&'a Group> {
        self.groups_by_alias.get(accessor)?.get(name).copied()
    }

    /// The lowercase names of a mount's entity aliases.
    pub(super) fn entity_aliases(&self, accessor: &str) -> Vec<&String> {
        let by_name = self.entities_by_alias.get(accessor);
        by_name.into_iter().flat_map(BTreeMap::keys).collect()
    }

    /// The lowercase names of a mount's group aliases.
    pub(super) fn group_aliases(&self, accessor: &str) -> Vec<&String> {
        let by_name = self.groups_by_alias.get(accessor);
        by_name.into_iter().flat_map(BTreeMap::keys).collect()
    }

    /// The accessor that stands for one of this server's. That of a deleted mount stands for itself.
    pub(super) fn neutral(&self, accessor: &str) -> String {
        let neutral = self.neutral_accessors.get(accessor);
        neutral.map_or(accessor, String::as_str).to_owned()
    }

    /// Why a policy cannot be evaluated, if it cannot. One that does not exist grants nothing.
    pub(super) fn policy_problem(&self, name: &str) -> Option<String> {
        if self.hidden_policies.contains(name) {
            return Some(format!("the token may not read policy {name}"));
        }
        let error = self.policies.get(name)?.parse_result.as_ref().err()?;
        Some(format!("policy {name} cannot be evaluated: {error}"))
    }

    /// Whether a policy is known to have the same meaning on another server, or to be missing on both.
    pub(super) fn has_same_policy(&self, other: &Self, name: &str) -> bool {
        let is_same = match (self.policies.get(name), other.policies.get(name)) {
            (Some(policy), Some(other)) => {
                policy.parse_result.is_ok() && policy.text == other.text && policy.options == other.options
            }
            (policy, other) => policy.is_none() && other.is_none(),
        };
        is_same && !self.hidden_policies.contains(name) && !other.hidden_policies.contains(name)
    }

    /// The access of a token with these policies and this entity, whose login reported these external groups.
    pub(super) fn access(
        &self,
        mut policies: BTreeSet<String>,
        entity: Option<&'a Entity>,
        mut open_groups: Vec<&'a Group>,
    ) -> TokenAccess {
        let parents = |id: &str| self.groups_by_member.get(id).cloned().unwrap_or_default();
        if let Some(entity) = entity {
            policies.extend(entity.policies.iter().map(|name| name.to_lowercase()));
            open_groups.extend(parents(&entity.id));
        }
        let mut groups = BTreeMap::new();
        while let Some(group) = open_groups.pop() {
            if groups.insert(&group.id, group).is_none() {
                policies.extend(group.policies.iter().map(|name| name.to_lowercase()));
                open_groups.extend(parents(&group.id));
            }
        }
        // Paths are compared relative to the namespace, so everything is evaluated as if it were the root.
        let groups = groups.into_values().map(|group| policy::Group {
            namespace: NamespacePath::root(),
            id: group.id.clone(),
            name: group.name.clone(),
            metadata: group.metadata.clone(),
        });
        TokenAccess {
            policies,
            identity: policy::Identity {
                entity: entity.map(|entity| self.template_values(entity)),
                groups: groups.collect(),
            },
            is_disabled: entity.is_some_and(|entity| entity.disabled),
        }
    }

    fn template_values(&self, entity: &Entity) -> policy::Entity {
        let aliases = entity.aliases.iter().map(|alias| policy::Alias {
            mount_accessor: self.neutral(&alias.mount_accessor),
            id: alias.id.clone(),
            name: alias.name.clone(),
            metadata: alias.metadata.clone(),
            custom_metadata: alias.custom_metadata.clone(),
        });
        policy::Entity {
            id: entity.id.clone(),
            name: entity.name.clone(),
            metadata: entity.metadata.clone(),
            aliases: aliases.collect(),
        }
    }
}

//! The response bodies for entities, groups and aliases.

use super::{
    super::{call::Call, errors::VaultError, times},
    entities,
    entity::{Alias, Entity},
    group::{Group, GroupAlias, Groups},
    groups,
};
use conclave_service::mounts::{MountMap, Namespace};
use conclave_types::calendar;
use conclave_vault_permissions::identity::membership::DirectMembership;
use serde_json::{Map, Value, json};
use std::{collections::BTreeMap, sync::Arc};

/// The type and path of each mount of a namespace, by accessor.
pub(super) struct MountPaths(Arc<MountMap>);

impl MountPaths {
    /// Reads the mounts from this node's applied state.
    pub(super) async fn find(call: &Call) -> Result<Self, VaultError> {
        let mounts = call
            .app
            .mounts
            .by_accessor(&call.address.namespace, call.deadline())
            .await?;
        Ok(Self(mounts))
    }

    /// Adds the mount's type and path to an alias, if the mount still exists.
    fn add_mount_info(&self, accessor: &str, mut alias: Value) -> Value {
        if let Some(located_mount) = self.0.get(accessor) {
            alias["mount_type"] = located_mount.mount.engine.name().into();
            alias["mount_path"] = located_mount.path.as_str().into();
        }
        alias
    }

    /// Renders an entity alias.
    pub(super) fn alias(&self, entity: &Entity, alias: &Alias) -> Value {
        let view = json!({
            "id": alias.id,
            "canonical_id": entity.id,
            "mount_accessor": alias.mount_accessor,
            "name": alias.name,
            "metadata": pairs(&alias.metadata),
            "custom_metadata": pairs(&alias.custom_metadata),
            "merged_from_canonical_ids": list(&alias.merged_from),
            "creation_time": times::format_time(alias.made_ms),
            "last_update_time": times::format_time(alias.changed_ms),
            "local": false,
        });
        let additions = [
            ("provider_id", json!(alias.known_provider_id())),
            ("verified_email", json!(alias.verified_email)),
            ("earlier_names", json!(alias.earlier_names)),
        ];
        self.add_mount_info(&alias.mount_accessor, with_additions(view, additions))
    }

    /// Renders the short form of an alias, for lists.
    pub(super) fn alias_in_list(&self, id: &str, accessor: &str, name: &str) -> Value {
        let view = json!({ "id": id, "name": name, "mount_accessor": accessor });
        self.add_mount_info(accessor, view)
    }

    pub(super) fn group_alias(&self, group: &Group, alias: &GroupAlias) -> Value {
        let view = json!({
            "id": alias.id,
            "canonical_id": group.id,
            "mount_accessor": alias.mount_accessor,
            "name": alias.name,
            "metadata": null,
            "custom_metadata": null,
            "merged_from_canonical_ids": null,
            "creation_time": times::format_time(alias.made_ms),
            "last_update_time": times::format_time(alias.changed_ms),
            "local": false,
        });
        self.add_mount_info(&alias.mount_accessor, view)
    }

    /// Renders an entity with its groups.
    pub(super) fn entity(
        &self,
        namespace: &Namespace,
        entity: &Entity,
        groups: &Groups,
        now_ms: u64,
    ) -> Value {
        let ids =
            |groups: &[&Arc<Group>]| -> Vec<String> { groups.iter().map(|group| group.id.clone()).collect() };
        let memberships = groups.memberships(entity, now_ms);
        let (direct, inherited_ids) = (ids(&memberships.direct), ids(&memberships.inherited));
        let group_ids = [&direct[..], &inherited_ids].concat();
        let aliases = entity.aliases.iter().map(|alias| self.alias(entity, alias));
        let view = json!({
            "id": entity.id,
            "name": entity.name,
            "merged_entity_ids": list(&entity.merged),
            "namespace_id": namespace_id(namespace),
            "creation_time": times::format_time(entity.made_ms),
            "last_update_time": times::format_time(entity.changed_ms),
            "aliases": aliases.collect::<Vec<_>>(),
            "group_ids": group_ids,
            "direct_group_ids": direct,
            "inherited_group_ids": inherited_ids,
        });
        let dated_memberships: Vec<Value> = groups
            .direct_memberships(entity)
            .values()
            .filter(|membership| membership.alias.is_some() || membership.ends_ms.is_some())
            .map(|membership| self.membership(membership, now_ms))
            .collect();
        let verified_name = Some(entity.verified_name()).filter(|name| *name != entity.name);
        let additions = [
            ("verified_name", json!(verified_name)),
            ("verified_email", json!(entity.verified_email())),
            ("earlier_names", json!(entity.earlier_names)),
            ("stale_group_ids", json!(ids(&memberships.stale))),
            ("memberships", json!(dated_memberships)),
        ];
        with_settings(with_additions(view, additions), entities::SETTINGS.render(entity))
    }

    fn membership(&self, membership: &DirectMembership<'_>, now_ms: u64) -> Value {
        let state = match (membership.is_active(now_ms), membership.alias) {
            (true, _) => "active",
            (false, Some(_)) => "stale",
            (false, None) => "ended",
        };
        let accessor = membership.alias.map(|alias| alias.mount_accessor.as_str());
        let confirmed_ms = membership
            .alias
            .and_then(|alias| Some(calendar::to_date_ms(alias.confirmation?.time_ms)));
        let additions = [
            ("mount_accessor", json!(accessor)),
            ("confirmed_ms", json!(confirmed_ms)),
            (
                "ends_ms",
                json!(
                    membership
                        .ends_ms
                        .filter(|ends_ms| *ends_ms > 0)
                        .map(calendar::to_date_ms)
                ),
            ),
        ];
        let view = json!({ "group_id": membership.group.id, "state": state });
        self.add_mount_info(accessor.unwrap_or_default(), with_additions(view, additions))
    }

    /// Renders a group with its parents. `members` are the entities that logins reported as members.
    pub(super) fn group(
        &self,
        namespace: &Namespace,
        group: &Group,
        groups: &Groups,
        members: &[String],
    ) -> Value {
        let alias = group.alias.as_ref().map(|alias| self.group_alias(group, alias));
        let parent_ids = groups.parents_of(&group.id).map(|group| group.id.as_str());
        let member_ids: Vec<_> = group.entities.iter().chain(members).collect();
        let view = json!({
            "id": group.id,
            "name": group.name,
            "type": kind(group),
            "member_entity_ids": (!member_ids.is_empty()).then_some(member_ids),
            "member_group_ids": (!group.groups.is_empty()).then_some(&group.groups),
            "parent_group_ids": parent_ids.collect::<Vec<_>>(),
            "alias": alias.unwrap_or_else(|| Map::new().into()),
            "namespace_id": namespace_id(namespace),
            "modify_index": group.changes,
            "creation_time": times::format_time(group.made_ms),
            "last_update_time": times::format_time(group.changed_ms),
        });
        let view = with_additions(view, [(groups::MEMBER_ENDS, json!(group.member_end_dates_ms()))]);
        with_settings(view, groups::SETTINGS.render(group))
    }
}

/// Adds fields that Vault does not have, unless they are empty.
fn with_additions(mut view: Value, additions: impl IntoIterator<Item = (&'static str, Value)>) -> Value {
    for (name, value) in additions {
        if ![Value::Null, json!([]), json!({})].contains(&value) {
            view[name] = value;
        }
    }
    view
}

fn with_settings(mut view: Value, settings: BTreeMap<&'static str, Value>) -> Value {
    for (name, value) in settings {
        view[name] = value;
    }
    view
}

/// The group's `type`.
pub(super) fn kind(group: &Group) -> &'static str {
    if group.is_external { "external" } else { "internal" }
}

/// The value of `namespace_id`.
pub(super) fn namespace_id(namespace: &Namespace) -> &str {
    if namespace.is_root() {
        "root"
    } else {
        &namespace.uuid
    }
}

/// Renders an empty map as `null`.
fn pairs(pairs: &BTreeMap<String, String>) -> Value {
    if pairs.is_empty() {
        Value::Null
    } else {
        json!(pairs)
    }
}

fn list(texts: &[String]) -> Value {
    if texts.is_empty() {
        Value::Null
    } else {
        json!(texts)
    }
}

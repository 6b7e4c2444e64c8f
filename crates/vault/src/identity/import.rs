//! `sys/import/entity` and `sys/import/group`: write an entity or a group with the IDs that it has on another server.
//! Policy templates put those IDs into the paths of secrets, so new ones would break the policies.

use super::{
    entity::{self, Alias, Entity, EntityKey, find_in_draft},
    group::{self, Group, GroupAlias, Groups},
    groups::MEMBERS_MAX,
    login::GROUPS_MAX,
    validation::{self, is_valid_name},
};
use crate::{
    body::Body,
    call::Call,
    envelope,
    errors::VaultError,
    fields::{Field, Fields, Kind, field},
    policies::expiry_clock_ms,
    routes::RouteSpec,
};
use conclave_api::ApiResponse;
use conclave_catalog::registry::Draft;
use conclave_cluster::model::Action;
use conclave_service::operations::OperationError;
use conclave_types::name::NamespacePath;
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};

/// The route that imports an entity.
pub fn entity_route() -> RouteSpec {
    RouteSpec::new("Creates or replaces an entity and its aliases, with the given IDs.")
        .write(Action::Put, write_entity)
        .fields(&ENTITY_FIELDS)
}

/// The route that imports a group.
pub fn group_route() -> RouteSpec {
    RouteSpec::new(
        "Creates or replaces a group and its alias, with the given IDs. Its members need not exist yet.",
    )
    .write(Action::Put, write_group)
    .fields(&GROUP_FIELDS)
}

const TAKE_OVER: Field = field(
    "take_over",
    Kind::Flag,
    "Whether another entity or group that has the name or an alias loses it. Otherwise the write is rejected.",
);
const ENTITY_FIELDS: [Field; 2] = [
    field(
        "entity",
        Kind::Any,
        "An object with `id`, `name`, `disabled`, `policies`, `metadata` and `aliases`.",
    ),
    TAKE_OVER,
];
const GROUP_FIELDS: [Field; 2] = [
    field(
        "group",
        Kind::Any,
        "An object with `id`, `name`, `type`, `policies`, `metadata`, `member_entity_ids`, `member_group_ids` and `alias`.",
    ),
    TAKE_OVER,
];
const ID_BYTES_MAX: usize = 64;
const ALIASES_MAX: usize = 64;
const METADATA_BYTES_MAX: usize = 64 * 1024;

type Pairs = BTreeMap<String, String>;

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct ImportedEntity {
    id: String,
    name: String,
    disabled: bool,
    policies: Vec<String>,
    metadata: Pairs,
    aliases: Vec<ImportedAlias>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct ImportedAlias {
    id: String,
    mount_accessor: String,
    name: String,
    custom_metadata: Pairs,
    /// What the last login reported. Without these two, an existing alias keeps its own.
    metadata: Option<Pairs>,
    groups: Option<BTreeSet<String>>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct ImportedGroup {
    id: String,
    name: String,
    #[serde(rename = "type")]
    kind: String,
    policies: Vec<String>,
    metadata: Pairs,
    member_entity_ids: BTreeSet<String>,
    member_group_ids: BTreeSet<String>,
    alias: Option<ImportedAlias>,
}

async fn write_entity(call: Call, body: Body) -> Result<ApiResponse, VaultError> {
    const FIELD: &str = "entity";
    let fields = Fields::read(&body)?;
    let wanted = fields.deserialized::<ImportedEntity>(FIELD, "an object with the fields of an entity")?;
    let wanted = wanted.unwrap_or_default();
    let invalid = |reason| VaultError::field(FIELD, reason);
    check_common(&wanted.id, &wanted.name, &wanted.metadata).map_err(invalid)?;
    let mounts: BTreeSet<&String> = wanted.aliases.iter().map(|alias| &alias.mount_accessor).collect();
    if mounts.len() < wanted.aliases.len() || mounts.len() > ALIASES_MAX {
        return Err(invalid("it may have one alias per mount, and 64 in total"));
    }
    for alias in &wanted.aliases {
        alias.check().map_err(invalid)?;
        call.check_accessor(&alias.mount_accessor).await?;
    }
    let policies = validation::clean_policies(wanted.policies.clone(), FIELD)?;
    let takes_over = fields.flag(TAKE_OVER.name)? == Some(true);
    let (home, now_ms) = (call.namespace_path(), expiry_clock_ms(&call.app));
    let change = |draft: &mut Draft<'_>| {
        if takes_over {
            wanted.take_name_and_aliases(draft, home, now_ms)?;
        }
        let before = find_in_draft(draft, home, EntityKey::Id(&wanted.id))?;
        let present = before.as_deref().cloned().unwrap_or_else(|| Entity::new(now_ms));
        let entity = Entity {
            id: wanted.id.clone(),
            name: wanted.name.clone(),
            metadata: wanted.metadata.clone(),
            policies: policies.clone(),
            is_disabled: wanted.disabled,
            aliases: wanted
                .aliases
                .iter()
                .map(|alias| alias.to_stored(&present, now_ms))
                .collect(),
            changed_ms: now_ms,
            ..present
        };
        entity::replace(draft, home, before.as_deref(), Some(&entity))
    };
    call.change(&format!("vault entity {}", wanted.id), change)
        .await?;
    Ok(envelope::no_content(
        &call.caller,
        &fields.warnings(&ENTITY_FIELDS),
    ))
}

impl ImportedEntity {
    /// Takes them from the entities that have them. Those keep their IDs and policies, so their tokens stay valid.
    fn take_name_and_aliases(
        &self,
        draft: &mut Draft<'_>,
        home: &NamespacePath,
        now_ms: u64,
    ) -> Result<(), OperationError> {
        let mut take = |key: EntityKey<'_>, remove: &dyn Fn(&mut Entity)| {
            let Some(holder) = find_in_draft(draft, home, key)?.filter(|holder| holder.id != self.id) else {
                return Ok(());
            };
            let mut left = Entity::clone(&holder);
            remove(&mut left);
            left.changed_ms = now_ms;
            entity::replace(draft, home, Some(&holder), Some(&left))
        };
        take(EntityKey::Name(&self.name), &|left| {
            left.name = Entity::new(now_ms).name
        })?;
        for ImportedAlias {
            id,
            mount_accessor,
            name,
            ..
        } in &self.aliases
        {
            take(EntityKey::AliasId(id), &|left| {
                left.aliases.retain(|alias| alias.id != *id)
            })?;
            take(EntityKey::Alias { mount_accessor, name }, &|left| {
                left.aliases
                    .retain(|alias| alias.mount_accessor != *mount_accessor);
            })?;
        }
        Ok(())
    }
}

impl ImportedAlias {
    fn check(&self) -> Result<(), &'static str> {
        check_common(&self.id, &self.name, &self.custom_metadata)?;
        self.metadata.iter().try_for_each(check_metadata)?;
        let is_valid = |groups: &BTreeSet<String>| {
            groups.len() <= GROUPS_MAX && groups.iter().all(|name| is_valid_name(name))
        };
        match self.groups.iter().all(is_valid) {
            true => Ok(()),
            false => Err("an alias has more than 1024 groups, or an invalid group name"),
        }
    }

    fn to_stored(&self, entity: &Entity, now_ms: u64) -> Alias {
        let present = entity.aliases.iter().find(|alias| alias.id == self.id).cloned();
        let present = present.unwrap_or_else(|| Alias::new(&self.mount_accessor, &self.name, now_ms));
        Alias {
            id: self.id.clone(),
            mount_accessor: self.mount_accessor.clone(),
            name: self.name.clone(),
            custom_metadata: self.custom_metadata.clone(),
            metadata: self.metadata.clone().unwrap_or(present.metadata),
            groups: self.groups.clone().unwrap_or(present.groups),
            changed_ms: now_ms,
            ..present
        }
    }
}

async fn write_group(call: Call, body: Body) -> Result<ApiResponse, VaultError> {
    const FIELD: &str = "group";
    let fields = Fields::read(&body)?;
    let wanted = fields.deserialized::<ImportedGroup>(FIELD, "an object with the fields of a group")?;
    let wanted = wanted.unwrap_or_default();
    wanted
        .check()
        .map_err(|reason| VaultError::field(FIELD, reason))?;
    if let Some(alias) = &wanted.alias {
        call.check_accessor(&alias.mount_accessor).await?;
    }
    let policies = validation::clean_policies(wanted.policies.clone(), FIELD)?;
    let takes_over = fields.flag(TAKE_OVER.name)? == Some(true);
    let (home, now_ms) = (call.namespace_path(), expiry_clock_ms(&call.app));
    let change = |draft: &mut Draft<'_>| {
        let invalid = |reason: &str| Err(OperationError::Invalid(reason.to_owned()));
        let groups = Groups::load(&*draft.records(home)?)?;
        if groups.would_form_cycle(&wanted.id, &wanted.member_group_ids) {
            return invalid("the group would be its own member");
        }
        let holders = wanted.holders_without_name_and_alias(&groups, now_ms);
        if !holders.is_empty() && !takes_over {
            return invalid("another group has the same name or alias");
        }
        for (id, holder) in &holders {
            group::replace(draft, home, id, Some(holder))?;
        }
        let present = groups.by_id(&wanted.id);
        let present = present.map_or_else(|| Group::new(now_ms), |present| present.touched(now_ms));
        let alias = wanted.alias.as_ref().map(|alias| GroupAlias {
            id: alias.id.clone(),
            mount_accessor: alias.mount_accessor.clone(),
            name: alias.name.clone(),
            made_ms: present.alias.as_ref().map_or(now_ms, |alias| alias.made_ms),
            changed_ms: now_ms,
        });
        let group = Group {
            id: wanted.id.clone(),
            name: wanted.name.clone(),
            is_external: wanted.kind == "external",
            metadata: wanted.metadata.clone(),
            policies: policies.clone(),
            entities: wanted.member_entity_ids.clone(),
            groups: wanted.member_group_ids.clone(),
            alias,
            ..present
        };
        group::replace(draft, home, &group.id, Some(&group))
    };
    call.change("a vault group", change).await?;
    Ok(envelope::no_content(
        &call.caller,
        &fields.warnings(&GROUP_FIELDS),
    ))
}

impl ImportedGroup {
    fn check(&self) -> Result<(), &'static str> {
        check_common(&self.id, &self.name, &self.metadata)?;
        self.alias.iter().try_for_each(ImportedAlias::check)?;
        let lists = [&self.member_entity_ids, &self.member_group_ids];
        if !lists
            .iter()
            .all(|ids| ids.len() <= MEMBERS_MAX && ids.iter().all(|id| is_valid_id(id)))
        {
            return Err("a list of members has more than 16384 IDs, or an invalid one");
        }
        match self.kind.as_str() {
            "internal" if self.alias.is_some() => Err("an internal group cannot have an alias"),
            "external" if lists.iter().any(|ids| !ids.is_empty()) => {
                Err("an external group cannot list members")
            }
            "internal" | "external" => Ok(()),
            _ => Err("its type must be internal or external"),
        }
    }

    /// The other groups that have its name or alias, as they are after losing it.
    fn holders_without_name_and_alias(&self, groups: &Groups, now_ms: u64) -> BTreeMap<String, Group> {
        let mut holders = BTreeMap::new();
        if let Some(holder) = groups.by_name(&self.name) {
            let name = Group::new(now_ms).name;
            holders.insert(
                holder.id.clone(),
                Group {
                    name,
                    ..holder.touched(now_ms)
                },
            );
        }
        let by_alias = self.alias.iter().flat_map(|alias| {
            [
                groups.by_alias(&alias.mount_accessor, &alias.name),
                groups.by_alias_id(&alias.id),
            ]
        });
        for holder in by_alias.flatten() {
            holders
                .entry(holder.id.clone())
                .or_insert_with(|| holder.touched(now_ms))
                .alias = None;
        }
        holders.remove(&self.id);
        holders
    }
}

fn check_common(id: &str, name: &str, metadata: &Pairs) -> Result<(), &'static str> {
    if !is_valid_id(id) {
        return Err(
            "an ID must be 1 to 64 letters, digits, hyphens and dots, and start with a letter or digit",
        );
    }
    if !is_valid_name(name) {
        return Err("a name must be 1 to 1024 bytes, without control characters");
    }
    check_metadata(metadata)
}

fn check_metadata(metadata: &Pairs) -> Result<(), &'static str> {
    let bytes: usize = metadata.iter().map(|(key, value)| key.len() + value.len()).sum();
    match bytes <= METADATA_BYTES_MAX {
        true => Ok(()),
        false => Err("its metadata has more than 65536 bytes"),
    }
}

/// IDs appear in record names and in policy paths, so they have no slash or wildcard. OpenBao's contain a dot outside the
/// root namespace.
fn is_valid_id(id: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.');
    id.len() <= ID_BYTES_MAX
        && id.starts_with(|first: char| first.is_ascii_alphanumeric())
        && id.bytes().all(is_allowed)
}

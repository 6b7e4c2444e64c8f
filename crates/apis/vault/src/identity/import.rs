//! `sys/import/entity` and `sys/import/group`: write an entity or a group with the IDs that it has on another server.
//! Policy templates put those IDs into the paths of secrets, so new ones would break the policies.
//! `sys/import/earlier-names` adds to an entity that the import does not replace.

use super::{
    entity::{self, Alias, Entity, EntityKey, find_in_draft},
    group::{self, Group, GroupAlias, Groups},
    group_age::Confirmation,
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
use conclave_cluster::{apply::CLUSTER_SETTINGS, model::Action};
use conclave_proto::tasks::people::EARLIER_NAMES_MAX;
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

/// The route that adds to an entity's earlier names.
pub fn earlier_names_route() -> RouteSpec {
    RouteSpec::new("Adds to an entity's earlier names, and changes nothing else.")
        .write(Action::Put, write_earlier_names)
        .fields(&NAMES_FIELDS)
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
const EARLIER_NAMES: Field = field(
    "earlier_names",
    Kind::Any,
    "Names and addresses to add to the earlier ones, as lists by the ID of the entity or of an alias, newest first.",
);
const ENTITY_FIELDS: [Field; 3] = [
    field(
        "entity",
        Kind::Any,
        "An object with `id`, `name`, `disabled`, `policies`, `metadata`, `certificate_principals` and `aliases`.",
    ),
    TAKE_OVER,
    EARLIER_NAMES,
];
const ENTITY_ID: Field = field("entity_id", Kind::Text, "The ID of an existing entity.");
const NAMES: Field = field(
    "names",
    Kind::Any,
    "A list of up to 16 names and addresses, newest first.",
);
const NAMES_FIELDS: [Field; 2] = [ENTITY_ID, NAMES];
const GROUP_FIELDS: [Field; 2] = [
    field(
        "group",
        Kind::Any,
        "An object with `id`, `name`, `type`, `policies`, `metadata`, `member_entity_ids`, `member_ends_ms`, `member_group_ids` and `alias`.",
    ),
    TAKE_OVER,
];
const ID_BYTES_MAX: usize = 64;
const ALIASES_MAX: usize = 64;
const METADATA_BYTES_MAX: usize = 64 * 1024;

type Pairs = BTreeMap<String, String>;
type NamesById = BTreeMap<String, Vec<String>>;

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct ImportedEntity {
    id: String,
    name: String,
    disabled: bool,
    policies: Vec<String>,
    metadata: Pairs,
    aliases: Vec<ImportedAlias>,
    certificate_principals: Option<BTreeSet<String>>,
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
    /// Whether `groups` may be stale at the source, so that only a login can confirm them.
    has_unconfirmed_groups: bool,
    provider_id: Option<String>,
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
    member_ends_ms: Option<BTreeMap<String, u64>>,
    member_group_ids: BTreeSet<String>,
    alias: Option<ImportedAlias>,
}

async fn write_entity(call: Call, body: Body) -> Result<ApiResponse, VaultError> {
    const FIELD: &str = "entity";
    let fields = Fields::read(&body)?;
    let imported_entity =
        fields.deserialized::<ImportedEntity>(FIELD, "an object with the fields of an entity")?;
    let imported_entity = imported_entity.unwrap_or_default();
    let invalid = |reason| VaultError::field(FIELD, reason);
    check_common(
        &imported_entity.id,
        &imported_entity.name,
        &imported_entity.metadata,
    )
    .map_err(invalid)?;
    let mounts: BTreeSet<&String> = imported_entity
        .aliases
        .iter()
        .map(|alias| &alias.mount_accessor)
        .collect();
    if mounts.len() < imported_entity.aliases.len() {
        return Err(invalid(
            "it has several aliases at one auth mount; delete all but one at the source",
        ));
    }
    if mounts.len() > ALIASES_MAX {
        return Err(invalid("it has more than 64 aliases"));
    }
    for alias in &imported_entity.aliases {
        alias.check().map_err(invalid)?;
        call.check_accessor(&alias.mount_accessor).await?;
    }
    let principals = imported_entity.certificate_principals.as_ref();
    principals
        .map_or(Ok(()), validation::check_certificate_principals)
        .map_err(invalid)?;
    let earlier_names =
        fields.deserialized::<NamesById>(EARLIER_NAMES.name, "an object with lists of names")?;
    let earlier_names = earlier_names.unwrap_or_default();
    imported_entity
        .check_earlier_names(&earlier_names)
        .map_err(|reason| VaultError::field(EARLIER_NAMES.name, reason))?;
    if principals.is_some()
        || !earlier_names.is_empty()
        || imported_entity
            .aliases
            .iter()
            .any(|alias| alias.provider_id.is_some())
    {
        call.require_version(CLUSTER_SETTINGS).await?;
    }
    let policies = validation::clean_policies(imported_entity.policies.clone(), FIELD)?;
    let takes_over = fields.flag(TAKE_OVER.name)? == Some(true);
    let (home, now_ms) = (call.namespace_path(), expiry_clock_ms(&call.app));
    let is_dated = call.app.cluster.state_machine_version() >= CLUSTER_SETTINGS;
    let change = |draft: &mut Draft<'_>| {
        let replaced_aliases = imported_entity.aliases_with_same_names(draft, home)?;
        if takes_over {
            imported_entity.take_name_and_aliases(draft, home, now_ms)?;
        }
        let before = find_in_draft(draft, home, EntityKey::Id(&imported_entity.id))?;
        let existing_entity = before.as_deref().cloned().unwrap_or_else(|| Entity::new(now_ms));
        let mut entity = Entity {
            id: imported_entity.id.clone(),
            name: imported_entity.name.clone(),
            metadata: imported_entity.metadata.clone(),
            policies: policies.clone(),
            is_disabled: imported_entity.disabled,
            certificate_principals: principals
                .unwrap_or(&existing_entity.certificate_principals)
                .clone(),
            aliases: imported_entity
                .aliases
                .iter()
                .map(|alias| alias.to_stored(&existing_entity, is_dated, now_ms))
                .collect(),
            changed_ms: now_ms,
            ..existing_entity
        };
        for (alias, old_alias) in entity.aliases.iter_mut().zip(&replaced_aliases) {
            if let Some(old_alias) = old_alias {
                alias.record_replacement(old_alias);
            }
        }
        entity.record_import(&earlier_names);
        validation::check_new_certificates(&call, before.as_deref(), &entity)?;
        entity::replace(draft, home, before.as_deref(), Some(&entity))
    };
    call.change(&format!("vault entity {}", imported_entity.id), change)
        .await?;
    Ok(envelope::no_content(
        &call.caller,
        &fields.warnings(&ENTITY_FIELDS),
    ))
}

async fn write_earlier_names(call: Call, body: Body) -> Result<ApiResponse, VaultError> {
    let fields = Fields::read(&body)?;
    let id = fields.string(ENTITY_ID.name)?.filter(|id| is_valid_id(id));
    let id = id.ok_or_else(|| VaultError::field(ENTITY_ID.name, "give an entity's ID"))?;
    let names = fields.deserialized::<Vec<String>>(NAMES.name, "a list of names")?;
    let names = names.ok_or_else(|| VaultError::field(NAMES.name, "give a list of names"))?;
    check_names(&names).map_err(|reason| VaultError::field(NAMES.name, reason))?;
    call.require_version(CLUSTER_SETTINGS).await?;
    let (id, home, now_ms) = (id.as_str(), call.namespace_path(), expiry_clock_ms(&call.app));
    let names_by_id = NamesById::from([(id.to_owned(), names)]);
    let change = |draft: &mut Draft<'_>| {
        let before = find_in_draft(draft, home, EntityKey::Id(id))?;
        let before = before.ok_or_else(|| OperationError::Invalid("no entity has this ID".to_owned()))?;
        let mut entity = Entity::clone(&before);
        entity.record_import(&names_by_id);
        if entity.earlier_names == before.earlier_names {
            return Ok(());
        }
        entity.changed_ms = now_ms;
        entity::replace(draft, home, Some(&before), Some(&entity))
    };
    call.change(&format!("vault entity {id}"), change).await?;
    Ok(envelope::no_content(
        &call.caller,
        &fields.warnings(&NAMES_FIELDS),
    ))
}

impl ImportedEntity {
    fn check_earlier_names(&self, names_by_id: &NamesById) -> Result<(), &'static str> {
        for (id, names) in names_by_id {
            if *id != self.id && self.aliases.iter().all(|alias| alias.id != *id) {
                return Err("a key is not the ID of the entity or of one of its aliases");
            }
            check_names(names)?;
        }
        Ok(())
    }

    /// For each of its aliases, the stored one that has the same mount and name, but another ID.
    fn aliases_with_same_names(
        &self,
        draft: &mut Draft<'_>,
        home: &NamespacePath,
    ) -> Result<Vec<Option<Alias>>, OperationError> {
        let find = |new_alias: &ImportedAlias| {
            let (mount_accessor, name) = (&*new_alias.mount_accessor, &*new_alias.name);
            let owner = find_in_draft(draft, home, EntityKey::Alias { mount_accessor, name })?;
            let alias = owner.as_ref().and_then(|owner| owner.alias(mount_accessor));
            Ok(alias.filter(|alias| alias.id != new_alias.id).cloned())
        };
        self.aliases.iter().map(find).collect()
    }

    /// Takes them from the entities that have them. Those keep their IDs and policies, so their tokens stay valid.
    fn take_name_and_aliases(
        &self,
        draft: &mut Draft<'_>,
        home: &NamespacePath,
        now_ms: u64,
    ) -> Result<(), OperationError> {
        let mut take = |key: EntityKey<'_>, remove: &dyn Fn(&mut Entity)| {
            let Some(owner) = find_in_draft(draft, home, key)?.filter(|owner| owner.id != self.id) else {
                return Ok(());
            };
            let mut updated_entity = Entity::clone(&owner);
            remove(&mut updated_entity);
            updated_entity.changed_ms = now_ms;
            entity::replace(draft, home, Some(&owner), Some(&updated_entity))
        };
        take(EntityKey::Name(&self.name), &|updated_entity| {
            updated_entity.name = Entity::new(now_ms).name
        })?;
        for ImportedAlias {
            id,
            mount_accessor,
            name,
            ..
        } in &self.aliases
        {
            take(EntityKey::AliasId(id), &|updated_entity| {
                updated_entity.aliases.retain(|alias| alias.id != *id)
            })?;
            take(EntityKey::Alias { mount_accessor, name }, &|updated_entity| {
                updated_entity
                    .aliases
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
        if self.provider_id.as_deref().is_some_and(|id| !is_valid_name(id)) {
            return Err("an alias has an invalid provider_id");
        }
        let is_valid = |groups: &BTreeSet<String>| {
            groups.len() <= GROUPS_MAX && groups.iter().all(|name| is_valid_name(name))
        };
        match self.groups.iter().all(is_valid) {
            true => Ok(()),
            false => Err("an alias has more than 1024 groups, or an invalid group name"),
        }
    }

    fn to_stored(&self, entity: &Entity, is_dated: bool, now_ms: u64) -> Alias {
        let existing_alias = entity.aliases.iter().find(|alias| alias.id == self.id).cloned();
        let mut existing_alias =
            existing_alias.unwrap_or_else(|| Alias::new(&self.mount_accessor, &self.name, now_ms));
        existing_alias.reassign(&self.mount_accessor, &self.name, entity.is_disabled);
        if self.has_unconfirmed_groups {
            existing_alias.confirmation = None;
        } else if is_dated && self.groups.as_ref().is_some_and(|groups| !groups.is_empty()) {
            // Imported tokens rely on these groups, and their TTLs are unknown here. An import never renews a confirmation.
            existing_alias.confirmation.get_or_insert(Confirmation {
                time_ms: now_ms,
                logins_end_ms: None,
            });
        }
        let mut alias = Alias {
            id: self.id.clone(),
            custom_metadata: self.custom_metadata.clone(),
            metadata: self.metadata.clone().unwrap_or(existing_alias.metadata),
            groups: self.groups.clone().unwrap_or(existing_alias.groups),
            changed_ms: now_ms,
            ..existing_alias
        };
        // A GitHub ID stays in the metadata until a login binds it, because several older entities can have the same one.
        if alias.known_provider_id().is_none() {
            alias.provider_id.clone_from(&self.provider_id);
        }
        alias
    }
}

async fn write_group(call: Call, body: Body) -> Result<ApiResponse, VaultError> {
    const FIELD: &str = "group";
    let fields = Fields::read(&body)?;
    let imported_group =
        fields.deserialized::<ImportedGroup>(FIELD, "an object with the fields of a group")?;
    let imported_group = imported_group.unwrap_or_default();
    imported_group
        .check()
        .map_err(|reason| VaultError::field(FIELD, reason))?;
    if let Some(alias) = &imported_group.alias {
        call.check_accessor(&alias.mount_accessor).await?;
    }
    if let Some(ends) = &imported_group.member_ends_ms {
        validation::check_member_ends(ends, &imported_group.member_entity_ids)
            .map_err(|reason| VaultError::field(FIELD, reason))?;
        call.require_version(CLUSTER_SETTINGS).await?;
    }
    let policies = validation::clean_policies(imported_group.policies.clone(), FIELD)?;
    let takes_over = fields.flag(TAKE_OVER.name)? == Some(true);
    let (home, now_ms) = (call.namespace_path(), expiry_clock_ms(&call.app));
    let change = |draft: &mut Draft<'_>| {
        let invalid = |reason: &str| Err(OperationError::Invalid(reason.to_owned()));
        let groups = Groups::load(&*draft.records(home)?)?;
        if groups.would_form_cycle(&imported_group.id, &imported_group.member_group_ids) {
            return invalid("the group would be its own member");
        }
        let owners = imported_group.holders_without_name_and_alias(&groups, now_ms);
        if !owners.is_empty() && !takes_over {
            return invalid("another group has the same name or alias");
        }
        for (id, owner) in &owners {
            group::replace(draft, home, id, Some(owner))?;
        }
        let existing_group = groups.by_id(&imported_group.id);
        let existing_group = existing_group.map_or_else(
            || Group::new(now_ms),
            |existing_group| existing_group.touched(now_ms),
        );
        let alias = imported_group.alias.as_ref().map(|alias| GroupAlias {
            id: alias.id.clone(),
            mount_accessor: alias.mount_accessor.clone(),
            name: alias.name.clone(),
            made_ms: existing_group
                .alias
                .as_ref()
                .map_or(now_ms, |alias| alias.made_ms),
            changed_ms: now_ms,
        });
        let mut group = Group {
            id: imported_group.id.clone(),
            name: imported_group.name.clone(),
            is_external: imported_group.kind == "external",
            metadata: imported_group.metadata.clone(),
            policies: policies.clone(),
            groups: imported_group.member_group_ids.clone(),
            alias,
            ..existing_group
        };
        group.set_entities(imported_group.member_entity_ids.clone());
        if let Some(ends) = &imported_group.member_ends_ms {
            group.set_member_end_dates(ends);
        }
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
        let mut owners = BTreeMap::new();
        if let Some(owner) = groups.by_name(&self.name) {
            let name = Group::new(now_ms).name;
            owners.insert(
                owner.id.clone(),
                Group {
                    name,
                    ..owner.touched(now_ms)
                },
            );
        }
        let alias_owners = self.alias.iter().flat_map(|alias| {
            [
                groups.by_alias(&alias.mount_accessor, &alias.name),
                groups.by_alias_id(&alias.id),
            ]
        });
        for owner in alias_owners.flatten() {
            owners
                .entry(owner.id.clone())
                .or_insert_with(|| owner.touched(now_ms))
                .alias = None;
        }
        owners.remove(&self.id);
        owners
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

fn check_names(names: &[String]) -> Result<(), &'static str> {
    match names.len() <= EARLIER_NAMES_MAX && names.iter().all(|name| is_valid_name(name)) {
        true => Ok(()),
        false => Err("a list may have 16 names, each of 1 to 1024 bytes without control characters"),
    }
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

//! The `identity/entity-alias` routes. An alias is an entity's name at one auth mount.

use super::{
    super::{
        body::Body,
        call::Call,
        envelope,
        errors::{VaultError, invalid},
        fields::{
            Fields,
            codec::{Codec, Metadata},
        },
        paths::PathParameter,
        policies::expiry_clock_ms,
        routes::{Field, Kind, RouteSpec, field},
    },
    common::{EntityScope, ListItem},
    entity::{Alias, Entity, EntityKey, audit_absent, detach_alias, find_in_draft, replace},
    validation,
    views::MountPaths,
};
use conclave_api::ApiResponse;
use conclave_catalog::registry::Draft;
use conclave_cluster::model::Action;
use conclave_service::operations::OperationError;
use serde_json::json;
use std::{collections::BTreeMap, sync::Arc};

const FIELDS: [Field; 8] = [
    field("id", Kind::Text, "The ID of the alias to update."),
    field("canonical_id", Kind::Text, "The ID of its entity."),
    field("entity_id", Kind::Text, "Deprecated name of `canonical_id`."),
    field("mount_accessor", Kind::Text, "The accessor of the auth mount."),
    field(
        "name",
        Kind::Text,
        "The name by which that mount knows the entity.",
    ),
    field(
        "custom_metadata",
        Metadata::KIND,
        "Key-value pairs, for policy templates.",
    ),
    validation::EXTERNAL_ID,
    field(
        "issuer",
        Kind::Text,
        "Aliases are matched by mount and name, so it is not stored.",
    )
    .without_effect(),
];

pub(super) fn routes() -> Vec<(&'static str, RouteSpec)> {
    use Action::{Delete, Info, List, Put};
    let ids = || RouteSpec::new("Lists the IDs of all entity aliases.").list(List, list);
    vec![
        (
            "/identity/entity-alias",
            RouteSpec::new("Creates or updates an entity alias.")
                .write(Put, write)
                .fields(&FIELDS),
        ),
        ("/identity/entity-alias/id", ids()),
        ("/identity/entity-alias/id/", ids()),
        (
            "/identity/entity-alias/id/{id}",
            RouteSpec::new("An entity alias: an entity's name at one auth mount.")
                .read(Info, read)
                .write(Put, write_by_id)
                .delete(Delete, delete)
                .fields(&validation::with_path_parameters(&["id"], FIELDS.to_vec())),
        ),
    ]
}

async fn read(call: Call, id: PathParameter) -> Result<ApiResponse, VaultError> {
    call.audit_lookup(&EntityKey::AliasId(id.as_str()).audit_description())
        .await?;
    let entity = call
        .entity(EntityKey::AliasId(id.as_str()))
        .await?
        .ok_or(VaultError::Nothing)?;
    let alias = entity.aliases.iter().find(|alias| alias.id == id.as_str());
    let mut view = MountPaths::find(&call)
        .await?
        .alias(&entity, alias.ok_or(VaultError::Nothing)?);
    view["namespace_id"] = super::views::namespace_id(&call.address.namespace).into();
    Ok(envelope::ok(&call.caller, &view))
}

async fn list(call: Call) -> Result<ApiResponse, VaultError> {
    let mount_paths = MountPaths::find(&call).await?;
    let pick = move |entity: Arc<Entity>| {
        let to_list_item = |alias: &Alias| -> ListItem {
            let mut key_info = mount_paths.alias_in_list(&alias.id, &alias.mount_accessor, &alias.name);
            key_info["canonical_id"] = entity.id.as_str().into();
            key_info["metadata"] = json!(alias.metadata);
            key_info["custom_metadata"] = json!(alias.custom_metadata);
            key_info["local"] = false.into();
            (alias.id.clone(), alias.id.clone(), key_info)
        };
        let items: Vec<ListItem> = entity.aliases.iter().map(to_list_item).collect();
        (!items.is_empty()).then_some(items)
    };
    let after = async |id: String| call.entity(EntityKey::AliasId(&id)).await;
    call.list_entities(
        "all aliases of vault entities",
        EntityScope::WithAlias,
        after,
        pick,
    )
    .await
}

async fn write(call: Call, body: Body) -> Result<ApiResponse, VaultError> {
    let fields = Fields::read(&body)?;
    let id = validation::parse_name(&fields, "id")?;
    upsert(&call, id, &fields).await
}

async fn write_by_id(call: Call, id: PathParameter, body: Body) -> Result<ApiResponse, VaultError> {
    upsert(&call, Some(id.as_str().to_owned()), &Fields::read(&body)?).await
}

/// A request to create or update an alias.
struct AliasRequest {
    id: Option<String>,
    entity: Option<String>,
    mount_accessor: Option<String>,
    name: Option<String>,
    custom_metadata: Option<BTreeMap<String, String>>,
}

async fn upsert(call: &Call, id: Option<String>, fields: &Fields) -> Result<ApiResponse, VaultError> {
    let entity = validation::parse_name(fields, "canonical_id")?;
    let request = AliasRequest {
        id,
        entity: entity.or(validation::parse_name(fields, "entity_id")?),
        mount_accessor: validation::parse_name(fields, "mount_accessor")?,
        name: validation::parse_name(fields, "name")?,
        custom_metadata: Metadata::parse(fields, "custom_metadata")?,
    };
    if request.id.is_none() && (request.mount_accessor.is_none() || request.name.is_none()) {
        return Err(invalid("'id' or 'mount_accessor' and 'name' must be provided"));
    }
    if let Some(accessor) = &request.mount_accessor {
        call.check_accessor(accessor).await?;
    }
    let now_ms = expiry_clock_ms(&call.app);
    let change = |draft: &mut Draft<'_>| request.apply(draft, call, now_ms);
    let warnings = fields.warnings(&FIELDS);
    let Some((alias, entity)) = call.change("an alias of a vault entity", change).await? else {
        return Ok(envelope::no_content(&call.caller, &warnings));
    };
    let view = json!({ "id": alias, "canonical_id": entity });
    Ok(envelope::ok_with_warnings(&call.caller, &view, &warnings))
}

impl AliasRequest {
    /// Applies the request. Returns the IDs of the alias and its entity, or `None` if nothing changed.
    fn apply(
        &self,
        draft: &mut Draft<'_>,
        call: &Call,
        now_ms: u64,
    ) -> Result<Option<(String, String)>, OperationError> {
        let invalid = |reason: &str| OperationError::Invalid(reason.to_owned());
        let (owner, mut alias) = match self.find_existing(draft, call)? {
            Some((owner, alias)) => (Some(owner), alias),
            None if self.id.is_some() => return Err(invalid("invalid alias ID provided")),
            None => {
                let accessor = self.mount_accessor.as_deref().unwrap_or_default();
                (
                    None,
                    Alias::new(accessor, self.name.as_deref().unwrap_or_default(), now_ms),
                )
            }
        };
        let old_alias = alias.clone();
        alias.reassign(
            self.mount_accessor.as_ref().unwrap_or(&old_alias.mount_accessor),
            self.name.as_ref().unwrap_or(&old_alias.name),
            owner.as_ref().is_some_and(|owner| owner.is_disabled),
        );
        alias.custom_metadata = self.custom_metadata.clone().unwrap_or(alias.custom_metadata);
        let new_owner_id = self
            .entity
            .as_ref()
            .filter(|id| owner.as_ref().is_none_or(|owner| owner.id != **id));
        if owner.is_some() && new_owner_id.is_none() && alias == old_alias {
            return Ok(None);
        }
        alias.changed_ms = now_ms;
        let mut before = owner.clone();
        let mut entity = match new_owner_id {
            None => owner.map_or_else(|| Entity::new(now_ms), |owner| Entity::clone(&owner)),
            Some(id) => {
                let next = find_in_draft(draft, call.namespace_path(), EntityKey::Id(id))?;
                let next = next.ok_or_else(|| invalid("invalid canonical ID"))?;
                if let Some(owner) = owner {
                    // Remove the alias from the old entity first, or the new one would collide with its index
                    // records.
                    detach_alias(draft, call.namespace_path(), &owner, &mut alias, now_ms)?;
                }
                before = Some(next.clone());
                Entity::clone(&next)
            }
        };
        entity.aliases.retain(|other_alias| other_alias.id != alias.id);
        if entity.alias(&alias.mount_accessor).is_some() {
            return Err(invalid(
                "Alias already exists for requested entity and mount accessor",
            ));
        }
        entity.changed_ms = now_ms;
        let ids = (alias.id.clone(), entity.id.clone());
        entity.aliases.push(alias);
        replace(draft, call.namespace_path(), before.as_deref(), Some(&entity))?;
        Ok(Some(ids))
    }

    /// Finds the existing alias that the request refers to, and its entity.
    fn find_existing(
        &self,
        draft: &mut Draft<'_>,
        call: &Call,
    ) -> Result<Option<(Arc<Entity>, Alias)>, OperationError> {
        let key = match (&self.id, &self.mount_accessor, &self.name) {
            (Some(id), ..) => EntityKey::AliasId(id),
            (None, Some(mount_accessor), Some(name)) => EntityKey::Alias { mount_accessor, name },
            _ => return Ok(None),
        };
        let Some(entity) = find_in_draft(draft, call.namespace_path(), key)? else {
            return Ok(None);
        };
        let alias = entity.aliases.iter().find(|alias| match key {
            EntityKey::AliasId(id) => alias.id == id,
            _ => Some(&alias.mount_accessor) == self.mount_accessor.as_ref(),
        });
        Ok(alias.cloned().map(|alias| (entity, alias)))
    }
}

async fn delete(call: Call, id: PathParameter) -> Result<ApiResponse, VaultError> {
    let key = EntityKey::AliasId(id.as_str());
    let change = |draft: &mut Draft<'_>| {
        let Some(entity) = find_in_draft(draft, call.namespace_path(), key)? else {
            return audit_absent(draft, call.namespace_path(), key);
        };
        let mut updated_entity = Entity::clone(&entity);
        updated_entity.aliases.retain(|alias| alias.id != id.as_str());
        updated_entity.changed_ms = expiry_clock_ms(&call.app);
        replace(draft, call.namespace_path(), Some(&entity), Some(&updated_entity))
    };
    call.change("an alias of a vault entity", change).await?;
    Ok(envelope::no_content(&call.caller, &[]))
}

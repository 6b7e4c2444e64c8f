//! The `identity/entity` routes: create, read, update, list and delete entities.

use super::{
    super::{
        body::Body,
        call::Call,
        envelope,
        errors::{Reason, VaultError, invalid},
        fields::{
            Fields, Setting, Table,
            codec::{Flag, Metadata},
            setting,
        },
        logins::into_operation_error,
        paths::PathParameter,
        policies::expiry_clock_ms,
        routes::{Field, Kind, RouteSpec, field},
    },
    common::EntityScope,
    entity::{self, Entity, EntityKey, find_in_draft},
    group::{self, Groups},
    validation,
    views::MountPaths,
};
use conclave_api::ApiResponse;
use conclave_catalog::registry::Draft;
use conclave_cluster::{apply::CLUSTER_SETTINGS, model::Action};
use conclave_service::operations::OperationError;
use serde_json::{Value, json};
use std::{collections::BTreeMap, sync::Arc};

pub(super) const SETTINGS: Table<Entity> = Table::new(&[
    setting!(
        "metadata",
        Metadata,
        Entity.metadata,
        "Key-value pairs, for policy templates."
    )
    .null_if_empty(),
    setting!(
        "policies",
        validation::Policies,
        Entity.policies,
        "Policies that the entity's tokens have besides their own."
    ),
    setting!(
        "disabled",
        Flag,
        Entity.is_disabled,
        "Whether its logins and its tokens' requests are denied."
    ),
    setting!(
        "certificate_principals",
        validation::CertificatePrincipals,
        Entity.certificate_principals,
        "The person's client certificates, such as `cn:ada`. They are denied while it is disabled. Adding one needs `operate`."
    )
    .omitted_if_empty(),
    Setting::unstored(validation::EXTERNAL_ID),
    Setting::unstored(validation::SCIM_CLIENT_ID),
]);

fn request_fields() -> Vec<Field> {
    let mut fields = vec![
        field("id", Kind::Text, "The ID of the entity to update."),
        field("name", Kind::Text, "Its name, unique in the namespace."),
    ];
    fields.extend(SETTINGS.fields());
    fields
}

pub(super) fn routes() -> Vec<(&'static str, RouteSpec)> {
    use Action::{Delete, Info, List, Put};
    const DESCRIPTION: &str = "An entity: a user or application, across all auth methods.";
    let ids = || RouteSpec::new("Lists the IDs of all entities.").list(List, list_ids);
    let names = || RouteSpec::new("Lists the names of all entities.").list(List, list_names);
    vec![
        (
            "/identity/entity",
            RouteSpec::new("Creates or updates an entity.")
                .write(Put, write)
                .fields(&request_fields()),
        ),
        ("/identity/entity/id", ids()),
        ("/identity/entity/id/", ids()),
        (
            "/identity/entity/id/{id}",
            RouteSpec::new(DESCRIPTION)
                .read(Info, read)
                .write(Put, write_by_id)
                .delete(Delete, delete)
                .fields(&validation::with_path_parameters(&["id"], request_fields())),
        ),
        ("/identity/entity/name", names()),
        ("/identity/entity/name/", names()),
        (
            "/identity/entity/name/{*name}",
            RouteSpec::new(DESCRIPTION)
                .read(Info, read_by_name)
                .write(Put, write_by_name)
                .delete(Delete, delete_by_name)
                .fields(&validation::with_path_parameters(&["name"], request_fields())),
        ),
        (
            "/identity/entity/batch-delete",
            RouteSpec::new("Deletes several entities.")
                .write(Delete, batch_delete)
                .fields(&[field("entity_ids", Kind::Texts, "The IDs of the entities.")]),
        ),
    ]
}

async fn read(call: Call, id: PathParameter) -> Result<ApiResponse, VaultError> {
    show(&call, EntityKey::Id(id.as_str())).await
}

async fn read_by_name(call: Call, name: PathParameter) -> Result<ApiResponse, VaultError> {
    show(&call, EntityKey::Name(name.as_str())).await
}

/// Audits the lookup and responds with the entity.
pub(super) async fn show(call: &Call, key: EntityKey<'_>) -> Result<ApiResponse, VaultError> {
    call.audit_lookup(&key.audit_description()).await?;
    respond(call, key).await
}

/// Responds with the entity, after the lookup was audited.
pub(super) async fn respond(call: &Call, key: EntityKey<'_>) -> Result<ApiResponse, VaultError> {
    let entity = call.entity(key).await?.ok_or(VaultError::Nothing)?;
    let (mount_paths, groups) = (MountPaths::find(call).await?, call.groups().await?);
    let view = mount_paths.entity(
        &call.address.namespace,
        &entity,
        &groups,
        expiry_clock_ms(&call.app),
    );
    Ok(envelope::ok(&call.caller, &view))
}

async fn list_ids(call: Call) -> Result<ApiResponse, VaultError> {
    let texts = crate::search::parameters(&call, "search");
    if !texts.is_empty() {
        return super::people::search(&call, &texts).await;
    }
    list(
        &call,
        async |id| call.entity(EntityKey::Id(&id)).await,
        |entity| entity.id.clone(),
    )
    .await
}

async fn list_names(call: Call) -> Result<ApiResponse, VaultError> {
    list(
        &call,
        async |name| call.entity(EntityKey::Name(&name)).await,
        |entity| entity.name.clone(),
    )
    .await
}

async fn list(
    call: &Call,
    after: impl AsyncFnOnce(String) -> Result<Option<Arc<Entity>>, OperationError>,
    key: fn(&Entity) -> String,
) -> Result<ApiResponse, VaultError> {
    let mount_paths = MountPaths::find(call).await?;
    let pick = move |entity: Arc<Entity>| {
        let aliases = entity.aliases.iter();
        let aliases =
            aliases.map(|alias| mount_paths.alias_in_list(&alias.id, &alias.mount_accessor, &alias.name));
        let aliases: Vec<Value> = aliases.collect();
        let mut key_info = json!({ "name": entity.name });
        if !aliases.is_empty() {
            key_info["aliases"] = aliases.into();
        }
        Some(vec![(key(&entity), entity.id.clone(), key_info)])
    };
    call.list_entities("all vault entities", EntityScope::All, after, pick)
        .await
}

async fn write(call: Call, body: Body) -> Result<ApiResponse, VaultError> {
    let fields = Fields::read(&body)?;
    let (id, name) = (
        validation::parse_name(&fields, "id")?,
        validation::parse_name(&fields, "name")?,
    );
    let new_entity = upsert(&call, id, name, Rename::Allowed, &fields).await?;
    Ok(write_response(&call, new_entity, &fields))
}

async fn write_by_id(call: Call, id: PathParameter, body: Body) -> Result<ApiResponse, VaultError> {
    let fields = Fields::read(&body)?;
    let name = validation::parse_name(&fields, "name")?;
    let new_entity = upsert(
        &call,
        Some(id.as_str().to_owned()),
        name,
        Rename::Allowed,
        &fields,
    )
    .await?;
    Ok(write_response(&call, new_entity, &fields))
}

async fn write_by_name(call: Call, name: PathParameter, body: Body) -> Result<ApiResponse, VaultError> {
    let fields = Fields::read(&body)?;
    if !validation::is_valid_name(name.as_str()) {
        return Err(VaultError::field("name", "it is too long"));
    }
    let id = validation::parse_name(&fields, "id")?;
    let new_entity = upsert(
        &call,
        id,
        Some(name.as_str().to_owned()),
        Rename::Forbidden,
        &fields,
    )
    .await?;
    Ok(write_response(&call, new_entity, &fields))
}

fn write_response(call: &Call, new_entity: Option<Entity>, fields: &Fields) -> ApiResponse {
    let warnings = fields.warnings(&request_fields());
    let Some(new_entity) = new_entity else {
        return envelope::no_content(&call.caller, &warnings);
    };
    let view = json!({ "id": new_entity.id, "name": new_entity.name, "aliases": null });
    envelope::ok_with_warnings(&call.caller, &view, &warnings)
}

/// Whether an ID may select an entity that does not have the given name yet.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Rename {
    Allowed,
    /// The request was authorized for the name in its path, so it must not reach any other entity.
    Forbidden,
}

/// Creates or updates an entity, and returns it if it is new.
async fn upsert(
    call: &Call,
    id: Option<String>,
    name: Option<String>,
    rename: Rename,
    fields: &Fields,
) -> Result<Option<Entity>, VaultError> {
    let mut requested = Entity::default();
    SETTINGS.update(&mut requested, fields)?;
    if !requested.certificate_principals.is_empty() {
        call.require_version(CLUSTER_SETTINGS).await?;
    }
    let change = |draft: &mut Draft<'_>| {
        let mut before = None;
        if let Some(id) = &id {
            before = find_in_draft(draft, call.namespace_path(), EntityKey::Id(id))?;
            if before.is_none() {
                return Err(OperationError::Invalid("entity not found from id".to_owned()));
            }
        }
        if let Some(name) = &name {
            let name_owner = find_in_draft(draft, call.namespace_path(), EntityKey::Name(name))?;
            match (&before, &name_owner) {
                (None, _) => before = name_owner,
                (Some(target), Some(other)) if target.id != other.id => {
                    return Err(OperationError::Rejected(
                        Reason::AlreadyInUse,
                        "entity name is already in use".to_owned(),
                    ));
                }
                (Some(_), None) if rename == Rename::Forbidden => {
                    let reason = "id: it is not the ID of the entity that the path names";
                    return Err(OperationError::Invalid(reason.to_owned()));
                }
                _ => {}
            }
        }
        let now_ms = expiry_clock_ms(&call.app);
        let mut entity = before.as_deref().cloned().unwrap_or_else(|| Entity::new(now_ms));
        entity.name = name.clone().unwrap_or(entity.name);
        SETTINGS
            .update(&mut entity, fields)
            .map_err(into_operation_error)?;
        validation::check_new_certificates(call, before.as_deref(), &entity)?;
        for principal in &requested.certificate_principals {
            let owner = find_in_draft(draft, call.namespace_path(), EntityKey::Certificate(principal))?;
            if owner.is_some_and(|owner| owner.id != entity.id) {
                let reason = format!("{principal} belongs to another entity");
                return Err(OperationError::Rejected(Reason::AlreadyInUse, reason));
            }
        }
        entity.changed_ms = now_ms;
        entity::replace(draft, call.namespace_path(), before.as_deref(), Some(&entity))?;
        Ok(before.is_none().then_some(entity))
    };
    let identifier = id.as_ref().or(name.as_ref()).map_or("", String::as_str);
    Ok(call.change(&format!("vault entity {identifier}"), change).await?)
}

async fn delete(call: Call, id: PathParameter) -> Result<ApiResponse, VaultError> {
    delete_matching(&call, &[EntityKey::Id(id.as_str())]).await
}

async fn delete_by_name(call: Call, name: PathParameter) -> Result<ApiResponse, VaultError> {
    delete_matching(&call, &[EntityKey::Name(name.as_str())]).await
}

/// The number of entities deleted in one command. Each has several records, including two per alias.
const DELETE_BATCH: usize = 16;
/// The maximum number of entities in a batch delete.
const BATCH_DELETE_MAX: usize = 16_384;

async fn batch_delete(call: Call, body: Body) -> Result<ApiResponse, VaultError> {
    let fields = Fields::read(&body)?;
    let ids = fields.strings("entity_ids")?.unwrap_or_default();
    if ids.is_empty() {
        return Err(invalid("missing entity ids to delete"));
    }
    if ids.iter().any(|id| !validation::is_valid_name(id)) {
        return Err(VaultError::field("entity_ids", "it contains an invalid ID"));
    }
    if ids.len() > BATCH_DELETE_MAX {
        return Err(VaultError::field(
            "entity_ids",
            format!("there are more than {BATCH_DELETE_MAX}"),
        ));
    }
    for ids in ids.chunks(DELETE_BATCH) {
        let ids: Vec<EntityKey<'_>> = ids.iter().map(|id| EntityKey::Id(id)).collect();
        delete_matching(&call, &ids).await?;
    }
    Ok(envelope::no_content(&call.caller, &[]))
}

async fn delete_matching(call: &Call, those: &[EntityKey<'_>]) -> Result<ApiResponse, VaultError> {
    let change = |draft: &mut Draft<'_>| {
        let mut replacements = BTreeMap::new();
        for key in those {
            match find_in_draft(draft, call.namespace_path(), *key)? {
                Some(entity) => {
                    entity::replace(draft, call.namespace_path(), Some(&entity), None)?;
                    replacements.insert(entity.id.clone(), None);
                }
                None => entity::audit_absent(draft, call.namespace_path(), *key)?,
            }
        }
        replace_members(draft, call, &replacements)
    };
    call.change("vault entities", change).await?;
    Ok(envelope::no_content(&call.caller, &[]))
}

/// Removes entities from all groups. `replacements` maps each ID to the entity that replaces it, if any.
pub(super) fn replace_members(
    draft: &mut Draft<'_>,
    call: &Call,
    replacements: &BTreeMap<String, Option<&str>>,
) -> Result<(), OperationError> {
    let groups = Groups::load(&*draft.records(call.namespace_path())?)?;
    let parents = replacements.keys().flat_map(|id| groups.parents_of(id));
    let parents_by_id = BTreeMap::from_iter(parents.map(|group| (&group.id, group)));
    for group in parents_by_id.into_values() {
        let member_ids: Vec<&String> = group
            .entities
            .iter()
            .filter(|id| replacements.contains_key(*id))
            .collect();
        if member_ids.is_empty() {
            continue;
        }
        let mut updated_group = group::Group::clone(group);
        for id in member_ids {
            updated_group.replace_entity(id, replacements[id]);
        }
        updated_group.changes += 1;
        group::replace(draft, call.namespace_path(), &group.id, Some(&updated_group))?;
    }
    Ok(())
}

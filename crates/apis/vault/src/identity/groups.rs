//! The `identity/group` routes: create, read, update, list and delete groups.

use super::{
    super::{
        body::Body,
        call::Call,
        envelope,
        errors::{Reason, VaultError, invalid},
        fields::{Fields, Setting, Table, codec::Metadata, setting},
        logins::into_operation_error,
        paths::PathParameter,
        policies::expiry_clock_ms,
        routes::{Field, Kind, RouteSpec, field},
    },
    common::{ListItem, sort_items},
    entity::{EntityKey, SharedKey, ids_with_key},
    group::{Group, Groups, replace},
    validation,
    views::{MountPaths, kind},
};
use conclave_api::ApiResponse;
use conclave_catalog::registry::Draft;
use conclave_cluster::{apply::CLUSTER_SETTINGS, model::Action};
use conclave_service::operations::OperationError;
use serde_json::json;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

pub(super) const SETTINGS: Table<Group> = Table::new(&[
    setting!(
        "metadata",
        Metadata,
        Group.metadata,
        "Key-value pairs, for policy templates."
    )
    .null_if_empty(),
    setting!(
        "policies",
        validation::Policies,
        Group.policies,
        "Policies that its members' tokens have besides their own."
    ),
    Setting::unstored(validation::SCIM_CLIENT_ID),
]);

pub(super) const MEMBER_ENDS: &str = "member_ends_ms";

/// The settings, and the fields that are validated against other records.
fn request_fields() -> Vec<Field> {
    let mut fields = vec![
        field("id", Kind::Text, "The ID of the group to update."),
        field(
            "if_id",
            Kind::Text,
            "The ID that the group must have, or empty if it must not exist.",
        ),
        field("name", Kind::Text, "Its name, unique in the namespace."),
        field(
            "type",
            Kind::Text,
            "`internal`, or `external` if logins determine its members.",
        ),
        field(
            "member_entity_ids",
            Kind::Texts,
            "The entities that are its members.",
        ),
        field(
            MEMBER_ENDS,
            Kind::Object,
            "When members stop being members: Unix milliseconds by entity ID.",
        ),
        field(
            "member_group_ids",
            Kind::Texts,
            "The groups whose members are also its members.",
        ),
    ];
    fields.extend(SETTINGS.fields());
    fields
}

pub(super) fn routes() -> Vec<(&'static str, RouteSpec)> {
    use Action::{Delete, Info, List, Put};
    const DESCRIPTION: &str = "A group of entities, and the policies that its members have.";
    let ids = || RouteSpec::new("Lists the IDs of all groups.").list(List, list_ids);
    let names = || RouteSpec::new("Lists the names of all groups.").list(List, list_names);
    vec![
        (
            "/identity/group",
            RouteSpec::new("Creates or updates a group.")
                .write(Put, write)
                .fields(&request_fields()),
        ),
        ("/identity/group/id", ids()),
        ("/identity/group/id/", ids()),
        (
            "/identity/group/id/{id}",
            RouteSpec::new(DESCRIPTION)
                .read(Info, read)
                .write(Put, write_by_id)
                .delete(Delete, delete)
                .fields(&validation::with_path_parameters(&["id"], request_fields())),
        ),
        ("/identity/group/name", names()),
        ("/identity/group/name/", names()),
        (
            "/identity/group/name/{*name}",
            RouteSpec::new(DESCRIPTION)
                .read(Info, read_by_name)
                .write(Put, write_by_name)
                .delete(Delete, delete_by_name)
                .fields(&validation::with_path_parameters(
                    &["id", "name"],
                    request_fields(),
                )),
        ),
    ]
}

/// A key by which a group is looked up.
#[derive(Clone, Copy)]
enum GroupKey<'a> {
    Id(&'a str),
    Name(&'a str),
}

impl GroupKey<'_> {
    fn find(self, groups: &Groups) -> Option<&Arc<Group>> {
        match self {
            Self::Id(id) => groups.by_id(id),
            Self::Name(name) => groups.by_name(name),
        }
    }
}

async fn read(call: Call, id: PathParameter) -> Result<ApiResponse, VaultError> {
    show(&call, id.as_str(), |groups| {
        GroupKey::Id(id.as_str()).find(groups)
    })
    .await
}

async fn read_by_name(call: Call, name: PathParameter) -> Result<ApiResponse, VaultError> {
    show(&call, name.as_str(), |groups| {
        GroupKey::Name(name.as_str()).find(groups)
    })
    .await
}

/// The maximum number of members shown for an external group.
const SHOWN_MEMBERS_MAX: usize = 10_000;

/// Audits the lookup and responds with the group. `identifier` is the ID or name in the request.
pub(super) async fn show(
    call: &Call,
    identifier: &str,
    find: impl FnOnce(&Groups) -> Option<&Arc<Group>>,
) -> Result<ApiResponse, VaultError> {
    call.audit_lookup(&format!("vault group {identifier}")).await?;
    let groups = call.groups().await?;
    let group = find(&groups).ok_or(VaultError::Nothing)?;
    let members = match &group.alias {
        Some(alias) if group.is_external => {
            // External membership is stored in the entities' aliases.
            let key = SharedKey::ReportedGroup {
                mount_accessor: &alias.mount_accessor,
                name: &alias.name,
            };
            ids_with_key(&call.app, call.namespace_path(), key, SHOWN_MEMBERS_MAX).await?
        }
        _ => Vec::new(),
    };
    let mount_paths = MountPaths::find(call).await?;
    let view = mount_paths.group(&call.address.namespace, group, &groups, &members);
    Ok(envelope::ok(&call.caller, &view))
}

async fn list_ids(call: Call) -> Result<ApiResponse, VaultError> {
    list(&call, |group| group.id.clone()).await
}

async fn list_names(call: Call) -> Result<ApiResponse, VaultError> {
    list(&call, |group| group.name.clone()).await
}

async fn list(call: &Call, key: fn(&Group) -> String) -> Result<ApiResponse, VaultError> {
    call.audit_lookup("all vault groups").await?;
    let (mount_paths, groups) = (MountPaths::find(call).await?, call.groups().await?);
    let items = groups.all().map(|group| -> ListItem {
        let mut key_info = json!({
            "name": group.name,
            "num_member_entities": group.entities.len(),
            "num_parent_groups": groups.parents_of(&group.id).count(),
        });
        if let Some(alias) = &group.alias {
            key_info["alias"] = mount_paths.alias_in_list(&alias.id, &alias.mount_accessor, &alias.name);
        }
        (key(group), group.id.clone(), key_info)
    });
    let mut items: Vec<ListItem> = items.collect();
    sort_items(&mut items);
    call.list_response(items)
}

async fn write(call: Call, body: Body) -> Result<ApiResponse, VaultError> {
    let fields = Fields::read(&body)?;
    let (id, name) = (
        validation::parse_name(&fields, "id")?,
        validation::parse_name(&fields, "name")?,
    );
    match (&id, &name) {
        (Some(id), _) => upsert(&call, Some(GroupKey::Id(id)), name.clone(), &fields).await,
        (None, Some(group_name)) => {
            upsert(&call, Some(GroupKey::Name(group_name)), name.clone(), &fields).await
        }
        (None, None) => upsert(&call, None, None, &fields).await,
    }
}

async fn write_by_id(call: Call, id: PathParameter, body: Body) -> Result<ApiResponse, VaultError> {
    let fields = Fields::read(&body)?;
    let name = validation::parse_name(&fields, "name")?;
    upsert(&call, Some(GroupKey::Id(id.as_str())), name, &fields).await
}

async fn write_by_name(call: Call, name: PathParameter, body: Body) -> Result<ApiResponse, VaultError> {
    if !validation::is_valid_name(name.as_str()) {
        return Err(VaultError::field("name", "it is too long"));
    }
    let key = GroupKey::Name(name.as_str());
    upsert(
        &call,
        Some(key),
        Some(name.as_str().to_owned()),
        &Fields::read(&body)?,
    )
    .await
}

/// A request to create or update a group.
struct GroupRequest {
    name: Option<String>,
    kind: Option<String>,
    entities: Option<BTreeSet<String>>,
    member_ends_ms: Option<BTreeMap<String, u64>>,
    groups: Option<BTreeSet<String>>,
}

/// The maximum length of a member list. Every node keeps these lists in memory.
pub(super) const MEMBERS_MAX: usize = 16_384;

async fn upsert(
    call: &Call,
    key: Option<GroupKey<'_>>,
    name: Option<String>,
    fields: &Fields,
) -> Result<ApiResponse, VaultError> {
    let members = |field: &'static str| -> Result<Option<BTreeSet<String>>, VaultError> {
        let members = fields.strings(field)?.map(BTreeSet::from_iter);
        if members
            .as_ref()
            .is_some_and(|members| members.len() > MEMBERS_MAX)
        {
            return Err(VaultError::field(
                field,
                format!("there are more than {MEMBERS_MAX}"),
            ));
        }
        Ok(members)
    };
    let request = GroupRequest {
        name,
        kind: validation::parse_name(fields, "type")?,
        entities: members("member_entity_ids")?,
        member_ends_ms: fields.deserialized(MEMBER_ENDS, "an object with Unix milliseconds by entity ID")?,
        groups: members("member_group_ids")?,
    };
    let required_id = fields.string("if_id")?;
    SETTINGS.update(&mut Group::default(), fields)?;
    if request
        .member_ends_ms
        .as_ref()
        .is_some_and(|ends| !ends.is_empty())
    {
        call.require_version(CLUSTER_SETTINGS).await?;
    }
    request.check_entities(call, key).await?;
    let now_ms = expiry_clock_ms(&call.app);
    let change = |draft: &mut Draft<'_>| {
        let groups = Groups::load(&*draft.records(call.namespace_path())?)?;
        let existing_group = key.and_then(|key| key.find(&groups));
        if let (None, Some(GroupKey::Id(_))) = (existing_group, key) {
            return Err(OperationError::Invalid("invalid group ID".to_owned()));
        }
        let existing_id = existing_group.map_or("", |group| group.id.as_str());
        if required_id.as_ref().is_some_and(|id| id.as_str() != existing_id) {
            let reason = "if_id does not match: a group of this name has been created, renamed or deleted";
            return Err(OperationError::Invalid(reason.to_owned()));
        }
        let mut group = request.build_group(existing_group, &groups, now_ms)?;
        SETTINGS
            .update(&mut group, fields)
            .map_err(into_operation_error)?;
        replace(draft, call.namespace_path(), &group.id, Some(&group))?;
        Ok(existing_group.is_none().then_some(group))
    };
    let warnings = fields.warnings(&request_fields());
    let Some(new_group) = call.change("a vault group", change).await? else {
        return Ok(envelope::no_content(&call.caller, &warnings));
    };
    let view = json!({ "id": new_group.id, "name": new_group.name });
    Ok(envelope::ok_with_warnings(&call.caller, &view, &warnings))
}

impl GroupRequest {
    /// Checks that all newly added entities exist.
    async fn check_entities(&self, call: &Call, key: Option<GroupKey<'_>>) -> Result<(), VaultError> {
        let Some(entities) = &self.entities else {
            return Ok(());
        };
        let _ = call
            .app
            .cluster
            .read_barrier(call.deadline())
            .await
            .map_err(OperationError::from)?;
        let groups = call.groups().await?;
        let existing_group = key.and_then(|key| key.find(&groups));
        let is_new = |id: &&String| existing_group.is_none_or(|group| !group.entities.contains(*id));
        for id in entities.iter().filter(is_new) {
            if call.entity(EntityKey::Id(id)).await?.is_none() {
                return Err(invalid(format!("invalid entity ID {id:?}")));
            }
        }
        Ok(())
    }

    /// Returns the new or updated group.
    fn build_group(
        &self,
        existing_group: Option<&Arc<Group>>,
        groups: &Groups,
        now_ms: u64,
    ) -> Result<Group, OperationError> {
        let invalid = |reason: &str| Err(OperationError::Invalid(reason.to_owned()));
        let mut group = existing_group.map_or_else(|| Group::new(now_ms), |group| Group::clone(group));
        match self.kind.as_deref() {
            None => {}
            Some(requested_kind @ ("internal" | "external"))
                if existing_group.is_none() || requested_kind == kind(&group) =>
            {
                group.is_external = requested_kind == "external";
            }
            Some("internal" | "external") => return invalid("group type cannot be changed"),
            Some(_) => return invalid("invalid group type: it must be internal or external"),
        }
        if let Some(name) = &self.name {
            if groups.by_name(name).is_some_and(|other| other.id != group.id) {
                return Err(OperationError::Rejected(
                    Reason::AlreadyInUse,
                    "group name is already in use".to_owned(),
                ));
            }
            group.name.clone_from(name);
        }
        if group.is_external && self.entities.is_some() {
            return invalid("member entities can't be set manually for external groups");
        }
        if group.is_external && self.groups.is_some() {
            return invalid("member groups can't be set for external groups");
        }
        if let Some(members) = &self.groups {
            if let Some(unknown) = members.iter().find(|id| groups.by_id(id).is_none()) {
                return invalid(&format!("invalid member group ID {unknown:?}"));
            }
            if groups.would_form_cycle(&group.id, members) {
                return invalid(
                    "cyclic relationship detected for member group ID: the group would be its own member",
                );
            }
        }
        if let Some(entities) = &self.entities {
            group.set_entities(entities.clone());
        }
        if let Some(ends) = &self.member_ends_ms {
            if let Err(reason) = validation::check_member_ends(ends, &group.entities) {
                return invalid(reason);
            }
            group.set_member_end_dates(ends);
        }
        group.groups = self.groups.clone().unwrap_or(group.groups);
        group.changed_ms = now_ms;
        group.changes += 1;
        Ok(group)
    }
}

async fn delete(call: Call, id: PathParameter) -> Result<ApiResponse, VaultError> {
    delete_matching(&call, GroupKey::Id(id.as_str())).await
}

async fn delete_by_name(call: Call, name: PathParameter) -> Result<ApiResponse, VaultError> {
    delete_matching(&call, GroupKey::Name(name.as_str())).await
}

async fn delete_matching(call: &Call, key: GroupKey<'_>) -> Result<ApiResponse, VaultError> {
    let change = |draft: &mut Draft<'_>| {
        let groups = Groups::load(&*draft.records(call.namespace_path())?)?;
        let Some(group) = key.find(&groups) else {
            let (GroupKey::Id(identifier) | GroupKey::Name(identifier)) = key;
            return Ok(draft.delete::<Group>(call.namespace_path(), identifier)?);
        };
        for parent in groups.parents_of(&group.id) {
            let mut updated_group = Group::clone(parent);
            updated_group.groups.remove(&group.id);
            updated_group.changes += 1;
            replace(draft, call.namespace_path(), &parent.id, Some(&updated_group))?;
        }
        replace(draft, call.namespace_path(), &group.id, None)
    };
    call.change("a vault group", change).await?;
    Ok(envelope::no_content(&call.caller, &[]))
}

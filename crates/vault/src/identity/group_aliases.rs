//! The `identity/group-alias` routes. An alias maps a group name that an auth method reports to an external
//! group.

use super::{
    super::{
        body::Body,
        call::Call,
        envelope,
        errors::{Refusal, invalid},
        fields::Fields,
        paths::Rest,
        policies::present_ms,
        routes::{At, Field, Kind, field},
    },
    common::ListItem,
    group::{Group, GroupAlias, Groups, replace},
    validation,
    views::{MountPaths, id_of},
};
use conclave_api::Answer;
use conclave_catalog::registry::Draft;
use conclave_cluster::model::Action;
use conclave_service::{mounts::random_uuid, operations::OperationError};
use serde_json::json;

const FIELDS: [Field; 4] = [
    field("id", Kind::Text, "The ID of the alias to update."),
    field(
        "name",
        Kind::Text,
        "The name by which the auth mount knows the group.",
    ),
    field("mount_accessor", Kind::Text, "The accessor of the auth mount."),
    field("canonical_id", Kind::Text, "The ID of the group."),
];

pub(super) fn routes() -> Vec<(&'static str, At)> {
    use Action::{Delete, Info, List, Put};
    let ids = || At::new("Lists the IDs of all group aliases.").list(List, list);
    vec![
        (
            "/identity/group-alias",
            At::new("Creates or updates a group alias.")
                .write(Put, write)
                .fields(&FIELDS),
        ),
        ("/identity/group-alias/id", ids()),
        ("/identity/group-alias/id/", ids()),
        (
            "/identity/group-alias/id/{id}",
            At::new("A group alias: an external group's name at one auth mount.")
                .read(Info, read)
                .write(Put, write_by_id)
                .delete(Delete, delete)
                .fields(&validation::with_path_parameters(&["id"], FIELDS.to_vec())),
        ),
    ]
}

async fn read(call: Call, id: Rest) -> Result<Answer, Refusal> {
    call.audit_lookup(&format!("vault group with the alias {}", id.as_str()))
        .await?;
    let (places, groups) = (MountPaths::find(&call).await?, call.groups().await?);
    let group = groups.by_alias_id(id.as_str()).ok_or(Refusal::Nothing)?;
    let mut shown = places.group_alias(group, group.alias.as_ref().ok_or(Refusal::Nothing)?);
    shown["namespace_id"] = id_of(&call.address.namespace).into();
    Ok(envelope::answer(&call.caller, &shown))
}

async fn list(call: Call) -> Result<Answer, Refusal> {
    call.audit_lookup("all aliases of vault groups").await?;
    let (places, groups) = (MountPaths::find(&call).await?, call.groups().await?);
    let listed = groups.all().filter_map(|group| -> Option<ListItem> {
        let alias = group.alias.as_ref()?;
        let mut about = places.alias_in_list(&alias.id, &alias.mount_accessor, &alias.name);
        about["canonical_id"] = group.id.as_str().into();
        Some((alias.id.clone(), alias.id.clone(), about))
    });
    let mut listed: Vec<ListItem> = listed.collect();
    listed.sort_unstable_by(|one, other| one.0.cmp(&other.0));
    call.answer_list(listed)
}

async fn write(call: Call, body: Body) -> Result<Answer, Refusal> {
    let fields = Fields::read(&body)?;
    let id = validation::text(&fields, "id")?;
    store(&call, id, &fields).await
}

async fn write_by_id(call: Call, id: Rest, body: Body) -> Result<Answer, Refusal> {
    store(&call, Some(id.as_str().to_owned()), &Fields::read(&body)?).await
}

async fn store(call: &Call, id: Option<String>, fields: &Fields) -> Result<Answer, Refusal> {
    let (name, accessor) = (
        validation::text(fields, "name")?,
        validation::text(fields, "mount_accessor")?,
    );
    let canonical = validation::text(fields, "canonical_id")?;
    let name = name.ok_or_else(|| invalid("missing alias name"))?;
    let accessor = accessor.ok_or_else(|| invalid("missing mount_accessor"))?;
    call.check_accessor(&accessor).await?;
    let now_ms = present_ms(&call.edge);
    let change = |draft: &mut Draft<'_>| {
        let invalid = |reason: &str| OperationError::Invalid(reason.to_owned());
        let groups = Groups::of(&*draft.records(call.home())?)?;
        let holder = match &id {
            None => None,
            Some(id) => Some(
                groups
                    .by_alias_id(id)
                    .ok_or_else(|| invalid("invalid group alias ID"))?,
            ),
        };
        let next = match &canonical {
            None => holder,
            Some(id) => {
                let unknown = || invalid("invalid group ID given in 'canonical_id'");
                Some(groups.by_id(id).ok_or_else(unknown)?)
            }
        };
        if next.is_some_and(|group| !group.is_external) {
            return Err(invalid("alias can't be set on an internal group"));
        }
        let mut alias = match holder.and_then(|holder| holder.alias.clone()) {
            Some(alias) => alias,
            None => GroupAlias {
                id: random_uuid(),
                made_ms: now_ms,
                ..GroupAlias::default()
            },
        };
        if groups
            .by_alias(&accessor, &name)
            .and_then(|group| group.alias.as_ref())
            .is_some_and(|other| other.id != alias.id)
        {
            return Err(invalid(
                "combination of mount and group alias name is already in use",
            ));
        }
        let stays = holder.is_some_and(|holder| next.is_some_and(|next| next.id == holder.id));
        if stays && alias.name == name && alias.mount_accessor == accessor {
            return Ok(None);
        }
        alias.name.clone_from(&name);
        alias.mount_accessor.clone_from(&accessor);
        alias.changed_ms = now_ms;
        if let Some(holder) = holder.filter(|_| !stays) {
            let left = Group {
                alias: None,
                ..holder.changed(now_ms)
            };
            replace(draft, call.home(), &left.id, Some(&left))?;
        }
        let next = next.map_or_else(
            || Group {
                is_external: true,
                ..Group::new(now_ms)
            },
            |next| next.changed(now_ms),
        );
        let ids = (alias.id.clone(), next.id.clone());
        let next = Group {
            alias: Some(alias),
            ..next
        };
        replace(draft, call.home(), &next.id, Some(&next))?;
        Ok(Some(ids))
    };
    let warnings = fields.warnings(&FIELDS);
    let Some((alias, group)) = call.change("an alias of a vault group", change).await? else {
        return Ok(envelope::done(&call.caller, &warnings));
    };
    let shown = json!({ "id": alias, "canonical_id": group });
    Ok(envelope::answer_with_warnings(&call.caller, &shown, &warnings))
}

impl Group {
    /// A copy with its modification time and counter advanced.
    fn changed(&self, now_ms: u64) -> Self {
        Self {
            changed_ms: now_ms,
            changes: self.changes + 1,
            ..self.clone()
        }
    }
}

async fn delete(call: Call, id: Rest) -> Result<Answer, Refusal> {
    let change = |draft: &mut Draft<'_>| {
        let groups = Groups::of(&*draft.records(call.home())?)?;
        let Some(group) = groups.by_alias_id(id.as_str()) else {
            return Ok(draft.delete::<Group>(call.home(), id.as_str())?);
        };
        let left = Group {
            alias: None,
            ..group.changed(present_ms(&call.edge))
        };
        replace(draft, call.home(), &left.id, Some(&left))
    };
    call.change("an alias of a vault group", change).await?;
    Ok(envelope::done(&call.caller, &[]))
}

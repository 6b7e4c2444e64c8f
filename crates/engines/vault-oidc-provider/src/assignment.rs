//! Assignments: the entities and groups that may sign in to a client.

use crate::{
    client::Client,
    resource::{self, Resource, json_record, name_from_path, set_field, update},
};
use conclave_api::ApiResponse;
use conclave_catalog::registry::{Draft, HistoryView};
use conclave_cluster::model::Action;
use conclave_service::operations::OperationError;
use conclave_vault::{
    body::Body,
    call::Call,
    envelope,
    errors::{VaultError, invalid},
    fields::{Field, Fields, Kind, field},
    identity::EntitySnapshot,
    paths::PathParameter,
    routes::{RouteOptions, RouteSpec},
};
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::collections::BTreeSet;

/// The built-in assignment, which includes every entity of the namespace.
pub(crate) const ALLOW_ALL: &str = "allow_all";
/// What the lists of `allow_all` read as. It is no wildcard elsewhere.
const EVERY_ID: &str = "*";
const IDS_MAX: usize = 4096;

const FIELDS: [Field; 2] = [
    field(
        "entity_ids",
        Kind::Texts,
        "The IDs of the entities that may sign in.",
    ),
    field(
        "group_ids",
        Kind::Texts,
        "The IDs of the groups whose members may sign in, also through subgroups.",
    ),
];

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Assignment {
    entity_ids: BTreeSet<String>,
    group_ids: BTreeSet<String>,
}

json_record!(Assignment, "oidc assignment");

impl Resource for Assignment {
    const COUNT_MAX: usize = 4096;
    const BUILT_IN_NAME: Option<&'static str> = Some(ALLOW_ALL);

    fn built_in() -> Option<Self> {
        let every_id = BTreeSet::from([EVERY_ID.to_owned()]);
        Some(Self {
            entity_ids: every_id.clone(),
            group_ids: every_id,
        })
    }

    fn view_for_history(&self, name: &str) -> HistoryView {
        resource::history_view(
            "assignment",
            name,
            json!({"entity_ids": self.entity_ids, "group_ids": self.group_ids}),
        )
    }

    fn on_delete(&self, call: &Call, draft: &mut Draft<'_>, name: &str) -> Result<(), OperationError> {
        if name == ALLOW_ALL {
            return Err(OperationError::Invalid(format!(
                "deletion of assignment {name:?} not allowed"
            )));
        }
        let is_assigned = |client: &Client| client.assignments.contains(name);
        match resource::referrers(draft, call.namespace_path(), is_assigned)? {
            None => Ok(()),
            Some(clients) => Err(OperationError::Invalid(format!(
                "unable to delete assignment {name:?} because it is currently referenced by these clients: {clients}"
            ))),
        }
    }
}

impl Assignment {
    /// Whether it names the entity or one of its groups.
    pub(crate) fn names(&self, snapshot: &EntitySnapshot) -> bool {
        let mut groups = snapshot.groups.iter();
        self.entity_ids.contains(&normalize_id(&snapshot.entity.id))
            || groups.any(|group| self.group_ids.contains(&normalize_id(&group.id)))
    }
}

/// UUIDs are case-insensitive. The namespace ID that follows the dot in OpenBao's IDs is not.
fn normalize_id(id: &str) -> String {
    let (uuid, suffix) = id.split_at(id.find('.').unwrap_or(id.len()));
    uuid.to_ascii_lowercase() + suffix
}

pub(crate) fn routes() -> Vec<(&'static str, RouteSpec)> {
    let list = || {
        RouteSpec::new("Lists the OIDC provider's assignments.")
            .list(Action::List, resource::list::<Assignment>)
    };
    let assignment = RouteSpec::new(
        "An assignment: the entities and groups that may sign in to the clients that name it.",
    )
    .read(Action::Info, read)
    .write(Action::Put, write)
    .delete(Action::Delete, resource::delete::<Assignment>)
    .fields(&FIELDS)
    .with_options(RouteOptions::with_existence_check(resource::exists::<Assignment>));
    vec![
        ("/identity/oidc/assignment", list()),
        ("/identity/oidc/assignment/", list()),
        ("/identity/oidc/assignment/{name}", assignment),
    ]
}

async fn read(call: Call, name: PathParameter) -> Result<ApiResponse, VaultError> {
    let assignment = resource::audited_read::<Assignment>(&call, name_from_path(&name)?).await?;
    let view = json!({"entity_ids": assignment.entity_ids, "group_ids": assignment.group_ids});
    Ok(envelope::ok(&call.caller, &view))
}

async fn write(call: Call, name: PathParameter, body: Body) -> Result<ApiResponse, VaultError> {
    let (name, fields) = (name_from_path(&name)?, Fields::read(&body)?);
    if name == ALLOW_ALL {
        return Err(invalid(format!(
            "modification of assignment {name:?} not allowed"
        )));
    }
    let ids = |field: &Field| -> Result<Option<BTreeSet<String>>, VaultError> {
        let ids = set_field(&fields, field.name, IDS_MAX)?;
        Ok(ids.map(|ids| ids.iter().map(|id| normalize_id(id)).collect()))
    };
    let (entity_ids, group_ids) = (ids(&FIELDS[0])?, ids(&FIELDS[1])?);
    resource::write::<Assignment>(&call, name, |stored_assignment, _, _| {
        let mut assignment = stored_assignment.cloned().unwrap_or_default();
        update(&mut assignment.entity_ids, &entity_ids);
        update(&mut assignment.group_ids, &group_ids);
        Ok(assignment)
    })
    .await?;
    let mut warnings = fields.warnings(&FIELDS);
    if entity_ids
        .iter()
        .chain(&group_ids)
        .any(|ids| ids.contains(EVERY_ID))
    {
        warnings.push(format!(
            "{EVERY_ID:?} matches no ID. To let everyone sign in, use the assignment {ALLOW_ALL:?}."
        ));
    }
    Ok(envelope::no_content(&call.caller, &warnings))
}

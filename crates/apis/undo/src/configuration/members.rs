//! A group's lists of members. History has only their changes, and a write needs them whole.

use super::{Fields, ObjectStep, Successors, list_of};
use conclave_proto::{history::ConfigurationEvent, tasks::MissingPermission};
use conclave_tasks::{Api, ENDS_FIELD, TaskError, api::strings, digest_of, permissions::unless_denied};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

pub(crate) const ENTITIES: &str = "member_entity_ids";
pub(super) const GROUPS: &str = "member_group_ids";
pub(super) const LISTS: [&str; 2] = [ENTITIES, GROUPS];

/// By list and ID: the member's name, and whether they were added or removed.
pub(super) type NetChanges = BTreeMap<(String, String), (String, bool)>;

pub(super) fn net_changes<'a>(events: impl Iterator<Item = &'a ConfigurationEvent>) -> NetChanges {
    let mut changes = NetChanges::new();
    for (list, difference) in events.flat_map(|event| &event.difference.members) {
        for (members, is_added) in [(&difference.added, true), (&difference.removed, false)] {
            for (id, name) in members {
                let key = (list.clone(), id.clone());
                if changes.remove(&key).is_none() {
                    changes.insert(key, (name.clone(), is_added));
                }
            }
        }
    }
    changes
}

/// Adds the lists to a step for an internal group. Returns false if the group has vanished.
pub(super) async fn complete(
    api: &Api,
    step: &mut ObjectStep,
    changes: NetChanges,
    successors: &Successors,
    obstacles: &mut Vec<String>,
) -> Result<bool, TaskError> {
    let Some(target) = step.target.as_mut().filter(|target| target["type"] == "internal") else {
        return Ok(true);
    };
    let mut group = Value::Null;
    if step.current.is_some() {
        let Some(stored_group) = read_group(api, &step.path).await? else {
            return Ok(false);
        };
        group = stored_group;
    }
    for list in LISTS {
        let mut ids = BTreeSet::from_iter(strings(&group[list]));
        if let Some(current) = &mut step.current {
            current.insert(list.to_owned(), json!(ids));
        }
        for ((_, id), (name, was_added)) in changes
            .iter()
            .filter(|((changed_list, _), _)| changed_list == list)
        {
            if *was_added && ids.remove(id) {
                step.members
                    .entry(list.to_owned())
                    .or_default()
                    .removed
                    .insert(id.clone(), name.clone());
            } else if !was_added && !ids.contains(id) {
                if !successors.contains_key(id)
                    && let Some(reason) = why_not_member(api, list, id).await?
                {
                    obstacles.push(format!("{name} does not become a member again: {reason}"));
                    continue;
                }
                ids.insert(id.clone());
                step.members
                    .entry(list.to_owned())
                    .or_default()
                    .added
                    .insert(id.clone(), name.clone());
            }
        }
        target.insert(list.to_owned(), json!(ids));
    }
    drop_ends_of_others(target);
    // Postponing an end can give a membership back too.
    for (id, end) in group[ENDS_FIELD].as_object().into_iter().flatten() {
        let is_postponed = target[ENDS_FIELD][id]
            .as_u64()
            .is_none_or(|end_ms| Some(end_ms) > end.as_u64());
        if is_postponed
            && list_of(target, ENTITIES).contains(id)
            && let Some(reason) = why_not_member(api, ENTITIES, id).await?
        {
            obstacles.push(format!("the membership of {id} keeps its end: {reason}"));
            target[ENDS_FIELD][id] = end.clone();
        }
    }
    Ok(true)
}

/// Reads a group that the plan cannot do without.
pub(super) async fn read_group(api: &Api, path: &str) -> Result<Option<Value>, TaskError> {
    unless_denied(api.read(path).await)?.ok_or_else(|| {
        TaskError::lacking(vec![MissingPermission {
            path: path.to_owned(),
            capabilities: vec!["read".to_owned()],
        }])
    })
}

async fn why_not_member(api: &Api, list: &str, id: &str) -> Result<Option<&'static str>, TaskError> {
    let kind = if list == ENTITIES { "entity" } else { "group" };
    Ok(
        match unless_denied(api.read(&format!("identity/{kind}/id/{id}")).await)? {
            None if list == GROUPS => Some("you may not read whether that group exists"),
            Some(None) if list == GROUPS => Some("that group was deleted"),
            None => Some("you may not read whether they are disabled or deleted"),
            Some(None) => Some("they were deleted"),
            Some(Some(member)) => (member["disabled"] == true).then_some("they are disabled or offboarded"),
        },
    )
}

/// A write may give an end only to a member.
pub(super) fn drop_ends_of_others(group: &mut Fields) {
    if group.contains_key(ENTITIES) {
        let members = list_of(group, ENTITIES);
        if let Some(Value::Object(ends)) = group.get_mut(ENDS_FIELD) {
            ends.retain(|id, _| members.contains(id));
        }
    }
}

/// Whether the response to a read has what `fields` writes.
pub(super) fn is_same_group(group: &Value, fields: &Fields) -> bool {
    let written = fields.keys().map(|field| (field.clone(), group[field].clone()));
    digest_of(&Value::Object(written.collect())) == digest_of(&json!(fields))
}

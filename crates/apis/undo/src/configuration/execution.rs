//! Writes the objects one by one, and stops at the first failure.

use super::{
    Fields, ObjectStep, Successors, UNWRITABLE_FIELDS,
    graph::{Node, node_of},
    members, nesting,
    order::{Phase, Write},
    without,
};
use crate::{record_failure, timeline::object_events};
use conclave_proto::tasks::undo::{UndoStep, UndoStepState};
use conclave_tasks::{Api, TaskError};
use serde_json::json;
use std::{collections::BTreeSet, iter::once};

pub(crate) async fn execute(api: &Api, steps: &[ObjectStep], writes: Vec<Write>, results: &mut [UndoStep]) {
    let mut states: Vec<String> = steps.iter().map(|step| step.state.clone()).collect();
    let (mut new_ids, mut deleted_ids) = (Successors::new(), BTreeSet::<String>::new());
    for Write { phase, index, fields } in writes {
        let (step, result) = (&steps[index], &mut results[index]);
        let api = api.in_namespace(&step.namespace);
        let is_last = fields == step.target;
        let fields = fields.map(|fields| nesting::with_present_ids(fields, &new_ids, &deleted_ids));
        if step.kind == "group"
            && step.current.is_some()
            && !deleted_ids.is_empty()
            && let Err(error) = follow_deletions(&api, step, &deleted_ids, &mut states[index]).await
        {
            return record_failure(result, &error.message);
        }
        // A deleted group is written by name, and its state says nothing about a namesake.
        let group_id = step.member_id.as_ref().map(|id| {
            let successor_id = new_ids.get(id).or(step.has_successor.then_some(id));
            successor_id.cloned().unwrap_or_default()
        });
        let mut outcome = write(&api, step, fields.as_ref(), group_id, &mut states[index]).await;
        if outcome.is_ok() && phase == Phase::NestedGroup {
            outcome = api.read(&step.path).await.map(|group| {
                let id = group.and_then(|group| group["id"].as_str().map(str::to_owned));
                new_ids.extend(step.member_id.clone().zip(id));
            });
        }
        if let (Node::Group(id), None) = (node_of(step), &fields) {
            deleted_ids.insert(id);
        }
        match outcome {
            Ok(()) if is_last => (result.state, result.error) = (UndoStepState::Done, None),
            // The step's second write replaces this.
            Ok(()) if phase == Phase::NestedGroup => {
                record_failure(result, "it was created without its members")
            }
            Ok(()) if step.kind == "policy" => record_failure(
                result,
                "it has an interim text, which may deny requests until you repeat the undo",
            ),
            Ok(()) => record_failure(result, "only its removals were made"),
            Err(error) => return record_failure(result, &error.message),
        }
    }
}

/// Deleting a group removes it from its parents. Updates `state` if nothing else has happened to this step's group.
async fn follow_deletions(
    api: &Api,
    step: &ObjectStep,
    deleted_ids: &BTreeSet<String>,
    state: &mut String,
) -> Result<(), TaskError> {
    let events = object_events(api, &step.object, step.state_ms).await?;
    let Some(position) = events.iter().rposition(|event| event.state == *state) else {
        return Ok(());
    };
    for event in events.into_iter().skip(position + 1) {
        let changes = members::net_changes(once(&event));
        let only_lost_them = event.difference.before == event.difference.after
            && !changes.is_empty()
            && changes.keys().all(|(_, id)| deleted_ids.contains(id));
        if !only_lost_them {
            break;
        }
        *state = event.state;
    }
    Ok(())
}

/// Writes or deletes the object if it has `state`, verifies the result, and updates `state`. `group_id` is the ID that a
/// group must have, or empty if it must not exist.
async fn write(
    api: &Api,
    step: &ObjectStep,
    fields: Option<&Fields>,
    group_id: Option<String>,
    state: &mut String,
) -> Result<(), TaskError> {
    let unverified = |error: TaskError| {
        TaskError::conflict(format!("it was changed, but not verified: {}", error.message))
    };
    let is_verified = match fields {
        None => {
            api.if_state(state).delete(&step.path).await?;
            api.read(&step.path).await.map_err(unverified)?.is_none()
        }
        Some(fields) => {
            let mut body = request_body(api, step, fields).await?;
            body.extend(group_id.map(|id| ("if_id".to_owned(), json!(id))));
            api.if_state(state).write(&step.path, &body).await?;
            verify(api, step, fields, state).await.map_err(unverified)?
        }
    };
    match is_verified {
        true => Ok(()),
        false => Err(TaskError::conflict("it was changed, but is not as planned")),
    }
}

async fn request_body(api: &Api, step: &ObjectStep, fields: &Fields) -> Result<Fields, TaskError> {
    let mut body = fields.clone();
    // No request of an undo can enable a person.
    body.retain(|field, value| !(step.kind == "person" && field == "disabled" && *value == false));
    let requires_cas = |fields: &Fields| fields.get("cas_required") == Some(&json!(true));
    if step.kind == "policy" && step.current.iter().chain([fields]).any(requires_cas) {
        let policy = api.read(&step.path).await?;
        body.insert(
            "cas".to_owned(),
            policy.map_or(json!(-1), |policy| policy["version"].clone()),
        );
    }
    Ok(body)
}

/// History has the object as it was stored, and in the form in which it was written. It lacks only the members.
async fn verify(
    api: &Api,
    step: &ObjectStep,
    fields: &Fields,
    state: &mut String,
) -> Result<bool, TaskError> {
    if step.kind == "group" {
        let group = api.read(&step.path).await?;
        let is_same = group.is_some_and(|group| members::is_same_group(&group, fields));
        // A group that was created again is another object.
        if !is_same || step.current.is_none() {
            return Ok(is_same);
        }
    }
    let Some(event) = object_events(api, &step.object, step.state_ms).await?.pop() else {
        return Ok(false);
    };
    *state = event.state;
    let stored = event
        .difference
        .after
        .map(|stored| without(&stored, &UNWRITABLE_FIELDS));
    Ok(stored == Some(without(fields, &members::LISTS)))
}

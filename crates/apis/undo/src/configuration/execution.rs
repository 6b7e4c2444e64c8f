//! Writes the objects one by one, and stops at the first failure.
//!
//! Members and attached policies are removed first, then the policies get their texts, and only then are members and policies
//! added. So nobody who is to lose a policy gets its earlier text, and nobody who is to get one gets its present text. A
//! nested group that is created again gets its members last, when the policies of its parents already apply to it.

use super::{
    Fields, GRANTING_LISTS, ObjectStep, Successors, UNWRITABLE_FIELDS, list_of, members, narrowed, nesting,
    without,
};
use crate::{record_failure, timeline::latest_event};
use conclave_proto::tasks::undo::{UndoStep, UndoStepState};
use conclave_tasks::{Api, TaskError};
use serde_json::json;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Phase {
    Removal,
    PolicyDeletion,
    PolicyText,
    NestedGroup,
    Addition,
    NestedMembers,
}

pub(crate) async fn execute(api: &Api, steps: &[ObjectStep], results: &mut [UndoStep]) {
    let mut writes = Vec::new();
    for (index, step) in steps.iter().enumerate() {
        writes.extend(
            phases(step, steps)
                .into_iter()
                .map(|(phase, fields)| (phase, index, fields)),
        );
    }
    writes.sort_by_key(|&(phase, index, _)| (phase, index));
    let mut states: Vec<String> = steps.iter().map(|step| step.state.clone()).collect();
    let mut new_ids = Successors::new();
    for (phase, index, fields) in writes {
        let (step, result) = (&steps[index], &mut results[index]);
        let api = api.in_namespace(&step.namespace);
        let is_last = fields == step.target;
        let fields = fields.map(|fields| nesting::with_new_ids(fields, &new_ids));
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
        match outcome {
            Ok(()) if is_last => (result.state, result.error) = (UndoStepState::Done, None),
            // The step's second write replaces this.
            Ok(()) if phase == Phase::NestedGroup => {
                record_failure(result, "it was created without its members")
            }
            Ok(()) => record_failure(result, "only its removals were made"),
            Err(error) => return record_failure(result, &error.message),
        }
    }
}

/// The writes of a step. `None` deletes the object.
fn phases(step: &ObjectStep, steps: &[ObjectStep]) -> Vec<(Phase, Option<Fields>)> {
    let has_parent = |id: &String| steps.iter().any(|parent| nesting::adds_group(parent, id));
    let only = |phase| vec![(phase, step.target.clone())];
    match (&step.current, &step.target) {
        (_, None) if step.kind == "policy" => only(Phase::PolicyDeletion),
        _ if step.kind == "policy" => only(Phase::PolicyText),
        (_, None) => only(Phase::Removal),
        (None, Some(target)) if step.member_id.as_ref().is_some_and(has_parent) => vec![
            (Phase::NestedGroup, Some(nesting::without_members(target))),
            (Phase::NestedMembers, step.target.clone()),
        ],
        (None, _) => only(Phase::Addition),
        (Some(current), Some(target)) => {
            let narrowed = narrowed(current, target);
            if GRANTING_LISTS
                .iter()
                .all(|list| list_of(target, list).is_subset(&list_of(current, list)))
            {
                only(Phase::Removal)
            } else if narrowed == *current {
                only(Phase::Addition)
            } else {
                vec![
                    (Phase::Removal, Some(narrowed)),
                    (Phase::Addition, step.target.clone()),
                ]
            }
        }
    }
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
    let Some(event) = latest_event(api, &step.object, step.state_ms).await? else {
        return Ok(false);
    };
    *state = event.state;
    let stored = event
        .difference
        .after
        .map(|stored| without(&stored, &UNWRITABLE_FIELDS));
    Ok(stored == Some(without(fields, &members::LISTS)))
}

//! Returns a deleted group to its parents, whose policies may restrict its members.
//!
//! The group gets a new ID. Until it has one, the steps of its parents list it by its former ID.

use super::{
    Fields, Finding, ObjectStep, examine,
    lineage::is_restored,
    list_of,
    members::{GROUPS, LISTS, NetChanges},
    narrowed, without,
};
use crate::timeline::{Timeline, Timelines};
use conclave_proto::history::ConfigurationEvent;
use conclave_tasks::{Api, TaskError, api::strings};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// Each round finds the successors of one more level of deleted groups.
const ROUNDS_MAX: usize = 16;

/// By a deleted group's ID: that of the group in its place, or the same if that is yet to be created.
pub(super) type Successors = BTreeMap<String, String>;

/// Examines again the groups that lost a member group which returns. `findings` correspond to `timelines.objects`.
pub(super) async fn examine_parents(
    api: &Api,
    timelines: &Timelines,
    findings: &mut [Finding],
) -> Result<(), TaskError> {
    let mut known = Successors::new();
    for _ in 0..ROUNDS_MAX {
        let successor = |(finding, timeline): (&Finding, &Timeline<ConfigurationEvent>)| {
            let planned_id = || finding.step.as_ref()?.member_id.clone();
            let id = finding.successor_id.clone().or_else(planned_id)?;
            Some((group_id(&timeline.latest().event)?, id))
        };
        let successors: Successors = findings
            .iter()
            .zip(&timelines.objects)
            .filter_map(successor)
            .collect();
        if successors == known {
            break;
        }
        for (finding, timeline) in findings.iter_mut().zip(&timelines.objects) {
            if timeline
                .selected()
                .any(|event| event.difference.members.contains_key(GROUPS))
            {
                *finding = examine(api, timelines, timeline, &successors).await?;
            }
        }
        known = successors;
    }
    Ok(())
}

/// Whether an undo created `group` in place of the one whose last event is `deletion`, and nothing else has changed it.
pub(super) fn is_successor(timelines: &Timelines, deletion: &ConfigurationEvent, group: &Value) -> bool {
    let groups = || {
        let all = timelines.objects.iter().chain(&timelines.other_objects);
        all.filter(|timeline| timeline.first().event.kind == "group")
    };
    let find = |id: &str| groups().find(|timeline| group_id(&timeline.latest().event).as_deref() == Some(id));
    let deleted_id = group_id(deletion).unwrap_or_default();
    let has_lost_it = |timeline: &Timeline<ConfigurationEvent>| {
        let mut changes = timeline
            .0
            .iter()
            .filter_map(|entry| entry.event.difference.members.get(GROUPS));
        changes.any(|members| members.removed.contains_key(&deleted_id))
    };
    // Nesting a group leaves no event of its own, and a title proves nothing. So each parent must be a former one.
    let is_former_parent = |id: &String| match find(id) {
        Some(parent) if is_restored(parent) => {
            groups()
                .any(|former| has_lost_it(former) && former.latest().event.name == parent.first().event.name)
                || has_lost_it(parent)
        }
        Some(parent) => has_lost_it(parent),
        None => timelines
            .hidden_parents
            .get(&deleted_id)
            .is_some_and(|ids| ids.contains(id)),
    };
    let timeline = find(group["id"].as_str().unwrap_or_default());
    timeline.is_some_and(|timeline| {
        is_restored(timeline) && timeline.0.iter().all(|entry| entry.change.is_undo())
    }) && strings(&group["parent_group_ids"]).iter().all(is_former_parent)
}

/// The IDs by which parents list the groups that these steps create.
pub(super) fn new_members(findings: &[Finding]) -> BTreeSet<String> {
    let steps = findings.iter().filter_map(|finding| finding.step.as_ref());
    steps.filter_map(|step| step.member_id.clone()).collect()
}

/// Takes the steps from the deleted groups that had a parent which the caller may not read.
pub(super) fn require_readable_parents(timelines: &Timelines, findings: &mut [Finding]) {
    for (finding, timeline) in findings.iter_mut().zip(&timelines.objects) {
        let parent_ids = group_id(&timeline.latest().event).and_then(|id| timelines.hidden_parents.get(&id));
        if let Some(parent_ids) = parent_ids
            && finding.step.take_if(|step| step.member_id.is_some()).is_some()
        {
            finding.obstacles.extend(parent_ids.iter().map(|id| {
                format!(
                    "it would not return to a parent group, whose policies may restrict its members; that needs read and \
                     update on identity/group/id/{id}"
                )
            }));
        }
    }
}

/// Takes the steps from the deleted groups that one of their parents does not take back.
pub(super) fn require_parents(timelines: &Timelines, findings: &mut [Finding]) {
    // Each group that stays deleted can be the parent of another.
    while let Some((position, parent)) = find_orphan(timelines, findings) {
        findings[position].step = None;
        findings[position].obstacles.push(format!(
            "it would not return to {parent}, whose policies may restrict its members; undo both together"
        ));
    }
}

/// The position of such a group, and its parent's name.
fn find_orphan<'a>(timelines: &'a Timelines, findings: &[Finding]) -> Option<(usize, &'a str)> {
    let objects = || findings.iter().zip(&timelines.objects);
    let is_stuck =
        |finding: &Finding| finding.step.is_none() && (finding.is_conflict || !finding.obstacles.is_empty());
    let stuck = objects().filter_map(|(finding, timeline)| is_stuck(finding).then_some(timeline));
    let unselected = timelines.other_objects.iter();
    let unselected = unselected.filter(|timeline| timeline.latest().event.difference.after.is_some());
    let parents: Vec<_> = stuck
        .chain(unselected)
        .filter(|timeline| timeline.first().event.kind == "group")
        .collect();
    objects().enumerate().find_map(|(position, (finding, timeline))| {
        let (step, deletion) = (finding.step.as_ref()?, timeline.latest());
        // After an interrupted undo, `member_id` is that of the successor.
        let id = group_id(&deletion.event).filter(|_| step.member_id.is_some())?;
        let parent = parents.iter().copied().find(|parent| {
            let mut entries = parent
                .0
                .iter()
                .filter(|entry| entry.change.id == deletion.change.id);
            entries.any(|entry| {
                let difference = &entry.event.difference;
                let groups = difference.members.get(GROUPS);
                difference.is_incomplete || groups.is_some_and(|groups| groups.removed.contains_key(&id))
            })
        })?;
        Some((position, parent.latest().subject.as_str()))
    })
}

/// Takes the steps from the parents of those `expected` groups that are not created after all.
pub(super) fn require_members(expected: &BTreeSet<String>, findings: &mut [Finding]) {
    let missing = expected - &new_members(findings);
    for finding in findings {
        if finding
            .step
            .take_if(|step| missing.iter().any(|id| adds_group(step, id)))
            .is_some()
        {
            finding
                .obstacles
                .push("a group that was its member is not created again".to_owned());
        }
    }
}

pub(super) fn adds_group(step: &ObjectStep, id: &str) -> bool {
    step.members
        .get(GROUPS)
        .is_some_and(|groups| groups.added.contains_key(id))
}

pub(super) fn group_id(event: &ConfigurationEvent) -> Option<String> {
    let id = event.path.as_deref()?.strip_prefix("identity/group/id/");
    id.map(str::to_owned)
}

/// The removal of a group and the addition of its successor cancel each other.
pub(super) fn with_successors(changes: NetChanges, successors: &Successors) -> NetChanges {
    let mut net_changes = NetChanges::new();
    for ((list, id), change) in changes {
        let key = (list, successors.get(&id).cloned().unwrap_or(id));
        if net_changes.remove(&key).is_none() {
            net_changes.insert(key, change);
        }
    }
    net_changes
}

pub(super) fn without_members(group: &Fields) -> Fields {
    narrowed(group, &without(group, &LISTS))
}

/// Replaces former IDs among the member groups, and leaves out those that the undo has deleted.
pub(super) fn with_present_ids(
    mut fields: Fields,
    new_ids: &Successors,
    deleted_ids: &BTreeSet<String>,
) -> Fields {
    if fields.contains_key(GROUPS) {
        let ids = &list_of(&fields, GROUPS) - deleted_ids;
        let ids: BTreeSet<&String> = ids.iter().map(|id| new_ids.get(id).unwrap_or(id)).collect();
        fields.insert(GROUPS.to_owned(), json!(ids));
    }
    fields
}

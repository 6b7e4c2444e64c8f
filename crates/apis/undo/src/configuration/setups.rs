//! Undoes what a task did to a team, an application or single sign-on completely or not at all. Otherwise its objects would no
//! longer match the header of its policy.

use super::Finding;
use crate::timeline::{Timeline, Timelines};
use conclave_proto::history::ConfigurationEvent;
use conclave_tasks::{GROUPS_PATH, managed_paths};
use std::collections::BTreeSet;

/// Takes the steps from the objects of each setup that cannot be undone completely. `findings` correspond to
/// `timelines.objects`.
pub(super) fn keep_together(timelines: &Timelines, findings: &mut [Finding]) {
    for policy in timelines.objects.iter().chain(&timelines.other_objects) {
        let owned_paths = owned_paths(policy);
        if owned_paths.is_empty() {
            continue;
        }
        let policy = &policy.latest().event;
        let is_part = |timeline: &Timeline<ConfigurationEvent>| {
            let event = &timeline.latest().event;
            let path = match event.kind.as_str() {
                "group" => Some(format!("{GROUPS_PATH}{}", event.name)),
                _ => event.path.clone(),
            };
            event.object == policy.object
                || (event.namespace == policy.namespace
                    && path.is_some_and(|path| owned_paths.contains(&path)))
        };
        let is_left_out = |timeline| is_part(timeline) && timeline.selected().next().is_some();
        // The selected events do not reach a group that a later change created in place of the deleted one.
        let is_replaced = |timeline: &Timeline<ConfigurationEvent>| {
            let latest = timeline.latest();
            is_part(timeline)
                && latest.event.kind == "group"
                && latest.event.difference.after.is_none()
                && !latest.is_selected
                && timelines.other_objects.iter().any(|other| {
                    let event = &other.latest().event;
                    is_part(other)
                        && event.kind == "group"
                        && event.name == latest.event.name
                        && event.difference.after.is_some()
                })
        };
        let mut parts: Vec<&mut Finding> = findings
            .iter_mut()
            .zip(&timelines.objects)
            .filter_map(|(finding, timeline)| is_part(timeline).then_some(finding))
            .collect();
        if !timelines.other_objects.iter().any(is_left_out)
            && !timelines.objects.iter().any(is_replaced)
            && parts
                .iter()
                .all(|part| !part.is_conflict && part.obstacles.is_empty())
        {
            continue;
        }
        let command = policy.name.split('-').next().unwrap_or_default();
        for part in &mut parts {
            if part.step.take().is_some() {
                part.obstacles.push(format!(
                    "`conclave {command}` manages it together with other objects, which this undo does not restore; use that \
                     command"
                ));
            }
        }
    }
}

/// The paths that a policy's header listed at any time in its timeline.
fn owned_paths(timeline: &Timeline<ConfigurationEvent>) -> BTreeSet<String> {
    let events = timeline
        .0
        .iter()
        .map(|entry| &entry.event)
        .filter(|event| event.kind == "policy");
    let views = events.flat_map(|event| event.difference.before.iter().chain(&event.difference.after));
    let paths = views.filter_map(|fields| managed_paths(fields.get("policy")?.as_str()?));
    paths.flatten().collect()
}

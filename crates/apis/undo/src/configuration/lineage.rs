//! Joins the timeline of a group that an undo restored to that of the deleted one.
//!
//! The restored group has a new ID, so history lists it as another object. The earlier changes still apply to it.

use super::{
    members::GROUPS,
    nesting::{Successors, group_id},
};
use crate::timeline::{Entry, Timeline, Timelines};
use conclave_proto::history::ConfigurationEvent;
use jiff::Timestamp;
use std::mem::take;

/// A timeline, and whether it belongs to [`Timelines::objects`].
type Object = (Timeline<ConfigurationEvent>, bool);

/// Afterwards, parents list a joined group by its last ID in all their events.
pub(crate) fn join_restored_groups(timelines: &mut Timelines) {
    let selected = take(&mut timelines.objects).into_iter();
    let others = take(&mut timelines.other_objects).into_iter();
    let (mut restored, mut objects): (Vec<Object>, Vec<Object>) = selected
        .map(|timeline| (timeline, true))
        .chain(others.map(|timeline| (timeline, false)))
        .partition(|(timeline, _)| timeline.first().event.kind == "group" && is_restored(timeline));
    restored.sort_by_key(|(timeline, _)| timeline.first().time_ms);
    let mut new_ids = Successors::new();
    for (successor, is_selected) in restored {
        let Some(position) = find_predecessor(&objects, &successor) else {
            objects.push((successor, is_selected));
            continue;
        };
        let (predecessor, was_selected) = &mut objects[position];
        let old_id = group_id(&predecessor.latest().event);
        if let Some((old_id, new_id)) = old_id.zip(group_id(&successor.first().event)) {
            for id in new_ids.values_mut().filter(|id| **id == old_id) {
                id.clone_from(&new_id);
            }
            new_ids.insert(old_id, new_id);
        }
        predecessor.0.extend(successor.0);
        *was_selected |= is_selected;
    }
    for (mut timeline, is_selected) in objects {
        replace_member_ids(&mut timeline, &new_ids);
        match is_selected {
            true => timelines.objects.push(timeline),
            false => timelines.other_objects.push(timeline),
        }
    }
}

/// Whether an undo created the object.
pub(super) fn is_restored(timeline: &Timeline<ConfigurationEvent>) -> bool {
    timeline.first().event.difference.before.is_none() && timeline.first().change.is_undo()
}

/// The position of the deleted group that `successor` continues.
fn find_predecessor(objects: &[Object], successor: &Timeline<ConfigurationEvent>) -> Option<usize> {
    let creation = successor.first();
    let undone = creation.change.undone()?;
    let mut namesakes = Vec::new();
    for (position, (timeline, _)) in objects.iter().enumerate() {
        if is_deleted_namesake(timeline, creation) {
            namesakes.push((position, timeline));
        }
    }
    // `nesting` finishes the undo of a deletion, which returns a group to its parents before it gets its members.
    if namesakes.iter().any(|(_, timeline)| {
        let deletion = timeline.latest();
        deletion.is_selected && (!creation.is_selected || lacks_members(successor, deletion))
    }) {
        return None;
    }
    let to = undone
        .strip_prefix("to ")
        .and_then(|time| time.parse::<Timestamp>().ok());
    let to_ms = to.and_then(|time| u64::try_from(time.as_millisecond()).ok());
    let (position, predecessor) = namesakes.into_iter().find(|(_, timeline)| {
        let first = timeline.first();
        match to_ms {
            Some(to_ms) => {
                (first.event.difference.before.is_some() || first.time_ms < to_ms)
                    && timeline.latest().time_ms >= to_ms
            }
            None => timeline
                .0
                .iter()
                .any(|entry| entry.change.id.eq_ignore_ascii_case(undone)),
        }
    })?;
    // A timeline to reverse begins with a selected event.
    (predecessor.first().is_selected || !creation.is_selected).then_some(position)
}

/// Whether this group once had the name of the created one, and was deleted before that.
fn is_deleted_namesake(
    timeline: &Timeline<ConfigurationEvent>,
    creation: &Entry<ConfigurationEvent>,
) -> bool {
    let latest = timeline.latest();
    latest.event.kind == "group"
        && latest.event.difference.after.is_none()
        && latest.event.namespace == creation.event.namespace
        && latest.time_ms <= creation.time_ms
        && timeline.0.iter().any(|entry| {
            let before = entry.event.difference.before.as_ref();
            before.and_then(|fields| fields.get("name")?.as_str()) == Some(creation.event.name.as_str())
        })
}

/// Whether the undo may have been interrupted before it added the members that the deletion removed.
fn lacks_members(successor: &Timeline<ConfigurationEvent>, deletion: &Entry<ConfigurationEvent>) -> bool {
    let has_members = |entry: &Entry<ConfigurationEvent>| {
        let mut lists = entry.event.difference.members.values();
        lists.any(|members| !members.added.is_empty() || !members.removed.is_empty())
    };
    has_members(deletion)
        && successor
            .0
            .iter()
            .all(|entry| entry.change.is_undo() && !has_members(entry))
}

fn replace_member_ids(timeline: &mut Timeline<ConfigurationEvent>, new_ids: &Successors) {
    for entry in &mut timeline.0 {
        let Some(groups) = entry.event.difference.members.get_mut(GROUPS) else {
            continue;
        };
        for members in [&mut groups.added, &mut groups.removed] {
            for (id, name) in take(members) {
                members.insert(new_ids.get(&id).cloned().unwrap_or(id), name);
            }
        }
    }
}

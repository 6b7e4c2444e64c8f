//! Checks that the mounts in a return to a time are those of that time.

use crate::{
    advice::VisibleMounts,
    obstacle, run_in_order,
    selection::{HIDDEN_REPLACEMENT, directories_of},
    timeline::{Entry, Events},
};
use conclave_proto::{
    history::{ConfigurationEvent, ConfigurationFilter, SecretFilter},
    store::Location,
    tasks::undo::{UndoObstacle, UndoReport, UndoRequest},
};
use conclave_tasks::{Api, TaskError};
use serde_json::{Map, Value};
use std::collections::{BTreeMap, BTreeSet};

/// Lists an obstacle if another mount was at the selected path at that time. A filter selects only the present one.
pub(super) async fn check_location(
    api: &Api,
    request: &UndoRequest,
    to_ms: u64,
    report: &mut UndoReport,
) -> Result<(), TaskError> {
    let location = match (&request.secrets, &request.configuration) {
        (Some(SecretFilter { location, .. }), _) => {
            Location::new(location.namespace.as_deref(), location.mount.as_deref())
        }
        (None, Some(filter)) if filter.mount.is_some() => {
            Location::new(filter.namespace.as_deref(), filter.mount.as_deref())
        }
        _ => return Ok(()),
    };
    if location.is_default() {
        return Ok(());
    }
    let events = events_at(api, &location, to_ms).await?;
    if let Some(obstacle) = replacement(api, &location, &events).await? {
        report.obstacles.push(obstacle);
    } else {
        // A mount of an ancestor can have had the same full path, if the namespace was created or restored since. Neither
        // adds an event at this path.
        let (full_path, mut start) = (location.to_string(), 0);
        for name in location.namespace.iter().flat_map(|path| path.split('/')) {
            let (ancestor, path) = full_path.split_at(start);
            let former_location = Location::new(Some(ancestor), Some(path));
            let events = events_at(api, &former_location, to_ms).await?;
            report
                .obstacles
                .extend(replacement(api, &former_location, &events).await?);
            start += name.len() + 1;
        }
    }
    Ok(())
}

async fn events_at(api: &Api, location: &Location, since_ms: u64) -> Result<Events, TaskError> {
    let namespace = location.namespace.as_deref().unwrap_or_default();
    let path = location.mount.as_deref().unwrap_or("secret");
    Events::at_path(api, namespace, "mount", path, since_ms).await
}

/// `None` if the mount of that time has the path now, or if there was none. `events` are those at the path since then.
async fn replacement(
    api: &Api,
    location: &Location,
    events: &Events,
) -> Result<Option<UndoObstacle>, TaskError> {
    let namespace = location.namespace.as_deref().unwrap_or_default();
    let subject = format!("mount {location}");
    if events.may_hide_replacement() {
        return Ok(Some(obstacle(&subject, HIDDEN_REPLACEMENT)));
    }
    let (first, last) = (events.objects.first(), events.objects.last());
    let earlier = first.and_then(|entry| entry.event.difference.before.as_ref());
    let present = last.and_then(|entry| entry.event.difference.after.as_ref());
    let present = text_field(present, "accessor");
    let Some(accessor) = text_field(earlier, "accessor").filter(|accessor| present != Some(*accessor)) else {
        return Ok(None);
    };

    let mounts = VisibleMounts::read(api, Some(namespace)).await?;
    let move_back = run_in_order(&mounts.move_back(location, present, accessor));
    let restore = restore_advice(&mounts, location, present, accessor);
    let advice = if mounts.contains(namespace, accessor) {
        format!("It was moved. To move it back, {move_back}")
    } else if events.is_restricted {
        // The list may lack a mount that exists.
        format!("If it was moved, {move_back}. {restore}")
    } else {
        format!("It was deleted. {restore}")
    };
    let reason = match present {
        Some(_) => format!("another mount had this path at that time. {advice}"),
        None => format!("the mount of that time is no longer at this path. {advice}"),
    };
    Ok(Some(obstacle(&subject, reason)))
}

/// How to restore a deleted mount at `location`, where the mount with the accessor `present` is now.
fn restore_advice(
    mounts: &VisibleMounts,
    location: &Location,
    present: Option<&str>,
    accessor: &str,
) -> String {
    let steps = run_in_order(&mounts.restore(location, present, accessor));
    format!("If `conclave mount deleted` lists {accessor}, {steps}")
}

/// For configuration without a selected mount: lists the mounts that are gone or replaced since that time, and removes the
/// events in the replacements, which must stay as they are.
pub(super) async fn check_all(
    api: &Api,
    request: &UndoRequest,
    to_ms: u64,
    selected: &mut Vec<Entry<ConfigurationEvent>>,
    report: &mut UndoReport,
) -> Result<(), TaskError> {
    let Some(filter) = request
        .configuration
        .as_ref()
        .filter(|filter| filter.mount.is_none())
    else {
        return Ok(());
    };
    let kind = filter.kind.as_deref();
    if !matches!(kind, None | Some("role" | "user" | "mapping" | "settings")) {
        return Ok(());
    }
    let mounts = ConfigurationFilter {
        namespace: filter.namespace.clone(),
        kind: Some("mount".to_owned()),
        ..ConfigurationFilter::default()
    };
    let events = Events::of_configuration(api, mounts, to_ms, None).await?;
    // Without a kind, the plan has the mounts' own events, and reports hidden ones.
    if let Some(kind) = kind {
        if !events.objects.is_empty() {
            let mounts = VisibleMounts::read(api, filter.namespace.as_deref()).await?;
            list_deleted(&events, &mounts, kind, report);
        }
        if events.has_hidden_events && filter.name.is_none() {
            let reason = "one may be gone since that time, with all that it had; select a mount with --mount";
            report
                .obstacles
                .push(obstacle("mounts that you may not read", reason));
        }
    }

    let changed_paths = BTreeSet::from_iter(events.objects.iter().map(|entry| entry.event.name.as_str()));
    let mut candidates = BTreeSet::from_iter(selected.iter().filter_map(mount_of));
    candidates.retain(|(_, path)| events.has_hidden_events || changed_paths.contains(path.as_str()));
    let mut replaced = BTreeSet::new();
    for (namespace, path) in candidates {
        let location = Location::new(Some(&namespace), Some(&path));
        let path_events = events_at(api, &location, to_ms).await?;
        if let Some(obstacle) = replacement(api, &location, &path_events).await? {
            report.obstacles.push(obstacle);
            replaced.insert((namespace, path));
        }
    }
    selected.retain(|entry| mount_of(entry).is_none_or(|mount| !replaced.contains(&mount)));
    Ok(())
}

/// The namespace and the path of the mount that has an event's object.
fn mount_of(entry: &Entry<ConfigurationEvent>) -> Option<(String, String)> {
    entry.event.namespace.clone().zip(entry.event.mount.clone())
}

/// Lists an obstacle for each mount that can store this kind, and that is gone according to these events.
fn list_deleted(events: &Events, mounts: &VisibleMounts, kind: &str, report: &mut UndoReport) {
    let (mut earlier, mut present) = (BTreeMap::new(), BTreeMap::new());
    for Entry { event, .. } in &events.objects {
        earlier.entry(&event.object).or_insert(event);
        present.insert(
            &event.object,
            text_field(event.difference.after.as_ref(), "accessor"),
        );
    }
    for event in earlier.into_values() {
        let before = event.difference.before.as_ref();
        let mount_type = text_field(before, "type").unwrap_or_default();
        let may_have_kind = match kind {
            "settings" => true,
            "mapping" => event.name.starts_with("auth/"),
            _ => !directories_of(kind, &event.name, mount_type).is_empty(),
        };
        if let Some(accessor) = text_field(before, "accessor")
            && may_have_kind
            && !present.values().any(|other| *other == Some(accessor))
        {
            let advice = match event.namespace.as_deref() {
                Some(namespace) => {
                    let location = Location::new(Some(namespace), Some(&event.name));
                    restore_advice(mounts, &location, present[&event.object], accessor)
                }
                None => "Restore its namespace first".to_owned(),
            };
            let reason = format!(
                "it is gone since that time, with all that it had. {advice}. --mount selects another one"
            );
            report
                .obstacles
                .push(obstacle(&format!("mount {}", event.name), reason));
        }
    }
}

fn text_field<'a>(fields: Option<&'a Map<String, Value>>, name: &str) -> Option<&'a str> {
    fields?.get(name)?.as_str()
}

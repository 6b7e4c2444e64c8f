//! Checks that a namespace which was deleted since a time is back. Its events have no ID, and a filter selects only the present
//! namespace at a path.

use crate::{
    advice::{VisibleMounts, child_path},
    obstacle, run_in_order,
    selection::HIDDEN_REPLACEMENT,
    timeline::{Entry, Events},
};
use conclave_proto::{
    history::{ConfigurationEvent, SecretFilter},
    restore::RemovedNamespaces,
    store::Location,
    tasks::undo::{UndoReport, UndoRequest},
};
use conclave_tasks::{Api, TaskError, permissions::unless_denied};
use conclave_types::RECOVERY_PERIOD;
use jiff::Timestamp;
use std::collections::BTreeSet;

const RECOVERY_PERIOD_MS: u64 = RECOVERY_PERIOD.as_secs() * 1_000;
/// A list of deleted namespaces with this length may be truncated.
const LISTED_MAX: usize = 10_000;

const UNPROVEN: &str = "it was deleted since that time, and the restored one may be another that had this path. Check its \
                        contents, and whether `conclave namespace deleted` still lists the path. `conclave undo CHANGE` \
                        undoes single changes in it";

type NamespaceEntry = Entry<ConfigurationEvent>;

/// Lists an obstacle unless the selected namespace and its ancestors are those of that time.
pub(super) async fn check_location(
    api: &Api,
    request: &UndoRequest,
    to_ms: u64,
    report: &mut UndoReport,
) -> Result<(), TaskError> {
    let (namespace, mount) = match (&request.secrets, &request.configuration) {
        (Some(SecretFilter { location, .. }), _) => (&location.namespace, &location.mount),
        (None, Some(filter)) => (&filter.namespace, &filter.mount),
        (None, None) => return Ok(()),
    };
    let Location { namespace, mount, .. } = Location::new(namespace.as_deref(), mount.as_deref());
    // The first segment of a mount's path can have been a namespace at that time.
    let mount = mount.filter(|path| path != Location::YAML_STORE && !path.starts_with("auth/"));
    let former_child = mount.as_deref().and_then(|path| Some(path.split_once('/')?.0));
    let names = namespace.iter().flat_map(|path| path.split('/'));
    let mut parent = String::new();
    for name in Vec::from_iter(names.chain(former_child)) {
        let path = child_path(&parent, name);
        if let Some(reason) = why_not_back(api, &parent, name, to_ms).await? {
            let subject = format!("namespace {path}/");
            report.obstacles.push(obstacle(&subject, reason));
            break;
        }
        parent = path;
    }
    Ok(())
}

/// Lists an obstacle for each namespace among `selected` that is not the one of that time. The plan compares only their
/// metadata, and lists those that are still deleted.
pub(super) async fn check_children(
    api: &Api,
    selected: &[NamespaceEntry],
    to_ms: u64,
    report: &mut UndoReport,
) -> Result<(), TaskError> {
    let mut returned = BTreeSet::new();
    for entry in selected.iter().filter(|entry| entry.event.kind == "namespace") {
        let Some(parent) = &entry.event.namespace else {
            continue;
        };
        let key = (parent.as_str(), entry.event.name.as_str());
        if is_arrival(entry) {
            returned.insert(key);
        } else if is_deletion(entry) {
            returned.remove(&key);
        }
    }
    for (parent, name) in returned {
        if let Some(reason) = why_not_back(api, parent, name, to_ms).await? {
            let subject = format!("namespace {}/", child_path(parent, name));
            report.obstacles.push(obstacle(&subject, reason));
        }
    }
    Ok(())
}

/// `None` if the namespace of that time has the path now, or if there was none.
async fn why_not_back(api: &Api, parent: &str, name: &str, to_ms: u64) -> Result<Option<String>, TaskError> {
    // A namespace that was deleted before that time can have been restored after it.
    let since_ms = to_ms.saturating_sub(RECOVERY_PERIOD_MS);
    let events = Events::at_path(api, parent, "namespace", name, since_ms).await?;
    if events.may_hide_replacement() {
        let later_events = Events::at_path(api, parent, "namespace", name, to_ms).await?;
        return Ok(later_events
            .may_hide_replacement()
            .then(|| HIDDEN_REPLACEMENT.to_owned()));
    }
    let entries = events.objects.as_slice();
    let (earlier, later) = entries.split_at(entries.partition_point(|entry| entry.time_ms < to_ms));
    let has_existed = later.first().is_some_and(|entry| !is_arrival(entry));
    let first_deletion = later.iter().find(|entry| is_deletion(entry));
    let Some(first_deletion) = first_deletion.filter(|_| has_existed) else {
        return Ok(None);
    };
    let last = later
        .iter()
        .rfind(|entry| is_arrival(entry) || is_deletion(entry));
    let is_restored = last.is_some_and(is_restore);
    let may_have_namesake = events.gaps.iter().any(|gap| gap.until_ms > since_ms)
        || earlier.iter().any(is_deletion)
        || later.iter().any(is_creation);
    if is_restored && !may_have_namesake {
        return Ok(None);
    }

    // Until it can be destroyed, the namespace of that time is either present or listed as deleted.
    let list: Option<RemovedNamespaces> = unless_denied(api.native_get("namespaces/removed").await)?;
    let is_list_complete = list
        .as_ref()
        .is_some_and(|list| list.namespaces.len() < LISTED_MAX);
    // `removed_ms` is slightly before the event of its deletion.
    let is_namesake = |removed_ms: u64| {
        let arrival = later
            .iter()
            .rfind(|entry| is_arrival(entry) && entry.time_ms <= removed_ms);
        arrival.is_some_and(is_creation)
            || removed_ms < since_ms
            || earlier
                .iter()
                .any(|entry| is_deletion(entry) && entry.time_ms >= removed_ms)
    };
    let path = child_path(parent, name);
    // The oldest, because a namesake below a new parent has no events here.
    let original = list
        .iter()
        .flat_map(|list| &list.namespaces)
        .rfind(|namespace| namespace.path == path && !is_namesake(namespace.removed_ms));
    if is_restored {
        let is_restorable = u64::try_from(Timestamp::now().as_millisecond())
            .is_ok_and(|now_ms| now_ms < first_deletion.time_ms + RECOVERY_PERIOD_MS);
        let is_back = is_restorable && is_list_complete && original.is_none();
        return Ok((!is_back).then(|| UNPROVEN.to_owned()));
    }

    let mounts = VisibleMounts::read(api, Some(parent)).await?;
    let mut reason = "it was deleted since that time".to_owned();
    let mut commands = if last.is_some_and(is_arrival) {
        reason.push_str(", and a new one at its path has none of its data. Deleting the new one removes its own secrets and logins");
        mounts.delete_namespace(&path)
    } else {
        mounts.free(&Location::new(Some(parent), Some(name)), None)
    };
    let id = original.map_or("ID", |namespace| namespace.id.as_str());
    commands.push(format!("conclave namespace restore {id}"));
    let steps = run_in_order(&commands);
    Ok(Some(match original {
        Some(_) => format!("{reason}. To restore it, {steps}"),
        None if is_list_complete => format!(
            "{reason}. It can no longer be restored; `conclave backup recover` copies its secrets from a backup"
        ),
        None => format!("{reason}. If `conclave namespace deleted` shows its ID, {steps}"),
    }))
}

fn is_deletion(entry: &NamespaceEntry) -> bool {
    entry.event.difference.after.is_none()
}

/// Whether it is a creation or a restore.
fn is_arrival(entry: &NamespaceEntry) -> bool {
    entry.event.difference.before.is_none()
}

/// A node writes the summary, whereas any caller can choose a change's title.
fn is_restore(entry: &NamespaceEntry) -> bool {
    is_arrival(entry) && entry.summary == "restored"
}

fn is_creation(entry: &NamespaceEntry) -> bool {
    is_arrival(entry) && !is_restore(entry)
}

//! Checks that a namespace which was deleted since a time is back. Its events have no ID, and a filter selects only the present
//! namespace at a path.

use crate::{
    obstacle,
    selection::{HIDDEN_REPLACEMENT, named_filter},
    timeline::{Entry, Events},
};
use conclave_proto::{
    history::ConfigurationEvent,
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

const REPLACED: &str = "it was deleted since that time, and a new one at its path has none of its data. `conclave namespace \
                        deleted` shows the ID for `conclave namespace restore`, which needs the path to be free";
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
    let namespace = match (&request.secrets, &request.configuration) {
        (Some(filter), _) => filter.location.namespace.as_deref(),
        (None, Some(filter)) => filter.namespace.as_deref(),
        (None, None) => None,
    };
    if let Some(namespace) = Location::new(namespace, None).namespace {
        let mut parent = String::new();
        for name in namespace.split('/') {
            let path = child_path(&parent, name);
            if let Some(reason) = why_not_back(api, &parent, name, to_ms).await? {
                let subject = format!("namespace {path}/");
                report.obstacles.push(obstacle(&subject, reason));
                break;
            }
            parent = path;
        }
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
async fn why_not_back(
    api: &Api,
    parent: &str,
    name: &str,
    to_ms: u64,
) -> Result<Option<&'static str>, TaskError> {
    // A namespace that was deleted before that time can have been restored after it.
    let since_ms = to_ms.saturating_sub(RECOVERY_PERIOD_MS);
    let filter = named_filter(parent, "namespace", name);
    let mut events = Events::of_configuration(api, filter.clone(), since_ms, None).await?;
    if events.may_hide_replacement() {
        let later_events = Events::of_configuration(api, filter, to_ms, None).await?;
        return Ok(later_events.may_hide_replacement().then_some(HIDDEN_REPLACEMENT));
    }
    // The filter ignores case, unlike paths.
    events.objects.retain(|entry| entry.event.name == name);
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
    if !last.is_some_and(is_restore) {
        return Ok(Some(REPLACED));
    }
    let may_have_namesake = events.gaps.iter().any(|gap| gap.until_ms > since_ms)
        || earlier.iter().any(is_deletion)
        || later.iter().any(is_creation);
    if !may_have_namesake {
        return Ok(None);
    }

    // Until it can be destroyed, the namespace of that time is either present or listed as deleted.
    let list: Option<RemovedNamespaces> = unless_denied(api.native_get("namespaces/removed").await)?;
    let Some(RemovedNamespaces { namespaces }) = list else {
        return Ok(Some(UNPROVEN));
    };
    let is_restorable = u64::try_from(Timestamp::now().as_millisecond())
        .is_ok_and(|now_ms| now_ms < first_deletion.time_ms + RECOVERY_PERIOD_MS);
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
    let is_back = is_restorable
        && namespaces.len() < LISTED_MAX
        && namespaces
            .iter()
            .all(|namespace| namespace.path != path || is_namesake(namespace.removed_ms));
    Ok((!is_back).then_some(UNPROVEN))
}

fn child_path(parent: &str, name: &str) -> String {
    format!("{parent}/{name}").trim_start_matches('/').to_owned()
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

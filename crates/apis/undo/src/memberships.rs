//! Lists the memberships that an undo of users or people leaves changed.
//!
//! A membership is a part of its group, which such an undo does not select. Restoring it unasked could give access: the group
//! may have more policies than it had then.

use crate::{
    configuration::ENTITIES,
    obstacle,
    timeline::{Entry, Events, configuration_events},
};
use conclave_proto::{
    history::{ConfigurationEvent, ConfigurationFilter},
    tasks::undo::{UndoReport, UndoRequest},
};
use conclave_tasks::{Api, TaskError, permissions::unless_denied};
use conclave_types::{
    shell::{namespace_option, shell_word},
    time::format_time_ms,
};
use serde_json::{Map, Value};
use std::collections::{BTreeMap, BTreeSet};

/// The most people that are read to compare their names. Further ones count as selected.
const READS_MAX: usize = 1_000;

/// A membership's additions minus its removals.
#[derive(Default)]
struct Balance<'a> {
    member_name: &'a str,
    /// Of the events to reverse.
    selected: i64,
    total: i64,
}

/// Lists an obstacle for each group in which a selected person's membership is not as it was.
pub(super) async fn check(
    api: &Api,
    request: &UndoRequest,
    since_ms: u64,
    report: &mut UndoReport,
) -> Result<(), TaskError> {
    let Some(filter) = request
        .configuration
        .as_ref()
        .filter(|filter| matches!(filter.kind.as_deref(), Some("user" | "person")))
    else {
        return Ok(());
    };
    let of_kind = |kind: &str| ConfigurationFilter {
        namespace: filter.namespace.clone(),
        kind: Some(kind.to_owned()),
        ..ConfigurationFilter::default()
    };
    // A change's events of groups can precede those that the filter selects.
    let change = request.change.as_deref();
    let mut groups =
        Events::of_configuration(api, of_kind("group"), request.to_ms.unwrap_or(0), change).await?;
    if groups.has_hidden_events {
        let reason = "their members may have changed too; ask someone who may read them, or who has `audit`";
        report
            .obstacles
            .push(obstacle("groups that you may not read", reason));
    }
    let Some(first_ms) = groups.objects.first().map(|entry| entry.time_ms) else {
        return Ok(());
    };
    if change.is_some() {
        groups = Events::of_configuration(api, of_kind("group"), first_ms, None).await?;
    }
    let mut balances = balances(&groups.objects, change);
    balances.retain(|_, balance| balance.selected * balance.total > 0);

    if let Some(name) = filter.name.as_deref().filter(|_| !balances.is_empty()) {
        let people = configuration_events(api, of_kind("person"), since_ms.min(first_ms)).await?;
        let (mut other_ids, mut seen_ids) = (BTreeSet::new(), BTreeSet::new());
        for (&(namespace, _, id), balance) in &balances {
            if !seen_ids.insert(id)
                || seen_ids.len() > READS_MAX
                || balance.member_name.eq_ignore_ascii_case(name)
            {
                continue;
            }
            if !api.facts().has_token {
                report.needs_token = true;
            } else if is_other_person(&api.in_namespace(namespace), id, name, &people).await? {
                other_ids.insert(id);
            }
        }
        balances.retain(|(_, _, id), _| !other_ids.contains(id));
    }

    let mut members_by_group = BTreeMap::<_, Vec<&str>>::new();
    for (&(namespace, group, _), balance) in &balances {
        let members = members_by_group.entry((namespace, group)).or_default();
        members.push(balance.member_name);
    }
    for ((namespace, group), members) in members_by_group {
        let mut command = match change {
            Some(change) => format!("conclave undo {change} --kind group"),
            None => format!(
                "conclave undo --to {} --kind group --name {}",
                format_time_ms(since_ms),
                shell_word(group)
            ),
        };
        let first = groups.objects.iter().find(|entry| entry.event.name == group);
        if change.is_none() && first.is_some_and(|entry| entry.event.difference.before.is_none()) {
            command.push_str(" --delete-new");
        }
        command.push_str(&namespace_option(namespace));
        let members = match members.len() - 1 {
            0 => members[0].to_owned(),
            count => format!("{} and {count} more", members[0]),
        };
        let reason = format!(
            "the membership of {members} changed too, and belongs to the group; `{command}` undoes it, together with the \
             group's other changes"
        );
        report.obstacles.push(obstacle(&format!("group {group}"), reason));
    }
    Ok(())
}

/// By namespace, group and member ID. A group goes by its last name, because an undo restores a deleted one with a new ID.
fn balances<'a>(
    entries: &'a [Entry<ConfigurationEvent>],
    change: Option<&str>,
) -> BTreeMap<(&'a str, &'a str, &'a str), Balance<'a>> {
    let last_names: BTreeMap<&str, &str> = entries
        .iter()
        .map(|entry| (entry.event.object.as_str(), entry.event.name.as_str()))
        .collect();
    let mut balances = BTreeMap::<_, Balance<'a>>::new();
    for entry in entries {
        let (event, difference) = (&entry.event, &entry.event.difference);
        let (Some(namespace), Some(members)) = (event.namespace.as_deref(), difference.members.get(ENTITIES))
        else {
            continue;
        };
        // Logins decide the members of an external group.
        let mut views = difference.before.iter().chain(&difference.after);
        if views.any(|fields| fields.get("type").is_some_and(|kind| kind == "external")) {
            continue;
        }
        let is_selected = change.is_none_or(|id| id.eq_ignore_ascii_case(&entry.change.id));
        for (members, count) in [(&members.added, 1), (&members.removed, -1)] {
            for (id, name) in members {
                let key = (namespace, last_names[event.object.as_str()], id.as_str());
                let balance = balances.entry(key).or_default();
                balance.member_name = name;
                balance.selected += if is_selected { count } else { 0 };
                balance.total += count;
            }
        }
    }
    balances
}

/// Whether it is certain that neither this entity nor one of its logins has the name, or had it in `events`.
async fn is_other_person(
    api: &Api,
    id: &str,
    name: &str,
    events: &[ConfigurationEvent],
) -> Result<bool, TaskError> {
    let path = format!("identity/entity/id/{id}");
    let Some(entity) = unless_denied(api.read(&path).await)? else {
        return Ok(false);
    };
    let mut views: Vec<&Map<String, Value>> = entity.iter().filter_map(Value::as_object).collect();
    for event in events.iter().filter(|event| event.path.as_ref() == Some(&path)) {
        views.extend(event.difference.before.iter().chain(&event.difference.after));
    }
    Ok(!views.is_empty() && !views.iter().any(|fields| has_name(fields, name)))
}

fn has_name(entity: &Map<String, Value>, name: &str) -> bool {
    let aliases = entity.get("aliases").and_then(Value::as_array);
    let alias_names = aliases.into_iter().flatten().map(|alias| &alias["name"]);
    alias_names
        .chain(entity.get("name"))
        .filter_map(Value::as_str)
        .any(|other| other.eq_ignore_ascii_case(name))
}

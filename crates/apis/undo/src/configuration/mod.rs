//! Plans the steps for configuration. Each writes an object as it was, or deletes it.
//!
//! | module | purpose |
//! |---|---|
//! | `limits` | what an undo never writes or deletes |
//! | `members` | a group's lists of members |
//! | `lineage` | treats a restored group as the one that was deleted |
//! | `nesting` | returns a group that is created again to its parents |
//! | `setups` | keeps the objects of a team, an application or single sign-on together |
//! | `access` | who gains and who loses what |
//! | `graph` | who has which policies, and how a write changes that |
//! | `exposure` | whether someone's rules between two writes may allow too much; interim policies |
//! | `order` | the order of the writes |
//! | `execution` | the writes, and their verification |

mod access;
mod execution;
mod exposure;
mod graph;
mod limits;
mod lineage;
mod members;
mod nesting;
mod order;
mod setups;

pub(super) use access::access_changes;
pub(super) use execution::execute;
pub(super) use lineage::join_restored_groups;
pub(super) use members::ENTITIES;
pub(super) use order::order_writes;

use super::{
    advice::VisibleMounts,
    obstacle, run_in_order,
    timeline::{Timeline, Timelines},
    warn_of_new,
};
use conclave_proto::{
    history::{ConfigurationEvent, MemberDifference, ObjectDifference},
    messages::ErrorCode,
    store::Location,
    tasks::undo::{UndoReport, UndoStep},
};
use conclave_tasks::{Api, GROUPS_PATH, TaskError, api::strings, permissions::Permissions};
use nesting::Successors;
use serde::Serialize;
use serde_json::{Map, Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// An object as it is written, with its members if they change.
type Fields = Map<String, Value>;

/// The fields that a view has for information. Other routes change them.
const UNWRITABLE_FIELDS: [&str; 2] = ["alias", "aliases"];
/// The lists whose items give access.
const GRANTING_LISTS: [&str; 4] = ["policies", "token_policies", members::ENTITIES, members::GROUPS];
/// These steps are sequential, and a task has no time for more.
const OBJECTS_MAX: usize = 2_000;
const NAME_IS_TAKEN: &str = "another group has its name now; rename or delete that one first";

/// What an undo does to one object.
#[derive(Serialize)]
pub(super) struct ObjectStep {
    subject: String,
    kind: String,
    name: String,
    object: String,
    namespace: String,
    path: String,
    /// The state and time of its latest event.
    state: String,
    state_ms: u64,
    /// `None` if it does not exist.
    current: Option<Fields>,
    /// `None` if it is to be deleted.
    target: Option<Fields>,
    /// The changes of its members, with their names.
    members: BTreeMap<String, MemberDifference>,
    /// For a group that is created again: the ID by which the steps of its parents list it.
    member_id: Option<String>,
    /// Whether an interrupted undo has created that group. `member_id` is then its ID.
    has_successor: bool,
}

/// What the plan finds out about one object.
#[derive(Default)]
struct Finding {
    step: Option<ObjectStep>,
    is_conflict: bool,
    /// Why it, or a part of it, cannot be undone.
    obstacles: Vec<String>,
    /// The ID of a group that an earlier undo created in place of this deleted one.
    successor_id: Option<String>,
}

impl ObjectStep {
    pub(super) fn describe(&self) -> UndoStep {
        let action = match (&self.current, &self.target) {
            _ if self.has_successor => "add its members; an earlier undo created it without them",
            (None, _) if self.kind == "group" => "create it again, with a new ID",
            (None, _) => "create it again",
            (_, None) if limits::forbids_creation(&self.kind, &self.path) => {
                "delete it, which cannot be undone"
            }
            (_, None) => "delete it",
            _ => "change it back",
        };
        let shown = |fields: &Option<Fields>| fields.as_ref().map(|fields| without(fields, &members::LISTS));
        let current = if self.has_successor {
            &self.target
        } else {
            &self.current
        };
        UndoStep {
            subject: self.subject.clone(),
            action: action.to_owned(),
            difference: Some(ObjectDifference {
                before: shown(current),
                after: shown(&self.target),
                members: self.members.clone(),
                ..ObjectDifference::default()
            }),
            ..UndoStep::default()
        }
    }

    fn capability(&self) -> &'static str {
        match (&self.current, &self.target) {
            (_, None) => "delete",
            (None, _) if self.kind == "role" => "create",
            _ => "update",
        }
    }
}

pub(super) async fn plan(
    api: &Api,
    timelines: &Timelines,
    deletes_new: bool,
    report: &mut UndoReport,
) -> Result<Vec<ObjectStep>, TaskError> {
    if timelines.objects.len() > OBJECTS_MAX {
        let message = format!(
            "nothing was changed, because an undo takes at most {OBJECTS_MAX} objects; select fewer with --kind"
        );
        return Err(TaskError::new(ErrorCode::TooLarge, message));
    }
    let mut findings = Vec::new();
    for timeline in &timelines.objects {
        findings.push(match api.facts().has_token {
            true => examine(api, timelines, timeline, &Successors::new()).await?,
            false => Finding::impossible("undoing configuration needs a Vault token"),
        });
    }
    if api.facts().has_token {
        nesting::examine_parents(api, timelines, &mut findings).await?;
    }
    report.needs_token |= !api.facts().has_token && !findings.is_empty();

    let successor_ids: Vec<String> = findings
        .iter()
        .filter_map(|finding| finding.successor_id.clone())
        .collect();
    let events = timelines.objects.iter().flat_map(Timeline::selected);
    let additions = events.flat_map(|event| event.difference.members.get(members::ENTITIES));
    let added_ids: BTreeSet<&str> = additions
        .flat_map(|members| members.added.keys())
        .map(String::as_str)
        .collect();
    let mut taken_names = BTreeSet::new();
    for (finding, timeline) in findings.iter().zip(&timelines.objects) {
        if finding.obstacles.iter().any(|reason| reason == NAME_IS_TAKEN) {
            let before = timeline.first().event.difference.before.as_ref();
            let name = before.and_then(|fields| fields.get("name")?.as_str());
            taken_names.insert((timeline.latest().event.namespace.as_deref(), name));
        }
    }
    let mut new_objects = Vec::new();
    for (finding, timeline) in findings.iter_mut().zip(&timelines.objects) {
        let latest = timeline.latest();
        let is_successor = |path: &String| successor_ids.iter().any(|id| path.ends_with(id));
        // Deleting it would leave no group with that name.
        let has_taken_name = latest.event.kind == "group"
            && taken_names.contains(&(
                latest.event.namespace.as_deref(),
                Some(latest.event.name.as_str()),
            ));
        if (has_taken_name || latest.event.path.as_ref().is_some_and(is_successor))
            && timeline.first().event.difference.before.is_none()
        {
            *finding = Finding::default();
        } else if is_only_a_member(timeline, &added_ids) {
            *finding = Finding::default();
            let warning = format!(
                "{} was created to be a member. It stays, and grants nothing.",
                latest.subject
            );
            report.warnings.push(warning);
        } else if !deletes_new
            && timeline.first().event.difference.before.is_none()
            && latest.event.difference.after.is_some()
        {
            *finding = Finding::default();
            new_objects.push(latest.subject.clone());
        }
    }
    warn_of_new(report, &new_objects);
    let new_members = nesting::new_members(&findings);
    nesting::require_readable_parents(timelines, &mut findings);
    setups::keep_together(timelines, &mut findings);
    nesting::require_parents(timelines, &mut findings);
    nesting::require_members(&new_members, &mut findings);

    let (mut steps, mut permissions) = (Vec::new(), BTreeMap::<String, Permissions>::new());
    let mut objects = Vec::from_iter(findings.into_iter().zip(&timelines.objects));
    // Causes come first: a group cannot take back a member that stays deleted.
    objects.sort_by_key(|(_, timeline)| {
        let event = &timeline.latest().event;
        event.kind == "group" && event.difference.after.is_some()
    });
    for (finding, timeline) in objects {
        let subject = &timeline.latest().subject;
        if let Some(namesake) = recreated_group(timelines, timeline) {
            let change = &namesake.first().change.id;
            let reason = format!("it was deleted, and another group has its name now; see change {change}");
            report.obstacles.push(obstacle(subject, reason));
        }
        report.obstacles.extend(
            finding
                .obstacles
                .into_iter()
                .map(|reason| obstacle(subject, reason)),
        );
        report
            .conflicts
            .extend(finding.is_conflict.then(|| timeline.conflict(subject)));
        if let Some(step) = finding.step {
            permissions
                .entry(step.namespace.clone())
                .or_default()
                .require(&step.path, &[step.capability()]);
            steps.push(step);
        }
    }
    for (namespace, permissions) in &permissions {
        permissions.check(&api.in_namespace(namespace)).await?;
    }
    if steps
        .iter()
        .any(|step| step.kind == "role" && step.current.is_some())
    {
        let warning = "An undo revokes nothing. The tokens, certificates and credentials that a role issued stay valid.";
        report.warnings.push(warning.to_owned());
    }
    steps.sort_by(|one, other| one.subject.cmp(&other.subject));
    Ok(steps)
}

/// If the undo reverses the creation of a group that is deleted already: the group that has its name now, and would stay.
fn recreated_group<'a>(
    timelines: &'a Timelines,
    timeline: &Timeline<ConfigurationEvent>,
) -> Option<&'a Timeline<ConfigurationEvent>> {
    let (first, latest) = (&timeline.first().event, &timeline.latest().event);
    if latest.kind != "group" || first.difference.before.is_some() || latest.difference.after.is_some() {
        return None;
    }
    timelines.other_objects.iter().find(|other| {
        let event = &other.latest().event;
        (&event.kind, &event.namespace, &event.name) == (&latest.kind, &latest.namespace, &latest.name)
            && event.difference.after.is_some()
    })
}

/// Whether this is the entity that a user got on joining a group before their first login, which would have created it too.
fn is_only_a_member(timeline: &Timeline<ConfigurationEvent>, added_ids: &BTreeSet<&str>) -> bool {
    let (first, event) = (&timeline.first().event, timeline.last_selected());
    let id = event
        .path
        .as_deref()
        .and_then(|path| path.strip_prefix("identity/entity/id/"));
    let grants_nothing = |fields: &Fields| list_of(fields, "policies").is_empty();
    first.difference.before.is_none()
        && id.is_some_and(|id| added_ids.contains(id))
        && event.difference.after.as_ref().is_some_and(grants_nothing)
}

impl Finding {
    fn impossible(reason: &str) -> Self {
        Self {
            obstacles: vec![reason.to_owned()],
            ..Self::default()
        }
    }

    fn conflict() -> Self {
        Self {
            is_conflict: true,
            ..Self::default()
        }
    }
}

async fn examine(
    api: &Api,
    timelines: &Timelines,
    timeline: &Timeline<ConfigurationEvent>,
    successors: &Successors,
) -> Result<Finding, TaskError> {
    let (latest, first, left) = (
        timeline.latest(),
        &timeline.first().event,
        timeline.last_selected(),
    );
    let (event, before) = (&latest.event, &first.difference.before);
    let writable =
        |fields: &Option<Fields>| fields.as_ref().map(|fields| without(fields, &UNWRITABLE_FIELDS));
    let (target, current) = (writable(before), writable(&event.difference.after));
    if target.is_none() && current.is_none() {
        return Ok(Finding::default());
    }
    if timeline
        .0
        .iter()
        .any(|entry| entry.event.difference.is_incomplete)
    {
        return Ok(Finding::impossible("history lacks its contents"));
    }
    let mut finding = Finding {
        obstacles: limits::omissions(timeline),
        ..Finding::default()
    };
    let member_changes = nesting::with_successors(members::net_changes(timeline.selected()), successors);
    if target == current && member_changes.is_empty() {
        return Ok(finding);
    }
    let (Some(namespace), Some(path)) = (&event.namespace, &event.path) else {
        return Ok(Finding::impossible(limits::MOUNT_IS_GONE));
    };
    if let Some((from, accessor)) = limits::mount_move(timelines, timeline) {
        // A move has an event for each path, and is listed once.
        if current.is_some() {
            return Ok(Finding::default());
        }
        let mounts = VisibleMounts::read(api, Some(namespace.as_str())).await?;
        let commands = mounts.move_back(
            &Location::new(Some(namespace.as_str()), Some(from)),
            None,
            accessor,
        );
        let reason = format!("it was moved. To move it back, {}", run_in_order(&commands));
        return Ok(Finding::impossible(&reason));
    }
    if let Some(reason) = limits::prohibition(timeline, path, current.as_ref(), target.as_ref()) {
        return Ok(Finding::impossible(reason));
    }
    let mut step = ObjectStep {
        subject: latest.subject.clone(),
        kind: event.kind.clone(),
        name: event.name.clone(),
        object: event.object.clone(),
        namespace: namespace.clone(),
        path: path.clone(),
        state: event.state.clone(),
        state_ms: latest.time_ms,
        current,
        target,
        members: BTreeMap::new(),
        member_id: None,
        has_successor: false,
    };
    let left = writable(&left.difference.after);
    let has_interim_text = step.kind == "policy"
        && step.current != left
        && step.current.is_some()
        && step.current == exposure::interim_policy(api, left.as_ref(), step.target.as_ref());
    let has_changed = !(has_interim_text
        || is_on_the_way(step.current.as_ref(), left.as_ref(), step.target.as_ref()))
        || timeline.interleaved().next().is_some()
        || members::net_changes(timeline.others())
            .keys()
            .any(|member| !member_changes.contains_key(member));
    if step.kind == "group" {
        let api = api.in_namespace(namespace);
        if !members::complete(
            &api,
            &mut step,
            member_changes,
            successors,
            &mut finding.obstacles,
        )
        .await?
        {
            return Ok(Finding::conflict());
        }
        if let (None, Some(target)) = (&step.current, &step.target) {
            // A deleted group's ID cannot be used again, and a write by name would replace a namesake.
            step.path = format!("{GROUPS_PATH}{}", target["name"].as_str().unwrap_or_default());
            match members::read_group(&api, &step.path).await? {
                Some(group) if !nesting::is_successor(timelines, event, &group) => {
                    return Ok(Finding::impossible(NAME_IS_TAKEN));
                }
                Some(group) if members::is_same_group(&group, target) => {
                    finding.successor_id = group["id"].as_str().map(str::to_owned);
                    return Ok(finding);
                }
                // An undo was interrupted between its two writes.
                Some(group) if members::is_same_group(&group, &nesting::without_members(target)) => {
                    finding.successor_id = group["id"].as_str().map(str::to_owned);
                }
                Some(_) => return Ok(Finding::impossible(NAME_IS_TAKEN)),
                None => {}
            }
            step.has_successor = finding.successor_id.is_some();
            step.member_id = finding.successor_id.clone().or_else(|| nesting::group_id(event));
        }
    }
    if step.current == step.target {
        return Ok(finding);
    }
    if has_changed {
        return Ok(Finding::conflict());
    }
    finding.step = Some(step);
    Ok(finding)
}

/// Whether each field is as the events `left` it, or as an interrupted undo did.
fn is_on_the_way(current: Option<&Fields>, left: Option<&Fields>, target: Option<&Fields>) -> bool {
    let (Some(current), Some(left), Some(target)) = (current, left, target) else {
        return current == left;
    };
    let narrowed = narrowed(left, target);
    let mut fields = current.keys().chain(left.keys());
    fields.all(|field| {
        [left, target, &narrowed]
            .iter()
            .any(|known| known.get(field) == current.get(field))
    })
}

/// `current` without the policies and members that `target` lacks.
fn narrowed(current: &Fields, target: &Fields) -> Fields {
    let mut fields = current.clone();
    for list in GRANTING_LISTS {
        if let Some(Value::Array(items)) = fields.get_mut(list) {
            let kept = list_of(target, list);
            items.retain(|item| item.as_str().is_some_and(|item| kept.contains(item)));
        }
    }
    members::drop_ends_of_others(&mut fields);
    if target.get("disabled") == Some(&json!(true)) {
        fields.insert("disabled".to_owned(), json!(true));
    }
    fields
}

fn list_of(fields: &Fields, list: &str) -> BTreeSet<String> {
    fields.get(list).into_iter().flat_map(strings).collect()
}

fn without(fields: &Fields, names: &[&str]) -> Fields {
    let mut fields = fields.clone();
    fields.retain(|name, _| !names.contains(&name.as_str()));
    fields
}

//! Plans the steps for secrets. They choose among the stored versions, and read no value.
//!
//! | module | purpose |
//! |---|---|
//! | `goal` | how a secret was before, and the actions that lead there |
//! | `observation` | how secrets are now |
//! | `execution` | sends the actions, and verifies their result |

mod execution;
mod goal;
mod observation;

pub(super) use execution::execute;

use super::{obstacle, timeline::Timeline, warn_of_new};
use conclave_proto::{
    browse::{PermissionsRequest, SecretPermissions},
    history::{SecretAction, SecretEvent},
    messages::ErrorCode,
    printed_name,
    store::Location,
    tasks::{
        MissingPermission,
        undo::{UndoReport, UndoStep},
    },
    views::MountList,
};
use conclave_tasks::{Api, TaskError};
use futures::{StreamExt, TryStreamExt, stream};
use goal::{Action, Decision, Goal};
use serde::{Serialize, de::IgnoredAny};
use serde_json::json;
use std::{
    collections::{BTreeMap, BTreeSet},
    iter::once,
};

/// The concurrent requests of one undo: as many as of an import, and half of a node's default limit for a principal.
const CONCURRENCY: usize = 64;
/// The most secrets that a denial names.
const DENIED_SECRETS_MAX: usize = 256;

/// What an undo does to one secret.
#[derive(Serialize)]
pub(super) struct SecretStep {
    id: String,
    location: Location,
    /// Its name now.
    name: String,
    actions: Vec<Action>,
    #[serde(skip)]
    goal: Goal,
}

impl SecretStep {
    pub(super) fn describe(&self) -> UndoStep {
        let actions: Vec<String> = self.actions.iter().map(Action::to_string).collect();
        UndoStep {
            subject: printed(&self.location, &self.name),
            action: actions.join(", and "),
            ..UndoStep::default()
        }
    }
}

/// The steps, by mount and name.
pub(super) async fn plan(
    api: &Api,
    timelines: &[Timeline<SecretEvent>],
    deletes_new: bool,
    report: &mut UndoReport,
) -> Result<Vec<SecretStep>, TaskError> {
    let mut mounts = BTreeMap::new();
    for timeline in timelines {
        let latest = timeline.latest();
        let Some(location) = &latest.event.location else {
            let reason = "it is not in a KV mount that exists; `conclave mount restore` brings a deleted mount back, with \
                          --to if another mount or a namespace has taken its path";
            report.obstacles.push(obstacle(&latest.subject, reason));
            continue;
        };
        let (_, secrets) = mounts
            .entry(location.to_string())
            .or_insert_with(|| (location, Vec::new()));
        secrets.push((timeline, Goal::of(timeline)));
    }
    let (mut steps, mut new_secrets) = (Vec::new(), Vec::new());
    for (location, mut secrets) in mounts.into_values() {
        secrets.sort_by(|(one, _), (other, _)| one.latest().event.name.cmp(&other.latest().event.name));
        let mut wanted = Vec::new();
        for (timeline, goal) in &secrets {
            wanted.extend([
                (timeline.latest().event.name.as_str(), goal),
                (goal.name.as_str(), goal),
            ]);
        }
        let observations = observation::observe(api, location, &wanted).await?;
        let has_versions = has_versions(api, location).await?;
        let old_secrets = secrets.iter().filter(|(_, goal)| goal.active.is_some());
        let old_names: BTreeSet<String> = old_secrets.map(|(_, goal)| goal.name.clone()).collect();
        for (timeline, mut goal) in secrets {
            let SecretEvent { id, name, .. } = &timeline.latest().event;
            let subject = printed(location, name);
            let decision = goal.decide(timeline, &observations);
            report
                .obstacles
                .extend(goal.omissions.iter().map(|reason| obstacle(&subject, *reason)));
            let rejection = match &decision {
                Decision::Actions(actions) => move_rejection(api, location, timeline, actions).await?,
                _ => None,
            };
            let rejection = rejection.or_else(|| goal.rejection(&decision, observations.get(name)?));
            match decision {
                Decision::Actions(actions) if actions.is_empty() => {}
                // Even soft-deleted, it would keep the name from the earlier secret.
                Decision::Actions(_) if timeline.first().event.is_new && old_names.contains(name) => {
                    let reason = "it stays, because the secret that had its name before cannot return there";
                    report.obstacles.push(obstacle(&subject, reason));
                }
                Decision::Actions(actions)
                    if !deletes_new
                        && goal.active.is_none()
                        && actions.iter().any(Action::is_soft_deletion) =>
                {
                    new_secrets.push(subject)
                }
                Decision::Actions(actions)
                    if !has_versions && actions.iter().any(Action::is_soft_deletion) =>
                {
                    let reason = "a KV v1 mount cannot soft-delete it; `conclave secret destroy` erases it";
                    report.obstacles.push(obstacle(&subject, reason));
                }
                Decision::Actions(_) if rejection.is_some() => {
                    report
                        .obstacles
                        .extend(rejection.map(|reason| obstacle(&subject, reason)));
                }
                Decision::Actions(actions) => {
                    let (id, location, name) = (id.clone(), location.clone(), name.clone());
                    steps.push(SecretStep {
                        id,
                        location,
                        name,
                        actions,
                        goal,
                    });
                }
                Decision::Conflict => report.conflicts.push(timeline.conflict(&subject)),
                Decision::Impossible(reason) => report.obstacles.push(obstacle(&subject, reason)),
            }
        }
    }
    warn_of_new(report, &new_secrets);
    if steps
        .iter()
        .any(|step| step.actions.iter().any(Action::returns_a_value))
    {
        let warning =
            "An undo changes no other system. An earlier value may no longer work, or may have leaked.";
        report.warnings.push(warning.to_owned());
    }
    check_permissions(api, &steps).await?;
    Ok(steps)
}

/// Why the cluster would reject the move among these actions.
async fn move_rejection(
    api: &Api,
    location: &Location,
    timeline: &Timeline<SecretEvent>,
    actions: &[Action],
) -> Result<Option<String>, TaskError> {
    // Only the versions that it gained since can have the numbers of another secret under its former name.
    let has_gained_versions = timeline
        .0
        .iter()
        .any(|entry| entry.event.action == SecretAction::Put);
    let Some(Action::Move { to, .. }) = actions.last().filter(|_| has_gained_versions) else {
        return Ok(None);
    };
    let name = &timeline.latest().event.name;
    let request = json!({ "location": location, "secret": name, "to": to, "dry_run": true });
    match api.native_post::<IgnoredAny>("store/move", &request).await {
        Ok(_) => Ok(None),
        // An earlier action restores it.
        Err(error) if error.code == ErrorCode::NotFound => Ok(None),
        Err(error) if matches!(error.code, ErrorCode::Conflict | ErrorCode::InvalidRequest) => {
            Ok(Some(error.message))
        }
        Err(error) => Err(error),
    }
}

fn printed(location: &Location, name: &str) -> String {
    printed_name::format(&location.to_string(), location.is_default(), name)
}

async fn has_versions(api: &Api, location: &Location) -> Result<bool, TaskError> {
    if location.is_default() {
        return Ok(true);
    }
    let list: MountList = api
        .native_post("mounts/list", &json!({ "namespace": location.namespace }))
        .await?;
    let path = location.to_string();
    Ok(!list.mounts.iter().any(|mount| {
        let is_at_path = Location::new(Some(&mount.namespace), Some(&mount.path)).to_string() == path;
        is_at_path && mount.kv_version == Some(1) && !mount.is_default
    }))
}

async fn check_permissions(api: &Api, steps: &[SecretStep]) -> Result<(), TaskError> {
    // By mount and required actions.
    let mut groups: BTreeMap<(String, BTreeSet<&str>), Vec<&SecretStep>> = BTreeMap::new();
    for step in steps {
        let required = step
            .actions
            .iter()
            .flat_map(Action::permissions)
            .copied()
            .collect();
        groups
            .entry((step.location.to_string(), required))
            .or_default()
            .push(step);
    }
    let mut checks = Vec::new();
    for ((_, required), steps) in &groups {
        for batch in steps.chunks(PermissionsRequest::SECRETS_MAX) {
            checks.push(missing_permissions(api, batch, required));
        }
    }
    let missing: Vec<_> = stream::iter(checks)
        .buffered(CONCURRENCY)
        .boxed()
        .try_collect()
        .await?;
    match Vec::from_iter(missing.into_iter().flatten().take(DENIED_SECRETS_MAX)) {
        missing if missing.is_empty() => Ok(()),
        missing => Err(TaskError::lacking(missing)),
    }
}

/// `steps` are in one mount, and there is at least one.
async fn missing_permissions(
    api: &Api,
    steps: &[&SecretStep],
    required: &BTreeSet<&str>,
) -> Result<Vec<MissingPermission>, TaskError> {
    let (first, others) = (steps[0], Vec::from_iter(steps[1..].iter().map(|step| &step.name)));
    let request = json!({ "location": first.location, "secret": first.name, "other_secrets": others, "actions": required });
    let granted: SecretPermissions = api.native_post("store/permissions", &request).await?;
    let mut missing = Vec::new();
    for (step, actions) in steps
        .iter()
        .zip(once(granted.actions).chain(granted.other_actions))
    {
        let mut capabilities: Vec<String> = required.iter().copied().map(str::to_owned).collect();
        capabilities.retain(|action| !actions.contains(action));
        if !capabilities.is_empty() {
            let path = printed(&step.location, &step.name);
            missing.push(MissingPermission { path, capabilities });
        }
    }
    Ok(missing)
}

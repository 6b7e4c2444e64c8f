//! Reads setups, for `list` and `show`.

use super::{
    POLICIES_PATH, SetupKind, SetupName,
    access::{KvMounts, validate, validate_grants},
    objects::{self, ExistingObject},
    record::{Phase, StoredPolicy},
};
use crate::{
    Api, TaskError,
    permissions::{Permissions, unless_denied},
};
use conclave_proto::{
    messages::ErrorCode,
    tasks::{
        Access, Grant, ListPage, ListRequest, ObjectState, ObjectStatus, SetupState, SetupStatus,
        remaining::SECRET_MOUNT,
    },
    views::DEFAULT_ACCESSOR,
};
use serde::de::DeserializeOwned;

const PAGE_SIZE: usize = 100;
/// Each item takes an audited read of its policy, and one of its role or group.
const PAGE_SIZE_MAX: usize = 200;

/// Returns what a setup's settings give access to.
type AccessOf<S> = fn(&S) -> (&[Access], &[Grant]);

/// A page of the setups of one kind. `to_item` gets the name, the settings and the status of each.
pub(crate) async fn list<S: DeserializeOwned, T>(
    api: &Api,
    kind: SetupKind,
    request: ListRequest,
    access_of: AccessOf<S>,
    to_item: fn(String, S, SetupStatus) -> T,
) -> Result<ListPage<T>, TaskError> {
    let limit = request.limit.unwrap_or(PAGE_SIZE);
    if !(1..=PAGE_SIZE_MAX).contains(&limit) {
        return Err(TaskError::invalid(format!(
            "limit: it must be from 1 to {PAGE_SIZE_MAX}"
        )));
    }
    let (prefix, after) = (format!("{}-", kind.command()), request.after.unwrap_or_default());
    let mut setups = Vec::new();
    for policy in api.list_with_prefix(POLICIES_PATH, &prefix).await? {
        let name = policy.strip_prefix(&prefix).filter(|name| *name > after.as_str());
        setups.extend(name.and_then(|name| SetupName::new(kind, name).ok()));
    }
    setups.sort_unstable_by(|a, b| a.name.cmp(&b.name));
    let mut page = ListPage {
        items: Vec::new(),
        unreadable: Vec::new(),
        next: (setups.len() > limit).then(|| setups[limit - 1].name.clone()),
    };
    setups.truncate(limit);
    let mut rows = Vec::new();
    let (mut all_access, mut all_grants) = (Vec::<Access>::new(), Vec::<Grant>::new());
    for setup in setups {
        match read_policy(api, &setup).await {
            Ok(Some(policy)) if policy.is_managed => match policy.settings::<S>() {
                Some(settings) => {
                    let status = listed_status(api, &policy).await?;
                    let (access, grants) = access_of(&settings);
                    // A forged header must not fail the lookup for all other setups.
                    let needs_mounts = status.state == SetupState::Complete
                        && validate(access).is_ok()
                        && validate_grants(grants).is_ok();
                    if needs_mounts {
                        all_access.extend_from_slice(access);
                        all_grants.extend_from_slice(grants);
                    }
                    rows.push((setup.name, settings, status, needs_mounts.then_some(policy)));
                }
                None => page.unreadable.push(setup.policy()),
            },
            Ok(_) => {}
            Err(error) if error.is_denied() => page.unreadable.push(setup.policy()),
            Err(error) => return Err(error),
        }
    }
    // One lookup serves the whole page.
    let (mut permissions, mut mounts) = (Permissions::default(), None);
    if !all_access.is_empty() || !all_grants.is_empty() {
        mounts = unless_denied(KvMounts::find(api, &mut permissions, &all_access, &all_grants).await)?;
    }
    for (name, settings, mut status, policy) in rows {
        if let (Some(mounts), Some(policy)) = (&mounts, &policy) {
            let (access, grants) = access_of(&settings);
            compare_mounts(&mut status, mounts, &permissions, access, grants, policy);
        } else if status.state == SetupState::Complete {
            add_object(
                &mut status,
                "mount",
                "sys/mounts".to_owned(),
                ObjectState::Unknown,
            );
        }
        status
            .objects
            .retain(|object| object.state == ObjectState::Unknown);
        page.items.push(to_item(name, settings, status));
    }
    Ok(page)
}

/// The settings of a setup that must exist.
pub(crate) async fn settings<S: DeserializeOwned>(
    api: &Api,
    setup: &SetupName,
) -> Result<(S, StoredPolicy), TaskError> {
    let policy = read_policy(api, setup).await?.ok_or_else(|| setup.not_found())?;
    let option = api.namespace_option();
    if !policy.is_managed {
        return Err(setup.not_managed(&option));
    }
    let corrupt = || {
        TaskError::conflict(format!(
            "the header of the policy {0} was edited and cannot be read; undo the edit, or delete it with `conclave policy \
             delete {0}{option}` and add it again with the same settings",
            setup.policy()
        ))
    };
    Ok((policy.settings().ok_or_else(corrupt)?, policy))
}

/// The settings of a setup, the state of each of its objects, and its policy.
pub(crate) async fn show<S: DeserializeOwned>(
    api: &Api,
    setup: &SetupName,
) -> Result<(S, SetupStatus, StoredPolicy), TaskError> {
    let (settings, policy) = settings(api, setup).await?;
    let mut status = policy_status(&policy);
    let state = if policy.is_edited {
        ObjectState::Edited
    } else {
        ObjectState::Intact
    };
    add_object(&mut status, "policy", setup.policy_path(), state);
    add_owned_objects(api, &mut status, &policy).await?;
    Ok((settings, status, policy))
}

/// The status in a list. Its state reflects the setup's objects.
async fn listed_status(api: &Api, policy: &StoredPolicy) -> Result<SetupStatus, TaskError> {
    let mut status = policy_status(policy);
    match add_owned_objects(api, &mut status, policy).await {
        // One header that names an invalid path must not hide all other setups.
        Err(error) if error.code == ErrorCode::InvalidRequest => status.state = SetupState::Edited,
        result => result?,
    }
    Ok(status)
}

/// Reads the objects that the policy's header names, and adds each with its state.
async fn add_owned_objects(
    api: &Api,
    status: &mut SetupStatus,
    policy: &StoredPolicy,
) -> Result<(), TaskError> {
    let record = policy
        .record
        .as_ref()
        .expect("a policy with settings has a record");
    for path in record.paths() {
        let wanted_digest = record.objects.get(&path);
        let state = match ExistingObject::read(api, &path, Some(record)).await {
            Err(error) if error.is_denied() => ObjectState::Unknown,
            Err(error) => return Err(error),
            Ok(None) if wanted_digest.is_some() => ObjectState::Missing,
            Ok(None) => continue,
            Ok(Some(existing)) => match existing.known_digest {
                Some(digest) if wanted_digest == Some(&digest) => ObjectState::Intact,
                Some(_) => ObjectState::Outdated,
                None if record.claims(&path) => ObjectState::Edited,
                None => continue,
            },
        };
        add_object(status, objects::kind_of(&path), path, state);
    }
    Ok(())
}

/// Adds the mounts that were moved, removed or replaced, and marks rules that were written for another KV version. Returns the mounts.
pub(crate) async fn check_mounts(
    api: &Api,
    status: &mut SetupStatus,
    access: &[Access],
    grants: &[Grant],
    policy: &StoredPolicy,
) -> Result<KvMounts, TaskError> {
    let mut permissions = Permissions::default();
    let mounts = KvMounts::find(api, &mut permissions, access, grants).await?;
    compare_mounts(status, &mounts, &permissions, access, grants, policy);
    Ok(mounts)
}

/// Like [`check_mounts`], for mounts that were already looked up with these permissions.
fn compare_mounts(
    status: &mut SetupStatus,
    mounts: &KvMounts,
    permissions: &Permissions,
    access: &[Access],
    grants: &[Grant],
    policy: &StoredPolicy,
) {
    let mut has_all_mounts = true;
    for target in mounts.targets(access, grants) {
        let granted = policy.accessor(&target.key);
        has_all_mounts &= target.accessor.is_some();
        let state = match (&target.accessor, granted) {
            (Some(_), Some(_)) if !target.is_replaced(granted) => continue,
            // The default mount is at this path from the start, so it needs no record.
            (Some(current), None)
                if current == DEFAULT_ACCESSOR && format!("{}/", target.path) == SECRET_MOUNT =>
            {
                continue;
            }
            (Some(_), None) => ObjectState::Unknown,
            (None, _) if permissions.has_denial() => ObjectState::Unknown,
            _ => ObjectState::Missing,
        };
        if state == ObjectState::Missing {
            status.lost_mounts.insert(target.key, granted.cloned());
        }
        let path = format!("sys/mounts/{}", target.path);
        if !status
            .objects
            .iter()
            .any(|object| object.path == path && object.state == state)
        {
            add_object(status, "mount", path, state);
        }
    }
    if has_all_mounts
        && status.state == SetupState::Complete
        && !mounts.is_written_for(&policy.rules, access, grants)
    {
        status.state = SetupState::Incomplete;
        for policy in status.objects.iter_mut().filter(|object| object.kind == "policy") {
            policy.state = ObjectState::Outdated;
        }
    }
}

/// Adds an object to a status, whose state then reflects it.
pub(crate) fn add_object(status: &mut SetupStatus, kind: &str, path: String, state: ObjectState) {
    status.state = match (state, status.state) {
        (ObjectState::Edited, _) => SetupState::Edited,
        (ObjectState::Missing | ObjectState::Outdated, SetupState::Complete) => SetupState::Incomplete,
        (_, setup_state) => setup_state,
    };
    let kind = kind.to_owned();
    status.objects.push(ObjectStatus { kind, path, state });
}

async fn read_policy(api: &Api, setup: &SetupName) -> Result<Option<StoredPolicy>, TaskError> {
    let view = api.read(&setup.policy_path()).await?;
    Ok(view.map(|view| StoredPolicy::from_view(setup, &view)))
}

fn policy_status(policy: &StoredPolicy) -> SetupStatus {
    let state = match policy.record.as_ref().map(|record| record.phase) {
        _ if policy.is_edited => SetupState::Edited,
        Some(Phase::Complete) => SetupState::Complete,
        Some(Phase::Removing) => SetupState::Removing,
        _ => SetupState::Incomplete,
    };
    SetupStatus {
        state,
        revision: policy.revision.clone(),
        ..SetupStatus::default()
    }
}

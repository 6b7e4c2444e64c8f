//! Teams: a policy for some prefixes, and an internal group that has it. The group's members are entities, and the external
//! groups of an identity provider.

mod groups;
pub(crate) mod members;
pub(crate) mod overlaps;
pub(crate) mod roster;

use crate::{
    Api, TaskError, effective,
    permissions::{Permissions, unless_denied},
    setup::{
        SetupKind, SetupName, access,
        auth_mounts::AuthMounts,
        objects::{ENDS_FIELD, OwnedObject, is_entity_id},
        plan::{Expectation, Plan, Wanted},
        provider_groups, status,
    },
};
use conclave_proto::tasks::{
    Access, Grant, ListPage, ListRequest, ObjectState, RemoveRequest, SetupState, SetupStatus, ShowRequest,
    TaskReport,
    teams::{MemberState, OtherMember, ProviderGroup, Team, TeamRequest, TeamResult, TeamSettings, TeamUser},
};
use conclave_vault_client::objects::{Entity, Group};
use futures::FutureExt;
use roster::{OTHERS_MAX, Roster, end_of};
use serde_json::json;
use std::collections::BTreeSet;

pub async fn add(api: Api, request: TeamRequest) -> Result<TeamResult, TaskError> {
    write(&api, request, Expectation::New).boxed().await
}

pub async fn change(api: Api, request: TeamRequest) -> Result<TeamResult, TaskError> {
    write(&api, request, Expectation::Existing).boxed().await
}

pub async fn remove(api: Api, request: RemoveRequest) -> Result<TaskReport, TaskError> {
    let setup = SetupName::new(SetupKind::Team, &request.name)?;
    let plan = Plan::begin(&api, setup, request.dry_run).await?;
    plan.remove(&api, None).boxed().await
}

pub async fn list(api: Api, request: ListRequest) -> Result<ListPage<Team>, TaskError> {
    let mut page = status::list(&api, SetupKind::Team, request, access_of, to_team).await?;
    let mut permissions = Permissions::default();
    let groups = page.items.iter().flat_map(|team| &team.settings.provider_groups);
    let paths = groups.map(|group| group.auth_path.clone()).collect();
    let mounts = AuthMounts::read_at(&api, &mut permissions, paths).await?;
    for Team { settings, status, .. } in &mut page.items {
        roster::name_small_team(&api, &mut settings.users).await?;
        let lacks_provider = settings
            .provider_groups
            .iter()
            .any(|group| groups::provider(&mounts, group).is_none());
        if lacks_provider && permissions.has_denial() {
            status::add_object(status, "auth method", "sys/auth".to_owned(), ObjectState::Unknown);
        } else if lacks_provider && status.state == SetupState::Complete {
            status.state = SetupState::Incomplete;
        }
    }
    Ok(page)
}

pub async fn show(api: Api, request: ShowRequest) -> Result<Team, TaskError> {
    let setup = SetupName::new(SetupKind::Team, &request.name)?;
    let (mut settings, mut status, policy) = status::show::<TeamSettings>(&api, &setup).await?;
    status::check_mounts(&api, &mut status, &settings.access, &settings.grants, &policy).await?;
    let Roster {
        users,
        mut others,
        mut group_ids,
        ..
    } = Roster::read(&api, &setup, &settings.users).await?;
    settings.users = users;
    let mut permissions = Permissions::default();
    let paths = settings
        .groups()
        .into_iter()
        .map(|group| group.auth_path)
        .collect();
    let mounts = AuthMounts::read_at(&api, &mut permissions, paths).await?;
    for group in settings.groups() {
        let lookup = unless_denied(groups::find(&api, &mounts, &group).await)?;
        let path = provider_groups::group_path(&group.auth_path, &group.name);
        match lookup.filter(|_| !permissions.has_denial()) {
            Some(Some(external)) => group_ids.retain(|id| *id != external.id),
            Some(None) => {
                let method_path = format!("sys/auth/{}", group.auth_path);
                if groups::provider(&mounts, &group).is_none()
                    && status.objects.iter().all(|object| object.path != method_path)
                {
                    status::add_object(&mut status, "auth method", method_path, ObjectState::Missing);
                }
                status::add_object(&mut status, "group alias", path, ObjectState::Missing);
                if let Some(external) = groups::find_created(&api, &group).await? {
                    group_ids.retain(|id| *id != external.id);
                }
            }
            None => {
                status::add_object(&mut status, "group alias", path, ObjectState::Unknown);
                group_ids.clear();
            }
        }
    }
    for id in group_ids {
        let mut group = None;
        if others.len() < OTHERS_MAX {
            group = unless_denied(api.read_as::<Group>(&format!("identity/group/id/{id}")).await)?.flatten();
        }
        let name = group.map_or_else(|| id.clone(), |group| group.name);
        others.push(OtherMember {
            id,
            name,
            is_group: true,
        });
    }
    Ok(Team {
        other_members: others,
        effective_access: Some(effective::of_group(&api, &setup.policy()).await),
        ..to_team(request.name, settings, status)
    })
}

async fn write(api: &Api, request: TeamRequest, expectation: Expectation) -> Result<TeamResult, TaskError> {
    let setup = SetupName::new(SetupKind::Team, &request.name)?;
    provider_groups::validate(&request.sso_groups)?;
    let has_groups = !request.sso_groups.is_empty()
        || request
            .provider_groups
            .as_ref()
            .is_some_and(|groups| !groups.is_empty());
    if request.sso_path.is_some() && !has_groups {
        return Err(TaskError::invalid(
            "the path of an auth method needs a group of that method (--sso-group)",
        ));
    }
    members::validate(&request.users)?;
    members::validate(&request.remove_members)?;

    let mut plan = Plan::begin(api, setup.clone(), request.dry_run).await?;
    plan.require_revision(request.revision.as_deref());
    let (old, roster) = match plan.settings::<TeamSettings>() {
        Some(old) => {
            let roster = Roster::read(api, &setup, &old.users).await?;
            (old, roster)
        }
        None => (TeamSettings::default(), Roster::default()),
    };
    let (access, grants, kv_mounts) = access::resolve(
        api,
        &mut plan,
        &request.access,
        request.grants.as_deref(),
        &old.access,
        &old.grants,
        request.accept_mounts,
    )
    .await?;
    let users = members::resolve_with_ends(api, &mut plan, &request.users, &request.until, &roster).await?;
    let (mounts, old_groups) = (
        providers(api, &mut plan.permissions, has_groups).await?,
        old.groups(),
    );
    let groups = groups::wanted(api, &mut plan, &mounts, &request, &old_groups, expectation).await?;
    plan.removal.takes_away =
        request.repeats_removal || access.len() + grants.len() < old.access.len() + old.grants.len();
    compare_users(&mut plan, &roster, &users, &request.remove_members);
    compare_groups(api, &mut plan, &old_groups, &groups).await?;
    let group_ids =
        groups::external_ids(api, &mut plan, &mounts, &groups, &old_groups, &roster.group_ids).await?;
    if groups.is_empty() && users.is_empty() && roster.others.is_empty() {
        plan.warn(format!(
            "{setup} has no members; `conclave team update` adds them with --sso-group or --user"
        ));
    }

    let entity_ids: Vec<String> = users.iter().map(|user| user.id.clone()).collect();
    let mut group = OwnedObject::group(&setup, &entity_ids, &group_ids);
    group.data["policies"] = json!(access::policies(&setup, &grants));
    if roster.users.iter().any(|user| user.until.is_some()) {
        group.data[ENDS_FIELD] = json!({});
    }
    for user in users.iter().filter(|user| user.until.is_some()) {
        group.data[ENDS_FIELD][&user.id] = json!(end_of(user.until.as_deref()).as_millisecond());
    }
    let mut settings = TeamSettings {
        access,
        grants,
        sso_groups: provider_groups::validate(&Vec::from_iter(
            groups.iter().map(|group| group.name.clone()),
        ))?,
        sso_path: groups.first().map(|group| group.auth_path.clone()),
        provider_groups: Vec::new(),
        users,
    };
    if settings.groups() != groups {
        api.facts()
            .require_version_15("a team with groups of several providers")?;
        settings.provider_groups = groups;
    }
    let wanted = Wanted {
        rules: kv_mounts.accepted_rules(&plan, &settings.access, &settings.grants),
        objects: vec![group],
        settings,
    };
    plan.removal
        .member_ids
        .retain(|id| !group_ids.contains(id) && !entity_ids.contains(id));
    let former_ids = plan.removal.member_ids.clone();
    let mut applied = plan.apply(api, expectation, wanted).await?;
    if !request.dry_run {
        let remaining =
            remaining_members(api, &setup, &former_ids, &group_ids, &mut applied.report.warnings).await;
        TaskError::unless_removed(&remaining, &applied.report)?;
    }
    for user in &mut applied.settings.users {
        if let Some(old) = roster.user(&user.id) {
            user.current_name.clone_from(&old.current_name);
            user.state = old.state.filter(|state| match state {
                MemberState::Expired => old.until == user.until,
                MemberState::Removed => applied.status.state == SetupState::Edited,
                MemberState::Offboarded | MemberState::Deleted | MemberState::Unknown => true,
            });
        }
    }
    Ok(TeamResult {
        report: applied.report,
        team: to_team(request.name, applied.settings, applied.status),
    })
}

/// Tells the plan who joins and who leaves. An earlier end date takes access away too.
pub(crate) fn compare_users(plan: &mut Plan, roster: &Roster, users: &[TeamUser], other_ids: &[String]) {
    let (removal, end) = (&mut plan.removal, |user: &TeamUser| end_of(user.until.as_deref()));
    removal.adds |= users
        .iter()
        .any(|user| roster.user(&user.id).is_none_or(|old| end(user) > end(old)));
    for old in &roster.users {
        match users.iter().find(|user| user.id == old.id) {
            Some(user) => removal.has_earlier_end |= end(user) < end(old),
            None => removal.member_ids.extend([old.id.clone()]),
        }
    }
    // One that has left already is checked again, so that a repetition fails while its access remains.
    removal
        .member_ids
        .extend(other_ids.iter().filter(|id| is_entity_id(id)).cloned());
    removal.takes_away |= removal.has_earlier_end || !removal.member_ids.is_empty();
}

/// The same for provider groups.
pub(crate) async fn compare_groups(
    api: &Api,
    plan: &mut Plan,
    old: &[ProviderGroup],
    new: &[ProviderGroup],
) -> Result<(), TaskError> {
    plan.removal.adds |= new.iter().any(|group| !old.iter().any(|old| old.is_same(group)));
    let mut removed = old.to_vec();
    removed.retain(|group| !new.iter().any(|new| new.is_same(group)));
    let mounts = providers(api, &mut Permissions::default(), !removed.is_empty()).await?;
    for group in &removed {
        let by_alias = unless_denied(groups::find(api, &mounts, group).await)?.flatten();
        let created = groups::find_created(api, group).await?;
        plan.removal.takes_away = true;
        plan.removal.has_unknown_group |= by_alias.is_none() && created.is_none();
        plan.removal
            .member_ids
            .extend(by_alias.into_iter().chain(created).map(|group| group.id));
    }
    Ok(())
}

/// The former members who still have the team's policy, other than through its provider groups. One clause each.
pub(crate) async fn remaining_members(
    api: &Api,
    setup: &SetupName,
    former_ids: &BTreeSet<String>,
    group_ids: &[String],
    warnings: &mut Vec<String>,
) -> Vec<String> {
    let (mut remaining, policy) = (Vec::new(), setup.policy());
    for id in former_ids {
        let (noun, name, access) =
            if let Ok(Some(entity)) = api.read_as::<Entity>(&format!("identity/entity/id/{id}")).await {
                if entity.direct_group_ids.iter().any(|id| group_ids.contains(id)) {
                    continue;
                }
                (
                    "user",
                    id.clone(),
                    effective::of_person(api, Some(id), BTreeSet::new()).await,
                )
            } else if let Ok(Some(group)) = api.read_as::<Group>(&format!("identity/group/id/{id}")).await {
                (
                    "group",
                    group.name.clone(),
                    effective::of_group(api, &group.name).await,
                )
            } else {
                continue;
            };
        if access.policies.contains(&policy) {
            remaining.push(format!(
                "the {noun} {name} still has the policy {policy} in another way; see `conclave {noun} show`"
            ));
        } else if access.rows.is_none() {
            warnings.push(format!(
                "it is unknown whether the {noun} {name} has the policy {policy} in another way"
            ));
        }
    }
    remaining
}

/// A team without groups needs no permission to read the auth methods.
async fn providers(
    api: &Api,
    permissions: &mut Permissions,
    has_groups: bool,
) -> Result<AuthMounts, TaskError> {
    match has_groups {
        true => AuthMounts::read(api, permissions).await,
        false => Ok(AuthMounts::default()),
    }
}

fn access_of(settings: &TeamSettings) -> (&[Access], &[Grant]) {
    (&settings.access, &settings.grants)
}

fn to_team(name: String, mut settings: TeamSettings, status: SetupStatus) -> Team {
    settings.provider_groups = settings.groups();
    Team {
        name,
        settings,
        status,
        other_members: Vec::new(),
        effective_access: None,
    }
}

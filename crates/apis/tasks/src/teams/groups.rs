//! A team's provider groups. Each stays with the provider at which it was added, because anyone may have a group of the same
//! name at another.

use crate::{
    Api, TaskError,
    permissions::unless_denied,
    setup::{
        SetupName,
        auth_mounts::{AuthMount, AuthMounts},
        input,
        plan::{Expectation, Plan},
        provider_groups, status,
    },
};
use conclave_proto::{
    kinds::AuthKind,
    messages::ErrorCode,
    tasks::teams::{ProviderGroup, TeamRequest},
};
use conclave_vault_client::objects::Group;
use serde::Deserialize;
use serde_json::json;
use std::collections::BTreeSet;

/// What a team needs of single sign-on, with OIDC or LDAP.
#[derive(Deserialize)]
struct SsoSettings {
    path: String,
}

/// The groups that the team is to have, sorted.
pub(super) async fn wanted(
    api: &Api,
    plan: &mut Plan,
    mounts: &AuthMounts,
    request: &TeamRequest,
    old_groups: &[ProviderGroup],
    expectation: Expectation,
) -> Result<Vec<ProviderGroup>, TaskError> {
    let requested_path = request.sso_path.as_deref().map(input::auth_path).transpose()?;
    let old_paths: BTreeSet<String> = old_groups.iter().map(|group| group.auth_path.clone()).collect();
    let (mut groups, mut new_names) = (Vec::<ProviderGroup>::new(), Vec::new());
    for group in request.provider_groups.iter().flatten() {
        groups.push(ProviderGroup {
            name: group.name.clone(),
            auth_path: input::auth_path(&group.auth_path)?,
        });
    }
    // Without `provider_groups`, a change lists the names that the team keeps, and then those that it gets.
    let lists_old_names = request.provider_groups.is_none() && expectation == Expectation::Existing;
    for name in &request.sso_groups {
        let is_listed = groups.iter().any(|group| group.has_name(name));
        if lists_old_names && !is_listed && old_groups.iter().any(|group| group.has_name(name)) {
            groups.extend(old_groups.iter().filter(|group| group.has_name(name)).cloned());
        } else if !is_listed || requested_path.is_some() {
            new_names.push(name.clone());
        }
    }
    if !new_names.is_empty() {
        let auth_path = match (requested_path, old_paths.first()) {
            (Some(path), _) => path,
            (None, Some(path)) if old_paths.len() == 1 => path.clone(),
            (None, Some(_)) => {
                return Err(TaskError::invalid(
                    "the team has groups of several providers; name that of the new group with --auth-mount",
                ));
            }
            (None, None) => {
                let path = default_path(api, plan, mounts).await?;
                if mounts
                    .matching(|kind| kind == AuthKind::Oidc || kind.has_mappings())
                    .len()
                    > 1
                {
                    plan.warn(format!(
                        "the groups are those of auth/{path}/; --auth-mount selects another provider"
                    ));
                }
                path
            }
        };
        groups.extend(new_names.into_iter().map(|name| ProviderGroup {
            name,
            auth_path: auth_path.clone(),
        }));
    } else if let Some(path) = requested_path.filter(|path| !old_paths.contains(path)) {
        if old_paths.len() > 1 {
            return Err(TaskError::invalid(
                "the team has groups of several providers, so --auth-mount needs --sso-group",
            ));
        }
        plan.warn(format!("this moves all groups of the team to auth/{path}/"));
        groups
            .iter_mut()
            .for_each(|group| group.auth_path.clone_from(&path));
    }
    groups.sort_by_key(|group| (group.name.to_lowercase(), group.auth_path.clone()));
    groups.dedup_by(|group, other| group.is_same(other));
    provider_groups::validate(&Vec::from_iter(groups.iter().map(|group| group.name.clone())))?;
    Ok(groups)
}

/// The IDs of the external groups. A group that the team keeps may have lost its provider, which must not block a change.
pub(super) async fn external_ids(
    api: &Api,
    plan: &mut Plan,
    mounts: &AuthMounts,
    groups: &[ProviderGroup],
    old_groups: &[ProviderGroup],
    member_ids: &[String],
) -> Result<Vec<String>, TaskError> {
    let mut ids = Vec::new();
    for group in groups {
        let path = &group.auth_path;
        if let Some(mount) = provider(mounts, group) {
            // A removal does not restore an alias that was deleted by hand.
            if plan.removal.only_takes_away()
                && matches!(provider_groups::find(api, mount, &group.name).await, Ok(None))
            {
                ids.extend(
                    find_created(api, group)
                        .await?
                        .map(|group| group.id)
                        .filter(|id| member_ids.contains(id)),
                );
            } else {
                ids.extend(
                    provider_groups::find_or_create(api, plan, mount, std::slice::from_ref(&group.name))
                        .await?,
                );
            }
        } else if plan.permissions.has_denial() {
            plan.permissions
                .require(provider_groups::LOOKUP_PATH, &["update"]);
            // Planning continues, so that the error names all missing permissions.
            let mount = AuthMount::planned(path, &json!({ "type": "oidc" }));
            provider_groups::find_or_create(api, plan, &mount, std::slice::from_ref(&group.name)).await?;
        } else if old_groups.iter().any(|old| old.is_same(group)) {
            plan.warn(format!("the provider of the group {group} was deleted or moved; remove the group with --remove-sso-group, and add it at its new provider"));
            ids.extend(
                find_created(api, group)
                    .await?
                    .map(|group| group.id)
                    .filter(|id| member_ids.contains(id)),
            );
        } else {
            plan.reject(TaskError::invalid(format!(
                "there is no OIDC auth method at auth/{path}/, nor one for LDAP or GitHub; name one with --auth-mount"
            )));
        }
    }
    Ok(ids)
}

pub(super) fn provider<'a>(mounts: &'a AuthMounts, group: &ProviderGroup) -> Option<&'a AuthMount> {
    mounts
        .get(&group.auth_path)
        .filter(|mount| mount.reports_groups())
}

/// The external group that has the alias. Aliases are lost with their auth method.
pub(super) async fn find(
    api: &Api,
    mounts: &AuthMounts,
    group: &ProviderGroup,
) -> Result<Option<Group>, TaskError> {
    match provider(mounts, group) {
        Some(mount) => provider_groups::find(api, mount, &group.name).await,
        None => Ok(None),
    }
}

/// The external group that a task created, whatever has become of its alias.
pub(super) async fn find_created(api: &Api, group: &ProviderGroup) -> Result<Option<Group>, TaskError> {
    let path = provider_groups::group_path(&group.auth_path, &group.name);
    Ok(unless_denied(api.read_as(&path).await)?.flatten())
}

/// The auth method of single sign-on, or the only one that reports groups. OIDC comes before LDAP and GitHub.
async fn default_path(api: &Api, plan: &mut Plan, mounts: &AuthMounts) -> Result<String, TaskError> {
    for setup in [SetupName::sso(), SetupName::ldap()] {
        match status::settings::<SsoSettings>(api, &setup).await {
            Ok((sso, _)) => return Ok(sso.path),
            Err(error)
                if matches!(
                    error.code,
                    ErrorCode::NotFound | ErrorCode::Denied | ErrorCode::Conflict
                ) => {}
            Err(error) => return Err(error),
        }
    }
    let mut candidates = mounts.of_kind(AuthKind::Oidc);
    if candidates.is_empty() {
        candidates = mounts.matching(AuthKind::has_mappings);
    }
    plan.reject(TaskError::invalid(match &candidates[..] {
        [mount] => return Ok(mount.path.clone()),
        [] => "a provider's group needs single sign-on; run `conclave sso setup` first",
        [mount, ..] if mount.takes_jwts() => {
            "there are several OIDC auth methods; name one with --auth-mount"
        }
        _ => "there are several LDAP or GitHub auth methods; name one with --auth-mount",
    }));
    Ok("oidc".to_owned())
}

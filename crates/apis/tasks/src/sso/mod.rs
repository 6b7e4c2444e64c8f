//! Single sign-on: an OIDC auth method with one role, and a policy for the administrators.
//! [`ldap`] does the same for a directory.

mod administrators;
pub mod ldap;
pub(crate) mod offboarded;
mod settings;
mod test_login;

pub use offboarded::{offboarded_namesakes, report_offboarded};
pub use test_login::test;

use crate::{
    Api, TaskError,
    node::Discovery,
    permissions::Permissions,
    race::replanning,
    setup::{
        SSO_ROLE, SetupName,
        auth_mounts::{AuthMount, AuthMounts},
        objects::ExistingObject,
        plan::{AuthRemoval, Plan},
        record::Phase,
        status,
    },
};
use administrators::{Administrators, keep_caller_an_administrator, lockout};
use conclave_proto::{
    messages::ErrorCode,
    tasks::{
        EmptyRequest, TaskReport,
        sso::{Sso, SsoRemoveRequest, SsoRequest, SsoResult},
    },
};
use futures::FutureExt;
use serde_json::json;
use settings::StoredSso;

/// The description of the auth method. It marks the method as created by this task.
const DESCRIPTION: &str = "Single sign-on (conclave sso)";

pub async fn set_up(api: Api, request: SsoRequest) -> Result<SsoResult, TaskError> {
    replanning(api, request, write).await
}

pub async fn show(api: Api, _: EmptyRequest) -> Result<Sso, TaskError> {
    let (mut stored, status, _) = status::show::<StoredSso>(&api, &SetupName::sso()).await?;
    let users = &mut stored.settings.admin_users;
    *users = administrators::roster(&api, &SetupName::sso(), users)
        .await?
        .users;
    Ok(stored.describe(status))
}

pub async fn remove(api: Api, request: SsoRemoveRequest) -> Result<TaskReport, TaskError> {
    let mut plan = Plan::begin(&api, SetupName::sso(), request.dry_run).await?;
    if plan.has_policy() {
        keep_caller_an_administrator(&api, &mut plan, &[]).await?;
    }
    let mut auth = None;
    let path = plan.settings::<StoredSso>().map(|stored| stored.settings.path);
    if let Some(mount) = mount_to_remove(&api, &mut plan, path, DESCRIPTION).await? {
        if api.facts().auth_accessor.as_ref() == Some(&mount.accessor) {
            plan.reject(lockout());
        }
        auth = Some(match is_removable(&api, &mut plan, &mount).await? {
            true => AuthRemoval::Method(mount.path),
            false => AuthRemoval::RoleTokens(mount.path),
        });
    }
    plan.remove(&api, auth).boxed().await
}

/// The auth method at the recorded `path` or, if the policy has lost its header, the only one with the task's description.
async fn mount_to_remove(
    api: &Api,
    plan: &mut Plan,
    path: Option<String>,
    description: &str,
) -> Result<Option<AuthMount>, TaskError> {
    if !plan.has_policy() {
        return Ok(None);
    }
    let mounts = AuthMounts::read(api, &mut plan.permissions).await?;
    if let Some(path) = path {
        return Ok(mounts.get(&path).cloned());
    }
    let mut marked = mounts.matching(|_| true);
    marked.retain(|mount| mount.description == description);
    Ok(marked.pop().filter(|_| marked.is_empty()))
}

async fn write(api: Api, request: SsoRequest) -> Result<SsoResult, TaskError> {
    let api = &api;
    let mut stored = StoredSso::from_request(&request, api.facts())?;
    let mut plan = Plan::begin(api, SetupName::sso(), request.dry_run).await?;
    plan.require_revision(request.revision.as_deref());
    let old: Option<StoredSso> = plan.settings();
    if let Some(old) = &old {
        if plan.moved_from.as_ref() == Some(&stored.settings.path) {
            stored.settings.path.clone_from(&old.settings.path);
        }
        check_same_people(&mut plan, old, &stored, request.same_subjects);
    }
    let mounts = AuthMounts::read(api, &mut plan.permissions).await?;
    let enable =
        json!({ "type": "oidc", "description": DESCRIPTION, "config": { "listing_visibility": "unauth" } });
    let mount = mounts.use_or_enable(&mut plan, &stored.settings.path, enable, "--auth-mount");
    if mount.exists && mount.description != DESCRIPTION {
        check_foreign_mount(api, &mut plan, &mount).await?;
    }
    if let Some(discovery) = discover(api, &mut plan, &mount, &stored, old.as_ref()).await? {
        stored.complete(&discovery, request.scopes.is_none())?;
        let has_new_client = old
            .as_ref()
            .is_some_and(|old| old.settings.client_id != request.client_id);
        if has_new_client && discovery.has_pairwise_subjects && !request.same_subjects {
            reject_new_subjects(api, &mut plan, &mount).await?;
        }
    }

    let admin_groups = &stored.settings.admin_groups;
    let administrators = Administrators::plan(
        api,
        &mut plan,
        &mount,
        admin_groups,
        request.admin_users,
        request.repeats_removal,
    )
    .boxed()
    .await?;
    stored.settings.admin_users.clone_from(&administrators.users);
    let objects = vec![stored.config(&mount, request.client_secret)?, stored.role()];
    for warning in stored.warnings(&mount, &plan.namespace_option) {
        plan.warn(warning);
    }
    let is_new = !mount.exists || plan.phase() == Some(Phase::Adding);
    let mut applied = administrators.apply(api, plan, stored, objects).await?;
    if is_new {
        offboarded::warn_of_new_method(api, &mount, &mut applied.report)
            .boxed()
            .await;
    }
    administrators::add_current_names(api, &SetupName::sso(), &mut applied.settings.settings.admin_users)
        .await;
    Ok(SsoResult {
        report: applied.report,
        sso: applied.settings.describe(applied.status),
    })
}

/// Checks the issuer. One that worked before may be down, because that must not keep anyone from changing the administrators.
async fn discover(
    api: &Api,
    plan: &mut Plan,
    mount: &AuthMount,
    stored: &StoredSso,
    old: Option<&StoredSso>,
) -> Result<Option<Discovery>, TaskError> {
    let (issuer, ca) = (&stored.settings.issuer, &stored.settings.issuer_ca);
    let result = mount
        .discover(api, plan, issuer, ca.as_deref().unwrap_or_default())
        .await;
    match (
        result,
        old.filter(|old| old.settings.issuer == *issuer && old.settings.issuer_ca == *ca),
    ) {
        (Err(error), Some(old))
            if error.code == ErrorCode::InvalidRequest && plan.phase() != Some(Phase::Adding) =>
        {
            plan.warn(error.message);
            Ok(Some(Discovery {
                has_browser_login: true,
                // Unknown, so it is assumed.
                has_pairwise_subjects: true,
                scopes: old.settings.scopes.clone(),
                algorithms: old.algorithms.clone(),
            }))
        }
        (result, _) => result,
    }
}

/// People are identified by the auth method and their subject, so neither may change its meaning.
fn check_same_people(plan: &mut Plan, old: &StoredSso, new: &StoredSso, has_same_subjects: bool) {
    let (old, new) = (&old.settings, &new.settings);
    if old.path != new.path && plan.moved_from.is_some() {
        plan.reject(TaskError::conflict(format!(
            "the auth method was moved to auth/{0}/; pass --auth-mount {0}",
            old.path
        )));
    } else if old.path != new.path {
        plan.reject(TaskError::conflict(format!(
            "single sign-on is set up at auth/{}/; run `conclave sso delete{}` before you choose another path",
            old.path, plan.namespace_option
        )));
    }
    if old.issuer != new.issuer && !has_same_subjects {
        plan.reject(TaskError::conflict(format!(
            "single sign-on is set up for the issuer {}. At another one, the same subject may be another person, who would \
             get the first one's access. Run `conclave sso delete{}` first, or pass --same-subjects if only the provider's \
             address changed",
            old.issuer, plan.namespace_option
        )));
    }
}

/// Rejects a client that may give everyone a new subject. Before the first login, it only corrects a mistake.
async fn reject_new_subjects(api: &Api, plan: &mut Plan, mount: &AuthMount) -> Result<(), TaskError> {
    if ldap::check::may_have_users(api, &mount.accessor).await? {
        plan.reject(TaskError::conflict(format!(
            "the provider may give each client its own (pairwise) subjects, as Entra ID does. With a new client ID everyone \
             would be a new person: named members would lose their teams, and offboarded people could log in. Keep the client \
             and replace its secret, run `conclave sso delete{}` to start again, or pass --same-subjects if both clients get the \
             same sub",
            plan.namespace_option
        )));
    }
    Ok(())
}

/// An auth method that someone else enabled can be used only if they did not configure it.
async fn check_foreign_mount(api: &Api, plan: &mut Plan, mount: &AuthMount) -> Result<(), TaskError> {
    let path = mount.config_path();
    let is_recorded = plan.record().is_some_and(|record| record.claims(&path));
    if !is_recorded && plan.permissions.read(api, &path).await?.is_some() {
        plan.reject(TaskError::conflict(format!(
            "the configuration {path} was not created by this task. Choose another --auth-mount, or keep using it: `conclave team create \
             --sso-group` works with any OIDC auth method"
        )));
    }
    Ok(())
}

/// Whether this task enabled the auth method, and no other role uses it.
async fn is_removable(api: &Api, plan: &mut Plan, mount: &AuthMount) -> Result<bool, TaskError> {
    if mount.description != DESCRIPTION {
        return Ok(false);
    }
    let path = format!("auth/{}/role/", mount.path);
    let roles = plan.permissions.tolerate(&path, "list", api.list(&path).await)?;
    Ok(roles.iter().all(|role| role == SSO_ROLE)
        && (may_delete(api, mount).await? || has_own_config(api, plan, mount).await? != Some(false)))
}

/// Without this permission, an edited auth method stays, and the rest of the setup is removed.
async fn may_delete(api: &Api, mount: &AuthMount) -> Result<bool, TaskError> {
    let mut permissions = Permissions::default();
    permissions.require(&format!("sys/auth/{}", mount.path), &["delete", "sudo"]);
    Ok(permissions.missing(api).await?.is_empty())
}

/// Whether the auth method's configuration is as the task wrote it. `None` if it has none.
async fn has_own_config(api: &Api, plan: &mut Plan, mount: &AuthMount) -> Result<Option<bool>, TaskError> {
    let path = mount.config_path();
    let config = ExistingObject::read(api, &path, plan.record()).await;
    Ok(plan
        .permissions
        .tolerate(&path, "read", config)?
        .map(|config| config.known_digest.is_some()))
}

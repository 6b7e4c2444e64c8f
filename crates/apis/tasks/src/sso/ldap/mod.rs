//! Single sign-on with LDAP: an LDAP auth method, and a policy for the administrators.

pub(crate) mod check;
mod settings;

use super::administrators::{self, Administrators, keep_caller_an_administrator, lockout};
use crate::{
    Api, TaskError,
    permissions::unless_denied,
    race::replanning,
    setup::{
        SetupName,
        auth_mounts::{AuthMount, AuthMounts},
        objects::OwnedObject,
        plan::{AuthRemoval, Plan},
        record::Phase,
        status,
    },
};
use conclave_proto::tasks::{
    EmptyRequest, Step, StepOutcome, TaskReport,
    sso::{Directory, DirectoryRequest, DirectoryResult, DirectorySettings, SsoRemoveRequest},
};
use futures::FutureExt;
use serde_json::json;

/// The description of the auth method. It marks the method as created by this task.
const DESCRIPTION: &str = "Company directory (conclave sso ldap)";

pub async fn set_up(api: Api, request: DirectoryRequest) -> Result<DirectoryResult, TaskError> {
    replanning(api, request, write).await
}

pub async fn show(api: Api, _: EmptyRequest) -> Result<Directory, TaskError> {
    let (mut settings, status, _) = status::show::<DirectorySettings>(&api, &SetupName::ldap()).await?;
    settings.admin_users = administrators::roster(&api, &SetupName::ldap(), &settings.admin_users)
        .await?
        .users;
    Ok(Directory { settings, status })
}

pub async fn remove(api: Api, request: SsoRemoveRequest) -> Result<TaskReport, TaskError> {
    let mut plan = Plan::begin(&api, SetupName::ldap(), request.dry_run).await?;
    if plan.has_policy() {
        keep_caller_an_administrator(&api, &mut plan, &[]).await?;
    }
    let mut auth = None;
    let path = plan.settings::<DirectorySettings>().map(|settings| settings.path);
    if let Some(mount) = super::mount_to_remove(&api, &mut plan, path, DESCRIPTION).await? {
        if api.facts().auth_accessor.as_ref() == Some(&mount.accessor) {
            plan.reject(lockout());
        }
        auth = Some(match is_removable(&api, &mut plan, &mount).await? {
            true => AuthRemoval::Method(mount.path),
            false => AuthRemoval::Replaced(mount.path),
        });
    }
    plan.remove(&api, auth).boxed().await
}

async fn write(api: Api, request: DirectoryRequest) -> Result<DirectoryResult, TaskError> {
    let api = &api;
    let mut settings = settings::from_request(&request)?;
    let mut plan = Plan::begin(api, SetupName::ldap(), request.dry_run).await?;
    plan.require_revision(request.revision.as_deref());
    let old: Option<DirectorySettings> = plan.settings();
    let mounts = AuthMounts::read(api, &mut plan.permissions).await?;
    if let Some(old) = &old {
        if plan.moved_from.as_ref() == Some(&settings.path) {
            settings.path.clone_from(&old.path);
        }
        check_same_path(&mut plan, old, &settings);
        if !request.same_users && !settings::has_same_users(old, &settings) {
            reject_if_used(api, &mut plan, mounts.get(&old.path)).await?;
        }
    }
    let enable =
        json!({ "type": "ldap", "description": DESCRIPTION, "config": { "listing_visibility": "unauth" } });
    let mount = mounts.use_or_enable(&mut plan, &settings.path, enable, "--auth-mount");
    let administrators = Administrators::plan(
        api,
        &mut plan,
        &mount,
        &settings.admin_groups,
        request.admin_users,
        request.repeats_removal,
    )
    .boxed()
    .await?;
    settings.admin_users.clone_from(&administrators.users);
    let objects = vec![settings::config(&settings, &mount, request.bind_password)?];
    let was_tried = try_before_writing(api, &mut plan, &mount, &objects[0]).await?;
    if !mount.is_listed {
        plan.warn(format!(
            "the console's login page offers this method by itself only after `conclave auth update {} --listed true{}`",
            mount.path, plan.namespace_option
        ));
    }
    let is_new = !mount.exists || plan.phase() == Some(Phase::Adding);
    let applied = administrators.apply(api, plan, settings, objects).await?;
    let (mut report, mut settings, status) = (applied.report, applied.settings, applied.status);
    if is_new {
        super::offboarded::warn_of_new_method(api, &mount, &mut report)
            .boxed()
            .await;
    }
    administrators::add_current_names(api, &SetupName::ldap(), &mut settings.admin_users).await;
    if !was_tried {
        check_directory(api, &mount, &mut report).await?;
    }
    Ok(DirectoryResult {
        report,
        directory: Directory { settings, status },
    })
}

/// Keeps a configuration that does not work from replacing one that does. Returns false if it cannot be tried yet: without
/// the auth method, the password or the permission.
async fn try_before_writing(
    api: &Api,
    plan: &mut Plan,
    mount: &AuthMount,
    config: &OwnedObject,
) -> Result<bool, TaskError> {
    let password = config.secret.as_ref().and_then(|secret| secret.value.as_ref());
    let Some(password) = password.filter(|_| mount.exists) else {
        return Ok(false);
    };
    let result = match check::try_config(api, &format!("auth/{}/", mount.path), &config.data, password).await
    {
        Err(error) if error.is_denied() => return Ok(false),
        result => result?,
    };
    let failures = result.failures();
    if failures.len() == result.servers.len() {
        plan.reject(TaskError::invalid(format!(
            "nothing was changed, because nobody could log in with these settings: {}",
            failures.join("; ")
        )));
    }
    for failure in failures {
        plan.warn(format!("logins fail at {failure}"));
    }
    Ok(true)
}

/// Has a node try the stored configuration. Only a new one must work, because a directory that is down must not keep anyone
/// from changing the administrators.
async fn check_directory(api: &Api, mount: &AuthMount, report: &mut TaskReport) -> Result<(), TaskError> {
    let is_change = |step: &Step| step.path == mount.config_path() && step.outcome != StepOutcome::Unchanged;
    let is_new = report.steps.iter().any(is_change);
    if is_new && report.dry_run {
        let warning =
            "the directory was not contacted, because that needs the auth method and the bind password";
        report.warnings.push(warning.to_owned());
        return Ok(());
    }
    let result = match check::run(api, &format!("auth/{}/", mount.path), None).await {
        Ok(result) => result,
        Err(error) => {
            let warning = format!("whether the directory works is unknown: {}", error.message);
            report.warnings.push(warning);
            return Ok(());
        }
    };
    let failures = result.failures();
    if is_new && failures.len() == result.servers.len() {
        let message = format!(
            "the settings are stored, but nobody can log in until they are corrected: {}",
            failures.join("; ")
        );
        return Err(TaskError::invalid(message).after(&report.steps));
    }
    let warnings = failures.iter().map(|failure| format!("logins fail at {failure}"));
    report.warnings.extend(warnings);
    Ok(())
}

fn check_same_path(plan: &mut Plan, old: &DirectorySettings, new: &DirectorySettings) {
    if old.path != new.path {
        plan.reject(TaskError::conflict(match plan.moved_from.is_some() {
            true => format!(
                "the auth method was moved to auth/{0}/; pass --auth-mount {0}",
                old.path
            ),
            false => format!(
                "LDAP is set up at auth/{}/; run `conclave sso ldap delete{}` before you choose another path",
                old.path, plan.namespace_option
            ),
        }));
    }
}

/// Rejects settings under which a name may mean another person. Before the first login, they only correct a mistake.
async fn reject_if_used(api: &Api, plan: &mut Plan, mount: Option<&AuthMount>) -> Result<(), TaskError> {
    let Some(mount) = mount else {
        return Ok(());
    };
    if check::may_have_users(api, &mount.accessor).await? {
        plan.reject(TaskError::conflict(format!(
            "people are identified by their name in the directory. With other servers, another user DN or another attribute, \
             the same name may be another person, who would get the first one's access. Run `conclave sso ldap delete{}` first, \
             or pass --same-users if each name keeps its meaning",
            plan.namespace_option
        )));
    }
    Ok(())
}

/// Whether the auth method is deleted too. It has no roles, so only that ends the logins.
async fn is_removable(api: &Api, plan: &mut Plan, mount: &AuthMount) -> Result<bool, TaskError> {
    let is_own = mount.description == DESCRIPTION;
    let may_delete = super::may_delete(api, mount).await?;
    if !(is_own || (may_delete && has_same_directory(api, plan, mount).await?)) {
        return Ok(false);
    }
    let mut count = 0;
    for kind in ["users", "groups"] {
        let mappings = unless_denied(api.list(&format!("auth/{}/{kind}/", mount.path)).await)?;
        count += mappings.map_or(0, |names| names.len());
    }
    if !may_delete {
        // For an unedited method, the task fails and names the permission.
        return Ok(count == 0 && super::has_own_config(api, plan, mount).await? != Some(false));
    }
    if count > 0 {
        plan.warn(format!(
            "user and group mappings that are deleted with auth/{}/: {count}",
            mount.path
        ));
    }
    Ok(true)
}

/// Whether the auth method still has the task's service account and users, whatever else was edited.
async fn has_same_directory(api: &Api, plan: &mut Plan, mount: &AuthMount) -> Result<bool, TaskError> {
    let config = plan
        .permissions
        .read(api, &mount.config_path())
        .await?
        .unwrap_or_default();
    Ok(plan
        .settings::<DirectorySettings>()
        .is_some_and(|settings| config["binddn"] == settings.bind_dn && config["userdn"] == settings.user_dn))
}

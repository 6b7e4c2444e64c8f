//! `users/add`, `users/password` and `users/remove`: people who log in with a password.

use super::{
    Running,
    administrators::{Cover, Departure},
    directory::{self, Account, USERPASS},
    inquiry::{AuthMount, Inquiry},
    passwords::{random_password, write_password},
    step,
    tokens::{self, Holder},
};
use crate::{Api, TaskError, permissions::Permissions, race::replanning};
use conclave_proto::tasks::{
    SecretText, Step, StepOutcome, TaskReport,
    people::{AddUserRequest, PasswordRequest, Person, PersonResult, RemoveUserRequest, is_record_name},
};
use conclave_vault_client::{Reason, objects::Role};
use futures::FutureExt;
use serde::Serialize;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};

/// bcrypt ignores the rest.
const PASSWORD_BYTES_MAX: usize = 72;
const POLICIES_MAX: usize = 100;
/// A working day, as with single sign-on.
const LOGIN_TTL: &str = "8h";

/// A user, who need not exist.
struct User {
    name: String,
    /// Its accessor is empty if it is not enabled yet.
    mount: AuthMount,
}

#[derive(Serialize)]
struct NewUser<'a> {
    password: &'a SecretText,
    token_policies: &'a BTreeSet<String>,
    token_ttl: &'a str,
    token_max_ttl: &'a str,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    allow_password_change: bool,
}

impl<'a> NewUser<'a> {
    fn new(api: &Api, password: &'a SecretText, token_policies: &'a BTreeSet<String>) -> Self {
        Self {
            password,
            token_policies,
            token_ttl: LOGIN_TTL,
            token_max_ttl: LOGIN_TTL,
            allow_password_change: api.facts().has_version_15(),
        }
    }
}

pub fn add_user(api: Api, request: AddUserRequest) -> Running<PersonResult> {
    replanning(api, request, try_add_user)
}

fn try_add_user(api: Api, request: AddUserRequest) -> Running<PersonResult> {
    async move {
        check_password(request.password.as_ref())?;
        let policies = checked_policies(&request.policies)?;
        let inquiry = Inquiry::begin(api).await?;
        let mut user = User::locate(&inquiry, &request.name, request.auth_path.as_deref()).await?;
        let mut report = plan_addition(&inquiry, &user, &policies).await?;
        report.dry_run = request.dry_run;
        let mut password = None;
        if !request.dry_run
            && report
                .steps
                .iter()
                .any(|step| step.outcome == StepOutcome::Created)
        {
            let new_password = request.password.clone().unwrap_or_else(random_password);
            if !user.is_mounted() {
                inquiry
                    .api
                    .write(&user.mount_route(), &json!({ "type": USERPASS }))
                    .await?;
                user = User::locate(&inquiry, &user.name, Some(&user.mount.path)).await?;
            }
            let body = NewUser::new(&inquiry.api, &new_password, &policies);
            let reply = inquiry.api.write(&user.path(), &body).await;
            reply.map_err(|error| error.after(&report.steps[..report.steps.len() - 1]))?;
            password = request.password.is_none().then_some(new_password);
        }
        if !request.dry_run {
            report.steps.iter_mut().for_each(|step| step.data = None);
        }
        Ok(PersonResult {
            report,
            person: Some(user.to_person()),
            password,
        })
    }
    .boxed()
}

/// The steps of an addition. The user's is the last.
async fn plan_addition(
    inquiry: &Inquiry,
    user: &User,
    policies: &BTreeSet<String>,
) -> Result<TaskReport, TaskError> {
    let (api, path, name) = (&inquiry.api, user.path(), &user.name);
    let option = api.namespace_option();
    let (mut permissions, mut report) = (Permissions::default(), TaskReport::default());
    if !user.is_mounted() {
        permissions.require(&user.mount_route(), &["update", "sudo"]);
        report.steps.push(Step {
            data: Some(json!({ "type": USERPASS })),
            ..step("auth method", &user.mount_route(), StepOutcome::Created)
        });
    } else if let Some(existing) = permissions.read_as::<Role>(api, &path).await? {
        if BTreeSet::from_iter(existing.token_policies) != *policies {
            return Err(TaskError::conflict(format!(
                "{path} exists with other policies, and was not changed"
            )));
        }
        report.steps.push(step("user", &path, StepOutcome::Unchanged));
        report.warnings.push(format!(
            "The password was not changed; `conclave user password {name}{option}` sets one."
        ));
        return Ok(report);
    } else {
        let entity = directory::entity_of_user(api, &user.mount, name).await;
        if let Some(account) = permissions.tolerate("identity/lookup/entity", "update", entity)?
            && !permissions.has_denial()
            && has_access(&account)
        {
            return Err(TaskError::conflict(format!(
                "the entity {} already has the login {name}, so the new user would get its groups and policies; run \
                 `conclave user delete {name}{option}` first, or write {path} with `conclave api write` if it is the same person",
                account.person.id
            )));
        }
    }
    permissions.require(&path, &["create"]);
    permissions.check(api).await?;
    for policy in policies {
        if matches!(api.read(&format!("sys/policies/acl/{policy}")).await, Ok(None)) {
            report
                .warnings
                .push(format!("The policy {policy} does not exist."));
        }
    }
    report.steps.push(Step {
        data: Some(json!(NewUser::new(api, &SecretText::new("(redacted)"), policies))),
        ..step("user", &path, StepOutcome::Created)
    });
    Ok(report)
}

/// Whether an entity would pass anything on to a new user: access, other logins, or being disabled.
fn has_access(account: &Account) -> bool {
    let person = &account.person;
    person.is_disabled
        || person.logins.len() > 1
        || !account.policies.is_empty()
        || !account.direct_group_ids.is_empty()
        || !account.memberships.is_empty()
        || !person.certificate_principals.is_empty()
}

pub fn set_password(api: Api, request: PasswordRequest) -> Running<PersonResult> {
    async move {
        check_password(request.password.as_ref())?;
        let inquiry = Inquiry::begin(api).await?;
        if let Some(current_password) = &request.current_password {
            let user = User::of_caller(&inquiry, &request).filter(|_| !request.revoke_tokens);
            let message = "a current password changes only the password with which you logged in, and revokes no tokens";
            let user = user.ok_or_else(|| TaskError::invalid(message))?;
            let password = request.password.clone().unwrap_or_else(random_password);
            let body = BTreeMap::from([("current_password", current_password), ("password", &password)]);
            let (path, mut report) = (format!("{}/change-password", user.path()), TaskReport::default());
            inquiry.api.write(&path, &body).await?;
            report.steps.push(step("password", &path, StepOutcome::Updated));
            return Ok(PersonResult { report, person: Some(user.to_person()), password: request.password.is_none().then_some(password) });
        }
        let (api, user) = (
            &inquiry.api,
            User::locate(&inquiry, &request.name, request.auth_path.as_deref()).await?,
        );
        let missing =
            || TaskError::not_found(format!("{} does not exist, or you may not use it", user.path()));
        if !user.is_mounted() {
            return Err(missing());
        }
        let (path, mut permissions) = (format!("{}/password", user.path()), Permissions::default());
        permissions.require(&path, &["update"]);
        if request.revoke_tokens {
            if user.is_caller(&inquiry) {
                return Err(TaskError::conflict(
                    "revoking your own tokens would interrupt the task; ask another administrator",
                ));
            }
            tokens::require_permissions(api, &mut permissions).await?;
        }
        permissions.check(api).await?;
        let password = request.password.clone().unwrap_or_else(random_password);
        match write_password(api, &user.mount, &user.name, &password).await {
            Err(error) if error.reason == Reason::UserNotFound => return Err(missing()),
            result => result?,
        }
        let mut report = TaskReport::default();
        report.steps.push(step("password", &path, StepOutcome::Updated));
        if request.revoke_tokens {
            let sweep = tokens::sweep(api, &user.to_holder(), &mut report.steps).await;
            sweep.map_err(|error| error.after(&report.steps))?;
        }
        Ok(PersonResult {
            report,
            person: Some(user.to_person()),
            password: request.password.is_none().then_some(password),
        })
    }
    .boxed()
}

pub fn remove_user(api: Api, request: RemoveUserRequest) -> Running<PersonResult> {
    async move {
        let inquiry = Inquiry::begin(api).await?;
        let (api, user) = (
            &inquiry.api,
            User::locate(&inquiry, &request.name, request.auth_path.as_deref()).await?,
        );
        let mut report = TaskReport {
            dry_run: request.dry_run,
            ..TaskReport::default()
        };
        if !user.is_mounted() && inquiry.has_unknown() {
            return Err(TaskError::not_found(format!(
                "{} does not exist, or you may not use it",
                user.mount.path
            )));
        }
        if user.is_mounted() {
            let planned_steps = plan_removal(&inquiry, &user, &mut report.warnings).await?;
            if request.dry_run {
                report.steps = planned_steps;
            } else if !planned_steps.is_empty() {
                let result = remove(api, &user, planned_steps, &mut report.steps).await;
                result.map_err(|error| error.after(&report.steps))?;
            }
        }
        Ok(PersonResult {
            report,
            person: None,
            password: None,
        })
    }
    .boxed()
}

/// The objects to delete. The alias goes too, so that a later user with this name inherits nothing.
async fn plan_removal(
    inquiry: &Inquiry,
    user: &User,
    warnings: &mut Vec<String>,
) -> Result<Vec<Step>, TaskError> {
    let (api, mut permissions, mut steps) = (&inquiry.api, Permissions::default(), Vec::new());
    if user.is_caller(inquiry) {
        return Err(TaskError::conflict(
            "you cannot remove the user with which you logged in",
        ));
    }
    let exists = permissions.read(api, &user.path()).await?.is_some();
    if exists || permissions.has_denial() {
        steps.push(step("user", &user.path(), StepOutcome::Deleted));
    }
    let entity = directory::entity_of_user(api, &user.mount, &user.name).await;
    let entity = permissions.tolerate("identity/lookup/entity", "update", entity)?;
    if let Some(account) = &entity {
        let id = &account.person.id;
        // Deleting an entity would edit its groups, which a team's task then refuses to change.
        if account.person.logins.len() == 1
            && account.direct_group_ids.is_empty()
            && account.memberships.is_empty()
            && account.person.certificate_principals.is_empty()
        {
            steps.push(step(
                "entity",
                &format!("identity/entity/id/{id}"),
                StepOutcome::Deleted,
            ));
        } else {
            let alias_id = account
                .aliases
                .get(&user.mount.accessor)
                .map(|alias| alias.id.as_str())
                .unwrap_or_default();
            steps.push(step(
                "alias",
                &format!("identity/entity-alias/id/{alias_id}"),
                StepOutcome::Deleted,
            ));
            let reason = if account.person.logins.len() > 1 {
                "has another login"
            } else if account.person.certificate_principals.is_empty() {
                "is in a team or group"
            } else {
                "has a linked certificate"
            };
            warnings.push(format!(
                "The entity {id} remains, because it {reason}; `conclave user show {id}{}` has the details.",
                api.namespace_option()
            ));
        }
        warnings.push(format!(
            "Credentials that they created for others stay valid; `conclave report exposure entity:{id}` lists them."
        ));
    }
    for step in &steps {
        permissions.require(&step.path, &["delete"]);
    }
    tokens::require_permissions(api, &mut permissions).await?;
    permissions.check(api).await?;
    if exists {
        let account = entity.unwrap_or_else(|| Account::of_user(&user.mount, &user.name));
        let departure = Departure {
            account: &account,
            revoked_ids: &[],
            keeps_login: account.person.logins.len() > 1,
        };
        // The other administrator may be leaving too. Offboarding checks that afterwards, but a deletion cannot be undone.
        if departure.check(inquiry).await? == Cover::Other {
            return Err(TaskError::conflict(format!(
                "{} is or may be an administrator, and you are none; run `conclave user offboard` first, or have an \
                 administrator run this",
                user.name
            )));
        }
    }
    Ok(steps)
}

/// Tokens are revoked first, so that two users cannot remove each other. They are revoked again once no login can add one.
async fn remove(
    api: &Api,
    user: &User,
    planned_steps: Vec<Step>,
    steps: &mut Vec<Step>,
) -> Result<(), TaskError> {
    tokens::sweep(api, &user.to_holder(), steps).await?;
    for step in planned_steps {
        api.delete(&step.path).await?;
        let is_user = step.kind == "user";
        steps.push(step);
        if is_user {
            tokens::sweep(api, &user.to_holder(), steps).await?;
        }
    }
    Ok(())
}

impl User {
    /// The user with which the caller logged in, if the request is about it. The caller need not see its mount.
    fn of_caller(inquiry: &Inquiry, request: &PasswordRequest) -> Option<Self> {
        let identity = inquiry.caller.identity.clone()?;
        let mount = AuthMount {
            namespace: identity.auth_namespace.unwrap_or_default(),
            path: identity.auth_mount?,
            method: identity.method.filter(|method| method == USERPASS)?,
            accessor: identity.auth_accessor?,
            former_paths: Vec::new(),
        };
        let is_its_path = |path: &str| {
            mount.path == format!("auth/{}/", path.trim_matches('/').trim_start_matches("auth/"))
        };
        let is_selected = mount.namespace == inquiry.api.namespace()
            && request.auth_path.as_deref().is_none_or(is_its_path);
        let name = identity
            .user
            .filter(|name| is_selected && name.eq_ignore_ascii_case(&request.name))?;
        Some(Self { name, mount })
    }

    /// Finds the userpass method at `auth_path`, or the only one, or otherwise assumes the default path.
    async fn locate(inquiry: &Inquiry, name: &str, auth_path: Option<&str>) -> Result<Self, TaskError> {
        if !is_record_name(name) {
            return Err(TaskError::invalid(
                "a user's name has letters, digits and `_`, with `-` and `.` except at the ends, and at most 512 of them",
            ));
        }
        let namespace = inquiry.api.namespace();
        let mounts = match auth_path {
            Some(_) => Vec::new(),
            None => inquiry.userpass_mounts().await?,
        };
        let userpass_paths: Vec<&str> = mounts.iter().map(|mount| mount.path.as_str()).collect();
        let path = match (auth_path, userpass_paths.as_slice()) {
            (Some(path), _) | (None, &[path]) => path.trim_matches('/'),
            (None, []) => USERPASS,
            (None, paths) => {
                let message = format!(
                    "there are several userpass methods, so name one: {}",
                    paths.join(", ")
                );
                return Err(TaskError::invalid(message));
            }
        };
        let path = path.strip_prefix("auth/").unwrap_or(path);
        let full_path = format!("auth/{path}/");
        let mount = inquiry.auth_mount_above(&format!("{full_path}users/")).await?;
        let mount = match mount.filter(|mount| mount.path == full_path) {
            Some(mount) if mount.method == USERPASS => mount,
            Some(mount) => {
                let message = format!(
                    "{full_path} is an auth method of the type {}, not userpass",
                    mount.method
                );
                return Err(TaskError::invalid(message));
            }
            None if path.split('/').all(is_record_name) => AuthMount {
                namespace: namespace.to_owned(),
                path: full_path,
                method: USERPASS.to_owned(),
                accessor: String::new(),
                former_paths: Vec::new(),
            },
            None => {
                return Err(TaskError::invalid(format!(
                    "{path:?} is not the path of an auth method"
                )));
            }
        };
        Ok(Self {
            name: name.to_lowercase(),
            mount,
        })
    }

    fn is_mounted(&self) -> bool {
        !self.mount.accessor.is_empty()
    }

    fn path(&self) -> String {
        format!("{}users/{}", self.mount.path, self.name)
    }

    /// The route that enables the auth method.
    fn mount_route(&self) -> String {
        format!("sys/{}", self.mount.path.trim_end_matches('/'))
    }

    fn to_person(&self) -> Person {
        Person::of_user(&self.mount.path, &self.mount.accessor, &self.name)
    }

    fn to_holder(&self) -> Holder {
        Holder::of_user(self.to_person().id)
    }

    /// Whether the caller's token comes from this user's login.
    fn is_caller(&self, inquiry: &Inquiry) -> bool {
        let (holder, identity) = (self.to_holder(), inquiry.caller.identity.as_ref());
        identity.is_some_and(|identity| identity.chain().any(|link| holder.is(link)))
    }
}

fn check_password(password: Option<&SecretText>) -> Result<(), TaskError> {
    if password.is_some_and(|password| !(1..=PASSWORD_BYTES_MAX).contains(&password.as_str().len())) {
        return Err(TaskError::invalid(format!(
            "a password has 1 to {PASSWORD_BYTES_MAX} bytes"
        )));
    }
    Ok(())
}

/// The names as a user stores them. A user with one of the rejected policies could not log in.
fn checked_policies(names: &[String]) -> Result<BTreeSet<String>, TaskError> {
    let names: BTreeSet<String> = names.iter().map(|name| name.trim().to_lowercase()).collect();
    let is_rejected =
        |name: &&String| matches!(name.as_str(), "" | "root" | "response-wrapping") || name.contains(',');
    if let Some(name) = names.iter().find(is_rejected) {
        return Err(TaskError::invalid(format!(
            "a user cannot have the policy {name:?}"
        )));
    }
    if names.len() > POLICIES_MAX {
        return Err(TaskError::invalid(format!(
            "give at most {POLICIES_MAX} policies, or use groups"
        )));
    }
    Ok(names)
}

//! `people/link` and `people/unlink`. A person's logins are the aliases of one entity, which also names their certificates.

use super::{
    Running,
    administrators::{Cover, Departure},
    directory::{self, ALIAS_PATH, Account, FORMER_ENTITIES_KEY},
    inquiry::{AuthMount, Inquiry, text},
    step,
    tokens::{self, Holder},
};
use crate::{Api, TaskError, effective, permissions::Permissions, sso::ldap::check};
use conclave_proto::{
    kinds::AuthKind,
    messages::ErrorCode,
    tasks::{
        APP_KEY, OPERATE_PATH, StepOutcome, TaskReport,
        effective::ChangeQuery,
        people::{LinkRequest, LinkResult, is_record_name},
    },
    views::GrantList,
};
use conclave_types::grants::Principal;
use futures::FutureExt;
use serde_json::{Value, json};

const ENTITY_PATH: &str = "identity/entity";
const MERGE_PATH: &str = "identity/entity/merge";

/// One change of a person's links.
struct Linking {
    inquiry: Inquiry,
    account: Account,
    login: String,
    report: TaskReport,
}

pub fn link(api: Api, request: LinkRequest) -> Running<LinkResult> {
    async move {
        let mut linking = Linking::begin(api, request).await?;
        let result = match is_certificate(&linking.login) {
            true => linking.set_certificate(true).await,
            false => linking.link_login().await,
        };
        linking.finish(result).await
    }
    .boxed()
}

pub fn unlink(api: Api, request: LinkRequest) -> Running<LinkResult> {
    async move {
        let mut linking = Linking::begin(api, request).await?;
        let result = match is_certificate(&linking.login) {
            true => linking.set_certificate(false).await,
            false => linking.unlink_login().await,
        };
        linking.finish(result).await
    }
    .boxed()
}

pub(super) fn is_certificate(text: &str) -> bool {
    let has_kind = |principal: Principal| principal.kind().is_certificate();
    // The audit log would take a `*` for a pattern.
    !text.contains('*') && text.parse().is_ok_and(has_kind)
}

impl Linking {
    async fn begin(api: Api, request: LinkRequest) -> Result<Self, TaskError> {
        let (inquiry, login) = (Inquiry::begin(api).await?, request.login.trim());
        // Offboarding prints an auth method's path from the root namespace.
        let login = login
            .strip_prefix(&format!("{}/", inquiry.api.namespace()))
            .filter(|path| path.starts_with("auth/"))
            .unwrap_or(login);
        Ok(Self {
            account: directory::resolve_target(&inquiry, &request.person, request.dry_run).await?,
            inquiry,
            login: match login.rsplit_once(" at auth/") {
                Some((name, mount)) if mount.ends_with('/') => format!("auth/{mount}{name}"),
                _ => login.to_owned(),
            },
            report: TaskReport {
                dry_run: request.dry_run,
                ..TaskReport::default()
            },
        })
    }

    async fn finish(self, result: Result<(), TaskError>) -> Result<LinkResult, TaskError> {
        result.map_err(|error| error.after(&self.report.steps))?;
        let account = directory::load_existing(&self.inquiry, &self.account.person.id).await;
        Ok(LinkResult {
            person: account.unwrap_or(self.account).person,
            report: self.report,
            login: self.login,
        })
    }

    async fn set_certificate(&mut self, is_linked: bool) -> Result<(), TaskError> {
        let mut principals = self.account.person.certificate_principals.clone();
        match (is_linked, principals.contains(&self.login)) {
            (true, true) => return Ok(()),
            (false, false) => return Err(self.not_linked()),
            (false, true) => principals.retain(|principal| *principal != self.login),
            (true, false) if !self.inquiry.caller.can_operate => {
                let message = format!(
                    "a link can lock a certificate out of the whole cluster, so it needs `update` on {OPERATE_PATH} in the root namespace"
                );
                return Err(TaskError::new(ErrorCode::Denied, message));
            }
            (true, false)
                if self.account.person.is_disabled
                    && directory::is_behind_caller(&self.inquiry, &self.login) =>
            {
                return Err(TaskError::conflict(
                    "the person is disabled, so that would lock out your own certificate",
                ));
            }
            (true, false) => {
                let lookup = json!({ "certificate_principal": self.login });
                if let Some(owner) = directory::look_up(&self.inquiry.api, &lookup).await? {
                    let owner = directory::describe(&owner.person);
                    return Err(TaskError::conflict(format!(
                        "{} is linked to {owner}",
                        self.login
                    )));
                }
                principals.push(self.login.clone());
                self.warn_without_grants().await;
            }
        }
        let (name, login) = (&self.account.person.name, &self.login);
        let warning = match (is_linked, self.account.person.is_disabled) {
            (true, false) => format!("{login} gains no access. Disabling {name} will lock it out."),
            (true, true) => format!("This locks out {login} too. Repeat `conclave user offboard`."),
            (false, true) => format!("This widens access: {login} is no longer locked out."),
            (false, false) => format!("Disabling {name} will no longer lock out {login}."),
        };
        self.report.warnings.push(warning);
        self.prepare(&self.account.entity_path()).await?;
        self.write(
            "entity",
            &self.account.entity_path(),
            json!({ "certificate_principals": principals }),
        )
        .await
    }

    /// A misspelled principal would lock out nothing.
    async fn warn_without_grants(&mut self) {
        let list = self.inquiry.api.native_get::<GrantList>("grants").await;
        if list.is_ok_and(|list| !list.grants.contains_key(&self.login)) {
            self.report.warnings.push(format!(
                "{} has no grants, so check the name: `conclave whoami` with the certificate prints it.",
                self.login
            ));
        }
    }

    async fn link_login(&mut self) -> Result<(), TaskError> {
        let other = match self.login.starts_with("auth/") {
            true => match account_at(&self.inquiry, &self.login).await {
                // An offboarded person's former name is blocked without a link, and may be a stranger's here.
                Err(error) if error.code == ErrorCode::NotFound && !self.account.person.is_disabled => {
                    self.former_account().await?.ok_or(error)?
                }
                account => account?,
            },
            false => directory::resolve_target(&self.inquiry, &self.login, self.report.dry_run).await?,
        };
        if other.person.has_entity() || !self.login.starts_with("auth/") {
            self.login.clone_from(&other.person.id);
        }
        if other.person.id == self.account.person.id {
            return Ok(());
        }
        check_compatible(&self.account, &other)?;
        let (name, other_name) = (&self.account.person.name, directory::describe(&other.person));
        if self.account.person.is_disabled {
            check_removable(&self.inquiry, &other).await?;
            self.report.warnings.push(format!(
                "{name} is disabled, so this locks out {other_name} too. Repeat `conclave user offboard` to cover it."
            ));
        }
        self.report.warnings.push(format!(
            "A link shares access: anyone who logs in as {other_name} gets the teams, groups and entity policies of {name}, and the reverse."
        ));
        if let [login] = &other.person.logins[..]
            && !other.person.has_entity()
        {
            self.report.warnings.push(format!(
                "No one has logged in as {} there yet, so check its spelling.",
                login.name
            ));
            self.prepare(ALIAS_PATH).await?;
            let alias = json!({ "name": login.name, "mount_accessor": login.accessor, "canonical_id": self.account.person.id });
            return self.write("alias", ALIAS_PATH, alias).await;
        }
        self.prepare(MERGE_PATH).await?;
        let (id, other_id) = (self.account.person.id.clone(), other.person.id);
        if self.account.person.has_entity() {
            let query = ChangeQuery {
                link: vec![id.clone(), other_id.clone()],
                ..ChangeQuery::default()
            };
            self.report.access_changes = Some(effective::changes(&self.inquiry.api, &query).await);
        }
        self.write(
            "entity",
            MERGE_PATH,
            json!({ "to_entity_id": id, "from_entity_ids": [other_id] }),
        )
        .await
    }

    /// A login that has not been used yet, but has the name of the person's login at a removed auth method.
    async fn former_account(&self) -> Result<Option<Account>, TaskError> {
        let mount = self.inquiry.auth_mount_above(&self.login).await?;
        Ok(mount.as_ref().and_then(|mount| {
            let name = self.login.strip_prefix(&mount.path)?;
            self.account
                .had_login_like(mount, name)
                .then(|| Account::of_user(mount, name))
        }))
    }

    /// Moves a login to a new entity, which is disabled if the person is.
    async fn unlink_login(&mut self) -> Result<(), TaskError> {
        let (api, person) = (&self.inquiry.api, &self.account.person);
        let login = person.logins.iter().find(|login| {
            let names = [login.name.as_str(), self.account.user_name(login)];
            self.login
                .strip_prefix(&login.mount)
                .is_some_and(|name| names.contains(&name))
        });
        let login = login.ok_or_else(|| self.not_linked())?;
        let alias = self
            .account
            .aliases
            .get(&login.accessor)
            .filter(|_| person.logins.len() > 1);
        let alias = alias.ok_or_else(|| {
            TaskError::conflict("it is their only login; `conclave user offboard` ends its access")
        })?;
        let (alias_path, mut permissions) = (format!("{ALIAS_PATH}/id/{}", alias.id), Permissions::default());
        permissions.require(ENTITY_PATH, &["update"]);
        permissions.require(&alias_path, &["update"]);
        tokens::require_permissions(api, &mut permissions).await?;
        permissions.check(api).await?;
        check_removable(&self.inquiry, &self.account).await?;
        self.report.warnings.push(format!(
            "All tokens of {0} are revoked. {0} keeps the entity's policies and the teams and groups that name them, even those \
             that came with this login.",
            person.name
        ));
        let query = ChangeQuery {
            unlink: Some(alias.id.clone()),
            ..ChangeQuery::default()
        };
        self.report.access_changes = Some(effective::changes(api, &query).await);
        let creation = step("entity", ENTITY_PATH, StepOutcome::Created);
        let (steps, update) = (
            &mut self.report.steps,
            step("alias", &alias_path, StepOutcome::Updated),
        );
        if self.report.dry_run {
            steps.extend([tokens::revocation_step(), creation, update]);
            return Ok(());
        }
        // A token keeps its entity, and an old one does not record its login. The second sweep finds overlapping logins.
        let holder = Holder::of_account(&self.account);
        tokens::sweep(api, &holder, steps).await?;
        let entity = api
            .write(ENTITY_PATH, &json!({ "disabled": person.is_disabled }))
            .await?
            .data()?;
        steps.push(creation);
        let (mut metadata, mut former_ids) =
            (alias.custom_metadata.clone(), directory::former_entities(alias));
        former_ids.insert(&person.id);
        metadata.insert(
            FORMER_ENTITIES_KEY.to_owned(),
            Vec::from_iter(former_ids).join(" "),
        );
        let body =
            json!({ "canonical_id": text(&entity.unwrap_or_default()["id"]), "custom_metadata": metadata });
        api.write(&alias_path, &body).await?;
        steps.push(update);
        tokens::sweep(api, &holder, steps).await.map(drop)
    }

    /// Checks the permission to write `path`, and gives the person an entity.
    async fn prepare(&mut self, path: &str) -> Result<(), TaskError> {
        let mut permissions = Permissions::default();
        permissions.require(path, &["update"]);
        self.account.require_entity_permission(&mut permissions);
        permissions.check(&self.inquiry.api).await?;
        self.account
            .ensure_entity(&self.inquiry, self.report.dry_run, &mut self.report.steps)
            .await
    }

    async fn write(&mut self, kind: &str, path: &str, body: Value) -> Result<(), TaskError> {
        let mut step = step(kind, path, StepOutcome::Updated);
        if self.report.dry_run {
            step.data = Some(body);
        } else {
            self.inquiry.api.write(path, &body).await?;
        }
        self.report.steps.push(step);
        Ok(())
    }

    fn not_linked(&self) -> TaskError {
        TaskError::not_found(format!(
            "{:?} is not linked to {}; give a login or certificate as `conclave user show` prints it",
            self.login, self.account.person.name
        ))
    }
}

/// The owner of the login `auth/MOUNT/NAME`. It has no entity before its first use.
pub(super) async fn account_at(inquiry: &Inquiry, path: &str) -> Result<Account, TaskError> {
    let (api, mount) = (&inquiry.api, inquiry.auth_mount_above(path).await?);
    let missing = || {
        TaskError::not_found(format!(
            "there is no login {path:?}; give one as auth/MOUNT/NAME. A single sign-on account is known after its first login"
        ))
    };
    let mount = mount.as_ref().ok_or_else(missing)?;
    let name = &path[mount.path.len()..];
    if let Some(account) = directory::entity_of_user(api, mount, name).await? {
        return Ok(account);
    }
    let alias = future_alias(api, mount, name).await?.ok_or_else(missing)?;
    let account = directory::entity_of_user(api, mount, &alias).await?;
    Ok(account.unwrap_or_else(|| Account::of_user(mount, &alias)))
}

/// The alias that a first login with this name would get, if that is known.
async fn future_alias(api: &Api, mount: &AuthMount, name: &str) -> Result<Option<String>, TaskError> {
    use AuthKind::{Approle, Aws, Cert, Github, Jwt, Kubernetes, Ldap, Oidc, Token, Userpass};
    Ok(match AuthKind::parse(&mount.method) {
        Some(Userpass | Github) if !is_record_name(name) => None,
        Some(Userpass) => api
            .read(&format!("{}users/{name}", mount.path))
            .await?
            .map(|_| name.to_lowercase()),
        Some(Ldap) => check::find_user(api, &mount.path, name)
            .await?
            .and_then(|user| user.alias),
        Some(Github | Cert) => Some(name.to_owned()),
        Some(Approle | Aws | Jwt | Kubernetes | Oidc | Token) | None => None,
    })
}

/// Fails if a merge would drop something of `other`, or enable it.
fn check_compatible(account: &Account, other: &Account) -> Result<(), TaskError> {
    let (person, mut logins) = (&account.person, other.person.logins.iter());
    let loses_settings = other
        .policies
        .iter()
        .any(|policy| !account.policies.contains(policy))
        || other
            .metadata
            .iter()
            .any(|(key, value)| account.metadata.get(key) != Some(value));
    let problem = if let Some(login) = logins.find(|login| account.has_login_at(&login.accessor)) {
        format!(
            "both log in at {}, where a person has only one login; offboard each separately",
            login.mount
        )
    } else if account
        .aliases
        .values()
        .chain(other.aliases.values())
        .any(|alias| {
            alias.custom_metadata.contains_key(APP_KEY)
                || matches!(
                    AuthKind::parse(&alias.mount_type),
                    Some(AuthKind::Approle | AuthKind::Kubernetes)
                )
        })
    {
        "one of them is an application".to_owned()
    } else if other.person.is_disabled && !person.is_disabled {
        "it is disabled, and the link would enable it; enable or offboard both first".to_owned()
    } else if loses_settings {
        "its entity has policies or metadata that would be lost; name the two in the other order, or copy those first".to_owned()
    } else {
        return Ok(());
    };
    Err(TaskError::conflict(format!(
        "{} cannot be linked to {}: {problem}",
        directory::describe(&other.person),
        person.name
    )))
}

/// Fails if taking access from this person could interrupt the task, or leave no administrator.
pub(super) async fn check_removable(inquiry: &Inquiry, account: &Account) -> Result<(), TaskError> {
    if account.is_caller(inquiry) {
        return Err(TaskError::conflict(
            "that would end your own tokens; ask another administrator",
        ));
    }
    let departure = Departure {
        account,
        revoked_ids: &[],
        keeps_login: false,
    };
    match departure.check(inquiry).boxed().await? {
        Cover::Certain => Ok(()),
        Cover::Other => Err(TaskError::conflict(format!(
            "{} is or may be an administrator, so another administrator must run this",
            account.person.name
        ))),
    }
}

//! Blocks the login names of offboarded people when an auth method is deleted and created again.
//!
//! A first login at the new auth method would create an enabled entity. So each disabled entity gets its former login there.
//! The provider may be another one, at which that name is a stranger's. That must gain nothing, so enabled entities get none,
//! and `people/enable` deletes it.

use crate::{
    Api, TaskError, people,
    permissions::Permissions,
    setup::auth_mounts::{AuthMount, AuthMounts},
};
use conclave_proto::tasks::{
    TaskReport,
    people::{Person, SearchRequest},
    sso::BlockOffboardedRequest,
};
use futures::{FutureExt, future::BoxFuture};
use serde_json::{Value, json};

/// Names the offboarded people who have a login at an auth method that is about to be deleted.
pub(crate) fn deletion_warning<'a>(api: &'a Api, auth_path: &str) -> BoxFuture<'a, Option<String>> {
    let mount = format!("auth/{auth_path}/");
    async move {
        let names = match disabled_people(api).await {
            Ok(mut people) => {
                people.retain(|person| person.logins.iter().any(|login| login.mount == mount));
                Vec::from_iter(people.into_iter().map(|person| person.name)).join(", ")
            }
            Err(_) => "they could not be listed".to_owned(),
        };
        (!names.is_empty()).then(|| {
            format!(
                "an auth method that replaces {mount} may let offboarded people in again ({names}), so disable their \
                 accounts at the provider"
            )
        })
    }
    .boxed()
}

/// `sso/block-offboarded`: locks them out of an auth method that no setup created.
pub fn block_offboarded(
    api: Api,
    request: BlockOffboardedRequest,
) -> BoxFuture<'static, Result<TaskReport, TaskError>> {
    async move {
        let mut permissions = Permissions::default();
        let mounts = AuthMounts::read(&api, &mut permissions).await?;
        permissions.check(&api).await?;
        let path = request.auth_path.trim_matches('/');
        let missing = || {
            TaskError::not_found(format!(
                "there is no OIDC, JWT, LDAP or GitHub auth method at auth/{path}/"
            ))
        };
        let mount = mounts
            .get(path)
            .filter(|mount| mount.takes_jwts() || matches!(mount.kind.as_str(), "ldap" | "github"));
        let mount = mount.ok_or_else(missing)?;
        let mut report = TaskReport::default();
        add_logins(&api, mount, &mut report.warnings).await?;
        Ok(report)
    }
    .boxed()
}

/// Locks them out of a new auth method. The setup is complete by then, so a failure is a warning.
pub(super) async fn lock_out(api: &Api, mount: &AuthMount, report: &mut TaskReport) {
    if !report.dry_run
        && let Err(error) = add_logins(api, mount, &mut report.warnings).await
    {
        report.warnings.push(format!(
            "people who were offboarded at an earlier auth method may be able to log in at auth/{}/: {}",
            mount.path, error.message
        ));
    }
}

async fn add_logins(api: &Api, mount: &AuthMount, warnings: &mut Vec<String>) -> Result<(), TaskError> {
    let mut offboarded = disabled_people(api).await?;
    offboarded.retain(|person| {
        person.logins.iter().any(|login| login.mount.is_empty()) || person.logins.is_empty()
    });
    if offboarded.is_empty() {
        return Ok(());
    }
    let may_have_logins = mount.exists;
    // The plan has only a placeholder for the accessor.
    let mounts = AuthMounts::read(api, &mut Permissions::default()).await?;
    let missing = || TaskError::not_found("the auth method could not be read");
    let mount = mounts.get(&mount.path).ok_or_else(missing)?;
    let (mut locked_names, mut unknown_names) = (Vec::new(), Vec::new());
    for person in offboarded {
        let logins = &person.logins;
        if logins.iter().any(|login| login.accessor == mount.accessor) {
            continue;
        }
        let names = people::former_names(&person, &mount.kind);
        if let [name] = names.as_slice() {
            // Writing an alias that exists would take it from its entity, which may be a stranger's.
            if may_have_logins && let Some(owner) = owner_of_login(api, mount, name).await? {
                if owner["disabled"] != true {
                    warnings.push(format!(
                        "{} is offboarded, but their former login name is in use at auth/{}/. If that is the same person, offboard {} too",
                        person.name, mount.path, owner["id"].as_str().unwrap_or_default()
                    ));
                }
                continue;
            }
            let alias = json!({
                "name": name,
                "mount_accessor": mount.accessor,
                "canonical_id": person.id,
                "custom_metadata": { (people::BLOCK_KEY): "true" },
            });
            api.write("identity/entity-alias", &alias).await?;
            locked_names.push(person.name);
        } else if !names.is_empty() {
            // A person has one alias per auth method, so a wrong one would prevent linking the right one.
            let command = |name: &String| {
                let login = format!("auth/{}/{name}", mount.path);
                people::login_command("link", &person.id, &login, api.namespace())
            };
            warnings.push(format!(
                "{} is offboarded, but is not blocked at auth/{}/, because they had several login names. Block the one that \
                 they have there with {}",
                person.name,
                mount.path,
                Vec::from_iter(names.iter().map(command)).join(" or ")
            ));
        } else if logins.is_empty() {
            unknown_names.push(person.name);
        }
    }
    if !locked_names.is_empty() {
        warnings.push(format!(
            "the former login names of these offboarded people are blocked: {}. They can log in under a new name, so disable \
             their accounts at the provider. If this is another provider, at which such a name is someone else's, run {}",
            locked_names.join(", "),
            people::login_command("unlink", "PERSON", &format!("auth/{}/NAME", mount.path), api.namespace())
        ));
    }
    if !unknown_names.is_empty() {
        warnings.push(format!(
            "the logins of these offboarded people are unknown, so only the provider can keep them out: {}",
            unknown_names.join(", ")
        ));
    }
    Ok(())
}

/// The entity that has this login.
async fn owner_of_login(api: &Api, mount: &AuthMount, name: &str) -> Result<Option<Value>, TaskError> {
    let alias = json!({ "alias_name": name, "alias_mount_accessor": mount.accessor });
    let entity = api.write("identity/lookup/entity", &alias).await?.data()?;
    Ok(entity)
}

async fn disabled_people(api: &Api) -> Result<Vec<Person>, TaskError> {
    let (mut request, mut disabled) = (SearchRequest::default(), Vec::new());
    loop {
        let page = people::list_disabled(api.clone(), request.clone()).await?;
        if let Some(reason) = page.unknown.into_iter().next() {
            return Err(TaskError::conflict(reason));
        }
        disabled.extend(page.items);
        request.after = page.next;
        if request.after.is_none() {
            return Ok(disabled);
        }
    }
}

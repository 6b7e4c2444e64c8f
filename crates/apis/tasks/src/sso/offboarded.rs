//! Tells administrators about offboarded people when an auth method is deleted and created again.
//!
//! The login itself rejects a person whose entity is marked as `offboarded`. People who were offboarded before state machine
//! version 15 are only disabled, so they get that mark here.

use crate::{
    Api, TaskError, people,
    permissions::Permissions,
    setup::auth_mounts::{AuthMount, AuthMounts},
};
use conclave_proto::{
    kinds::AuthKind,
    tasks::{
        TaskReport,
        people::{Person, SearchRequest},
        sso::BlockOffboardedRequest,
    },
};
use futures::{FutureExt, future::BoxFuture};
use serde_json::json;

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
        let mount = mounts.get(path).filter(|mount| provider_of(mount).is_some());
        let mount = mount.ok_or_else(missing)?;
        let mut report = TaskReport::default();
        mark_people(&api, mount, &mut report.warnings).await?;
        Ok(report)
    }
    .boxed()
}

/// Locks them out of a new auth method. The setup is complete by then, so a failure is a warning.
pub(super) async fn lock_out(api: &Api, mount: &AuthMount, report: &mut TaskReport) {
    if !report.dry_run
        && let Err(error) = mark_people(api, mount, &mut report.warnings).await
    {
        report.warnings.push(format!(
            "people who were offboarded at an earlier auth method may be able to log in at auth/{}/: {}",
            mount.path, error.message
        ));
    }
}

fn provider_of(mount: &AuthMount) -> Option<AuthKind> {
    AuthKind::parse(&mount.kind)?.account_provider()
}

/// Marks and names the disabled people who had a login at a deleted auth method with this one's kind of provider.
async fn mark_people(api: &Api, mount: &AuthMount, warnings: &mut Vec<String>) -> Result<(), TaskError> {
    let Some(provider) = provider_of(mount) else {
        return Ok(());
    };
    let (mut blocked_names, mut unknown_names) = (Vec::new(), Vec::new());
    for person in disabled_people(api).await? {
        if person
            .logins
            .iter()
            .any(|login| people::removed_provider(login) == Some(provider))
        {
            api.facts().require_version_15("blocking them")?;
            let path = format!("identity/entity/id/{}", person.id);
            let entity = api.read(&path).await?;
            if entity.is_some_and(|entity| entity["offboarded"] != true) {
                api.write(&path, &json!({ "offboarded": true })).await?;
            }
            blocked_names.push(person.name);
        } else if person.logins.is_empty() {
            unknown_names.push(person.name);
        }
    }
    if !blocked_names.is_empty() {
        warnings.push(format!(
            "the former logins of these offboarded people are blocked: {}. A provider may give them a new name and ID, so \
             disable their accounts there",
            blocked_names.join(", ")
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

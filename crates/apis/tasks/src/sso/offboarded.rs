//! Tells administrators about offboarded people when an auth method is deleted and created again.
//!
//! Nothing here changes anything. The login itself rejects a disabled entity's former logins.

use crate::{
    Api, TaskError, people,
    permissions::Permissions,
    setup::auth_mounts::{AuthMount, AuthMounts},
};
use conclave_proto::{
    kinds::AuthKind,
    tasks::{
        TaskReport,
        people::{Person, PersonLogin, SearchRequest},
        sso::BlockOffboardedRequest,
    },
};
use futures::{FutureExt, future::BoxFuture};
use serde_json::json;

/// The most lookups of login names for one report.
const LOOKUPS_MAX: usize = 500;

/// Names the offboarded people who have a login at an auth method that is about to be deleted, and their enabled namesakes.
pub(crate) fn deletion_warning<'a>(api: &'a Api, auth_path: &str) -> BoxFuture<'a, Option<String>> {
    let auth_path = auth_path.to_owned();
    async move {
        let mut warnings = Vec::new();
        let names = match disabled_people_at(api, &auth_path).await {
            Ok(people) => {
                check_namesakes(api, None, &people, Some(&auth_path), &mut warnings).await;
                Vec::from_iter(people.into_iter().map(|person| person.name)).join(", ")
            }
            Err(_) => "they could not be listed".to_owned(),
        };
        let warning = format!(
            "an auth method that replaces auth/{auth_path}/ may let offboarded people in again ({names}), so disable their \
             accounts at the provider"
        );
        warnings.insert(0, warning);
        (!names.is_empty()).then(|| warnings.join(". "))
    }
    .boxed()
}

/// `sso/offboarded-namesakes`: the namesakes of [`deletion_warning`], for a client that deletes the auth method itself.
pub fn offboarded_namesakes(
    api: Api,
    request: BlockOffboardedRequest,
) -> BoxFuture<'static, Result<TaskReport, TaskError>> {
    async move {
        let (path, mut report) = (request.auth_path.trim_matches('/'), TaskReport::default());
        let people = disabled_people_at(&api, path).await?;
        check_namesakes(&api, None, &people, Some(path), &mut report.warnings).await;
        Ok(report)
    }
    .boxed()
}

/// `sso/block-offboarded`: reports who is blocked at an auth method that no setup created, and who is not.
pub fn report_offboarded(
    api: Api,
    request: BlockOffboardedRequest,
) -> BoxFuture<'static, Result<TaskReport, TaskError>> {
    async move {
        let mounts = read_mounts(&api).await?;
        let path = request.auth_path.trim_matches('/');
        let missing = || {
            TaskError::not_found(format!(
                "there is no OIDC, JWT, LDAP or GitHub auth method at auth/{path}/"
            ))
        };
        let mount = mounts.get(path).filter(|mount| provider_of(mount).is_some());
        let mount = mount.ok_or_else(missing)?;
        let mut report = TaskReport::default();
        describe_blocks(&api, Some(&mounts), mount, &mut report.warnings).await?;
        Ok(report)
    }
    .boxed()
}

/// Adds the same report to the setup of a new auth method. The setup is complete by then, so a failure is a warning.
pub(super) async fn warn_of_new_method(api: &Api, mount: &AuthMount, report: &mut TaskReport) {
    if !report.dry_run
        && let Err(error) = describe_blocks(api, None, mount, &mut report.warnings).await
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

async fn read_mounts(api: &Api) -> Result<AuthMounts, TaskError> {
    let mut permissions = Permissions::default();
    let mounts = AuthMounts::read(api, &mut permissions).await?;
    permissions.check(api).await?;
    Ok(mounts)
}

/// Names the disabled people who have a login at another auth method with this one's kind of provider.
async fn describe_blocks(
    api: &Api,
    known_mounts: Option<&AuthMounts>,
    mount: &AuthMount,
    warnings: &mut Vec<String>,
) -> Result<(), TaskError> {
    let Some(provider) = provider_of(mount) else {
        return Ok(());
    };
    let own_mount = format!("auth/{}/", mount.path);
    let (mut blocked_people, mut unblocked_names, mut unknown_names) = (Vec::new(), Vec::new(), Vec::new());
    for mut person in disabled_people(api).await? {
        if person.logins.is_empty() {
            unknown_names.push(person.name);
            continue;
        }
        person
            .logins
            .retain(|login| AuthKind::provider_of_accessor(&login.accessor) == Some(provider));
        if person.logins.iter().all(|login| login.mount == own_mount) {
            continue;
        }
        api.facts().require_version_15("blocking them")?;
        // A name is denied here if they have it here, or had it at a deleted method.
        let is_blocked = |name: &str| {
            person.logins.iter().any(|login| {
                (login.mount.is_empty() || login.mount == own_mount) && login.name.eq_ignore_ascii_case(name)
            })
        };
        if let Some(login) = person.logins.iter().find(|login| !is_blocked(&login.name)) {
            unblocked_names.push(format!("{} ({})", person.name, login.mount));
        } else if person.logins.iter().any(|login| login.mount.is_empty()) {
            blocked_people.push(person);
        }
    }
    if !unblocked_names.is_empty() {
        warnings.push(format!(
            "these offboarded people can log in at {own_mount} as new people, until you delete their auth method or disable \
             their accounts at the provider: {}",
            unblocked_names.join(", ")
        ));
    }
    // No one has logged in at a method that this task enabled.
    let new_path = (!mount.exists).then_some(mount.path.as_str());
    let blocked_names = check_namesakes(api, known_mounts, &blocked_people, new_path, warnings).await;
    if !blocked_names.is_empty() {
        warnings.push(format!(
            "at {own_mount}, the former logins of these offboarded people are blocked: {}. They may still log in under \
             another name, here or at another auth method, so disable their accounts at the provider",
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

/// Warns of each enabled entity that has one of these people's login names at an auth method with the same kind of provider,
/// except at `skipped_path`. Returns the names of the people who are known to have no such namesake.
async fn check_namesakes(
    api: &Api,
    known_mounts: Option<&AuthMounts>,
    people: &[Person],
    skipped_path: Option<&str>,
    warnings: &mut Vec<String>,
) -> Vec<String> {
    let (mut cleared_names, mut checked_count) = (Vec::new(), 0);
    if people.is_empty() {
        return cleared_names;
    }
    let lookups = async {
        let has_provider = |kind: AuthKind| kind.account_provider().is_some();
        let mut mounts = match known_mounts {
            Some(mounts) => mounts.matching(has_provider),
            None => read_mounts(api).await?.matching(has_provider),
        };
        mounts.retain(|mount| Some(mount.path.as_str()) != skipped_path);
        let mut lookup_count = 0;
        for person in people {
            let warning_count = warnings.len();
            for mount in &mounts {
                for login in &person.logins {
                    let provider = AuthKind::provider_of_accessor(&login.accessor);
                    if provider != provider_of(mount) || login.accessor == mount.accessor {
                        continue;
                    }
                    lookup_count += 1;
                    if lookup_count > LOOKUPS_MAX {
                        return Err(TaskError::conflict("too many logins to look up"));
                    }
                    let warning = namesake_warning(api, person, login, mount).await?;
                    warnings.extend(warning);
                }
            }
            if warnings.len() == warning_count {
                cleared_names.push(person.name.clone());
            }
            checked_count += 1;
        }
        Ok::<(), TaskError>(())
    };
    let result = lookups.await;
    if let Err(error) = result {
        let names = Vec::from_iter(
            people
                .iter()
                .skip(checked_count)
                .map(|person| person.name.as_str()),
        );
        warnings.push(format!(
            "{} may have logged in as someone new; that is unknown ({})",
            names.join(", "),
            error.message
        ));
    }
    // A person can have had one name at several methods.
    warnings.dedup();
    cleared_names
}

async fn namesake_warning(
    api: &Api,
    person: &Person,
    login: &PersonLogin,
    mount: &AuthMount,
) -> Result<Option<String>, TaskError> {
    let alias = json!({ "alias_name": login.name, "alias_mount_accessor": mount.accessor });
    let entity = api.write("identity/lookup/entity", &alias).await?.data()?;
    let Some(entity) = entity.filter(|entity| entity["disabled"] != true) else {
        return Ok(None);
    };
    let (id, option) = (entity["id"].as_str().unwrap_or_default(), api.namespace_option());
    Ok(Some(format!(
        "{} is offboarded, but an enabled person has their login name at auth/{}/. If that is the same person, run \
         `conclave user offboard {id}{option}`",
        person.name, mount.path
    )))
}

/// The disabled people with a login at this auth method, each with only that login.
async fn disabled_people_at(api: &Api, auth_path: &str) -> Result<Vec<Person>, TaskError> {
    let (mut people, mount) = (disabled_people(api).await?, format!("auth/{auth_path}/"));
    people.retain_mut(|person| {
        person.logins.retain(|login| login.mount == mount);
        !person.logins.is_empty()
    });
    Ok(people)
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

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
use futures::{FutureExt, StreamExt, future::BoxFuture, stream};
use serde_json::json;
use std::collections::BTreeMap;

/// The most lookups of login names for one report.
const LOOKUPS_MAX: usize = 500;
const CONCURRENT_CHECKS: usize = 8;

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
    let (own_mount, mut unblocked_people) = (format!("auth/{}/", mount.path), Vec::new());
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
            unblocked_people.push(person);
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
    check_namesakes(api, known_mounts, &unblocked_people, new_path, warnings).await;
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

/// Warns of each enabled entity that has one of these people's login names or account IDs at an auth method with the same kind of
/// provider, except at `skipped_path`. Returns the names of the people who are known to have no such namesake.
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
        let (mut checks, mut lookup_count) = (Vec::new(), 0);
        for person in people {
            let mut pairs = Vec::new();
            for login in &person.logins {
                let provider = AuthKind::provider_of_accessor(&login.accessor);
                let others = mounts
                    .iter()
                    .filter(|mount| provider == provider_of(mount) && login.accessor != mount.accessor);
                pairs.extend(others.map(|mount| (login, mount)));
            }
            lookup_count += pairs.len();
            if lookup_count > LOOKUPS_MAX {
                break;
            }
            checks.push(namesake_warnings(api, person, pairs).boxed());
        }
        let mut results = stream::iter(checks).buffered(CONCURRENT_CHECKS);
        for person in people {
            let too_many = || Err(TaskError::conflict("too many logins to look up"));
            let new_warnings = results.next().await.unwrap_or_else(too_many)?;
            cleared_names.extend(new_warnings.is_empty().then(|| person.name.clone()));
            warnings.extend(new_warnings);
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
    cleared_names
}

/// `pairs` are the person's logins, each with another auth method at which to look for it.
async fn namesake_warnings(
    api: &Api,
    person: &Person,
    pairs: Vec<(&PersonLogin, &AuthMount)>,
) -> Result<Vec<String>, TaskError> {
    let mut evidence_by_id = BTreeMap::new();
    for (login, mount) in &pairs {
        let alias = json!({ "alias_name": login.name, "alias_mount_accessor": mount.accessor });
        let entity = api.write("identity/lookup/entity", &alias).await?.data()?;
        if let Some(entity) = entity.filter(|entity| entity["disabled"] != true) {
            let id = entity["id"].as_str().unwrap_or_default().to_owned();
            evidence_by_id.insert(id, format!("login name at auth/{}/", mount.path));
        }
    }
    let has_ids = pairs
        .iter()
        .any(|(_, mount)| provider_of(mount) != Some(AuthKind::Oidc));
    if has_ids && let Some(account) = people::load_entity(api, &person.id).await? {
        for other in account.with_same_id(api).await? {
            let has_login =
                |mount: &&AuthMount| other.logins.iter().any(|login| login.accessor == mount.accessor);
            if let Some(mount) = pairs.iter().map(|(_, mount)| *mount).find(has_login) {
                let evidence = format!("account's ID, and a login at auth/{}/", mount.path);
                evidence_by_id.insert(other.id, evidence);
            }
        }
    }
    let (name, option) = (&person.name, api.namespace_option());
    let warning = |(id, evidence): (String, String)| {
        format!(
            "{name} is offboarded, but an enabled person has their {evidence}. If that is the same person, run \
             `conclave user offboard {id}{option}`"
        )
    };
    Ok(evidence_by_id.into_iter().map(warning).collect())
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

//! LDAP and GitHub logins. They have no role: the method maps the names of users, groups and teams to policies.

use super::{
    directory::{self, Account},
    holdings::Holdings,
    inquiry::{AuthMount, Inquiry, text},
    remaining::item,
};
use crate::{Api, TaskError, api::strings, sso::ldap::check};
use conclave_proto::{
    kinds::AuthKind,
    tasks::people::{PersonLogin, RemainingAccess, RemainingKind},
};
use conclave_types::shell::{namespace_option, shell_word};
use conclave_vault_client::objects::Role;
use serde_json::Value;
use std::collections::BTreeSet;

const LDAP: &str = "ldap";
/// Each takes one request.
pub(super) const GROUPS_MAX: usize = 200;
/// The GitHub mapping that applies to everyone.
const DEFAULT_MAPPING: &str = "default";

pub(super) fn has_mappings(method: &str) -> bool {
    AuthKind::parse(method).is_some_and(AuthKind::has_mappings)
}

pub(super) fn groups_subject(mount: &str) -> String {
    format!("Their current groups or teams at {mount}")
}

/// Adds the policies that a login would get now. Returns false if the directory no longer has the account.
pub(super) async fn add_policies(
    holdings: &mut Holdings,
    inquiry: &Inquiry,
    account: &Account,
    login: &PersonLogin,
) -> Result<bool, TaskError> {
    let (api, mount, name) = (&inquiry.api, &login.mount, account.user_name(login));
    let subject = format!("The policies of logins at {mount}");
    let config = inquiry.tolerate(&subject, api.read_as::<Role>(&format!("{mount}config")).await)?;
    let policies = config.flatten().unwrap_or_default().token_policies;
    holdings.add(policies, &format!("method {mount}"));
    let (users_path, groups_path) = mapping_paths(mount, &login.method);
    let user = inquiry.tolerate(&subject, read(api, &users_path, name).await)?;
    let user = user.flatten().unwrap_or_default();
    holdings.add(policies_of(&user), &format!("user {name}"));

    let mapped_groups = inquiry.tolerate(&subject, api.list(&groups_path).await)?;
    let mapped_groups = mapped_groups.unwrap_or_default();
    let (mut groups, mut exists) = (comma_separated(&user["groups"]), true);
    let subject = groups_subject(mount);
    if login.method != LDAP {
        groups.push(DEFAULT_MAPPING.to_owned());
        let everyone = inquiry.tolerate(&subject, read(api, &users_path, DEFAULT_MAPPING).await)?;
        holdings.add(
            policies_of(&everyone.flatten().unwrap_or_default()),
            "user default",
        );
        if mapped_groups.iter().any(|team| team != DEFAULT_MAPPING) {
            inquiry.note(
                &subject,
                "GitHub reports teams only at a login, so only those of valid tokens are shown",
            );
        }
    } else if !mapped_groups.is_empty() && !inquiry.is_unknown(&subject) {
        // After one failure the directory is not asked again, because each attempt may take its whole timeout.
        match inquiry.tolerate(&subject, check::find_user(api, mount, name).await)? {
            Some(Some(user)) => match user.groups {
                Some(directory_groups) => groups.extend(directory_groups),
                None => inquiry.note(&subject, "the directory shows them only at a login"),
            },
            Some(None) => exists = false,
            None => {}
        }
    }
    groups.retain(|group| {
        mapped_groups
            .iter()
            .any(|mapped| mapped.to_lowercase() == group.to_lowercase())
    });
    if groups.len() > GROUPS_MAX {
        inquiry.note(&subject, &format!("only {GROUPS_MAX} were read"));
    }
    let noun = if login.method == LDAP {
        "directory group"
    } else {
        "GitHub team"
    };
    for group in groups.iter().take(GROUPS_MAX) {
        let mapping = inquiry.tolerate(&subject, read(api, &groups_path, group).await)?;
        holdings.add(
            policies_of(&mapping.flatten().unwrap_or_default()),
            &format!("{noun} {group}"),
        );
    }
    Ok(exists)
}

/// What offboarding leaves at one LDAP or GitHub method, whether or not the person has logged in there.
pub(super) async fn remaining(
    inquiry: &Inquiry,
    account: &Account,
    mount: &AuthMount,
) -> Result<Vec<RemainingAccess>, TaskError> {
    let (api, logins) = (inquiry.api.in_namespace(&mount.namespace), &account.person.logins);
    let own_login = logins.iter().find(|login| login.accessor == mount.accessor);
    let earlier_names = |key: &str| {
        account
            .earlier_names
            .get(key)
            .into_iter()
            .flatten()
            .map(String::as_str)
    };
    let mut names: BTreeSet<&str> = match own_login {
        // The name of their login at another method is then a colleague's.
        Some(login) => earlier_names(&mount.accessor)
            .chain([account.user_name(login)])
            .collect(),
        None => {
            let names = account.person.names.iter().map(String::as_str);
            let names = names.filter(|name| !name.starts_with("entity_"));
            names.chain(account.former_names()).collect()
        }
    };
    names.extend(account.passed_name(&mount.accessor));
    let mut remaining = Vec::new();
    let (users_path, _) = mapping_paths(&mount.path, &mount.method);
    let doubtful_names = BTreeSet::from_iter(earlier_names("").filter(|name| !names.contains(name)));
    for name in names.union(&doubtful_names) {
        let mapping = read(&api, &users_path, name).await;
        let mapping = inquiry.tolerate(&format!("The user mappings of {}", mount.path), mapping)?;
        if mapping.flatten().is_some() {
            let advice = format!(
                "It applies to any account with this name. Unless it is meant for someone else, remove it with `conclave auth unmap {} --user {}{}`.",
                shell_word(&mount.path),
                shell_word(name),
                namespace_option(&mount.namespace)
            );
            let mut access = item(RemainingKind::Provider, &format!("{users_path}{name}"), &advice);
            // Ruling out the person who logs in with that name here also settles their mapping.
            if (own_login.is_none() || doubtful_names.contains(name))
                && let Ok(Some(other)) = directory::entity_of_user(&api, mount, name).await
            {
                access.person_id = Some(other.person.id);
            }
            remaining.push(access);
        }
    }
    let advice = match (own_login, account.passed_name(&mount.accessor)) {
        (_, Some(name)) if mount.method == LDAP => Some(format!(
            "The directory has given their name {name} to another account, which is theirs only if it was created again for them. \
             If their own was renamed, this auth method rejects it, but one that replaces it will not. Disable it in the directory too."
        )),
        (Some(login), _) if mount.method == LDAP => {
            let follows_renames = account.provider_ids.iter().any(|id| id.starts_with(&format!("{}/", mount.accessor)));
            Some(directory_advice(inquiry, &api, mount, account.user_name(login), follows_renames).await?)
        }
        (Some(_), _) => Some(
            "Only GitHub can end their account. Remove them from the organization, or they can log in again with another \
             account in it, or at another auth method or namespace that uses it."
                .to_owned(),
        ),
        (None, _) if !remaining.is_empty() || logins.iter().any(|login| login.method == mount.method) => Some(
            "A first login here would create a new person, whom this offboarding does not block. If they have an account in \
             its directory or organization, end it there."
                .to_owned(),
        ),
        (None, _) => None,
    };
    remaining.extend(advice.map(|advice| item(RemainingKind::Provider, &mount.path, &advice)));
    for access in &mut remaining {
        access.namespace = Some(mount.namespace.clone());
    }
    Ok(remaining)
}

async fn directory_advice(
    inquiry: &Inquiry,
    api: &Api,
    mount: &AuthMount,
    name: &str,
    follows_renames: bool,
) -> Result<String, TaskError> {
    let subject = format!("Whether the directory of {} still has their account", mount.path);
    let state = match inquiry.tolerate(&subject, check::find_user(api, &mount.path, name).await)? {
        Some(None) if follows_renames => {
            return Ok(format!(
                "The directory no longer has {name}. If the account was only renamed, this auth method rejects it, but one that \
                 replaces it will not. Disable it in the directory too."
            ));
        }
        Some(None) => {
            return Ok(format!(
                "The directory no longer has {name}. If the account was only renamed, it can log in as a new person."
            ));
        }
        Some(Some(user)) => format!("The directory still has {}. ", user.dn.as_deref().unwrap_or(name)),
        None => String::new(),
    };
    Ok(format!(
        "{state}Only the directory can end their account. Disable it there, or they can log in again under a new name, or at \
         another auth method or namespace that uses it."
    ))
}

/// Where a method has the mappings of users, and those of groups or teams.
fn mapping_paths(mount: &str, method: &str) -> (String, String) {
    match method {
        LDAP => (format!("{mount}users/"), format!("{mount}groups/")),
        _ => (format!("{mount}map/users/"), format!("{mount}map/teams/")),
    }
}

/// `None` also for a name that no mapping can have.
async fn read(api: &Api, directory: &str, name: &str) -> Result<Option<Value>, TaskError> {
    let is_github_key = |character: char| character.is_ascii_alphanumeric() || "-_".contains(character);
    let is_impossible =
        directory.ends_with("/map/users/") && (name.len() > 255 || !name.chars().all(is_github_key));
    if is_impossible || name.split('/').any(|segment| matches!(segment, "" | "." | "..")) {
        return Ok(None);
    }
    let mapping = api.read(&format!("{directory}{name}")).await?;
    Ok(mapping.filter(|mapping| !mapping.is_null()))
}

/// LDAP's mappings have a list, and GitHub's have one text.
fn policies_of(mapping: &Value) -> Vec<String> {
    let policies = [strings(&mapping["policies"]), comma_separated(&mapping["value"])].concat();
    policies.iter().map(|policy| policy.to_lowercase()).collect()
}

fn comma_separated(list: &Value) -> Vec<String> {
    let list = text(list);
    let items = list.split(',').map(str::trim).filter(|item| !item.is_empty());
    items.map(str::to_owned).collect()
}

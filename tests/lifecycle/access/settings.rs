//! Reads what `show` and `list` print about a team or an application.

use crate::{
    access::{
        company::Account,
        probes::{DATABASE_ROLE, PKI_ROLE},
    },
    conclave::{Conclave, items, text},
};
use serde_json::{Value, json};

/// All settings, such as `read secret/web/`, `use pki/issue/default`, `user ID` and `group ldap/red`, and the line `exists`.
pub(crate) fn lines(owner: &Value) -> Vec<String> {
    let grants = grants(owner)
        .into_iter()
        .map(|(level, path)| format!("{level} {path}"));
    let users = items(&owner["users"])
        .iter()
        .map(|user| format!("user {}", text(&user["id"])));
    let groups = groups(owner)
        .into_iter()
        .map(|(provider, group)| format!("group {provider}/{group}"));
    grants
        .chain(users)
        .chain(groups)
        .chain(["exists".to_owned()])
        .collect()
}

/// Each grant's level and full path.
pub(crate) fn grants(owner: &Value) -> Vec<(&str, String)> {
    let entries = items(&owner["access"]).iter().chain(items(&owner["grants"]));
    let grants = entries.map(|entry| {
        let path = ["mount", "prefix", "name", "path"]
            .map(|key| text(&entry[key]))
            .concat();
        if let Some(role) = [DATABASE_ROLE, PKI_ROLE]
            .into_iter()
            .find(|role| path.starts_with(role))
        {
            return ("use", role.to_owned());
        }
        (entry["level"].as_str().unwrap_or(text(&entry["kind"])), path)
    });
    grants.collect()
}

/// Each group's provider and name.
pub(crate) fn groups(team: &Value) -> Vec<(&str, &str)> {
    match team["provider_groups"].as_array() {
        Some(groups) => groups
            .iter()
            .map(|group| (text(&group["auth_path"]), text(&group["name"])))
            .collect(),
        None => items(&team["sso_groups"])
            .iter()
            .map(|name| (text(&team["sso_path"]), text(name)))
            .collect(),
    }
}

/// Whether the team has a group in which the account was at its last login.
pub(crate) fn has_group_of(team: &Value, account: &Account) -> bool {
    groups(team)
        .iter()
        .any(|(provider, group)| *provider == account.method.mount() && account.groups.contains(group))
}

pub(crate) fn named_member<'a>(team: &'a Value, entity: &str) -> Option<&'a Value> {
    items(&team["users"])
        .iter()
        .chain(items(&team["other_members"]))
        .find(|user| user["id"] == entity)
}

/// Settings whose mount was missing at their last change are shown as not in effect.
pub(crate) fn is_incomplete(conclave: &Conclave, noun: &str, name: &str) -> bool {
    let shown = conclave
        .task(&format!("{noun}s/show"), json!({"name": name}))
        .json;
    shown.get("app").unwrap_or(&shown)["state"] == "incomplete"
}

//! Resolves the names of a team's users to entities.
//!
//! A name is resolved once, and the team holds the entity's ID from then on. So a person who later takes that name at the
//! provider gains nothing. For the same reason, nobody can be added by a name that has not logged in yet, except a userpass
//! user, whose name only an administrator assigns.

use crate::{
    Api, TaskError,
    api::strings,
    setup::{
        auth_mounts::AuthMounts,
        input,
        objects::{IdSource, SharedObject, is_entity_id},
        plan::Plan,
    },
};
use conclave_proto::tasks::{APP_KEY, READABLE_NAME_KEY, teams::TeamUser};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// Each user costs a few audited reads in every change.
const USERS_MAX: usize = 500;
const ALIASES_PATH: &str = "identity/entity-alias/id/";
const ALIASES_PER_PAGE: usize = 5_000;

/// The people who have one name.
#[derive(Default)]
struct Candidates {
    entity_ids: BTreeSet<String>,
    /// The accessors of the userpass methods at which the name has an entity.
    userpass_accessors: BTreeSet<String>,
}

pub(super) fn validate(names: &[String]) -> Result<(), TaskError> {
    input::check_count("named users", names.len(), USERS_MAX)?;
    names.iter().try_for_each(|name| input::check_text("user", name))
}

/// The users for these IDs and names, sorted. `members` are those that the team has.
pub(super) async fn resolve(
    api: &Api,
    plan: &mut Plan,
    names: &[String],
    members: &[TeamUser],
) -> Result<Vec<TeamUser>, TaskError> {
    let mut users = BTreeMap::new();
    let mut unresolved = BTreeMap::new();
    for name in names {
        let name = name.to_lowercase();
        let member = members.iter().find(|member| member.id == name);
        if is_entity_id(&name) && add_entity(api, plan, &name, None, members, &mut users).await? {
            continue;
        }
        match member {
            Some(member) => plan.warn(format!(
                "{} no longer exists, and was removed from the team",
                member.name
            )),
            None => drop(unresolved.insert(name, Candidates::default())),
        }
    }
    if !unresolved.is_empty() {
        find_aliases(api, plan, &mut unresolved).await?;
        let mounts = AuthMounts::read(api, &mut plan.permissions).await?;
        for (name, candidates) in unresolved {
            match choose(api, plan, &mounts, &name, candidates).await? {
                Some(id) if is_entity_id(&id) => {
                    add_entity(api, plan, &id, Some(&name), members, &mut users).await?;
                }
                Some(placeholder) => drop(users.insert(placeholder, name)),
                None => {}
            }
        }
    }
    let mut users: Vec<TeamUser> = users
        .into_iter()
        .map(|(id, name)| TeamUser { name, id })
        .collect();
    users.sort();
    Ok(users)
}

/// Adds an entity to `users`, which maps IDs to names. Returns whether it exists.
async fn add_entity(
    api: &Api,
    plan: &mut Plan,
    id: &str,
    given_name: Option<&str>,
    members: &[TeamUser],
    users: &mut BTreeMap<String, String>,
) -> Result<bool, TaskError> {
    let Some(entity) = plan
        .permissions
        .read(api, &format!("identity/entity/id/{id}"))
        .await?
    else {
        return Ok(false);
    };
    let member = members.iter().find(|member| member.id == id);
    let alias_name = |alias: &Value| readable_names(alias).into_iter().next();
    let name = member
        .map(|member| member.name.clone())
        .or(given_name.map(str::to_owned));
    let name = name.or_else(|| entity["aliases"].as_array()?.iter().find_map(alias_name));
    let name = name.unwrap_or_else(|| entity["name"].as_str().unwrap_or(id).to_owned());
    if entity["disabled"] == true && member.is_none() {
        plan.reject(TaskError::conflict(format!(
            "{name} is disabled; `conclave user enable {id}` undoes that"
        )));
    }
    users.insert(id.to_owned(), name);
    Ok(true)
}

/// The names by which an alias is known to people, the most readable first. Applications have none.
fn readable_names(alias: &Value) -> Vec<String> {
    let names = match alias["mount_type"].as_str() {
        _ if !alias["custom_metadata"][APP_KEY].is_null() => vec![],
        Some("userpass") => vec![&alias["name"]],
        Some("ldap") => vec![&alias["metadata"]["name"], &alias["name"]],
        Some("github") => vec![&alias["name"]],
        Some("oidc") => vec![&alias["metadata"][READABLE_NAME_KEY], &alias["name"]],
        Some("jwt") => vec![&alias["metadata"][READABLE_NAME_KEY]],
        _ => vec![],
    };
    names
        .into_iter()
        .filter_map(Value::as_str)
        .map(str::to_lowercase)
        .collect()
}

/// Scans all aliases once, because readable names have no index.
async fn find_aliases(
    api: &Api,
    plan: &mut Plan,
    names: &mut BTreeMap<String, Candidates>,
) -> Result<(), TaskError> {
    let (mut after, limit) = (String::new(), ALIASES_PER_PAGE.to_string());
    loop {
        let page = api
            .query(
                ALIASES_PATH,
                &[("list", "true"), ("limit", &limit), ("after", &after)],
            )
            .await;
        let page = plan
            .permissions
            .tolerate(ALIASES_PATH, "list", page)?
            .unwrap_or_default();
        let mut alias_ids = strings(&page["keys"]);
        for alias_id in &alias_ids {
            let alias = &page["key_info"][alias_id];
            let text = |field: &str| alias[field].as_str().unwrap_or_default().to_owned();
            for name in readable_names(alias) {
                if let Some(candidates) = names.get_mut(&name) {
                    candidates.entity_ids.insert(text("canonical_id"));
                    candidates.userpass_accessors.insert(text("mount_accessor"));
                }
            }
        }
        if alias_ids.len() < ALIASES_PER_PAGE {
            return Ok(());
        }
        after = alias_ids.pop().unwrap_or_default();
    }
}

/// The ID of the only person with this name, or a placeholder for the entity that the plan creates. Otherwise the plan fails.
async fn choose(
    api: &Api,
    plan: &mut Plan,
    mounts: &AuthMounts,
    name: &str,
    mut candidates: Candidates,
) -> Result<Option<String>, TaskError> {
    if !name.contains('/') && !matches!(name, "." | "..") {
        let entity = plan
            .permissions
            .read(api, &format!("identity/entity/name/{name}"))
            .await?;
        candidates
            .entity_ids
            .extend(entity.and_then(|entity| entity["id"].as_str().map(str::to_owned)));
    }
    let mut new_users = Vec::new();
    let is_user_name = name
        .chars()
        .all(|character| character.is_ascii_alphanumeric() || "-_.".contains(character));
    for mount in mounts.of_kind("userpass") {
        if is_user_name && !name.starts_with('.') && !candidates.userpass_accessors.contains(&mount.accessor)
        {
            let path = format!("auth/{}/users/{name}", mount.path);
            if plan.permissions.read(api, &path).await?.is_some() {
                new_users.push((path, mount.accessor));
            }
        }
    }
    let mut ids = Vec::from_iter(candidates.entity_ids);
    match (ids.len(), &new_users[..]) {
        (1, []) => return Ok(ids.pop()),
        (0, [(path, accessor)]) => {
            let placeholder = format!("<entity of {path}>");
            let alias = SharedObject {
                kind: "entity alias",
                path: "identity/entity-alias".to_owned(),
                data: json!({ "name": name, "mount_accessor": accessor }),
                secret: None,
                is_replaceable: false,
                id: Some((placeholder.clone(), IdSource::Response("canonical_id"))),
            };
            plan.create_shared(alias, &["update"]);
            return Ok(Some(placeholder));
        }
        (0, []) => plan.reject(TaskError::invalid(format!(
            "no user is known as {name:?}. With single sign-on, a person must log in once before they can be added by name; \
             --sso-group needs no login"
        ))),
        _ => {
            ids.extend(new_users.into_iter().map(|(path, _)| format!("{path}, who has not logged in yet")));
            plan.reject(TaskError::conflict(format!(
                "several users are known as {name:?}: {}. Give the entity's ID instead; `conclave user show ID` describes it",
                ids.join("; ")
            )));
        }
    }
    Ok(None)
}

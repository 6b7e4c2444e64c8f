//! Resolves the names of a team's users to entities.
//!
//! A name is resolved once, and the team holds the entity's ID from then on. So a person who later takes that name at the
//! provider gains nothing. For the same reason, nobody can be added by a name that has not logged in yet, except a userpass
//! user, whose name only an administrator assigns.

use super::roster::Roster;
use crate::{
    Api, TaskError,
    api::typed,
    people,
    setup::{
        auth_mounts::AuthMounts,
        input,
        objects::{IdSource, SharedObject, is_entity_id},
        plan::Plan,
    },
};
use conclave_proto::{
    kinds::AuthKind,
    tasks::{
        APP_KEY, READABLE_NAME_KEY,
        people::{Person, PersonRequest},
        teams::{MemberState, TeamUser},
    },
};
use conclave_types::time::parse_duration;
use conclave_vault_client::objects::{Alias, Entity};
use jiff::Timestamp;
use serde::Deserialize;
use serde_json::json;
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

#[derive(Default, Deserialize)]
#[serde(default)]
struct AliasPage {
    keys: Vec<String>,
    key_info: BTreeMap<String, Alias>,
}

pub(crate) fn validate(names: &[String]) -> Result<(), TaskError> {
    input::check_count("named users", names.len(), USERS_MAX)?;
    names.iter().try_for_each(|name| input::check_text("user", name))
}

/// The users for these IDs and names, sorted, as they are stored. `members` are those that the setup has.
pub(crate) async fn resolve(
    api: &Api,
    plan: &mut Plan,
    requested: &[String],
    members: &[TeamUser],
) -> Result<Vec<TeamUser>, TaskError> {
    let roster = Roster::read(api, &plan.setup, members).await?;
    resolve_with_ends(api, plan, requested, &BTreeMap::new(), &roster).await
}

/// Like [`resolve`], with end dates for items of `requested`.
pub(super) async fn resolve_with_ends(
    api: &Api,
    plan: &mut Plan,
    requested: &[String],
    ends: &BTreeMap<String, String>,
    roster: &Roster,
) -> Result<Vec<TeamUser>, TaskError> {
    if let Some(name) = ends.keys().find(|name| !requested.contains(name)) {
        return Err(input::rejection(
            "key of until",
            name,
            "it is not among the users",
        ));
    }
    let key_of = |name: &String| {
        let name = Person::id_in(name).unwrap_or(name).to_lowercase();
        roster.successors.get(&name).cloned().unwrap_or(name)
    };
    let (mut names, mut unresolved, members) = (BTreeMap::new(), BTreeMap::new(), &roster.users);
    for name in requested {
        let name = key_of(name);
        match roster.user(&name) {
            Some(member) if member.state == Some(MemberState::Deleted) => {
                plan.warn(format!(
                    "{} no longer exists, and was removed from the team",
                    member.name
                ));
            }
            Some(member) if member.state != Some(MemberState::Unknown) => {
                drop(names.insert(name, member.name.clone()))
            }
            _ => {
                if !(is_entity_id(&name) && add_entity(api, plan, &name, None, members, &mut names).await?) {
                    unresolved.insert(name, Candidates::default());
                }
            }
        }
    }
    let mut ids = BTreeMap::new();
    if !unresolved.is_empty() {
        find_aliases(api, plan, &mut unresolved).await?;
        let mounts = AuthMounts::read(api, &mut plan.permissions).await?;
        for (name, candidates) in unresolved {
            let Some(id) = choose(api, plan, &mounts, &name, candidates).await? else {
                continue;
            };
            if is_entity_id(&id) {
                add_entity(api, plan, &id, Some(readable_part(&name)), members, &mut names).await?;
            } else {
                names.insert(id.clone(), readable_part(&name).to_owned());
            }
            ids.insert(name, id);
        }
    }
    // The items of the request that name each member.
    let mut items = BTreeMap::<String, Vec<&String>>::new();
    for item in requested {
        let key = key_of(item);
        items
            .entry(ids.get(&key).cloned().unwrap_or(key))
            .or_default()
            .push(item);
    }
    let mut users = Vec::new();
    for (id, name) in names {
        let (member, items) = (roster.user(&id), items.remove(&id).unwrap_or_default());
        let mut until = member.and_then(|member| member.until.clone());
        match items.iter().find_map(|item| ends.get(*item)) {
            Some(text) if Some(text) != until.as_ref() => until = parse_end(api, text)?,
            // They are both kept and added, which would not give them access.
            None if items.len() > 1
                && member.is_some_and(|member| member.state == Some(MemberState::Expired)) =>
            {
                plan.reject(TaskError::conflict(format!(
                    "the membership of {name} has expired; give a new date with --until, or --until never"
                )));
            }
            _ => {}
        }
        users.push(TeamUser {
            name,
            id,
            until,
            ..TeamUser::default()
        });
    }
    users.sort();
    Ok(users)
}

/// The end of a membership in RFC 3339, in whole seconds.
fn parse_end(api: &Api, text: &str) -> Result<Option<String>, TaskError> {
    if text == "never" {
        return Ok(None);
    }
    api.facts().require_version_15("an end date")?;
    let now = Timestamp::now();
    let time = text
        .parse::<Timestamp>()
        .or_else(|_| format!("{text}T00:00:00Z").parse())
        .ok();
    let time = time.or_else(|| now.checked_add(parse_duration(text)?).ok());
    let reason = match time.and_then(|time| Timestamp::from_second(time.as_second()).ok()) {
        Some(time) if time > now => return Ok(Some(time.to_string())),
        Some(_) => "it has passed",
        None => "give a date such as 2030-03-01, a time in RFC 3339, a duration such as 30d, or never",
    };
    Err(input::rejection("end date", text, reason))
}

/// The name in `user:NAME`, `entity:NAME`, `ACCESSOR/NAME` or `auth/MOUNT/NAME`.
fn readable_part(text: &str) -> &str {
    let user = match text.strip_prefix("auth/") {
        Some(login) => login.rsplit_once('/'),
        None => Person::id_in(text).and_then(|id| id.split_once('/')),
    };
    user.map_or(Person::bare_name(text), |(_, name)| name)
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
        .read_as::<Entity>(api, &format!("identity/entity/id/{id}"))
        .await?
    else {
        return Ok(false);
    };
    let member = members.iter().find(|member| member.id == id);
    let alias_name = |alias: &Alias| readable_names(alias).into_iter().next();
    let name = member
        .map(|member| member.name.clone())
        .or(given_name.map(str::to_owned));
    let name = name.or_else(|| entity.aliases.iter().find_map(alias_name));
    let name = name.unwrap_or(entity.name);
    if entity.disabled && member.is_none() {
        plan.reject(TaskError::conflict(format!(
            "{name} is disabled; `conclave user enable {id}{}` undoes that",
            plan.namespace_option
        )));
    }
    users.insert(id.to_owned(), name);
    Ok(true)
}

/// The names by which an alias is known to people, the most readable first. Applications have none.
fn readable_names(alias: &Alias) -> Vec<String> {
    use AuthKind::{Approle, Aws, Cert, Github, Jwt, Kubernetes, Ldap, Oidc, Token, Userpass};
    let (own_name, claim) = (Some(&alias.name), alias.metadata.get(READABLE_NAME_KEY));
    let names = match AuthKind::parse(&alias.mount_type) {
        _ if alias.custom_metadata.contains_key(APP_KEY) => vec![],
        Some(Userpass | Github) => vec![own_name],
        Some(Ldap) => vec![alias.metadata.get("name"), own_name],
        Some(Oidc) => vec![claim, own_name],
        Some(Jwt) => vec![claim],
        Some(Approle | Kubernetes | Aws | Cert | Token) | None => vec![],
    };
    names
        .into_iter()
        .flatten()
        .map(|name| name.to_lowercase())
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
        let page = plan.permissions.tolerate(ALIASES_PATH, "list", page)?;
        let mut page: AliasPage = page
            .map(|data| typed(ALIASES_PATH, data))
            .transpose()?
            .unwrap_or_default();
        for alias in page.key_info.values() {
            for name in readable_names(alias) {
                if let Some(candidates) = names.get_mut(&name) {
                    candidates.entity_ids.insert(alias.canonical_id.clone());
                    candidates.userpass_accessors.insert(alias.mount_accessor.clone());
                }
            }
        }
        if page.keys.len() < ALIASES_PER_PAGE {
            return Ok(());
        }
        after = page.keys.pop().unwrap_or_default();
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
            .read_as::<Entity>(api, &format!("identity/entity/name/{name}"))
            .await?;
        candidates.entity_ids.extend(entity.map(|entity| entity.id));
    }
    let mut new_users = Vec::new();
    let is_user_name = name
        .chars()
        .all(|character| character.is_ascii_alphanumeric() || "-_.".contains(character));
    for mount in mounts.of_kind(AuthKind::Userpass) {
        if is_user_name && !name.starts_with('.') && !candidates.userpass_accessors.contains(&mount.accessor)
        {
            let path = format!("auth/{}/users/{name}", mount.path);
            if plan.permissions.read(api, &path).await?.is_some() {
                new_users.push((path, mount.accessor));
            }
        }
    }
    let user_name = readable_part(name);
    if user_name != name || (candidates.entity_ids.is_empty() && new_users.is_empty()) {
        for person in printed_as(api, name).await? {
            match person.logins.first().filter(|_| !person.has_entity()) {
                Some(login) => new_users.push((
                    format!("{}users/{}", login.mount, login.name),
                    login.accessor.clone(),
                )),
                None => drop(candidates.entity_ids.insert(person.id)),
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
                data: json!({ "name": user_name, "mount_accessor": accessor }),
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

/// The people for whom `conclave user` or the audit log prints this name. There are none if a namesake may be hidden.
async fn printed_as(api: &Api, name: &str) -> Result<Vec<Person>, TaskError> {
    let request = PersonRequest {
        person: name.to_owned(),
    };
    let mut page = match people::find(api.clone(), request).await {
        Ok(page) if page.unknown.is_empty() => page,
        Err(error) if !error.is_denied() => return Err(error),
        _ => return Ok(Vec::new()),
    };
    let is_qualified = readable_part(name) != name;
    page.items
        .retain(|person| !person.is_application && (is_qualified || person.name.to_lowercase() == name));
    if let [person] = &page.items[..]
        && person.has_entity()
        && Person::id_in(name).is_none()
        && !is_trusted_name(api, &person.id, readable_part(name)).await?
    {
        return Ok(Vec::new());
    }
    Ok(page.items)
}

/// A search also matches names that people choose themselves, which must not decide who is given access.
async fn is_trusted_name(api: &Api, id: &str, name: &str) -> Result<bool, TaskError> {
    let Some(entity) = api.read_as::<Entity>(&format!("identity/entity/id/{id}")).await? else {
        return Ok(false);
    };
    if entity.name.to_lowercase() == name
        || entity
            .aliases
            .iter()
            .flat_map(readable_names)
            .any(|own| own == name)
    {
        return Ok(true);
    }
    let reply = api
        .write("identity/lookup/entity", &json!({ "verified_name": name }))
        .await?;
    Ok(reply.data()?.is_some_and(|entity| entity["id"] == id))
}

//! The options that remove a team's members. They fail if the person would stay in the team.

use super::TeamOptions;
use crate::{people::find_people, removal::OnAbsent};
use clap::Args;
use conclave_cli_connection::vault::{Lookup, VaultRequest, VaultSession};
use conclave_cli_io::CliError;
use conclave_proto::{
    kinds::AuthKind,
    tasks::{
        people::Person,
        teams::{ProviderGroup, Team, TeamUser},
    },
};
use conclave_types::shell::shell_word;
use conclave_vault_client::objects::{Group, MountTable};
use serde_json::json;

// No doc comment: clap would make it the description of a command.
#[derive(Args, Debug)]
pub(super) struct Departures {
    /// Remove this group, as `show` prints it. Can be repeated
    #[arg(long, value_name = "GROUP")]
    remove_sso_group: Vec<String>,
    /// Remove this named user, by name or ID. Can be repeated
    #[arg(long, value_name = "USER")]
    remove_user: Vec<String>,
}

impl Departures {
    pub(super) fn is_empty(&self) -> bool {
        self.remove_sso_group.is_empty() && self.remove_user.is_empty()
    }

    pub(super) fn has_groups(&self) -> bool {
        !self.remove_sso_group.is_empty()
    }

    /// The groups that stay, and the IDs of the members that leave or have left. Those that `additions` names stay on purpose.
    pub(super) async fn apply(
        &self,
        session: &VaultSession,
        team: &Team,
        additions: &TeamOptions,
        on_absent: OnAbsent,
    ) -> Result<(Vec<ProviderGroup>, Vec<String>), CliError> {
        for (removed, added) in [
            (&self.remove_user, &additions.user),
            (&self.remove_sso_group, &additions.sso_group),
        ] {
            if on_absent != OnAbsent::SucceedIfRepeated
                && let Some(name) = removed.iter().find(|name| contains(added, name))
            {
                return Err(CliError::Usage(format!("{name} is both removed and added")));
            }
        }
        let (old_groups, mut mounts) = (team.settings.groups(), MountTable::default());
        if !self.is_empty()
            && (self.has_groups() || !old_groups.is_empty())
            && let Lookup::Found(table) = session.look_up(VaultRequest::read("sys/auth")).await?
        {
            mounts = table;
        }
        // If the command adds a group, --auth-mount is that group's.
        let auth_path = additions.auth_path().filter(|_| additions.sso_group.is_empty());
        let (mut groups, mut removed_ids) = (old_groups.clone(), Vec::new());
        for text in &self.remove_sso_group {
            let mut matches = old_groups.clone();
            matches.retain(|group| names_group(text, auth_path, group));
            let other = team.other_members.iter().find(|other| {
                other.is_group
                    && contains(
                        &[other.name.clone(), other.id.clone(), super::describe_other(other)],
                        text,
                    )
            });
            match (&matches[..], other) {
                ([group], _) => groups.retain(|kept| kept != group),
                ([], Some(other)) => removed_ids.push(other.id.clone()),
                ([], None) => {
                    let message = format!(
                        "{text} is not among the team's groups ({})",
                        super::describe_groups(&old_groups).join(", ")
                    );
                    let ids = external_ids(session, &mounts, text, auth_path).await?;
                    let may_be_repeated = old_groups.is_empty()
                        || ProviderGroup::parse(text).is_some()
                        || ids.as_ref().is_none_or(|ids| !ids.is_empty());
                    on_absent.report(session, &message, may_be_repeated)?;
                    removed_ids.extend(ids.unwrap_or_default());
                }
                _ => {
                    return Err(CliError::Invalid(format!(
                        "several providers have the group {text}; give {}",
                        super::describe_groups(&matches).join(" or ")
                    )));
                }
            }
        }

        let mut memberships = Vec::new();
        for group in groups.iter().filter(|_| !self.remove_user.is_empty()) {
            if !additions
                .sso_group
                .iter()
                .any(|text| names_group(text, additions.auth_path(), group))
                && let Some(mount) = mounts.get(&format!("{}/", group.auth_path))
                && let Lookup::Found(external) = provider_group(session, &mount.accessor, &group.name).await?
            {
                memberships.push((group.to_string(), external.member_entity_ids));
            }
        }
        let mut users = team.settings.users.clone();
        for other in team.other_members.iter().filter(|other| !other.is_group) {
            users.push(TeamUser {
                name: other.name.clone(),
                id: other.id.clone(),
                ..TeamUser::default()
            });
        }
        for name in &self.remove_user {
            let ids = entity_ids(session, &users, name).await?;
            // An ID that nobody has may be that of a former member who was deleted.
            let may_be_repeated = ids.as_ref().is_none_or(|ids| !ids.is_empty())
                || Person::id_in(name).is_some()
                || (users.is_empty() && groups.is_empty());
            let ids = ids.unwrap_or_default();
            if let Some((group, _)) = memberships
                .iter()
                .find(|(_, members)| members.iter().any(|id| ids.contains(id)))
            {
                let group = shell_word(group);
                return Err(CliError::Invalid(format!(
                    "{name} would stay in the team through the group {group}; nothing was changed. Remove them from it at the \
                     provider, or add `--remove-sso-group {group}`, or `--sso-group {group}` to let them stay"
                )));
            }
            let members: Vec<&TeamUser> = users.iter().filter(|user| ids.contains(&user.id)).collect();
            match members[..] {
                [member] => removed_ids.push(member.id.clone()),
                [] => {
                    let message = format!(
                        "{name} is not among the team's named users, whom `conclave team show` lists"
                    );
                    on_absent.report(session, &message, may_be_repeated)?;
                    removed_ids.extend(ids);
                }
                _ => {
                    return Err(CliError::Invalid(format!(
                        "several members are named {name}; give the ID"
                    )));
                }
            }
        }
        Ok((groups, removed_ids))
    }
}

fn names_group(text: &str, auth_path: Option<&str>, group: &ProviderGroup) -> bool {
    ProviderGroup::parse(text).is_some_and(|named| named.is_same(group))
        || (group.has_name(text) && auth_path.is_none_or(|path| path == group.auth_path))
}

/// The IDs of the people whom a name can mean. What `team show` prints wins. `None` if that is unknown.
async fn entity_ids(
    session: &VaultSession,
    users: &[TeamUser],
    name: &str,
) -> Result<Option<Vec<String>>, CliError> {
    let called = |name: &str| -> Vec<String> {
        let is_named = |user: &&TeamUser| {
            let names = [
                user.current_name.as_ref().unwrap_or(&user.name).clone(),
                user.id.clone(),
            ];
            contains(&names, name) || name.contains(&format!(" ({})", user.id))
        };
        users
            .iter()
            .filter(is_named)
            .map(|user| user.id.clone())
            .collect()
    };
    let ids = called(Person::id_in(name).unwrap_or(name));
    if !ids.is_empty() {
        return Ok(Some(ids));
    }
    // The team lists an entity that was merged under the ID of its successor.
    if let Some(id) = Person::id_in(name)
        && let Some(user) = users.iter().find(|user| contains(&user.merged_ids, id))
    {
        return Ok(Some(vec![user.id.clone()]));
    }
    let bare_name = Person::bare_name(name);
    let holder_ids: Option<Vec<String>> = match find_people(session, name).await? {
        Some(people) => Some(people.into_iter().map(|person| person.id).collect()),
        // Without the permission to search, the team's own names are all that is known.
        None => Some(called(bare_name)).filter(|ids| !ids.is_empty()),
    };
    let renamed_ids: Vec<String> = users
        .iter()
        .filter(|user| user.current_name.is_some() && user.name.to_lowercase() == bare_name.to_lowercase())
        .map(|user| user.id.clone())
        .collect();
    if renamed_ids.is_empty() {
        return Ok(holder_ids);
    }
    // The name under which a member was added may have passed to someone else.
    let holders = match holder_ids {
        Some(ids) if ids.iter().all(|id| renamed_ids.contains(id)) => return Ok(Some(renamed_ids)),
        Some(ids) => format!("now names {}", ids.join(", ")),
        None => "you may not look up who has it now".to_owned(),
    };
    let members: Vec<String> = users
        .iter()
        .filter(|user| renamed_ids.contains(&user.id))
        .map(|user| {
            format!(
                "{} ({})",
                user.current_name.as_ref().unwrap_or(&user.name),
                user.id
            )
        })
        .collect();
    Err(CliError::Invalid(format!(
        "{name} is a former name of the member {}, and {holders}; nothing was changed. Give the ID",
        members.join(", ")
    )))
}

/// The external groups that a name can mean, which outlast their removal from a team. `None` if that is unknown.
async fn external_ids(
    session: &VaultSession,
    mounts: &MountTable,
    text: &str,
    auth_path: Option<&str>,
) -> Result<Option<Vec<String>>, CliError> {
    let (mut ids, group) = (Vec::new(), ProviderGroup::parse(text));
    let (name, auth_path) = group.as_ref().map_or((text, auth_path), |group| {
        (group.name.as_str(), Some(group.auth_path.as_str()))
    });
    for (path, mount) in mounts {
        if AuthKind::parse(&mount.kind).is_some_and(|kind| kind.traits().has_external_groups)
            && auth_path.is_none_or(|named| named == path.trim_end_matches('/'))
        {
            match provider_group(session, &mount.accessor, name).await? {
                Lookup::Found(external) => ids.push(external.id),
                Lookup::Missing => {}
                Lookup::Denied => return Ok(None),
            }
        }
    }
    Ok((!mounts.is_empty()).then_some(ids))
}

async fn provider_group(
    session: &VaultSession,
    accessor: &str,
    name: &str,
) -> Result<Lookup<Group>, CliError> {
    let alias = json!({ "alias_name": name, "alias_mount_accessor": accessor });
    session
        .look_up(VaultRequest::write("identity/lookup/group", &alias).idempotent())
        .await
}

fn contains(names: &[String], name: &str) -> bool {
    names.iter().any(|own| own.to_lowercase() == name.to_lowercase())
}

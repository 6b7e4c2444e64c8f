//! `conclave group`: lists, creates, changes and deletes the groups of the identity engine.
//!
//! | module | purpose |
//! |---|---|
//! | `members` | finds the IDs of the members that a command names, and the names of those that a group has |

mod members;

use crate::{
    CommandFuture,
    mount_table::MountPath,
    policy,
    text::{count, details, in_namespace, list_or_none, one_line},
};
use clap::{ArgGroup, Args, Subcommand};
use conclave_cli_connection::vault::{Lookup, NamespaceArgs, VaultRequest, VaultSession};
use conclave_cli_history::ObjectHistory;
use conclave_cli_io::{
    CliError,
    if_exists::IfExists,
    input::Confirmation,
    output::{Format, table},
};
use conclave_cli_tasks::effective;
use conclave_client::ClientError;
use conclave_proto::tasks::effective::{AccessChanges, ChangeQuery, GroupChange, NewAlias};
use futures::FutureExt;
use members::{Member, MemberFinder};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// List, create, update and delete groups
///
/// A group gives its policies to its members. A member is NAME or user:NAME, entity:NAME, entity:ID or group:NAME. NAME is a user of
/// the auth method in --auth-mount, or otherwise the name in `conclave user list`.
/// A token needs the matching capabilities on identity/group/name/NAME, and `read` there.
#[derive(Args, Debug)]
pub struct Group {
    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand, Debug)]
enum Action {
    /// List the groups of a namespace
    List(NamespaceArgs),
    /// Show a group's policies and members
    Show(GroupName),
    /// Show who changed a group's policies and members
    History(ObjectHistory),
    Create(Create),
    Update(Update),
    /// Delete a group. Its members lose its policies immediately
    Delete {
        #[command(flatten)]
        confirmation: Confirmation,
        #[command(flatten)]
        if_exists: IfExists,
        #[command(flatten)]
        target: GroupName,
    },
}

// No doc comment: clap would make it the description of a command.
#[derive(Args, Debug)]
struct GroupName {
    /// The group's name, or the ID of an existing one
    name: String,
    #[command(flatten)]
    scope: NamespaceArgs,
}

/// Create a group
#[derive(Args, Debug)]
struct Create {
    /// A policy for its members. Can be repeated
    #[arg(long = "policy", value_name = "NAME", value_delimiter = ',')]
    policies: Vec<String>,
    /// A member: user:NAME, entity:NAME, entity:ID or group:NAME. Can be repeated
    #[arg(long = "member", value_name = "MEMBER", value_parser = Member::parse)]
    members: Vec<Member>,
    /// Its members are those for whom a login at --auth-mount reports this group of the identity provider
    #[arg(long, value_name = "NAME", requires = "auth", conflicts_with = "members")]
    external: Option<String>,
    /// The path of the auth method that knows the users or the external group. Default for users: userpass
    #[arg(long = "auth-mount", alias = "auth", value_name = "PATH")]
    auth: Option<String>,
    #[command(flatten)]
    target: GroupName,
}

/// Add or remove a group's policies and members
///
/// Each option can be repeated. The command reads the group and writes it back, so do not run two on one group
/// concurrently.
#[derive(Args, Debug)]
#[command(group = ArgGroup::new("changes").required(true).multiple(true))]
struct Update {
    /// Give its members this policy
    #[arg(long, value_name = "NAME", value_delimiter = ',', group = "changes")]
    add_policy: Vec<String>,
    /// Remove this policy
    #[arg(long, value_name = "NAME", value_delimiter = ',', group = "changes")]
    remove_policy: Vec<String>,
    /// Add user:NAME, entity:NAME, entity:ID or group:NAME
    #[arg(long, value_name = "MEMBER", value_parser = Member::parse, group = "changes")]
    add_member: Vec<Member>,
    /// Remove a member, named in the same way
    #[arg(long, value_name = "MEMBER", value_parser = Member::parse, group = "changes")]
    remove_member: Vec<Member>,
    /// Only print who would gain and lose what
    #[arg(long)]
    dry_run: bool,
    /// The path of the auth method that knows the users. Default: userpass
    #[arg(long = "auth-mount", alias = "auth", value_name = "PATH")]
    auth: Option<String>,
    #[command(flatten)]
    target: GroupName,
}

/// A group as Vault's API returns it. Its empty lists may be `null`.
#[derive(Deserialize, Serialize)]
struct StoredGroup {
    id: String,
    name: String,
    #[serde(rename = "type")]
    kind: String,
    policies: Option<BTreeSet<String>>,
    member_entity_ids: Option<BTreeSet<String>>,
    member_group_ids: Option<BTreeSet<String>>,
    alias: GroupAlias,
    metadata: Value,
}

/// An external group's name at an auth method. Both are missing if there is none.
#[derive(Default, Deserialize, Serialize)]
struct GroupAlias {
    name: Option<String>,
    mount_path: Option<String>,
}

/// A group in a list.
#[derive(Deserialize, Serialize)]
struct GroupSummary {
    #[serde(default)]
    id: String,
    name: String,
    num_member_entities: usize,
    #[serde(default)]
    alias: GroupAlias,
}

impl Group {
    pub fn run(self, format: Format) -> CommandFuture {
        let run = async move {
            let action = &self.action;
            VaultSession::run(action.scope(), format, async |session| {
                action.run(session, format).await
            })
            .await
        };
        run.boxed_local()
    }
}

impl Action {
    fn scope(&self) -> &NamespaceArgs {
        match self {
            Self::List(scope) => scope,
            Self::History(history) => &history.scope,
            Self::Show(target)
            | Self::Create(Create { target, .. })
            | Self::Update(Update { target, .. })
            | Self::Delete { target, .. } => &target.scope,
        }
    }

    async fn run(&self, session: &VaultSession, format: Format) -> Result<(), CliError> {
        match self {
            Self::List(_) => list(session, format).await,
            Self::Show(target) => show(session, &target.name, format).await,
            Self::History(history) => history.print(&[("group", &history.name)], format).await,
            Self::Create(create) => create.run(session, format).await,
            Self::Update(update) => update.run(session, format).await,
            Self::Delete {
                confirmation,
                if_exists,
                target,
            } => delete(session, &target.name, confirmation, *if_exists, format).await,
        }
    }
}

async fn list(session: &VaultSession, format: Format) -> Result<(), CliError> {
    #[derive(Deserialize)]
    struct GroupList {
        key_info: BTreeMap<String, GroupSummary>,
    }
    let list: Option<GroupList> = session.find(VaultRequest::list("identity/group/name")).await?;
    let groups = list.into_iter().flat_map(|list| list.key_info);
    let mut groups: Vec<_> = groups.map(|(id, group)| GroupSummary { id, ..group }).collect();
    groups.sort_by(|lhs, rhs| lhs.name.cmp(&rhs.name));
    let row = |group: &GroupSummary| match group.alias.describe() {
        Some(alias) => [
            one_line(&group.name),
            group.id.clone(),
            "-".to_owned(),
            one_line(&alias),
        ],
        None => [
            one_line(&group.name),
            group.id.clone(),
            group.num_member_entities.to_string(),
            String::new(),
        ],
    };
    let rows: Vec<_> = groups.iter().map(row).collect();
    format.print(&groups, || {
        table(["NAME", "ID", "ENTITIES", "EXTERNAL GROUP"], &rows)
    })
}

async fn show(session: &VaultSession, name: &str, format: Format) -> Result<(), CliError> {
    let group = require(session, name).await?;
    // Each name takes a request, and the JSON has only IDs.
    let members = match format {
        Format::Text => members::describe(session, &group).await?,
        Format::Json => String::new(),
    };
    format.print(&group, || {
        details(&[
            ("Name", group.name.clone()),
            ("ID", group.id.clone()),
            ("Type", group.kind.clone()),
            ("External group", group.alias.describe().unwrap_or_default()),
            ("Policies", group.describe_policies()),
            ("Members", members),
        ])
    })
}

impl Create {
    async fn run(&self, session: &VaultSession, format: Format) -> Result<(), CliError> {
        let (name, mut body) = (&self.target.name, Map::new());
        let subject = format!("{name:?}{}", in_namespace(session));
        let has_user = self
            .members
            .iter()
            .any(|member| matches!(member, Member::User(_)));
        if self.auth.is_some() && self.external.is_none() && !has_user {
            return Err(CliError::Usage(
                "--auth-mount has no effect without --external or a member user:NAME".to_owned(),
            ));
        }
        // The write would change a group that exists.
        if find(session, name).await?.is_some() {
            return Err(CliError::Invalid(format!(
                "the group {subject} already exists; change it with `conclave group update`"
            )));
        }
        let mut alias = None;
        if let (Some(external_name), Some(auth)) = (&self.external, &self.auth) {
            let accessor = MountPath::auth(auth)?.require(session).await?.accessor;
            alias = Some(NewAlias {
                name: external_name.clone(),
                mount_accessor: accessor,
            });
            body.insert("type".to_owned(), "external".into());
        }
        let mut lists = BTreeMap::<&str, BTreeSet<String>>::new();
        let mut finder = MemberFinder::new(session, self.auth.as_deref())?;
        for member in &self.members {
            let id = finder.find_or_create(member).await?;
            lists.entry(member.field()).or_default().insert(id);
        }
        for name in &self.policies {
            lists
                .entry("policies")
                .or_default()
                .insert(checked_policy(session, name).await?);
        }
        let mut change = change_of(name, &lists);
        change
            .new_aliases
            .extend(alias.clone().map(|alias| (name.clone(), alias)));
        let changes = preview(session, change).await;
        body.extend(
            lists
                .into_iter()
                .map(|(field, list)| (field.to_owned(), json!(list))),
        );
        let mut result: Value = session
            .send(VaultRequest::write(&route(name), &body))
            .await?
            .data()?;
        if let Some(mut alias) = alias.map(|alias| json!(alias)) {
            alias["canonical_id"] = result["id"].clone();
            if let Err(error) = session
                .send(VaultRequest::write("identity/group-alias", &alias))
                .await
            {
                if session
                    .send(VaultRequest::delete(&route(name)).idempotent())
                    .await
                    .is_err()
                {
                    session.warn(&format!(
                        "the group {subject} was created, and may lack its external group: delete it"
                    ));
                }
                return Err(error);
            }
        }
        effective::note_changes(&changes, format);
        result["access_changes"] = json!(changes);
        format.print(&result, || format!("The group {subject} is created."))
    }
}

impl Update {
    async fn run(&self, session: &VaultSession, format: Format) -> Result<(), CliError> {
        let name = &self.target.name;
        let (group, subject) = (
            require(session, name).await?,
            format!("{name:?}{}", in_namespace(session)),
        );
        if group.kind == "external" && !(self.add_member.is_empty() && self.remove_member.is_empty()) {
            return Err(CliError::Invalid(format!(
                "the group {subject} is external, so the identity provider decides who its members are"
            )));
        }
        let stored_lists = BTreeMap::from([
            ("policies", group.policies.unwrap_or_default()),
            (
                members::ENTITIES_FIELD,
                group.member_entity_ids.unwrap_or_default(),
            ),
            (members::GROUPS_FIELD, group.member_group_ids.unwrap_or_default()),
        ]);
        let mut lists = stored_lists.clone();
        let mut finder = MemberFinder::new(session, self.auth.as_deref())?;
        // After a typing mistake, success would hide that the access remains.
        let absent = |item: String| {
            ClientError::NotFound(format!("the group {subject} has no {item}; nothing was changed"))
        };
        for name in &self.remove_policy {
            if !lists
                .entry("policies")
                .or_default()
                .remove(&policy::normalize_name(name))
            {
                return Err(absent(format!("policy {name:?}")).into());
            }
        }
        for member in &self.remove_member {
            let list = lists.entry(member.field()).or_default();
            let id = finder.find_among(member, list).await?;
            if !id.is_some_and(|id| list.remove(&id)) {
                return Err(absent(format!("member {member}")).into());
            }
        }
        for member in &self.add_member {
            let id = match self.dry_run {
                true => finder.find(member).await?.ok_or_else(|| {
                    ClientError::NotFound(format!("{member} does not exist, or has never logged in"))
                })?,
                false => finder.find_or_create(member).await?,
            };
            lists.entry(member.field()).or_default().insert(id);
        }
        for name in &self.add_policy {
            lists
                .entry("policies")
                .or_default()
                .insert(checked_policy(session, name).await?);
        }
        lists.retain(|field, list| stored_lists[field] != *list);
        self.write(session, (&group.id, &group.name), &lists, &subject, format)
            .await
    }

    /// Writes the lists that differ, after it has evaluated the change.
    async fn write(
        &self,
        session: &VaultSession,
        (id, name): (&str, &str),
        lists: &BTreeMap<&str, BTreeSet<String>>,
        subject: &str,
        format: Format,
    ) -> Result<(), CliError> {
        let changes = match lists.is_empty() {
            true => None,
            false => Some(preview(session, change_of(name, lists)).await),
        };
        let is_changed = !lists.is_empty() && !self.dry_run;
        if is_changed {
            session
                .send(VaultRequest::write(&route(name), lists).idempotent())
                .await?;
        }
        format.print(
            &json!({"id": id, "name": name, "changed": is_changed, "access_changes": changes}),
            || {
                let state = if is_changed { "updated" } else { "unchanged" };
                with_changes(
                    &format!("The group {subject} is {state}."),
                    changes.as_ref(),
                    self.dry_run,
                )
            },
        )
    }
}

fn change_of(name: &str, lists: &BTreeMap<&str, BTreeSet<String>>) -> GroupChange {
    let list = |field: &str| {
        lists
            .get(field)
            .map(|list| list.iter().cloned().collect::<Vec<_>>())
    };
    GroupChange {
        name: name.to_owned(),
        policies: list("policies"),
        member_entity_ids: list(members::ENTITIES_FIELD),
        member_group_ids: list(members::GROUPS_FIELD),
        ..GroupChange::default()
    }
}

/// Who would gain and lose what. It warns if taking something away widens access.
async fn preview(session: &VaultSession, change: GroupChange) -> AccessChanges {
    let query = ChangeQuery {
        group: Some(change),
        ..ChangeQuery::default()
    };
    effective::preview(session, &query).await
}

fn with_changes(result: &str, changes: Option<&AccessChanges>, is_dry_run: bool) -> String {
    let text = format!("{result}\n\n{}", effective::changes_text(changes, is_dry_run));
    text.trim_end().to_owned()
}

async fn delete(
    session: &VaultSession,
    name: &str,
    confirmation: &Confirmation,
    if_exists: IfExists,
    format: Format,
) -> Result<(), CliError> {
    let group = match resolve(session, name).await? {
        Lookup::Found(group) => group,
        Lookup::Missing => return if_exists.on_missing(not_found(session, name), format),
        Lookup::Denied => return Err(not_found(session, name)),
    };
    let member_count = group
        .member_entity_ids
        .iter()
        .chain(&group.member_group_ids)
        .flatten()
        .count();
    let subject = format!("{:?}{}", group.name, in_namespace(session));
    let contents = format!(
        "{} and these policies: {}",
        count(member_count, "member"),
        group.describe_policies()
    );
    let change = GroupChange {
        name: group.name.clone(),
        delete: true,
        ..GroupChange::default()
    };
    let changes = preview(session, change).await;
    confirmation.require(&format!("Delete the group {subject}? It has {contents}."))?;
    session
        .send(VaultRequest::delete(&route(&group.name)).idempotent())
        .await?;
    format.print(
        &json!({"deleted": true, "group": group, "access_changes": changes}),
        || {
            with_changes(
                &format!("The group {subject} is deleted. It had {contents}."),
                Some(&changes),
                false,
            )
        },
    )
}

/// Normalizes a policy's name, and warns if there is no such policy.
async fn checked_policy(session: &VaultSession, name: &str) -> Result<String, CliError> {
    let name = policy::normalize_name(name);
    if name.is_empty() {
        return Err(CliError::Usage("the name of a policy is empty".to_owned()));
    }
    if policy::is_missing(session, &name).await? {
        session.warn(&format!("there is no policy {name:?}{}", in_namespace(session)));
    }
    Ok(name)
}

async fn find(session: &VaultSession, name: &str) -> Result<Option<StoredGroup>, CliError> {
    if name.is_empty() {
        return Err(CliError::Usage("the name of a group is empty".to_owned()));
    }
    session.read(&route(name)).await
}

/// Finds a group by its name, or otherwise by its ID. `Denied`: none has the name, and the caller may not read that ID.
async fn resolve(session: &VaultSession, text: &str) -> Result<Lookup<StoredGroup>, CliError> {
    match find(session, text).await? {
        Some(group) => Ok(Lookup::Found(group)),
        None if members::is_uuid(text) => {
            session
                .look_up(VaultRequest::read(&format!("identity/group/id/{text}")))
                .await
        }
        None => Ok(Lookup::Missing),
    }
}

async fn require(session: &VaultSession, name: &str) -> Result<StoredGroup, CliError> {
    match resolve(session, name).await? {
        Lookup::Found(group) => Ok(group),
        Lookup::Missing | Lookup::Denied => Err(not_found(session, name)),
    }
}

fn not_found(session: &VaultSession, name: &str) -> CliError {
    ClientError::NotFound(format!("there is no group {name:?}{}", in_namespace(session))).into()
}

fn route(name: &str) -> String {
    format!("identity/group/name/{name}")
}

impl StoredGroup {
    fn describe_policies(&self) -> String {
        list_or_none(&self.policies.iter().flatten().cloned().collect::<Vec<_>>())
    }
}

impl GroupAlias {
    fn describe(&self) -> Option<String> {
        let mount = self.mount_path.as_deref().unwrap_or("a removed auth method");
        Some(format!("{} at {mount}", self.name.as_ref()?))
    }
}

//! `conclave team`.

mod members;

use crate::{
    access::{AccessArgs, AccessChange, PrefixNames, Repair, Setup, UpdatedSetup},
    effective,
    removal::{OnAbsent, Removal, SetupKind, warn_of_widening},
    report::{
        command_line, list_all, listed_state, objects_table, print_result, properties, query, run_task,
        state_name,
    },
};
use clap::{Args, Subcommand};
use conclave_cli_connection::vault::{NamespaceArgs, VaultSession};
use conclave_cli_history::ObjectHistory;
use conclave_cli_io::{
    CliError,
    if_exists::IfExists,
    output::{Format, escape_invisible, table},
};
use conclave_proto::tasks::{
    ObjectState, SetupState, ShowRequest,
    teams::{self, OtherMember, ProviderGroup, TeamRequest, TeamResult, TeamUser},
};
use futures::{FutureExt, future::LocalBoxFuture};
use serde_json::json;

/// Give a team access to secrets
///
/// A team is the policy and the group team-NAME. Repeating a command is safe, and finishes an interrupted one.
#[derive(Args, Debug)]
pub struct Team {
    #[command(subcommand)]
    command: TeamCommand,
}

#[derive(Subcommand, Debug)]
enum TeamCommand {
    /// Create a team, for groups of the identity provider or for named users
    #[command(group(AccessArgs::required()))]
    #[command(alias = "add")]
    Create {
        #[command(flatten)]
        access: AccessArgs,
        #[command(flatten)]
        options: TeamOptions,
    },
    /// Add or take away a team's prefixes and members; all else stays as it is
    #[command(mut_arg("if_exists", |argument| argument.help("Succeed if a prefix or member to remove is already absent")))]
    Update {
        #[command(flatten)]
        change: TeamChange,
        #[command(flatten)]
        if_exists: IfExists,
    },
    #[command(hide = true)]
    Change(TeamChange),
    /// List the teams
    List {
        #[command(flatten)]
        scope: NamespaceArgs,
    },
    /// Show a team's access, members and Vault objects
    Show {
        /// The team's name
        name: String,
        #[command(flatten)]
        scope: NamespaceArgs,
    },
    /// Show who changed a team's policy and members
    History(ObjectHistory),
    /// Delete a team. Its members lose its access and the leases from it immediately; its secrets stay
    Delete {
        #[command(flatten)]
        removal: Removal,
        #[command(flatten)]
        if_exists: IfExists,
    },
    #[command(hide = true)]
    Remove(Removal),
    Repair(Repair),
}

#[derive(Args, Debug)]
struct TeamChange {
    #[command(flatten)]
    access: AccessChange,
    #[command(flatten)]
    departures: members::Departures,
    #[command(flatten)]
    options: TeamOptions,
}

#[derive(Args, Debug)]
struct TeamOptions {
    /// The team's name: lowercase letters, digits, - and _
    name: String,
    /// Add the members of this group of the identity provider, or of auth/MOUNT//GROUP. Can be repeated
    #[arg(long, value_name = "GROUP")]
    sso_group: Vec<String>,
    /// The OIDC, LDAP or GitHub auth method that reports those groups. Default: the team's, or that of `conclave sso`
    #[arg(long = "auth-mount", alias = "sso-path", value_name = "PATH")]
    sso_path: Option<String>,
    /// Add a person who has logged in before, or a userpass user, by the name or ID in `conclave user list`. Can be repeated
    #[arg(long, value_name = "USER")]
    user: Vec<String>,
    /// End the membership of those users then: 2030-03-01 (00:00 UTC), a time in RFC 3339, 30d, or never
    #[arg(long, value_name = "TIME", requires = "user", conflicts_with = "sso_group")]
    until: Option<String>,
    /// Only print the Vault objects that would be written
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    scope: NamespaceArgs,
}

impl Team {
    pub fn run(self, format: Format) -> LocalBoxFuture<'static, Result<(), CliError>> {
        async move {
            let scope = match &self.command {
                TeamCommand::Create { options, .. } => &options.scope,
                TeamCommand::Update { change, .. } | TeamCommand::Change(change) => &change.options.scope,
                TeamCommand::Delete { removal, .. } | TeamCommand::Remove(removal) => &removal.scope,
                TeamCommand::Repair(repair) => &repair.scope,
                TeamCommand::History(history) => &history.scope,
                TeamCommand::List { scope } | TeamCommand::Show { scope, .. } => scope,
            };
            VaultSession::run(scope, format, async |session| {
                self.command.run(session, format).await
            })
            .await
        }
        .boxed_local()
    }
}

impl TeamCommand {
    async fn run(&self, session: &VaultSession, format: Format) -> Result<(), CliError> {
        match self {
            Self::Create { access, options } => {
                let names = PrefixNames::of(session).await;
                let mut request = options.request(Vec::new(), &[]);
                (request.access, request.grants) = access.entries(&names)?;
                let result: TeamResult = run_task(session, "teams/add", &request).await?;
                print_team(&result, &names, format)
            }
            Self::Update { change, if_exists } => change.run(session, if_exists.into(), format).await,
            Self::Change(change) => change.run(session, OnAbsent::SucceedIfRepeated, format).await,
            Self::Repair(repair) => repair.run(session, format).await,
            Self::History(history) => {
                let name = format!("team-{}", history.name);
                history
                    .print(&[("policy", &name), ("group", &name)], format)
                    .await
            }
            Self::List { .. } => {
                let teams: Vec<teams::Team> = list_all(session, "teams/list").await?;
                let names = PrefixNames::of(session).await;
                let rows: Vec<[String; 5]> = teams.iter().map(|team| row(team, &names)).collect();
                format.print(&json!({ "teams": teams }), || {
                    table(["NAME", "ACCESS", "GROUPS", "USERS", "STATE"], &rows)
                })
            }
            Self::Show { name, .. } => {
                let team = find(session, name).await?;
                effective::warn_of_writable_reads(
                    session,
                    &team.settings.access,
                    team.effective_access.as_ref(),
                );
                let names = PrefixNames::of(session).await;
                let mut status = as_setup(&team).status_text(session, &names).await;
                if let Some(advice) = missing_provider_advice(session, &team) {
                    // `update` alone does not finish it.
                    let is_only_advice =
                        team.status.state == SetupState::Incomplete && team.status.lost_mounts.is_empty();
                    status = match is_only_advice {
                        true => format!("{}\n\nIt is incomplete. {advice}", objects_table(&team.status)),
                        false => format!("{status}\n\n{advice}"),
                    };
                }
                let mut paragraphs = vec![
                    describe(&team, &names),
                    effective::access_text(team.effective_access.as_ref()),
                    status,
                ];
                paragraphs.retain(|paragraph| !paragraph.is_empty());
                format.print(&team, || paragraphs.join("\n\n"))
            }
            Self::Delete { removal, if_exists } => {
                removal
                    .run(session, SetupKind::Team, if_exists.into(), format)
                    .await
            }
            Self::Remove(removal) => {
                removal
                    .run(session, SetupKind::Team, OnAbsent::SucceedIfRepeated, format)
                    .await
            }
        }
    }
}

impl TeamChange {
    async fn run(&self, session: &VaultSession, on_absent: OnAbsent, format: Format) -> Result<(), CliError> {
        let (options, team) = (&self.options, find(session, &self.options.name).await?);
        let (names, old) = (PrefixNames::of(session).await, &team.settings);
        let (access, grants) = self
            .access
            .apply(session, &names, &old.access, &old.grants, on_absent)?;
        self.access
            .check_policies(session, &names, &old.access, &old.grants)
            .await?;
        let (groups, mut removed_ids) = self.departures.apply(session, &team, options, on_absent).await?;
        let mut request = options.request(groups, &old.provider_groups);
        if options.sso_path.is_some() && options.sso_group.is_empty() {
            // Alone, --auth-mount moves the team's groups.
            request.sso_path = options.sso_path.clone().filter(|_| !self.departures.has_groups());
        }
        if request.provider_groups.is_some() && team.effective_access.is_none() {
            return Err(CliError::Invalid(
                "this node's version keeps one provider for all groups of a team; nothing was changed"
                    .to_owned(),
            ));
        }
        let kept_ids = old.users.iter().map(|user| user.id.clone());
        request
            .users
            .extend(kept_ids.filter(|id| !removed_ids.contains(id)));
        removed_ids
            .retain(|id| team.effective_access.is_some() && old.users.iter().all(|user| user.id != *id));
        let takes_away = !self.departures.is_empty()
            || old.access.iter().any(|entry| !access.contains(entry))
            || grants
                .as_ref()
                .is_some_and(|grants| old.grants.iter().any(|grant| !grants.contains(grant)));
        request.accept_mounts = self.access.accept_mounts;
        (request.access, request.grants, request.remove_members) = (access, grants, removed_ids);
        request.repeats_removal = team.status.state == SetupState::Edited
            && team
                .effective_access
                .as_ref()
                .is_some_and(|access| self.access.is_gone(&names, access));
        request.revision = Some(team.status.revision.clone());
        if takes_away && !request.dry_run {
            warn_of_widening(
                session,
                "teams/change",
                &TeamRequest {
                    dry_run: true,
                    ..request.clone()
                },
            )
            .await;
        }
        let result: TeamResult = run_task(session, "teams/change", &request).await?;
        let updated = UpdatedSetup {
            holder_path: format!("identity/group/name/team-{}", team.name),
            access: &result.team.settings.access,
            grants: &result.team.settings.grants,
            report: &result.report,
        };
        Box::pin(
            self.access
                .check_remaining(session, &names, &as_setup(&team), &updated),
        )
        .await?;
        print_team(&result, &names, format)
    }
}

impl TeamOptions {
    fn auth_path(&self) -> Option<&str> {
        let path = self.sso_path.as_deref()?;
        Some(path.strip_prefix("auth/").unwrap_or(path).trim_end_matches('/'))
    }

    /// The request for the members that the options name, and for `groups`, which the team keeps of its `old_groups`.
    fn request(&self, mut groups: Vec<ProviderGroup>, old_groups: &[ProviderGroup]) -> TeamRequest {
        let mut request = TeamRequest {
            name: self.name.clone(),
            sso_path: self.sso_path.clone(),
            users: self.user.clone(),
            until: self
                .user
                .iter()
                .filter_map(|user| Some((user.clone(), self.until.clone()?)))
                .collect(),
            dry_run: self.dry_run,
            ..TeamRequest::default()
        };
        let kept_count = groups.len();
        for name in self.sso_group.iter().cloned() {
            match (ProviderGroup::parse(&name), self.auth_path()) {
                (Some(group), _) => groups.push(group),
                (None, Some(path)) => groups.push(ProviderGroup {
                    name,
                    auth_path: path.to_owned(),
                }),
                (None, None) => request.sso_groups.push(name),
            }
        }
        let Some(first) = groups.first() else {
            request.provider_groups = old_groups
                .iter()
                .any(|group| group.auth_path != old_groups[0].auth_path)
                .then(Vec::new);
            return request;
        };
        // Older nodes know only the form with one provider.
        if groups
            .iter()
            .chain(old_groups)
            .all(|group| group.auth_path == first.auth_path)
            && (kept_count > 0 || request.sso_groups.is_empty())
        {
            request.sso_path = Some(first.auth_path.clone());
            request.sso_groups = groups
                .into_iter()
                .map(|group| group.name)
                .chain(request.sso_groups)
                .collect();
        } else {
            (request.provider_groups, request.sso_path) = (Some(groups), None);
        }
        request
    }
}

fn as_setup(team: &teams::Team) -> Setup<'_> {
    Setup {
        command: "team",
        name: &team.name,
        access: &team.settings.access,
        grants: &team.settings.grants,
        status: &team.status,
    }
}

async fn find(session: &VaultSession, name: &str) -> Result<teams::Team, CliError> {
    query(
        session,
        "teams/show",
        &ShowRequest {
            name: name.to_owned(),
        },
    )
    .await
}

fn print_team(result: &TeamResult, names: &PrefixNames, format: Format) -> Result<(), CliError> {
    print_result(
        result,
        &result.report,
        format,
        vec![describe(&result.team, names)],
    )
}

/// The choices for the groups whose auth method no longer exists.
fn missing_provider_advice(session: &VaultSession, team: &teams::Team) -> Option<String> {
    let mut groups = team.settings.groups();
    groups.retain(|group| {
        let path = format!("sys/auth/{}", group.auth_path);
        let mut objects = team.status.objects.iter();
        objects.any(|object| object.path == path && object.state == ObjectState::Missing)
    });
    if groups.is_empty() || team.status.state == SetupState::Removing {
        return None;
    }
    let (lines, mut words) = (
        describe_groups(&groups),
        vec!["team", "update", team.name.as_str()],
    );
    let update = command_line(session, &words);
    // --auth-mount moves all groups, so they must have one provider.
    let mut move_advice = String::new();
    if team
        .settings
        .groups()
        .iter()
        .all(|group| group.auth_path == groups[0].auth_path)
    {
        move_advice = format!("If it was moved, run `{update} --auth-mount NEW_PATH`. ");
    }
    words.extend(
        lines
            .iter()
            .flat_map(|line| ["--remove-sso-group", line.as_str()]),
    );
    Some(escape_invisible(&format!(
        "The provider of {} was deleted or moved. {move_advice}If it was deleted, set it up again, for example with `{}`, and \
         then run `{update}`. Or remove its groups, which you can then add at another provider:\n\n{}",
        lines.join(", "),
        command_line(session, &["sso", "setup"]),
        command_line(session, &words)
    )))
}

fn row(team: &teams::Team, names: &PrefixNames) -> [String; 5] {
    [
        team.name.clone(),
        names
            .describe_all(&team.settings.access, &team.settings.grants)
            .join(", "),
        describe_groups(&team.settings.groups()).join(", "),
        team.settings.users.len().to_string(),
        listed_state(&team.status),
    ]
}

fn describe(team: &teams::Team, names: &PrefixNames) -> String {
    let settings = &team.settings;
    let mut groups = describe_groups(&settings.groups());
    let mut users: Vec<String> = settings.users.iter().map(describe_user).collect();
    for other in &team.other_members {
        let lines = if other.is_group { &mut groups } else { &mut users };
        lines.push(describe_other(other));
    }
    properties(&[
        ("Team", vec![team.name.clone()]),
        ("Access", names.describe_all(&settings.access, &settings.grants)),
        ("Groups", groups),
        ("Users", users),
    ])
}

fn describe_groups(groups: &[ProviderGroup]) -> Vec<String> {
    groups.iter().map(ToString::to_string).collect()
}

pub(crate) fn describe_user(user: &TeamUser) -> String {
    let mut parts = vec![format!(
        "{} ({})",
        user.current_name.as_ref().unwrap_or(&user.name),
        user.id
    )];
    parts.extend(user.until.as_ref().map(|time| format!("until {time}")));
    parts.extend(user.state.map(state_name));
    parts.join(", ")
}

fn describe_other(member: &OtherMember) -> String {
    format!("{} ({}), added by hand", member.name, member.id)
}

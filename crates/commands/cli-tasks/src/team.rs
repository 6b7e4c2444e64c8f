//! `conclave team`.

use crate::{
    access::{AccessArgs, AccessChange, describe_all},
    report::{self, list_all, print_result, properties, query, run_task, state_name, status_text},
};
use clap::{ArgGroup, Args, Subcommand};
use conclave_cli_connection::vault::{NamespaceArgs, VaultSession};
use conclave_cli_io::{
    CliError,
    input::Confirmation,
    output::{Format, table},
};
use conclave_proto::tasks::{
    RemoveRequest, ShowRequest,
    teams::{self, TeamRequest, TeamResult, TeamUser},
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
    /// Add a team, for groups of the identity provider or for named users
    #[command(group(ArgGroup::new("prefixes").args(["read", "write"]).required(true).multiple(true)))]
    Add {
        #[command(flatten)]
        access: AccessArgs,
        #[command(flatten)]
        options: TeamOptions,
    },
    /// Add or take away a team's prefixes and members; all else stays as it is
    Change {
        #[command(flatten)]
        access: AccessChange,
        /// Remove this group of the identity provider. Can be repeated
        #[arg(long, value_name = "GROUP")]
        remove_sso_group: Vec<String>,
        /// Remove this named user, by the name or ID that `conclave team show` prints. Can be repeated
        #[arg(long, value_name = "USER")]
        remove_user: Vec<String>,
        #[command(flatten)]
        options: TeamOptions,
    },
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
    /// Remove a team. Its members lose its access immediately; its secrets stay
    Remove {
        /// The team's name
        name: String,
        /// Only print what would be deleted
        #[arg(long)]
        dry_run: bool,
        #[command(flatten)]
        confirmation: Confirmation,
        #[command(flatten)]
        scope: NamespaceArgs,
    },
}

#[derive(Args, Debug)]
struct TeamOptions {
    /// The team's name: lowercase letters, digits, - and _
    name: String,
    /// Add the members of this group of the identity provider. Can be repeated
    #[arg(long, value_name = "GROUP")]
    sso_group: Vec<String>,
    /// The OIDC, LDAP or GitHub auth method that reports those groups. Default: that of `conclave sso`, or the only one
    #[arg(long, value_name = "PATH")]
    sso_path: Option<String>,
    /// Add a person who has logged in before, by name or entity ID, or a userpass user. Can be repeated
    #[arg(long, value_name = "USER")]
    user: Vec<String>,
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
                TeamCommand::Add { options, .. } | TeamCommand::Change { options, .. } => &options.scope,
                TeamCommand::List { scope }
                | TeamCommand::Show { scope, .. }
                | TeamCommand::Remove { scope, .. } => scope,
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
            Self::Add { access, options } => {
                let request = TeamRequest {
                    access: access.entries(),
                    ..options.request()
                };
                write(session, "teams/add", &request, format).await
            }
            Self::Change {
                access,
                remove_sso_group,
                remove_user,
                options,
            } => {
                let teams::Team {
                    mut settings, status, ..
                } = find(session, &options.name).await?;
                remove_named(session, &mut settings.sso_groups, remove_sso_group, |group| {
                    vec![group]
                })?;
                remove_named(session, &mut settings.users, remove_user, |user| {
                    vec![&user.name, &user.id]
                })?;
                let mut request = options.request();
                request.access = access.apply(session, settings.access).await?;
                request.sso_groups = [settings.sso_groups, request.sso_groups].concat();
                request
                    .users
                    .extend(settings.users.into_iter().map(|user| user.id));
                request.revision = Some(status.revision);
                write(session, "teams/change", &request, format).await
            }
            Self::List { .. } => {
                let teams: Vec<teams::Team> = list_all(session, "teams/list").await?;
                let rows: Vec<[String; 5]> = teams.iter().map(row).collect();
                format.print(&json!({ "teams": teams }), || {
                    table(["NAME", "ACCESS", "GROUPS", "USERS", "STATE"], &rows)
                })
            }
            Self::Show { name, .. } => {
                let team = find(session, name).await?;
                let status = status_text(
                    &team.status,
                    &format!("team change {name}"),
                    &format!("team remove {name}"),
                );
                format.print(&team, || format!("{}\n\n{status}", describe(&team)))
            }
            Self::Remove {
                name,
                dry_run,
                confirmation,
                ..
            } => {
                let request = RemoveRequest {
                    name: name.clone(),
                    dry_run: *dry_run,
                };
                let question = format!("Remove the team {name}? Its members lose its access.");
                report::remove(
                    session,
                    "teams/remove",
                    &request,
                    (confirmation, question),
                    format,
                )
                .await
            }
        }
    }
}

impl TeamOptions {
    fn request(&self) -> TeamRequest {
        TeamRequest {
            name: self.name.clone(),
            sso_groups: self.sso_group.clone(),
            sso_path: self.sso_path.clone(),
            users: self.user.clone(),
            dry_run: self.dry_run,
            ..TeamRequest::default()
        }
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

async fn write(
    session: &VaultSession,
    route: &str,
    request: &TeamRequest,
    format: Format,
) -> Result<(), CliError> {
    let result: TeamResult = run_task(session, route, request).await?;
    print_result(&result, &result.report, format, vec![describe(&result.team)])
}

/// Removes the members that have one of these names. A name that is not there is no error, so that the command can be
/// repeated.
fn remove_named<T>(
    session: &VaultSession,
    members: &mut Vec<T>,
    names: &[String],
    names_of: fn(&T) -> Vec<&String>,
) -> Result<(), CliError> {
    for name in names {
        let count = members.len();
        members.retain(|member| {
            names_of(member)
                .iter()
                .all(|own| own.to_lowercase() != name.to_lowercase())
        });
        match count - members.len() {
            0 => session.warn(&format!("{name} is not among the team's groups or named users")),
            1 => {}
            _ => {
                return Err(CliError::Invalid(format!(
                    "several members are named {name}; give the ID"
                )));
            }
        }
    }
    Ok(())
}

fn row(team: &teams::Team) -> [String; 5] {
    [
        team.name.clone(),
        describe_all(&team.settings.access).join(", "),
        team.settings.sso_groups.join(", "),
        team.settings.users.len().to_string(),
        state_name(team.status.state),
    ]
}

fn describe(team: &teams::Team) -> String {
    let user = |user: &TeamUser| format!("{} ({})", user.name, user.id);
    properties(&[
        ("Team", vec![team.name.clone()]),
        ("Access", describe_all(&team.settings.access)),
        ("Groups", team.settings.sso_groups.clone()),
        ("Users", team.settings.users.iter().map(user).collect()),
    ])
}

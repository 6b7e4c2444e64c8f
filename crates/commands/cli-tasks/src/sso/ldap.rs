//! `conclave sso ldap`.

use super::{AdminUsers, can_keep_edits, delete::Deletion, print_test_login, require_auth_method};
use crate::{
    input_files::read_ca,
    removal::warn_of_widening,
    report::{command_line, print_result, properties, query, run_task, state_name, status_text},
};
use clap::{Args, Subcommand, ValueEnum};
use conclave_cli_connection::{
    login::{DirectoryTestLogin, read_credential, without_line_ending},
    vault::{NamespaceArgs, VaultSession},
};
use conclave_cli_io::{CliError, if_exists::IfExists, output::Format};
use conclave_proto::tasks::{
    EmptyRequest, SecretText,
    sso::{Directory, DirectoryPreset, DirectoryRequest, DirectoryResult, DirectorySettings},
};
use std::{
    io::{self, IsTerminal},
    path::PathBuf,
};

/// The route and the name of this setup.
const TASK: (&str, &str) = ("sso/ldap", "single sign-on with LDAP");

const SHOW_ROUTE: &str = "sso/ldap/show";

#[derive(Subcommand, Debug)]
pub(super) enum LdapCommand {
    /// Set up or change logins with the directory's passwords
    ///
    /// A node then tries each server. Afterwards `conclave login --method ldap` and the console's login page work. A later run
    /// keeps every setting that it does not name; a list that it names is replaced.
    Setup(Box<LdapSetup>),
    /// Try a login, and show its name, groups and policies. Your own login stays as it is
    Test {
        /// The path of the auth method. Default: that of the setup, or ldap
        #[arg(long = "auth-mount", alias = "path", value_name = "PATH")]
        path: Option<String>,
        #[command(flatten)]
        login: DirectoryTestLogin,
        #[command(flatten)]
        scope: NamespaceArgs,
    },
    /// Show the settings and the Vault objects
    Show {
        #[command(flatten)]
        scope: NamespaceArgs,
    },
    /// Delete the directory's login, which logs out everyone who used it
    Delete {
        #[command(flatten)]
        if_exists: IfExists,
        #[command(flatten)]
        deletion: Deletion,
    },
    /// Delete the directory's login, if it is set up
    #[command(hide = true)]
    Remove(Deletion),
}

#[derive(Args, Debug)]
pub(super) struct LdapSetup {
    /// The kind of directory, which decides the attribute and the filters
    #[arg(long, value_enum)]
    preset: Option<Preset>,
    /// A server: ldaps://HOST, or ldap://HOST for StartTLS. Can be repeated; they are tried in order
    #[arg(long = "url", value_name = "URL")]
    urls: Vec<String>,
    /// The CA of the directory's certificate. Default: the nodes' system CAs
    #[arg(long, value_name = "FILE")]
    directory_ca: Option<PathBuf>,
    /// Trust the nodes' system CAs again
    #[arg(long, conflicts_with = "directory_ca")]
    no_directory_ca: bool,
    /// The account that searches for users and groups. It needs only read access
    #[arg(long, value_name = "DN")]
    bind_dn: Option<String>,
    /// Read its password from this file ("-" is standard input). Default: a hidden prompt, the first time
    #[arg(long, value_name = "FILE")]
    bind_password_file: Option<PathBuf>,
    /// Search for users below this entry
    #[arg(long, value_name = "DN")]
    user_dn: Option<String>,
    /// Search for groups below this entry
    #[arg(long, value_name = "DN")]
    group_dn: Option<String>,
    /// The attribute with the name that people type, which also identifies them. Default: uid or sAMAccountName
    #[arg(long, value_name = "NAME")]
    user_attribute: Option<String>,
    /// The filter that finds a user, with {{.UserAttr}} and {{.Username}}. Default: the preset's
    #[arg(long, value_name = "FILTER")]
    user_filter: Option<String>,
    /// The filter that finds a user's groups, with {{.UserDN}} or {{.Username}}. Default: the preset's
    #[arg(long, value_name = "FILTER")]
    group_filter: Option<String>,
    /// Make the group with this cn administrators, who can do everything and read every secret. Can be repeated
    #[arg(long, value_name = "GROUP")]
    admin_group: Vec<String>,
    /// Remove all groups of administrators
    #[arg(long, conflicts_with = "admin_group")]
    no_admin_group: bool,
    #[command(flatten)]
    admin_users: AdminUsers,
    /// The path of the auth method. Default: ldap
    #[arg(long = "auth-mount", alias = "path", value_name = "PATH")]
    path: Option<String>,
    /// Allow other servers, another user DN or another attribute, because each name still means the same person
    #[arg(long)]
    same_users: bool,
    /// Only print the Vault objects that would be written
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    scope: NamespaceArgs,
}

#[derive(ValueEnum, Clone, Copy, Debug)]
enum Preset {
    /// Users by uid, and groups by member, uniqueMember or memberUid
    Openldap,
    /// Users by sAMAccountName, and nested groups
    ActiveDirectory,
}

impl LdapCommand {
    pub(super) fn scope(&self) -> &NamespaceArgs {
        match self {
            Self::Setup(setup) => &setup.scope,
            Self::Test { scope, .. } | Self::Show { scope } => scope,
            Self::Delete { deletion, .. } | Self::Remove(deletion) => &deletion.scope,
        }
    }

    pub(super) async fn run(&self, session: &VaultSession, format: Format) -> Result<(), CliError> {
        match self {
            Self::Setup(setup) => {
                let existing: Option<Directory> = super::find(session, SHOW_ROUTE).await?;
                let keeps_edits = setup
                    .admin_users
                    .are_named(&setup.admin_group, setup.no_admin_group)
                    && setup.urls.is_empty()
                    && can_keep_edits(session, existing.as_ref().map(|directory| &directory.status)).await;
                let mut request = setup.request(existing)?;
                request.repeats_removal = keeps_edits;
                if request.revision.is_some() && !request.dry_run {
                    warn_of_widening(
                        session,
                        "sso/ldap/setup",
                        &DirectoryRequest {
                            dry_run: true,

                            // A wrong password must not count twice at the directory.
                            bind_password: None,
                            ..request.clone()
                        },
                    )
                    .await;
                }
                let result: DirectoryResult = run_task(session, "sso/ldap/setup", &request).await?;
                let mut paragraphs = vec![describe(&result.directory.settings)];
                if !setup.dry_run {
                    let command = command_line(session, &["sso", "ldap", "test"]);
                    paragraphs.push(format!("`{command}` tries a login."));
                }
                print_result(&result, &result.report, format, paragraphs)
            }
            Self::Test { path, login, scope } => {
                let directory: Option<Directory> = super::find(session, SHOW_ROUTE).await?;
                let stored_path = directory.map(|directory| directory.settings.path);
                let path = path.as_deref().or(stored_path.as_deref()).unwrap_or("ldap");
                if stored_path.is_none() {
                    require_auth_method(session, path, TASK.1, &["sso", "ldap", "setup"]).await?;
                }
                let token = login.log_in(&scope.connection, session.namespace(), path).await?;
                print_test_login(session, SecretText(token), "(unknown)", format).await
            }
            Self::Show { .. } => {
                let directory: Directory = query(session, SHOW_ROUTE, &EmptyRequest {}).await?;
                let [setup, delete] =
                    ["setup", "delete"].map(|verb| command_line(session, &["sso", "ldap", verb]));
                let status = status_text(&directory.status, &setup, &delete);
                format.print(&directory, || {
                    [describe(&directory.settings), status].join("\n\n")
                })
            }
            Self::Delete { if_exists, deletion } => {
                deletion.run(session, TASK, Some(*if_exists), format).await
            }
            Self::Remove(deletion) => deletion.run(session, TASK, None, format).await,
        }
    }
}

impl LdapSetup {
    /// The options, completed from the existing setup.
    fn request(&self, existing: Option<Directory>) -> Result<DirectoryRequest, CliError> {
        let revision = existing
            .as_ref()
            .map(|directory| directory.status.revision.clone());
        let old = existing.map(|directory| directory.settings);
        let old = old.as_ref();
        let missing = || {
            CliError::Usage(
                "no setup can be read (see `conclave sso ldap show`); the first setup needs \
                 --preset, --url, --bind-dn, --user-dn and --group-dn"
                    .into(),
            )
        };
        let preset = self.preset.map(|preset| match preset {
            Preset::Openldap => DirectoryPreset::Openldap,
            Preset::ActiveDirectory => DirectoryPreset::ActiveDirectory,
        });
        let preset = preset.or(old.map(|old| old.preset)).ok_or_else(missing)?;
        type Field = fn(&DirectorySettings) -> &String;
        let text = |option: &Option<String>, field: Field| option.clone().or(old.map(field).cloned());
        // A new preset brings its own attribute and filters.
        let preset_text = |option: &Option<String>, field: Field| {
            option
                .clone()
                .or(old.filter(|old| old.preset == preset).map(field).cloned())
        };
        let old_ca = old
            .and_then(|old| old.ca.clone())
            .filter(|_| !self.no_directory_ca);
        Ok(DirectoryRequest {
            preset,
            urls: match old {
                _ if !self.urls.is_empty() => self.urls.clone(),
                old => old.ok_or_else(missing)?.urls.clone(),
            },
            ca: self.directory_ca.as_deref().map(read_ca).transpose()?.or(old_ca),
            bind_dn: text(&self.bind_dn, |old| &old.bind_dn).ok_or_else(missing)?,
            user_dn: text(&self.user_dn, |old| &old.user_dn).ok_or_else(missing)?,
            group_dn: text(&self.group_dn, |old| &old.group_dn).ok_or_else(missing)?,
            user_attribute: preset_text(&self.user_attribute, |old| &old.user_attribute),
            user_filter: preset_text(&self.user_filter, |old| &old.user_filter),
            group_filter: preset_text(&self.group_filter, |old| &old.group_filter),
            admin_groups: match old {
                Some(old) if self.admin_group.is_empty() && !self.no_admin_group => old.admin_groups.clone(),
                _ => self.admin_group.clone(),
            },
            admin_users: self.admin_users.names(),
            path: text(&self.path, |old| &old.path),
            same_users: self.same_users,
            repeats_removal: false,
            revision,
            dry_run: self.dry_run,
            bind_password: self.bind_password(old.is_none())?,
        })
    }

    fn bind_password(&self, is_first_setup: bool) -> Result<Option<SecretText>, CliError> {
        let prompts = is_first_setup && !self.dry_run && io::stdin().is_terminal();
        if self.bind_password_file.is_none() && !prompts {
            return Ok(None);
        }
        let text = read_credential(self.bind_password_file.as_deref(), "Bind password")?;
        Ok(Some(SecretText::new(without_line_ending(&text))))
    }
}

fn describe(settings: &DirectorySettings) -> String {
    let ca = if settings.ca.is_some() {
        "its own"
    } else {
        "the nodes' system CAs"
    };
    let users = settings.admin_users.iter().map(crate::team::describe_user);
    properties(&[
        ("Preset", vec![state_name(settings.preset)]),
        ("Servers", settings.urls.clone()),
        ("CA", vec![ca.to_owned()]),
        ("Auth method", vec![format!("auth/{}/", settings.path)]),
        ("Bind DN", vec![settings.bind_dn.clone()]),
        ("User DN", vec![settings.user_dn.clone()]),
        ("User attribute", vec![settings.user_attribute.clone()]),
        ("User filter", vec![settings.user_filter.clone()]),
        ("Group DN", vec![settings.group_dn.clone()]),
        ("Group filter", vec![settings.group_filter.clone()]),
        ("Administrators", settings.admin_groups.clone()),
        ("Admin users", users.collect()),
    ])
}

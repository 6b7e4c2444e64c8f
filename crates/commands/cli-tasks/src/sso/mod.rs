//! `conclave sso`.

mod delete;
mod ldap;

use crate::{
    access::is_old_node,
    input_files::{read_ca, read_secret},
    removal::warn_of_widening,
    report::{command_line, print_result, properties, query, run_task, status_text},
};
use clap::{Args, Subcommand};
use conclave_cli_connection::{
    login::TestLogin,
    vault::{Lookup, NamespaceArgs, VaultRequest, VaultSession},
};
use conclave_cli_io::{CliError, if_exists::IfExists, input::confirm_on_terminal, output::Format};
use conclave_client::ClientError;
use conclave_proto::tasks::{
    EmptyRequest, SecretText, SetupState, SetupStatus, StepOutcome,
    sso::{self, SsoRequest, SsoResult, SsoSettings, SsoTestRequest, SsoTestResult},
};
use conclave_vault_client::{Phrase, objects::MountTable};
use delete::Deletion;
use futures::{FutureExt, future::LocalBoxFuture};
use ldap::LdapCommand;
use serde::de::DeserializeOwned;
use std::{
    io::{self, IsTerminal},
    path::PathBuf,
};

/// The route and the name of this setup.
const TASK: (&str, &str) = ("sso", "single sign-on");

/// Set up single sign-on with an OpenID Connect provider or an LDAP directory
#[derive(Args, Debug)]
pub struct Sso {
    #[command(subcommand)]
    command: SsoCommand,
}

#[derive(Subcommand, Debug)]
enum SsoCommand {
    /// Set up or change single sign-on, and print the redirect addresses to register
    ///
    /// A node checks the provider's discovery document first. Afterwards `conclave login --method oidc` and the console's
    /// login page work. A later run keeps every setting that it does not name; a list that it names is replaced.
    Setup(Box<Setup>),
    /// Try a login, and show its name, groups and policies. Your own login stays as it is
    Test {
        /// The path of the auth method. Default: that of the setup, or oidc
        #[arg(long = "auth-mount", alias = "path", value_name = "PATH")]
        path: Option<String>,
        #[command(flatten)]
        login: TestLogin,
        #[command(flatten)]
        scope: NamespaceArgs,
    },
    /// Show the settings, the redirect addresses and the Vault objects
    Show {
        #[command(flatten)]
        scope: NamespaceArgs,
    },
    /// Delete single sign-on, which logs out everyone who used it
    Delete {
        #[command(flatten)]
        if_exists: IfExists,
        #[command(flatten)]
        deletion: Deletion,
    },
    /// Delete single sign-on, if it is set up
    #[command(hide = true)]
    Remove(Deletion),
    /// Set up, test, show or delete logins with an LDAP directory, such as Active Directory
    #[command(subcommand)]
    Ldap(LdapCommand),
}

#[derive(Args, Debug)]
struct Setup {
    /// The provider's issuer URL
    #[arg(long, value_name = "URL")]
    issuer: Option<String>,
    /// The CA of the provider's certificate. Default: the nodes' system CAs
    #[arg(long, value_name = "FILE")]
    issuer_ca: Option<PathBuf>,
    /// The ID of the client that you registered at the provider
    #[arg(long, value_name = "ID")]
    client_id: Option<String>,
    /// Read its secret from this file ("-" is standard input). Default: a hidden prompt, the first time
    #[arg(long, value_name = "FILE")]
    client_secret_file: Option<PathBuf>,
    /// Make this group of the provider administrators, who can do everything and read every secret. Can be repeated
    #[arg(long, value_name = "GROUP")]
    admin_group: Vec<String>,
    /// Remove all groups of administrators
    #[arg(long, conflicts_with = "admin_group")]
    no_admin_group: bool,
    #[command(flatten)]
    admin_users: AdminUsers,
    /// An address at which people open the console. Can be repeated. Default: the public address, and the former
    /// addresses or those of this command
    #[arg(long, value_name = "URL")]
    console_address: Vec<String>,
    /// A scope to request besides openid. Can be repeated. Default: those of email, groups and profile that the provider offers
    #[arg(long = "scope", value_name = "SCOPE")]
    scopes: Vec<String>,
    /// The claim that lists a person's groups. Default: groups
    #[arg(long, value_name = "CLAIM")]
    groups_claim: Option<String>,
    /// The claim by which people appear; they are always identified by sub. Default: email
    #[arg(long, value_name = "CLAIM")]
    name_claim: Option<String>,
    /// Accept only logins that have this claim, such as hd=example.org for Google. Can be repeated
    #[arg(long, value_name = "CLAIM=VALUE", value_parser = parse_claim)]
    require_claim: Vec<(String, String)>,
    /// Remove all required claims
    #[arg(long, conflicts_with = "require_claim")]
    no_required_claims: bool,
    /// The path of the auth method. Default: oidc
    #[arg(long = "auth-mount", alias = "path", value_name = "PATH")]
    path: Option<String>,
    /// Allow a new issuer or client ID, because it is the same provider and gives everyone the same sub
    #[arg(long)]
    same_subjects: bool,
    /// Only check the provider, and print the redirect addresses and the Vault objects that would be written
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    target: NamespaceArgs,
}

// No doc comment: clap would make it the description of a command.
#[derive(Args, Debug)]
struct AdminUsers {
    /// Make this person an administrator. They must have logged in once. Can be repeated
    #[arg(long, value_name = "USER")]
    admin_user: Vec<String>,
    /// Remove all administrators that --admin-user named
    #[arg(long, conflicts_with = "admin_user")]
    no_admin_user: bool,
}

impl AdminUsers {
    /// Whether these options, or those for groups, say who the administrators are.
    fn are_named(&self, groups: &[String], has_no_group: bool) -> bool {
        self.names().is_some() || !groups.is_empty() || has_no_group
    }

    /// `None` keeps them.
    fn names(&self) -> Option<Vec<String>> {
        Some(self.admin_user.clone()).filter(|users| self.no_admin_user || !users.is_empty())
    }
}

impl Sso {
    pub fn run(self, format: Format) -> LocalBoxFuture<'static, Result<(), CliError>> {
        async move {
            let scope = match &self.command {
                SsoCommand::Setup(setup) => &setup.target,
                SsoCommand::Ldap(command) => command.scope(),
                SsoCommand::Test { scope, .. } | SsoCommand::Show { scope } => scope,
                SsoCommand::Delete { deletion, .. } | SsoCommand::Remove(deletion) => &deletion.scope,
            };
            VaultSession::run(scope, format, async |session| {
                self.command.run(session, format).await
            })
            .await
        }
        .boxed_local()
    }
}

impl SsoCommand {
    async fn run(&self, session: &VaultSession, format: Format) -> Result<(), CliError> {
        match self {
            Self::Setup(setup) => setup.run(session, format).await,
            Self::Ldap(command) => command.run(session, format).await,
            Self::Test { path, login, scope } => {
                // This also fails before the login if the caller's own credential is not usable.
                let stored_path = find::<sso::Sso>(session, "sso/show")
                    .await?
                    .map(|sso| sso.settings.path);
                let path = path.as_deref().or(stored_path.as_deref()).unwrap_or("oidc");
                if stored_path.is_none() {
                    require_auth_method(session, path, TASK.1, &["sso", "setup"]).await?;
                }
                test(session, login, scope, path, format).await
            }
            Self::Show { .. } => {
                let sso: sso::Sso = query(session, "sso/show", &EmptyRequest {}).await?;
                let [setup, delete] = ["setup", "delete"].map(|verb| command_line(session, &["sso", verb]));
                let status = status_text(&sso.status, &setup, &delete);
                format.print(&sso, || {
                    [describe(&sso.settings), redirect_uris(&sso), status].join("\n\n")
                })
            }
            Self::Delete { if_exists, deletion } => {
                deletion.run(session, TASK, Some(*if_exists), format).await
            }
            Self::Remove(deletion) => deletion.run(session, TASK, None, format).await,
        }
    }
}

impl Setup {
    async fn run(&self, session: &VaultSession, format: Format) -> Result<(), CliError> {
        let existing: Option<sso::Sso> = find(session, "sso/show").await?;
        let names_administrators = self.admin_users.are_named(&self.admin_group, self.no_admin_group);
        let keeps_edits = names_administrators
            && self.issuer.is_none()
            && can_keep_edits(session, existing.as_ref().map(|sso| &sso.status)).await;
        let mut request = self.request(session, existing)?;
        request.repeats_removal = keeps_edits;
        // A new address would make a removal fail on an edited setup.
        if self.console_address.is_empty() && !keeps_edits {
            request.addresses.extend(session.client().public_address().await?);
        }
        if request.revision.is_some() && !request.dry_run {
            warn_of_widening(
                session,
                "sso/setup",
                &SsoRequest {
                    dry_run: true,
                    ..request.clone()
                },
            )
            .await;
        }
        let result: SsoResult = run_task(session, "sso/setup", &request).await?;
        let mut paragraphs = vec![describe(&result.sso.settings), redirect_uris(&result.sso)];
        if !self.dry_run {
            let command = command_line(session, &["sso", "test"]);
            paragraphs.push(format!("Then `{command}` tries a login."));
        }
        print_result(&result, &result.report, format, paragraphs)?;
        let has_changed = result
            .report
            .steps
            .iter()
            .any(|step| step.outcome != StepOutcome::Unchanged);
        let is_interactive =
            format == Format::Text && io::stdin().is_terminal() && io::stdout().is_terminal();
        if has_changed && is_interactive && !self.dry_run && confirm_on_terminal("Try it now?").is_ok() {
            return test(
                session,
                &TestLogin::default(),
                &self.target,
                &result.sso.settings.path,
                format,
            )
            .await;
        }
        Ok(())
    }

    /// The options, completed from the existing setup.
    fn request(&self, session: &VaultSession, existing: Option<sso::Sso>) -> Result<SsoRequest, CliError> {
        let revision = existing.as_ref().map(|sso| sso.status.revision.clone());
        let old = existing.map(|sso| sso.settings);
        let old_text = |field: fn(&SsoSettings) -> &String| old.as_ref().map(field).cloned();
        let issuer = self.issuer.clone().or(old_text(|old| &old.issuer));
        let client_id = self.client_id.clone().or(old_text(|old| &old.client_id));
        let (Some(issuer), Some(client_id)) = (issuer, client_id) else {
            return Err(CliError::Usage(
                "no setup can be read (see `conclave sso show`); the first setup needs --issuer and --client-id".into(),
            ));
        };
        let asks_for_secret = old.is_none() && !self.dry_run && io::stdin().is_terminal();
        let mut request = SsoRequest {
            issuer_ca: self.issuer_ca.as_deref().map(read_ca).transpose()?,
            client_secret: (self.client_secret_file.is_some() || asks_for_secret)
                .then(|| read_secret(self.client_secret_file.as_deref(), "Client secret"))
                .transpose()?,
            admin_groups: self.admin_group.clone(),
            admin_users: self.admin_users.names(),
            addresses: self.console_address.clone(),
            scopes: Some(self.scopes.clone()).filter(|scopes| !scopes.is_empty()),
            groups_claim: self.groups_claim.clone().or(old_text(|old| &old.groups_claim)),
            name_claim: self.name_claim.clone().or(old_text(|old| &old.name_claim)),
            required_claims: self.require_claim.iter().cloned().collect(),
            path: self.path.clone().or(old_text(|old| &old.path)),
            same_subjects: self.same_subjects,
            repeats_removal: false,
            dry_run: self.dry_run,
            issuer,
            client_id,
            revision,
        };
        if request.required_claims.len() < self.require_claim.len() {
            return Err(CliError::Usage(
                "--require-claim takes one value for each claim".into(),
            ));
        }
        if let Some(old) = old {
            self.keep_unnamed(&mut request, old);
        }
        if request.addresses.is_empty() {
            request.addresses = crate::cluster_addresses(session);
        }
        Ok(request)
    }

    fn keep_unnamed(&self, request: &mut SsoRequest, old: SsoSettings) {
        request.scopes.get_or_insert(old.scopes);
        // A provider at a new address may have a certificate of another CA.
        if request.issuer_ca.is_none() && request.issuer == old.issuer {
            request.issuer_ca = old.issuer_ca;
        }
        if request.admin_groups.is_empty() && !self.no_admin_group {
            request.admin_groups = old.admin_groups;
        }
        if request.addresses.is_empty() {
            request.addresses = old.addresses;
        }
        if request.required_claims.is_empty() && !self.no_required_claims {
            request.required_claims = old.required_claims;
        }
    }
}

async fn can_keep_edits(session: &VaultSession, status: Option<&SetupStatus>) -> bool {
    status.is_some_and(|status| status.state != SetupState::Complete) && !is_old_node(session).await
}

/// The setup. `None` also if the node cannot show it, because the task then explains that in full.
async fn find<T: DeserializeOwned>(session: &VaultSession, route: &str) -> Result<Option<T>, CliError> {
    match query(session, route, &EmptyRequest {}).await {
        Ok(sso) => Ok(Some(sso)),
        Err(CliError::Client(ClientError::NotFound(_))) => Ok(None),
        Err(CliError::Client(ClientError::Denied(reason))) if Phrase::PolicyReadDenied.is_in(&reason) => {
            Ok(None)
        }
        Err(error) => Err(error),
    }
}

/// Fails if no auth method is at `path`, where a login would only be denied for lack of a token. `setup` creates one.
async fn require_auth_method(
    session: &VaultSession,
    path: &str,
    name: &str,
    setup: &[&str],
) -> Result<(), CliError> {
    let path = format!("{}/", path.trim_matches('/'));
    match session
        .look_up::<MountTable>(VaultRequest::read("sys/auth"))
        .await?
    {
        Lookup::Found(methods) if !methods.contains_key(&path) => Err(ClientError::NotFound(format!(
            "{name} is not set up at auth/{path}; run `{}`, or name another method with --auth-mount",
            command_line(session, setup)
        ))
        .into()),
        _ => Ok(()),
    }
}

async fn test(
    session: &VaultSession,
    login: &TestLogin,
    scope: &NamespaceArgs,
    path: &str,
    format: Format,
) -> Result<(), CliError> {
    let token = SecretText(login.log_in(&scope.connection, session.namespace(), path).await?);
    print_test_login(session, token, "(not sent)", format).await
}

/// Has a node describe and revoke the token. `no_groups` stands for groups that are not known.
async fn print_test_login(
    session: &VaultSession,
    token: SecretText,
    no_groups: &str,
    format: Format,
) -> Result<(), CliError> {
    let result: SsoTestResult = run_task(session, "sso/test", &SsoTestRequest { token }).await?;
    for warning in &result.warnings {
        format.warn(warning);
    }
    let or_none = |names: &[String]| {
        if names.is_empty() {
            vec!["(none)".to_owned()]
        } else {
            names.to_vec()
        }
    };
    format.print(&result, || {
        let person = properties(&[
            ("Name", vec![result.name.clone()]),
            ("Subject", Vec::from_iter(result.subject.clone())),
            ("Entity", vec![result.entity_id.clone()]),
            (
                "Groups",
                result
                    .groups
                    .as_deref()
                    .map_or_else(|| vec![no_groups.to_owned()], or_none),
            ),
            ("Teams", or_none(&result.teams)),
            ("Policies", or_none(&result.policies)),
            (
                "Administrator",
                vec![if result.is_administrator { "yes" } else { "no" }.to_owned()],
            ),
        ]);
        format!("The login works. Your own login is unchanged.\n\n{person}")
    })
}

fn describe(settings: &SsoSettings) -> String {
    let required_claims = settings
        .required_claims
        .iter()
        .map(|(claim, value)| format!("{claim}={value}"));
    let users = settings.admin_users.iter().map(crate::team::describe_user);
    properties(&[
        ("Issuer", vec![settings.issuer.clone()]),
        ("Client ID", vec![settings.client_id.clone()]),
        ("Auth method", vec![format!("auth/{}/", settings.path)]),
        (
            "Scopes",
            vec![
                format!("openid {}", settings.scopes.join(" "))
                    .trim_end()
                    .to_owned(),
            ],
        ),
        ("Groups claim", vec![settings.groups_claim.clone()]),
        ("Name claim", vec![settings.name_claim.clone()]),
        ("Required", required_claims.collect()),
        ("Administrators", settings.admin_groups.clone()),
        ("Admin users", users.collect()),
    ])
}

fn redirect_uris(sso: &sso::Sso) -> String {
    format!(
        "Register these redirect addresses at the provider:\n  {}",
        sso.redirect_uris.join("\n  ")
    )
}

fn parse_claim(text: &str) -> Result<(String, String), String> {
    let (claim, value) = text.split_once('=').ok_or("expected CLAIM=VALUE")?;
    Ok((claim.to_owned(), value.to_owned()))
}

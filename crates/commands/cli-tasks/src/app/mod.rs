//! `conclave app`.

mod login;
mod secret_id;

use crate::{
    access::{AccessArgs, AccessChange, PrefixNames, RequestedAccess, Setup, UpdatedSetup},
    cluster_addresses,
    input_files::read_secret,
    people::roles,
    removal::{OnAbsent, Removal, SetupKind, warn_of_widening},
    report::{list_all, listed_state, print_result, properties, query, run_task},
};
use clap::{Args, Subcommand};
use conclave_cli_connection::{
    login::sign_aws_login,
    vault::{NamespaceArgs, VaultSession},
};
use conclave_cli_history::ObjectHistory;
use conclave_cli_io::{
    CliError,
    if_exists::IfExists,
    output::{Format, table},
    replacement::Replacement,
};
use conclave_client::ClientError;
use conclave_proto::tasks::{
    Access, AccessLevel, ObjectState, SecretText, SetupState,
    apps::{
        self, AppCheck, AppDetails, AppLogin, AppRequest, AppResult, CheckRequest, SecretIdRequest,
        ShowAppRequest,
    },
    people::Application,
};
use futures::{FutureExt, future::LocalBoxFuture};
use login::LoginArgs;
use secret_id::SecretIdFile;
use serde_json::json;
use std::{path::PathBuf, time::Duration};

/// How long a source of temporary AWS credentials may take.
const AWS_CREDENTIALS_TIMEOUT: Duration = Duration::from_secs(10);

/// Connect an application: its access, and how it logs in
///
/// An application is the policy app-NAME and the role NAME. Repeating a command is safe, and finishes an interrupted one.
#[derive(Args, Debug)]
pub struct App {
    #[command(subcommand)]
    command: Box<AppCommand>,
}

#[derive(Subcommand, Debug)]
enum AppCommand {
    /// Create an application that logs in from Kubernetes, GitHub Actions, GitLab CI or AWS, or with AppRole
    ///
    /// It prints the snippet that the application needs, and checks that its login can read.
    #[command(group(AccessArgs::required()))]
    #[command(alias = "add")]
    Create {
        #[command(flatten)]
        access: AccessArgs,
        #[command(flatten)]
        options: AppOptions,
    },
    /// Add or take away an application's access, or change its login
    ///
    /// A login option such as --branch changes only that setting. With --github or --gitlab, --branch and --environment
    /// replace each other, and another repository keeps only the audience.
    #[command(mut_arg("if_exists", |argument| argument.help("Succeed if a prefix to revoke is already absent")))]
    Update {
        #[command(flatten)]
        change: AppChange,
        #[command(flatten)]
        if_exists: IfExists,
    },
    #[command(hide = true)]
    Change(AppChange),
    /// List the applications
    List {
        #[command(flatten)]
        scope: NamespaceArgs,
    },
    /// Show an application's access, login, credentials, last activity, Vault objects and snippet
    Show {
        /// The application's name, or the name or path of any other role
        name: String,
        #[command(flatten)]
        scope: NamespaceArgs,
    },
    /// Show who changed an application's policy, or a role of this name in any mount
    History(ObjectHistory),
    /// Check that an application can log in and read, without reading a value
    ///
    /// With a credential, a node logs in and revokes the token afterwards. For AppRole it can use a temporary secret ID.
    /// Otherwise it only evaluates the role's policies.
    Check {
        /// The application's name
        name: String,
        /// Log in with the service account token or the CI job's token in this file ("-" is standard input)
        #[arg(long, value_name = "FILE")]
        jwt_file: Option<PathBuf>,
        /// Log in with the secret ID in this file ("-" is standard input)
        #[arg(long, value_name = "FILE", conflicts_with_all = ["jwt_file", "aws"])]
        secret_id_file: Option<PathBuf>,
        /// Log in with the AWS credentials that `conclave login --method aws` would use here
        #[arg(long, conflicts_with = "jwt_file")]
        aws: bool,
        #[command(flatten)]
        scope: NamespaceArgs,
    },
    /// Print a new secret ID for an application that logs in with AppRole
    SecretId {
        /// The application's name
        name: String,
        /// Destroy its other secret IDs. The tokens from earlier logins stay valid
        #[arg(long)]
        replace: bool,
        /// With --replace, also revoke its tokens and their leases, as after a leak
        #[arg(long, requires = "replace")]
        revoke_tokens: bool,
        /// Write it to this file, which only you can read
        #[arg(long, short, value_name = "FILE")]
        output: Option<PathBuf>,
        #[command(flatten)]
        scope: NamespaceArgs,
    },
    /// Delete an application. Its tokens are revoked, and its secret IDs are destroyed
    Delete {
        #[command(flatten)]
        removal: Removal,
        #[command(flatten)]
        if_exists: IfExists,
    },
    #[command(hide = true)]
    Remove(Removal),
}

#[derive(Args, Debug)]
struct AppChange {
    #[command(flatten)]
    access: AccessChange,
    /// Stop sharing an entity with the repository's other applications, as those from 0.4 do
    #[arg(long)]
    own_entity: bool,
    #[command(flatten)]
    options: AppOptions,
}

#[derive(Args, Debug)]
struct AppOptions {
    /// The application's name: lowercase letters, digits, - and _
    name: String,
    #[command(flatten)]
    login: LoginArgs,
    /// Write the first secret ID to this file instead of printing it (AppRole)
    #[arg(long, short, alias = "secret-id-file", value_name = "FILE")]
    output: Option<PathBuf>,
    #[command(flatten)]
    replacement: Replacement,
    /// Only print the Vault objects that would be written
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    scope: NamespaceArgs,
}

impl App {
    pub fn run(self, format: Format) -> LocalBoxFuture<'static, Result<(), CliError>> {
        async move {
            let scope = match &*self.command {
                AppCommand::Create { options, .. } => &options.scope,
                AppCommand::Update { change, .. } | AppCommand::Change(change) => &change.options.scope,
                AppCommand::Delete { removal, .. } | AppCommand::Remove(removal) => &removal.scope,
                AppCommand::History(history) => &history.scope,
                AppCommand::List { scope }
                | AppCommand::Show { scope, .. }
                | AppCommand::Check { scope, .. }
                | AppCommand::SecretId { scope, .. } => scope,
            };
            VaultSession::run(scope, format, async |session| {
                self.command.run(session, format).await
            })
            .await
        }
        .boxed_local()
    }
}

impl AppCommand {
    async fn run(&self, session: &VaultSession, format: Format) -> Result<(), CliError> {
        match self {
            Self::Create { access, options } => {
                let missing = || {
                    CliError::Usage(
                        "name its login: --kubernetes, --github, --gitlab, --aws or --approle".into(),
                    )
                };
                let login = options.login.login()?.ok_or_else(missing)?;
                let names = PrefixNames::of(session).await;
                options
                    .write(session, &names, access.entries(&names)?, login, None, format)
                    .await
            }
            Self::Update { change, if_exists } => change.run(session, if_exists.into(), format).await,
            Self::Change(change) => change.run(session, OnAbsent::SucceedIfRepeated, format).await,
            Self::History(history) => {
                let policy = format!("app-{}", history.name);
                history
                    .print(&[("policy", &policy), ("role", &history.name)], format)
                    .await
            }
            Self::List { .. } => list(session, format).await,
            Self::Show { name, .. } => show(session, name, format).await,
            Self::Check {
                name,
                jwt_file,
                secret_id_file,
                aws,
                ..
            } => {
                let name = roles::require_app_name(session, name).await?;
                let credential = match jwt_file.as_ref().or(secret_id_file.as_ref()) {
                    Some(path) => Some(read_secret(Some(path), "Credential")?),
                    None if *aws => Some(signed_aws_login(session, name).await?),
                    None => None,
                };
                let check: AppCheck = run_task(
                    session,
                    "apps/check",
                    &CheckRequest {
                        name: name.to_owned(),
                        credential,
                    },
                )
                .await?;
                let names = PrefixNames::of(session).await;
                format.print(&check, || describe_check(&check, &names))?;
                require_passed(&check)
            }
            Self::SecretId {
                name,
                replace,
                revoke_tokens,
                output,
                ..
            } => {
                let request = SecretIdRequest {
                    name: roles::require_app_name(session, name).await?.to_owned(),
                    replace: *replace,
                };
                secret_id::generate(session, &request, *revoke_tokens, output.as_deref(), format).await
            }
            Self::Delete { removal, if_exists } => {
                removal
                    .run(session, SetupKind::App, if_exists.into(), format)
                    .await
            }
            Self::Remove(removal) => {
                removal
                    .run(session, SetupKind::App, OnAbsent::SucceedIfRepeated, format)
                    .await
            }
        }
    }
}

impl AppChange {
    async fn run(&self, session: &VaultSession, on_absent: OnAbsent, format: Format) -> Result<(), CliError> {
        let name = roles::require_app_name(session, &self.options.name).await?;
        let (app, names) = (find(session, name).await?.app, PrefixNames::of(session).await);
        let access = self.access.apply(
            session,
            &names,
            &app.settings.access,
            &app.settings.grants,
            on_absent,
        )?;
        self.access
            .check_policies(session, &names, &app.settings.access, &app.settings.grants)
            .await?;
        let (login_options, old_login) = (&self.options.login, &app.settings.login);
        // The released `app change` replaces a login as a whole.
        let login = if on_absent == OnAbsent::SucceedIfRepeated {
            login_options.login()?.unwrap_or_else(|| old_login.clone())
        } else {
            login_options.updated(&app.settings)?
        };
        for warning in login::lost_bindings(old_login, &login) {
            format.warn(&warning);
        }
        self.options
            .write(session, &names, access, login, Some((self, &app)), format)
            .await
    }
}

impl AppOptions {
    /// Creates the application, or updates an existing one.
    async fn write(
        &self,
        session: &VaultSession,
        names: &PrefixNames,
        (access, grants): RequestedAccess,
        login: AppLogin,
        update: Option<(&AppChange, &apps::App)>,
        format: Format,
    ) -> Result<(), CliError> {
        if self.output.is_some() && !matches!(login, AppLogin::Approle {}) {
            return Err(CliError::Usage("--output needs --approle".into()));
        }
        let existing = update.map(|(_, app)| app);
        let route = if existing.is_some() {
            "apps/change"
        } else {
            "apps/add"
        };
        let mut repeats_removal = false;
        if let Some((change, app)) = update
            && app
                .status
                .objects
                .iter()
                .any(|object| object.state == ObjectState::Missing)
        {
            repeats_removal = !change.access.revoke.is_empty() && !names.is_old_node;
        } else if let Some((change, app)) = update
            && app.status.state == SetupState::Edited
        {
            repeats_removal = change.access.revokes_only_paths(names);
            if !repeats_removal && let Ok(role) = roles::role_of(session, app).await {
                repeats_removal = role
                    .live
                    .effective_access
                    .is_some_and(|access| change.access.is_gone(names, &access));
            }
        }
        let request = AppRequest {
            repeats_removal,
            accept_mounts: update.is_some_and(|(change, _)| change.access.accept_mounts),
            name: existing.map_or(&self.name, |app| &app.name).clone(),
            access,
            grants,
            login,
            own_entity: update.is_some_and(|(change, _)| change.own_entity),
            rebind: existing.is_some() && !names.is_old_node && self.login.names_aws(),
            auth_path: self.login.auth_path.clone(),
            provider: self.login.provider()?,
            addresses: snippet_addresses(session).await?,
            revision: existing.map(|app| app.status.revision.clone()),
            dry_run: self.dry_run,
        };
        if !self.dry_run && update.is_some_and(|(change, _)| !change.access.revoke.is_empty()) {
            warn_of_widening(
                session,
                route,
                &AppRequest {
                    dry_run: true,
                    ..request.clone()
                },
            )
            .await;
        }
        let path = self.output.as_deref().filter(|_| !self.dry_run);
        let file = path
            .map(|path| SecretIdFile::begin(path, self.replacement, format))
            .transpose()?;
        let mut result: AppResult = run_task(session, route, &request).await?;
        let mut secret_id = result
            .secret_id
            .as_ref()
            .map(|new| format!("{} (shown only once)", new.secret_id.as_str()));
        if let (Some(file), Some(path)) = (file, path) {
            match result.secret_id.take() {
                Some(new) => {
                    file.write(session, &new, &request.name)?;
                    secret_id = Some(format!(
                        "written to {}. It is a password, so let only the application read it",
                        path.display()
                    ));
                    secret_id::name_file_in(&mut result.details.snippets, path);
                }
                None => format.warn(&format!(
                    "no secret ID was generated, so {} was not written",
                    path.display()
                )),
            }
        }
        let mut paragraphs = vec![
            describe(&result.details, names, secret_id),
            snippets(session, &result.details),
        ];
        paragraphs.extend(result.check.as_ref().map(|check| describe_check(check, names)));
        let mut outcome = Ok(());
        if let Some((change, app)) = update {
            let settings = &result.details.app.settings;
            let updated = UpdatedSetup {
                holder_path: format!("auth/{}/role/{}", settings.auth_path.trim_matches('/'), app.name),
                access: &settings.access,
                grants: &settings.grants,
                report: &result.report,
            };
            outcome = Box::pin(
                change
                    .access
                    .check_remaining(session, names, &as_setup(app), &updated),
            )
            .await;
        }
        // No later response has a new secret ID.
        if outcome.is_ok() || result.secret_id.is_some() {
            print_result(&result, &result.report, format, paragraphs)?;
        }
        outcome?;
        result.check.as_ref().map_or(Ok(()), require_passed)
    }
}

fn as_setup(app: &apps::App) -> Setup<'_> {
    Setup {
        command: "app",
        name: &app.name,
        access: &app.settings.access,
        grants: &app.settings.grants,
        status: &app.status,
    }
}

async fn find(session: &VaultSession, name: &str) -> Result<AppDetails, CliError> {
    let request = ShowAppRequest {
        name: name.to_owned(),
        addresses: snippet_addresses(session).await?,
    };
    query(session, "apps/show", &request).await
}

/// The cluster's public address, or otherwise those of this command.
async fn snippet_addresses(session: &VaultSession) -> Result<Vec<String>, CliError> {
    let address = session.client().public_address().await?;
    Ok(address.map_or_else(|| cluster_addresses(session), |address| vec![address]))
}

/// Signs a login of the application with this host's AWS credentials.
async fn signed_aws_login(session: &VaultSession, name: &str) -> Result<SecretText, CliError> {
    let details = find(session, name).await?;
    if !matches!(details.app.settings.login, AppLogin::Aws(_)) {
        return Err(CliError::Usage(format!("{name} does not log in with AWS")));
    }
    let unreadable = || {
        ClientError::Denied(
            "the server ID is unknown, because you may not read the auth method's config/client".to_owned(),
        )
    };
    let signing = details.aws_signing.ok_or_else(unreadable)?;
    let login = sign_aws_login(
        name,
        signing.server_id.as_deref(),
        signing.region.as_deref(),
        AWS_CREDENTIALS_TIMEOUT,
    );
    login.await.map(SecretText)
}

async fn list(session: &VaultSession, format: Format) -> Result<(), CliError> {
    let apps: Vec<apps::App> = list_all(session, "apps/list").await?;
    let names = PrefixNames::of(session).await;
    let row = |app: &apps::App| {
        [
            app.name.clone(),
            login::describe(&app.settings.login),
            names
                .describe_all(&app.settings.access, &app.settings.grants)
                .join(", "),
            listed_state(&app.status),
        ]
    };
    let rows: Vec<[String; 4]> = apps.iter().map(row).collect();
    let app_names: Vec<&str> = apps.iter().map(|app| app.name.as_str()).collect();
    let (other_roles, other_table) = roles::other_roles(session, &app_names, format).await?;
    format.print(&json!({ "apps": apps, "other_roles": other_roles }), || {
        table(["NAME", "LOGIN", "ACCESS", "STATE"], &rows) + &other_table
    })
}

async fn show(session: &VaultSession, name: &str, format: Format) -> Result<(), CliError> {
    // A path selects the view of the role alone.
    let details = match find(session, Application::bare_name(name)).await {
        Err(CliError::Client(ClientError::NotFound(_) | ClientError::Invalid(_))) => {
            return roles::show_role(session, name, format).await;
        }
        details => details?,
    };
    let names = PrefixNames::of(session).await;
    let status = as_setup(&details.app).status_text(session, &names).await;
    let paragraphs = [
        describe(&details, &names, None),
        [status, snippets(session, &details)].join("\n\n"),
    ];
    roles::show_app(session, &details, paragraphs, format).await
}

fn describe(details: &AppDetails, names: &PrefixNames, secret_id: Option<String>) -> String {
    let settings = &details.app.settings;
    let is_ci = matches!(settings.login, AppLogin::Github(_) | AppLogin::Gitlab(_));
    let shared_entity = (is_ci && !settings.own_entity)
        .then(|| "shared by the repository's applications; see `app update --own-entity`".to_owned());
    properties(&[
        ("Application", vec![details.app.name.clone()]),
        ("Access", names.describe_all(&settings.access, &settings.grants)),
        ("Login", vec![login::describe(&settings.login)]),
        ("Entity", Vec::from_iter(shared_entity)),
        ("Audience", Vec::from_iter(login::audience(&settings.login))),
        (
            "Server ID",
            details
                .aws_signing
                .iter()
                .filter_map(|signing| signing.server_id.clone())
                .collect(),
        ),
        ("Role ID", Vec::from_iter(details.role_id.clone())),
        ("Secret ID", Vec::from_iter(secret_id)),
    ])
}

fn snippets(session: &VaultSession, details: &AppDetails) -> String {
    // The node names every namespace but the root. Only a shell snippet starts a line with the command, and can run in this context.
    let option = match session.namespace() {
        None => session.namespace_option(None),
        Some(_) => String::new(),
    };
    let run = format!("\nconclave run{option} ");
    let snippets = details.snippets.iter().map(|snippet| {
        let text = snippet.text.trim_end().replace("\nconclave run ", &run);
        format!("{}:\n\n{text}", snippet.title)
    });
    snippets.collect::<Vec<_>>().join("\n\n")
}

fn describe_check(check: &AppCheck, names: &PrefixNames) -> String {
    let mut lines = vec![format!(
        "Check {}. {}",
        if check.passed { "passed" } else { "failed" },
        check.summary
    )];
    for prefix in &check.prefixes {
        let access = Access {
            mount: prefix.mount.clone(),
            prefix: prefix.prefix.clone(),
            level: AccessLevel::Read,
        };
        let role = names.describe_role(&access);
        let result = match (role.is_some(), prefix.readable, prefix.entries) {
            (true, false, _) => "not allowed",
            (true, true, _) => "allowed, but not tried: the role may not exist or work",
            (false, false, _) => "not readable",
            (false, true, Some(0)) => "readable, but has no secrets yet",
            (false, true, _) => "readable",
        };
        let name = role.unwrap_or_else(|| names.print(&access));
        lines.push(format!("  {name}: {result}"));
    }
    lines.join("\n")
}

fn require_passed(check: &AppCheck) -> Result<(), CliError> {
    match check.passed {
        true => Ok(()),
        false => Err(ClientError::Denied("the check of the application's login failed".to_owned()).into()),
    }
}

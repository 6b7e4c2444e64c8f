//! `conclave auth`: lists, creates, updates and deletes auth methods.

mod lockout;
mod mappings;

pub(crate) use lockout::LockoutConfig;

use crate::{
    CommandFuture, mount_name,
    mount_table::{MountEntry, MountPath},
    text::{
        count, details, duration, if_it_existed, in_namespace, list_or_none, namespace_option, one_line,
        parse_ttl_s,
    },
};
use clap::{Args, Subcommand};
use conclave_cli_connection::vault::{Lookup, NamespaceArgs, VaultRequest, VaultSession};
use conclave_cli_io::{
    CliError,
    if_exists::IfExists,
    input::Confirmation,
    output::{Format, table},
};
use conclave_proto::kinds::{AuthKind, LoginGrants};
use conclave_types::shell::shell_word;
use futures::FutureExt;
use lockout::LockoutOptions;
use mappings::MappingName;
use serde::Deserialize;
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;

/// List, create, update and delete auth methods
///
/// `conclave api write` changes an auth method's configuration and roles.
#[derive(Args, Debug)]
pub struct Auth {
    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand, Debug)]
enum Action {
    /// List the auth methods of a namespace
    ///
    /// A token needs `read` on sys/auth.
    List(NamespaceArgs),
    /// Create an auth method
    ///
    /// A token needs `update` and `sudo` on sys/auth/PATH.
    #[command(alias = "enable")]
    Create {
        #[arg(value_name = "TYPE", help = creatable_types())]
        kind: String,
        /// Its path below auth/. Default: the type
        #[arg(long = "auth-mount", alias = "path")]
        path: Option<String>,
        #[command(flatten)]
        settings: AuthSettings,
        #[command(flatten)]
        scope: NamespaceArgs,
    },
    /// Show an auth method's settings, and its roles or users
    ///
    /// A token needs `read` on sys/auth, and `list` on the roles or users to see them.
    Show(AuthPath),
    /// Change an auth method's settings
    ///
    /// A token needs `update` and `sudo` on sys/auth/PATH/tune.
    #[command(alias = "tune")]
    Update {
        #[command(flatten)]
        settings: AuthSettings,
        #[command(flatten)]
        target: AuthPath,
    },
    /// Set the policies that an LDAP or GitHub method gives to a group, team or user
    ///
    /// They replace the mapping's earlier policies, and apply from the next login. A token needs `read`, `create` and `update` on
    /// the mapping, such as auth/PATH/groups/NAME or auth/PATH/map/teams/SLUG.
    Map {
        /// A policy. Can be repeated
        #[arg(long = "policy", value_name = "NAME", required = true)]
        policies: Vec<String>,
        #[command(flatten)]
        name: MappingName,
    },
    /// Remove the mapping of a group, team or user
    ///
    /// A token needs `delete` on the mapping.
    Unmap(MappingName),
    /// List the mappings of an LDAP or GitHub method, with their policies
    ///
    /// A token needs `list` and `read` on them.
    Mappings(AuthPath),
    /// Delete an auth method, and revoke the tokens that it issued
    ///
    /// For seven days, `conclave mount restore` restores its configuration, roles and users, but no token or secret ID. A
    /// token needs `delete` and `sudo` on sys/auth/PATH.
    #[command(alias = "remove")]
    Delete {
        #[command(flatten)]
        confirmation: Confirmation,
        #[command(flatten)]
        if_exists: IfExists,
        #[command(flatten)]
        target: AuthPath,
    },
}

// No doc comment: clap would make it the description of a command.
#[derive(Args, Debug)]
struct AuthPath {
    /// The auth method's path below auth/, or its accessor
    path: String,
    #[command(flatten)]
    scope: NamespaceArgs,
}

// No doc comment: clap would make it the description of a command.
#[derive(Args, Debug)]
struct AuthSettings {
    /// A note for operators, and for the login page if the method is listed
    #[arg(long, value_name = "TEXT")]
    description: Option<String>,
    /// The TTL of a token whose role sets none. 0 is the default, 32 days
    #[arg(long, value_name = "DURATION", value_parser = parse_ttl_s)]
    default_ttl: Option<u64>,
    /// The longest that a token can be renewed for. 0 is the default, 32 days
    #[arg(long, value_name = "DURATION", value_parser = parse_ttl_s)]
    max_ttl: Option<u64>,
    /// Whether the console's login page offers the method, which shows it to callers without a token
    #[arg(long, value_name = "BOOL")]
    listed: Option<bool>,
    /// How long a provider's groups grant access after it reported them: a duration, login (its maximum TTL) or unlimited
    #[arg(long, value_name = "AGE", value_parser = parse_group_age)]
    group_max_age: Option<String>,
    #[command(flatten)]
    lockout: LockoutOptions,
}

impl Auth {
    pub fn run(self, format: Format) -> CommandFuture {
        let run = async move {
            let mut action = self.action;
            if let Some(AuthPath { path, scope }) = action.target_mut() {
                mount_name::resolve(path, scope, true, format).await?;
            }
            VaultSession::run(action.scope(), format, async |session| {
                action.run(session, format).await
            })
            .await
        };
        run.boxed_local()
    }
}

impl Action {
    fn target_mut(&mut self) -> Option<&mut AuthPath> {
        match self {
            Self::List(_) | Self::Create { .. } => None,
            Self::Show(target)
            | Self::Mappings(target)
            | Self::Update { target, .. }
            | Self::Delete { target, .. } => Some(target),
            Self::Map { name, .. } | Self::Unmap(name) => Some(&mut name.target),
        }
    }

    fn scope(&self) -> &NamespaceArgs {
        match self {
            Self::List(scope) | Self::Create { scope, .. } => scope,
            Self::Show(target) | Self::Update { target, .. } | Self::Delete { target, .. } => &target.scope,
            Self::Mappings(target) => &target.scope,
            Self::Map { name, .. } | Self::Unmap(name) => &name.target.scope,
        }
    }

    async fn run(&self, session: &VaultSession, format: Format) -> Result<(), CliError> {
        match self {
            Self::List(_) => list(session, format).await,
            Self::Create {
                kind, path, settings, ..
            } => {
                let path = MountPath::auth(path.as_deref().unwrap_or(kind))?;
                create(session, kind, &path, settings, format).await
            }
            Self::Show(target) => show(session, &MountPath::auth(&target.path)?, format).await,
            Self::Update { settings, target } => {
                update(session, &MountPath::auth(&target.path)?, settings, format).await
            }
            Self::Map { policies, name } => name.map(session, policies, format).await,
            Self::Unmap(name) => name.unmap(session, format).await,
            Self::Mappings(target) => mappings::list(session, &MountPath::auth(&target.path)?, format).await,
            Self::Delete {
                confirmation,
                if_exists,
                target,
            } => {
                delete(
                    session,
                    &MountPath::auth(&target.path)?,
                    confirmation,
                    *if_exists,
                    format,
                )
                .await
            }
        }
    }
}

impl AuthSettings {
    fn limits_groups(&self) -> bool {
        self.group_max_age.as_ref().is_some_and(|age| age != "unlimited")
    }

    /// Fails if the node has not stored the limit for groups. An older one ignores fields that it does not know.
    async fn check_stored(&self, session: &VaultSession, path: &MountPath) -> Result<(), CliError> {
        if self.limits_groups()
            && let Some(entry) = path.find(session).await?
            && entry.config.group_max_age.is_none()
        {
            return Err(CliError::Invalid(format!(
                "{path} has the other settings, but --group-max-age needs newer nodes"
            )));
        }
        Ok(())
    }

    /// The settings other than the description.
    fn config(&self) -> Map<String, Value> {
        let visibility = self
            .listed
            .map(|is_listed| if is_listed { "unauth" } else { "hidden" });
        let settings = [
            (
                "default_lease_ttl",
                self.default_ttl.map(|seconds| format!("{seconds}s")),
            ),
            ("max_lease_ttl", self.max_ttl.map(|seconds| format!("{seconds}s"))),
            ("listing_visibility", visibility.map(str::to_owned)),
            ("group_max_age", self.group_max_age.clone()),
        ];
        let settings = settings
            .into_iter()
            .map(|(name, text)| (name, text.map(Value::from)));
        settings
            .chain([("user_lockout_config", self.lockout.to_field())])
            .filter_map(|(name, value)| Some((name.to_owned(), value?)))
            .collect()
    }
}

fn parse_group_age(text: &str) -> Result<String, String> {
    match text {
        "login" | "unlimited" => Ok(text.to_owned()),
        _ => match parse_ttl_s(text) {
            Ok(0) | Err(_) => Err("expected login, unlimited, or a duration such as 8h".to_owned()),
            Ok(seconds) => Ok(format!("{seconds}s")),
        },
    }
}

async fn list(session: &VaultSession, format: Format) -> Result<(), CliError> {
    let methods: BTreeMap<String, MountEntry> = session.read("sys/auth").await?.unwrap_or_default();
    let row = |(path, entry): (&String, &MountEntry)| {
        [
            path.clone(),
            entry.kind.clone(),
            entry.accessor.clone(),
            one_line(&entry.description),
        ]
    };
    let rows: Vec<_> = methods.iter().map(row).collect();
    format.print(&methods, || {
        table(["PATH", "TYPE", "ACCESSOR", "DESCRIPTION"], &rows)
    })
}

async fn create(
    session: &VaultSession,
    kind: &str,
    path: &MountPath,
    settings: &AuthSettings,
    format: Format,
) -> Result<(), CliError> {
    let (mut body, config) = (json!({ "type": kind }), settings.config());
    if !config.is_empty() {
        body["config"] = config.into();
    }
    if let Some(description) = &settings.description {
        body["description"] = description.as_str().into();
    }
    session.send(VaultRequest::write(&path.route(), &body)).await?;
    if AuthKind::parse(kind)
        .and_then(AuthKind::account_provider)
        .is_some()
    {
        conclave_cli_tasks::report_offboarded(session, &path.to_string()).await;
    }
    settings.check_stored(session, path).await?;
    format.print(&json!({"path": path.to_string(), "type": kind}), || {
        let next_path = match AuthKind::parse(kind).map(|kind| (kind, kind.traits().provider_config)) {
            Some((_, Some(config))) => format!("{path}{config}"),
            Some((kind, None)) => format!("{path}{}/NAME", role_directory(kind)),
            None => path.to_string(),
        };
        format!(
            "The auth method {path}{} is created. `conclave api describe{} {}` shows what to write next.",
            in_namespace(session),
            namespace_option(session),
            shell_word(&next_path)
        )
    })
}

pub(crate) async fn show(session: &VaultSession, path: &MountPath, format: Format) -> Result<(), CliError> {
    let entry = path.require(session).await?;
    let roles = find_roles(session, path, &entry).await?;
    let ttl = |seconds: u64| {
        if seconds == 0 {
            "not set".to_owned()
        } else {
            duration(seconds)
        }
    };
    let mut rows = vec![
        ("Path", path.to_string()),
        ("Type", entry.kind.clone()),
        ("Accessor", entry.accessor.clone()),
        ("Description", entry.description.clone()),
        ("Default TTL", ttl(entry.config.default_lease_ttl)),
        ("Max TTL", ttl(entry.config.max_lease_ttl)),
        ("Listed", entry.is_listed().to_string()),
        (
            role_words(&entry).0,
            match (&roles, AuthKind::parse(&entry.kind)) {
                (Some(roles), _) => list_or_none(roles),
                (None, Some(_)) => "unknown: you may not list them".to_owned(),
                (None, None) => "unknown: this version does not know the type".to_owned(),
            },
        ),
    ];
    if AuthKind::parse(&entry.kind).is_some_and(|kind| kind.traits().has_external_groups) {
        let age = entry.config.group_max_age.as_deref().unwrap_or("unlimited");
        rows.push((
            "Group age",
            parse_ttl_s(age).map_or_else(|_| age.to_owned(), duration),
        ));
    }
    let lockout = entry.config.user_lockout_config.as_ref();
    rows.extend(lockout.map(|lockout| ("Lockout", lockout.describe())));
    format.print(
        &json!({"path": path.to_string(), "mount": entry, "roles": roles}),
        || details(&rows),
    )
}

async fn update(
    session: &VaultSession,
    path: &MountPath,
    settings: &AuthSettings,
    format: Format,
) -> Result<(), CliError> {
    let mut body = settings.config();
    if let Some(description) = &settings.description {
        body.insert("description".to_owned(), description.as_str().into());
    }
    if body.is_empty() {
        return Err(CliError::Usage(
            "give --description, --default-ttl, --max-ttl or --listed, or --group-max-age, or a --lockout option"
                .to_owned(),
        ));
    }
    let old_age = path
        .find(session)
        .await?
        .and_then(|entry| entry.config.group_max_age);
    path.tune(session, &body).await?;
    settings.check_stored(session, path).await?;
    if old_age.is_none() && settings.limits_groups() {
        session.warn(&format!("anyone whose groups {path} has not confirmed since the upgrade, or within this limit, must log in again"));
    }
    format.print(&json!({"path": path.to_string(), "tuned": true}), || {
        format!("The auth method {path}{} is updated.", in_namespace(session))
    })
}

async fn delete(
    session: &VaultSession,
    path: &MountPath,
    confirmation: &Confirmation,
    if_exists: IfExists,
    format: Format,
) -> Result<(), CliError> {
    let subject = format!("{path}{}", in_namespace(session));
    let mut contents = "all its roles or users".to_owned();
    let entry = match path.look_up(session).await? {
        Lookup::Found(entry) => Some(entry),
        Lookup::Denied => None,
        Lookup::Missing => return if_exists.on_missing(path.not_found(session), format),
    };
    let condition = if_it_existed(entry.is_some());
    let kind = entry.as_ref().and_then(|entry| AuthKind::parse(&entry.kind));
    if let Some(entry) = entry {
        if kind == Some(AuthKind::Token) {
            return Err(CliError::Invalid(format!(
                "{subject} is built in, and cannot be deleted"
            )));
        }
        if let Some(roles) = find_roles(session, path, &entry).await? {
            contents = format!("its {}", count(roles.len(), role_words(&entry).1));
        }
    }
    let own_mount = session.client().whoami().await?.identity.and_then(|identity| {
        let is_here = identity
            .auth_namespace
            .as_deref()
            .map(|path| path.trim_matches('/'))
            == session.namespace();
        identity.auth_mount.filter(|_| is_here)
    });
    let own_login = if own_mount == Some(path.to_string()) {
        ", including yours"
    } else {
        ""
    };
    let mut question = format!(
        "Delete the auth method {subject} with {contents}? The tokens that it issued are revoked permanently{own_login}."
    );
    let offboarded = match kind {
        // Their credentials are deleted with them.
        Some(AuthKind::Userpass | AuthKind::Approle) => None,
        _ => conclave_cli_tasks::offboarded_warning(session, &path.to_string()).await,
    };
    if let Some(warning) = &offboarded {
        question = format!("{question} {warning}");
    }
    confirmation.require(&question)?;
    // A second attempt would be denied if the first one revoked the caller's token.
    session.send(VaultRequest::delete(&path.route())).await?;
    // With `--yes`, the question was not shown.
    if let Some(warning) = &offboarded {
        session.warn(warning);
    }
    format.print(&json!({"path": path.to_string(), "removed": true}), || {
        format!(
            "The auth method {subject} is deleted with {contents}, and its tokens are revoked{condition}. For seven days, \
             `{}` restores it, but no token.",
            path.restore_command(session)
        )
    })
}

/// The names of an auth method's roles or users. `None`: the caller may not list them, or the type is unknown.
async fn find_roles(
    session: &VaultSession,
    path: &MountPath,
    entry: &MountEntry,
) -> Result<Option<Vec<String>>, CliError> {
    #[derive(Deserialize)]
    struct Keys {
        keys: Vec<String>,
    }
    let Some(kind) = AuthKind::parse(&entry.kind) else {
        return Ok(None);
    };
    let request = VaultRequest::list(&format!("{path}{}", role_directory(kind)));
    Ok(match session.look_up::<Keys>(request).await? {
        Lookup::Found(list) => Some(list.keys),
        Lookup::Missing => Some(Vec::new()),
        Lookup::Denied => None,
    })
}

/// Where an auth method has its roles, users or group mappings.
fn role_directory(kind: AuthKind) -> &'static str {
    match kind.traits().grants {
        LoginGrants::Roles(directory) | LoginGrants::Users(directory) => directory,
        LoginGrants::Mappings { groups, .. } => groups,
    }
}

/// The label for the contents of [`role_directory`], and the noun for one item.
fn role_words(entry: &MountEntry) -> (&'static str, &'static str) {
    let kind = AuthKind::parse(&entry.kind);
    match kind.map(|kind| kind.traits().grants) {
        Some(LoginGrants::Users(_)) => ("Users", "user"),
        Some(LoginGrants::Mappings { .. }) if kind == Some(AuthKind::Github) => {
            ("Mapped teams", "team mapping")
        }
        Some(LoginGrants::Mappings { .. }) => ("Mapped groups", "group mapping"),
        Some(LoginGrants::Roles(_)) | None => ("Roles", "role"),
    }
}

/// The help of the argument. Other types are sent too, because a newer node may know them.
fn creatable_types() -> String {
    let kinds = AuthKind::all().filter(|kind| *kind != AuthKind::Token);
    format!(
        "One of {}",
        kinds.map(AuthKind::name).collect::<Vec<_>>().join(", ")
    )
}

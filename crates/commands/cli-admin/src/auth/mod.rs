//! `conclave auth`: lists, enables, changes and removes auth methods.

mod lockout;
mod mappings;

pub(crate) use lockout::LockoutConfig;

use crate::{
    CommandFuture,
    mount_table::{MountEntry, MountPath},
    text::{
        count, details, duration, if_it_existed, in_namespace, list_or_none, namespace_option, one_line,
        parse_ttl_s,
    },
};
use clap::{Args, Subcommand};
use conclave_cli_connection::{
    location::shell_word,
    vault::{Lookup, NamespaceArgs, VaultRequest, VaultSession},
};
use conclave_cli_io::{
    CliError,
    input::Confirmation,
    output::{Format, table},
};
use futures::FutureExt;
use lockout::LockoutOptions;
use mappings::MappingName;
use serde::Deserialize;
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;

/// List, enable, change and remove auth methods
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
    /// Enable an auth method
    ///
    /// A token needs `update` and `sudo` on sys/auth/PATH.
    Enable {
        /// approle, aws, cert, github, jwt, kubernetes, ldap, oidc or userpass
        #[arg(value_name = "TYPE")]
        kind: String,
        /// Its path below auth/. Default: the type
        #[arg(long)]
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
    Tune {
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
    /// Remove an auth method, and revoke the tokens that it issued
    ///
    /// For seven days, `conclave mount restore` restores its configuration, roles and users, but no token or secret ID. A
    /// token needs `delete` and `sudo` on sys/auth/PATH.
    Remove {
        #[command(flatten)]
        confirmation: Confirmation,
        #[command(flatten)]
        target: AuthPath,
    },
}

// No doc comment: clap would make it the description of a command.
#[derive(Args, Debug)]
struct AuthPath {
    /// The auth method's path below auth/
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
    #[command(flatten)]
    lockout: LockoutOptions,
}

impl Auth {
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
            Self::List(scope) | Self::Enable { scope, .. } => scope,
            Self::Show(target) | Self::Tune { target, .. } | Self::Remove { target, .. } => &target.scope,
            Self::Mappings(target) => &target.scope,
            Self::Map { name, .. } | Self::Unmap(name) => &name.target.scope,
        }
    }

    async fn run(&self, session: &VaultSession, format: Format) -> Result<(), CliError> {
        match self {
            Self::List(_) => list(session, format).await,
            Self::Enable {
                kind, path, settings, ..
            } => {
                let path = MountPath::auth(path.as_deref().unwrap_or(kind))?;
                enable(session, kind, &path, settings, format).await
            }
            Self::Show(target) => show(session, &MountPath::auth(&target.path)?, format).await,
            Self::Tune { settings, target } => {
                tune(session, &MountPath::auth(&target.path)?, settings, format).await
            }
            Self::Map { policies, name } => name.map(session, policies, format).await,
            Self::Unmap(name) => name.unmap(session, format).await,
            Self::Mappings(target) => mappings::list(session, &MountPath::auth(&target.path)?, format).await,
            Self::Remove { confirmation, target } => {
                remove(session, &MountPath::auth(&target.path)?, confirmation, format).await
            }
        }
    }
}

impl AuthSettings {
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

async fn enable(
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
    format.print(&json!({"path": path.to_string(), "type": kind}), || {
        let next_path = match kind {
            "jwt" | "oidc" | "kubernetes" | "ldap" | "github" => format!("{path}config"),
            "aws" => format!("{path}config/client"),
            _ => format!("{path}{}/NAME", role_directory(kind).0),
        };
        format!(
            "The auth method {path}{} is enabled. `conclave api describe{} {}` shows what to write next.",
            in_namespace(session),
            namespace_option(session),
            shell_word(&next_path)
        )
    })
}

async fn show(session: &VaultSession, path: &MountPath, format: Format) -> Result<(), CliError> {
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
            match entry.kind.as_str() {
                "userpass" => "Users",
                "ldap" => "Mapped groups",
                "github" => "Mapped teams",
                _ => "Roles",
            },
            roles
                .as_deref()
                .map_or_else(|| "unknown: you may not list them".to_owned(), list_or_none),
        ),
    ];
    let lockout = entry.config.user_lockout_config.as_ref();
    rows.extend(lockout.map(|lockout| ("Lockout", lockout.describe())));
    format.print(
        &json!({"path": path.to_string(), "mount": entry, "roles": roles}),
        || details(&rows),
    )
}

async fn tune(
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
            "give --description, --default-ttl, --max-ttl or --listed, or a --lockout option".to_owned(),
        ));
    }
    path.find(session).await?;
    path.tune(session, &body).await?;
    format.print(&json!({"path": path.to_string(), "tuned": true}), || {
        format!("The auth method {path}{} is tuned.", in_namespace(session))
    })
}

async fn remove(
    session: &VaultSession,
    path: &MountPath,
    confirmation: &Confirmation,
    format: Format,
) -> Result<(), CliError> {
    let subject = format!("{path}{}", in_namespace(session));
    let mut contents = "all its roles or users".to_owned();
    let entry = path.find(session).await?;
    let condition = if_it_existed(entry.is_some());
    if let Some(entry) = entry {
        if matches!(entry.kind.as_str(), "token" | "ns_token") {
            return Err(CliError::Invalid(format!(
                "{subject} is built in, and cannot be removed"
            )));
        }
        if let Some(roles) = find_roles(session, path, &entry).await? {
            contents = format!("its {}", count(roles.len(), role_directory(&entry.kind).1));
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
    confirmation.require(&format!(
        "Remove the auth method {subject} with {contents}? The tokens that it issued are revoked permanently{own_login}."
    ))?;
    // A second attempt would be denied if the first one revoked the caller's token.
    session.send(VaultRequest::delete(&path.route())).await?;
    format.print(&json!({"path": path.to_string(), "removed": true}), || {
        format!(
            "The auth method {subject} is removed with {contents}, and its tokens are revoked{condition}. For seven days, \
             `{}` restores it, but no token.",
            path.restore_command(session)
        )
    })
}

/// The names of an auth method's roles or users. `None`: the caller may not list them.
async fn find_roles(
    session: &VaultSession,
    path: &MountPath,
    entry: &MountEntry,
) -> Result<Option<Vec<String>>, CliError> {
    #[derive(Deserialize)]
    struct Keys {
        keys: Vec<String>,
    }
    let request = VaultRequest::list(&format!("{path}{}", role_directory(&entry.kind).0));
    Ok(match session.look_up::<Keys>(request).await? {
        Lookup::Found(list) => Some(list.keys),
        Lookup::Missing => Some(Vec::new()),
        Lookup::Denied => None,
    })
}

/// Where an auth method of this type has its roles, and what it calls one.
fn role_directory(kind: &str) -> (&'static str, &'static str) {
    match kind {
        "userpass" => ("users", "user"),
        "ldap" => ("groups", "group mapping"),
        "github" => ("map/teams", "team mapping"),
        "cert" => ("certs", "role"),
        "token" | "ns_token" => ("roles", "role"),
        _ => ("role", "role"),
    }
}

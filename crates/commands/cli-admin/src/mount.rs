//! `conclave mount`: lists, creates, changes, removes and restores KV mounts.

use crate::{
    CommandFuture,
    mount_table::MountPath,
    text::{count, details, if_it_existed, in_namespace, one_line, parse_ttl_s},
};
use clap::{ArgGroup, Args, Subcommand, value_parser};
use conclave_cli_connection::{
    connection::Connection,
    vault::{Lookup, NamespaceArgs, VaultRequest, VaultSession},
};
use conclave_cli_io::{
    CliError,
    input::Confirmation,
    output::{Format, table},
    units,
};
use conclave_client::store::{ListSecrets, Location};
use conclave_proto::{messages::RemovedMount, views::MountDescription};
use conclave_types::time::timestamp;
use futures::FutureExt;
use serde::{Deserialize, Serialize};
use serde_json::json;

/// The longest window for repeated reads that a node accepts, in seconds.
const WINDOW_S_MAX: u64 = 300;

/// List, create, move, remove and restore mounts
#[derive(Args, Debug)]
pub struct Mount {
    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand, Debug)]
enum Action {
    /// List the secrets engines and auth methods of a namespace and of those below it
    ///
    /// Without `operate` or `audit`, you see only those in which you have a permission. TYPE says if a mount counts repeated
    /// reads.
    List(NamespaceArgs),
    Create(Create),
    Show(Show),
    Tune(Tune),
    Move(Move),
    Remove(Remove),
    /// List the disabled mounts that can be restored, newest first. Requires `operate`
    Removed {
        #[command(flatten)]
        connection: Connection,
    },
    /// Restore a disabled mount at its former path. Requires `operate`
    ///
    /// All its data is restored. Users of an auth method have to log in again. A window for repeated reads is turned off.
    Restore {
        /// The mount's path from the root namespace, or its accessor
        mount: String,
        #[command(flatten)]
        connection: Connection,
    },
}

/// Create a KV mount, or one for databases or AWS
///
/// `conclave transit enable` creates a transit mount. A token needs `update` on sys/mounts/PATH.
#[derive(Args, Debug)]
struct Create {
    /// The mount's path, such as team or team/kv
    path: String,
    /// 2 retains older versions of each secret, and 1 does not
    #[arg(long, value_name = "1|2", default_value_t = 2, value_parser = value_parser!(u8).range(1..=2))]
    kv_version: u8,
    /// Create a mount of this secrets engine instead of a KV mount
    #[arg(long = "type", value_name = "ENGINE", value_parser = ["database", "aws"], conflicts_with = "kv_version")]
    engine: Option<String>,
    /// A note that `conclave mount list` shows
    #[arg(long, value_name = "TEXT")]
    description: Option<String>,
    /// After an audited read, only count the same caller's reads of that version for this long, up to 5m. Requires `audit`
    #[arg(long, value_name = "DURATION", value_parser = parse_window_s, conflicts_with = "engine")]
    repeated_read_window: Option<u64>,
    #[command(flatten)]
    scope: NamespaceArgs,
}

/// Show a mount's settings
///
/// A token needs `read` on sys/mounts or sys/mounts/PATH, and on PATH/config for the rules of a KV v2 mount.
#[derive(Args, Debug)]
struct Show {
    /// The mount's path
    path: String,
    #[command(flatten)]
    scope: NamespaceArgs,
}

/// Change a mount's settings
///
/// A token needs `update` on sys/mounts/PATH/tune for --description, --kv-version and --repeated-read-window. The other
/// options are rules for all secrets of a KV v2 mount, and need `update` on PATH/config and `read` on sys/mounts or sys/mounts/PATH.
#[derive(Args, Debug)]
#[command(group = ArgGroup::new("settings").required(true).multiple(true))]
struct Tune {
    /// The mount's path
    path: String,
    /// A note that `conclave mount list` shows
    #[arg(long, value_name = "TEXT", group = "settings")]
    description: Option<String>,
    /// Convert a KV v1 mount to version 2. This cannot be undone, and changes the paths that policies must name
    #[arg(long, value_name = "2", group = "settings", value_parser = value_parser!(u8).range(2..=2))]
    kv_version: Option<u8>,
    /// After an audited read, only count the same caller's reads of that version for this long, up to 5m. 0 logs every read.
    /// Turning it on or raising it requires `audit`
    #[arg(long, value_name = "DURATION", group = "settings", value_parser = parse_window_s)]
    repeated_read_window: Option<u64>,
    /// How many versions each secret retains; its next write destroys the others. 0 removes the rule
    #[arg(long, value_name = "N", group = "settings")]
    max_versions: Option<u32>,
    /// Soft-delete each new version after this time. 0 removes the rule
    #[arg(long, value_name = "DURATION", group = "settings", value_parser = parse_ttl_s)]
    version_ttl: Option<u64>,
    /// Whether every write must use check-and-set
    #[arg(long, value_name = "BOOL", group = "settings")]
    cas_required: Option<bool>,
    #[command(flatten)]
    confirmation: Confirmation,
    #[command(flatten)]
    scope: NamespaceArgs,
}

/// Move a mount or an auth method to another path in its namespace
///
/// Its data moves with it. Policies, grants and clients that name the old path are not changed. A token needs `update`
/// and `sudo` on sys/remount.
#[derive(Args, Debug)]
struct Move {
    /// The current path. That of an auth method starts with auth/
    from: String,
    /// The new path
    to: String,
    #[command(flatten)]
    confirmation: Confirmation,
    #[command(flatten)]
    scope: NamespaceArgs,
}

/// Remove a mount with its secrets or keys
///
/// `conclave mount restore` undoes this for seven days. A token needs `delete` on sys/mounts/PATH.
#[derive(Args, Debug)]
struct Remove {
    /// The mount's path
    path: String,
    #[command(flatten)]
    confirmation: Confirmation,
    #[command(flatten)]
    scope: NamespaceArgs,
}

/// The `config` of a KV v2 mount.
#[derive(Default, PartialEq, Deserialize, Serialize)]
struct VersionRules {
    #[serde(skip_serializing_if = "Option::is_none")]
    max_versions: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    delete_version_after: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    cas_required: Option<bool>,
}

impl Mount {
    pub fn run(self, format: Format) -> CommandFuture {
        self.action.run(format).boxed_local()
    }
}

impl Action {
    async fn run(self, format: Format) -> Result<(), CliError> {
        match self {
            Self::Create(command) => {
                VaultSession::run(&command.scope, format, async |session| {
                    command.run(session, format).await
                })
                .await
            }
            Self::Show(command) => {
                VaultSession::run(&command.scope, format, async |session| {
                    command.run(session, format).await
                })
                .await
            }
            Self::Tune(command) => {
                VaultSession::run(&command.scope, format, async |session| {
                    command.run(session, format).await
                })
                .await
            }
            Self::Move(command) => {
                VaultSession::run(&command.scope, format, async |session| {
                    command.run(session, format).await
                })
                .await
            }
            Self::Remove(command) => {
                VaultSession::run(&command.scope, format, async |session| {
                    command.run(session, format).await
                })
                .await
            }
            Self::List(scope) => {
                let client = scope.connection.client()?;
                let mounts = client.mounts(scope.namespace()?.as_deref()).await?;
                let rows: Vec<_> = mounts.iter().map(mount_row).collect();
                format.print(&mounts, || {
                    table(["NAMESPACE", "PATH", "TYPE", "ACCESSOR", "DESCRIPTION"], &rows)
                })
            }
            Self::Removed { connection } => {
                let response = connection.client()?.removed_mounts().await?;
                let rows: Vec<_> = response.mounts.iter().map(row).collect();
                format.print(&response, || {
                    table(
                        ["PATH", "TYPE", "ACCESSOR", "DISABLED", "RESTORABLE UNTIL"],
                        &rows,
                    )
                })
            }
            Self::Restore { mount, connection } => {
                let response = connection.client()?.restore_mount(&mount).await?;
                format.print(&response, || format!("{} is mounted again.", response.path))
            }
        }
    }
}

impl Create {
    async fn run(&self, session: &VaultSession, format: Format) -> Result<(), CliError> {
        let (path, version) = (MountPath::engine(&self.path)?, self.kv_version);
        let mut body = match &self.engine {
            Some(engine) => json!({"type": engine}),
            None => json!({"type": "kv", "options": {"version": version.to_string()}}),
        };
        if let Some(description) = &self.description {
            body["description"] = description.as_str().into();
        }
        if let Some(window_s) = self.repeated_read_window {
            body["config"] = json!({"repeated_read_window": window_s});
        }
        session.send(VaultRequest::write(&path.route(), &body)).await?;
        check_window(session, &path, self.repeated_read_window).await?;
        if let Some(engine) = &self.engine {
            return format.print(&json!({"path": path.to_string(), "type": engine}), || {
                format!("The {engine} mount {path}{} is created.", in_namespace(session))
            });
        }
        format.print(&json!({"path": path.to_string(), "kv_version": version}), || {
            format!(
                "The KV v{version} mount {path}{} is created.",
                in_namespace(session)
            )
        })
    }
}

impl Show {
    async fn run(&self, session: &VaultSession, format: Format) -> Result<(), CliError> {
        let path = MountPath::engine(&self.path)?;
        let entry = path.require(session).await?;
        let version = entry.kv_version().map(|version| format!(" v{version}"));
        let mut rows = vec![
            ("Path", path.to_string()),
            ("Type", format!("{}{}", entry.kind, version.unwrap_or_default())),
            ("Accessor", entry.accessor.clone()),
            ("Description", entry.description.clone()),
        ];
        if entry.kv_version().is_some() {
            let window_s = entry.config.repeated_read_window;
            let counted = window_s.map(|window_s| format!("counted, in windows of {window_s}s"));
            rows.push((
                "Repeated reads",
                counted.unwrap_or_else(|| "each has an audit entry".to_owned()),
            ));
        }
        let mut result = json!({"path": path.to_string(), "mount": entry});
        if entry.kv_version() == Some(2) {
            let request = VaultRequest::read(&format!("{path}config"));
            if let Lookup::Found(rules) = session.look_up::<VersionRules>(request).await? {
                result["rules"] = json!(rules);
                rows.extend(rules.into_rows());
            } else {
                rows.push(("Rules", format!("unknown: you may not read {path}config")));
            }
        }
        format.print(&result, || details(&rows))
    }
}

impl VersionRules {
    fn into_rows(self) -> [(&'static str, String); 3] {
        let max_versions = self.max_versions.filter(|count| *count > 0);
        let lifetime = self.delete_version_after.filter(|duration| duration != "0s");
        let check_and_set = if self.cas_required == Some(true) {
            "required"
        } else {
            "optional"
        };
        [
            (
                "Max versions",
                max_versions.map_or_else(|| "not set".to_owned(), |count| count.to_string()),
            ),
            ("Version TTL", lifetime.unwrap_or_else(|| "not set".to_owned())),
            ("Check-and-set", check_and_set.to_owned()),
        ]
    }
}

impl Tune {
    async fn run(&self, session: &VaultSession, format: Format) -> Result<(), CliError> {
        let path = MountPath::engine(&self.path)?;
        let subject = format!("{path}{}", in_namespace(session));
        let rules = VersionRules {
            max_versions: self.max_versions,
            delete_version_after: self.version_ttl.map(|seconds| format!("{seconds}s")),
            cas_required: self.cas_required,
        };
        let has_rules = rules != VersionRules::default();
        let version = match has_rules {
            true => path.require(session).await?.kv_version(),
            false => path.find(session).await?.and_then(|entry| entry.kv_version()),
        };
        // In a KV v1 mount, `config` would be the name of a secret.
        if has_rules && self.kv_version.or(version) != Some(2) {
            return Err(CliError::Invalid(format!(
                "{subject} is not a KV v2 mount, so it has no rules for versions"
            )));
        }
        let mut settings = serde_json::Map::new();
        if self.kv_version.is_some() && version != Some(2) {
            self.confirmation.require(&format!(
                "Convert {subject} to KV v2? This cannot be undone, and policies must then name {path}data/ and \
                 {path}metadata/."
            ))?;
            settings.insert("options".to_owned(), json!({"version": "2"}));
        }
        if let Some(description) = &self.description {
            settings.insert("description".to_owned(), description.as_str().into());
        }
        if let Some(window_s) = self.repeated_read_window {
            settings.insert("repeated_read_window".to_owned(), window_s.into());
        }
        if !settings.is_empty() {
            path.tune(session, &settings).await?;
            check_window(session, &path, self.repeated_read_window).await?;
        }
        if has_rules {
            let response = session
                .send(VaultRequest::write(&format!("{path}config"), &rules).idempotent())
                .await;
            if response.is_err() && !settings.is_empty() {
                session.warn(match self.repeated_read_window {
                    Some(_) => "the mount's other settings were changed before this error",
                    None => "the description and the KV version were changed before this error",
                });
            }
            response?;
        }
        format.print(&json!({"path": path.to_string(), "tuned": true}), || {
            format!("The mount {subject} is tuned.")
        })
    }
}

fn parse_window_s(text: &str) -> Result<u64, String> {
    units::seconds(0..=WINDOW_S_MAX)(text)
}

/// Fails if a mount lacks the window that was just requested. A released node accepts the setting and drops it.
async fn check_window(
    session: &VaultSession,
    path: &MountPath,
    window_s: Option<u64>,
) -> Result<(), CliError> {
    if window_s.is_none_or(|window_s| window_s == 0) {
        return Ok(());
    }
    match path.find(session).await? {
        Some(entry) if entry.config.repeated_read_window.is_none() => Err(CliError::Invalid(format!(
            "{path} has its other settings, but no window for repeated reads: that needs every node to run this version"
        ))),
        _ => Ok(()),
    }
}

impl Move {
    async fn run(&self, session: &VaultSession, format: Format) -> Result<(), CliError> {
        let from = MountPath::any(&self.from)?;
        let to = match from.is_auth() {
            // In Vault, `eu/auth/jwt` names a path in the namespace `eu`.
            true if self.to.contains("/auth/") && !MountPath::any(&self.to)?.is_auth() => {
                return Err(CliError::Usage(format!(
                    "{:?} is in another namespace: an auth method can move only within its own",
                    self.to
                )));
            }
            true => MountPath::auth(&self.to)?,
            false => MountPath::engine(&self.to)?,
        };
        from.find(session).await?;
        let subject = format!("{from}{}", in_namespace(session));
        self.confirmation.require(&format!(
            "Move {subject} to {to}? Clients, policies and grants that name {from} will no longer reach it."
        ))?;
        let paths = json!({"from": from.to_string(), "to": to.to_string()});
        session.send(VaultRequest::write("sys/remount", &paths)).await?;
        format.print(&paths, || format!("The mount {subject} is now at {to}."))
    }
}

impl Remove {
    async fn run(&self, session: &VaultSession, format: Format) -> Result<(), CliError> {
        let path = MountPath::engine(&self.path)?;
        let (entry, subject) = (
            path.find(session).await?,
            format!("{path}{}", in_namespace(session)),
        );
        let condition = if_it_existed(entry.is_some());
        let key_loss = match entry.as_ref().map(|entry| entry.kind.as_str()) {
            Some("transit") => Some("What they encrypted can no longer be decrypted."),
            Some("pki" | "ssh") => {
                Some("Its certificates stay valid, but it no longer publishes a revocation list.")
            }
            _ => None,
        };
        let account_loss = match entry.as_ref().map(|entry| entry.kind.as_str()) {
            Some("database") => Some("Its dynamic users are dropped, and its static roles no longer rotate."),
            Some("aws") => Some("Its IAM users are deleted. STS credentials stay valid until they expire."),
            _ => None,
        };
        if key_loss.or(account_loss).is_none() && entry.is_some_and(|entry| entry.kv_version().is_none()) {
            return Err(CliError::Invalid(format!(
                "{subject} is built in, and cannot be removed"
            )));
        }
        let restore_command = path.restore_command(session);
        let (contents, effect) = match is_default_mount(session, &path).await {
            true => (
                String::new(),
                format!(
                    "It is the default mount, so this only hides it from Vault's API: the CLI and the other APIs still serve \
                     its secrets. `{restore_command}` undoes that."
                ),
            ),
            false if key_loss.is_some() => (
                " with all its keys".to_owned(),
                format!(
                    "{} The keys are destroyed in seven days; until then `{restore_command}` restores them.",
                    key_loss.unwrap_or_default()
                ),
            ),
            false if account_loss.is_some() => (
                " with all its leases".to_owned(),
                format!(
                    "{} Its roles and stored credentials are destroyed in seven days; until then `{restore_command}` \
                     restores them, but not the leases.",
                    account_loss.unwrap_or_default()
                ),
            ),
            false => (
                describe_secrets(session, &path).await,
                format!(
                    "Its secrets are destroyed in seven days; until then `{restore_command}` restores them."
                ),
            ),
        };
        self.confirmation
            .require(&format!("Remove the mount {subject}{contents}? {effect}"))?;
        session
            .send(VaultRequest::delete(&path.route()).idempotent())
            .await?;
        format.print(&json!({"path": path.to_string(), "removed": true}), || {
            format!("The mount {subject} is removed{contents}{condition}. {effect}")
        })
    }
}

/// A caller who cannot see the mount is told what applies to its usual path.
async fn is_default_mount(session: &VaultSession, path: &MountPath) -> bool {
    if session.namespace().is_some() {
        return false;
    }
    let (mounts, path) = (
        session.client().mounts(None).await.unwrap_or_default(),
        path.to_string(),
    );
    let mount = mounts
        .iter()
        .find(|mount| mount.namespace.is_empty() && mount.path == path);
    mount.map_or(path == "secret/", |mount| mount.is_default)
}

/// What a removal takes with it. Only an administrator is sure to see every secret.
async fn describe_secrets(session: &VaultSession, path: &MountPath) -> String {
    let mut request = ListSecrets::default();
    request.location = Location::new(session.namespace(), Some(&path.to_string()));
    match session.client().list_secrets(&request).await {
        Ok(page) if page.next.is_none() && session.is_temporary() => {
            format!(" with its {}", count(page.secrets.len(), "secret"))
        }
        Ok(page) if !page.secrets.is_empty() => {
            format!(" with at least {}", count(page.secrets.len(), "secret"))
        }
        _ => " with all its secrets".to_owned(),
    }
}

fn mount_row(mount: &MountDescription) -> [String; 5] {
    let namespace = match mount.namespace.as_str() {
        "" => "root",
        path => path,
    };
    let version = mount.kv_version.map(|version| format!(" v{version}"));
    let default = if mount.is_default { " (default)" } else { "" };
    let window = mount
        .repeated_read_window
        .map(|window_s| format!(", counts repeated reads ({window_s}s)"));
    [
        namespace.to_owned(),
        mount.path.clone(),
        format!(
            "{}{}{default}{}",
            mount.kind,
            version.unwrap_or_default(),
            window.unwrap_or_default()
        ),
        mount.accessor.clone(),
        one_line(&mount.description),
    ]
}

fn row(mount: &RemovedMount) -> [String; 5] {
    let until = mount.until_ms.map_or_else(|| "for ever".to_owned(), time);
    [
        mount.path.clone(),
        mount.kind.clone(),
        mount.accessor.clone(),
        time(mount.removed_ms),
        until,
    ]
}

fn time(time_ms: u64) -> String {
    timestamp(time_ms).map_or_else(|| time_ms.to_string(), |time| format!("{time:.0}"))
}

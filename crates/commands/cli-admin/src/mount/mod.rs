//! `conclave mount`: lists, creates, updates, deletes and restores the mounts of secrets engines.

mod block;
mod delete;
mod rules;

use crate::{
    CommandFuture, auth, mount_name,
    mount_table::{MountEntry, MountPath},
    text::{details, in_namespace, one_line, parse_ttl_s},
};
use clap::{ArgGroup, Args, Subcommand, builder::PossibleValuesParser, value_parser};
use conclave_cli_connection::{
    connection::Connection,
    location::list_mounts,
    vault::{NamespaceArgs, VaultRequest, VaultSession},
};
use conclave_cli_history::ObjectHistory;
use conclave_cli_io::{
    CliError,
    input::Confirmation,
    output::{Format, table},
    units,
};
use conclave_proto::{
    kinds::EngineKind,
    messages::RemovedMount,
    mount_query::MountQuery,
    restore::RestoreMountTo,
    views::{MountDescription, SPLIT_NOTICE},
};
use conclave_types::time::timestamp;
use delete::Delete;
use futures::FutureExt;
use rules::VersionRules;
use serde_json::json;

/// The longest window for repeated reads that a node accepts, in seconds.
const WINDOW_S_MAX: u64 = 300;

/// List, create, update, delete and restore mounts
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
    /// Show a mount's settings, and how many versions it retains
    ///
    /// A secret can have rules of its own. A token needs `read` on sys/mounts or sys/mounts/PATH, and on PATH/config for the
    /// rules of a KV v2 mount.
    Show(MountName),
    Update(Update),
    #[command(hide = true)]
    Tune(Update),
    /// Show who changed the mounts at a path, and how
    ///
    /// The path of an auth method starts with auth/. A move appears as a deletion at the old path and a creation at the new
    /// one, with the same accessor.
    History(ObjectHistory),
    Move(Move),
    Block(block::Block),
    Delete(Delete),
    // It takes only a literal path, and also hides a default mount that has secrets.
    #[command(hide = true)]
    Remove(Delete),
    /// List the deleted mounts that can be restored, newest first. Requires `operate`
    ///
    /// `conclave namespace deleted` lists the mounts of deleted namespaces.
    #[command(alias = "removed")]
    Deleted {
        #[command(flatten)]
        connection: Connection,
    },
    /// Restore a deleted mount at its former path or another one. Requires `operate`
    ///
    /// All its data is restored. Users of an auth method have to log in again. A window for repeated reads is turned off.
    Restore {
        /// The mount's path from the root namespace, or its accessor
        mount: String,
        /// Its new path from the root namespace, if not the former one. It must be in the mount's own namespace
        #[arg(long, value_name = "PATH")]
        to: Option<String>,
        #[command(flatten)]
        connection: Connection,
    },
}

// No doc comment: clap would make it the description of a command.
#[derive(Args, Debug)]
struct MountName {
    /// The mount's path or accessor
    path: String,
    #[command(flatten)]
    scope: NamespaceArgs,
}

/// Create a mount of KV or another secrets engine
///
/// KV at secret/ adopts the default mount, if that has never held a secret. A token needs `update` on sys/mounts/PATH.
#[derive(Args, Debug)]
struct Create {
    /// The mount's path, such as team or team/kv
    path: String,
    /// 2 retains older versions of each secret, and 1 does not
    #[arg(long, value_name = "1|2", default_value_t = 2, value_parser = value_parser!(u8).range(1..=2))]
    kv_version: u8,
    /// The secrets engine. Default: kv
    #[arg(long = "type", value_name = "ENGINE", value_parser = engine_names())]
    engine: Option<String>,
    /// A note that `conclave mount list` shows
    #[arg(long, value_name = "TEXT")]
    description: Option<String>,
    /// After an audited read, only count the same caller's reads of that version for this long, up to 5m. Requires `audit`
    #[arg(long, value_name = "DURATION", value_parser = parse_window_s)]
    repeated_read_window: Option<u64>,
    #[command(flatten)]
    scope: NamespaceArgs,
}

/// Change a mount's settings
///
/// A token needs `update` on sys/mounts/PATH/tune for --description, --kv-version and --repeated-read-window. The other
/// options are rules for all secrets of a KV v2 mount, and need `update` on PATH/config and `read` on sys/mounts or sys/mounts/PATH.
#[derive(Args, Debug)]
#[command(group = ArgGroup::new("settings").required(true).multiple(true))]
struct Update {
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
    /// Whether writes must use check-and-set
    #[arg(long, value_name = "BOOL", group = "settings")]
    cas_required: Option<bool>,
    /// In the default mount, whether those three rules also apply to `conclave put` and setec, which are otherwise exempt
    #[arg(long, value_name = "BOOL", group = "settings")]
    apply_to_setec: Option<bool>,
    #[command(flatten)]
    confirmation: Confirmation,
    #[command(flatten)]
    target: MountName,
}

/// Move a mount or an auth method to another path in its namespace
///
/// Its data moves with it. Policies, grants and clients that name the old path are not changed. A token needs `update`
/// and `sudo` on sys/remount.
#[derive(Args, Debug)]
struct Move {
    /// The current path or the accessor. The path of an auth method starts with auth/
    from: String,
    /// The new path
    to: String,
    #[command(flatten)]
    confirmation: Confirmation,
    #[command(flatten)]
    scope: NamespaceArgs,
}

impl Mount {
    pub fn run(self, format: Format) -> CommandFuture {
        self.action.run(format).boxed_local()
    }
}

impl Action {
    async fn run(self, format: Format) -> Result<(), CliError> {
        match self {
            Self::Block(command) => command.run(format).await,
            Self::Create(command) => {
                VaultSession::run(&command.scope, format, async |session| {
                    command.run(session, format).await
                })
                .await
            }
            Self::Show(mut target) => {
                target.resolve(format).await?;
                let work = async |session: &VaultSession| show(session, &target.path, format).await;
                VaultSession::run(&target.scope, format, work).await
            }
            Self::Update(command) => command.run("updated", format).await,
            Self::History(mut arguments) => {
                mount_name::resolve(&mut arguments.name, &mut arguments.scope, false, format).await?;
                arguments.name = MountPath::any(&arguments.name)?.to_string();
                arguments.run("mount", format).await
            }
            Self::Tune(command) => command.run("tuned", format).await,
            Self::Move(mut command) => {
                command.resolve(format).await?;
                let work = async |session: &VaultSession| command.run(session, format).await;
                VaultSession::run(&command.scope, format, work).await
            }
            Self::Delete(mut command) => {
                command.target.resolve(format).await?;
                let work = async |session: &VaultSession| command.run(session, false, format).await;
                VaultSession::run(&command.target.scope, format, work).await
            }
            Self::Remove(command) => {
                let work = async |session: &VaultSession| command.run(session, true, format).await;
                VaultSession::run(&command.target.scope, format, work).await
            }
            Self::List(scope) => {
                let client = scope.connection.client()?;
                let mounts = client.mounts(scope.namespace()?.as_deref()).await?;
                warn_if_split(&mounts, format);
                let rows: Vec<_> = mounts.iter().map(mount_row).collect();
                format.print(&mounts, || {
                    table(["NAMESPACE", "PATH", "TYPE", "ACCESSOR", "DESCRIPTION"], &rows)
                })
            }
            Self::Deleted { connection } => {
                let response = connection.client()?.removed_mounts().await?;
                let rows: Vec<_> = response.mounts.iter().map(row).collect();
                format.print(&response, || {
                    table(
                        ["PATH", "TYPE", "ACCESSOR", "DISABLED", "RESTORABLE UNTIL"],
                        &rows,
                    )
                })
            }
            Self::Restore {
                mount,
                to,
                connection,
            } => {
                let request = RestoreMountTo { mount, to };
                let response = connection.client()?.restore_mount_to(&request).await?;
                format.print(&response, || format!("{} is mounted again.", response.path))
            }
        }
    }
}

impl MountName {
    async fn resolve(&mut self, format: Format) -> Result<(), CliError> {
        mount_name::resolve(&mut self.path, &mut self.scope, false, format).await
    }
}

fn engine_names() -> PossibleValuesParser {
    let kinds = EngineKind::all().filter(|kind| !kind.traits().is_built_in);
    PossibleValuesParser::new(kinds.map(EngineKind::name))
}

fn warn_if_split(mounts: &[MountDescription], format: Format) {
    if mounts.iter().any(MountDescription::displaces_default) {
        format.warn(SPLIT_NOTICE);
    }
}

/// Names both mounts if `path` is `secret/`, and the default mount is another one.
async fn check_split(session: &VaultSession, path: &MountPath, format: Format) {
    if session.namespace().is_none() && path.to_string() == "secret/" {
        let query = MountQuery::default().with_path("secret/");
        warn_if_split(
            &list_mounts(session.client(), &query).await.unwrap_or_default(),
            format,
        );
    }
}

impl Create {
    async fn run(&self, session: &VaultSession, format: Format) -> Result<(), CliError> {
        let (path, version) = (MountPath::engine(&self.path)?, self.kv_version);
        let other_engine = self
            .engine
            .as_deref()
            .filter(|engine| *engine != EngineKind::Kv.name());
        if other_engine.is_some() && (version != 2 || self.repeated_read_window.is_some()) {
            return Err(CliError::Usage(
                "--kv-version and --repeated-read-window apply only to a KV mount".to_owned(),
            ));
        }
        let mut body = match other_engine {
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
        check_split(session, &path, format).await;
        if let Some(engine) = other_engine {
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

async fn show(session: &VaultSession, path: &str, format: Format) -> Result<(), CliError> {
    let path = MountPath::any(path)?;
    if path.is_auth() {
        return auth::show(session, &path, format).await;
    }
    check_split(session, &path, format).await;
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
    match entry.kv_version() {
        Some(2) => match VersionRules::read(session, &path).await? {
            Some(rules) => {
                result["rules"] = json!(rules);
                rows.extend(rules.rows(entry.is_default()));
            }
            None => rows.push(("Rules", format!("unknown: you may not read {path}config"))),
        },
        Some(_) => rows.push(VersionRules::v1_row(&entry)),
        None => {}
    }
    format.print(&result, || details(&rows))
}

impl Update {
    async fn run(mut self, outcome: &str, format: Format) -> Result<(), CliError> {
        self.target.resolve(format).await?;
        let work = async |session: &VaultSession| self.apply(session, outcome, format).await;
        VaultSession::run(&self.target.scope, format, work).await
    }

    async fn apply(&self, session: &VaultSession, outcome: &str, format: Format) -> Result<(), CliError> {
        let path = MountPath::engine(&self.target.path)?;
        let subject = format!("{path}{}", in_namespace(session));
        let rules = VersionRules {
            max_versions: self.max_versions,
            delete_version_after: self.version_ttl.map(|seconds| format!("{seconds}s")),
            cas_required: self.cas_required,
            apply_to_setec: self.apply_to_setec,
        };
        let has_rules = rules != VersionRules::default();
        let entry = match has_rules {
            true => Some(path.require(session).await?),
            false => path.find(session).await?,
        };
        let version = entry.as_ref().and_then(MountEntry::kv_version);
        let is_default = entry.as_ref().is_some_and(MountEntry::is_default);
        if self.apply_to_setec.is_some() && !is_default {
            return Err(CliError::Invalid(format!(
                "{subject} is not the default mount, so no write is exempt from its rules; omit --apply-to-setec"
            )));
        }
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
        let mut text = format!("The mount {subject} is {outcome}.");
        // Only the default mount's rules have exceptions. The update is done, so a failed read is no error.
        if has_rules
            && is_default
            && format == Format::Text
            && let Ok(Some(rules)) = VersionRules::read(session, &path).await
        {
            text = format!("{text}\n{}", details(&rules.rows(true)));
        }
        format.print(&json!({"path": path.to_string(), "tuned": true}), || text)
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
    /// If the mount was not named by its literal path, the destination may start with its namespace too.
    async fn resolve(&mut self, format: Format) -> Result<(), CliError> {
        let (literal, selected_namespace) = (self.from.clone(), self.scope.namespace()?);
        mount_name::resolve(&mut self.from, &mut self.scope, false, format).await?;
        let Some(namespace) = self.scope.namespace()?.filter(|_| self.from != literal) else {
            return Ok(());
        };
        match self.to.strip_prefix(&format!("{namespace}/")) {
            Some(path) => self.to = path.to_owned(),
            None if selected_namespace.as_ref() == Some(&namespace) => {}
            None => {
                return Err(CliError::Usage(format!(
                    "a mount can move only within its namespace, so the new path must start with {namespace}/"
                )));
            }
        }
        Ok(())
    }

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
        check_split(session, &to, format).await;
        format.print(&paths, || format!("The mount {subject} is now at {to}."))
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

pub(crate) fn time(time_ms: u64) -> String {
    timestamp(time_ms).map_or_else(|| time_ms.to_string(), |time| format!("{time:.0}"))
}

//! `conclave namespace`: lists, creates, updates, deletes and restores namespaces.

use crate::{CommandFuture, mount::time, text::list_or_none};
use clap::{Args, Subcommand};
use conclave_cli_connection::{
    connection::Connection,
    vault::{Lookup, NamespaceArgs, VaultRequest, VaultSession, path_segment},
};
use conclave_cli_history::ObjectHistory;
use conclave_cli_io::{
    CliError,
    if_exists::IfExists,
    input::Confirmation,
    output::{Format, table},
};
use conclave_client::ClientError;
use conclave_proto::restore::{NamespaceRestored, RemovedNamespace};
use conclave_types::shell::shell_word;
use conclave_vault_client::Reason;
use futures::FutureExt;
use serde::de::IgnoredAny;
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// The mounts that every namespace has.
const BUILT_IN_MOUNTS: [&str; 4] = ["auth/token/", "cubbyhole/", "identity/", "sys/"];

/// List, create, update, delete and restore namespaces
#[derive(Args, Debug)]
pub struct Namespace {
    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand, Debug)]
enum Action {
    /// List the namespaces below a namespace, at any depth
    ///
    /// Without `operate` or `audit`, you see only those in which you have a permission.
    List(NamespaceArgs),
    /// Create a namespace
    ///
    /// It has no KV mount until you create one. A token needs `read` and `update` on sys/namespaces/NAME in the parent.
    Create {
        /// Custom metadata. Can be repeated
        #[arg(long, value_name = "KEY=VALUE", value_parser = parse_pair)]
        metadata: Vec<(String, String)>,
        #[command(flatten)]
        target: NamespaceName,
    },
    /// Change a namespace's custom metadata, and print it
    ///
    /// A token needs `patch` on sys/namespaces/NAME in the parent.
    #[command(alias = "tune")]
    Update {
        /// Add or change an entry. Can be repeated
        #[arg(long, value_name = "KEY=VALUE", value_parser = parse_pair, required_unless_present = "remove_metadata")]
        metadata: Vec<(String, String)>,
        /// Remove an entry. Can be repeated
        #[arg(long, value_name = "KEY")]
        remove_metadata: Vec<String>,
        #[command(flatten)]
        target: NamespaceName,
    },
    /// Show who created, changed, deleted or restored a namespace
    History(ObjectHistory),
    /// Delete a namespace with its secrets, policies, users and tokens
    ///
    /// For seven days, `conclave namespace restore` restores its data, but no token. Delete its child namespaces first. A
    /// token needs `delete` on sys/namespaces/NAME in the parent.
    Delete {
        #[command(flatten)]
        confirmation: Confirmation,
        #[command(flatten)]
        if_exists: IfExists,
        #[command(flatten)]
        target: NamespaceName,
    },
    /// List the deleted namespaces that can be restored, newest first. Requires `operate`
    #[command(alias = "removed")]
    Deleted {
        #[command(flatten)]
        connection: Connection,
    },
    /// Restore a deleted namespace at its former path. Requires `operate`
    ///
    /// Its secrets engines, policies, groups and people come back. Its tokens, secret IDs, API keys and leases stay revoked.
    /// Its auth methods stay deleted, so nobody can log in until you restore one with `conclave mount restore`.
    Restore {
        /// The namespace's path from the root namespace, or its ID
        name: String,
        #[command(flatten)]
        connection: Connection,
    },
    /// Delete the namespace at a path below --namespace
    #[command(hide = true)]
    Remove {
        #[command(flatten)]
        confirmation: Confirmation,
        #[command(flatten)]
        target: NamespaceName,
    },
}

// No doc comment: clap would make it the description of a command.
#[derive(Args, Debug)]
struct NamespaceName {
    /// Its path below --namespace, such as eu or eu/prod. An existing one can also be named as `list` prints it
    name: String,
    #[command(flatten)]
    scope: NamespaceArgs,
}

/// A namespace as the API of its parent addresses it.
struct ChildNamespace<'a> {
    session: &'a VaultSession,
    /// From the session's namespace.
    parent: Option<&'a str>,
    route: String,
    /// From the root namespace.
    path: String,
}

impl Namespace {
    pub fn run(self, format: Format) -> CommandFuture {
        self.action.run(format).boxed_local()
    }
}

impl Action {
    async fn run(self, format: Format) -> Result<(), CliError> {
        match self {
            Self::List(scope) => {
                let client = scope.connection.client()?;
                let namespaces = client.namespaces(scope.namespace()?.as_deref()).await?;
                let rows: Vec<_> = namespaces
                    .iter()
                    .map(|namespace| [namespace.path.clone(), namespace.id.clone()])
                    .collect();
                format.print(&namespaces, || table(["PATH", "ID"], &rows))
            }
            Self::Create { metadata, target } => {
                let metadata: BTreeMap<_, _> = metadata.into_iter().collect();
                let work = async |session: &VaultSession| {
                    let namespace = ChildNamespace::new(session, &target.name)?;
                    namespace.create(&metadata, format).await
                };
                VaultSession::run(&target.scope, format, work).await
            }
            Self::Update {
                metadata,
                remove_metadata,
                target,
            } => {
                let removals = remove_metadata.into_iter().map(|key| (key, None));
                let changes = metadata.into_iter().map(|(key, value)| (key, Some(value)));
                let patch: BTreeMap<_, _> = removals.chain(changes).collect();
                let work = async |session: &VaultSession| {
                    let name = resolve(session, &target.name).await?;
                    ChildNamespace::new(session, &name)?.update(&patch, format).await
                };
                VaultSession::run(&target.scope, format, work).await
            }
            Self::Delete {
                confirmation,
                if_exists,
                target,
            } => {
                let work = async |session: &VaultSession| {
                    let name = resolve(session, &target.name).await?;
                    ChildNamespace::new(session, &name)?
                        .delete(&confirmation, if_exists, format)
                        .await
                };
                VaultSession::run(&target.scope, format, work).await
            }
            Self::History(mut arguments) => {
                // The parent has the record.
                let path = arguments.name.trim_matches('/').to_owned();
                if let Some((parent, _)) = path.rsplit_once('/') {
                    let selected = arguments
                        .scope
                        .namespace()?
                        .map(|selected| format!("{selected}/"));
                    arguments.scope = arguments
                        .scope
                        .with_namespace(&(selected.unwrap_or_default() + parent));
                }
                path.rsplit('/')
                    .next()
                    .unwrap_or_default()
                    .clone_into(&mut arguments.name);
                arguments.run("namespace", format).await
            }
            Self::Deleted { connection } => {
                let response = connection.client()?.removed_namespaces().await?;
                let rows: Vec<_> = response.namespaces.iter().map(deleted_row).collect();
                format.print(&response, || {
                    table(["PATH", "ID", "DELETED", "RESTORABLE UNTIL", "MOUNTS"], &rows)
                })
            }
            Self::Restore { name, connection } => {
                let response = connection.client()?.restore_namespace(&name).await?;
                format.print(&response, || describe_restore(&response))
            }
            Self::Remove { confirmation, target } => {
                let work = async |session: &VaultSession| {
                    ChildNamespace::new(session, &target.name)?
                        .delete(&confirmation, IfExists::default(), format)
                        .await
                };
                VaultSession::run(&target.scope, format, work).await
            }
        }
    }
}

impl<'a> ChildNamespace<'a> {
    fn new(session: &'a VaultSession, text: &'a str) -> Result<Self, CliError> {
        let text = text.trim_matches('/');
        for segment in text.split('/') {
            path_segment("name of a namespace", segment)?;
        }
        let (parent, name) = match text.rsplit_once('/') {
            Some((parent, name)) => (Some(parent), name),
            None => (None, text),
        };
        let segments: Vec<&str> = session.namespace().into_iter().chain([text]).collect();
        Ok(Self {
            session,
            parent,
            route: format!("sys/namespaces/{name}"),
            path: segments.join("/"),
        })
    }

    async fn create(&self, metadata: &BTreeMap<String, String>, format: Format) -> Result<(), CliError> {
        // The write would replace the metadata of a namespace that exists.
        if self
            .session
            .find::<IgnoredAny>(self.read_request())
            .await?
            .is_some()
        {
            return Err(CliError::Invalid(format!(
                "the namespace {} already exists",
                self.path
            )));
        }
        let request = VaultRequest::write(&self.route, &json!({ "custom_metadata": metadata }));
        let namespace = self.send(request.idempotent()).await?;
        format.print(&namespace, || format!("The namespace {} is created.", self.path))
    }

    async fn update(&self, patch: &BTreeMap<String, Option<String>>, format: Format) -> Result<(), CliError> {
        let request = VaultRequest::patch(&self.route, &json!({ "custom_metadata": patch }));
        let namespace = match self.send(request.idempotent()).await {
            Err(CliError::Rejected(Reason::NamespaceNotFound, ClientError::Invalid(_))) => {
                return Err(self.not_found());
            }
            namespace => namespace?,
        };
        format.print(&namespace, || {
            let entries = namespace["custom_metadata"].as_object().into_iter().flatten();
            let entries: Vec<String> = entries
                .map(|(key, value)| format!("{key}={}", value.as_str().unwrap_or_default()))
                .collect();
            format!(
                "The namespace {} is updated. Metadata: {}",
                self.path,
                list_or_none(&entries)
            )
        })
    }

    async fn delete(
        &self,
        confirmation: &Confirmation,
        if_exists: IfExists,
        format: Format,
    ) -> Result<(), CliError> {
        let (session, path) = (self.session, &self.path);
        // A restore by path fails if several deleted namespaces had that path.
        let id = match session.look_up::<Value>(self.read_request()).await? {
            Lookup::Found(namespace) => namespace["id"].as_str().map(str::to_owned),
            Lookup::Missing => return if_exists.on_missing(self.not_found(), format),
            Lookup::Denied => None,
        };
        let mounts = session.client().mounts(Some(path)).await.unwrap_or_default();
        if let Some(mount) = mounts.iter().find(|mount| mount.namespace != *path) {
            let child = &mount.namespace;
            return Err(CliError::Invalid(format!(
                "the namespace {path} contains {child}: delete that first"
            )));
        }
        let mut mount_paths: Vec<String> = mounts.into_iter().map(|mount| mount.path).collect();
        mount_paths.retain(|path| !BUILT_IN_MOUNTS.contains(&path.as_str()));
        let known_mounts = match mount_paths.is_empty() {
            true => String::new(),
            false => format!(" Its mounts include {}.", list_or_none(&mount_paths)),
        };
        let effect = format!(
            "Its data is destroyed in seven days; until then `conclave namespace restore {}` restores it, but no token.",
            shell_word(id.as_deref().unwrap_or(path.as_str()))
        );
        confirmation.require(&format!(
            "Delete the namespace {path} with all its secrets, policies, users and tokens?{known_mounts} {effect}"
        ))?;
        let request = VaultRequest::delete(&self.route).in_child_namespace(self.parent);
        // The only warning is that the namespace does not exist.
        if !session.send_quietly(request).await?.warnings().is_empty() {
            return if_exists.on_missing(self.not_found(), format);
        }
        format.print(&json!({"path": path, "removed": true}), || {
            format!("The namespace {path} is deleted, and its tokens are revoked. {effect}")
        })
    }

    fn read_request(&self) -> VaultRequest {
        VaultRequest::read(&self.route).in_child_namespace(self.parent)
    }

    async fn send(&self, request: VaultRequest) -> Result<Value, CliError> {
        self.session
            .send(request.in_child_namespace(self.parent))
            .await?
            .data()
    }

    fn not_found(&self) -> CliError {
        ClientError::NotFound(format!("there is no namespace {}", self.path)).into()
    }
}

fn deleted_row(namespace: &RemovedNamespace) -> [String; 5] {
    [
        namespace.path.clone(),
        namespace.id.clone(),
        time(namespace.removed_ms),
        time(namespace.until_ms),
        list_or_none(&namespace.mounts),
    ]
}

fn describe_restore(namespace: &NamespaceRestored) -> String {
    let metadata = if namespace.has_metadata {
        ""
    } else {
        "custom metadata, "
    };
    let mut text = format!(
        "The namespace {} is restored, with its policies, groups and people.\nMounted again: {}\nNot restored: its \
         {metadata}tokens, secret IDs, API keys and leases.",
        namespace.path,
        list_or_none(&namespace.mounts)
    );
    if !namespace.deleted_mounts.is_empty() {
        text += "\nThese mounts are still deleted. An auth method comes back with its passwords and roles, so its users can log in again:";
    }
    for mount in &namespace.deleted_mounts {
        text += &format!("\n  conclave mount restore {}  # {}", mount.accessor, mount.path);
    }
    text
}

/// Turns an ID or a path from the root namespace into a path from the selected one. `text` stays literal unless its first
/// segment is known to be no child namespace, so that a repeated deletion does not find another meaning.
async fn resolve(session: &VaultSession, text: &str) -> Result<String, CliError> {
    let text = text.trim_matches('/');
    let prefix = session
        .namespace()
        .map(|path| format!("{path}/"))
        .unwrap_or_default();
    let namespaces = match session.client().namespaces(session.namespace()).await {
        Err(error @ ClientError::Unavailable(_)) => return Err(error.into()),
        // The command's own request reports a missing permission or namespace.
        namespaces => namespaces.unwrap_or_default(),
    };
    let namespace = namespaces
        .iter()
        .find(|namespace| namespace.path == text || namespace.id == text);
    let path = namespace.and_then(|namespace| namespace.path.strip_prefix(&prefix));
    if let Some(path) = path.filter(|path| *path != text) {
        let child = ChildNamespace::new(session, text.split('/').next().unwrap_or(text))?;
        if matches!(
            session.look_up::<IgnoredAny>(child.read_request()).await?,
            Lookup::Missing
        ) {
            return Ok(path.to_owned());
        }
    }
    Ok(text.to_owned())
}

fn parse_pair(text: &str) -> Result<(String, String), String> {
    let pair = text.split_once('=').filter(|(key, _)| !key.is_empty());
    let pair = pair.map(|(key, value)| (key.to_owned(), value.to_owned()));
    pair.ok_or_else(|| "expected KEY=VALUE".to_owned())
}

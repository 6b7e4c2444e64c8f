//! `conclave policy`: lists, shows, writes and deletes ACL policies.
//!
//! | module | purpose |
//! |---|---|
//! | `check` | errors and warnings in a policy's file |
//! | `holders` | who has a policy |

mod check;
mod holders;

use crate::{
    CommandFuture,
    text::{if_it_existed, in_namespace, read_text},
};
use clap::{Args, Subcommand};
use conclave_cli_connection::vault::{Lookup, NamespaceArgs, VaultRequest, VaultSession};
use conclave_cli_history::ObjectHistory;
use conclave_cli_io::{
    CliError,
    if_exists::IfExists,
    input::Confirmation,
    output::{Format, print_stderr},
    write_mode::{Create, WriteMode},
};
use conclave_cli_tasks::effective;
use conclave_client::ClientError;
use conclave_proto::tasks::effective::{AccessChanges, ChangeQuery, PolicyChange};
use futures::FutureExt;
use holders::Holders;
use serde::Deserialize;
use serde_json::json;
use std::path::PathBuf;

/// List, create, update, check and delete policies
#[derive(Args, Debug)]
pub struct Policy {
    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand, Debug)]
enum Action {
    /// List the policies of a namespace
    ///
    /// Requires `operate`. A token needs `list` on sys/policies/acl.
    List(NamespaceArgs),
    /// Print a policy as it was written
    ///
    /// Requires `operate`. A token needs `read` on sys/policies/acl/NAME.
    Show(PolicyName),
    /// Show who changed a policy, and which lines
    History(ObjectHistory),
    /// Create a policy
    ///
    /// It applies immediately to anyone who already has its name. A token needs `update` on sys/policies/acl/NAME.
    Create(Create<Write>),
    /// Replace a policy's text, and show who has it
    ///
    /// The change applies immediately to all holders. On a terminal, it needs a confirmation if there may be any. The policy
    /// keeps its expiry and its `cas_required`. A token needs `read` and `update` on sys/policies/acl/NAME.
    Update(Write),
    /// Create or replace a policy
    #[command(hide = true)]
    Write(Write),
    Check(check::Check),
    /// Show the users, roles, groups, entities and tokens that have a policy
    ///
    /// It examines only those that you may list and read, and names the rest as unknown. The members of a group are not
    /// listed.
    Holders(PolicyName),
    /// Delete a policy
    ///
    /// Its holders lose its permissions immediately. They keep its name, so they get a new policy of that name. A token
    /// needs `delete` on sys/policies/acl/NAME.
    Delete {
        #[command(flatten)]
        confirmation: Confirmation,
        #[command(flatten)]
        if_exists: IfExists,
        #[command(flatten)]
        target: PolicyName,
    },
}

// No doc comment: clap would make it the description of a command.
#[derive(Args, Debug)]
struct PolicyName {
    /// The policy's name
    #[arg(value_name = "NAME")]
    policy: String,
    #[command(flatten)]
    scope: NamespaceArgs,
}

// No doc comment: clap would make it the description of a command.
#[derive(Args, Debug)]
struct Write {
    /// The policy's name
    #[arg(value_name = "NAME", value_parser = parse_name)]
    policy: String,
    /// The policy in HCL or JSON ("-" is standard input)
    file: PathBuf,
    /// Write only if this is the policy's current version; 0 if it must not exist
    #[arg(long, value_name = "VERSION")]
    cas: Option<u32>,
    #[command(flatten)]
    confirmation: Confirmation,
    #[command(flatten)]
    scope: NamespaceArgs,
}

/// The fields of a policy that a write has to know.
#[derive(Deserialize)]
struct StoredPolicy {
    policy: String,
    version: i64,
    cas_required: bool,
    expiration: Option<String>,
}

impl Policy {
    pub fn run(self, format: Format) -> CommandFuture {
        self.action.run(format).boxed_local()
    }
}

impl Action {
    async fn run(self, format: Format) -> Result<(), CliError> {
        match self {
            Self::List(scope) => {
                let client = scope.connection.client()?;
                let names = client.policies(scope.namespace()?.as_deref()).await?;
                format.print(&names, || names.join("\n"))
            }
            Self::Show(PolicyName { policy, scope }) => {
                let client = scope.connection.client()?;
                let policy = client.policy(scope.namespace()?.as_deref(), &policy).await?;
                if policy.name == "root" && format == Format::Text {
                    print_stderr("The root policy has no text: it allows everything.");
                }
                // A carriage return would be shown as a replacement character.
                format.print(&policy, || policy.text.trim_end().replace("\r\n", "\n"))
            }
            Self::History(history) => history.run("policy", format).await,
            Self::Create(create) => create.options.run(create.mode(), format).await,
            Self::Update(write) => write.run(WriteMode::Update, format).await,
            Self::Write(write) => write.run(WriteMode::CreateOrUpdate, format).await,
            Self::Check(check) => check.run(format).await,
            Self::Holders(PolicyName { policy, scope }) => {
                let find =
                    async |session: &VaultSession| Holders::find(session, &normalize_name(&policy)).await;
                let holders = VaultSession::run(&scope, format, find).await?;
                format.print(&holders, || holders.describe())
            }
            Self::Delete {
                confirmation,
                if_exists,
                target,
            } => {
                let name = normalize_name(&parse_name(&target.policy).map_err(CliError::Usage)?);
                let work = async |session: &VaultSession| {
                    delete(session, &name, &confirmation, if_exists, format).await
                };
                VaultSession::run(&target.scope, format, work).await
            }
        }
    }
}

impl Write {
    async fn run(&self, mode: WriteMode, format: Format) -> Result<(), CliError> {
        if mode == WriteMode::Create && self.cas.is_some_and(|version| version > 0) {
            return Err(CliError::Usage(
                "a new policy has no version for --cas; use `update`".to_owned(),
            ));
        }
        let work = async |session: &VaultSession| self.write(session, mode, format).await;
        VaultSession::run(&self.scope, format, work).await
    }

    async fn write(&self, session: &VaultSession, mode: WriteMode, format: Format) -> Result<(), CliError> {
        let (name, text) = (normalize_name(&self.policy), read_text(&self.file)?);
        let findings = check::validate(session.client(), session.namespace(), &self.file, &text).await?;
        findings.require_valid()?;
        for warning in findings.warnings() {
            session.warn(&warning);
        }
        let lookup: Lookup<StoredPolicy> = session.look_up(VaultRequest::read(&policy_path(&name))).await?;
        let subject = format!("{name:?}{}", in_namespace(session));
        if mode == WriteMode::Update && matches!(lookup, Lookup::Denied) {
            return Err(ClientError::Denied(format!(
                "the token may not read the policy {subject}; `conclave policy create --replace` does not need that"
            ))
            .into());
        }
        mode.check(
            &format!("the policy {subject}"),
            matches!(lookup, Lookup::Found(_)),
        )?;
        let outcome = match &lookup {
            Lookup::Found(policy) if policy.policy == *text && self.cas.is_none() => "unchanged",
            Lookup::Found(_) => "updated",
            Lookup::Denied if mode != WriteMode::Create => "written",
            Lookup::Missing | Lookup::Denied => "created",
        };
        let stored_policy = match lookup {
            Lookup::Found(policy) => Some(policy),
            Lookup::Missing | Lookup::Denied => None,
        };
        let holders = Holders::find(session, &name).await?;
        let changes = match outcome {
            "unchanged" => AccessChanges::default(),
            _ => preview(session, &name, &text, &holders).await,
        };
        if matches!(outcome, "updated" | "written") && holders.may_exist() {
            let question = format!("{}\nReplace the policy {subject}?", holders.describe());
            self.confirmation.ask_on_terminal(&question)?;
        }
        if outcome != "unchanged" {
            self.store(session, mode, &name, &text, stored_policy.as_ref())
                .await?;
        }
        effective::note_changes(&changes, format);
        let expiry = stored_policy.and_then(|policy| policy.expiration);
        let result = json!({"name": name, "outcome": outcome, "expires_at": expiry, "holders": holders, "access_changes": changes});
        format.print(&result, || {
            let expiry = expiry
                .map(|time| format!(" It expires at {time}."))
                .unwrap_or_default();
            format!(
                "The policy {subject} is {outcome}.{expiry}\n{}",
                holders.describe()
            )
        })
    }

    /// A write resets the settings that it omits, so it repeats those of the stored policy.
    async fn store(
        &self,
        session: &VaultSession,
        mode: WriteMode,
        name: &str,
        text: &str,
        stored_policy: Option<&StoredPolicy>,
    ) -> Result<(), CliError> {
        let mut body = json!({ "policy": text });
        if mode == WriteMode::Create {
            // The node then rejects a policy that exists, even if the caller cannot read it.
            body["cas"] = json!(-1);
        } else if let Some(version) = self.cas {
            body["cas"] = version.into();
        }
        if let Some(time) = stored_policy.and_then(|policy| policy.expiration.as_deref()) {
            body["expiration"] = time.into();
        }
        if let Some(policy) = stored_policy.filter(|policy| policy.cas_required) {
            if self.cas.is_none() {
                return Err(CliError::Invalid(format!(
                    "the policy requires check-and-set, and is at version {0}: add --cas {0} to replace that version",
                    policy.version
                )));
            }
            body["cas_required"] = true.into();
        }
        session
            .send(VaultRequest::write(&policy_path(name), &body))
            .await?;
        Ok(())
    }
}

async fn delete(
    session: &VaultSession,
    name: &str,
    confirmation: &Confirmation,
    if_exists: IfExists,
    format: Format,
) -> Result<(), CliError> {
    if matches!(name, "root" | "default" | "response-wrapping") {
        return Err(CliError::Invalid(format!(
            "the built-in policy {name:?} cannot be deleted"
        )));
    }
    let subject = format!("{name:?}{}", in_namespace(session));
    let lookup: Lookup<StoredPolicy> = session.look_up(VaultRequest::read(&policy_path(name))).await?;
    if matches!(lookup, Lookup::Missing) {
        let error = ClientError::NotFound(format!("there is no policy {subject}"));
        return if_exists.on_missing(error.into(), format);
    }
    let condition = if_it_existed(matches!(lookup, Lookup::Found(_)));
    let holders = Holders::find(session, name).await?;
    let changes = preview(session, name, "", &holders).await;
    confirmation.require(&format!("{}\nDelete the policy {subject}?", holders.describe()))?;
    session
        .send(VaultRequest::delete(&policy_path(name)).idempotent())
        .await?;
    effective::note_changes(&changes, format);
    format.print(
        &json!({"name": name, "deleted": true, "holders": holders, "access_changes": changes}),
        || {
            let effect = match holders.may_exist() {
                true => format!(
                    " Its holders keep its name, but not its permissions.\n{}",
                    holders.describe()
                ),
                false => String::new(),
            };
            format!("The policy {subject} is deleted{condition}.{effect}")
        },
    )
}

/// Who would gain and lose what by this text, which is empty for a deletion.
async fn preview(session: &VaultSession, name: &str, text: &str, holders: &Holders) -> AccessChanges {
    if !holders.may_exist() {
        return AccessChanges::default();
    }
    let policy = Some(PolicyChange {
        name: name.to_owned(),
        text: text.to_owned(),
        compare_with: Vec::new(),
    });
    effective::preview(
        session,
        &ChangeQuery {
            policy,
            ..ChangeQuery::default()
        },
    )
    .await
}

/// Whether the caller can tell that a policy does not exist.
pub(crate) async fn is_missing(session: &VaultSession, name: &str) -> Result<bool, CliError> {
    let lookup: Lookup<StoredPolicy> = session.look_up(VaultRequest::read(&policy_path(name))).await?;
    Ok(matches!(lookup, Lookup::Missing))
}

/// Rejects an empty name, which an unset shell variable gives.
pub(crate) fn parse_name(text: &str) -> Result<String, String> {
    match text.trim() {
        "" => Err("expected the name of a policy".to_owned()),
        name => Ok(name.to_owned()),
    }
}

/// A policy's name as the nodes store it.
pub(crate) fn normalize_name(name: &str) -> String {
    name.trim().to_lowercase()
}

fn policy_path(name: &str) -> String {
    format!("sys/policies/acl/{name}")
}

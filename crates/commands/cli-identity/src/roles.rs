//! `conclave identity role`.

use crate::objects::{self, details};
use clap::{Args, Subcommand, builder::NonEmptyStringValueParser};
use conclave_cli_admin::text::duration;
use conclave_cli_connection::vault::{Lookup, NamespaceArgs, VaultRequest, VaultSession};
use conclave_cli_io::{
    CliError,
    input::Confirmation,
    output::{Format, table},
    units::parse_duration,
};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::time::Duration;

const KIND: &str = "role";
const DEFAULT_KEY: &str = "default";
/// Shorter than the day of Vault's API, because a verifier accepts a token until it expires.
const DEFAULT_TTL: Duration = Duration::from_secs(3_600);

/// Set up the roles of identity tokens
///
/// A role sets the audience, TTL and claims of its tokens. Use one for each service that verifies them.
#[derive(Args, Debug)]
pub(crate) struct Roles {
    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand, Debug)]
enum Action {
    /// List the roles
    ///
    /// A token needs `list` on role.
    List {
        #[command(flatten)]
        scope: NamespaceArgs,
    },
    /// Show a role
    ///
    /// A token needs `read` on role/NAME.
    Show {
        /// The role's name
        name: String,
        #[command(flatten)]
        scope: NamespaceArgs,
    },
    /// Create a role, or change the given settings of one
    ///
    /// A token needs `read`, and `create` or `update`, on role/NAME.
    Set {
        /// The role's name
        name: String,
        #[command(flatten)]
        settings: SettingArgs,
        #[command(flatten)]
        scope: NamespaceArgs,
    },
    /// Delete a role
    ///
    /// A token needs `read` and `delete` on role/NAME.
    Remove {
        /// The role's name
        name: String,
        #[command(flatten)]
        confirmation: Confirmation,
        #[command(flatten)]
        scope: NamespaceArgs,
    },
}

#[derive(Args, Debug)]
struct SettingArgs {
    /// The tokens' audience, which Vault calls the client ID. Default: a random one
    #[arg(long, value_name = "CLIENT_ID", value_parser = NonEmptyStringValueParser::new())]
    audience: Option<String>,
    /// How long a token is valid. Default: 1h
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    ttl: Option<Duration>,
    /// The key that signs. Default: default
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    key: Option<String>,
    /// A further claim, such as groups=identity.entity.groups.names. Repeatable; replaces the template
    #[arg(long = "claim", value_name = "NAME=PARAMETER", value_parser = parse_claim)]
    claims: Vec<String>,
    /// All further claims, as Vault's JSON template. Empty: none
    #[arg(long, value_name = "JSON", conflicts_with = "claims")]
    template: Option<String>,
}

#[derive(Deserialize, Serialize)]
struct Role {
    key: String,
    client_id: String,
    ttl: u64,
    /// A list leaves it out.
    #[serde(skip_serializing_if = "Option::is_none")]
    template: Option<String>,
}

/// Converts `NAME=PARAMETER` to a member of a template.
fn parse_claim(text: &str) -> Result<String, String> {
    let is_parameter = |text: &str| {
        (text.starts_with("identity.") || text.starts_with("time.")) && !text.contains(['{', '}'])
    };
    match text.split_once('=') {
        Some((name, parameter)) if !name.is_empty() && is_parameter(parameter) => Ok(format!("{}: {{{{{parameter}}}}}", json!(name))),
        _ => Err("expected a name and a parameter, such as team=identity.entity.metadata.team; a fixed value needs --template".to_owned()),
    }
}

impl Roles {
    pub(crate) async fn run(&self, format: Format) -> Result<(), CliError> {
        let (Action::List { scope }
        | Action::Show { scope, .. }
        | Action::Set { scope, .. }
        | Action::Remove { scope, .. }) = &self.action;
        VaultSession::run(scope, format, async |session| match &self.action {
            Action::List { .. } => list(session, format).await,
            Action::Show { name, .. } => show(session, name, format).await,
            Action::Set { name, settings, .. } => set(session, name, settings, format).await,
            Action::Remove {
                name, confirmation, ..
            } => remove(session, name, confirmation, format).await,
        })
        .await
    }
}

async fn list(session: &VaultSession, format: Format) -> Result<(), CliError> {
    let roles = objects::list::<Role>(session, KIND).await?;
    let row = |(name, role): (&String, &Role)| {
        [
            name.clone(),
            role.client_id.clone(),
            duration(role.ttl),
            role.key.clone(),
        ]
    };
    let rows: Vec<[String; 4]> = roles.iter().map(row).collect();
    format.print(&roles, || table(["ROLE", "AUDIENCE", "TTL", "KEY"], &rows))
}

async fn show(session: &VaultSession, name: &str, format: Format) -> Result<(), CliError> {
    let role: Role = objects::require(session, KIND, name).await?;
    format.print(&role, || {
        details(&[
            ("Audience", role.client_id.clone()),
            ("TTL", duration(role.ttl)),
            ("Key", role.key.clone()),
            ("Template", role.template.clone().unwrap_or_default()),
        ])
    })
}

async fn set(
    session: &VaultSession,
    name: &str,
    settings: &SettingArgs,
    format: Format,
) -> Result<(), CliError> {
    let path = objects::path(KIND, name)?;
    let is_new = session.read::<Value>(&path).await?.is_none();
    let template = match settings.claims.is_empty() {
        true => settings.template.clone(),
        false => Some(format!("{{ {} }}", settings.claims.join(", "))),
    };
    let fields = json!({
        "key": settings.key.as_deref().or(is_new.then_some(DEFAULT_KEY)),
        "ttl": settings.ttl.or(is_new.then_some(DEFAULT_TTL)).map(|ttl| ttl.as_secs()),
        "client_id": settings.audience,
        "template": template,
    });
    session
        .send(objects::partial_write(&path, fields).long_running())
        .await?;
    let role: Role = objects::require(session, KIND, name).await?;
    warn_unless_allowed(session, &role.key, &role.client_id).await?;
    let verb = if is_new { "created" } else { "updated" };
    format.print(&role, || {
        format!(
            "The role {name} is {verb}. Its tokens have the audience {}.",
            role.client_id
        )
    })
}

/// Warns if a key will refuse to sign for a client ID. A caller who may not read the key gets no warning.
pub(crate) async fn warn_unless_allowed(
    session: &VaultSession,
    key_name: &str,
    client_id: &str,
) -> Result<(), CliError> {
    #[derive(Deserialize)]
    struct Key {
        allowed_client_ids: Vec<String>,
    }
    let request = VaultRequest::read(&objects::path("key", key_name)?);
    if let Lookup::Found(Key { allowed_client_ids }) = session.look_up(request).await?
        && !allowed_client_ids.iter().any(|id| id == "*" || id == client_id)
    {
        session.warn(&format!(
            "the key {key_name} does not sign for {client_id} yet; add it to the --allow list of `conclave identity key set`"
        ));
    }
    Ok(())
}

async fn remove(
    session: &VaultSession,
    name: &str,
    confirmation: &Confirmation,
    format: Format,
) -> Result<(), CliError> {
    let role: Role = objects::require(session, KIND, name).await?;
    confirmation.require(&format!("Delete the role {name}?"))?;
    session
        .send(VaultRequest::delete(&objects::path(KIND, name)?).idempotent())
        .await?;
    format.print(&role, || format!("The role {name} is deleted."))
}

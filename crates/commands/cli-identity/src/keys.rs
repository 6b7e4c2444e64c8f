//! `conclave identity key`.

use crate::objects::{self, DeleteArgs, KEY, NamedArgs, details, short_time};
use clap::{Args, Subcommand, builder::NonEmptyStringValueParser};
use conclave_cli_admin::{engine::Mount, text::duration};
use conclave_cli_connection::vault::{NamespaceArgs, VaultRequest};
use conclave_cli_io::{
    CliError,
    input::Confirmation,
    output::{Format, table},
    units::parse_duration,
    write_mode::{Create, WriteMode},
};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::time::Duration;

const KIND: &str = "key";

/// List, set up and rotate the keys that sign tokens
///
/// Every namespace has the key `default`. Keys rotate automatically, and their private halves never leave the cluster.
#[derive(Args, Debug)]
pub(crate) struct Keys {
    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand, Debug)]
enum Action {
    /// List the keys
    ///
    /// A token needs `list` on key.
    List {
        #[command(flatten)]
        scope: NamespaceArgs,
    },
    /// Show a key's settings, its public keys, and the roles and clients that use it
    ///
    /// A token needs `read` on key/NAME.
    Show(NamedArgs),
    /// Create a key
    ///
    /// A token needs `read` and `create` on key/NAME, and `update` to replace one.
    Create(Create<SettingArgs>),
    /// Change the settings of a key that you name
    ///
    /// A token needs `read` and `update` on key/NAME.
    Update(SettingArgs),
    /// Create or update a key
    #[command(hide = true)]
    Set(SettingArgs),
    /// Rotate a key now
    ///
    /// A token needs `update` on key/NAME/rotate.
    Rotate {
        /// Withdraw the public key that signed until now, so that the tokens since the previous rotation stop verifying
        #[arg(long)]
        revoke: bool,
        /// Withdraw every public key that has signed, so that all tokens of this key stop verifying
        #[arg(long, conflicts_with = "revoke")]
        revoke_all: bool,
        #[command(flatten)]
        confirmation: Confirmation,
        #[command(flatten)]
        object: NamedArgs,
    },
    /// Destroy a key that no role or client uses, permanently
    ///
    /// A token needs `read` and `delete` on key/NAME.
    #[command(alias = "remove")]
    Destroy(DeleteArgs),
}

#[derive(Args, Debug)]
struct SettingArgs {
    #[command(flatten)]
    object: NamedArgs,
    /// The signature algorithm. A change rotates the key. Default: RS256
    #[arg(long, value_parser = ["RS256", "RS384", "RS512", "ES256", "ES384", "ES512", "EdDSA"])]
    algorithm: Option<String>,
    /// How long a key pair signs. Default: 24h
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    rotation_period: Option<Duration>,
    /// How long a public key stays published after its rotation, which limits the TTL of tokens. Default: 24h
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    verification_ttl: Option<Duration>,
    /// A client ID that may sign with it, or * for all. Repeatable; replaces the list. Default: *
    #[arg(long = "allow", value_name = "CLIENT_ID", value_parser = NonEmptyStringValueParser::new())]
    allowed_client_ids: Vec<String>,
}

/// A key as a list has it.
#[derive(Deserialize, Serialize)]
struct KeySummary {
    algorithm: String,
    rotation_period: u64,
    verification_ttl: u64,
    next_rotation_time: String,
}

#[derive(Deserialize, Serialize)]
struct Key {
    #[serde(flatten)]
    summary: KeySummary,
    allowed_client_ids: Vec<String>,
    roles: Vec<String>,
    clients: Vec<String>,
    public_keys: Vec<PublicKey>,
}

#[derive(Deserialize, Serialize)]
struct PublicKey {
    kid: String,
    algorithm: String,
    state: String,
    creation_time: String,
    expiration_time: String,
}

impl Keys {
    pub(crate) async fn run(&self, format: Format) -> Result<(), CliError> {
        match &self.action {
            Action::List { scope } => {
                objects::select(scope)
                    .run(format, async |mount| list(mount, format).await)
                    .await
            }
            Action::Show(object) => {
                object
                    .run(KEY, format, async |mount, name| show(mount, name, format).await)
                    .await
            }
            Action::Create(command) => command.options.run(command.mode(), format).await,
            Action::Update(settings) => settings.run(WriteMode::Update, format).await,
            Action::Set(settings) => settings.run(WriteMode::CreateOrUpdate, format).await,
            Action::Rotate {
                revoke,
                revoke_all,
                confirmation,
                object,
            } => {
                let revocation = match (revoke, revoke_all) {
                    (_, true) => Revocation::All,
                    (true, _) => Revocation::SinceLastRotation,
                    _ => Revocation::None,
                };
                object
                    .change_key(format, async |mount, name| {
                        rotate(mount, name, revocation, confirmation, format).await
                    })
                    .await
            }
            Action::Destroy(command) => destroy(command, format).await,
        }
    }
}

impl SettingArgs {
    async fn run(&self, mode: WriteMode, format: Format) -> Result<(), CliError> {
        let work = async |mount: &Mount<'_>, name: &str| write(mount, name, self, mode, format).await;
        self.object.change_key(format, work).await
    }
}

async fn list(mount: &Mount<'_>, format: Format) -> Result<(), CliError> {
    let keys = objects::list::<KeySummary>(mount, KIND).await?;
    let row = |(name, key): (&String, &KeySummary)| {
        [
            name.clone(),
            key.algorithm.clone(),
            duration(key.rotation_period),
            duration(key.verification_ttl),
            short_time(&key.next_rotation_time),
        ]
    };
    let rows: Vec<[String; 5]> = keys.iter().map(row).collect();
    format.print(&keys, || {
        table(
            ["KEY", "ALGORITHM", "ROTATION", "VERIFICATION", "NEXT ROTATION"],
            &rows,
        )
    })
}

async fn show(mount: &Mount<'_>, name: &str, format: Format) -> Result<(), CliError> {
    let key: Key = objects::require(mount, KIND, name).await?;
    let allowed = match key.allowed_client_ids.is_empty() {
        true => "none".to_owned(),
        false => key.allowed_client_ids.join(", "),
    };
    let settings = details(&[
        ("Algorithm", key.summary.algorithm.clone()),
        ("Rotation period", duration(key.summary.rotation_period)),
        ("Verification TTL", duration(key.summary.verification_ttl)),
        ("Next rotation", short_time(&key.summary.next_rotation_time)),
        ("Allowed client IDs", allowed),
        ("Roles", key.roles.join(", ")),
        ("Clients", key.clients.join(", ")),
    ]);
    let row = |key: &PublicKey| {
        [
            key.kid.clone(),
            key.state.clone(),
            short_time(&key.expiration_time),
        ]
    };
    let rows: Vec<[String; 3]> = key.public_keys.iter().map(row).collect();
    format.print(&key, || match rows.is_empty() {
        true => format!("{settings}\n\nIts key pairs are generated when a role or client first names it."),
        false => format!(
            "{settings}\n\n{}",
            table(["KEY ID", "STATE", "PUBLISHED UNTIL"], &rows)
        ),
    })
}

async fn write(
    mount: &Mount<'_>,
    name: &str,
    settings: &SettingArgs,
    mode: WriteMode,
    format: Format,
) -> Result<(), CliError> {
    let path = objects::path(mount, KIND, name)?;
    let is_new = mount.session.read::<Value>(&path).await?.is_none();
    let printed = mount.printed(name);
    mode.check(&format!("the key {printed}"), !is_new)?;
    // In Vault's API a new key allows no client, so it could not sign yet.
    let allowed_client_ids = match settings.allowed_client_ids.is_empty() {
        true => json!(is_new.then_some(["*"])),
        false => json!(settings.allowed_client_ids),
    };
    let fields = json!({
        "algorithm": settings.algorithm,
        "rotation_period": settings.rotation_period.map(|period| period.as_secs()),
        "verification_ttl": settings.verification_ttl.map(|ttl| ttl.as_secs()),
        "allowed_client_ids": allowed_client_ids,
    });
    mount
        .session
        .send(objects::partial_write(&path, fields).long_running())
        .await?;
    let verb = if is_new { "created" } else { "updated" };
    format.print(&json!({"name": name, "created": is_new}), || {
        format!("The key {printed} is {verb}.")
    })
}

/// The tokens that stop verifying at a rotation.
#[derive(Clone, Copy, PartialEq)]
enum Revocation {
    None,
    SinceLastRotation,
    All,
}

async fn rotate(
    mount: &Mount<'_>,
    name: &str,
    revocation: Revocation,
    confirmation: &Confirmation,
    format: Format,
) -> Result<(), CliError> {
    const WITHDRAW_RETIRED: &str = "withdraw_retired";
    let path = format!("{}/rotate", objects::path(mount, KIND, name)?);
    let printed = mount.printed(name);
    let question = format!("End all tokens that the key {printed} has signed");
    let (fields, consequence) = match revocation {
        Revocation::None => (json!({}), "Its tokens stay valid until they expire."),
        Revocation::SinceLastRotation => {
            confirmation.require(&format!("{question} since its last rotation?"))?;
            (
                json!({"verification_ttl": 0}),
                "Tokens since its previous rotation become invalid as verifiers fetch the public keys again. --revoke-all revokes older ones too.",
            )
        }
        Revocation::All => {
            confirmation.require(&format!("{question}?"))?;
            (
                json!({"verification_ttl": 0, WITHDRAW_RETIRED: true}),
                "Its earlier tokens become invalid as verifiers fetch the public keys again. Repeat this if you restore an older backup.",
            )
        }
    };
    let request = VaultRequest::write(&path, &fields).long_running();
    // A node of release 0.4 ignores the field, with a warning.
    let warnings = mount.session.send(request).await?.warnings().concat();
    if warnings.contains(WITHDRAW_RETIRED) {
        return Err(CliError::Other(format!(
            "the key {printed} is rotated, but tokens from before its previous rotation stay valid; upgrade the node, and repeat this"
        )));
    }
    let report = json!({"name": name, "revoked": revocation != Revocation::None});
    format.print(&report, || format!("The key {printed} is rotated. {consequence}"))
}

async fn destroy(command: &DeleteArgs, format: Format) -> Result<(), CliError> {
    let work = async |mount: &Mount<'_>, name: &str| {
        let printed = mount.printed(name);
        let question = format!("Destroy the key {printed}, permanently?");
        match command
            .delete::<Value>(mount, KIND, name, &question, format)
            .await?
        {
            Some(_) => format.print(&json!({ "name": name }), || {
                format!("The key {printed} is destroyed.")
            }),
            None => Ok(()),
        }
    };
    command.object.change_key(format, work).await
}

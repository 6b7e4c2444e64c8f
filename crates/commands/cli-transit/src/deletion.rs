//! `conclave transit delete`, `recover`, `destroy` and `list --deleted`.

use crate::{
    target::{Body, Key, KeyArgs},
    usage::Retirement,
};
use clap::Args;
use conclave_cli_connection::vault::{Lookup, VaultRequest, VaultSession};
use conclave_cli_io::{
    CliError,
    input::Confirmation,
    output::{Format, table},
};
use conclave_client::ClientError;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// Delete a key, which can be recovered for seven days
///
/// The key must allow its deletion. It shows who uses the key, and asks first. A token needs `delete` on keys/KEY, and `read` on
/// keys/KEY/usage to see the callers.
#[derive(Args, Debug)]
pub(crate) struct Delete {
    #[command(flatten)]
    confirmation: Confirmation,
    #[command(flatten)]
    key: KeyArgs,
}

/// Recover a deleted key
///
/// Its name must be free. A token needs `update` on deleted-keys/KEY/recover.
#[derive(Args, Debug)]
pub(crate) struct Recover {
    /// The ID that `conclave transit list --deleted` shows. Default: the key of this name that was deleted last
    #[arg(long, value_name = "ID")]
    id: Option<String>,
    #[command(flatten)]
    key: KeyArgs,
}

/// Destroy a deleted key permanently, before its seven days are over
///
/// A token needs `delete` on deleted-keys/KEY.
#[derive(Args, Debug)]
pub(crate) struct Destroy {
    /// The ID that `conclave transit list --deleted` shows. It is required if several deleted keys have the name
    #[arg(long, value_name = "ID")]
    id: Option<String>,
    #[command(flatten)]
    confirmation: Confirmation,
    #[command(flatten)]
    key: KeyArgs,
}

/// The deleted keys of one name, most recently deleted first.
#[derive(Deserialize)]
struct DeletedKeys {
    deleted_keys: Vec<DeletedKey>,
}

#[derive(Deserialize, Serialize)]
struct DeletedKey {
    #[serde(default)]
    name: String,
    id: String,
    #[serde(rename = "type")]
    kind: String,
    latest_version: u32,
    deletion_time: String,
    recoverable_until: String,
}

impl Delete {
    pub(crate) async fn run(&self, format: Format) -> Result<(), CliError> {
        let delete = async |key: &Key<'_>| {
            if key
                .describe()
                .await?
                .is_some_and(|description| description["deletion_allowed"] == false)
            {
                return Err(CliError::Invalid(format!(
                    "the key {key} does not allow its deletion; {} changes that",
                    key.command("configure", " --deletion-allowed true")
                )));
            }
            let retirement = Retirement::show_all(key).await?;
            let effect = format!("{} restores it within seven days.", key.command("recover", ""));
            self.confirmation.require(&format!(
                "Delete the key {key}? It will no longer decrypt or verify. {effect}"
            ))?;
            let request = VaultRequest::delete(&key.route("keys"));
            // The response's warnings repeat in other words what was shown.
            match retirement.consequence() {
                Some(_) => key.session.send_quietly(request).await?,
                None => key.session.send(request).await?,
            };
            format.print(&json!({"name": key.name, "deleted": true}), || {
                format!("The key {key} is deleted. {effect}")
            })
        };
        self.key.run(format, delete).await
    }
}

impl Recover {
    pub(crate) async fn run(&self, format: Format) -> Result<(), CliError> {
        let recover = async |key: &Key<'_>| {
            let route = format!("{}/recover", key.route("deleted-keys"));
            let request = VaultRequest::write(&route, &Body::default().with("id", self.id.as_deref()));
            let description: Value = key.session.send(request).await?.data()?;
            format.print(&description, || format!("The key {key} is recovered."))
        };
        self.key.run(format, recover).await
    }
}

impl Destroy {
    pub(crate) async fn run(&self, format: Format) -> Result<(), CliError> {
        let destroy = async |key: &Key<'_>| {
            let (id, deletion) = self.select(key).await?;
            self.confirmation.require(&format!(
                "Destroy the deleted key {key}{deletion}? What it encrypted can never be decrypted again."
            ))?;
            let mut request = VaultRequest::delete(&key.route("deleted-keys"));
            if let Some(id) = &id {
                request = request.query("id", id);
            }
            key.session.send(request).await?;
            format.print(&json!({"name": key.name, "id": id, "destroyed": true}), || {
                format!("The deleted key {key} is destroyed.")
            })
        };
        self.key.run(format, destroy).await
    }

    /// The ID of the key that the question is about, and a phrase that describes it, as far as the token may read them.
    async fn select(&self, key: &Key<'_>) -> Result<(Option<String>, String), CliError> {
        let request = VaultRequest::read(&key.route("deleted-keys"));
        let mut candidates = match key.session.look_up(request).await? {
            Lookup::Found(DeletedKeys { deleted_keys }) => deleted_keys,
            Lookup::Missing => Vec::new(),
            Lookup::Denied => return Ok((self.id.clone(), String::new())),
        };
        candidates.retain(|candidate| self.id.as_ref().is_none_or(|id| *id == candidate.id));
        let describe = |key: &DeletedKey| format!("{}, deleted at {}", key.id, key.deletion_time);
        match &candidates[..] {
            [] => {
                let suffix = if self.id.is_some() { " with this ID" } else { "" };
                Err(ClientError::NotFound(format!("there is no deleted key {key}{suffix}")).into())
            }
            [deleted_key] => Ok((
                Some(deleted_key.id.clone()),
                format!(" ({})", describe(deleted_key)),
            )),
            _ => Err(CliError::Invalid(format!(
                "several deleted keys have this name; choose one with --id: {}",
                Vec::from_iter(candidates.iter().map(describe)).join("; ")
            ))),
        }
    }
}

/// Prints the deleted keys of a mount.
pub(crate) async fn list(session: &VaultSession, mount: &str, format: Format) -> Result<(), CliError> {
    #[derive(Default, Deserialize)]
    struct Listing {
        key_info: BTreeMap<String, DeletedKeys>,
    }
    let listing: Option<Listing> = session
        .find(VaultRequest::list(&format!("{mount}/deleted-keys")))
        .await?;
    let mut keys = Vec::new();
    for (name, DeletedKeys { deleted_keys }) in listing.unwrap_or_default().key_info {
        keys.extend(deleted_keys.into_iter().map(|key| DeletedKey {
            name: name.clone(),
            ..key
        }));
    }
    let row = |key: &DeletedKey| {
        [
            &key.name,
            &key.id,
            &key.kind,
            &key.deletion_time,
            &key.recoverable_until,
        ]
        .map(String::clone)
    };
    format.print(&keys, || {
        table(
            ["NAME", "ID", "TYPE", "DELETED", "RECOVERABLE UNTIL"],
            &Vec::from_iter(keys.iter().map(row)),
        )
    })
}

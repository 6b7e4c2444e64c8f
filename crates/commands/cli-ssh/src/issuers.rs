//! `conclave ssh issuer`: the steps of a rotation.

use crate::import::Import;
use clap::{Args, Subcommand, ValueEnum};
use conclave_cli_connection::vault::{VaultRequest, path_segment};
use conclave_cli_io::{
    CliError,
    if_exists::IfExists,
    input::Confirmation,
    output::{Format, table},
};
use conclave_cli_pki::{Engine, ISSUER, Mount, MountArgs};
use conclave_client::ClientError;
use conclave_types::shell::shell_word;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// List, create, import, select and destroy the mount's CA keys
///
/// To rotate the CA without an outage: create an issuer, let every host run `conclave ssh ca-keys`, use the issuer, and destroy the
/// old one when its certificates have expired.
#[derive(Args, Debug)]
pub(crate) struct Issuers {
    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand, Debug)]
enum Action {
    /// List the issuers
    ///
    /// A token needs `list` on issuers.
    List {
        #[command(flatten)]
        mount: MountArgs,
    },
    /// Create an issuer with a new key, without signing with it yet
    ///
    /// A token needs `update` on issuers/import/NAME.
    #[command(alias = "add")]
    Create {
        /// Its name
        name: String,
        /// The key's type
        #[arg(long = "type", value_name = "TYPE", value_enum, default_value_t)]
        key_type: CaKeyType,
        #[command(flatten)]
        mount: MountArgs,
    },
    Import(Import),
    /// Make an issuer the default, which signs for roles that name no other
    ///
    /// A host that does not trust it yet rejects its certificates. A token needs `update` on config/issuers.
    Use {
        /// Its name or ID
        issuer: String,
        #[command(flatten)]
        mount: MountArgs,
    },
    /// Destroy an issuer and its key permanently
    ///
    /// Its key goes on the KRL, so a host rejects its certificates once it has run `conclave ssh krl` or `ca-keys`. A token
    /// needs `read` and `delete` on issuer/ISSUER.
    #[command(alias = "delete")]
    Destroy {
        /// Its name or ID
        issuer: String,
        #[command(flatten)]
        confirmation: Confirmation,
        #[command(flatten)]
        if_exists: IfExists,
        #[command(flatten)]
        mount: MountArgs,
    },
}

#[derive(ValueEnum, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum CaKeyType {
    #[default]
    Ed25519,
    EcdsaP256,
    EcdsaP384,
    #[value(name = "rsa-4096")]
    Rsa4096,
}

impl CaKeyType {
    /// The request that generates an issuer with such a key.
    pub(crate) fn request(self, path: &str) -> VaultRequest {
        let name = match self {
            Self::Ed25519 => "ssh-ed25519",
            Self::EcdsaP256 => "ecdsa-sha2-nistp256",
            Self::EcdsaP384 => "ecdsa-sha2-nistp384",
            Self::Rsa4096 => "ssh-rsa",
        };
        VaultRequest::write(path, &json!({ "key_type": name })).may_generate_rsa_key(self == Self::Rsa4096)
    }
}

#[derive(Deserialize, Serialize)]
pub(crate) struct Issuer {
    issuer_id: String,
    issuer_name: String,
    public_key: String,
    pub(crate) fingerprint: String,
    pub(crate) is_default: bool,
    creation_time: String,
    #[serde(default)]
    pub(crate) revoked: bool,
    /// `None` from a node of release 0.4.
    #[serde(skip_serializing)]
    awaits_krl: Option<bool>,
}

impl Issuers {
    pub(crate) async fn run(&self, format: Format) -> Result<(), CliError> {
        match &self.action {
            Action::List { mount } => {
                mount
                    .select(Engine::Ssh)
                    .run(format, async |mount| print_list(mount, format).await)
                    .await
            }
            Action::Create {
                name,
                key_type,
                mount,
            } => {
                let work = async |mount: &Mount<'_>, name: &str| create(mount, name, *key_type, format).await;
                mount
                    .select(Engine::Ssh)
                    .run_named(ISSUER, name, format, work)
                    .await
            }
            Action::Import(command) => command.run(format).await,
            Action::Use { issuer, mount } => {
                let work = async |mount: &Mount<'_>, name: &str| select(mount, name, format).await;
                mount
                    .select(Engine::Ssh)
                    .run_named(ISSUER, issuer, format, work)
                    .await
            }
            Action::Destroy {
                issuer,
                confirmation,
                if_exists,
                mount,
            } => {
                let work = async |mount: &Mount<'_>, name: &str| {
                    destroy(mount, name, confirmation, *if_exists, format).await
                };
                mount
                    .select(Engine::Ssh)
                    .run_named(ISSUER, issuer, format, work)
                    .await
            }
        }
    }
}

/// The mount's issuers, oldest first.
pub(crate) async fn list(mount: &Mount<'_>) -> Result<Vec<Issuer>, CliError> {
    #[derive(Deserialize)]
    struct Listing {
        key_info: BTreeMap<String, Issuer>,
    }
    let listing: Option<Listing> = mount
        .session
        .find(VaultRequest::list(&mount.route("issuers")))
        .await?;
    let mut issuers: Vec<Issuer> = listing
        .into_iter()
        .flat_map(|listing| listing.key_info.into_values())
        .collect();
    issuers.sort_by_cached_key(|issuer| issuer.creation_time.trim_end_matches('Z').to_owned());
    Ok(issuers)
}

async fn print_list(mount: &Mount<'_>, format: Format) -> Result<(), CliError> {
    let issuers = list(mount).await?;
    let row = |issuer: &Issuer| {
        let name = if issuer.issuer_name.is_empty() {
            &issuer.issuer_id
        } else {
            &issuer.issuer_name
        };
        let default = if issuer.is_default { "yes" } else { "no" };
        let day = issuer.creation_time.split('T').next().unwrap_or_default();
        let fingerprint = format!(
            "{}{}",
            issuer.fingerprint,
            if issuer.revoked { " (revoked)" } else { "" }
        );
        [name.as_str(), default, day, fingerprint.as_str()].map(str::to_owned)
    };
    let rows: Vec<[String; 4]> = issuers.iter().map(row).collect();
    format.print(&issuers, || {
        table(["ISSUER", "DEFAULT", "CREATED", "FINGERPRINT"], &rows)
    })
}

async fn create(mount: &Mount<'_>, name: &str, key_type: CaKeyType, format: Format) -> Result<(), CliError> {
    let path = mount.route(&format!("issuers/import/{}", path_segment("issuer name", name)?));
    let issuer: Issuer = mount.session.send(key_type.request(&path)).await?.data()?;
    let printed = mount.printed(name);
    format.print(&issuer, || match issuer.is_default {
        true => format!("The issuer {printed} is created, and is the default."),
        false => format!(
            "The issuer {printed} is created. When every host trusts it, run `{}`.",
            mount.command(&format!("issuer use {}", shell_word(name)))
        ),
    })
}

async fn select(mount: &Mount<'_>, issuer: &str, format: Format) -> Result<(), CliError> {
    let request = VaultRequest::write(&mount.route("config/issuers"), &json!({ "default": issuer }));
    let config: Value = mount.session.send(request.idempotent()).await?.data()?;
    format.print(&config, || {
        format!("The issuer {} is the default.", mount.printed(issuer))
    })
}

async fn destroy(
    mount: &Mount<'_>,
    reference: &str,
    confirmation: &Confirmation,
    if_exists: IfExists,
    format: Format,
) -> Result<(), CliError> {
    let path = mount.route(&format!("issuer/{}", path_segment("issuer", reference)?));
    let issuer: Option<Issuer> = mount.session.read(&path).await?;
    let Some(issuer) = issuer else {
        let error = ClientError::NotFound(format!("{mount} has no issuer {reference}"));
        return if_exists.on_missing(error.into(), format);
    };
    let reference = mount.printed(reference);
    let note = if issuer.is_default {
        " It is the default, so roles that name no other stop signing."
    } else {
        ""
    };
    confirmation.require(&format!(
        "Destroy the issuer {reference} and its key, permanently? Hosts reject its certificates after their next `conclave ssh ca-keys`, or once their KRL has the key.{note}"
    ))?;
    mount.session.send(VaultRequest::delete(&path)).await?;
    if issuer.awaits_krl.is_none() {
        mount.session.warn(&format!(
            "the key is not on the KRL, because this node is too old; after the upgrade, give it to `conclave ssh revoke --key`: {}",
            issuer.public_key.trim()
));
    }
    // `ssh` reads no KRL by default, and `@revoked` overrides any `@cert-authority` line.
    mount.session.warn(&format!(
        "if it certified hosts, sign them again, and give users the new KRL as RevokedHostKeys, or this line for known_hosts: @revoked * {}",
        issuer.public_key.trim()
    ));
    format.print(&issuer, || format!("The issuer {reference} is destroyed."))
}

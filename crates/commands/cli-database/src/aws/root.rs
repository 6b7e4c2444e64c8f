//! `conclave aws setup`, `show` and `rotate-root`.

use super::{Mount, MountArgs};
use crate::{reconciliation::NEEDS_UPGRADE, view};
use clap::{ArgGroup, Args};
use conclave_cli_connection::vault::VaultRequest;
use conclave_cli_io::{CliError, input::Confirmation, output::Format};
use conclave_cli_tasks::input_files::read_secret;
use conclave_client::ClientError;
use conclave_proto::tasks::SecretText;
use conclave_vault_client::Reason;
use serde::Serialize;
use serde_json::{Value, json};
use std::path::PathBuf;

/// Create an AWS mount, or change the settings that you name
///
/// A key that replaces a rotated one is tested first. A token needs `create` or `update` on config/root, and `update` on
/// sys/mounts/PATH for a new mount. Changing an endpoint needs the secret key again, or `sudo`.
#[derive(Args, Debug)]
#[command(group = ArgGroup::new("settings").required(true).multiple(true))]
pub(super) struct Setup {
    /// The ID of the access key that the mount uses. Its secret is read from a hidden prompt, or from --secret-key-file
    #[arg(long, value_name = "ID", group = "settings")]
    access_key: Option<String>,
    /// Read the secret key from this file ("-" is standard input)
    #[arg(long, value_name = "FILE", group = "settings")]
    secret_key_file: Option<PathBuf>,
    /// Use the nodes' own AWS identity, and remove a stored key. Their outbound.cloud_identity_mounts must name the mount
    #[arg(long, group = "settings", conflicts_with_all = ["access_key", "secret_key_file"])]
    node_identity: bool,
    /// The region for STS, which also selects the partition. Default: us-east-1
    #[arg(long, value_name = "REGION", group = "settings")]
    region: Option<String>,
    /// A custom URL for IAM. An empty one selects AWS's
    #[arg(long, value_name = "URL", group = "settings")]
    iam_endpoint: Option<String>,
    /// A custom URL for STS. An empty one selects AWS's
    #[arg(long, value_name = "URL", group = "settings")]
    sts_endpoint: Option<String>,
    /// Whether a job compares the account's IAM users with the leases
    #[arg(long, value_name = "BOOL", group = "settings")]
    reconcile: Option<bool>,
    #[command(flatten)]
    mount: MountArgs,
}

/// Replace the mount's access key with one that only the cluster knows
///
/// The previous key is deleted once the new one works. It fails if another mount uses that key. Repeat the command after a
/// failure. A token needs `update` on config/rotate-root.
#[derive(Args, Debug)]
pub(super) struct RotateRoot {
    #[command(flatten)]
    confirmation: Confirmation,
    #[command(flatten)]
    mount: MountArgs,
}

/// The node leaves an omitted setting unchanged.
#[derive(Serialize)]
struct RootFields<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    access_key: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    secret_key: Option<SecretText>,
    #[serde(skip_serializing_if = "Option::is_none")]
    region: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    iam_endpoint: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    sts_endpoint: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    disable_reconciliation: Option<bool>,
}

impl Setup {
    pub(super) async fn run(&self, format: Format) -> Result<(), CliError> {
        let reads_secret = self.access_key.is_some() || self.secret_key_file.is_some();
        let secret_key =
            reads_secret.then(|| read_secret(self.secret_key_file.as_deref(), "Secret access key"));
        let fields = RootFields {
            access_key: self.access_key.as_deref().or(self.node_identity.then_some("")),
            secret_key: secret_key.transpose()?,
            region: self.region.as_deref(),
            iam_endpoint: self.iam_endpoint.as_deref(),
            sts_endpoint: self.sts_endpoint.as_deref(),
            disable_reconciliation: self.reconcile.map(|is_on| !is_on),
        };
        let configure = async |mount: &Mount<'_>| {
            let is_created = match write_root(mount, &fields).await {
                Err(error) if error.reason() == Reason::MountNotFound => {
                    create_mount(mount, &fields).await?;
                    true
                }
                result => result.map(|()| false)?,
            };
            format.print(&json!({"mount": mount.path, "created": is_created}), || {
                format!(
                    "The AWS mount {mount} is {}.",
                    if is_created { "created" } else { "configured" }
                )
            })
        };
        self.mount.selection().run(format, configure).await
    }
}

async fn write_root(mount: &Mount<'_>, fields: &RootFields<'_>) -> Result<(), CliError> {
    if fields.disable_reconciliation.is_some() {
        // A node without this route would ignore the field. The write reports any other failure.
        let help = VaultRequest::read(&mount.route("reports/reconciliation")).query("help", "1");
        let response = mount.session.send(help).await;
        if response.is_err_and(|error| error.reason() == Reason::UnsupportedPath) {
            return Err(CliError::Invalid(format!("nothing was changed: {NEEDS_UPGRADE}")));
        }
    }
    let request = VaultRequest::write(&format!("{}/config/root", mount.path), fields);
    mount.session.send(request.long_running()).await.map(drop)
}

/// Creates and configures a mount. If the settings are rejected, it removes the mount again.
async fn create_mount(mount: &Mount<'_>, fields: &RootFields<'_>) -> Result<(), CliError> {
    let (session, path) = (mount.session, format!("sys/mounts/{}", mount.path));
    session
        .send(VaultRequest::write(&path, &json!({"type": mount.engine.name()})))
        .await?;
    let result = write_root(mount, fields).await;
    if result.is_err() && session.send(VaultRequest::delete(&path)).await.is_err() {
        session.warn(&format!("the new mount {mount} remains"));
    }
    result
}

pub(super) async fn show(mount: &MountArgs, format: Format) -> Result<(), CliError> {
    let read = async |mount: &Mount<'_>| {
        let data: Option<Value> = mount.session.read(&format!("{}/config/root", mount.path)).await?;
        let command = mount.command("setup --access-key ID");
        data.ok_or_else(|| {
            ClientError::NotFound(format!("{mount} is not configured; use `{command}`")).into()
        })
    };
    let data = mount.selection().run(format, read).await?;
    let labels = [
        ("Access key", "access_key"),
        ("Secret key stored", "secret_key_set"),
        ("Region", "region"),
        ("STS region", "sts_region"),
        ("IAM endpoint", "iam_endpoint"),
        ("STS endpoint", "sts_endpoint"),
        ("Reconciliation", "disable_reconciliation"),
    ];
    format.print(&data, || view::fields(&data, &labels))
}

impl RotateRoot {
    pub(super) async fn run(&self, format: Format) -> Result<(), CliError> {
        let rotate = async |mount: &Mount<'_>| {
            self.confirmation.require(&format!(
                "Rotate the access key of {mount}? Anything else that uses the current key loses access."
            ))?;
            let request = VaultRequest::write(&format!("{}/config/rotate-root", mount.path), &json!({}));
            let data: Value = mount.session.send(request.long_running()).await?.data()?;
            format.print(&data, || {
                format!(
                    "{mount} now uses the access key {}. The previous key is deleted.",
                    view::cell(&data["access_key"])
                )
            })
        };
        self.mount.selection().run(format, rotate).await
    }
}

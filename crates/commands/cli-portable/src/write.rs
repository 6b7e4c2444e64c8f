//! The commands that change secrets. Those that put, roll back, update metadata and destroy have modules of their own.

mod destroy;
mod metadata;
mod put;
mod rollback;
mod value_check;

pub use destroy::{Delete, DeleteVersion, Destroy, DestroyVersion};
pub use metadata::Metadata;
pub use put::Put;
pub use rollback::Rollback;

use super::{
    CliError,
    connection::Connection,
    input::{ValueSource, warn_about_newline},
    location::{Intent, LocationArgs, SecretTarget},
    output::{Format, print_stderr},
};
use clap::Args;
use serde_json::json;

/// Create and activate a version with this exact number. Fails if the number was ever used
#[derive(Args, Debug)]
pub struct CreateVersion {
    /// The secret's name, or MOUNT//NAME
    name: String,
    /// The version number
    #[arg(value_name = "VERSION")]
    number: u32,
    #[command(flatten)]
    value: ValueSource,
    #[command(flatten)]
    location: LocationArgs,
    #[command(flatten)]
    connection: Connection,
}

/// Make a version the active one
#[derive(Args, Debug)]
pub struct Activate {
    /// The secret's name, or MOUNT//NAME
    name: String,
    /// The version number
    #[arg(value_name = "VERSION")]
    number: u32,
    /// Check-and-set: fail unless this version is active; 0 means none. Default, if the secret requires one: the version
    /// that is active now
    #[arg(long, value_name = "N")]
    cas: Option<u32>,
    #[command(flatten)]
    location: LocationArgs,
    #[command(flatten)]
    connection: Connection,
}

/// Hide versions until `secret restore`
#[derive(Args, Debug)]
pub struct SoftDelete {
    /// The secret's name, or MOUNT//NAME
    name: String,
    /// The version numbers. Default: the active version
    #[arg(value_name = "VERSION", value_parser = clap::value_parser!(u32).range(1..))]
    numbers: Vec<u32>,
    #[command(flatten)]
    location: LocationArgs,
    #[command(flatten)]
    connection: Connection,
}

/// Restore soft-deleted versions
///
/// Without version numbers it restores the first of these that is deleted: the whole secret, if the Scaleway API scheduled its
/// deletion; the active version; the highest deleted version. Destroyed versions cannot be restored. Requires `delete`, and
/// `info` to restore a whole secret.
#[derive(Args, Debug)]
pub struct Undelete {
    /// The secret's name, or MOUNT//NAME
    name: String,
    /// The version numbers
    #[arg(value_name = "VERSION", value_parser = clap::value_parser!(u32).range(1..))]
    numbers: Vec<u32>,
    #[command(flatten)]
    location: LocationArgs,
    #[command(flatten)]
    connection: Connection,
}

impl CreateVersion {
    pub async fn run(self, format: Format) -> Result<(), CliError> {
        let target = SecretTarget::locate(
            &self.name,
            &self.location,
            &self.connection,
            Intent::Create,
            format,
        )
        .await?;
        let value = self.value.read_for(&self.name)?;
        target.check().await?;
        let create_result = match target.setec() {
            Some(client) => client.create_version(target.name, self.number, &value).await,
            None => {
                let store = target.store();
                store
                    .create_version(target.name, self.number, &value, true)
                    .await
                    .map(drop)
            }
        };
        target.explain("create-version", create_result).await?;
        self.value.warn_if_empty(&value, self.number, format);
        if let Some(warning) = value_check::warning(&value) {
            format.warn(&warning);
        }
        if self.value.has_stray_newline(&value) {
            warn_about_newline("the value", format);
        }
        format.print(&json!({"name": target.name, "version": self.number}), || {
            format!("version {} is active", self.number)
        })
    }
}

impl Activate {
    pub async fn run(self, format: Format) -> Result<(), CliError> {
        let target = SecretTarget::resolve(
            &self.name,
            &self.location,
            &self.connection,
            Intent::Change,
            format,
        )
        .await?;
        let activate_result = match (self.cas, target.setec()) {
            (Some(cas), _) => {
                target
                    .store()
                    .activate_checked(target.name, self.number, cas)
                    .await
            }
            (None, Some(client)) => client.activate(target.name, self.number).await,
            (None, None) => target.store().activate(target.name, self.number).await,
        };
        target.explain("activate", activate_result).await?;
        format.print(
            &json!({"name": target.name, "active_version": self.number}),
            || format!("version {} is active", self.number),
        )
    }
}

impl SoftDelete {
    pub async fn run(self, format: Format) -> Result<(), CliError> {
        let target = SecretTarget::resolve(
            &self.name,
            &self.location,
            &self.connection,
            Intent::Change,
            format,
        )
        .await?;
        soft_delete(&target, &self.numbers, format).await
    }
}

/// Soft-deletes these versions, or the active one if there are none.
async fn soft_delete(target: &SecretTarget<'_>, numbers: &[u32], format: Format) -> Result<(), CliError> {
    let versions = target.store().soft_delete(target.name, numbers).await;
    let versions = target.explain("delete", versions).await?;
    format.print(&json!({"name": target.name, "soft_deleted": versions}), || {
        report_versions(
            &versions,
            "soft-deleted",
            "nothing was deleted: the version is already deleted, or does not exist",
        )
    })?;
    if let (Format::Text, [version]) = (format, versions.as_slice()) {
        print_stderr(&format!(
            "To restore it: {} {version}",
            target.command("secret restore")
        ));
    }
    Ok(())
}

impl Undelete {
    pub async fn run(self, format: Format) -> Result<(), CliError> {
        let target = SecretTarget::resolve(
            &self.name,
            &self.location,
            &self.connection,
            Intent::Change,
            format,
        )
        .await?;
        let versions = target.store().undelete(target.name, &self.numbers).await;
        let versions = target.explain("delete", versions).await?;
        format.print(&json!({"name": target.name, "restored": versions}), || {
            report_versions(
                &versions,
                "restored",
                "nothing was restored: there is no such soft-deleted version",
            )
        })
    }
}

/// Says that these versions are now in `state`, or returns `empty_message`.
fn report_versions(versions: &[u32], state: &str, empty_message: &str) -> String {
    let numbers: Vec<String> = versions.iter().map(u32::to_string).collect();
    match numbers.as_slice() {
        [] => empty_message.to_owned(),
        [number] => format!("version {number} is {state}"),
        numbers => format!("versions {} are {state}", numbers.join(", ")),
    }
}

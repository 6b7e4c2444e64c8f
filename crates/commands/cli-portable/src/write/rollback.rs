//! `secret rollback`.

use crate::{
    CliError,
    connection::Connection,
    location::{Intent, LocationArgs, SecretTarget},
    output::{Format, print_stderr},
};
use clap::Args;
use serde_json::json;

/// Activate the version before the active one
///
/// It activates the highest readable version below the active one, and creates no new version. Each run goes back one more.
/// To choose the version, use `secret activate`. Requires `info` and `activate`.
#[derive(Args, Debug)]
pub struct Rollback {
    /// The secret's name, or MOUNT//NAME
    name: String,
    #[command(flatten)]
    location: LocationArgs,
    #[command(flatten)]
    connection: Connection,
}

impl Rollback {
    pub async fn run(self, format: Format) -> Result<(), CliError> {
        let target = SecretTarget::resolve(
            &self.name,
            &self.location,
            &self.connection,
            Intent::Change,
            format,
        )
        .await?;
        let rollback = target.store().rollback(target.name).await;
        let rollback = target.explain("activate", rollback).await?;
        let json =
            json!({"name": target.name, "active_version": rollback.to, "previous_version": rollback.from});
        format.print(&json, || format!("version {} is active", rollback.to))?;
        if format == Format::Text {
            let (command, from) = (target.command("secret activate"), rollback.from);
            print_stderr(&format!(
                "Version {from} was active. To undo the rollback: {command} {from}"
            ));
        }
        Ok(())
    }
}

//! `secret rollback`.

use crate::{
    CliError,
    connection::Connection,
    location::{Intent, LocationArgs, SecretTarget},
    output::{Format, print_stderr},
};
use clap::Args;
use conclave_cli_history::PreviousVersion;
use conclave_client::ClientError;
use serde_json::json;

/// Return to the version that was active before
///
/// It skips versions that were only staged, were rolled back or cannot be read, and creates no new version. Each run goes back
/// one more. If history does not know, it activates the highest readable version below the active one. To choose the version,
/// use `secret activate`. Requires `info` and `activate`.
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
        let versions = roll_back(&target, format).await;
        let (from, to) = target.explain("activate", versions).await?;
        let json = json!({"name": target.name, "active_version": to, "previous_version": from});
        format.print(&json, || format!("version {to} is active"))?;
        if format == Format::Text {
            let command = target.command("secret activate");
            print_stderr(&format!(
                "Version {from} was active. To undo the rollback: {command} {from}"
            ));
        }
        Ok(())
    }
}

/// Returns the version that was active, and the one that is.
async fn roll_back(target: &SecretTarget<'_>, format: Format) -> Result<(u32, u32), ClientError> {
    let (store, name) = (target.store(), target.name);
    let secret = store.info(name).await?;
    match PreviousVersion::find(&target.client, &target.location, &secret).await? {
        PreviousVersion::Known { from, to } => {
            store.activate_checked(name, to, from).await?;
            Ok((from, to))
        }
        PreviousVersion::None => Err(ClientError::Invalid(format!(
            "{name:?} has no readable version before the active one, other than staged or rolled back ones; to choose a \
             version, run `{} VERSION`",
            target.command("secret activate")
        ))),
        PreviousVersion::Unknown => {
            let rollback = store.rollback(name).await?;
            format.warn(&format!(
                "history does not show which version was active before {}, so the highest readable one below it was \
                 activated. Version {} may never have been in use",
                rollback.from, rollback.to
            ));
            Ok((rollback.from, rollback.to))
        }
    }
}

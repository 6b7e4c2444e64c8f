//! `secret rollback`.

use crate::{
    CliError,
    connection::Connection,
    input::Confirmation,
    location::{Intent, LocationArgs, SecretTarget},
    output::{Format, print_stderr},
};
use clap::Args;
use conclave_cli_history::PreviousVersion;
use conclave_client::ClientError;
use conclave_proto::store::{SecretDescription, VersionStatus};
use serde_json::json;

/// Return to the version that was active before
///
/// It skips versions that were only staged, were rolled back or cannot be read, and creates no new version. Each run goes back
/// one more. If history does not know, it takes the highest readable version below the active one, and asks first if there are
/// several. To choose the version, use `secret activate`. Requires `info` and `activate`.
#[derive(Args, Debug)]
pub struct Rollback {
    /// The secret's name, or MOUNT//NAME
    name: String,
    #[arg(skip)]
    confirms_guesses: bool,
    #[command(flatten)]
    confirmation: Confirmation,
    #[command(flatten)]
    location: LocationArgs,
    #[command(flatten)]
    connection: Connection,
}

impl Rollback {
    /// Without this, only a terminal is asked, because released scripts run `conclave rollback` without `--yes`.
    pub(crate) fn confirming_guesses(mut self) -> Self {
        self.confirms_guesses = true;
        self
    }

    pub async fn run(self, format: Format) -> Result<(), CliError> {
        let target = SecretTarget::resolve(
            &self.name,
            &self.location,
            &self.connection,
            Intent::Change,
            format,
        )
        .await?;
        let (secret, previous) = match find_previous(&target).await {
            Ok(lookup) => lookup,
            Err(error) => return Err(target.explain_error("activate", error).await),
        };
        if previous == PreviousVersion::Unknown
            && let Some(question) = question(&secret, &target.command("secret activate"))
        {
            match self.confirms_guesses {
                true => self.confirmation.require(&question)?,
                false => self.confirmation.ask_on_terminal(&question)?,
            }
        }
        let versions = roll_back(&target, previous, format).await;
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

async fn find_previous(
    target: &SecretTarget<'_>,
) -> Result<(SecretDescription, PreviousVersion), ClientError> {
    let secret = target.store().info(target.name).await?;
    let previous = PreviousVersion::find(&target.client, &target.location, &secret).await?;
    Ok((secret, previous))
}

/// Asks for the highest readable version below the active one, if there are others.
fn question(secret: &SecretDescription, activate_command: &str) -> Option<String> {
    let (active, versions) = (secret.active?, secret.versions.iter());
    let older =
        versions.filter(|version| version.state == VersionStatus::Enabled && version.version < active);
    let older: Vec<u32> = older.map(|version| version.version).collect();
    let highest = older.iter().max().filter(|_| older.len() > 1)?;
    Some(format!(
        "History does not show which of {} earlier versions was active before {active}, and {highest} may never have been \
         in use. `{activate_command} VERSION` chooses one. Activate version {highest}?",
        older.len()
    ))
}

/// Returns the version that was active, and the one that is.
async fn roll_back(
    target: &SecretTarget<'_>,
    previous: PreviousVersion,
    format: Format,
) -> Result<(u32, u32), ClientError> {
    let (store, name) = (target.store(), target.name);
    match previous {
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

//! The commands that permanently destroy a secret or a version, and their released spellings, which can also soft-delete.

use super::soft_delete;
use crate::{
    CliError,
    connection::Connection,
    input::Confirmation,
    location::{Intent, LocationArgs, SecretTarget},
    output::{Format, print_stderr},
};
use clap::{Args, builder::NonEmptyStringValueParser};
use conclave_cli_directory::{Deletion, ReviewArgs};
use conclave_cli_io::if_exists::IfExists;
use conclave_client::ClientError;
use conclave_env::names::directory;
use conclave_vault_client::Phrase;
use serde_json::json;

// No doc comment: clap would make it the description of each command.
#[derive(Args, Debug)]
struct DestructionArgs {
    /// The secret's name, or MOUNT//NAME
    name: String,
    #[command(flatten)]
    confirmation: Confirmation,
    #[command(flatten)]
    location: LocationArgs,
    #[command(flatten)]
    connection: Connection,
}

/// Permanently destroy a secret and all its versions
#[derive(Args, Debug)]
pub struct Destroy {
    #[command(flatten)]
    if_exists: IfExists,
    #[command(flatten)]
    secret: DestructionArgs,
}

/// Permanently destroy one inactive version
#[derive(Args, Debug)]
pub struct DestroyVersion {
    #[command(flatten)]
    if_exists: IfExists,
    #[command(flatten)]
    secret: DestructionArgs,
    /// The version number
    #[arg(value_name = "VERSION")]
    number: u32,
}

/// Soft-delete or destroy all secrets of a directory
///
/// Shows the plan, and then asks. A secret that changed since the review stays. Run it again to resume. Requires `info`
/// and `delete`. For one secret, use `secret soft-delete` or `secret destroy`.
#[derive(Args, Debug)]
#[command(override_usage = "conclave delete [OPTIONS] --prefix <PREFIX> <--soft|--destroy>")]
pub struct Delete {
    /// The released form, which destroys one secret unless --soft is given
    #[arg(hide = true, conflicts_with = "prefix")]
    name: Option<String>,
    /// The directory, such as app/dev/ or MOUNT//app/dev/, with its subdirectories
    #[arg(long, required_unless_present = "name", value_parser = NonEmptyStringValueParser::new())]
    prefix: Option<String>,
    /// Destroy nothing: only hide each active version until `secret restore`
    #[arg(long, conflicts_with = "destroy")]
    soft: bool,
    /// Permanently destroy each secret with all its versions
    #[arg(long)]
    destroy: bool,
    #[command(flatten)]
    if_exists: IfExists,
    #[command(flatten)]
    review: ReviewArgs,
    #[command(flatten)]
    location: LocationArgs,
    #[command(flatten)]
    connection: Connection,
}

/// Permanently destroy one inactive version
#[derive(Args, Debug)]
pub struct DeleteVersion {
    /// Destroy nothing: only hide the version until `secret restore`. Needs no confirmation
    #[arg(long)]
    soft: bool,
    #[command(flatten)]
    secret: DestructionArgs,
    /// The version number
    #[arg(value_name = "VERSION")]
    number: u32,
}

impl Destroy {
    pub async fn run(self, format: Format) -> Result<(), CliError> {
        let target = self.secret.confirm("Every version", format).await?;
        let was_destroyed = destroy(&target).await?;
        if was_destroyed == Some(false) {
            return on_missing(
                &target,
                format!("no such secret: {target}"),
                self.if_exists,
                format,
            )
            .await;
        }
        print_destruction(&target, was_destroyed, "destroyed", format)
    }
}

impl Delete {
    pub async fn run(self, format: Format) -> Result<(), CliError> {
        let Self {
            soft,
            destroy,
            if_exists,
            review,
            location,
            connection,
            ..
        } = self;
        let has_new_option = destroy || if_exists.if_exists || review.dry_run || review.skip_blocked;
        let path = match (self.name, self.prefix) {
            (Some(name), _) if !has_new_option => {
                let confirmation = Confirmation::new(review.yes);
                let secret = DestructionArgs {
                    name,
                    confirmation,
                    location,
                    connection,
                };
                return Self::run_released(&secret, soft, format).await;
            }
            (Some(name), _) if name.is_empty() || name.ends_with('/') => {
                return Err(CliError::Usage("name a directory with --prefix".to_owned()));
            }
            (Some(name), _) => name,
            (None, prefix) => directory(&prefix.expect("clap requires one of the two")),
        };
        if !soft && !destroy {
            let message = "add --soft, which can be undone, or --destroy, which is permanent";
            return Err(CliError::Usage(message.to_owned()));
        }
        let deletion = Deletion {
            path,
            is_permanent: destroy,
            if_exists,
            review,
            location,
            connection,
        };
        deletion.run(format).await
    }

    async fn run_released(secret: &DestructionArgs, is_soft: bool, format: Format) -> Result<(), CliError> {
        if is_soft {
            return soft_delete(&secret.target(format).await?, &[], format).await;
        }
        let target = secret.confirm("Every version", format).await?;
        let was_destroyed = destroy(&target).await?;
        print_destruction(&target, was_destroyed, "deleted", format)?;
        if was_destroyed == Some(false)
            && format == Format::Text
            && let Some(hint) = target.mount_hint().await
        {
            print_stderr(&format!("Note: {hint}."));
        }
        Ok(())
    }
}

impl DestroyVersion {
    pub async fn run(self, format: Format) -> Result<(), CliError> {
        let target = self
            .secret
            .confirm(&format!("Version {}", self.number), format)
            .await?;
        match destroy_version(&target, self.number).await {
            Err(ClientError::NotFound(message)) if !Phrase::NoKvMount.is_in(&message) => {
                return on_missing(&target, message, self.if_exists, format).await;
            }
            result => target.explain("delete-version", result).await?,
        }
        print_version_destruction(&target, self.number, "destroyed", format)
    }
}

impl DeleteVersion {
    pub async fn run(self, format: Format) -> Result<(), CliError> {
        if self.soft {
            return soft_delete(&self.secret.target(format).await?, &[self.number], format).await;
        }
        let target = self
            .secret
            .confirm(&format!("Version {}", self.number), format)
            .await?;
        let result = destroy_version(&target, self.number).await;
        target.explain("delete-version", result).await?;
        print_version_destruction(&target, self.number, "deleted", format)
    }
}

impl DestructionArgs {
    async fn target(&self, format: Format) -> Result<SecretTarget<'_>, CliError> {
        SecretTarget::resolve(
            &self.name,
            &self.location,
            &self.connection,
            Intent::Change,
            format,
        )
        .await
    }

    /// Asks before the checks of a change, so that a script without `--yes` fails even if no node responds.
    async fn confirm(&self, versions: &str, format: Format) -> Result<SecretTarget<'_>, CliError> {
        let target = SecretTarget::locate(
            &self.name,
            &self.location,
            &self.connection,
            Intent::Change,
            format,
        )
        .await?;
        self.confirmation
            .require(&format!("{versions} of {target} will be destroyed."))?;
        target.check().await?;
        Ok(target)
    }
}

/// `--if-exists` does not apply to a name that seems to have a mount, because that secret may remain.
async fn on_missing(
    target: &SecretTarget<'_>,
    message: String,
    if_exists: IfExists,
    format: Format,
) -> Result<(), CliError> {
    match target.other_secret_hint().await {
        Some(hint) => Err(ClientError::NotFound(format!(
            "{message}; {hint}. If you mean the literal name, add --literal"
        ))
        .into()),
        None => if_exists.on_missing(ClientError::NotFound(message).into(), format),
    }
}

/// Returns whether the secret existed, if that is known.
async fn destroy(target: &SecretTarget<'_>) -> Result<Option<bool>, CliError> {
    let result = match target.setec() {
        Some(client) => client.delete_if_exists(target.name).await,
        None => target.store().delete(target.name).await.map(Some),
    };
    target.explain("delete", result).await
}

async fn destroy_version(target: &SecretTarget<'_>, version: u32) -> Result<(), ClientError> {
    match target.setec() {
        Some(client) => client.delete_version(target.name, version).await,
        None => target.store().destroy_version(target.name, version).await,
    }
}

fn print_destruction(
    target: &SecretTarget<'_>,
    existed: Option<bool>,
    state: &str,
    format: Format,
) -> Result<(), CliError> {
    let text = match existed {
        Some(true) => state,
        Some(false) if target.name.contains('*') => {
            "nothing was deleted: no secret has this name, and this command takes no patterns"
        }
        Some(false) => "nothing was deleted: no secret has this name",
        None => "no secret has this name now; whether one had it before is unknown",
    };
    format.print(&json!({"name": target.name, "deleted": existed}), || {
        text.to_owned()
    })
}

fn print_version_destruction(
    target: &SecretTarget<'_>,
    version: u32,
    state: &str,
    format: Format,
) -> Result<(), CliError> {
    let json = json!({"name": target.name, "version": version, "deleted": true});
    format.print(&json, || format!("version {version} is {state}"))
}

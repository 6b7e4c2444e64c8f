//! `conclave backup recover`: brings secrets back from a backup, into the running cluster. This file recovers one.
//!
//! | module | purpose |
//! |---|---|
//! | `reader` | reads the file |
//! | `inventory` | its mounts, and the names of their secrets |
//! | `prefix` | `--list` and `--prefix` |

mod inventory;
mod prefix;
mod reader;

use super::{source::BackupSource, storage::StorageOptions};
use crate::{
    CliError,
    connection::Connection,
    location::{Intent, LocationArgs, SecretTarget},
    output::Format,
};
use clap::{Args, builder::NonEmptyStringValueParser, value_parser};
use conclave_cli_io::input::Confirmation;
use conclave_client::{ClientError, store::Location};
use conclave_cluster::{
    backup::SecretRows,
    model::{NameKey, Version},
};
use conclave_proto::{
    backups::{LocateSecret, RecoverSecret},
    restore::BackupMount,
};
use conclave_raft::codec;
use conclave_service::operations::BackedUpVersion;
use conclave_types::time::format_time_ms;
use inventory::{Inventory, is_at};
use reader::{BackupFacts, BackupReader};

/// Bring secrets back from a backup, or list them
///
/// Writes a value from the backup as a new version, which is not activated. The cluster verifies the backup's signature
/// and decrypts the value, so neither the seal key nor --key is needed. Requires the permissions operate, get and put.
///
/// If the mount or its namespace was deleted and created again, it finds the secret in the earlier mount at that path. That,
/// --list, --prefix, --from and --dry-run need an administrator.
#[derive(Args, Debug)]
pub(super) struct RecoverCommand {
    #[command(flatten)]
    source: BackupSource,
    #[command(flatten)]
    recover: Recover,
}

// No doc comment: clap would make it the description of a command.
#[derive(Args, Debug)]
struct Recover {
    /// The secret's name when the backup was taken
    #[arg(required_unless_present_any = ["prefix", "list"], conflicts_with_all = ["prefix", "list"])]
    name: Option<String>,
    /// Recover all secrets whose names start with this, except those that still have the same value
    #[arg(long, value_name = "PREFIX")]
    prefix: Option<String>,
    /// Only list the backup's secrets: those of all mounts, unless --mount, --from or --prefix names one. A path selects
    /// every mount that had it
    #[arg(long, conflicts_with_all = ["force", "activate", "dry_run"])]
    list: bool,
    #[command(flatten)]
    location: LocationArgs,
    /// Take the secrets from another mount: its accessor, or a path from the root namespace that it had
    #[arg(long, value_name = "MOUNT", value_parser = NonEmptyStringValueParser::new())]
    from: Option<String>,
    /// The version to recover. Default: the one that was active
    #[arg(long, value_name = "N", value_parser = value_parser!(u32).range(1..), conflicts_with_all = ["prefix", "list"])]
    version: Option<u32>,
    /// Also recover a version that has since been destroyed, has expired, is used up or has a read limit
    #[arg(long)]
    force: bool,
    /// Activate the new version. A KV v1 mount requires this
    #[arg(long)]
    activate: bool,
    /// Show what would be recovered, and change nothing
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    confirmation: Confirmation,
    #[command(flatten)]
    storage: StorageOptions,
    #[command(flatten)]
    connection: Connection,
}

/// A secret in the backup, and its mount if that is not the destination.
type BackedUpSecret = (BackupFacts, SecretRows, Option<BackupMount>);

impl RecoverCommand {
    pub(super) async fn run(self, format: Format) -> Result<(), CliError> {
        let Self { source, recover } = self;
        let storage = recover.storage.open(&source.backup)?;
        let reader = BackupReader::choose(source, storage, format).await?;
        match &recover.name {
            Some(name) => recover.recover_one(name, &reader, format).await,
            None if recover.list => recover.list(&reader, format).await,
            None => recover.recover_prefix(&reader, format).await,
        }
    }
}

impl Recover {
    async fn recover_one(&self, name: &str, reader: &BackupReader, format: Format) -> Result<(), CliError> {
        let target =
            SecretTarget::resolve(name, &self.location, &self.connection, Intent::Create, format).await?;
        let (facts, rows, other_mount) = self.find(&target, reader, format).await?;
        let time = format_time_ms(facts.date_ms);
        let old = BackedUpVersion::from_rows(rows).map_err(|reason| {
            let cluster = &facts.contents.header.cluster_name;
            ClientError::NotFound(format!(
                "{target}: {reason} (it is of cluster {cluster:?}, on {time})"
            ))
        })?;

        let mut request = self.request(&target.location, target.name, &facts, &old);
        request.from_other_mount = other_mount.is_some();
        let response = target.client.recover_from_backup(&request).await?;
        let (from, version) = (old.version().get(), response.version);
        let mut summary = facts.summary;
        (summary["name"], summary["from_version"]) = (target.name.into(), from.into());
        let mut subject = format!("version {from} of {target}, from the backup of {time}");
        if let Some(mount) = other_mount {
            subject += &format!(" and the mount {}", mount.accessor);
            summary["from_mount"] = mount.accessor.into();
        }
        if self.dry_run {
            summary["dry_run"] = true.into();
            return format.print(&summary, || {
                format!("{subject}, would become a new version; nothing was changed")
            });
        }
        (summary["version"], summary["is_active"]) = (version.into(), response.is_active.into());
        format.print(&summary, || {
            let message = format!("{subject}, is now version {version}");
            match response.is_active {
                true => format!("{message}, and active"),
                false => format!(
                    "{message}\nit is not active; to activate it: {} {version}",
                    target.command("secret activate")
                ),
            }
        })
    }

    /// Looks in the target's own mount first, which needs no administrator.
    async fn find(
        &self,
        target: &SecretTarget<'_>,
        reader: &BackupReader,
        format: Format,
    ) -> Result<BackedUpSecret, CliError> {
        if self.from.is_some() {
            let inventory = Inventory::read(reader, &target.client).await?;
            return self.find_by_path(target, inventory, reader, format).await;
        }
        let mut locate = LocateSecret::default();
        (locate.location, locate.secret) = (target.location.clone(), target.name.to_owned());
        let locate_response = target.client.locate_in_backup(&locate).await?;
        let mut name_key = [0; 48];
        hex::decode_to_slice(&locate_response.name_key, &mut name_key)
            .map_err(|_| CliError::Other("the node returned an invalid name key".to_owned()))?;
        let (facts, rows) = reader
            .extract(NameKey::from_key(name_key), self.version.and_then(Version::new))
            .await?;
        if rows.secret.is_some() {
            return Ok((facts, rows, None));
        }
        match Inventory::read(reader, &target.client).await {
            Ok(inventory) => self.find_by_path(target, inventory, reader, format).await,
            // The caller is no administrator, the backup is of another cluster, or the node is older.
            Err(
                error @ CliError::Client(
                    ClientError::Denied(_) | ClientError::Invalid(_) | ClientError::Other(_),
                ),
            ) => {
                format.warn(&format!(
                    "earlier mounts at {} were not searched: {error}",
                    target.location
                ));
                Ok((facts, rows, None))
            }
            Err(error) => Err(error),
        }
    }

    async fn find_by_path(
        &self,
        target: &SecretTarget<'_>,
        mut inventory: Inventory<'_>,
        reader: &BackupReader,
        format: Format,
    ) -> Result<BackedUpSecret, CliError> {
        let origin = self.origin(&target.location);
        let Some(selection) = inventory
            .find_in_one(&origin, |name| name == target.name, format)
            .await?
        else {
            return Ok((inventory.facts, SecretRows::default(), None));
        };
        let (_, (name_key, _)) = inventory
            .take(selection.secrets.values())
            .pop_first()
            .expect("a selection has a secret");
        let (facts, rows) = reader
            .extract(name_key, self.version.and_then(Version::new))
            .await?;
        Ok((
            facts,
            rows,
            Some(selection.mount).filter(|mount| !is_at(mount, &target.location)),
        ))
    }

    /// Where to look for the secrets that are recovered into `destination`.
    fn origin(&self, destination: &Location) -> Location {
        match &self.from {
            Some(mount) => Location::new(None, Some(mount)),
            None => destination.clone(),
        }
    }

    fn request(
        &self,
        location: &Location,
        name: &str,
        facts: &BackupFacts,
        old: &BackedUpVersion,
    ) -> RecoverSecret {
        let mut request = RecoverSecret::new(
            location.clone(),
            name,
            facts.contents.statement.clone(),
            codec::encode(old),
        );
        (request.force, request.activate, request.dry_run) = (self.force, self.activate, self.dry_run);
        request
    }
}

//! `backup recover --list` and `backup recover --prefix`.

use super::{
    Recover,
    inventory::{Inventory, is_at, was_at},
    reader::BackupReader,
};
use crate::{
    CliError,
    location::NameKind,
    output::{Format, table},
};
use conclave_client::{Client, ClientError, store::Location};
use conclave_cluster::model::Version;
use conclave_proto::{printed_name, restore::BackupMount, views::DEFAULT_ACCESSOR};
use conclave_service::operations::BackedUpVersion;
use conclave_types::time::format_time_ms;
use serde_json::json;

impl Recover {
    /// The mount that the options and `--prefix` name, and the prefix in it.
    async fn locate_prefix(&self, client: &Client) -> Result<(Location, &str), CliError> {
        let resolver = self
            .location
            .resolver(client, &self.location.resolve(&self.connection)?);
        resolver
            .locate_unambiguous(self.prefix.as_deref().unwrap_or_default(), NameKind::Prefix)
            .await
    }

    pub(super) async fn list(&self, reader: &BackupReader, format: Format) -> Result<(), CliError> {
        let client = self.connection.client()?;
        let (location, prefix) = self.locate_prefix(&client).await?;
        let origin = self.origin(&location);
        // Without a mount, it lists all of the namespace and those below it.
        let is_one_mount = origin.mount.is_some() || self.prefix.is_some();
        let namespace = origin
            .namespace
            .as_ref()
            .map(|path| format!("{path}/"))
            .unwrap_or_default();
        let is_mount = |mount: &BackupMount| match is_one_mount {
            true => was_at(mount, &origin),
            false => mount.path.starts_with(&namespace),
        };
        let inventory = Inventory::read(reader, &client).await?;
        let (mut entries, mut rows) = (Vec::new(), Vec::new());
        for group in inventory.find(is_mount, |name| name.starts_with(prefix)).await? {
            let mount = &group.mount;
            for (name, id) in &group.secrets {
                let version = inventory.readable_version(id).map(Version::get);
                entries.push(json!({
                    "mount": mount.path, "accessor": mount.accessor, "is_mount_deleted": mount.is_deleted,
                    "name": name, "version": version,
                }));
                rows.push([
                    printed_name::format(&mount.path, mount.accessor == DEFAULT_ACCESSOR, name),
                    version.map_or_else(|| "none".to_owned(), |version| version.to_string()),
                    format!(
                        "{}{}",
                        mount.accessor,
                        if mount.is_deleted { " (deleted)" } else { "" }
                    ),
                ]);
            }
        }
        let mut summary = inventory.facts.summary;
        summary["secrets"] = entries.into();
        format.print(&summary, || table(["NAME", "ACTIVE", "MOUNT"], &rows))
    }

    pub(super) async fn recover_prefix(&self, reader: &BackupReader, format: Format) -> Result<(), CliError> {
        let client = self.connection.client()?;
        let (location, prefix) = self.locate_prefix(&client).await?;
        let origin = self.origin(&location);
        let mut inventory = Inventory::read(reader, &client).await?;
        let time = format_time_ms(inventory.facts.date_ms);
        let selection = inventory
            .find_in_one(&origin, |name| name.starts_with(prefix), format)
            .await?;
        let selection = selection.ok_or_else(|| {
            ClientError::NotFound(format!("the backup of {time} has no secret in {origin} that starts with {prefix:?}; --list shows what it has"))
        })?;
        // What was already deleted, disabled or expired must not come back with the rest.
        let readable_ids: Vec<_> = selection
            .secrets
            .values()
            .filter(|id| inventory.readable_version(id).is_some())
            .collect();
        if !self.dry_run {
            let (count, state) = (
                readable_ids.len(),
                if self.activate { "active" } else { "staged" },
            );
            self.confirmation.require(&format!(
                "Recover the secrets that start with {prefix:?} ({count}) from the backup of {time} into {location}? Each one \
                 that differs gets a new, {state} version."
            ))?;
        }
        let mut secrets = reader
            .add_values(inventory.take(readable_ids.into_iter()))
            .await?;

        let (mut entries, mut rows) = (Vec::new(), Vec::new());
        let (mut failures, mut has_staged, mut interruption) = (0, false, None);
        for (name, id) in &selection.secrets {
            let old = secrets
                .remove(id)
                .map(|(_, rows)| BackedUpVersion::from_rows(rows));
            let old = old.transpose().map_err(CliError::Invalid)?;
            let mut entry =
                json!({"name": name, "from_version": old.as_ref().map(|old| old.version().get())});
            let (outcome, text) = match old {
                None => (
                    "skipped",
                    "skipped: it had no readable version in the backup".to_owned(),
                ),
                Some(old) => {
                    let mut request = self.request(&location, name, &inventory.facts, &old);
                    (request.from_other_mount, request.skip_unchanged) =
                        (!is_at(&selection.mount, &location), true);
                    let from = old.version().get();
                    match client.recover_from_backup(&request).await {
                        Ok(response) => {
                            let (version, state) = (
                                response.version,
                                if response.is_active { "active" } else { "staged" },
                            );
                            has_staged |= !response.is_active;
                            entry["version"] = json!(Some(version).filter(|version| *version > 0));
                            entry["is_active"] = response.is_active.into();
                            match (response.is_new, self.dry_run) {
                                (false, _) => (
                                    "unchanged",
                                    format!("unchanged: {state} version {version} has that value"),
                                ),
                                (true, true) => (
                                    "planned",
                                    format!("version {from} would become a new, {state} version"),
                                ),
                                (true, false) => (
                                    "recovered",
                                    format!("version {from} is now {state} version {version}"),
                                ),
                            }
                        }
                        Err(ClientError::Invalid(reason)) => {
                            failures += 1;
                            entry["error"] = reason.as_str().into();
                            ("failed", format!("failed: {reason}"))
                        }
                        // The remaining secrets would fail too.
                        Err(error) => {
                            interruption = Some((name, error));
                            break;
                        }
                    }
                }
            };
            entry["outcome"] = outcome.into();
            entries.push(entry);
            rows.push([name.clone(), text]);
        }
        let mut summary = inventory.facts.summary;
        summary["from_mount"] = selection.mount.accessor.as_str().into();
        (summary["dry_run"], summary["secrets"]) = (self.dry_run.into(), entries.into());
        if !rows.is_empty() {
            format.print(&summary, || {
                let note = match (self.dry_run, has_staged) {
                    (true, _) => "\nNothing was changed.",
                    (false, true) => "\nReaders do not get staged versions. To make these values active, repeat this with --activate.",
                    (false, false) => "",
                };
                let (accessor, results) = (&selection.mount.accessor, table(["NAME", "RESULT"], &rows));
                format!("From the mount {accessor} in the backup of {time}, into {location}:\n{results}{note}")
            })?;
        }
        if let Some((name, error)) = interruption {
            format.warn(&format!("stopped at {name:?}; the same command continues there"));
            return Err(error.into());
        }
        match failures {
            0 => Ok(()),
            _ => Err(CliError::Invalid(format!(
                "{failures} of {} secrets cannot be recovered",
                rows.len()
            ))),
        }
    }
}

//! The KV mounts in a backup and the names of their secrets, which only a node can decrypt.

use super::reader::{BackupFacts, BackupReader};
use crate::{CliError, output::Format};
use conclave_client::{Client, store::Location};
use conclave_cluster::{
    backup::SecretTable,
    model::{NameHmac, SecretId, Version},
};
use conclave_proto::{
    messages::Base64Value,
    restore::{BackupMount, BackupName, ReadBackupNames},
    views::DEFAULT_ACCESSOR,
};
use conclave_raft::codec;
use conclave_types::plaintext::Plaintext;
use std::collections::BTreeMap;

/// The encrypted names of one request end after this many bytes.
const BATCH_BYTES: usize = 256 << 10;

pub(super) struct Inventory<'c> {
    client: &'c Client,
    pub(super) facts: BackupFacts,
    secrets: SecretTable,
    /// In path order, each with its secrets.
    mounts: Vec<(BackupMount, Vec<SecretId>)>,
}

/// Some secrets of one mount.
pub(super) struct MountSecrets {
    pub(super) mount: BackupMount,
    pub(super) secrets: BTreeMap<String, SecretId>,
}

impl<'c> Inventory<'c> {
    pub(super) async fn read(reader: &BackupReader, client: &'c Client) -> Result<Self, CliError> {
        let (facts, secrets) = reader.list().await?;
        let mut stores = BTreeMap::<NameHmac, Vec<SecretId>>::new();
        for (id, (name_key, _)) in &secrets {
            stores.entry(name_key.store).or_default().push(*id);
        }
        let mut inventory = Self {
            client,
            facts,
            secrets,
            mounts: Vec::new(),
        };
        // One name of each store identifies its mount.
        let samples: Vec<SecretId> = stores.values().map(|ids| ids[0]).collect();
        let (names, mut mounts) = inventory.decrypt(&samples).await?;
        for ids in stores.into_values() {
            if let Some(mount) = names.get(&ids[0]).and_then(|name| mounts.remove(&name.accessor)) {
                inventory.mounts.push((mount, ids));
            }
        }
        inventory
            .mounts
            .sort_by_cached_key(|(mount, _)| (mount.path.clone(), mount.is_deleted));
        Ok(inventory)
    }

    /// The matching secrets of the matching mounts. A mount without any is left out.
    pub(super) async fn find(
        &self,
        is_mount: impl Fn(&BackupMount) -> bool,
        is_name: impl Fn(&str) -> bool,
    ) -> Result<Vec<MountSecrets>, CliError> {
        let mut matches = Vec::new();
        for (mount, ids) in self.mounts.iter().filter(|(mount, _)| is_mount(mount)) {
            let names = self.decrypt(ids).await?.0.into_iter();
            let secrets: BTreeMap<_, _> = names
                .map(|(id, name)| (name.name, id))
                .filter(|(name, _)| is_name(name))
                .collect();
            if !secrets.is_empty() {
                matches.push(MountSecrets {
                    mount: mount.clone(),
                    secrets,
                });
            }
        }
        Ok(matches)
    }

    /// The matching secrets of one mount that has or had the path or accessor `origin`. The mount that is there now wins.
    pub(super) async fn find_in_one(
        &self,
        origin: &Location,
        is_name: impl Fn(&str) -> bool,
        format: Format,
    ) -> Result<Option<MountSecrets>, CliError> {
        let mut matches = self.find(|mount| was_at(mount, origin), is_name).await?;
        let current = matches.iter().position(|secrets| is_at(&secrets.mount, origin));
        let chosen = current
            .or((matches.len() == 1).then_some(0))
            .map(|index| matches.remove(index));
        let others: Vec<String> = matches
            .iter()
            .map(|other| format!("{} in {}", other.secrets.len(), other.mount.accessor))
            .collect();
        let others = others.join(", ");
        if chosen.is_none() && !others.is_empty() {
            return Err(CliError::Usage(format!(
                "the backup has matching secrets in several mounts that were at {origin} ({others}); choose one with --from ACCESSOR"
            )));
        } else if !others.is_empty() {
            format.warn(&format!(
                "the backup also has matching secrets in earlier mounts at {origin} ({others}); --from ACCESSOR recovers those"
            ));
        }
        Ok(chosen)
    }

    /// The version that was active, if it could be read when the backup was taken.
    pub(super) fn readable_version(&self, id: &SecretId) -> Option<Version> {
        let (_, rows) = self.secrets.get(id)?;
        let is_available = rows
            .record
            .as_ref()?
            .is_available(self.facts.contents.header.time_ms);
        rows.version.filter(|_| is_available)
    }

    /// Removes the rows of these secrets, for [`BackupReader::add_values`].
    pub(super) fn take<'i>(&mut self, ids: impl Iterator<Item = &'i SecretId>) -> SecretTable {
        ids.filter_map(|id| self.secrets.remove_entry(id)).collect()
    }

    /// The names of those secrets that are in KV mounts, and these mounts by accessor.
    async fn decrypt(
        &self,
        ids: &[SecretId],
    ) -> Result<(BTreeMap<SecretId, BackupName>, BTreeMap<String, BackupMount>), CliError> {
        let (mut names, mut mounts) = (BTreeMap::new(), BTreeMap::new());
        let mut pending = ids
            .iter()
            .filter_map(|id| Some((*id, self.secrets.get(id)?.1.name.as_ref()?)));
        loop {
            let (mut batch, mut bytes) = (Vec::new(), 0);
            while batch.len() < ReadBackupNames::NAMES_MAX
                && bytes < BATCH_BYTES
                && let Some((id, name)) = pending.next()
            {
                bytes += name.ciphertext.len();
                batch.push((id, name));
            }
            if batch.is_empty() {
                return Ok((names, mounts));
            }
            let request = ReadBackupNames {
                statement: self.facts.contents.statement.clone(),
                rows: Base64Value(Plaintext::new(codec::encode(&batch))),
            };
            let response = self.client.backup_names(&request).await?;
            names.extend(
                batch
                    .iter()
                    .zip(response.secrets)
                    .filter_map(|((id, _), name)| Some((*id, name?))),
            );
            mounts.extend(
                response
                    .mounts
                    .into_iter()
                    .map(|mount| (mount.accessor.clone(), mount)),
            );
        }
    }
}

/// Whether a location names this mount now.
pub(super) fn is_at(mount: &BackupMount, location: &Location) -> bool {
    match location.is_default() {
        true => mount.accessor == DEFAULT_ACCESSOR,
        false => !mount.is_deleted && mount.path == location.to_string(),
    }
}

/// Whether a location names this mount, or did so earlier, or is its accessor.
pub(super) fn was_at(mount: &BackupMount, location: &Location) -> bool {
    let path = location.to_string();
    is_at(mount, location)
        || mount.path == path
        || mount.former_paths.contains(&path)
        || location.mount.as_ref() == Some(&mount.accessor)
}

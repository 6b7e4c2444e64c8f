//! Picks one version of one secret out of the pairs of a backup.

use super::format::Pair;
use crate::{
    model::{Ciphertext, NameKey, SecretId, SecretRecord, Version, VersionRecord},
    state::{NameKeyRow, StoredValue, Table, keys},
};
use conclave_raft::codec::{self, CodecError};

/// What a backup has of one version. Each field is `None` if the backup lacks it.
#[derive(Default)]
pub struct SecretRows {
    pub secret: Option<SecretId>,
    /// The secret's encrypted name.
    pub name: Option<Ciphertext>,
    /// The number to look for. If it is `None`, it becomes that of the active version.
    pub version: Option<Version>,
    pub record: Option<VersionRecord>,
    pub value: Option<Ciphertext>,
}

impl SecretRows {
    /// Follows a name key to its secret, and then to the version and its value. The tables come in this order.
    pub(super) fn observe(&mut self, name_key: NameKey, pair: &Pair) -> Result<(), CodecError> {
        let target_version = self.version;
        let is_of_version = |secret: SecretId| {
            pair.key.starts_with(&secret.0) && keys::version_of_key(&pair.key) == target_version
        };
        match (pair.table, self.secret) {
            (Table::Place, _) if pair.key[..] == name_key.to_key()[..] => {
                self.secret = NameKeyRow::decode(&pair.value)?.record.secret;
            }
            (Table::Secret, Some(secret)) if pair.key[..] == secret.0[..] => {
                let record: SecretRecord = codec::decode(&pair.value)?;
                (self.name, self.version) = (Some(record.name), self.version.or(record.active));
            }
            (Table::Version, Some(secret)) if is_of_version(secret) => {
                self.record = Some(codec::decode(&pair.value)?);
            }
            (Table::Value, Some(secret)) if is_of_version(secret) => {
                self.value = Some(codec::decode::<StoredValue>(&pair.value)?.sealed);
            }
            _ => {}
        }
        Ok(())
    }
}

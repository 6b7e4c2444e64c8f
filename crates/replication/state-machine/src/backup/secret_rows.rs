//! Picks one version each of some secrets out of the pairs of a backup.

use super::format::Pair;
use crate::{
    model::{Ciphertext, NameHmac, NameKey, SecretId, SecretRecord, Version, VersionRecord},
    state::{NameKeyRow, StoredValue, Table, keys},
};
use conclave_raft::codec::{self, CodecError};
use std::collections::BTreeMap;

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

/// The rows of several secrets, each with its name key.
pub type SecretTable = BTreeMap<SecretId, (NameKey, SecretRows)>;

/// Adds the secret of a name key to the table, unless it is a record of the system namespace.
pub(super) fn add_named_secret(secrets: &mut SecretTable, pair: &Pair) -> Result<(), CodecError> {
    if let Ok(key) = pair.key[..].try_into()
        && let name_key = NameKey::from_key(key)
        && name_key.namespace != NameHmac::SYSTEM_NAMESPACE
        && let Some(secret) = NameKeyRow::decode(&pair.value)?.record.secret
    {
        let rows = SecretRows {
            secret: Some(secret),
            ..SecretRows::default()
        };
        secrets.insert(secret, (name_key, rows));
    }
    Ok(())
}

/// Passes a pair to the rows of the secret whose ID starts its key.
pub(super) fn observe_in_table(secrets: &mut SecretTable, pair: &Pair) -> Result<(), CodecError> {
    match pair
        .key
        .first_chunk()
        .and_then(|id| secrets.get_mut(&SecretId(*id)))
    {
        Some((name_key, rows)) => rows.observe(*name_key, pair),
        None => Ok(()),
    }
}

//! Reads of name keys in a [`StateView`]: their secrets, their audit chains and the proofs of those.

use super::{
    key_range::{Direction, KeyRange},
    row_access::Rows,
    table::Table,
    version_summaries::ForwardCursor,
    view::StateView,
};
use crate::{
    audit::{NameKeyPath, NameKeyProof, PrunedPreimage, segments},
    model::{NameHmac, NameKey, NameKeyRecord, SecretId, Tombstone},
};
use conclave_raft::codec;
use serde::{Deserialize, de::DeserializeOwned};
use std::{collections::BTreeSet, io, ops::ControlFlow};

/// The most name keys that an unused store can have. A failed read leaves one too, and apply must not scan without a
/// bound. Changing it needs a new state machine version.
const UNUSED_STORE_NAME_KEYS_MAX: usize = 10_000;

/// The current secret of a name key, and the version numbers of its former ones.
// These are the first fields of `NameKeyRecord`, and are decoded from the same row.
#[derive(Clone, PartialEq, Eq, Debug, Default, Deserialize)]
pub struct NameKeySecrets {
    /// The secret that currently has this name.
    pub secret: Option<SecretId>,
    /// Numbers that earlier secrets used here.
    pub tombstones: Vec<Tombstone>,
}

/// Whether no name key of a store has a secret or a tombstone. False if there are too many to check.
pub(crate) fn is_store_unused(rows: &impl Rows, namespace: NameHmac, store: NameHmac) -> io::Result<bool> {
    let range = KeyRange::prefix(&[namespace.0, store.0].concat());
    let (mut is_unused, mut count) = (true, 0);
    rows.scan(Table::Place, &range, Direction::Ascending, |_, row| {
        let (secrets, _) = codec::decode_prefix::<NameKeySecrets>(row)
            .map_err(|error| rows.corruption_error(Table::Place, &error.to_string()))?;
        count += 1;
        is_unused = count <= UNUSED_STORE_NAME_KEYS_MAX && secrets == NameKeySecrets::default();
        Ok(match is_unused {
            true => ControlFlow::Continue(()),
            false => ControlFlow::Break(()),
        })
    })?;
    Ok(is_unused)
}

impl StateView {
    /// Whether [`crate::command::Precondition::StoreUnused`] holds.
    pub fn is_store_unused(&self, namespace: NameHmac, store: NameHmac) -> io::Result<bool> {
        is_store_unused(self, namespace, store)
    }

    /// The secret that currently has this name key.
    pub fn secret_at(&self, name_key: &NameKey) -> io::Result<Option<SecretId>> {
        Ok(self.name_key_row_prefix::<Option<SecretId>>(name_key)?.flatten())
    }

    /// A name key's secrets; `None` if it never had a secret or an audit entry.
    pub fn name_key_secrets(&self, name_key: &NameKey) -> io::Result<Option<NameKeySecrets>> {
        self.name_key_row_prefix(name_key)
    }

    /// All name keys in a store, by the HMAC of the name. They include those that have only audit entries.
    pub fn list_name_keys(
        &self,
        namespace: NameHmac,
        store: NameHmac,
    ) -> io::Result<Vec<(NameHmac, NameKeySecrets)>> {
        self.list_name_keys_after(namespace, store, &[], None, usize::MAX)
    }

    /// Like [`Self::list_name_keys`], but only up to `limit` names whose HMAC starts with `prefix` and
    /// follows `after`.
    pub fn list_name_keys_after(
        &self,
        namespace: NameHmac,
        store: NameHmac,
        prefix: &[u8],
        after: Option<NameHmac>,
        limit: usize,
    ) -> io::Result<Vec<(NameHmac, NameKeySecrets)>> {
        let mut range = KeyRange::prefix(&[&namespace.0[..], &store.0, prefix].concat());
        if let Some(after) = after {
            range.start = [&namespace.0[..], &store.0, &after.0, &[0]].concat();
        }
        let mut cursor = self.cursor(Table::Place, &range, Direction::Ascending);
        let mut entries = Vec::new();
        while entries.len() < limit
            && let Some((key, row)) = cursor.next()?
        {
            let key = key
                .try_into()
                .map_err(|_| self.corruption_error(Table::Place, "a key is malformed"))?;
            entries.push((NameKey::from_key(key).name, self.decode_name_key_row_prefix(row)?));
        }
        Ok(entries)
    }

    /// Passes the current secret of each name key in these stores to `visit`, until that returns false. A store is the HMACs of
    /// its namespace and name. Unlike [`Self::list_name_keys`], it needs no seek for a store that follows the previous one.
    pub fn visit_secrets_in(
        &self,
        stores: &BTreeSet<(NameHmac, NameHmac)>,
        mut visit: impl FnMut(Option<SecretId>) -> bool,
    ) -> io::Result<()> {
        let cursor = self.cursor(Table::Place, &KeyRange::default(), Direction::Ascending);
        let mut rows = ForwardCursor::new(cursor);
        for (namespace, store) in stores {
            let prefix = [namespace.0, store.0].concat();
            let mut pair = rows.at_or_after(&prefix)?;
            while let Some((_, row)) = pair.filter(|(key, _)| key.starts_with(&prefix)) {
                if !visit(self.decode_name_key_row_prefix(row)?) {
                    return Ok(());
                }
                pair = rows.next()?;
            }
        }
        Ok(())
    }

    /// Whether a name key ever had an audit entry, even a pruned one. It may search audit segments, so it blocks.
    pub fn has_audit_entries(&self, name_key: &NameKey) -> io::Result<bool> {
        segments::has_audit_entries(self, *name_key)
    }

    /// The leaf preimage of a name key's last pruned audit entry. It may search audit segments, so it blocks.
    pub fn last_pruned(&self, name_key: &NameKey) -> io::Result<Option<PrunedPreimage>> {
        segments::last_pruned(self, *name_key)
    }

    /// Like [`Self::prove_name_keys`], for one name key.
    pub fn prove_name_key(&self, name_key: &NameKey) -> io::Result<NameKeyProof> {
        Ok(self.prove_name_keys(&[*name_key])?.remove(0))
    }

    /// The Merkle map's proof for each name key. Use a view at an entry that saved the roots: in any other,
    /// the map may be out of date or must be hashed first. It searches the newest audit segments, so it blocks,
    /// and one call for many name keys is much cheaper than one for each.
    pub fn prove_name_keys(&self, name_keys: &[NameKey]) -> io::Result<Vec<NameKeyProof>> {
        let paths: Vec<_> = name_keys.iter().copied().map(NameKeyPath::of).collect();
        segments::prove(self, &paths)
    }

    /// Decodes the first fields of a name key's row. The audit fields of a [`NameKeyRecord`] cover only the
    /// entries from before state machine version 12.
    pub(crate) fn name_key_row_prefix<T: DeserializeOwned>(
        &self,
        name_key: &NameKey,
    ) -> io::Result<Option<T>> {
        let row = self.row(Table::Place, &name_key.to_key())?;
        row.map(|row| self.decode_name_key_row_prefix(&row)).transpose()
    }

    fn decode_name_key_row_prefix<T: DeserializeOwned>(&self, row: &[u8]) -> io::Result<T> {
        let prefix = codec::decode_prefix(row);
        let (prefix, _) = prefix.map_err(|error| self.corruption_error(Table::Place, &error.to_string()))?;
        Ok(prefix)
    }

    fn with_chain_head(&self, name_key: NameKey, secrets: NameKeySecrets) -> io::Result<NameKeyRecord> {
        let head = segments::chain_head(self, name_key)?.unwrap_or_default();
        Ok(NameKeyRecord {
            secret: secrets.secret,
            tombstones: secrets.tombstones,
            audit_count: head.count,
            last_leaf: head.last_leaf,
        })
    }
}

#[allow(deprecated)]
impl StateView {
    /// A name key's record.
    #[deprecated(note = "searches the audit log; use `secret_at`, `name_key_secrets` or `has_audit_entries`")]
    pub fn name_key_record(&self, name_key: &NameKey) -> io::Result<Option<NameKeyRecord>> {
        let secrets = self.name_key_secrets(name_key)?;
        secrets
            .map(|secrets| self.with_chain_head(*name_key, secrets))
            .transpose()
    }

    /// The records of all name keys in a store, by the HMAC of the name.
    #[deprecated(note = "searches the audit log for each name; use `list_name_keys`")]
    pub fn name_keys(
        &self,
        namespace: NameHmac,
        store: NameHmac,
    ) -> io::Result<Vec<(NameHmac, NameKeyRecord)>> {
        self.name_keys_after(namespace, store, &[], None, usize::MAX)
    }

    /// Like [`Self::name_keys`], but only up to `limit` names whose HMAC starts with `prefix` and follows
    /// `after`.
    #[deprecated(note = "searches the audit log for each name; use `list_name_keys_after`")]
    pub fn name_keys_after(
        &self,
        namespace: NameHmac,
        store: NameHmac,
        prefix: &[u8],
        after: Option<NameHmac>,
        limit: usize,
    ) -> io::Result<Vec<(NameHmac, NameKeyRecord)>> {
        let mut records = Vec::new();
        for (name, secrets) in self.list_name_keys_after(namespace, store, prefix, after, limit)? {
            let name_key = NameKey {
                namespace,
                store,
                name,
            };
            records.push((name, self.with_chain_head(name_key, secrets)?));
        }
        Ok(records)
    }

    #[doc(hidden)]
    #[deprecated(note = "searches the audit log; use `secret_at`, `name_key_secrets` or `has_audit_entries`")]
    pub fn place(&self, name_key: &NameKey) -> io::Result<Option<NameKeyRecord>> {
        self.name_key_record(name_key)
    }

    #[doc(hidden)]
    #[deprecated(note = "searches the audit log for each name; use `list_name_keys`")]
    pub fn places(&self, namespace: NameHmac, store: NameHmac) -> io::Result<Vec<(NameHmac, NameKeyRecord)>> {
        self.name_keys(namespace, store)
    }

    #[doc(hidden)]
    #[deprecated(note = "searches the audit log for each name; use `list_name_keys_after`")]
    pub fn places_after(
        &self,
        namespace: NameHmac,
        store: NameHmac,
        prefix: &[u8],
        after: Option<NameHmac>,
        limit: usize,
    ) -> io::Result<Vec<(NameHmac, NameKeyRecord)>> {
        self.name_keys_after(namespace, store, prefix, after, limit)
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `prove_name_key`")]
    pub fn prove_place(&self, name_key: &NameKey) -> io::Result<NameKeyProof> {
        self.prove_name_key(name_key)
    }
}

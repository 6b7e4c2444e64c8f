//! The layout of a name key's row. From state machine version 8, it holds inline the fields of its secret
//! that a put changes. The put's audit entry rewrites that row anyway, and a poll then needs to read no
//! other.
//!
//! The row is a [`NameKeyRecord`], then the keys of the name key's latest audit entries that are not indexed
//! yet, then an [`InlineSecret`] if the secret has one. The secret's own row is rewritten only when another
//! field changes, so its copies of the inline fields can be stale.

use super::{row_access::Rows, rows::VersionCount, table::Table};
use crate::model::{
    AuditKey, NameHmac, NameKey, NameKeyRecord, NumberRanges, SecretId, SecretRecord, Version, VersionRecord,
};
use conclave_raft::codec::{self, CodecError};
use serde::{Deserialize, Serialize};
use serde_bytes::{ByteBuf, Bytes};
use std::{io, mem};

/// Maximum size of the inline fields, because each audit entry of the name key rewrites them. Changing it
/// needs a new state machine version.
pub(crate) const INLINE_SECRET_BYTES_MAX: usize = 512;

/// Number of audit entries per row of the index by name key. Changing it needs a new state machine version.
pub(crate) const AUDIT_KEYS_PER_ROW: usize = 8;

/// Both limits, lowered in tests.
const EFFECTIVE_LIMITS: (usize, usize) = if cfg!(test) {
    (112, 3)
} else {
    (INLINE_SECRET_BYTES_MAX, AUDIT_KEYS_PER_ROW)
};

/// The inline fields of a secret: those that a put changes, and those that the next put or read needs.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct InlineSecret {
    /// [`SecretRecord::changed_ms`].
    pub changed_ms: u64,
    /// [`SecretRecord::active`].
    pub active: Option<Version>,
    /// [`SecretRecord::used`].
    pub used: NumberRanges,
    /// [`SecretRecord::revision`].
    pub revision: u64,
    /// [`SecretRecord::sealed_revision`].
    pub sealed_revision: u64,
    /// The version count, if there are many versions.
    pub count: Option<VersionCount>,
    /// Copies of the active and the highest-numbered version.
    pub versions: Vec<(Version, VersionRecord)>,
}

impl InlineSecret {
    /// The secret's current record: its own row, overridden by the inline fields.
    pub(crate) fn merge_into(&self, stored_record: SecretRecord) -> SecretRecord {
        SecretRecord {
            changed_ms: self.changed_ms,
            active: self.active,
            used: self.used.clone(),
            revision: self.revision,
            sealed_revision: self.sealed_revision,
            ..stored_record
        }
    }

    /// Whether the secret's own row already matches `record` in all other fields, and so needs no rewrite.
    pub(crate) fn other_fields_match(stored_record: &SecretRecord, record: &SecretRecord) -> bool {
        let SecretRecord {
            place,
            name,
            metadata,
            settings,
            made_ms,
            active,
            deleted,
            changed_ms: _,
            used: _,
            revision: _,
            sealed_revision: _,
        } = stored_record;
        // Listings take the active version from the secret's own row.
        (place, active, made_ms, deleted) == (&record.place, &record.active, &record.made_ms, &record.deleted)
            && (name, metadata, settings) == (&record.name, &record.metadata, &record.settings)
    }

    /// The copy of a version's row, if there is one.
    pub(crate) fn version(&self, number: Version) -> Option<&VersionRecord> {
        let mut copies = self.versions.iter();
        copies.find_map(|(copy_number, version)| (*copy_number == number).then_some(version))
    }
}

/// A decoded name key row.
#[derive(Clone, PartialEq, Eq, Default)]
pub(crate) struct NameKeyRow {
    /// The name key's record.
    pub record: NameKeyRecord,
    /// Concatenated keys of the latest audit entries.
    records: Vec<u8>,
    /// The encoded [`InlineSecret`]; empty if there is none.
    resident: Vec<u8>,
}

impl NameKeyRow {
    /// Reads a name key's row. A missing row reads as empty.
    pub(crate) fn load<R: Rows>(rows: &R, name_key: NameKey) -> io::Result<Self> {
        let Some(row) = rows.row(Table::Place, &name_key.to_key())? else {
            return Ok(Self::default());
        };
        Self::decode(&row).map_err(|error| rows.corruption_error(Table::Place, &error.to_string()))
    }

    /// Decodes a row, leaving the inline fields encoded.
    pub(crate) fn decode(row: &[u8]) -> Result<Self, CodecError> {
        let (record, length) = codec::decode_prefix(row)?;
        let rest = &row[length..];
        if rest.is_empty() {
            return Ok(Self {
                record,
                ..Self::default()
            });
        }
        let (records, length) = codec::decode_prefix::<ByteBuf>(rest)?;
        Ok(Self {
            record,
            records: records.into_vec(),
            resident: rest[length..].to_vec(),
        })
    }

    /// Concatenated keys of the name key's latest audit entries.
    pub(crate) fn audit_keys(&self) -> &[u8] {
        &self.records
    }

    /// Appends an audit entry's key. Once there are enough for an index row, removes and returns them.
    pub(crate) fn add_audit_key(&mut self, key: AuditKey) -> Option<Vec<u8>> {
        self.records.extend_from_slice(&key.to_key());
        let is_enough = self.records.len() >= EFFECTIVE_LIMITS.1 * AuditKey::BYTES;
        is_enough.then(|| mem::take(&mut self.records))
    }

    /// The inline fields, if the name key points to `secret` and has them.
    pub(crate) fn inline_secret_of<R: Rows>(
        &self,
        rows: &R,
        secret: SecretId,
    ) -> io::Result<Option<InlineSecret>> {
        if self.record.secret == Some(secret) {
            self.inline_secret(rows)
        } else {
            Ok(None)
        }
    }

    /// The inline fields of the name key's current secret, if any.
    pub(crate) fn inline_secret<R: Rows>(&self, rows: &R) -> io::Result<Option<InlineSecret>> {
        if self.resident.is_empty() {
            return Ok(None);
        }
        let resident = codec::decode(&self.resident);
        let resident = resident.map_err(|error| rows.corruption_error(Table::Place, &error.to_string()))?;
        Ok(Some(resident))
    }

    /// Replaces the inline fields, dropping the copies of versions if they are too large. Returns whether
    /// they fit.
    pub(crate) fn set_inline_secret(&mut self, resident: &mut InlineSecret) -> bool {
        self.encode_inline_secret(resident);
        if self.resident.len() > EFFECTIVE_LIMITS.0 {
            resident.versions.clear();
            self.encode_inline_secret(resident);
        }
        let fits = self.resident.len() <= EFFECTIVE_LIMITS.0;
        if !fits {
            self.resident.clear();
        }
        fits
    }

    /// Removes the inline fields.
    pub(crate) fn clear_inline_secret(&mut self) {
        self.resident.clear();
    }

    /// Encodes the row.
    pub(crate) fn encode_into(&self, row: &mut Vec<u8>) {
        codec::encode_into(&self.record, row);
        if !(self.records.is_empty() && self.resident.is_empty()) {
            codec::encode_into(Bytes::new(&self.records), row);
            row.extend_from_slice(&self.resident);
        }
    }

    fn encode_inline_secret(&mut self, resident: &InlineSecret) {
        self.resident.clear();
        codec::encode_into(resident, &mut self.resident);
    }
}

/// The name key whose row may hold a secret's inline fields. `None` in the system namespace, where every put
/// must write the secret's own row to trigger a change notification.
pub(crate) fn inline_location(secret: &SecretRecord) -> Option<NameKey> {
    secret
        .place
        .filter(|name_key| name_key.namespace != NameHmac::SYSTEM_NAMESPACE)
}

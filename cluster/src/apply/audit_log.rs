//! Writes, indexes and prunes audit entries (rule 13).
//!
//! The action and outcome are in plaintext; the caller and its address are encrypted. The entries of one name
//! key form a hash chain. The log is limited in size, and optionally in age.

use super::{
    audit_target::AuditTarget,
    machine::Machine,
    maintenance_limits::MaintenanceLimits,
    state_machine_versions::{AUDIT_TREE, CHECKED_RETENTION, IDENTITY_INDEX, INLINE_SECRETS, LAST_PRUNED},
    tree,
};
use crate::{
    audit::{IdentityList, PrunedPreimage, leaf_hash, preimage},
    command::AuditLimitAction,
    model::{Action, AuditKey, AuditRecord, AuditStub, Ciphertext, LeaseId, NameHmac, NameKey, OutcomeKind},
    state::{AUDIT_RETENTION_STATE_KEY, AuditRetentionState, Direction, Meta, Rows, Table, keys},
};
use conclave_raft::{codec, identity::RaftId};
use std::{collections::BTreeMap, io, ops::ControlFlow};

/// The lowest allowed size limit of the audit log.
pub const AUDIT_LIMIT_BYTES_MIN: u64 = 16 * 1024;

/// At the limit, pruning frees 1/`PRUNE_DIVISOR` of it, so that gaps are few and large.
const PRUNE_DIVISOR: u64 = 16;
/// How often entries are pruned by age. The long interval keeps gaps few and large.
const AGE_CHECK_INTERVAL_MS: u64 = 60 * 60 * 1000;

/// Headroom above the limit while secret reads are rejected. Each is a divisor of the limit: rejections,
/// changes and reads for archiving are audited up to that much more.
const REJECTIONS_HEADROOM_DIVISOR: u64 = 8;
const CHANGES_HEADROOM_DIVISOR: u64 = 4;
const ARCHIVING_HEADROOM_DIVISOR: u64 = 2;

/// Whether secret reads are rejected because the audit log is full.
pub(super) fn rejects_secret_reads(machine: &Machine<'_, '_>) -> io::Result<bool> {
    exceeds_limit(machine, None)
}

/// Whether there is still space to audit reads that were rejected because the log is full.
pub(super) fn audits_rejected_reads(machine: &Machine<'_, '_>) -> io::Result<bool> {
    Ok(!exceeds_limit(machine, Some(REJECTIONS_HEADROOM_DIVISOR))?)
}

/// Whether the headroom for changes is used up too. Audited operations then fail, except those that free
/// space.
pub(super) fn is_exhausted(machine: &Machine<'_, '_>) -> io::Result<bool> {
    exceeds_limit(machine, Some(CHANGES_HEADROOM_DIVISOR))
}

/// Whether there is still space to audit reads of the audit log, which archiving needs in order to free
/// space.
pub(super) fn can_be_archived(machine: &Machine<'_, '_>) -> io::Result<bool> {
    Ok(machine.meta.retention.at_limit == AuditLimitAction::PruneArchived
        && !exceeds_limit(machine, Some(ARCHIVING_HEADROOM_DIVISOR))?)
}

/// Whether the log has reached its limit plus 1/`part` of it, and pruning cannot free space.
fn exceeds_limit(machine: &Machine<'_, '_>, part: Option<u64>) -> io::Result<bool> {
    let (audit, retention) = (machine.meta.audit, machine.meta.retention);
    let limit_bytes = retention.limit_bytes;
    let room_bytes = part.map_or(0, |part| limit_bytes / part);
    if audit.bytes < limit_bytes.saturating_add(room_bytes) {
        return Ok(false);
    }
    Ok(match retention.at_limit {
        AuditLimitAction::PruneOldest => false,
        AuditLimitAction::RefuseDisclosures => true,
        // After the limit was lowered, pruning may take many Raft entries. Each prunes more than it adds, so
        // reads can continue.
        AuditLimitAction::PruneArchived => !is_oldest_archived(machine)?,
    })
}

/// Whether the oldest remaining audit entry is archived.
fn is_oldest_archived(machine: &Machine<'_, '_>) -> io::Result<bool> {
    let archived_before = retention_state(machine)?.archived_before;
    let mut is_archived = false;
    machine.rows.scan(
        Table::Audit,
        &machine.meta.audit.remaining_range(),
        Direction::Ascending,
        |key, _| {
            is_archived = AuditKey::from_key(key).is_some_and(|key| key.index < archived_before);
            Ok(ControlFlow::Break(()))
        },
    )?;
    Ok(is_archived)
}

/// Writes the audit entry of one step.
pub(super) fn write_entry(
    machine: &mut Machine<'_, '_>,
    (position, step): (u32, u16),
    node: RaftId,
    stub: &AuditStub,
    subject: &AuditTarget,
    outcome: OutcomeKind,
) -> io::Result<()> {
    #[cfg(feature = "planted-faults")]
    if conclave_raft::planted::is_planted("unrecorded-disclosures")
        && stub.action == Action::Get
        && machine.position.index.is_multiple_of(50)
    {
        return Ok(());
    }
    let key = AuditKey {
        index: machine.position.index,
        position,
        step,
    };
    let record = AuditRecord {
        time_ms: machine.now_ms(),
        action: stub.action,
        outcome,
        place: subject.place,
        secret: subject.secret,
        version: subject.version,
        node,
        principal: stub.principal,
        attempts: subject.attempts,
        place_count: 0,
        previous_leaf: [0; 32],
        commitment: stub.commitment,
        sealed: stub.sealed.clone(),
    };
    if machine.meta.rules_version >= IDENTITY_INDEX {
        machine.identities.add(key, stub.identities.as_deref());
    }
    append(machine, key, record)
}

/// Indexes the current Raft entry's audit entries by identity.
pub(super) fn write_identity_index(machine: &mut Machine<'_, '_>) {
    let identities = std::mem::take(&mut machine.identities);
    machine.meta.audit.bytes += identities.write(machine.rows, machine.position.index);
}

/// The age limit and archive progress of the audit log.
pub(super) fn retention_state(machine: &Machine<'_, '_>) -> io::Result<AuditRetentionState> {
    let keeping = machine.rows.get(Table::Meta, AUDIT_RETENTION_STATE_KEY)?;
    Ok(keeping.unwrap_or_default())
}

/// Prunes the oldest audit entries if the log is at its size limit or they are too old, and writes a gap
/// entry. `recorded_bytes` is what the current Raft entry added to the audit log.
pub(super) fn prune(machine: &mut Machine<'_, '_>, recorded_bytes: u64) -> io::Result<()> {
    let (now_ms, entry_index) = (machine.now_ms(), machine.position.index);
    let keeping = retention_state(machine)?;
    let kept_from_ms = keeping.keep_ms.filter(|_| keeping.look_ms <= now_ms);
    let kept_from_ms = kept_from_ms.map(|keep_ms| now_ms.saturating_sub(keep_ms));
    let mut excess_bytes = excess_bytes(machine.meta);
    let excess_at_first = excess_bytes;
    machine.meta.audit.pruning = excess_bytes > 0;
    if excess_bytes == 0 && kept_from_ms.is_none() {
        return Ok(());
    }
    // A Raft entry never prunes its own audit entries.
    let first_kept = match machine.meta.retention.at_limit {
        AuditLimitAction::PruneArchived => entry_index.min(keeping.archived_before),
        AuditLimitAction::PruneOldest | AuditLimitAction::RefuseDisclosures => entry_index,
    };
    let rules = machine.meta.rules_version;
    let portion = MaintenanceLimits::for_version(rules).pruned + 2 * machine.recorded;
    // New audit entries may be far larger than old ones, so a small portion must also keep up in bytes.
    let portion_bytes = if rules >= CHECKED_RETENTION {
        2 * recorded_bytes
    } else {
        0
    };
    let is_portion_done = |records: usize, bytes: u64| records as u64 >= portion && bytes >= portion_bytes;
    let mut pruned_bytes = 0;
    let mut pruned: Vec<(AuditKey, AuditRecord, u64)> = Vec::new();
    let mut identity_lists = BTreeMap::new();
    machine.rows.scan(
        Table::Audit,
        &machine.meta.audit.remaining_range(),
        Direction::Ascending,
        |key, row| {
            let mut size_bytes = (key.len() + row.len()) as u64;
            let key = AuditKey::from_key(key)
                .ok_or_else(|| machine.rows.corruption_error(Table::Audit, "a key is malformed"))?;
            let record: AuditRecord = machine.rows.decode(Table::Audit, row)?;
            // The audit entries of one Raft entry are pruned together, because the indexes refer to Raft
            // entries.
            let begins_entry = pruned.last().is_none_or(|(last, ..)| last.index != key.index);
            let is_young = kept_from_ms.is_none_or(|from_ms| record.time_ms >= from_ms);
            let is_enough = (excess_bytes == 0 && is_young) || is_portion_done(pruned.len(), pruned_bytes);
            if begins_entry && (is_enough || key.index >= first_kept) {
                return Ok(ControlFlow::Break(()));
            }
            if begins_entry
                && rules >= IDENTITY_INDEX
                && let Some(list) = IdentityList::load(&*machine.rows, key.index)?
            {
                size_bytes += list.bytes;
                identity_lists.insert(key.index, list);
            }
            excess_bytes = excess_bytes.saturating_sub(size_bytes);
            pruned_bytes += size_bytes;
            pruned.push((key, record, size_bytes));
            Ok(ControlFlow::Continue(()))
        },
    )?;
    let is_all = !is_portion_done(pruned.len(), pruned_bytes);
    // Gap entries alone are not pruned by age: each would be replaced by a new one, endlessly.
    if is_all && excess_at_first == 0 && pruned.iter().all(|(_, record, _)| record.action == Action::Prune) {
        pruned.clear();
    }
    if is_all && kept_from_ms.is_some() {
        let look_ms = now_ms.saturating_add(AGE_CHECK_INTERVAL_MS);
        let keeping = AuditRetentionState { look_ms, ..keeping };
        machine.rows.put(Table::Meta, AUDIT_RETENTION_STATE_KEY, &keeping);
    }
    machine.meta.audit.pruning = excess_bytes > 0;
    machine.growth.pruned_until_ms = pruned.last().map(|(_, record, _)| record.time_ms);
    // A pruned gap entry's count carries over to the new one.
    let mut gap: u32 = 0;
    let mut last_pruned = BTreeMap::new();
    for (key, record, size_bytes) in &pruned {
        gap = gap.saturating_add(if record.action == Action::Prune {
            record.attempts
        } else {
            1
        });
        machine.rows.delete(Table::Audit, &key.to_key());
        for (table, index_key) in index_keys(*key, record) {
            machine.rows.delete(table, &index_key);
        }
        if let Some(list) = identity_lists.remove(&key.index) {
            list.delete(machine.rows, key.index);
        }
        machine.meta.audit.bytes -= size_bytes;
        machine.meta.audit.records -= 1;
        machine.meta.audit.pruned_through = Some(*key);
        last_pruned.extend(record.place.map(|place| (place, (key, record))));
    }
    if machine.meta.rules_version >= LAST_PRUNED {
        for (place, (key, record)) in last_pruned {
            let pruned = PrunedPreimage(preimage(*key, record));
            machine.rows.put(Table::LastPruned, &place.to_key(), &pruned);
        }
    }
    if gap == 0 {
        Ok(())
    } else {
        append_gap(machine, gap)
    }
}

/// How many bytes to prune: none below the limit, then enough to free 1/`PRUNE_DIVISOR` of it.
fn excess_bytes(meta: &Meta) -> u64 {
    let (audit, limit_bytes) = (meta.audit, meta.retention.limit_bytes);
    let part_bytes = limit_bytes / PRUNE_DIVISOR;
    let full_bytes = match meta.retention.at_limit {
        AuditLimitAction::RefuseDisclosures => return 0,
        AuditLimitAction::PruneOldest => limit_bytes,
        // Start pruning early, because secret reads are rejected at the limit itself.
        AuditLimitAction::PruneArchived => limit_bytes - part_bytes,
    };
    if audit.pruning || audit.bytes > full_bytes {
        audit.bytes.saturating_sub(full_bytes - part_bytes)
    } else {
        0
    }
}

fn append_gap(machine: &mut Machine<'_, '_>, records: u32) -> io::Result<()> {
    let key = AuditKey {
        index: machine.position.index,
        position: u32::MAX,
        step: u16::MAX,
    };
    let record = AuditRecord {
        time_ms: machine.now_ms(),
        action: Action::Prune,
        outcome: OutcomeKind::Done,
        place: None,
        secret: None,
        version: None,
        node: RaftId(0),
        principal: NameHmac::NONE,
        attempts: records,
        place_count: 0,
        previous_leaf: [0; 32],
        commitment: [0; 32],
        sealed: Ciphertext::nothing(),
    };
    append(machine, key, record)
}

fn append(machine: &mut Machine<'_, '_>, key: AuditKey, mut record: AuditRecord) -> io::Result<()> {
    let mut at = record
        .place
        .map(|place| machine.take_name_key_row(place))
        .transpose()?;
    if let Some(at) = &mut at {
        at.record.audit_count += 1;
        record.place_count = at.record.audit_count;
        record.previous_leaf = at.record.last_leaf;
    }
    let rules = machine.meta.rules_version;
    let (has_tree, is_each_indexed) = (rules >= AUDIT_TREE, rules < INLINE_SECRETS);
    let leaf = if has_tree {
        leaf_hash(&preimage(key, &record))
    } else {
        leaf_hash(&codec::encode(&record))
    };
    if let (Some(place), Some(mut at)) = (record.place, at) {
        at.record.last_leaf = leaf;
        if !is_each_indexed && let Some(together) = at.add_audit_key(key) {
            let index_key = [&place.to_key()[..], &key.to_key()].concat();
            machine
                .rows
                .put_new_bytes(Table::AuditByPlace, &index_key, &together);
        }
        machine.put_name_key_row(place, at);
    }
    if has_tree {
        tree::add(machine, leaf, record.place)?;
    }
    let by_place = record.place.filter(|_| is_each_indexed);
    let by_place = by_place.map(|place| name_key_index_key(key, place));
    let by_lease = record.lease().map(|lease| lease_index_key(key, lease));
    for (table, index_key) in by_place.into_iter().chain(by_lease) {
        machine.rows.put_new_bytes(table, &index_key, &[]);
    }
    // Most audit entries of one Raft entry share these fields, and thus their index keys.
    let kind = (record.principal, record.action, record.outcome);
    if machine.last_indexed.replace(kind) != Some(kind) {
        for (table, index_key) in entry_index_keys(key, &record) {
            machine.rows.put_new_bytes(table, &index_key, &[]);
        }
    }
    let row_key = key.to_key();
    let row_bytes = machine.rows.put_new(Table::Audit, &row_key, &record);
    machine.meta.audit.bytes += (row_key.len() + row_bytes) as u64;
    machine.meta.audit.records += 1;
    machine.recorded += 1;
    Ok(())
}

/// All index keys that an audit entry may have.
fn index_keys(key: AuditKey, record: &AuditRecord) -> impl Iterator<Item = (Table, Vec<u8>)> {
    let by_place = record.place.map(|place| name_key_index_key(key, place));
    let by_lease = record.lease().map(|lease| lease_index_key(key, lease));
    let of_entry = entry_index_keys(key, record);
    by_place.into_iter().chain(by_lease).chain(of_entry)
}

/// From state machine version 8, only one audit entry in eight has this key.
fn name_key_index_key(key: AuditKey, place: NameKey) -> (Table, Vec<u8>) {
    let prefix = keys::audit_name_key_prefix(&place);
    (Table::AuditByPlace, [&prefix[..], &key.to_key()].concat())
}

fn lease_index_key(key: AuditKey, lease: LeaseId) -> (Table, Vec<u8>) {
    let prefix = keys::audit_lease_prefix(lease);
    (Table::AuditByLease, [&prefix[..], &key.to_key()].concat())
}

/// The indexes by principal and by kind refer only to the Raft entry, because many of its audit entries share
/// those fields. Few share a name key or a lease.
fn entry_index_keys(key: AuditKey, record: &AuditRecord) -> [(Table, Vec<u8>); 2] {
    let entry = key.index.to_be_bytes();
    let of_principal = keys::audit_principal_prefix(record.principal);
    let of_kind = keys::audit_kind_prefix(record.action, record.outcome);
    [
        (Table::AuditByPrincipal, [&of_principal[..], &entry].concat()),
        (Table::AuditByKind, [&of_kind[..], &entry].concat()),
    ]
}

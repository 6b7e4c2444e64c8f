//! Updates the audit log's Merkle tree and the Merkle map of name keys, and saves both roots on request.
//!
//! The map is updated lazily, because most audit entries concern the same few name keys. It is fully updated
//! only when its root is saved. To keep that from stalling every node, the requester first spreads the updates
//! over several Raft entries (`MapPlaces`). From state machine version 12 the map's hashes are only in memory.
//! Before it, the map and a bounded set of outdated name keys are stored.

use super::{
    machine::Machine,
    maintenance_limits::{MAPPED_PER_ENTRY_MAX, MaintenanceLimits},
    state_machine_versions::{AUDIT_TREE, CHECKED_RETENTION, FETCH, INLINE_SECRETS},
};
use crate::{
    audit::{
        AuditTree, HASH_BYTES, NameKeyLeaf, NameKeyPath, RETAINED_TILE, SavedRoots, TILE_HASHES, leaf_hash,
        preimage, stored_map,
    },
    command::{Command, StepResult},
    model::{AuditKey, AuditRecord, NameKey, NameKeyRecord},
    state::{AUDIT_TREE_KEY, AuditMeta, AuditTreeMeta, Direction, KeyRange, Rows, Table, keys},
};
use std::{collections::BTreeMap, io, ops::ControlFlow};
use tlog_tiles::Tile;

/// An audit log up to this size is added to the tree when the tree starts, so that it covers a new cluster's
/// first entries. A larger log is treated as pruned.
const ADOPTED_AUDIT_BYTES_MAX: u64 = 4 * 1024 * 1024;
/// Maximum number of outdated name keys in the map, by the state machine version from which it applies.
const OUTDATED_NAME_KEYS_MAX: [(u32, u64); 3] = [
    (INLINE_SECRETS, 24 * 1024),
    (FETCH, 16 * 1024),
    (AUDIT_TREE, 1024),
];
/// Number of saved pairs of roots.
const SAVED_ROOTS_MAX: u64 = 1024;
const DAY_MS: u64 = 24 * 60 * 60 * 1000;
/// The leaves of pruned audit entries are deleted once there are this many.
const PRUNED_LEAVES: u64 = 16 * TILE_HASHES;

/// Has this entry update one more portion of the map.
pub(super) fn request_map_update(machine: &mut Machine<'_, '_>) -> StepResult {
    machine.growth.map_portions += 1;
    StepResult::Done
}

/// Has this entry save the roots. A caller's command also retains a view of that state, for its proofs.
pub(super) fn request_roots(machine: &mut Machine<'_, '_>, command: &Command) -> StepResult {
    machine.growth.keep_roots = true;
    if !command.is_internal() {
        machine.rows.request_view();
    }
    StepResult::Done
}

/// Starts the tree, with the existing audit entries if there are few.
pub(super) fn begin(machine: &mut Machine<'_, '_>) -> io::Result<()> {
    let mut tree = AuditTreeMeta::default();
    let audit = machine.meta.audit;
    let mut records: Vec<(AuditKey, AuditRecord)> = Vec::new();
    if audit.pruned_through.is_some() || audit.bytes > ADOPTED_AUDIT_BYTES_MAX {
        tree.gone_until_ms = machine.now_ms();
    } else {
        let rows = &machine.rows;
        rows.scan(
            Table::Audit,
            &KeyRange::default(),
            Direction::Ascending,
            |key, row| {
                let key = AuditKey::from_key(key)
                    .ok_or_else(|| rows.corruption_error(Table::Audit, "a key is malformed"))?;
                records.push((key, rows.decode(Table::Audit, row)?));
                Ok(ControlFlow::Continue(()))
            },
        )?;
    }
    // Before the tree, the per-name chains used a different hash, so they are rebuilt.
    let mut last_leaves: BTreeMap<NameKey, [u8; HASH_BYTES]> = BTreeMap::new();
    for records in records.chunk_by_mut(|(current, _), (next, _)| current.index == next.index) {
        let mut leaves = Vec::with_capacity(records.len());
        for (key, record) in &mut *records {
            if let Some(name_key) = record.place {
                record.previous_leaf = last_leaves.get(&name_key).copied().unwrap_or_default();
            }
            let leaf = leaf_hash(&preimage(*key, record));
            last_leaves.extend(record.place.map(|name_key| (name_key, leaf)));
            machine.rows.put(Table::Audit, &key.to_key(), record);
            leaves.push(leaf);
        }
        let entry = records[0].0.index;
        if entry == machine.position.index {
            // The current Raft entry may add more leaves.
            machine.growth.leaves = leaves;
        } else {
            add_leaves(machine, &mut tree, entry, &leaves)?;
        }
    }
    machine.rows.put(Table::Meta, AUDIT_TREE_KEY, &tree);
    for (name_key, last_leaf) in last_leaves {
        let record = NameKeyRecord {
            last_leaf,
            ..machine.name_key_record(name_key)?
        };
        machine.put_name_key_record(name_key, record)?;
        mark_outdated(machine, name_key)?;
    }
    Ok(())
}

/// Queues the leaf of a new audit entry, before state machine version 12.
pub(super) fn add(
    machine: &mut Machine<'_, '_>,
    leaf: [u8; HASH_BYTES],
    name_key: Option<NameKey>,
) -> io::Result<()> {
    machine.growth.leaves.push(leaf);
    name_key.map_or(Ok(()), |name_key| mark_outdated(machine, name_key))
}

/// The tree's counters, without the current Raft entry's pending leaves.
pub(super) fn stored_meta(machine: &Machine<'_, '_>) -> io::Result<AuditTreeMeta> {
    Ok(machine.rows.get(Table::Meta, AUDIT_TREE_KEY)?.unwrap_or_default())
}

/// Applies the pending changes to the tree and the map at the end of a Raft entry.
pub(super) fn apply_pending(machine: &mut Machine<'_, '_>) -> io::Result<()> {
    let growth = std::mem::take(&mut machine.growth);
    let before = stored_meta(machine)?;
    let mut tree = before;
    add_leaves(machine, &mut tree, machine.position.index, &growth.leaves)?;
    tree.gone_until_ms = growth.pruned_until_ms.unwrap_or(tree.gone_until_ms);
    if has_leaves_to_delete(&tree, &machine.meta.audit) {
        // One tile, plus twice the leaves that this entry added.
        let portion = (1 + 2 * machine.audit_entry_count / TILE_HASHES) * TILE_HASHES;
        let end = first_needed_leaf(&tree, &machine.meta.audit) - (PRUNED_LEAVES - TILE_HASHES);
        let end = end.min(tree.first_leaf + portion);
        delete_leaves(machine, &mut tree, end)?;
    }
    if growth.keep_roots {
        let map_root = machine.rows.chain_heads().root()?;
        save_roots(machine, &mut tree, map_root)?;
    } else if growth.map_portions > 0 {
        let buckets = requested_map_updates(machine, growth.map_portions);
        machine.rows.chain_heads().rehash(buckets as usize)?;
    } else if !machine.rows.is_catching_up {
        machine.rows.chain_heads().rehash_after_load()?;
    }
    if tree != before {
        machine.rows.put(Table::Meta, AUDIT_TREE_KEY, &tree);
    }
    Ok(())
}

/// Whether a Raft entry would delete leaves of pruned audit entries, from state machine version 12. One Raft
/// entry can prune far more audit entries than it may delete leaves.
pub(crate) fn has_leaves_to_delete(tree: &AuditTreeMeta, audit: &AuditMeta) -> bool {
    first_needed_leaf(tree, audit) >= tree.first_leaf + PRUNED_LEAVES
}

/// The start of the tile of the first remaining audit entry. The remaining entries have the last leaves, unless
/// they predate the tree.
fn first_needed_leaf(tree: &AuditTreeMeta, audit: &AuditMeta) -> u64 {
    tree.size.saturating_sub(audit.records) / TILE_HASHES * TILE_HASHES
}

/// Ends the updates of the stored map, and returns the number of leaves.
pub(super) fn freeze_map(machine: &mut Machine<'_, '_>) -> io::Result<u64> {
    let tree = AuditTreeMeta {
        changed_places: 0,
        ..stored_meta(machine)?
    };
    machine.rows.put(Table::Meta, AUDIT_TREE_KEY, &tree);
    Ok(tree.size)
}

/// Like [`apply_pending`], up to and including the Raft entry that raises the version to 12.
pub(super) fn apply_pending_with_stored_map(machine: &mut Machine<'_, '_>) -> io::Result<()> {
    let growth = std::mem::take(&mut machine.growth);
    let is_requested = growth.keep_roots || growth.map_portions > 0;
    if growth.leaves.is_empty() && growth.outdated_name_keys == 0 && !is_requested {
        return Ok(());
    }
    let mut tree = stored_meta(machine)?;
    let entry = machine.position.index;
    add_leaves(machine, &mut tree, entry, &growth.leaves)?;
    tree.changed_places += growth.outdated_name_keys;
    let is_in_force = |(rules, _): &&(u32, u64)| machine.meta.rules_version >= *rules;
    let limit = OUTDATED_NAME_KEYS_MAX
        .iter()
        .find(is_in_force)
        .map_or(0, |(_, limit)| *limit);
    let due = if growth.keep_roots {
        tree.changed_places
    } else {
        let excess = tree.changed_places.saturating_sub(limit);
        let requested_updates = requested_map_updates(machine, growth.map_portions);
        excess.max(requested_updates).min(tree.changed_places)
    };
    // Start at a pseudorandom path, so that hot name keys are not always the ones updated.
    let from = growth.leaves.last().copied().unwrap_or_default();
    update_name_keys(machine, &mut tree, due, from)?;
    if let Some(pruned_until_ms) = growth.pruned_until_ms {
        tree.gone_until_ms = pruned_until_ms;
        prune(machine, &mut tree)?;
    }
    if growth.keep_roots {
        let map_root = stored_map::root(&*machine.rows)?;
        save_roots(machine, &mut tree, map_root)?;
    }
    machine.rows.put(Table::Meta, AUDIT_TREE_KEY, &tree);
    Ok(())
}

/// How many name keys or buckets to update for this many `MapPlaces` steps.
fn requested_map_updates(machine: &Machine<'_, '_>, steps: u64) -> u64 {
    let portion = MaintenanceLimits::for_version(machine.meta.rules_version).map_updates;
    (steps * portion).min(MAPPED_PER_ENTRY_MAX)
}

fn mark_outdated(machine: &mut Machine<'_, '_>, name_key: NameKey) -> io::Result<()> {
    let path = NameKeyPath::of(name_key);
    if !machine.rows.contains(Table::ChangedPlace, &path.0)? {
        machine.rows.put(Table::ChangedPlace, &path.0, &name_key);
        machine.growth.outdated_name_keys += 1;
    }
    Ok(())
}

fn add_leaves(
    machine: &mut Machine<'_, '_>,
    tree: &mut AuditTreeMeta,
    entry: u64,
    leaves: &[[u8; HASH_BYTES]],
) -> io::Result<()> {
    if leaves.is_empty() {
        return Ok(());
    }
    let before = tree.size;
    let row = [&before.to_be_bytes()[..], leaves.as_flattened()].concat();
    let key = keys::tree_key(0, entry);
    machine.rows.put_new_bytes(Table::AuditTree, &key, &row);
    tree.size += leaves.len() as u64;
    for level in 1.. {
        let full = full_tiles(before, level)..full_tiles(tree.size, level);
        if full.is_empty() {
            break;
        }
        for number in full {
            let tile = AuditTree::new(&*machine.rows, tree).tile(level - 1, number)?;
            let tile = tile.ok_or_else(|| {
                machine
                    .rows
                    .corruption_error(Table::AuditTree, "a tile is missing")
            })?;
            let hash = Tile::subtree_hash(&tile).0;
            let key = keys::tree_key(level, number);
            machine.rows.put_new_bytes(Table::AuditTree, &key, &hash);
        }
    }
    Ok(())
}

/// Updates up to `limit` outdated name keys in the map, starting at the path `from`.
fn update_name_keys(
    machine: &mut Machine<'_, '_>,
    tree: &mut AuditTreeMeta,
    limit: u64,
    from: [u8; HASH_BYTES],
) -> io::Result<()> {
    let mut outdated_keys: Vec<(NameKeyPath, NameKey)> = Vec::new();
    let before = KeyRange {
        start: Vec::new(),
        end: Some(from.to_vec()),
    };
    for range in [KeyRange::from(from.to_vec()), before] {
        if outdated_keys.len() as u64 >= limit {
            break;
        }
        let rows = &machine.rows;
        rows.scan(Table::ChangedPlace, &range, Direction::Ascending, |path, row| {
            let path = path.try_into().map(NameKeyPath);
            let path = path.map_err(|_| rows.corruption_error(Table::ChangedPlace, "a key is malformed"))?;
            outdated_keys.push((path, rows.decode(Table::ChangedPlace, row)?));
            Ok(if (outdated_keys.len() as u64) < limit {
                ControlFlow::Continue(())
            } else {
                ControlFlow::Break(())
            })
        })?;
    }
    outdated_keys.sort_unstable();
    let mut leaves = Vec::with_capacity(outdated_keys.len());
    for (path, name_key) in outdated_keys {
        let record = machine.name_key_record(name_key)?;
        leaves.push(NameKeyLeaf::new(path, record.audit_count, &record.last_leaf));
        machine.rows.delete(Table::ChangedPlace, &path.0);
    }
    tree.changed_places -= leaves.len() as u64;
    stored_map::write(machine.rows, &leaves)
}

fn save_roots(
    machine: &mut Machine<'_, '_>,
    tree: &mut AuditTreeMeta,
    map_root: [u8; HASH_BYTES],
) -> io::Result<()> {
    let rows = &machine.rows;
    let stored_tree = AuditTree::new(&**rows, tree);
    let root = stored_tree.root(tree.size)?;
    let first = match machine.meta.audit.pruned_through {
        Some(last_pruned) => stored_tree.first_leaf_after(last_pruned.index)?,
        None => 0,
    };
    let roots = SavedRoots {
        time_ms: machine.now_ms(),
        size: tree.size,
        first,
        gone_until_ms: tree.gone_until_ms,
        tree: root.ok_or_else(|| rows.corruption_error(Table::AuditTree, "a tile is missing"))?,
        places: map_root,
    };
    let key = machine.position.index.to_be_bytes();
    machine.rows.put_new(Table::AuditRoots, &key, &roots);
    tree.roots += 1;
    if tree.roots > SAVED_ROOTS_MAX {
        evict_roots(machine, tree)?;
    }
    Ok(())
}

/// Deletes one saved pair of roots, and the tile that only it needed. The last pair of each day stays
/// longest, so that a flood of requests cannot evict the checkpoints that auditors hold.
fn evict_roots(machine: &mut Machine<'_, '_>, tree: &mut AuditTreeMeta) -> io::Result<()> {
    let all_roots = saved_roots(machine, 0, u64::MAX)?;
    let day = |position: usize| all_roots[position].1.time_ms / DAY_MS;
    let tile = |position: usize| all_roots[position].1.size / TILE_HASHES;
    let last = all_roots.len() - 1;
    let victim = (0..last).find(|&position| day(position) == day(position + 1));
    let victim = victim.unwrap_or(0);
    machine.rows.delete(Table::AuditRoots, &all_roots[victim].0);
    tree.roots -= 1;
    let is_alone = (0..=last).all(|other| other == victim || tile(other) != tile(victim));
    if is_alone {
        let key = keys::tree_key(RETAINED_TILE, tile(victim));
        machine.rows.delete(Table::AuditTree, &key);
    }
    Ok(())
}

/// Deletes the leaves before the tile of the first remaining audit entry, which no proof needs.
fn prune(machine: &mut Machine<'_, '_>, tree: &mut AuditTreeMeta) -> io::Result<()> {
    let Some(pruned_through) = machine.meta.audit.pruned_through else {
        return Ok(());
    };
    let stored_tree = AuditTree::new(&*machine.rows, tree);
    let first_left = stored_tree.first_leaf_after(pruned_through.index)? / TILE_HASHES * TILE_HASHES;
    if first_left < tree.first_leaf + PRUNED_LEAVES {
        return Ok(());
    }
    // Delete only the oldest tile. All of them would be thousands of rows in one Raft entry.
    let first_left = if machine.meta.rules_version >= CHECKED_RETENTION {
        first_left - (PRUNED_LEAVES - TILE_HASHES)
    } else {
        first_left
    };
    delete_leaves(machine, tree, first_left)
}

/// Deletes the leaves before `first_left`, which starts a tile. A tile in which a saved tree ends stays, for
/// consistency proofs.
fn delete_leaves(machine: &mut Machine<'_, '_>, tree: &mut AuditTreeMeta, first_left: u64) -> io::Result<()> {
    let stored_tree = AuditTree::new(&*machine.rows, tree);
    let pruned_entries = stored_tree.entries_before(first_left)?;
    let mut retained_tiles = BTreeMap::new();
    for (_, roots) in saved_roots(machine, tree.first_entry, first_left)? {
        let ends_within_a_tile = !roots.size.is_multiple_of(TILE_HASHES);
        if ends_within_a_tile && (tree.first_leaf..first_left).contains(&roots.size) {
            let number = roots.size / TILE_HASHES;
            retained_tiles.extend(stored_tree.tile(0, number)?.map(|tile| (number, tile)));
        }
    }
    for entry in pruned_entries {
        machine.rows.delete(Table::AuditTree, &keys::tree_key(0, entry));
        tree.first_entry = entry + 1;
    }
    for (number, tile) in retained_tiles {
        let key = keys::tree_key(RETAINED_TILE, number);
        machine.rows.put_new_bytes(Table::AuditTree, &key, &tile);
    }
    tree.first_leaf = first_left;
    Ok(())
}

/// The roots with fewer than `end_size` leaves that were saved from the Raft entry `first_entry` on, with their
/// keys, oldest first.
fn saved_roots(
    machine: &Machine<'_, '_>,
    first_entry: u64,
    end_size: u64,
) -> io::Result<Vec<(Vec<u8>, SavedRoots)>> {
    let (rows, mut all_roots) = (&machine.rows, Vec::new());
    rows.scan(
        Table::AuditRoots,
        &KeyRange::from(first_entry.to_be_bytes().to_vec()),
        Direction::Ascending,
        |key, row| {
            let roots: SavedRoots = rows.decode(Table::AuditRoots, row)?;
            if roots.size >= end_size {
                return Ok(ControlFlow::Break(()));
            }
            all_roots.push((key.to_vec(), roots));
            Ok(ControlFlow::Continue(()))
        },
    )?;
    Ok(all_roots)
}

/// Number of full tiles at `level - 1` in a tree of this size.
fn full_tiles(size: u64, level: u8) -> u64 {
    size.checked_shr(u32::from(level) * TILE_HASHES.ilog2())
        .unwrap_or(0)
}

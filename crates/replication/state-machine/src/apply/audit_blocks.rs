//! Appends audit entries to blocks, from state machine version 12. The audit entries of one Raft entry form
//! one block, and the heads of the per-name hash chains are in memory and in a file, so an audit entry writes
//! no row of its own.

use super::{machine::Machine, tree};
use crate::{
    audit::{
        NameKeyPath, leaf_hash, preimage,
        segments::{Block, BlockBuilder, ChainHead},
    },
    model::{AuditKey, AuditRecord, NameHmac, NameKey},
    state::{NameKeyRow, Rows, Table},
};
use std::io;

/// The block of the Raft entry that is being applied.
pub(super) struct PendingBlock {
    builder: BlockBuilder,
    first_leaf: u64,
}

/// Starts the current Raft entry's block. Returns `None` up to and including the Raft entry that raises the
/// version to 12, because one Raft entry's audit entries must all be stored in the same way.
pub(super) fn begin(machine: &Machine<'_, '_>) -> io::Result<Option<PendingBlock>> {
    if machine.rows.audit_segments().meta().is_none() {
        return Ok(None);
    }
    Ok(Some(PendingBlock {
        builder: BlockBuilder::default(),
        first_leaf: tree::stored_meta(machine)?.size,
    }))
}

/// Adds an audit entry to its name key's hash chain, to the Merkle tree's pending leaves and to the block.
pub(super) fn append(
    machine: &mut Machine<'_, '_>,
    key: AuditKey,
    mut record: AuditRecord,
    identities: Option<&[NameHmac]>,
) -> io::Result<()> {
    assert_eq!(
        machine.open_attempts, 0,
        "blocks and chain heads cannot be rolled back"
    );
    let mut chain = None;
    if let Some(name_key) = record.place {
        let path = NameKeyPath::of(name_key);
        let previous = previous_head(machine, name_key, path)?;
        record.place_count = previous.count + 1;
        record.previous_leaf = previous.last_leaf;
        chain = Some(path);
    }
    let leaf = leaf_hash(&preimage(key, &record));
    let block = machine.block.as_mut().expect("the caller checked for a block");
    if let Some(path) = chain {
        let head = ChainHead {
            count: record.place_count,
            last_leaf: leaf,
        };
        let leaf_index = block.first_leaf + machine.audit_entry_count;
        machine.rows.chain_heads().set(path, head, leaf_index);
    }
    machine.growth.leaves.push(leaf);
    machine.meta.audit.bytes += block.builder.push(key, &record, identities);
    machine.meta.audit.records += 1;
    machine.audit_entry_count += 1;
    Ok(())
}

/// The head that a name key's next audit entry refers to; all zeros before its first one.
fn previous_head(
    machine: &mut Machine<'_, '_>,
    name_key: NameKey,
    path: NameKeyPath,
) -> io::Result<ChainHead> {
    if let Some(head) = machine.rows.chain_head(path)? {
        return Ok(head);
    }
    // Until the heads are imported, the row has the head from before version 12. Afterwards, a name key
    // without a head has only zeros there.
    let frozen_record = machine.name_key_record(name_key)?;
    if frozen_record.audit_count == 0 && !machine.rows.contains(Table::Place, &name_key.to_key())? {
        // Exports find the name keys that have audit entries by scanning these rows.
        machine.put_name_key_row(name_key, NameKeyRow::default());
    }
    Ok(ChainHead {
        count: frozen_record.audit_count,
        last_leaf: frozen_record.last_leaf,
    })
}

/// Ends the current Raft entry's block. Returns `None` if it has no audit entry.
pub(super) fn finish(machine: &mut Machine<'_, '_>) -> Option<Block> {
    let block = machine.block.take().filter(|block| !block.builder.is_empty())?;
    let (index, now_ms) = (machine.position.index, machine.now_ms());
    Some(block.builder.finish(index, now_ms, block.first_leaf))
}

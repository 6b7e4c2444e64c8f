//! Reads a name key's chain head, last pruned entry and map proof as of a view.
//!
//! The heads in memory belong to apply and move on, so a view has to find the newer ones in its segments. It
//! looks there first, newest first, then in the heads file or the pruned file, then in the legacy rows. All
//! of this can read many blocks: call it from a thread that may block.

use super::{
    Block, ChainHead, ChainHeads, HeadsFile, MapHashes, MapNode, Segment, bucket_of,
    first_segment_after_heads, name_key_index_key, path_prefixes, read_pruned,
};
use crate::{
    audit::{NameKeyLeaf, NameKeyPath, NameKeyProof, PrunedPreimage, name_key_map, preimage, stored_map},
    model::{AuditKey, AuditRecord, NameKey, NameKeyRecord},
    state::{NameKeyRow, Rows, StateView, Table},
};
use conclave_audit_files::IndexKind;
use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    ops::Range,
};

/// Up to this many buckets are searched through a segment's index. For more, reading all blocks is cheaper.
const INDEXED_BUCKETS_MAX: usize = if cfg!(test) { 8 } else { 64 };

/// The head of a name key's chain; `None` if it never had an audit entry.
pub(crate) fn chain_head(view: &StateView, name_key: NameKey) -> io::Result<Option<ChainHead>> {
    let set = view.audit_segments();
    let recent = first_segment_after_heads(set)..set.len();
    if let Some((key, record)) = last_entry(view, name_key, recent, u64::MAX)? {
        return Ok(Some(ChainHead::of_entry(key, &record)));
    }
    match set.heads_file() {
        Some(file) => ChainHead::read(file, NameKeyPath::of(name_key)),
        None => Ok(ChainHead::of_legacy_record(
            &NameKeyRow::load(view, name_key)?.record,
        )),
    }
}

/// Whether a name key ever had an audit entry. Cheaper than [`chain_head`], because any head will do.
pub(crate) fn has_audit_entries(view: &StateView, name_key: NameKey) -> io::Result<bool> {
    // A name key's first entry creates its row.
    let Some(record) = view.name_key_row_prefix::<NameKeyRecord>(&name_key)? else {
        return Ok(false);
    };
    if record.audit_count > 0 {
        return Ok(true);
    }
    if let Some(file) = view.audit_segments().heads_file()
        && ChainHead::read(file, NameKeyPath::of(name_key))?.is_some()
    {
        return Ok(true);
    }
    Ok(chain_head(view, name_key)?.is_some())
}

/// The preimage of a name key's last pruned entry.
pub(crate) fn last_pruned(view: &StateView, name_key: NameKey) -> io::Result<Option<PrunedPreimage>> {
    let set = view.audit_segments();
    if let Some(last_pruned_key) = view.meta().audit.pruned_through {
        let file = set.meta().and_then(|meta| meta.pruned.as_ref());
        let end_leaf = file.map_or(0, |table| table.file.id.end_leaf);
        let first = set.partition_point(|extent| extent.end_leaf <= end_leaf);
        let end = set.partition_point(|extent| extent.first_index <= last_pruned_key.index);
        if let Some((key, record)) = last_entry(view, name_key, first..end, last_pruned_key.index)? {
            return Ok(Some(PrunedPreimage(preimage(key, &record))));
        }
    }
    if let Some(file) = set.pruned_file()
        && let Some(pruned_preimage) = read_pruned(file, NameKeyPath::of(name_key))?
    {
        return Ok(Some(pruned_preimage));
    }
    view.get(Table::LastPruned, &name_key.to_key())
}

/// A name key's last entry in these segments, up to the Raft entry at `last_index`.
fn last_entry(
    view: &StateView,
    name_key: NameKey,
    segments: Range<usize>,
    last_index: u64,
) -> io::Result<Option<(AuditKey, AuditRecord)>> {
    let index_key = name_key_index_key(NameKeyPath::of(name_key));
    for position in segments.rev() {
        let segment = view.audit_segments().get(position);
        let mut numbers = segment.blocks_with(index_key)?;
        if !numbers.is_empty() && segment.extent().last_index > last_index {
            let end = segment.partition_point(|summary| summary.index <= last_index)?;
            numbers.retain(|number| *number < end);
        }
        for number in numbers.into_iter().rev() {
            let block = segment.block(number)?;
            for entry in block.entries().rev() {
                let entry = entry?;
                if entry.record.place == Some(name_key) {
                    return Ok(Some((block.key(&entry), entry.record)));
                }
            }
        }
    }
    Ok(None)
}

/// The map's proof for each path. It reads each block at most once, however many paths there are. In a view
/// that did not save roots, it first has to hash the whole map.
pub(crate) fn prove(view: &StateView, paths: &[NameKeyPath]) -> io::Result<Vec<NameKeyProof>> {
    let Some(file) = view.audit_segments().heads_file() else {
        // The stored map stays until the heads are imported, and any roots saved so far refer to it.
        return paths.iter().map(|path| stored_map::prove(view, *path)).collect();
    };
    let hashes = match view.map_hashes() {
        Some(hashes) => hashes.clone(),
        None => {
            let mut heads = ChainHeads::load(view.audit_segments())?;
            heads.root()?;
            heads.hashes()
        }
    };
    let upper: Vec<_> = paths.iter().map(|path| hashes.prove(*path)).collect();
    let buckets = upper.iter().filter_map(|proof| proof.bucket).collect();
    let leaves = bucket_leaves(view, file, &hashes, buckets)?;
    let proofs = paths.iter().zip(upper).map(|(path, upper)| {
        let leaves = upper.bucket.map_or(&[][..], |bucket| leaves[&bucket].as_slice());
        name_key_map::extend_proof(upper.siblings, leaves, *path)
    });
    Ok(proofs.collect())
}

/// The leaves of each bucket, sorted by path.
fn bucket_leaves(
    view: &StateView,
    file: &HeadsFile,
    hashes: &MapHashes,
    buckets: BTreeSet<u16>,
) -> io::Result<BTreeMap<u16, Vec<NameKeyLeaf>>> {
    let mut search = BucketSearch {
        hashes,
        pending: BTreeMap::new(),
        complete: BTreeMap::new(),
    };
    for bucket in buckets {
        let rows = file.range(path_prefixes(bucket, bucket))?;
        let heads = rows.iter().map(ChainHead::from_row).collect();
        search.pending.insert(bucket, heads);
        search.check(bucket);
    }
    let set = view.audit_segments();
    for position in (first_segment_after_heads(set)..set.len()).rev() {
        search.read_segment(&set.get(position))?;
    }
    if !search.pending.is_empty() {
        let reason = "the audit chain heads do not match the map of name keys";
        return Err(view.corruption_error(Table::AuditSegment, reason));
    }
    Ok(search.complete)
}

/// Brings buckets up to date, from the heads file and then the newest blocks. A bucket is complete as soon as it
/// has the expected hash, so the many older entries of a busy secret are never read.
struct BucketSearch<'a> {
    hashes: &'a MapHashes,
    pending: BTreeMap<u16, BTreeMap<NameKeyPath, ChainHead>>,
    complete: BTreeMap<u16, Vec<NameKeyLeaf>>,
}

impl BucketSearch<'_> {
    fn read_segment(&mut self, segment: &Segment) -> io::Result<()> {
        let mut numbers = BTreeSet::new();
        if self.pending.len() > INDEXED_BUCKETS_MAX {
            numbers.extend(0..segment.extent().blocks);
        } else {
            for &bucket in self.pending.keys() {
                numbers.extend(segment.blocks_with_range(IndexKind::NameKey, path_prefixes(bucket, bucket))?);
            }
        }
        while !self.pending.is_empty()
            && let Some(number) = numbers.pop_last()
        {
            let block = segment.block(number)?;
            self.read_block(&block)?;
        }
        Ok(())
    }

    fn read_block(&mut self, block: &Block) -> io::Result<()> {
        let mut changed_buckets = BTreeSet::new();
        for entry in block.entries().rev() {
            let entry = entry?;
            let Some(path) = entry.record.place.map(NameKeyPath::of) else {
                continue;
            };
            let bucket = bucket_of(path);
            if let Some(heads) = self.pending.get_mut(&bucket)
                && heads
                    .get(&path)
                    .is_none_or(|head| head.count < entry.record.place_count)
            {
                heads.insert(path, ChainHead::of_entry(block.key(&entry), &entry.record));
                changed_buckets.insert(bucket);
            }
        }
        changed_buckets.into_iter().for_each(|bucket| self.check(bucket));
        Ok(())
    }

    /// Completes a pending bucket if it has the expected hash.
    fn check(&mut self, bucket: u16) {
        let heads = self.pending[&bucket].iter();
        let leaves: Vec<_> = heads.map(|(path, head)| head.map_leaf(*path)).collect();
        if MapNode::of_bucket(&leaves) == self.hashes.bucket(bucket) {
            self.pending.remove(&bucket);
            self.complete.insert(bucket, leaves);
        }
    }
}

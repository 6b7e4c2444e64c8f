//! Computes the chain heads of a stopped node from what is left of its audit files.
//!
//! Without a loss, the result is exactly the heads file. After a loss, a name key's head is unknown unless it has a
//! later entry. Its chain then skips as many numbers as it can have lost, so that no export of it looks complete.

use super::{
    ChainHead, HeadsFile, NameKeyRows, PrunedFile, Segment, heads::HEAD_ROW_BYTES, merge::PRUNED_ROW_BYTES,
};
use crate::{HASH_BYTES, NameKeyPath, leaf_hash, model::NameKey, name_key_map::subtree_hash, parse_preimage};
use conclave_audit_files::SortedTableWriter;
use std::{
    collections::{BTreeMap, BTreeSet},
    io::{self, Write},
};

/// What an entry refers to if its predecessor is unknown. It is the preimage of no audit entry.
const UNKNOWN_PREDECESSOR: &[u8] = b"conclave: lost audit entries";

/// The chain heads after the sources that were added, which must be added oldest first.
#[derive(Default)]
pub struct RebuiltHeads {
    heads: BTreeMap<NameKeyPath, ChainHead>,
    /// The name keys that have an entry after the last loss; `None` if there was no loss.
    seen_since_loss: Option<BTreeSet<NameKeyPath>>,
}

impl RebuiltHeads {
    /// Adds the heads of the legacy entries.
    pub fn add_legacy(&mut self, name_keys: &dyn NameKeyRows) -> io::Result<()> {
        name_keys.visit(&mut |name_key, record| {
            let head = ChainHead::of_legacy_record(record);
            self.heads
                .extend(head.map(|head| (NameKeyPath::of(name_key), head)));
            Ok(())
        })
    }

    /// Adds the rows of a heads file.
    pub fn add_heads(&mut self, file: &HeadsFile) -> io::Result<()> {
        for row in file.iter() {
            let (path, head) = ChainHead::from_row(&row?);
            self.heads.insert(path, head);
        }
        Ok(())
    }

    /// Adds each name key's last pruned entry.
    pub fn add_pruned(&mut self, file: &PrunedFile) -> io::Result<()> {
        for row in file.iter() {
            let entry = parse_preimage(&row?[HASH_BYTES..]);
            let (key, record) = entry.ok_or_else(|| file.file().corruption_error("a row is malformed"))?;
            let head = ChainHead::of_entry(key, &record);
            self.heads
                .extend(record.place.map(|name_key| (NameKeyPath::of(name_key), head)));
        }
        Ok(())
    }

    /// Records that entries are missing after the sources so far.
    pub fn add_loss(&mut self) {
        self.seen_since_loss = Some(BTreeSet::new());
    }

    /// Adds a segment. One that is not adopted is newer than the heads file, so it only shows which heads are known.
    pub fn add_segment(&mut self, segment: &Segment) -> io::Result<()> {
        self.add_entries(segment, if segment.file().is_some() { u64::MAX } else { 0 })
    }

    /// Adds a segment, of which only the entries before `end_leaf` advance the heads.
    pub fn add_entries(&mut self, segment: &Segment, end_leaf: u64) -> io::Result<()> {
        segment.visit_blocks(&mut |block| {
            for (leaf, entry) in (block.summary().first_leaf..).zip(block.entries()) {
                let entry = entry?;
                let Some(path) = entry.record.place.map(NameKeyPath::of) else {
                    continue;
                };
                if leaf < end_leaf {
                    self.heads
                        .insert(path, ChainHead::of_entry(block.key(&entry), &entry.record));
                }
                if let Some(seen_paths) = &mut self.seen_since_loss {
                    seen_paths.insert(path);
                }
            }
            Ok(())
        })
    }

    /// The name keys that have no entry after the last loss, and so may have had their last one in it.
    pub fn unknown_name_keys(&self, name_keys: &dyn NameKeyRows) -> io::Result<Vec<NameKey>> {
        let mut unknown_keys = Vec::new();
        if let Some(seen_paths) = &self.seen_since_loss {
            // A name key's first entry creates its row, so the rows include those that only lost entries named.
            name_keys.visit(&mut |name_key, _| {
                if !seen_paths.contains(&NameKeyPath::of(name_key)) {
                    unknown_keys.push(name_key);
                }
                Ok(())
            })?;
        }
        Ok(unknown_keys)
    }

    /// Advances each unknown head by `lost_entries`.
    pub fn skip_lost(&mut self, name_keys: &dyn NameKeyRows, lost_entries: u64) -> io::Result<()> {
        for name_key in self.unknown_name_keys(name_keys)? {
            let head = self.heads.entry(NameKeyPath::of(name_key)).or_default();
            head.count += lost_entries;
            head.last_leaf = leaf_hash(UNKNOWN_PREDECESSOR);
        }
        self.seen_since_loss = None;
        Ok(())
    }

    /// The root of the Merkle map over these heads.
    pub fn map_root(&self) -> [u8; HASH_BYTES] {
        let leaves = self.heads.iter().map(|(path, head)| head.map_leaf(*path));
        subtree_hash(&leaves.collect::<Vec<_>>(), 0)
    }

    /// Writes a heads file, and returns the number of rows.
    pub fn write(&self, out: &mut dyn Write) -> io::Result<u64> {
        let mut writer = SortedTableWriter::<HEAD_ROW_BYTES>::new(out)?;
        for (path, head) in &self.heads {
            writer.add(&head.to_row(*path))?;
        }
        writer.finish()
    }
}

/// Writes a pruned file without rows, in place of a lost one.
pub fn write_empty_pruned(out: &mut dyn Write) -> io::Result<()> {
    SortedTableWriter::<PRUNED_ROW_BYTES>::new(out)?
        .finish()
        .map(drop)
}

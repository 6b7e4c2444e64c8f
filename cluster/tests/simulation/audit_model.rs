//! A model of the audit log: a list of all entries, from which nothing is pruned. Each node's blocks, segment
//! files, heads file and pruned file must give the same results (rule 13 of docs/dev/rules.md).
//!
//! Equal digests show only that the nodes agree. This also finds an entry or a chain head that all of them lose.

use conclave_audit_files::{FileId, FileKind};
use conclave_cluster::{
    audit::{AuditFilter, NameKeyLeaf, NameKeyPath, PrunedPreimage, leaf_hash, preimage},
    model::{AuditKey, AuditRecord, NameKey},
    state::StateView,
};
use std::{collections::BTreeMap, io};

/// An audit entry with its key.
pub(crate) type KeyedEntry = (AuditKey, AuditRecord);

/// The state machine version that starts the Merkle tree. It rewrites the chains of earlier entries, so the
/// model ignores earlier states.
const AUDIT_TREE_VERSION: u32 = 3;

/// Every audit entry that any node has applied.
#[derive(Default)]
pub(crate) struct AuditModel {
    entries: Vec<KeyedEntry>,
    chains: BTreeMap<NameKey, Vec<KeyedEntry>>,
    /// The files that the newest state names.
    files: Vec<FileId>,
    pub coverage: FileCoverage,
}

/// How often a cluster reached each step in the life of the audit files.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct FileCoverage {
    pub segments_adopted: u64,
    /// The import that creates the first heads file does not count.
    pub heads_merged: u64,
    pub pruned_merged: u64,
    pub segments_dropped: u64,
}

impl FileCoverage {
    /// Whether every step was reached.
    pub(crate) fn is_complete(self) -> bool {
        self.segments_adopted > 0
            && self.heads_merged > 0
            && self.pruned_merged > 0
            && self.segments_dropped > 0
    }
}

impl AuditModel {
    /// Adds the entries of a view that follow the model's.
    ///
    /// # Errors
    /// One does not continue its name key's chain, or the view cannot be read.
    pub(crate) fn extend_to(&mut self, view: &StateView) -> io::Result<()> {
        if view.meta().rules_version < AUDIT_TREE_VERSION {
            return Ok(());
        }
        let first_index = self.entries.last().map_or(0, |(key, _)| key.index + 1);
        for (key, record) in read_entries(view, &AuditFilter::default(), first_index)? {
            self.append(key, record).map_err(io::Error::other)?;
        }
        Ok(())
    }

    fn append(&mut self, key: AuditKey, record: AuditRecord) -> Result<(), String> {
        if let Some(place) = record.place {
            let chain = self.chains.entry(place).or_default();
            let count = chain.len() as u64 + 1;
            let previous_leaf = chain.last().map_or([0; 32], leaf_of);
            if (record.place_count, record.previous_leaf) != (count, previous_leaf) {
                return Err(format!(
                    "a chain is broken: {key:?} is entry {count} of its name key, but does not follow the last \
                     one: {record:?}"
                ));
            }
            chain.push((key, record.clone()));
        }
        self.entries.push((key, record));
        Ok(())
    }

    /// Counts the differences between the files of the newest state and those of the one before.
    pub(crate) fn count_files(&mut self, files: &[FileId]) {
        let has_heads = self.files.iter().any(|file| file.kind == FileKind::Heads);
        for added in files.iter().filter(|file| !self.files.contains(file)) {
            match added.kind {
                FileKind::Segment => self.coverage.segments_adopted += 1,
                FileKind::Heads => self.coverage.heads_merged += u64::from(has_heads),
                FileKind::Pruned => self.coverage.pruned_merged += 1,
            }
        }
        let is_dropped = |file: &&FileId| file.kind == FileKind::Segment && !files.contains(file);
        self.coverage.segments_dropped += self.files.iter().filter(is_dropped).count() as u64;
        self.files = files.to_vec();
    }

    /// Compares a view's audit log and last pruned entries with the model, and its proofs if it saved the roots.
    /// The model must have all entries up to the view's index.
    ///
    /// # Errors
    /// They differ, or the view cannot be read.
    pub(crate) fn compare(&self, view: &StateView) -> io::Result<()> {
        if view.meta().rules_version < AUDIT_TREE_VERSION {
            return Ok(());
        }
        let applied = view.applied_index().unwrap_or(0);
        let differs = |what: String| Err(io::Error::other(format!("at index {applied}, {what}")));
        let pruned_through = view.meta().audit.pruned_through;
        // The number of pruned entries in a list, and the number of applied ones.
        let ends = |entries: &[KeyedEntry]| {
            (
                entries.partition_point(|(key, _)| Some(*key) <= pruned_through),
                entries.partition_point(|(key, _)| key.index <= applied),
            )
        };
        let (pruned, end) = ends(&self.entries);
        if read_entries(view, &AuditFilter::default(), 0)? != self.entries[pruned..end] {
            return differs("the audit log differs from the entries that were written".to_owned());
        }
        let roots = view.kept_roots(applied)?;
        for (place, chain) in &self.chains {
            let (pruned, end) = ends(chain);
            let filter = AuditFilter {
                place: Some(*place),
                ..AuditFilter::default()
            };
            if read_entries(view, &filter, 0)? != chain[pruned..end] {
                return differs(format!(
                    "a query for {place:?} returns other entries than were written"
                ));
            }
            let last_pruned = chain[..pruned].last();
            let last_pruned = last_pruned.map(|(key, record)| PrunedPreimage(preimage(*key, record)));
            if view.last_pruned(place)? != last_pruned {
                return differs(format!("the last pruned entry of {place:?} is wrong"));
            }
            if let (Some(roots), Some(last)) = (roots, chain[..end].last()) {
                let (path, proof) = (NameKeyPath::of(*place), view.prove_name_key(place)?);
                let leaf = NameKeyLeaf::new(path, end as u64, &leaf_of(last));
                if (proof.found, proof.root(path)) != (Some(leaf), Some(roots.places)) {
                    return differs(format!(
                        "the saved roots do not prove the last entry of {place:?}"
                    ));
                }
            }
        }
        Ok(())
    }
}

/// Reads all matching entries from a Raft index on.
pub(crate) fn read_entries(
    view: &StateView,
    filter: &AuditFilter,
    index: u64,
) -> io::Result<Vec<KeyedEntry>> {
    let mut entries = Vec::new();
    let mut from = Some(AuditKey {
        index,
        position: 0,
        step: 0,
    });
    while from.is_some() {
        let page = view.audit(filter, from, 1000, false)?;
        entries.extend(page.records);
        from = page.next;
    }
    Ok(entries)
}

fn leaf_of((key, record): &KeyedEntry) -> [u8; 32] {
    leaf_hash(&preimage(*key, record))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::workload::{ciphertext_of, name_key_of};
    use bytes::Bytes;
    use conclave_cluster::model::{Action, NameHmac, OutcomeKind};
    use conclave_raft::identity::RaftId;

    fn entry(index: u64, place_count: u64, previous_leaf: [u8; 32]) -> KeyedEntry {
        let key = AuditKey {
            index,
            position: 0,
            step: 0,
        };
        let record = AuditRecord {
            time_ms: 1,
            action: Action::Get,
            outcome: OutcomeKind::Done,
            place: Some(name_key_of(1)),
            secret: None,
            version: None,
            node: RaftId(1),
            principal: NameHmac::NONE,
            attempts: 1,
            place_count,
            previous_leaf,
            commitment: [0; 32],
            sealed: ciphertext_of(Bytes::new()),
        };
        (key, record)
    }

    #[test]
    fn a_lost_or_stale_chain_head_is_caught() {
        let first = entry(5, 1, [0; 32]);
        let second = entry(6, 2, leaf_of(&first));
        let follows = |third: KeyedEntry| {
            let mut model = AuditModel::default();
            let mut entries = [first.clone(), second.clone(), third].into_iter();
            entries.all(|(key, record)| model.append(key, record).is_ok())
        };
        assert!(follows(entry(7, 3, leaf_of(&second))));
        assert!(!follows(entry(7, 1, [0; 32])));
        assert!(!follows(entry(7, 2, leaf_of(&first))));
        assert!(!follows(entry(7, 3, leaf_of(&first))));
    }
}

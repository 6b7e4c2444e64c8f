//! Records with their proofs, for a bundle.

use super::{
    plain_record::PlainRecord,
    words::{action_word, outcome_word},
};
use conclave_cluster::{
    audit::{AuditTree, preimage},
    model::{AuditKey, AuditRecord, Place},
    state::{AuditFilter, StateView},
};
use conclave_proto::bundle::{Hash, Opening, Preimage, ProvenRecord};
use conclave_seal::{Keyring, OpenError};
use std::io;

/// Which records are wanted, with the proofs that they are in a tree.
#[derive(Clone, Copy, Debug)]
pub struct AuditExport {
    /// How many leaves that tree has.
    pub size: u64,
    /// About this place, or all.
    pub place: Option<Place>,
    /// State time in milliseconds, included.
    pub since_ms: Option<u64>,
    /// State time in milliseconds, excluded.
    pub until_ms: Option<u64>,
    /// From this leaf on.
    pub first: Option<u64>,
    /// Where the page starts: an [`ExportPage::next`].
    pub cursor: Option<AuditKey>,
}

/// One page.
pub struct ExportPage {
    /// In order. Before the first page's and after the last page's stands the neighbour of what was asked for,
    /// unopened, if there is one: so nobody can leave out the first or the last.
    pub records: Vec<ProvenRecord>,
    /// Where the next page starts; `None` at the end.
    pub next: Option<AuditKey>,
    /// Of the records about a place, the last that was pruned.
    pub pruned: Option<Preimage>,
}

impl AuditExport {
    /// Records of a page.
    const PAGE: usize = 1000;

    /// Runs it on the local state, opens what it finds and proves it.
    pub fn run(&self, view: &StateView, keyring: &Keyring) -> io::Result<ExportPage> {
        let tree = view.audit_tree()?;
        let pruned = self.place.map(|place| view.last_pruned(&place)).transpose()?;
        let pruned = pruned.flatten().map(|pruned| Preimage(pruned.0.to_vec()));
        let mut records = Vec::new();
        // Of a secret's neighbours the name has to be shown as well.
        let of_neighbours = self.place.map(|_| keyring);
        let filter = AuditFilter {
            place: self.place,
            ..AuditFilter::default()
        };
        if let Some(since_ms) = self.since_ms.filter(|_| self.cursor.is_none()) {
            let before = AuditFilter {
                until_ms: Some(since_ms),
                ..filter.clone()
            };
            let before = view.audit(&before, None, 1, true)?.records;
            records.extend(self.prove((view, &tree), of_neighbours, &before)?);
        }
        let wanted = AuditFilter {
            since_ms: self.since_ms,
            until_ms: self.until_ms,
            ..filter.clone()
        };
        let start = match (self.cursor, self.first) {
            (None, Some(first)) => match tree.record_of(first)? {
                Some(first) => Some(first),
                // It was pruned.
                None => {
                    return Ok(ExportPage {
                        records,
                        next: None,
                        pruned,
                    });
                }
            },
            (cursor, _) => cursor,
        };
        let page = view.audit(&wanted, start, Self::PAGE, false)?;
        let found = self.prove((view, &tree), Some(keyring), &page.records)?;
        let last = page.records.last();
        // What was recorded since, the reading of earlier pages above all, is not in that tree.
        let is_after = match last {
            Some((key, _)) => tree.leaf_of(*key)?.is_some_and(|leaf| leaf >= self.size),
            None => true,
        };
        let next = page.next.filter(|_| !is_after);
        records.extend(found);
        if let Some(until_ms) = self.until_ms.filter(|_| next.is_none()) {
            let after = AuditFilter {
                since_ms: Some(until_ms),
                ..filter
            };
            let after = view.audit(&after, None, 1, false)?.records;
            records.extend(self.prove((view, &tree), of_neighbours, &after)?);
        }
        Ok(ExportPage {
            records,
            next,
            pruned,
        })
    }

    /// Those of the records that are in the tree, opened with the keyring if one is given.
    fn prove(
        &self,
        (view, tree): (&StateView, &AuditTree<'_, StateView>),
        keyring: Option<&Keyring>,
        records: &[(AuditKey, AuditRecord)],
    ) -> io::Result<Vec<ProvenRecord>> {
        let mut proven = Vec::with_capacity(records.len());
        for (key, record) in records {
            let Some(leaf) = tree.leaf_of(*key)? else {
                continue;
            };
            let Some(proof) = tree.prove_inclusion(leaf, self.size)? else {
                continue;
            };
            let opening = match keyring.filter(|_| !record.sealed.ciphertext.is_empty()) {
                Some(keyring) => open(view, keyring, record)?,
                None => None,
            };
            proven.push(ProvenRecord {
                leaf,
                time_ms: record.time_ms,
                action: action_word(record.action).to_owned(),
                outcome: outcome_word(record.outcome).to_owned(),
                preimage: preimage(*key, record).to_vec(),
                proof: proof.into_iter().map(Hash).collect(),
                opening,
            });
        }
        Ok(proven)
    }
}

/// Opens a record. `None` if nobody can: whoever has a node's certificate but no keys can have such records written,
/// and must not keep anybody from reading the others.
fn open(view: &StateView, keyring: &Keyring, record: &AuditRecord) -> io::Result<Option<Opening>> {
    match PlainRecord::open_text(keyring, &record.sealed, &record.commitment) {
        Ok((salt, plain)) => Ok(Some(Opening {
            salt: Hash(salt),
            plain,
        })),
        // Other nodes may have newer keys.
        Err(error @ OpenError::UnknownTerm(_)) if !keyring.is_stored(view)? => Err(io::Error::other(error)),
        Err(_) => Ok(None),
    }
}

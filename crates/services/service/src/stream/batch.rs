//! A batch of consecutive audit entries, decrypted and rendered as events.

use super::{
    event::{self, EntryPosition},
    interest::needs_details,
    numbering::EventNumbering,
};
use crate::operations::StreamKind;
use bytes::Bytes;
use conclave_audit::{AuditEntry, CommitmentCache, log_name};
use conclave_cluster::{
    audit::{LostRange, lost_ranges},
    model::Ciphertext,
    state::{AuditFilter, StateView},
};
use conclave_seal::Keyring;
use conclave_types::name::FullName;
use std::{io, iter, ops::Range};
use tokio::time::Instant;

/// Consecutive audit entries.
pub(super) struct Batch {
    /// The number of entries before the first.
    pub(super) after: u64,
    pub(super) records: Vec<BatchEntry>,
    /// What it was read for. For changes, it has no audit events, and only the details that change streams need.
    pub(super) kind: StreamKind,
    /// Whether no more entries followed when it was read.
    pub(super) is_all: bool,
    /// Whether the node's grants or revoked certificates changed since the feed's previous batch.
    pub(super) follows_reload: bool,
    /// A time at which all its entries were already applied.
    pub(super) read_at: Instant,
    /// The newest data key term among the entries.
    pub(super) key_term: u32,
    /// The concatenated events. They are rendered once and shared by all streams.
    audit_events: Bytes,
    change_events: Bytes,
}

/// One decrypted audit entry.
pub(super) struct BatchEntry {
    pub(super) entry: AuditEntry,
    /// The secret that it is about, if any.
    pub(super) name: Option<FullName>,
    /// The range of its event in the batch's audit events.
    pub(super) audit_event: Range<usize>,
    /// The range of its event in the batch's change events, if it changed a secret.
    pub(super) change_event: Option<Range<usize>>,
    /// For a move, the same entry under the secret's new name. It has only a change event.
    pub(super) destination: Option<Box<BatchEntry>>,
}

impl BatchEntry {
    /// The entry under each name that change streams know it by, the old name of a move first.
    pub(super) fn under_each_name(&self) -> impl Iterator<Item = &Self> {
        iter::once(self).chain(self.destination.as_deref())
    }
}

impl Batch {
    /// An empty batch that only marks a position.
    pub(super) fn empty_at(position: u64) -> Self {
        Self {
            after: position,
            records: Vec::new(),
            kind: StreamKind::Audit,
            is_all: true,
            follows_reload: false,
            read_at: Instant::now(),
            key_term: 0,
            audit_events: Bytes::new(),
            change_events: Bytes::new(),
        }
    }

    /// The concatenated events for one kind of stream.
    pub(super) fn events(&self, kind: StreamKind) -> &Bytes {
        match kind {
            StreamKind::Audit => &self.audit_events,
            StreamKind::Changes => &self.change_events,
        }
    }

    /// The number of entries up to and including the last.
    pub(super) fn end_position(&self) -> u64 {
        self.after + self.records.len() as u64
    }

    /// Reads at most `limit` entries after position `after`. If those were pruned or lost, it starts at the
    /// next remaining entry.
    pub(super) fn read(
        view: &StateView,
        (keyring, commitments): (&Keyring, &CommitmentCache),
        after: u64,
        limit: usize,
        kind: StreamKind,
    ) -> io::Result<Self> {
        let (tree, gaps) = (view.audit_tree()?, lost_ranges(view)?);
        let after = LostRange::skip(&gaps, after);
        if after >= tree.size() {
            return Ok(Self::empty_at(after));
        }
        let no_filter = AuditFilter::default();
        let (after, first) = match tree.record_of(after)? {
            Some(first) => (after, first),
            None => {
                let oldest = view.audit(&no_filter, None, 1, false)?.records;
                let missing = || io::Error::other("an audit entry is missing");
                let (oldest, _) = oldest.first().ok_or_else(missing)?;
                (tree.leaf_of(*oldest)?.ok_or_else(missing)?, *oldest)
            }
        };
        // The entries of a batch are consecutive, so it ends before the next lost range.
        let before_loss = gaps.iter().find_map(|range| range.first_leaf.checked_sub(after));
        let limit = before_loss.map_or(limit, |entries| entries.min(limit as u64) as usize);
        let mut page = view.audit(&no_filter, Some(first), limit, false)?;
        let (log, numbering) = (log_name(keyring), EventNumbering::from_state(view)?);
        let key_terms = page.records.iter().map(|(_, record)| record.sealed.key_term);
        let key_term = key_terms.max().unwrap_or(0);
        for (_, record) in &mut page.records {
            if kind == StreamKind::Changes && !needs_details(record.action, record.outcome) {
                record.sealed = Ciphertext::nothing();
            }
        }
        let mut records = Vec::with_capacity(page.records.len());
        let (mut audit_events, mut change_events) = (String::new(), String::new());
        let entries = AuditEntry::open_all(view, keyring, commitments, &page.records)?;
        for (entry, leaf) in entries.into_iter().zip(after..) {
            let position = EntryPosition {
                log: &log,
                leaf,
                number: numbering.event_id(leaf + 1),
            };
            let audit_event = match kind {
                StreamKind::Audit => event::render_audit_event(position, &entry),
                StreamKind::Changes => String::new(),
            };
            let mut append_change_event = |entry: &AuditEntry| {
                event::render_change_event(position, entry).map(|event| append(&mut change_events, &event))
            };
            let change_event = append_change_event(&entry);
            let destination = entry.under_new_name().map(|entry| {
                Box::new(BatchEntry {
                    name: name(&entry),
                    audit_event: 0..0,
                    change_event: append_change_event(&entry),
                    destination: None,
                    entry,
                })
            });
            records.push(BatchEntry {
                name: name(&entry),
                audit_event: append(&mut audit_events, &audit_event),
                change_event,
                destination,
                entry,
            });
        }
        Ok(Self {
            after,
            records,
            kind,
            is_all: page.next.is_none(),
            follows_reload: false,
            read_at: Instant::now(),
            key_term,
            audit_events: audit_events.into(),
            change_events: change_events.into(),
        })
    }
}

/// Appends an event and returns its range.
fn append(events: &mut String, event: &str) -> Range<usize> {
    let start = events.len();
    events.push_str(event);
    start..events.len()
}

fn name(entry: &AuditEntry) -> Option<FullName> {
    entry.plain.as_ref().ok()?.as_ref()?.full_name()
}

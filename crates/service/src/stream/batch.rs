//! Records with consecutive numbers, as they are shown.

use super::{
    event::{self, Numbered},
    numbering::Numbering,
};
use crate::operations::Streamed;
use bytes::Bytes;
use conclave_audit::{AuditEntry, Commitments, log_name};
use conclave_cluster::state::{AuditFilter, StateView};
use conclave_seal::Keyring;
use conclave_types::name::FullName;
use std::{io, ops::Range};

/// Some records, one after the other.
pub(super) struct Batch {
    /// How many there are before the first.
    pub(super) after: u64,
    pub(super) records: Vec<Record>,
    /// Whether there were no more when they were read.
    pub(super) is_all: bool,
    /// The newest key term that one of them is sealed under.
    pub(super) key_term: u32,
    /// What streams say of them, one after the other. It is made once, and sent by all streams as it is.
    audit_events: Bytes,
    change_events: Bytes,
}

/// One record, opened.
pub(super) struct Record {
    pub(super) entry: AuditEntry,
    /// The secret that it is about, if it is about one.
    pub(super) name: Option<FullName>,
    /// Where the batch has what an audit stream says of it.
    pub(super) audit_event: Range<usize>,
    /// Where it has what a stream of changes says of it, if it changed a secret.
    pub(super) change_event: Option<Range<usize>>,
}

impl Batch {
    /// Says only that everything up to this number was before.
    pub(super) fn nothing_after(position: u64) -> Self {
        Self {
            after: position,
            records: Vec::new(),
            is_all: true,
            key_term: 0,
            audit_events: Bytes::new(),
            change_events: Bytes::new(),
        }
    }

    /// What streams of a kind say of all records, which name their parts of it.
    pub(super) fn events(&self, streamed: Streamed) -> &Bytes {
        match streamed {
            Streamed::Audit => &self.audit_events,
            Streamed::Changes => &self.change_events,
        }
    }

    /// How many there are up to the last.
    pub(super) fn through(&self) -> u64 {
        self.after + self.records.len() as u64
    }

    /// The records after so many, at most so many. Where the first of them were pruned, it begins with the
    /// first that is left.
    pub(super) fn read(
        view: &StateView,
        (keyring, commitments): (&Keyring, &Commitments),
        after: u64,
        most: usize,
    ) -> io::Result<Self> {
        let tree = view.audit_tree()?;
        if after >= tree.size() {
            return Ok(Self::nothing_after(after));
        }
        let everything = AuditFilter::default();
        let (after, first) = match tree.record_of(after)? {
            Some(first) => (after, first),
            None => {
                let oldest = view.audit(&everything, None, 1, false)?.records;
                let missing = || io::Error::other("a record of the audit is missing");
                let (oldest, _) = oldest.first().ok_or_else(missing)?;
                (tree.leaf_of(*oldest)?.ok_or_else(missing)?, *oldest)
            }
        };
        let page = view.audit(&everything, Some(first), most, false)?;
        let (log, numbering) = (log_name(keyring), Numbering::of(view)?);
        let key_terms = page.records.iter().map(|(_, record)| record.sealed.key_term);
        let key_term = key_terms.max().unwrap_or(0);
        let mut records = Vec::with_capacity(page.records.len());
        let (mut audit_events, mut change_events) = (String::new(), String::new());
        let entries = AuditEntry::open_all(view, keyring, commitments, &page.records)?;
        for (entry, leaf) in entries.into_iter().zip(after..) {
            let place = Numbered {
                log: &log,
                leaf,
                number: numbering.number(leaf + 1),
            };
            let audit_event = event::of_record(place, &entry);
            let change_event = event::of_change(place, &entry);
            records.push(Record {
                name: name(&entry),
                audit_event: append(&mut audit_events, &audit_event),
                change_event: change_event.map(|event| append(&mut change_events, &event)),
                entry,
            });
        }
        Ok(Self {
            after,
            records,
            is_all: page.next.is_none(),
            key_term,
            audit_events: audit_events.into(),
            change_events: change_events.into(),
        })
    }
}

/// Answers where it is then.
fn append(events: &mut String, event: &str) -> Range<usize> {
    let start = events.len();
    events.push_str(event);
    start..events.len()
}

fn name(entry: &AuditEntry) -> Option<FullName> {
    entry.plain.as_ref().ok()?.as_ref()?.full_name()
}

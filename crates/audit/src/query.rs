//! Reading the audit log.

use super::{AccessFilter, AuditEntry, doubts::Commitments};
use conclave_cluster::{
    model::{Action, AuditKey, OutcomeKind},
    state::{AuditFilter, StateView},
};
use conclave_seal::Keyring;
use conclave_types::{grants::Principal, name::FullName};
use std::io;

/// Which records are wanted; what is left open matches all.
#[derive(Clone, Debug, Default)]
pub struct AuditQuery {
    /// State time in milliseconds, included.
    pub since_ms: Option<u64>,
    /// State time in milliseconds, excluded.
    pub until_ms: Option<u64>,
    /// Records about this secret's place.
    pub name: Option<FullName>,
    /// Records of this caller.
    pub principal: Option<Principal>,
    /// Records of these actions; empty: all.
    pub actions: Vec<Action>,
    /// Records with this outcome.
    pub outcome: Option<OutcomeKind>,
    /// Records of these accesses. That is sealed: each record is opened to see it.
    pub access: AccessFilter,
    /// At most so many; 1 to [`Self::LIMIT`].
    pub limit: usize,
    /// Where the page starts: an [`AuditPage::next`].
    pub cursor: Option<AuditKey>,
    /// Newest first; otherwise oldest first.
    pub newest_first: bool,
}

impl AuditQuery {
    /// The most records of a page.
    pub const LIMIT: usize = 1000;
    /// As many are opened for a page at most: it may have few then, or none, and others follow.
    const LOOKED_AT_MAX: usize = 20_000;

    /// Runs it on the local state and opens what it finds.
    pub fn run(
        &self,
        view: &StateView,
        keyring: &Keyring,
        commitments: &Commitments,
    ) -> io::Result<AuditPage> {
        let filter = AuditFilter {
            since_ms: self.since_ms,
            until_ms: self.until_ms,
            place: self.name.as_ref().map(|name| keyring.place(name)),
            lease: None,
            principal: self
                .principal
                .as_ref()
                .map(|principal| keyring.principal(principal)),
            actions: self.actions.clone(),
            outcome: self.outcome,
        };
        let limit = self.limit.clamp(1, Self::LIMIT);
        let at_once = if self.access.is_open() { limit } else { Self::LIMIT };
        let (mut entries, mut next, mut looked_at) = (Vec::new(), self.cursor, 0);
        loop {
            let page = view.audit(&filter, next, at_once, self.newest_first)?;
            looked_at += page.records.len();
            next = page.next;
            for entry in AuditEntry::open_all(view, keyring, commitments, &page.records)? {
                if !self.access.wants(&entry) {
                    continue;
                }
                if entries.len() == limit {
                    // It begins the next page.
                    next = Some(entry.key);
                    return Ok(AuditPage { entries, next });
                }
                entries.push(entry);
            }
            if next.is_none() || entries.len() == limit || looked_at >= Self::LOOKED_AT_MAX {
                return Ok(AuditPage { entries, next });
            }
        }
    }
}

/// One page.
pub struct AuditPage {
    /// In the order asked for.
    pub entries: Vec<AuditEntry>,
    /// Where the next page starts; `None` at the end.
    pub next: Option<AuditKey>,
}

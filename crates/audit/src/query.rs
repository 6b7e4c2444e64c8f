//! Reading the audit log.

use super::{
    AccessFilter, PlainRecord,
    doubts::{Commitments, Doubt, Doubts},
};
use conclave_cluster::{
    model::{Action, AuditKey, AuditRecord, LeaseId, OutcomeKind, Version},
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

/// One record, opened. It holds names and actors in clear: for callers with `audit` only.
pub struct AuditEntry {
    /// Where its command lies in the log.
    pub key: AuditKey,
    /// State time in milliseconds.
    pub time_ms: u64,
    /// What was asked for.
    pub action: Action,
    /// How it ended.
    pub outcome: OutcomeKind,
    /// The version, where one was meant or found.
    pub version: Option<Version>,
    /// The lease that it is about.
    pub lease: Option<LeaseId>,
    /// The Raft id of the node whose edge proposed it.
    pub node_id: u64,
    /// How many attempts it stands for.
    pub attempts: u32,
    /// The sealed part, opened and checked against its commitment; or why that failed. `None` in
    /// records that the cluster itself wrote (of a gap where the oldest were pruned).
    pub plain: Result<Option<PlainRecord>, String>,
    /// Why that is not to be believed of this record.
    pub doubt: Option<Doubt>,
}

impl AuditEntry {
    /// Opens records of a state, and looks whether what each says of its caller belongs to it.
    pub fn open_all(
        view: &StateView,
        keyring: &Keyring,
        commitments: &Commitments,
        records: &[(AuditKey, AuditRecord)],
    ) -> io::Result<Vec<Self>> {
        let doubts = Doubts::about(view, keyring, commitments, records)?;
        let entries = records.iter().map(|(key, record)| {
            let entry = Self::open(keyring, *key, record);
            let plain = entry.plain.as_ref().ok().and_then(Option::as_ref);
            let doubt = plain.and_then(|plain| doubts.of(*key, record, plain));
            Self { doubt, ..entry }
        });
        Ok(entries.collect())
    }

    fn open(keyring: &Keyring, key: AuditKey, record: &AuditRecord) -> Self {
        let plain = if record.sealed.ciphertext.is_empty() {
            Ok(None)
        } else {
            PlainRecord::open(keyring, &record.sealed, &record.commitment)
                .map(Some)
                .map_err(|error| error.to_string())
        };
        let sealed_attempts = plain.as_ref().ok().and_then(|plain| plain.as_ref()?.attempts);
        Self {
            key,
            time_ms: record.time_ms,
            action: record.action,
            outcome: record.outcome,
            version: record.version,
            lease: record.lease(),
            node_id: record.node.0,
            attempts: sealed_attempts.unwrap_or(record.attempts),
            plain,
            doubt: None,
        }
    }
}

//! An audit entry after it has been decrypted and checked.

use super::{
    ForgeryEvidence, PlainRecord,
    forged_records::{CommitmentCache, ForgeryDetector},
    proven_action,
};
use conclave_cluster::{
    audit::parse_preimage,
    model::{Action, AuditKey, AuditRecord, Calendar, LeaseId, OutcomeKind, Version},
    state::StateView,
};
use conclave_proto::bundle::ProvenRecord;
use conclave_seal::Keyring;
use std::io;

/// A decrypted audit entry. It has names and principals in plaintext, so only callers with the `audit`
/// permission may see it.
#[derive(Clone)]
pub struct AuditEntry {
    /// The position of its command in the Raft log.
    pub key: AuditKey,
    /// State time in milliseconds.
    pub time_ms: u64,
    /// State time minus the date, when it was logged.
    pub offset_ms: u64,
    /// The requested action.
    pub action: Action,
    /// The result of the request.
    pub outcome: OutcomeKind,
    /// The version that was requested or resolved, if any.
    pub version: Option<Version>,
    /// The lease that the entry concerns, if any.
    pub lease: Option<LeaseId>,
    /// The Raft ID of the node that proposed the command.
    pub node_id: u64,
    /// The number of requests that the entry represents.
    pub attempts: u32,
    /// The decrypted details, checked against their commitment, or the error. `None` for entries that the
    /// cluster wrote itself, such as one that records pruning.
    pub plain: Result<Option<PlainRecord>, String>,
    /// Evidence that the details belong to a different request.
    pub doubt: Option<ForgeryEvidence>,
}

impl AuditEntry {
    /// A copy of a move's entry that names the destination. The entry has that only in its detail, as `to NAME` or
    /// `to STORE: NAME`. A secret never moves to another store.
    pub fn under_new_name(&self) -> Option<Self> {
        if self.action != Action::Move || self.outcome != OutcomeKind::Done {
            return None;
        }
        let mut entry = self.clone();
        let details = entry.plain.as_mut().ok()?.as_mut()?;
        let prefix = match details.store_path()?.store_field() {
            Some(store) => format!("to {store}: "),
            None => "to ".to_owned(),
        };
        let name = details.detail.as_deref()?.strip_prefix(prefix.as_str())?;
        details.name = Some(name.to_owned());
        Some(entry)
    }

    /// Decrypts entries and checks each for forgery.
    pub fn open_all(
        view: &StateView,
        keyring: &Keyring,
        commitments: &CommitmentCache,
        records: &[(AuditKey, AuditRecord)],
    ) -> io::Result<Vec<Self>> {
        let detector = ForgeryDetector::for_entries(view, keyring, commitments, records)?;
        let entries = records.iter().map(|(key, record)| {
            let entry = Self::decrypt(keyring, *key, record).dated(view.calendar());
            let details = entry.plain.as_ref().ok().and_then(Option::as_ref);
            let evidence = details.and_then(|details| detector.check(*key, record, details));
            Self {
                doubt: evidence,
                ..entry
            }
        });
        Ok(entries.collect())
    }

    /// Reads an entry from a bundle, without checking its proof. Returns `None` if its preimage is malformed.
    pub fn from_bundle(line: &ProvenRecord) -> Option<Self> {
        let (key, mut record) = parse_preimage(&line.preimage)?;
        record.action = proven_action(record.action, line);
        let details = match &line.opening {
            Some(opening) => serde_json::from_str(&opening.plain)
                .map(Some)
                .map_err(|_| "the details are malformed".to_owned()),
            None if record.commitment == [0; 32] => Ok(None),
            None => Err("the bundle does not have the details".to_owned()),
        };
        let mut entry = Self::new(key, &record, details);
        let details = entry.plain.as_ref().ok().and_then(Option::as_ref);
        entry.doubt = details.and_then(|details| details.forgery_evidence(&record));
        Some(entry)
    }

    /// Applies the corrections of the cluster's time to an entry from a bundle.
    #[must_use]
    pub fn dated(self, calendar: &Calendar) -> Self {
        let offset_ms = calendar.offset_ms_at(self.time_ms);
        Self { offset_ms, ..self }
    }

    /// The entry's date, in Unix milliseconds.
    pub fn date_ms(&self) -> u64 {
        self.date_of(self.time_ms)
    }

    /// The date of a state time in the entry's details.
    pub fn date_of(&self, state_ms: u64) -> u64 {
        state_ms.saturating_sub(self.offset_ms)
    }

    fn decrypt(keyring: &Keyring, key: AuditKey, record: &AuditRecord) -> Self {
        let details = if record.sealed.ciphertext.is_empty() {
            Ok(None)
        } else {
            PlainRecord::open(keyring, &record.sealed, &record.commitment)
                .map(Some)
                .map_err(|error| error.to_string())
        };
        Self::new(key, record, details)
    }

    fn new(key: AuditKey, record: &AuditRecord, details: Result<Option<PlainRecord>, String>) -> Self {
        let sealed_attempts = details
            .as_ref()
            .ok()
            .and_then(|details| details.as_ref()?.attempts);
        Self {
            key,
            time_ms: record.time_ms,
            offset_ms: 0,
            action: record.action,
            outcome: record.outcome,
            version: record.version,
            lease: record.lease(),
            node_id: record.node.0,
            attempts: sealed_attempts.unwrap_or(record.attempts),
            plain: details,
            doubt: None,
        }
    }
}

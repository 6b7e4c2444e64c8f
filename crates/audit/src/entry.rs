//! An audit entry after it has been decrypted and checked.

use super::{
    Doubt, PlainRecord,
    doubts::{Commitments, Doubts},
};
use conclave_cluster::{
    model::{Action, AuditKey, AuditRecord, LeaseId, OutcomeKind, Version},
    state::StateView,
};
use conclave_seal::Keyring;
use std::io;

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

//! Requires an audit entry for every membership change and leadership transfer. The requesting node first
//! logs who asked, and the leader looks that entry up in its own state before it acts.
//!
//! Invariant: on one leader, an audit entry authorizes one change (and retries of it), only for the node that
//! proposed the entry, and only while it is recent. The set of used entries is not replicated, so a new
//! leader accepts an entry again within its two minutes.

use super::{Inner, OperateError, peer_message::MemberOperation};
use crate::{
    agreement::Fault,
    model::{Action, AuditKey, AuditRecord, OutcomeKind},
};
use conclave_raft::identity::RaftId;
use std::{
    collections::BTreeMap,
    sync::{Mutex, PoisonError},
    time::Duration,
};
use tokio::time::Instant;

/// Maximum age of the audit entry, in the leader's time. Longer than the default timeout of a change.
const AUDIT_ENTRY_AGE_MS_MAX: u64 = 120_000;

/// Maximum number of used audit entries that are tracked. Each is at most [`AUDIT_ENTRY_AGE_MS_MAX`] old.
const USED_MAX: usize = 4096;

/// How long the leader waits to apply the audit entry, which the requester saw committed.
const APPLY_TIMEOUT: Duration = Duration::from_secs(10);

/// The audit entries that this node has accepted as the leader, and the change that each authorized.
#[derive(Default)]
pub(super) struct ChangeAuthorizations {
    used_entries: Mutex<BTreeMap<AuditKey, UsedAuditEntry>>,
}

struct UsedAuditEntry {
    operation: MemberOperation,
    time_ms: u64,
}

impl ChangeAuthorizations {
    /// Checks the audit entry and marks it as used for this operation.
    fn claim(
        &self,
        key: AuditKey,
        record: &AuditRecord,
        requester: RaftId,
        operation: &MemberOperation,
        now_ms: u64,
    ) -> Result<(), &'static str> {
        if (record.action, record.outcome) != (Action::Operate, OutcomeKind::Done) {
            return Err("the audit entry for this change is not a successful operator action");
        }
        if record.node != requester {
            return Err("the audit entry for this change was written by another node");
        }
        let is_fresh = |time_ms: u64| time_ms.saturating_add(AUDIT_ENTRY_AGE_MS_MAX) > now_ms;
        if !is_fresh(record.time_ms) {
            return Err(
                "the audit entry for this change is too old for the current leader; repeat the request",
            );
        }
        let mut used_entries = self.used_entries.lock().unwrap_or_else(PoisonError::into_inner);
        used_entries.retain(|_, entry| is_fresh(entry.time_ms));
        match used_entries.get(&key) {
            Some(entry) if entry.operation == *operation => Ok(()),
            Some(_) => Err("the audit entry for this change was already used for a different change"),
            None if used_entries.len() >= USED_MAX => {
                Err("too many membership changes were requested recently; retry in two minutes")
            }
            None => {
                let operation = operation.clone();
                let time_ms = record.time_ms;
                used_entries.insert(key, UsedAuditEntry { operation, time_ms });
                Ok(())
            }
        }
    }
}

impl Inner {
    /// Succeeds only if `requester` wrote an audit entry for this operation. Returns `NoLeader` if this node
    /// is not the leader or is behind.
    pub(super) async fn require_audit_entry(
        &self,
        requester: RaftId,
        key: AuditKey,
        operation: &MemberOperation,
        deadline: Instant,
    ) -> Result<(), OperateError> {
        let apply_deadline = deadline.min(Instant::now() + APPLY_TIMEOUT);
        if !self.raft.wait_applied(key.index, apply_deadline).await {
            return Err(OperateError::NoLeader);
        }
        let now_ms = self.leaders_time_ms().ok_or(OperateError::NoLeader)?;
        let record = match self.store.view().audit_record(key) {
            Ok(record) => record,
            Err(error) => {
                Fault::from_read_error("an audit entry", &error)
                    .halt(&self.raft)
                    .await;
                return Err(OperateError::NoLeader);
            }
        };
        let claim_result = match record {
            Some(record) => self
                .change_records
                .claim(key, &record, requester, operation, now_ms),
            None => Err("the leader found no audit entry for this change"),
        };
        claim_result.map_err(|reason| {
            tracing::warn!(asker = %requester, reason, "rejected a membership change or leadership transfer");
            OperateError::Refused(reason.to_owned())
        })
    }

    /// The leader's time, if this node is the leader and its clock is set.
    pub(super) fn leaders_time_ms(&self) -> Option<u64> {
        let leadership = self.leadership.borrow().clone();
        let stamp = self
            .clock
            .stamp(leadership.term)
            .filter(|_| leadership.is_leader())?;
        Some(stamp.time_ms.max(self.store.view().time_ms()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{Ciphertext, NameHmac, ValueId};

    const NODE: RaftId = RaftId(2);
    const TIME_MS: u64 = 1_700_000_000_000;

    fn key(index: u64) -> AuditKey {
        AuditKey {
            index,
            position: 0,
            step: 0,
        }
    }

    fn audit_entry() -> AuditRecord {
        AuditRecord {
            time_ms: TIME_MS,
            action: Action::Operate,
            outcome: OutcomeKind::Done,
            place: None,
            secret: None,
            version: None,
            node: NODE,
            principal: NameHmac([1; 16]),
            attempts: 1,
            place_count: 0,
            previous_leaf: [0; 32],
            commitment: [0; 32],
            sealed: Ciphertext {
                key_term: 1,
                value_id: ValueId([1; 16]),
                nonce: [1; 24],
                ciphertext: vec![1].into(),
            },
        }
    }

    const PROMOTE: MemberOperation = MemberOperation::Promote { raft_id: RaftId(4) };
    const REMOVE: MemberOperation = MemberOperation::Remove { raft_id: RaftId(4) };

    #[test]
    fn an_audit_entry_authorizes_one_change_and_its_retries() {
        let records = ChangeAuthorizations::default();
        let claim = |key, operation: &MemberOperation| {
            records.claim(key, &audit_entry(), NODE, operation, TIME_MS + 1)
        };
        assert!(claim(key(7), &PROMOTE).is_ok());
        assert!(claim(key(7), &PROMOTE).is_ok());
        assert!(claim(key(7), &REMOVE).is_err());
        assert!(claim(key(8), &REMOVE).is_ok());
    }

    #[test]
    fn an_audit_entry_must_be_a_recent_operator_action_of_the_requester() {
        let claim = |record: &AuditRecord, asker, now_ms| {
            ChangeAuthorizations::default().claim(key(7), record, asker, &PROMOTE, now_ms)
        };
        assert!(claim(&audit_entry(), NODE, TIME_MS + AUDIT_ENTRY_AGE_MS_MAX - 1).is_ok());
        assert!(claim(&audit_entry(), NODE, TIME_MS + AUDIT_ENTRY_AGE_MS_MAX).is_err());
        assert!(claim(&audit_entry(), RaftId(3), TIME_MS).is_err());
        let of_a_look = AuditRecord {
            action: Action::Info,
            ..audit_entry()
        };
        assert!(claim(&of_a_look, NODE, TIME_MS).is_err());
        let of_a_refusal = AuditRecord {
            outcome: OutcomeKind::Denied,
            ..audit_entry()
        };
        assert!(claim(&of_a_refusal, NODE, TIME_MS).is_err());
    }
}

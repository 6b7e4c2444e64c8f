//! Detects forged audit entries, which are attributed to a caller who did not make the request.
//!
//! An entry's caller details are encrypted and committed to, so they cannot be invented without keys. But an
//! attacker with a node certificate sees all entries in the Raft log, and can attach one entry's encrypted
//! details to their own command. Such an entry is flagged with a [`ForgeryEvidence`] and never hidden, because the
//! command did run.

use super::{command_binding::ForgeryEvidence, plain_record::PlainRecord};
use conclave_cluster::{
    model::{AuditKey, AuditRecord, NameHmac},
    state::StateView,
};
use conclave_raft::{identity::RaftId, types::decode_membership};
use conclave_seal::Keyring;
use conclave_types::grants::Principal;
use std::{
    collections::{BTreeMap, HashMap},
    io, mem,
    sync::{Arc, Mutex, PoisonError},
};

/// A bounded cache from recently read commitments to the first entry that had each. Clones share the cache.
#[derive(Clone, Default)]
pub struct CommitmentCache(Arc<Mutex<Generations>>);

/// Two generations of the cache. When the young one is full, the old one is dropped.
#[derive(Default)]
struct Generations {
    young: HashMap<[u8; 32], AuditKey>,
    old: HashMap<[u8; 32], AuditKey>,
}

/// Checks a batch of entries for forgery.
pub(super) struct ForgeryDetector<'a> {
    keyring: &'a Keyring,
    commitments: &'a CommitmentCache,
    /// The members' names by Raft ID.
    nodes: BTreeMap<u64, String>,
}

impl<'a> ForgeryDetector<'a> {
    /// Prepares to check `records`.
    pub(super) fn for_entries(
        view: &StateView,
        keyring: &'a Keyring,
        commitments: &'a CommitmentCache,
        records: &[(AuditKey, AuditRecord)],
    ) -> io::Result<Self> {
        // Record all commitments before checking any entry, because entries can be read newest first.
        commitments.insert_all(records);
        let membership = view.membership()?;
        let membership = membership.and_then(|(_, membership)| decode_membership(&membership).ok());
        let nodes = membership.iter().flat_map(|membership| membership.nodes());
        Ok(Self {
            keyring,
            commitments,
            nodes: nodes.map(|(id, node)| (*id, node.name.clone())).collect(),
        })
    }

    /// Returns evidence that the entry is forged, if there is any.
    pub(super) fn check(
        &self,
        key: AuditKey,
        record: &AuditRecord,
        details: &PlainRecord,
    ) -> Option<ForgeryEvidence> {
        let RaftId(node) = record.node;
        let is_other_node = |name: &String| *name != details.node;
        if self.nodes.get(&node).is_some_and(is_other_node) {
            return Some(ForgeryEvidence::OtherNode(details.node.clone()));
        }
        if let Some(evidence) = details.forgery_evidence(record) {
            return Some(evidence);
        }
        // If the entry has a digest, that already covers the caller and the secret.
        if details.operation.is_none() {
            if self.caller_hmac(details) != Some(record.principal) {
                return Some(ForgeryEvidence::OtherCaller);
            }
            if let Some(name) = details.full_name()
                && record.place != Some(self.keyring.name_key(&name))
            {
                return Some(ForgeryEvidence::OtherSecret);
            }
        }
        let first = self.commitments.first(&record.commitment);
        first.filter(|first| *first < key).map(ForgeryEvidence::Repeated)
    }

    fn caller_hmac(&self, details: &PlainRecord) -> Option<NameHmac> {
        let principal: Principal = details.principal.parse().ok()?;
        Some(self.keyring.principal(&principal))
    }
}

impl CommitmentCache {
    /// The capacity of each of the two generations.
    const GENERATION_CAPACITY: usize = 32_768;

    fn insert_all(&self, records: &[(AuditKey, AuditRecord)]) {
        let mut generations = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        // Entries that the cluster writes itself have no commitment.
        for (key, record) in records.iter().filter(|(_, record)| record.commitment != [0; 32]) {
            generations.insert(record.commitment, *key);
        }
    }

    fn first(&self, commitment: &[u8; 32]) -> Option<AuditKey> {
        let generations = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        generations.first(commitment)
    }
}

impl Generations {
    fn first(&self, commitment: &[u8; 32]) -> Option<AuditKey> {
        let keys = [&self.young, &self.old].map(|generation| generation.get(commitment).copied());
        keys.into_iter().flatten().min()
    }

    fn insert(&mut self, commitment: [u8; 32], key: AuditKey) {
        if self.young.len() >= CommitmentCache::GENERATION_CAPACITY {
            self.old = mem::take(&mut self.young);
        }
        let first = self.first(&commitment).map_or(key, |first| first.min(key));
        self.young.insert(commitment, first);
    }
}

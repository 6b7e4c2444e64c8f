//! Finds records that stand in the name of somebody who did not ask for it.
//!
//! What a record says of its caller is sealed and committed to, and nobody without keys can make it up. But whoever has a
//! node's certificate sees everybody's records in the log, and can have a command of his own recorded with the sealed
//! part of another. Such a record is shown with a doubt, and never left out: something did happen.

use super::{claim::Doubt, plain_record::PlainRecord};
use conclave_cluster::{
    model::{AuditKey, AuditRecord, Token},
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

/// The commitments of records that were read lately, each with the first record that had it. Clones share them.
#[derive(Clone, Default)]
pub struct Commitments(Arc<Mutex<Generations>>);

/// Half of them is forgotten at once.
#[derive(Default)]
struct Generations {
    young: HashMap<[u8; 32], AuditKey>,
    old: HashMap<[u8; 32], AuditKey>,
}

/// Looks through some records.
pub(super) struct Doubts<'a> {
    keyring: &'a Keyring,
    commitments: &'a Commitments,
    /// The names of the members.
    nodes: BTreeMap<u64, String>,
}

impl<'a> Doubts<'a> {
    /// Of these records of a state.
    pub(super) fn about(
        view: &StateView,
        keyring: &'a Keyring,
        commitments: &'a Commitments,
        records: &[(AuditKey, AuditRecord)],
    ) -> io::Result<Self> {
        // All before the first is looked at: they may be read backwards.
        commitments.note(records);
        let membership = view.membership()?;
        let membership = membership.and_then(|(_, membership)| decode_membership(&membership).ok());
        let nodes = membership.iter().flat_map(|membership| membership.nodes());
        Ok(Self {
            keyring,
            commitments,
            nodes: nodes.map(|(id, node)| (*id, node.name.clone())).collect(),
        })
    }

    /// What speaks against a record.
    pub(super) fn of(&self, key: AuditKey, record: &AuditRecord, plain: &PlainRecord) -> Option<Doubt> {
        let RaftId(node) = record.node;
        let is_other_node = |name: &String| *name != plain.node;
        if self.nodes.get(&node).is_some_and(is_other_node) {
            return Some(Doubt::OtherNode(plain.node.clone()));
        }
        if let Some(doubt) = plain.doubt(record) {
            return Some(doubt);
        }
        // The digest covers both, where there is one.
        if plain.operation.is_none() {
            if self.token_of_caller(plain) != Some(record.principal) {
                return Some(Doubt::OtherCaller);
            }
            if let Some(name) = plain.full_name()
                && record.place != Some(self.keyring.place(&name))
            {
                return Some(Doubt::OtherSecret);
            }
        }
        let first = self.commitments.first(&record.commitment);
        first.filter(|first| *first < key).map(Doubt::Repeated)
    }

    fn token_of_caller(&self, plain: &PlainRecord) -> Option<Token> {
        let principal: Principal = plain.principal.parse().ok()?;
        Some(self.keyring.principal(&principal))
    }
}

impl Commitments {
    /// So many are remembered, and up to as many again.
    const REMEMBERED: usize = 32_768;

    fn note(&self, records: &[(AuditKey, AuditRecord)]) {
        let mut generations = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        // What the cluster writes itself commits to nothing.
        for (key, record) in records.iter().filter(|(_, record)| record.commitment != [0; 32]) {
            generations.note(record.commitment, *key);
        }
    }

    fn first(&self, commitment: &[u8; 32]) -> Option<AuditKey> {
        let generations = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        generations.first(commitment)
    }
}

impl Generations {
    fn first(&self, commitment: &[u8; 32]) -> Option<AuditKey> {
        let found = [&self.young, &self.old].map(|known| known.get(commitment).copied());
        found.into_iter().flatten().min()
    }

    fn note(&mut self, commitment: [u8; 32], key: AuditKey) {
        if self.young.len() >= Commitments::REMEMBERED {
            self.old = mem::take(&mut self.young);
        }
        let first = self.first(&commitment).map_or(key, |first| first.min(key));
        self.young.insert(commitment, first);
    }
}

//! Tracks recently written secrets, so that a change to one record does not force a reload of all.

use conclave_cluster::{
    model::SecretId,
    node::{Change, Cluster},
};
use std::{
    collections::{BTreeSet, VecDeque},
    sync::{Mutex, PoisonError},
};
use tokio::sync::broadcast::{Receiver, error::TryRecvError};

/// A bounded history of this node's change notifications.
pub(super) struct RecentWrites(Mutex<WriteHistory>);

struct WriteHistory {
    changes: Receiver<Change>,
    /// The written secrets with the Raft index of each write, oldest first.
    secrets: VecDeque<(u64, SecretId)>,
    /// The history has every reported write after this Raft index.
    complete_after: u64,
}

impl RecentWrites {
    /// The maximum length of the history.
    const HISTORY_MAX: usize = 16_384;

    /// Starts an empty history at the current applied index.
    pub(super) fn new(cluster: &Cluster) -> Self {
        let changes = cluster.changes();
        Self(Mutex::new(WriteHistory {
            changes,
            secrets: VecDeque::new(),
            complete_after: cluster.view().applied_index().unwrap_or(0),
        }))
    }

    /// Returns a superset of the secrets written after `index`, up to the last entry that this node reported
    /// as applied. Returns `None` if the history does not reach back that far.
    pub(super) fn since(&self, cluster: &Cluster, index: u64) -> Option<BTreeSet<SecretId>> {
        let mut lately = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        loop {
            match lately.changes.try_recv() {
                Ok(Change::Secret { secret, index }) => lately.push(index, secret),
                Ok(Change::Replaced) | Err(TryRecvError::Lagged(_)) => {
                    lately.secrets.clear();
                    // The lost notifications are all at or before this index.
                    lately.complete_after = cluster.view().applied_index().unwrap_or(0);
                }
                Err(TryRecvError::Empty | TryRecvError::Closed) => break,
            }
        }
        let is_after = |&&(write_index, _): &&(u64, SecretId)| write_index > index;
        let after = lately.secrets.iter().rev().take_while(is_after);
        (index >= lately.complete_after).then(|| after.map(|&(_, secret)| secret).collect())
    }
}

impl WriteHistory {
    fn push(&mut self, index: u64, secret: SecretId) {
        self.secrets.push_back((index, secret));
        if self.secrets.len() > RecentWrites::HISTORY_MAX
            && let Some((index, _)) = self.secrets.pop_front()
        {
            self.complete_after = self.complete_after.max(index);
        }
    }
}

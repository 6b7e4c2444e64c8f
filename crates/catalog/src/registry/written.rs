//! Which secrets were written lately, so that no node reads all records again because one was changed.

use conclave_cluster::{
    model::SecretId,
    node::{Change, Cluster},
};
use std::{
    collections::{BTreeSet, VecDeque},
    sync::{Mutex, PoisonError},
};
use tokio::sync::broadcast::{Receiver, error::TryRecvError};

/// What this node's state told of its changes.
pub(super) struct Written(Mutex<Lately>);

struct Lately {
    changes: Receiver<Change>,
    /// With the index of the entry that wrote each, in their order.
    secrets: VecDeque<(u64, SecretId)>,
    /// Everything is there that later entries wrote, as far as it was told.
    complete_after: u64,
}

impl Written {
    /// So many are remembered.
    const KEPT: usize = 16_384;

    /// Nothing yet.
    pub(super) fn new(cluster: &Cluster) -> Self {
        let changes = cluster.changes();
        Self(Mutex::new(Lately {
            changes,
            secrets: VecDeque::new(),
            complete_after: cluster.view().applied_index().unwrap_or(0),
        }))
    }

    /// What was written after an entry, up to the last one that this node reported as applied, and maybe more. `None`: that
    /// is no longer known.
    pub(super) fn since(&self, cluster: &Cluster, index: u64) -> Option<BTreeSet<SecretId>> {
        let mut lately = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        loop {
            match lately.changes.try_recv() {
                Ok(Change::Secret { secret, index }) => lately.note(index, secret),
                Ok(Change::Replaced) | Err(TryRecvError::Lagged(_)) => {
                    lately.secrets.clear();
                    // What is not told any more was written before this.
                    lately.complete_after = cluster.view().applied_index().unwrap_or(0);
                }
                Err(TryRecvError::Empty | TryRecvError::Closed) => break,
            }
        }
        let is_after = |&&(written, _): &&(u64, SecretId)| written > index;
        let after = lately.secrets.iter().rev().take_while(is_after);
        (index >= lately.complete_after).then(|| after.map(|&(_, secret)| secret).collect())
    }
}

impl Lately {
    fn note(&mut self, index: u64, secret: SecretId) {
        self.secrets.push_back((index, secret));
        if self.secrets.len() > Written::KEPT
            && let Some((index, _)) = self.secrets.pop_front()
        {
            self.complete_after = self.complete_after.max(index);
        }
    }
}

//! Tracks the progress of outgoing snapshots, for operators who are waiting for a node to catch up.

use crate::identity::RaftId;
use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
};

/// The progress of one snapshot transfer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SnapshotProgress {
    /// Bytes that the receiver has acknowledged.
    pub sent_bytes: u64,
    /// Bytes of all files of the snapshot.
    pub total_bytes: u64,
}

/// The transfers in progress, by receiver.
#[derive(Clone, Default)]
pub(crate) struct SnapshotTransfers(Arc<Mutex<BTreeMap<RaftId, SnapshotProgress>>>);

/// A guard that lists one transfer until it is dropped.
pub(crate) struct TransferGuard {
    transfers: SnapshotTransfers,
    receiver: Option<RaftId>,
}

impl SnapshotTransfers {
    /// Registers a transfer. There is at most one per receiver.
    pub(crate) fn begin(&self, receiver: Option<RaftId>, total_bytes: u64) -> TransferGuard {
        if let Some(receiver) = receiver {
            let progress = SnapshotProgress {
                sent_bytes: 0,
                total_bytes,
            };
            self.change(|transfers| transfers.insert(receiver, progress));
        }
        TransferGuard {
            transfers: self.clone(),
            receiver,
        }
    }

    /// Returns all transfers in progress, by receiver.
    pub(crate) fn running(&self) -> BTreeMap<RaftId, SnapshotProgress> {
        self.change(|transfers| transfers.clone())
    }

    fn change<T>(&self, change: impl FnOnce(&mut BTreeMap<RaftId, SnapshotProgress>) -> T) -> T {
        change(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

impl TransferGuard {
    /// Adds acknowledged bytes.
    pub(crate) fn add_sent_bytes(&self, bytes: u64) {
        self.transfers.change(|transfers| {
            if let Some(progress) = self.receiver.and_then(|receiver| transfers.get_mut(&receiver)) {
                progress.sent_bytes += bytes;
            }
        });
    }
}

impl Drop for TransferGuard {
    fn drop(&mut self) {
        if let Some(receiver) = self.receiver {
            self.transfers.change(|transfers| transfers.remove(&receiver));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_transfer_is_listed_until_it_ends() {
        let transfers = SnapshotTransfers::default();
        let sending = transfers.begin(Some(RaftId(4)), 100);
        sending.add_sent_bytes(30);
        sending.add_sent_bytes(12);
        let progress = SnapshotProgress {
            sent_bytes: 42,
            total_bytes: 100,
        };
        assert_eq!(transfers.running(), BTreeMap::from([(RaftId(4), progress)]));
        drop(sending);
        assert!(transfers.running().is_empty());
    }
}

//! Tells a removed node from a new one. Neither finds itself in the membership that it knows: a new node first
//! receives a snapshot or entries from before it was added.

use conclave_raft::identity::RaftId;
use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicBool, Ordering},
};

#[derive(Default)]
pub(super) struct RemovalDetector {
    /// The node has had no Raft ID since it started, or has not been in its membership since it got one.
    is_joining: AtomicBool,
}

impl RemovalDetector {
    /// Whether the local membership shows that this node was removed. It must see every published status.
    pub(super) fn is_removed<M>(&self, local_id: Option<RaftId>, members: &BTreeMap<RaftId, M>) -> bool {
        if local_id.is_none_or(|local_id| members.contains_key(&local_id)) {
            self.is_joining.store(local_id.is_none(), Ordering::Relaxed);
            return false;
        }
        !members.is_empty() && !self.is_joining.load(Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_removed(detector: &RemovalDetector, local_id: Option<u64>, members: &[u64]) -> bool {
        let members = members.iter().map(|raft_id| (RaftId(*raft_id), ())).collect();
        detector.is_removed(local_id.map(RaftId), &members)
    }

    #[test]
    fn a_new_node_is_removed_only_after_it_was_a_member() {
        let detector = RemovalDetector::default();
        assert!(!is_removed(&detector, None, &[]));
        assert!(!is_removed(&detector, Some(6), &[]));
        assert!(!is_removed(&detector, Some(6), &[4, 5]));
        assert!(!is_removed(&detector, Some(6), &[4, 5, 6]));
        assert!(is_removed(&detector, Some(6), &[4, 5]));
    }

    #[test]
    fn a_removed_node_knows_it_after_a_restart() {
        let detector = RemovalDetector::default();
        assert!(!is_removed(&detector, Some(6), &[]));
        assert!(is_removed(&detector, Some(6), &[4, 5]));
    }
}

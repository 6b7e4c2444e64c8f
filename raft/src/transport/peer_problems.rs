//! Deduplicates log lines about problems with peers.
//!
//! While a peer is down or rejects something, Raft retries many times per second. A problem is logged only
//! when it is new and when it is resolved.

use std::{
    collections::BTreeMap,
    sync::{Mutex, PoisonError},
};

/// The current problem for each peer and subject. The number of configured peers bounds its size.
#[derive(Default)]
pub(crate) struct PeerProblems {
    problems: Mutex<BTreeMap<(String, Subject), String>>,
}

/// What a problem concerns.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Subject {
    /// A snapshot that is sent to the peer.
    SendingSnapshot,
    /// A snapshot that the peer sends.
    ReceivingSnapshot,
    /// The peer claims that this node's disk is reverted.
    Reverted,
}

impl PeerProblems {
    /// Records a problem, and returns whether it differs from the previous one.
    pub(crate) fn record_if_changed(&self, peer: &str, subject: Subject, reason: &str) -> bool {
        let mut problems = self.problems.lock().unwrap_or_else(PoisonError::into_inner);
        let last = problems.entry((peer.to_owned(), subject)).or_default();
        if last == reason {
            return false;
        }
        reason.clone_into(last);
        true
    }

    /// Clears the problem, and returns whether there was one.
    pub(crate) fn resolve(&self, peer: &str, subject: Subject) -> bool {
        let mut problems = self.problems.lock().unwrap_or_else(PoisonError::into_inner);
        problems.remove(&(peer.to_owned(), subject)).is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_problem_is_reported_once_until_it_changes_or_is_resolved() {
        let reports = PeerProblems::default();
        let news = |peer, reason| reports.record_if_changed(peer, Subject::SendingSnapshot, reason);
        assert!(news("a", "full"));
        assert!(!news("a", "full"));
        assert!(news("b", "full"));
        assert!(news("a", "gone"));
        assert!(reports.record_if_changed("a", Subject::ReceivingSnapshot, "gone"));
        assert!(reports.resolve("a", Subject::SendingSnapshot));
        assert!(!reports.resolve("a", Subject::SendingSnapshot));
        assert!(news("a", "gone"));
    }
}

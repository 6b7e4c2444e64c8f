//! Detects a peer whose disk was reverted to an older copy, by tracking what each peer acknowledged as
//! durable.
//!
//! Raft is safe only if acknowledged data stays durable. An old copy of a disk breaks that silently, and
//! openraft's release builds do not notice. So each node remembers, in memory, the highest log position and
//! term that each peer acknowledged. It compares them with what the peer reports when a connection opens,
//! before any append or vote.
//!
//! An acknowledged entry can disappear legitimately, when a later leader overwrites uncommitted entries. So a
//! shorter log proves a reverted disk only if the missing part was committed, or if the peer has seen no term
//! after the one in which it acknowledged it.

use crate::{
    identity::RaftId,
    state_machine::{LogPosition, describe_position},
};
use serde::{Deserialize, Serialize};
use std::{
    collections::HashMap,
    fmt,
    sync::{Mutex, PoisonError},
};

/// The log end and term on a node's disk.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct DurableState {
    /// The last entry of its log, purged ones included.
    pub log: Option<LogPosition>,
    /// The term of its vote.
    pub term: u64,
}

/// What one peer is known to have had on its disk.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct AcknowledgedState {
    /// The highest acknowledged position that was committed; no leader ever overwrites it.
    pub committed: Option<LogPosition>,
    /// The highest acknowledged position, and the term of the leader that it was acknowledged to.
    pub log: Option<(LogPosition, u64)>,
    /// The highest term in which it granted a vote, stood for election or acknowledged entries.
    pub term: u64,
}

impl fmt::Display for DurableState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "term {}, log up to {}", self.term, describe_position(self.log))
    }
}

impl fmt::Display for AcknowledgedState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let log = self.committed.max(self.log.map(|(position, _)| position));
        write!(f, "term {}, log up to {}", self.term, describe_position(log))
    }
}

/// The largest plausible gap in terms. With an election every second, it would take more than a day.
const TERM_GAP_MAX: u64 = 100_000;

impl AcknowledgedState {
    /// Whether these terms are plausible for a disk that has `durable`. A peer with corrupt memory must not
    /// make other nodes set their data aside.
    pub(crate) fn is_plausible(&self, durable: &DurableState) -> bool {
        let positions = [self.committed, self.log.map(|(position, _)| position)];
        let terms = positions
            .into_iter()
            .flatten()
            .map(|position| position.term)
            .chain(self.log.map(|(_, term)| term))
            .chain([self.term]);
        let furthest = durable.term.saturating_add(TERM_GAP_MAX);
        terms.max().is_none_or(|term| term <= furthest)
    }

    /// Whether a disk that holds `durable` has forgotten something that it acknowledged.
    pub(crate) fn is_lost_by(&self, durable: &DurableState) -> bool {
        let lost_committed = self.committed > durable.log;
        let lost_uncommitted = self
            .log
            .is_some_and(|(position, term)| Some(position) > durable.log && durable.term <= term);
        durable.term < self.term || lost_committed || lost_uncommitted
    }
}

/// What every peer acknowledged to this process. It is keyed by Raft ID, so a new incarnation starts empty.
#[derive(Default)]
pub(crate) struct Acknowledgements {
    peers: Mutex<HashMap<RaftId, AcknowledgedState>>,
}

impl Acknowledgements {
    /// Records that a peer acknowledged `position` to the leader of `term`, whose commit position was
    /// `committed`.
    pub(crate) fn record_append(
        &self,
        peer: RaftId,
        term: u64,
        position: Option<LogPosition>,
        committed: Option<LogPosition>,
    ) {
        self.update(peer, |state| {
            state.term = state.term.max(term);
            if let Some(position) = position {
                if state
                    .log
                    .is_none_or(|(highest, highest_term)| (term, position) > (highest_term, highest))
                {
                    state.log = Some((position, term));
                }
                state.committed = state.committed.max(committed.min(Some(position)));
            }
        });
    }

    /// Records that a peer granted or requested a vote in `term`.
    pub(crate) fn record_vote(&self, peer: RaftId, term: u64) {
        self.update(peer, |state| state.term = state.term.max(term));
    }

    /// Copies the current records. Take the copy before the peer reads its disk state, so that it cannot be
    /// newer than the peer's report.
    pub(crate) fn snapshot(&self) -> HashMap<RaftId, AcknowledgedState> {
        self.peers.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn update(&self, peer: RaftId, change: impl FnOnce(&mut AcknowledgedState)) {
        let mut peers = self.peers.lock().unwrap_or_else(PoisonError::into_inner);
        change(peers.entry(peer).or_default());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PEER: RaftId = RaftId(2);

    fn at(term: u64, index: u64) -> Option<LogPosition> {
        Some(LogPosition { term, index })
    }

    fn is_lost(acknowledgements: &Acknowledgements, log: Option<LogPosition>, term: u64) -> bool {
        acknowledgements.snapshot()[&PEER].is_lost_by(&DurableState { log, term })
    }

    #[test]
    fn a_shorter_log_of_the_same_term_is_a_reverted_disk() {
        let known = Acknowledgements::default();
        known.record_append(PEER, 1, at(1, 7), at(1, 5));
        assert!(is_lost(&known, at(1, 6), 1));
        assert!(is_lost(&known, None, 1));
        assert!(!is_lost(&known, at(1, 7), 1));
        assert!(!is_lost(&known, at(1, 8), 1));
    }

    #[test]
    fn a_later_leader_may_overwrite_what_was_not_committed() {
        let known = Acknowledgements::default();
        known.record_append(PEER, 1, at(1, 7), at(1, 5));
        assert!(!is_lost(&known, at(1, 5), 2));
        assert!(is_lost(&known, at(1, 4), 2), "what was committed");
        assert!(!is_lost(&known, at(2, 6), 2));
    }

    #[test]
    fn a_lost_vote_is_a_reverted_disk() {
        let known = Acknowledgements::default();
        known.record_vote(PEER, 3);
        known.record_vote(PEER, 2);
        assert!(is_lost(&known, at(2, 9), 2));
        assert!(!is_lost(&known, at(2, 9), 3));
    }

    #[test]
    fn implausible_terms_are_ignored() {
        let durable = DurableState {
            log: at(3, 9),
            term: 3,
        };
        let known = AcknowledgedState {
            committed: at(4, 20),
            log: Some((LogPosition { term: 4, index: 21 }, 5)),
            term: 5,
        };
        assert!(known.is_lost_by(&durable) && known.is_plausible(&durable));
        assert!(AcknowledgedState::default().is_plausible(&durable));
        for far in [
            AcknowledgedState {
                term: u64::MAX,
                ..known
            },
            AcknowledgedState {
                committed: at(1 << 40, 20),
                ..known
            },
            AcknowledgedState {
                log: Some((LogPosition { term: 4, index: 21 }, 1 << 40)),
                ..known
            },
        ] {
            assert!(far.is_lost_by(&durable) && !far.is_plausible(&durable), "{far:?}");
        }
    }

    #[test]
    fn acknowledgements_never_decrease() {
        let known = Acknowledgements::default();
        known.record_append(PEER, 2, at(2, 9), at(2, 9));
        known.record_append(PEER, 1, at(1, 12), at(1, 3));
        known.record_append(PEER, 2, None, at(2, 9));
        assert_eq!(
            known.snapshot()[&PEER],
            AcknowledgedState {
                committed: at(2, 9),
                log: Some((LogPosition { term: 2, index: 9 }, 2)),
                term: 2,
            }
        );
    }
}

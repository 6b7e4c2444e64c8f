//! The events that invariants are checked against. They are plain data, so tests can construct histories. The
//! trace hashes the same events.

use conclave_cluster::model::{Action, AuditKey};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// A data directory: the machine's number, and how often its disk was wiped.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Directory {
    pub node: usize,
    pub wiped: u32,
}

/// The unique number of a client's command. It is in the command's audit entry, and is the value of a put.
pub(crate) type Operation = u64;

/// A moment of simulated time in microseconds since the simulation began.
pub(crate) type SimTimeUs = u64;

/// An event in the simulation.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Event {
    /// A machine started its node; `boot` counts the starts.
    Started { node: usize, boot: u32 },
    /// Bytes were sent.
    Sent { from: usize, to: usize, bytes: usize },
    /// Bytes were received.
    Received { by: usize, from: usize, bytes: usize },
    /// A data directory has a Raft id.
    Identified { directory: Directory, raft_id: u64 },
    /// A vote was written: for which node, and whether that node then led.
    Voted {
        directory: Directory,
        term: u64,
        voted_for: u64,
        leads: bool,
    },
    /// A node became the leader, with this contiguous log of (index, term).
    TookOffice {
        raft_id: u64,
        term: u64,
        log: Vec<(u64, u64)>,
    },
    /// An entry was written to a log. The content is a hash; the term is that of the entry before, where
    /// the log has one.
    Appended {
        directory: Directory,
        index: u64,
        term: u64,
        previous_term: Option<u64>,
        content: u64,
        weight: SpaceClass,
    },
    /// A machine's free disk space changed.
    Space { node: usize, free_bytes: u64 },
    /// A node halted or failed to start because its log is corrupt.
    MetDamage { node: usize },
    /// A node halted because its disk is older than what another one knows it acknowledged.
    FoundReverted { node: usize },
    /// A node exited because its disk was full.
    EndedFull { node: usize },
    /// The write of an entry failed on a full disk, but is stored anyway. The next start reports it as appended.
    AppendFailed {
        directory: Directory,
        index: u64,
        weight: SpaceClass,
    },
    /// A node applied an entry, while it knew of no later term than `in_term`.
    Applied {
        node: usize,
        index: u64,
        term: u64,
        in_term: u64,
    },
    /// The digest of a node's state right after it applied an index.
    Digest { node: usize, index: u64, digest: u64 },
    /// An audit entry was seen in the state for the first time.
    Recorded {
        key: AuditKey,
        operation: Operation,
        action: Action,
        place: Option<u32>,
        version: Option<u32>,
        done: bool,
    },
    /// A client got a response.
    Answered {
        operation: Operation,
        answer: ClientResponse,
    },
    /// A lease operation was requested or completed. Its audit entry tells when it was applied.
    Lease {
        lease: u64,
        operation: Operation,
        deed: LeaseAction,
    },
    /// A node reported whether a lease is valid, after a read barrier or a poll barrier.
    LeaseSeen {
        node: usize,
        lease: u64,
        asked: SimTimeUs,
        is_polled: bool,
        is_living: bool,
    },
    /// The number of lease rows on a node, long after all leases ended.
    LeaseRows { node: usize, rows: u64 },
    /// A poll was served from a state at this applied index.
    Polled { node: usize, applied: u64 },
    /// A linearizable read requested at `asked` was served from a state at this applied index.
    Read {
        node: usize,
        asked: SimTimeUs,
        applied: u64,
    },
}

/// A lease operation.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum LeaseAction {
    Granted {
        parent: Option<u64>,
        uses: Option<u32>,
    },
    /// A client presents the lease.
    UseAsked,
    /// The lease was accepted, with this many uses left if they are limited.
    Used {
        uses_left: Option<u32>,
    },
    /// The lease was rejected.
    UseRefused,
    Renewed,
    /// Revoked with its descendants.
    Revoked,
    /// Revoked without its descendants.
    Released,
}

/// The disk space that an entry needs.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum SpaceClass {
    /// A blank or membership entry.
    Nothing,
    /// An internal command, or one that may free space.
    Small,
    /// A put or a read.
    Ordinary,
}

/// The response that a client got.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum ClientResponse {
    /// A version was stored by the entry at this index.
    Stored { index: u64, place: u32, version: u32 },
    /// A value was read. It is the number of the operation that put it.
    Disclosed {
        index: u64,
        place: u32,
        version: u32,
        value: Operation,
    },
    /// Any other command succeeded.
    Done { index: u64 },
    /// The state machine rejected the command. The duplicate of a read can be rejected although the read was
    /// applied, if its secret has changed since.
    Refused { index: u64 },
    /// The outcome is unknown, or nothing was done.
    Failed,
}

impl ClientResponse {
    /// The index of the entry that applied the command, whatever its outcome.
    pub(crate) fn index(&self) -> Option<u64> {
        match self {
            Self::Stored { index, .. }
            | Self::Disclosed { index, .. }
            | Self::Done { index }
            | Self::Refused { index } => Some(*index),
            Self::Failed => None,
        }
    }

    /// Whether the command succeeded.
    pub(crate) fn is_success(&self) -> bool {
        !matches!(self, Self::Refused { .. } | Self::Failed)
    }
}

/// The events not yet checked. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct History(Arc<Mutex<HistoryState>>);

#[derive(Default)]
struct HistoryState {
    events: Vec<(SimTimeUs, Event)>,
    next_operation: Operation,
}

impl History {
    /// Records an event at the current machine's time.
    pub(crate) fn record(&self, event: Event) {
        self.record_at(now(), event);
    }

    /// Records an event at the given time.
    pub(crate) fn record_at(&self, at: SimTimeUs, event: Event) {
        self.lock().events.push((at, event));
    }

    /// Allocates a command's number.
    pub(crate) fn next_operation(&self) -> Operation {
        let mut recent = self.lock();
        recent.next_operation += 1;
        recent.next_operation
    }

    /// Takes the events since the last call.
    pub(crate) fn take(&self) -> Vec<(SimTimeUs, Event)> {
        std::mem::take(&mut self.lock().events)
    }

    fn lock(&self) -> MutexGuard<'_, HistoryState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The current machine's simulated time.
pub(crate) fn now() -> SimTimeUs {
    let elapsed = turmoil::sim_elapsed().expect("a node runs on a simulated machine");
    u64::try_from(elapsed.as_micros()).expect("a simulation lasts minutes")
}

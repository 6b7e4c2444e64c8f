//! The [`StateMachine`] trait, to which the log applies committed entries.
//!
//! Entries are opaque bytes here. The implementation is in `conclave-state-machine`. It must be deterministic:
//! the state after an entry depends only on the previous state and the entry.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::{io, path::PathBuf};

/// The term and index of a log entry.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize, Default)]
pub struct LogPosition {
    /// The term of the leader that appended the entry.
    pub term: u64,
    /// The entry's index. The first entry of a cluster has index 0 (the bootstrap membership).
    pub index: u64,
}

/// Formats the end of a log or a state for an error message.
pub(crate) fn describe_position(position: Option<LogPosition>) -> String {
    match position {
        Some(LogPosition { term, index }) => format!("index {index} (term {term})"),
        None => "the beginning".to_owned(),
    }
}

/// What a committed entry carries.
#[derive(Clone, Debug)]
pub enum CommittedPayload {
    /// A leader's first entry of its term.
    Blank,
    /// An opaque proposal.
    Proposal(Bytes),
    /// A membership, encoded by [`crate::codec`]. The state machine stores it unchanged.
    Membership(Bytes),
}

/// A committed entry, in log order.
#[derive(Clone, Debug)]
pub struct CommittedEntry {
    pub position: LogPosition,
    pub payload: CommittedPayload,
    /// Whether a caller is waiting for the response. The state after the entry must not depend on this.
    pub answered: bool,
}

/// The position and membership that the state machine has durably applied.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct AppliedState {
    /// The last applied entry, or `None` for an empty state.
    pub position: Option<LogPosition>,
    /// The last applied membership as given to [`StateMachine::apply`], with its position.
    pub membership: Option<(LogPosition, Bytes)>,
}

/// A complete copy of the state at one applied position, as a directory of immutable files. A receiver
/// verifies it before installing it.
#[derive(Clone, Debug)]
pub struct Checkpoint {
    /// The directory that holds the files.
    pub directory: PathBuf,
    /// The last entry that the checkpoint contains.
    pub position: LogPosition,
    /// The last membership that the checkpoint contains.
    pub membership: Option<(LogPosition, Bytes)>,
    /// Sum of the files' sizes in bytes.
    pub size_bytes: u64,
}

/// A deterministic state machine fed by the log. Calls are serial unless a method says otherwise. All may
/// block; the caller runs them off the async threads.
///
/// Any `Err` halts the node. It means a local fault, never a rejected command. `InvalidData` from `apply` or
/// `checkpoint` means corruption that a second read confirmed. The node then does not start on this data
/// again while the other nodes can serve.
pub trait StateMachine: Send + Sync + 'static {
    /// What is durably applied. Called at start and after an installation.
    fn applied(&self) -> io::Result<AppliedState>;

    /// Applies entries in order, atomically with their positions, and returns one response per entry. A
    /// response is empty if no caller is waiting, and for blank and membership entries. The total size of one
    /// call's responses is limited. Nothing is synced, because the log is the durable copy.
    fn apply(&self, entries: Vec<CommittedEntry>) -> io::Result<Vec<Bytes>>;

    /// Makes everything applied so far durable, and returns the position that is now on disk. May run
    /// concurrently with any other call. An error means a disk failure, except [`io::ErrorKind::NotFound`],
    /// which means that the state's directory was removed, as after a node has stopped.
    fn flush(&self) -> io::Result<Option<LogPosition>>;

    /// Writes a checkpoint of the current state to `directory`, which does not exist yet. It is called
    /// between two applies, soon after a `flush`, so it is cheap: hard links, plus the data written since.
    fn checkpoint(&self, directory: PathBuf) -> io::Result<Checkpoint>;

    /// Whether snapshots use [`Self::checkpoint_flushed`] instead of [`Self::checkpoint`], which blocks apply.
    fn has_concurrent_checkpoints(&self) -> bool {
        false
    }

    /// Like [`Self::checkpoint`], of the state as of the last `flush` or of a later one. May run concurrently
    /// with any other call.
    fn checkpoint_flushed(&self, _directory: PathBuf) -> io::Result<Checkpoint> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// How many bytes of disk space the next snapshot would free, because only the current one still needs
    /// them. May run concurrently with any other call, and must not block.
    fn obsolete_bytes(&self) -> u64 {
        0
    }

    /// Verifies a received checkpoint: its position, its membership and its digest. Changes nothing, and may
    /// run concurrently with any other call. It must call `check_may_continue` periodically, and stop if that returns
    /// false.
    ///
    /// # Errors
    /// `InvalidData` if the checkpoint is not what it claims to be; that is reported to the sender. Any other
    /// error, including cancellation by `check_may_continue`, is local.
    fn verify(&self, checkpoint: &Checkpoint, should_continue: &dyn Fn() -> bool) -> io::Result<()>;

    /// Atomically replaces the state with a verified checkpoint: a crash leaves either the old state or the
    /// new one. Link or copy the checkpoint's files without changing them, because they become this node's
    /// current snapshot.
    fn install(&self, checkpoint: Checkpoint) -> io::Result<()>;
}

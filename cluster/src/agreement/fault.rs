//! Faults of the local state, and how the node halts on each. If the state itself is wrong, the halt is
//! permanent, so that a restart cannot serve or vote with it.
//!
//! Corruption that only this node sees is confirmed by a second read: a transient error (bad RAM, a cable)
//! does not mean that the stored data is corrupt.

use conclave_audit_files::is_corrupt_file_error;
use conclave_raft::node::{Evidence, RaftNode};
use conclave_state_machine::state::REPAIR_REMEDY;
use std::{io, time::Duration};

/// How long to wait for a halt that another task began. That task first asks the other voters, for up to 5 s.
const HALT_TIMEOUT: Duration = Duration::from_secs(15);

/// Why a node halts.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Fault {
    /// The state differs from a quorum's.
    Diverged(String),
    /// The stored state is corrupt.
    Corrupt(String),
    /// An audit file is corrupt or missing. A copy of it would repair the state.
    CorruptAuditFile(String),
    /// Any other failure, which a restart may fix.
    Transient(String),
}

impl Fault {
    /// Classifies a read error: invalid data is corruption, any other I/O error is transient.
    pub(crate) fn from_read_error(subject: &str, error: &io::Error) -> Self {
        let reason = format!("{subject} cannot be read: {error}");
        match error.kind() {
            _ if is_corrupt_file_error(error) => Self::CorruptAuditFile(reason),
            io::ErrorKind::InvalidData => Self::Corrupt(reason),
            _ => Self::Transient(reason),
        }
    }

    pub(crate) fn reason(&self) -> &str {
        match self {
            Self::Diverged(reason)
            | Self::Corrupt(reason)
            | Self::CorruptAuditFile(reason)
            | Self::Transient(reason) => reason,
        }
    }

    /// Returns once the node has halted, also if another task found the fault first. A supervised task that ended earlier
    /// would halt the node before its directory is marked.
    pub(crate) async fn halt(self, raft: &RaftNode) {
        tracing::error!(reason = self.reason(), "this node is halting");
        match self {
            Self::Diverged(reason) => raft.halt_and_mark(reason, Evidence::Majority).await,
            Self::Corrupt(reason) => raft.halt_and_mark(reason, Evidence::OwnLook).await,
            Self::CorruptAuditFile(reason) => {
                raft.halt_and_mark(format!("{reason}; {REPAIR_REMEDY}"), Evidence::OwnLook)
                    .await
            }
            Self::Transient(reason) => return raft.halt(reason),
        }
        let mut status = raft.status();
        let halted = status.wait_for(|status| status.halted.is_some());
        drop(tokio::time::timeout(HALT_TIMEOUT, halted).await);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_invalid_data_is_corruption() {
        let of = |kind| Fault::from_read_error("it", &io::Error::new(kind, "why"));
        let reason = "it cannot be read: why".to_owned();
        assert_eq!(of(io::ErrorKind::InvalidData), Fault::Corrupt(reason.clone()));
        assert_eq!(of(io::ErrorKind::Other), Fault::Transient(reason));
    }
}

//! Faults of the local state, and how the node halts on each. If the state itself is wrong, the halt is
//! permanent, so that a restart cannot serve or vote with it.
//!
//! Corruption that only this node sees is confirmed by a second read: a transient error (bad RAM, a cable)
//! does not mean that the stored data is corrupt.

use crate::repair::REMEDY;
use conclave_audit_files::is_corrupt_file_error;
use conclave_raft::node::{Evidence, RaftNode};
use std::io;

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

    pub(crate) async fn halt(self, raft: &RaftNode) {
        tracing::error!(reason = self.reason(), "this node is halting");
        match self {
            Self::Diverged(reason) => raft.halt_and_mark(reason, Evidence::Majority).await,
            Self::Corrupt(reason) => raft.halt_and_mark(reason, Evidence::OwnLook).await,
            Self::CorruptAuditFile(reason) => {
                raft.halt_and_mark(format!("{reason}; {REMEDY}"), Evidence::OwnLook)
                    .await
            }
            Self::Transient(reason) => raft.halt(reason),
        }
    }
}

/// Runs a read and retries it once if it finds corruption. Use it wherever corruption would halt the node.
pub(crate) fn retry_on_corruption<T>(mut read: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    match read() {
        Err(error) if error.kind() == io::ErrorKind::InvalidData => {
            tracing::error!(%error, "a read of the state found corrupt data; retrying once");
            read()
        }
        result => result,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_read_that_succeeds_on_retry_is_not_corruption() {
        let of = |kinds: &[Option<io::ErrorKind>]| {
            let mut looks = kinds.iter();
            let result =
                retry_on_corruption(|| looks.next().unwrap().map_or(Ok(()), |kind| Err(kind.into())));
            (result.is_ok(), looks.len())
        };
        let (bad, failed) = (Some(io::ErrorKind::InvalidData), Some(io::ErrorKind::Other));
        assert_eq!(of(&[None, bad]), (true, 1));
        assert_eq!(of(&[bad, None]), (true, 0));
        assert_eq!(of(&[bad, bad, None]), (false, 1));
        assert_eq!(of(&[failed, None]), (false, 1));
    }

    #[test]
    fn only_invalid_data_is_corruption() {
        let of = |kind| Fault::from_read_error("it", &io::Error::new(kind, "why"));
        let reason = "it cannot be read: why".to_owned();
        assert_eq!(of(io::ErrorKind::InvalidData), Fault::Corrupt(reason.clone()));
        assert_eq!(of(io::ErrorKind::Other), Fault::Transient(reason));
    }
}

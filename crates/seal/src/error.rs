//! The error of operations that change the keyring or the seal key.

use super::reason::SealedReason;
use conclave_cluster::node::ProposeError;

/// Why an operation on the seal failed.
#[derive(Debug, Clone, thiserror::Error)]
pub enum SealError {
    /// The node is sealed.
    #[error("the node is sealed: {0}")]
    Sealed(#[from] SealedReason),
    /// Keys that leaked are replaced only together with the shares, which may have leaked with them.
    #[error(
        "shares open this cluster, and who has the present ones could open the new keys too: replace both at once, by a \
         rekey with `after_leak`"
    )]
    NeedsNewShares,
    /// Another node replaced the seal key first.
    #[error("another node replaced the seal key meanwhile")]
    KeyReplaced,
    /// Other nodes changed the keyring meanwhile, too often.
    #[error("the keyring was changed by another node at the same time; try again")]
    Contended,
    /// No majority answered, or a limit refused.
    #[error("{0}")]
    Propose(#[from] ProposeError),
    /// The cluster refused, or local damage.
    #[error("{0}")]
    Damaged(String),
}

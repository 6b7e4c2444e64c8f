//! The reasons for which a node is sealed.

use super::shares::ShamirParameters;

/// Why this node is sealed.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum SealedReason {
    /// The node has just started.
    #[error("the node is starting")]
    Starting,
    /// There is no keyring yet, and no quorum was available to create one.
    #[error("the keyring is not available yet: {0}")]
    NoKeyring(String),
    /// The keyring is missing, although one existed or secrets are stored. A new one is never created,
    /// because it could not decrypt the stored data.
    #[error(
        "the keyring is gone from the cluster, and only a node that is still unsealed can restore it; do \
         not restart nodes that are unsealed"
    )]
    KeyringGone,
    /// The cluster has a Shamir seal and has not been initialized.
    #[error("the cluster has no keys yet; initialize it with `conclave seal init`")]
    NotInitialised,
    /// The node is waiting for unseal keys.
    #[error("waiting for {0} unseal keys; enter them with `conclave seal unseal`")]
    AwaitsShares(ShamirParameters),
    /// An operator sealed the node.
    #[error("an operator sealed it; run `conclave seal retry` or restart the node to unseal it")]
    Closed,
    /// An operator sealed a node whose keyring has slots, which lasts across restarts.
    #[error(
        "an operator sealed it, and a restart does not unseal it; run `conclave seal retry`, or enter unseal keys"
    )]
    ClosedUntilRetry,
    /// No seal key is configured.
    #[error("no seal key is configured")]
    NoKeyConfigured,
    /// The seal key's file or provider is unusable at the moment.
    #[error("{0}")]
    SealKey(String),
    /// The keyring is wrapped with a different seal key than the configured one.
    #[error("wrong seal key: the keyring is sealed with key {needed}, the configured key is {configured}")]
    WrongSealKey { needed: String, configured: String },
    /// This node's state could not be read, because of corruption or a transient error.
    #[error("the keyring cannot be read from this node's state: {0}")]
    Unreadable(String),
    /// The stored keyring cannot be decrypted.
    #[error("the keyring is corrupt: {0}")]
    Damaged(String),
}

impl SealedReason {
    /// Whether the node is only waiting for the other nodes. Clients are then not told "sealed", because
    /// neither a seal key nor an operator would help.
    pub fn is_awaited(&self) -> bool {
        matches!(self, Self::Starting | Self::NoKeyring(_))
    }

    /// Whether the reason depends on the local state, which can be stale until this node has caught up.
    pub(super) fn depends_on_local_state(&self) -> bool {
        matches!(
            self,
            Self::KeyringGone | Self::AwaitsShares(_) | Self::WrongSealKey { .. } | Self::Damaged(_)
        )
    }
}

//! The error of operations with a Shamir seal.

use crate::{PgpKeyError, SealError, SealedReason};

/// Why a share or an operation with shares was rejected. It never contains a share.
#[derive(Debug, Clone, thiserror::Error)]
pub enum ShareError {
    /// The share belongs to a different key, or was altered.
    #[error("this unseal key does not belong to the current seal key")]
    WrongShare,
    /// The share was already submitted.
    #[error("this unseal key was already entered")]
    SameShare,
    /// The input does not have a share's length.
    #[error("an unseal key must have 33 bytes, but this one has {bytes}")]
    Length { bytes: usize },
    /// The number of shares or the threshold is invalid.
    #[error("{0}")]
    Sharing(&'static str),
    /// The number of PGP keys differs from the number of shares.
    #[error("{shares} shares need one PGP key each, but {keys} were given")]
    Holders { shares: u8, keys: usize },
    /// A share cannot be encrypted.
    #[error("a PGP key cannot be used: {0}")]
    PgpKey(#[from] PgpKeyError),
    /// The nonce does not identify the current attempt.
    #[error("wrong nonce; the nonce of the current attempt is {present}")]
    Nonce { present: String },
    /// No attempt was started, or this node has since been restarted or sealed.
    #[error("no attempt is in progress on this node; start one first")]
    NotBegun,
    /// An attempt is already in progress.
    #[error("an attempt is already in progress; cancel it first")]
    AlreadyBegun,
    /// The new shares were returned and must be verified.
    #[error("the new unseal keys were issued and must be verified with the nonce {nonce}")]
    AwaitsVerification { nonce: String },
    /// No new shares are awaiting verification.
    #[error("no new unseal keys are awaiting verification")]
    NoVerification,
    /// The rekey cannot be canceled, because the new shares may have taken effect.
    #[error("no quorum confirmed whether the new unseal keys have taken effect; enter the same keys again")]
    Uncertain,
    /// The seal key was replaced through another node.
    #[error("the seal key was replaced through another node; start again with the new unseal keys")]
    KeyReplaced,
    /// The cluster has no keyring.
    #[error("the cluster is not initialised")]
    NotInitialised,
    /// The cluster has or had a keyring, and a second one is never created.
    #[error("the cluster is initialised already")]
    AlreadyInitialised,
    /// The node does not have a Shamir seal.
    #[error("this node uses a key file or another automatic seal, not unseal keys")]
    NotShared,
    /// The keyring could not be read or written.
    #[error(transparent)]
    Seal(#[from] SealError),
}

impl From<SealedReason> for ShareError {
    fn from(reason: SealedReason) -> Self {
        match reason {
            SealedReason::NotInitialised => Self::NotInitialised,
            other => Self::Seal(other.into()),
        }
    }
}

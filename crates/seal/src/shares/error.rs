//! The error of operations with a Shamir seal.

use crate::{PgpKeyError, SealError, SealedReason};

/// Why a share or an operation with shares was rejected. It never contains a share.
#[derive(Debug, Clone, thiserror::Error)]
pub enum ShareError {
    /// The share belongs to a different key, or was altered.
    #[error("this is no share of the present seal key")]
    WrongShare,
    /// The share was already submitted.
    #[error("this share was entered already")]
    SameShare,
    /// The input does not have a share's length.
    #[error("a share has 33 bytes, this has {bytes}")]
    Length { bytes: usize },
    /// The number of shares or the threshold is invalid.
    #[error("{0}")]
    Sharing(&'static str),
    /// The number of PGP keys differs from the number of shares.
    #[error("there are {shares} shares, and {keys} PGP keys to encrypt them for: one each")]
    Holders { shares: u8, keys: usize },
    /// A share cannot be encrypted.
    #[error("a PGP key cannot be used: {0}")]
    PgpKey(#[from] PgpKeyError),
    /// The nonce does not identify the current attempt.
    #[error("the nonce is not the present one, which is {present}")]
    Nonce { present: String },
    /// No attempt was started, or this node has since been restarted or sealed.
    #[error("nothing was begun that this is for")]
    NotBegun,
    /// An attempt is already in progress.
    #[error("it was begun already; cancel that first")]
    AlreadyBegun,
    /// The new shares were returned and must be verified.
    #[error("the new shares were given out, and have to be verified with the nonce {nonce}")]
    AwaitsVerification { nonce: String },
    /// No new shares are awaiting verification.
    #[error("there are no new shares to verify")]
    NoVerification,
    /// The rekey cannot be canceled, because the new shares may have taken effect.
    #[error("no majority of nodes said whether the new shares are in force: enter the same ones once more")]
    Uncertain,
    /// The seal key was replaced through another node.
    #[error("the seal key was replaced at another node meanwhile; begin again with its shares")]
    KeyReplaced,
    /// The cluster has no keyring.
    #[error("the cluster is not initialised")]
    NotInitialised,
    /// The cluster has or had a keyring, and a second one is never created.
    #[error("the cluster is initialised already")]
    AlreadyInitialised,
    /// The node does not have a Shamir seal.
    #[error("this node is opened by a key file, not by shares")]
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

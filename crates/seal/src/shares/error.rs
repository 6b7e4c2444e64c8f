//! Why a share, or what was to be done by shares, does not count.

use crate::{PgpKeyError, SealError, SealedReason};

/// The reasons. Nothing that a share holds is in them.
#[derive(Debug, Clone, thiserror::Error)]
pub enum ShareError {
    /// It belongs to another key, or was changed.
    #[error("this is no share of the present seal key")]
    WrongShare,
    /// It was entered before.
    #[error("this share was entered already")]
    SameShare,
    /// It is no share.
    #[error("a share has 33 bytes, this has {bytes}")]
    Length { bytes: usize },
    /// A key cannot be dealt so.
    #[error("{0}")]
    Sharing(&'static str),
    /// Somebody would get none, or there is one for nobody.
    #[error("there are {shares} shares, and {keys} PGP keys to encrypt them for: one each")]
    Holders { shares: u8, keys: usize },
    /// A share cannot be encrypted.
    #[error("a PGP key cannot be used: {0}")]
    PgpKey(#[from] PgpKeyError),
    /// What it is for is not what this node gathers shares for now.
    #[error("the nonce is not the present one, which is {present}")]
    Nonce { present: String },
    /// Nobody began, or this node was restarted or closed since.
    #[error("nothing was begun that this is for")]
    NotBegun,
    /// One after the other.
    #[error("it was begun already; cancel that first")]
    AlreadyBegun,
    /// The new shares were given out, and have to come back.
    #[error("the new shares were given out, and have to be verified with the nonce {nonce}")]
    AwaitsVerification { nonce: String },
    /// No new shares were given out that have to come back.
    #[error("there are no new shares to verify")]
    NoVerification,
    /// Nobody may forget shares that are perhaps in force.
    #[error("no majority of nodes said whether the new shares are in force: enter the same ones once more")]
    Uncertain,
    /// Somebody replaced the seal key at another node.
    #[error("the seal key was replaced at another node meanwhile; begin again with its shares")]
    KeyReplaced,
    /// The cluster has no keys.
    #[error("the cluster is not initialised")]
    NotInitialised,
    /// It has had keys; nobody makes others.
    #[error("the cluster is initialised already")]
    AlreadyInitialised,
    /// No shares open it.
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

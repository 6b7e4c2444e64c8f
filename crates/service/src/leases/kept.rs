//! What each kind of lease declares about its content.

use serde::{Serialize, de::DeserializeOwned};

/// What a dialect says in leases of one kind, as JSON. What a later build adds to it has a default.
pub trait Kept: Serialize + DeserializeOwned + Send + Sync + 'static {
    /// Leases of different kinds are not taken for one another, whatever is presented.
    const KIND: &'static str;
    /// Whether it may be kept opened in memory for the next request: not where it holds values.
    const IS_REMEMBERED: bool = false;
    /// Whether handles of this kind can name a position in the [path index](super::Indexed).
    const IS_INDEXED: bool = false;
    /// Whether [`Leases::amend`](super::Leases::amend) writes audit entries. False only for bookkeeping that
    /// unauthenticated callers cause and that grants nothing.
    const IS_AUDITED: bool = true;
}

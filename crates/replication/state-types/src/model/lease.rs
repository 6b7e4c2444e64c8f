//! Leases: expiring credentials such as Vault tokens, single-use IDs, wrapped responses and API keys (rule
//! 16). Unlike secrets, they are not looked up by name, and leave no tombstone when they are deleted.

use super::{Ciphertext, LeaseId, NameHmac};
use crate::command::LeaseView;
use serde::{Deserialize, Serialize};

/// The stored state of a lease. It can lag behind an expiry, so validity is always checked against the time
/// too.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum LeaseState {
    /// Valid until it expires, as long as its ancestors are.
    Living,
    /// Revoked by the Raft entry at this index. Its children stay valid as orphans.
    Released { at_index: u64 },
    /// Revoked, used up or found expired by the Raft entry at this index. Its descendants are invalid too.
    Ended { at_index: u64 },
}

/// A lease without its content, which has its own row.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct LeaseRecord {
    /// The HMAC that identifies the lease's kind and scope. Leases are listed by it.
    pub store: NameHmac,
    /// A secondary key within `store`, for callers that do not hold the credential.
    pub handle: NameHmac,
    /// The parent lease, whose end also ends this one.
    pub parent: Option<LeaseId>,
    /// Number of ancestors.
    pub depth: u8,
    /// Creation time, in state time.
    pub made_ms: u64,
    /// The API layer's applied index when it encrypted the first content, which repeats this number.
    pub sealed_at_index: u64,
    /// Expiry, in state time; `None`: never.
    pub ends_ms: Option<u64>,
    /// The latest expiry that a renewal can set; `None`: unlimited.
    pub last_ms: Option<u64>,
    /// Uses left; `None`: unlimited.
    pub uses_left: Option<u32>,
    /// Whether the lease ever had a child.
    pub has_below: bool,
    /// Whether the lease has ended.
    pub state: LeaseState,
    /// Incremented whenever the content is replaced.
    pub revision: u64,
}

impl LeaseRecord {
    /// Maximum number of ancestors.
    pub const DEPTH_MAX: u8 = 32;

    /// Whether the lease itself is valid at the given state time, ignoring its ancestors.
    pub fn is_valid_at(&self, now_ms: u64) -> bool {
        self.state == LeaseState::Living && self.ends_ms.is_none_or(|ends_ms| now_ms < ends_ms)
    }

    /// The view of this lease with its content.
    pub fn view(self, lease: LeaseId, content: Ciphertext, is_living: bool) -> LeaseView {
        LeaseView {
            lease,
            store: self.store,
            handle: self.handle,
            parent: self.parent,
            depth: self.depth,
            made_ms: self.made_ms,
            sealed_at_index: self.sealed_at_index,
            ends_ms: self.ends_ms,
            last_ms: self.last_ms,
            uses_left: self.uses_left,
            revision: self.revision,
            content,
            is_living,
        }
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `is_valid_at`")]
    pub fn stands(&self, now_ms: u64) -> bool {
        self.is_valid_at(now_ms)
    }
}

//! Reads of the audit log: filtered, paginated queries and Merkle proofs. Audit entries are still encrypted
//! here.
//!
//! Audit entries are stored in log order. Three indexes list the audit entries of a name key, of a lease and
//! of an identity. Two more list the Raft entries that have audit entries of a principal, and of an action
//! and outcome. A query intersects the indexes with a leapfrog join, so a page costs about as much as its
//! result, however long the log is. State time never decreases, so a time is found by binary search.
//!
//! | module | purpose |
//! |---|---|
//! | `query` | runs a filter against the indexes |
//! | `name_key_cursor` | the index of audit entries by name key |
//! | `identity_index` | the index of audit entries by identity |
//! | `leaf` | the published layout of a Merkle leaf |
//! | `tree` | the Merkle tree over all audit entries, with roots and proofs |
//! | `name_key_map` | the Merkle map from each name key to its last audit entry, with proofs |
//! | `roots` | the saved roots that an audit checkpoint signs |

mod identity_index;
mod leaf;
mod legacy_query;
mod name_key_cursor;
pub(crate) mod name_key_map;

mod roots;
mod tree;

pub use leaf::{PREIMAGE_BYTES, PrunedPreimage, leaf_hash, parse_preimage, preimage};
pub use name_key_map::{NameKeyLeaf, NameKeyPath, NameKeyProof};
pub use roots::SavedRoots;
pub use tree::{AuditTree, HASH_BYTES, TILE_HASHES, TILE_HEIGHT};

pub(crate) use identity_index::{IdentityList, PendingIdentities};
pub(crate) use tree::RETAINED_TILE;

use crate::model::{Action, AuditKey, AuditRecord, LeaseId, NameHmac, NameKey, OutcomeKind};

/// A filter on the unencrypted fields of audit entries. `None` matches anything.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AuditFilter {
    /// Start of the time range in state time, inclusive.
    pub since_ms: Option<u64>,
    /// End of the time range in state time, exclusive.
    pub until_ms: Option<u64>,
    /// Only entries about this name key.
    pub place: Option<NameKey>,
    /// Only entries about this lease.
    pub lease: Option<LeaseId>,
    /// Only entries of the principal with this HMAC.
    pub principal: Option<NameHmac>,
    /// Only entries that are indexed under one of these identities' HMACs, or whose identities are unknown, so
    /// the caller must check the decrypted details. Empty matches all. Otherwise, entries from before
    /// [`crate::state::StateView::identities_indexed_since_ms`] may be missing.
    pub identities: Vec<NameHmac>,
    /// Only entries with one of these actions. Empty matches all.
    pub actions: Vec<Action>,
    /// Only entries with this outcome.
    pub outcome: Option<OutcomeKind>,
}

impl AuditFilter {
    /// Whether an audit entry matches, ignoring the time range and the identities.
    fn matches(&self, record: &AuditRecord) -> bool {
        self.place.is_none_or(|place| record.place == Some(place))
            && self.lease.is_none_or(|lease| record.lease() == Some(lease))
            && self
                .principal
                .is_none_or(|principal| record.principal == principal)
            && (self.actions.is_empty() || self.actions.contains(&record.action))
            && self.outcome.is_none_or(|outcome| record.outcome == outcome)
    }
}

/// One page of audit entries.
#[derive(Clone, Debug)]
pub struct AuditPage {
    /// The entries, in the requested order. A page can be short even if more follow.
    pub records: Vec<(AuditKey, AuditRecord)>,
    /// Where the next page starts; `None` at the end.
    pub next: Option<AuditKey>,
}

// The released names of renamed items.
#[doc(hidden)]
pub use self::{
    NameKeyLeaf as PlaceLeaf, NameKeyPath as PlacePath, NameKeyProof as PlaceProof,
    PrunedPreimage as PrunedRecord, SavedRoots as KeptRoots, parse_preimage as read_preimage,
};

//! The audit log: its storage in segments, filtered and paginated queries, and Merkle proofs. Audit entries
//! are still encrypted here.
//!
//! Audit entries are stored in log order. From state machine version 12 they are in segments, each with its
//! own index. Older ones, the *legacy entries*, stay in RocksDB rows until they are pruned. A query reads both
//! and intersects their indexes, so it reads few entries that it does not return. State time never decreases,
//! so a time is found by binary search.
//!
//! | module | purpose |
//! |---|---|
//! | `segments` | reads segments and chain heads from a view |
//! | `query` | runs a filter against the legacy entries and the segments |
//! | `legacy_query` | the part of a query that reads legacy entries |
//! | `name_key_cursor` | the index of legacy entries by name key |
//! | `identity_index` | the index of legacy entries by identity |
//! | `lost` | the ranges of entries that an operator recorded as lost |
//! | `tree` | the Merkle tree over all audit entries, with roots and proofs |
//! | `stored_map` | the Merkle map of name keys in rows, before state machine version 12 |
//! | `roots` | the saved roots that an audit checkpoint signs |

mod identity_index;
mod legacy_query;
mod lost;
mod name_key_cursor;
mod query;
mod roots;
pub(crate) mod segments;
pub(crate) mod stored_map;
mod tree;

pub use conclave_audit_files::is_corrupt_file_error;
pub use conclave_audit_segments::{
    HASH_BYTES, NameKeyLeaf, NameKeyPath, NameKeyProof, PREIMAGE_BYTES, PrunedPreimage, leaf_hash,
    parse_preimage, preimage,
};
pub use lost::{LostRange, lost_ranges};
pub use roots::SavedRoots;
pub use tree::{AuditTree, TILE_HASHES, TILE_HEIGHT};

pub(crate) use conclave_audit_segments::{UNKNOWN_IDENTITY, name_key_map};
pub(crate) use identity_index::{IdentityList, PendingIdentities};
pub(crate) use lost::LOST_RANGES_KEY;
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
        self.place.is_none_or(|name_key| record.place == Some(name_key))
            && self.lease.is_none_or(|lease| record.lease() == Some(lease))
            && self
                .principal
                .is_none_or(|principal| record.principal == principal)
            && (self.actions.is_empty() || self.actions.contains(&record.action))
            && self.outcome.is_none_or(|outcome| record.outcome == outcome)
    }

    /// Whether it has a condition on the action or the outcome.
    fn restricts_kind(&self) -> bool {
        !self.actions.is_empty() || self.outcome.is_some()
    }

    /// The pairs of action and outcome that match.
    fn kinds(&self) -> impl Iterator<Item = (Action, OutcomeKind)> {
        let actions = Action::every();
        let actions = actions.filter(move |action| self.actions.is_empty() || self.actions.contains(action));
        actions
            .flat_map(|action| OutcomeKind::ALL.map(|outcome| (action, outcome)))
            .filter(move |(_, outcome)| self.outcome.is_none_or(|expected| expected == *outcome))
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

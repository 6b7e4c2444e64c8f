//! What the state knows of itself: one small row, rewritten by every entry.

use super::key_range::KeyRange;
use crate::{
    command::{AtAuditLimit, AuditRetention},
    model::AuditKey,
};
use conclave_raft::{identity::ClusterId, state_machine::LogPosition};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The key of [`Meta`] in its table.
pub const META_KEY: &[u8] = b"meta";
/// The key of the membership (position and bytes, as Raft gave them).
pub const MEMBERSHIP_KEY: &[u8] = b"membership";
/// The key of [`Joined`].
pub const JOINED_KEY: &[u8] = b"joined";

/// The key of [`AuditTreeMeta`]; there is none before the tree began.
pub const AUDIT_TREE_KEY: &[u8] = b"audit_tree";

/// The key of [`AuditKeeping`]; there is none before somebody set or noted what is in it.
pub const AUDIT_KEEPING_KEY: &[u8] = b"audit_keeping";

/// The key of the list of [`FoundedOn`]; there is none before a cluster was founded on this state.
pub const FOUNDINGS_KEY: &[u8] = b"foundings";

/// A cluster that was founded on this state, by a restore or a recovery.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct FoundedOn {
    /// How many records the audit had.
    pub records: u64,
    /// When that was, in microseconds since 1970 by the founder's clock.
    pub time_us: u64,
}

/// The key of the list of [`RenamedLog`]; there is none where versions founded clusters that did not name logs anew.
pub const RENAMED_LOGS_KEY: &[u8] = b"renamed_logs";

/// The audit has another name since a cluster was founded on this state: that cluster's id.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RenamedLog {
    /// How many records it had then.
    pub records: u64,
    /// The cluster that was founded.
    pub cluster: ClusterId,
}

/// The key of [`LeaseMeta`]; there is none before the first lease.
pub const LEASES_KEY: &[u8] = b"leases";

/// Where leases that are due begin, so that no entry looks through those that went before, or looks at all in vain.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct LeaseMeta {
    /// None is due by its end before this state time in milliseconds.
    pub first_end_ms: u64,
    /// None that is left ended before this index.
    pub first_ended_index: u64,
}

impl Default for LeaseMeta {
    fn default() -> Self {
        Self {
            first_end_ms: u64::MAX,
            first_ended_index: u64::MAX,
        }
    }
}

/// When each member came: its Raft id, and the state time in milliseconds at which a membership first
/// named it (0 for those that formed the cluster).
pub type Joined = BTreeMap<u64, u64>;

/// The audit limit of a new cluster, until [`crate::command::Operation::SetAuditRetention`].
pub const DEFAULT_AUDIT_LIMIT_BYTES: u64 = 4 * 1024 * 1024 * 1024;

/// The state's own figures.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Meta {
    /// The last applied entry.
    pub applied: Option<LogPosition>,
    /// State time in milliseconds; never goes back.
    pub time_ms: u64,
    /// The version of apply's rules that is in force.
    pub rules_version: u32,
    /// The next Raft id to give out: above every one that a membership ever named.
    pub next_raft_id: u64,
    /// The window of outcomes.
    pub window: WindowMeta,
    /// The audit's figures.
    pub audit: AuditMeta,
    /// How much audit is kept.
    pub retention: AuditRetention,
}

/// Figures of the window of outcomes.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct WindowMeta {
    /// Outcomes of entries up to this index have left the window; a proposal that was made before
    /// it is refused.
    pub floor_index: u64,
    /// How many outcomes the window holds.
    pub outcomes: u64,
    /// Their bytes.
    pub bytes: u64,
    /// How many values linger.
    pub lingering: u64,
    /// No value lingers since an entry before this index.
    pub lingering_from: u64,
}

/// Figures of the audit.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct AuditMeta {
    /// Bytes of records and their keys.
    pub bytes: u64,
    /// How many records there are.
    pub records: u64,
    /// The last record that was pruned.
    pub pruned_through: Option<AuditKey>,
    /// Whether pruning goes on until the audit is well below its limit.
    pub pruning: bool,
}

impl AuditMeta {
    /// The keys of the records that are left, without those that were pruned before them.
    pub(crate) fn left(&self) -> KeyRange {
        let start = self
            .pruned_through
            .map_or_else(Vec::new, |key| key.to_key().to_vec());
        KeyRange::from(start)
    }
}

/// What decides, beside the limit in bytes, which audit records are pruned.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct AuditKeeping {
    /// Records are pruned that are older than so many milliseconds; `None`: none is for its age.
    pub keep_ms: Option<u64>,
    /// State time in milliseconds from which it is looked for them again.
    pub look_ms: u64,
    /// So many records, from the first on, are archived.
    pub archived: u64,
    /// All records of the log's entries before this one are.
    pub archived_before: u64,
}

impl AuditKeeping {
    /// Whether somebody ever said for how long records are kept. Whoever does begins to look for old ones.
    pub fn is_age_set(&self) -> bool {
        self.look_ms > 0
    }
}

/// Figures of the audit's tree and of the map of places.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct AuditTreeMeta {
    /// How many leaves the tree has.
    pub size: u64,
    /// The first leaf that is stored: of pruned records only some are.
    pub first_leaf: u64,
    /// The entry from which on leaves are stored.
    pub first_entry: u64,
    /// State time in milliseconds of the last record that was pruned, or that is older than the tree; 0 if there
    /// is none.
    pub gone_until_ms: u64,
    /// How many places have a record that the map does not have yet.
    pub changed_places: u64,
    /// How many pairs of roots are kept.
    pub roots: u64,
}

impl Default for Meta {
    fn default() -> Self {
        Self {
            applied: None,
            time_ms: 0,
            rules_version: 1,
            next_raft_id: 1,
            window: WindowMeta::default(),
            audit: AuditMeta::default(),
            retention: AuditRetention {
                limit_bytes: DEFAULT_AUDIT_LIMIT_BYTES,
                at_limit: AtAuditLimit::PruneOldest,
            },
        }
    }
}

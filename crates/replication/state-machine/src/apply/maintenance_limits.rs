//! Limits on how much maintenance one Raft entry does. Every request waits for apply, so the portions are
//! small. An entry also does twice the work that it causes, which keeps maintenance ahead of any load. These
//! numbers are part of the state machine version: changing one needs a new version.

use super::state_machine_versions::CHECKED_RETENTION;

/// The most name keys, or from version 12 buckets, that one entry updates in the audit log's map on request.
pub const MAPPED_PER_ENTRY_MAX: u64 = 1024;

/// The most audit segments that one entry prunes, and the most that it drops. It closes at most one. Lower in
/// tests.
pub(super) const SEGMENTS_PER_ENTRY_MAX: usize = if cfg!(test) { 8 } else { 64 };

/// Rows of the stored Merkle map that one entry deletes after the raise to version 12.
pub(super) const LEGACY_MAP_ROWS_PER_ENTRY: usize = 64;

/// The portions of one state machine version.
#[derive(Clone, Copy)]
pub struct MaintenanceLimits {
    /// Rows of audit entries pruned, in addition to twice as many as the Raft entry wrote.
    pub(crate) pruned_rows: u64,
    /// Leases ended, and leases removed, in addition to twice as many as the Raft entry granted.
    pub(crate) leases: usize,
    /// Name keys or buckets updated in the map for each `MapPlaces` step.
    pub map_updates: u64,
}

impl MaintenanceLimits {
    pub const fn for_version(rules_version: u32) -> Self {
        if rules_version >= CHECKED_RETENTION {
            Self {
                pruned_rows: 64,
                leases: 64,
                map_updates: 64,
            }
        } else {
            Self {
                pruned_rows: 2048,
                leases: 1024,
                map_updates: MAPPED_PER_ENTRY_MAX,
            }
        }
    }
}

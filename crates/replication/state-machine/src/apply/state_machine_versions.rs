//! The state machine versions ("rules") and what each introduced. The behavior of an old version must never
//! change, because a restarted node replays entries under it.

/// The newest state machine version that this build supports. A leader must not propose a higher one, which
/// it could not apply.
pub const NEWEST_STATE_MACHINE_VERSION: u32 = CLUSTER_SETTINGS;

/// From this version, a request for a destroyed version is audited as not found instead of rejected.
pub(super) const DESTROYED_IS_NOT_FOUND: u32 = 2;

/// From this version, each audit entry is a leaf of a Merkle tree, and the per-name hash chains link those
/// leaves.
pub(super) const AUDIT_TREE: u32 = 3;

/// From this version, audit entries can be pruned by age, and pruning can be limited to archived entries.
pub(super) const AUDIT_AGE: u32 = 4;

/// From this version, the leaf preimage of each name key's last pruned audit entry is stored, and version
/// numbers jump after a restore or recovery.
pub const LAST_PRUNED: u32 = 5;

/// From this version, large version counts are stored, and few rows of destroyed versions are retained.
pub(super) const COUNTED_VERSIONS: u32 = 6;

/// From this version:
/// - leases, [`crate::command::Operation::Fetch`] and the other operations marked so exist;
/// - an expired version stays expired when its limits change;
/// - an operation must match its audited action;
/// - most changes in the system namespace need an audit entry.
pub const FETCH: u32 = 7;

/// From this version, a name key's row holds the fields of its secret that a put changes, and its latest
/// audit entries until they are indexed as a group. More name keys may be out of date in the Merkle map.
pub(super) const INLINE_SECRETS: u32 = 8;

/// From this version on, retention respects protected secrets, and apply does its maintenance in small portions.
pub const CHECKED_RETENTION: u32 = 9;

/// From this version, audit entries are indexed by the identities that their stubs list.
pub const IDENTITY_INDEX: u32 = 10;

/// From this version, the API layer may store seal slots and other records that older builds cannot read. Apply is unchanged.
pub const SEAL_SLOTS: u32 = 11;

/// From this version, audit entries are stored in blocks and segment files, and the heads of the per-name hash
/// chains in sorted files, so that a secret read writes no row of its own. Leaves and proofs are unchanged.
pub const AUDIT_SEGMENTS: u32 = 12;

/// From this version, a range of audit entries can be recorded as lost, and the API layer may store the fields and
/// records that builds of version 12 would drop or misread.
pub const RECORDED_GAPS: u32 = 13;

/// From this version, secrets engines may store keys, and a read can be audited as [`crate::model::Action::Use`]. Builds of
/// version 13 can neither re-encrypt keys nor decode that action.
pub const KEY_USES: u32 = 14;

/// From this version, the API layer may store the cluster's settings, and other fields that builds of version 14 would drop or
/// ignore. A step can require that a store is unused, the time can be corrected, and changes have a history.
pub const CLUSTER_SETTINGS: u32 = 15;

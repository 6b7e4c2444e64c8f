//! The versions of apply's rules, and what each brought. What commands did by earlier ones they do for ever: a node
//! that was killed applies them again.

/// The newest version of apply's rules that this build knows. A leader must not propose a higher
/// one: it could not apply what it proposed.
pub const NEWEST_RULES: u32 = CHECKED_RETENTION;

/// From these rules on, what asks for a destroyed version is recorded as not found. Before, it was recorded
/// as refused.
pub(super) const DESTROYED_IS_NOT_FOUND: u32 = 2;

/// From these rules on, each audit record is a leaf of a Merkle tree, and places are chained by those leaves.
pub(super) const AUDIT_TREE: u32 = 3;

/// From these rules on, audit records may be pruned for their age, and only once they are archived.
pub(super) const AUDIT_AGE: u32 = 4;

/// From these rules on, something is kept of the last record about each place that was pruned, and versions' numbers jump
/// where a cluster was founded on this state.
pub(crate) const LAST_PRUNED: u32 = 5;

/// From these rules on, how many versions a secret has is stored where they are many, and few rows of destroyed ones
/// are kept.
pub(super) const COUNTED_VERSIONS: u32 = 6;

/// From these rules on, there are leases, [`crate::command::Operation::Fetch`] and what else says so; the end of a version's
/// lifetime stays, whatever is changed afterwards; what is done has to fit the action that its record names; and in the
/// system's namespace little goes unrecorded.
pub const FETCH: u32 = 7;

/// From these rules on, what a put changes of a secret lies in the row of its place, and so do the last records about it,
/// before some are indexed together. More places may wait for the audit's map.
pub(super) const RESIDENTS: u32 = 8;

/// From this version on, retention respects protected secrets, and apply does its maintenance in small portions.
pub const CHECKED_RETENTION: u32 = 9;

//! Reads the audit log's segments from a view. `conclave-audit-segments` stores them, and has the invariants.
//!
//! | module | purpose |
//! |---|---|
//! | `lookup` | reads a name key's head, last pruned entry and proof from a view |
//! | `query` | runs a filter against the segments |

mod lookup;
pub(crate) mod query;

pub(crate) use conclave_audit_segments::*;
pub(crate) use lookup::{chain_head, has_audit_entries, last_pruned, prove};

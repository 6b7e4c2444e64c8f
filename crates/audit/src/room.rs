//! How much room the audit has left, and for how long. It is reckoned here from what is stored, so that operators
//! hear of it long before values are refused.

use conclave_cluster::{
    command::AtAuditLimit,
    state::{AuditFilter, StateView},
    time::{Clocks, SystemClocks},
};
use std::io;

/// How the audit stands.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct AuditRoom {
    /// How many records were made, pruned ones included.
    pub records: u64,
    /// So many of them, from the first on, are archived.
    pub archived: u64,
    /// So many bytes of records must not be pruned now.
    pub staying_bytes: u64,
    /// In how many milliseconds values are refused, if records go on to come as they did on average and none is
    /// archived any more. `None`: never, for the oldest are pruned, or the archive keeps up.
    pub full_in_ms: Option<u64>,
    /// For so many milliseconds there is room for records, if they go on to come as they did lately: then the oldest go,
    /// archived or not. `None`: none goes for want of room that is archived nowhere, or its age ends it before.
    pub kept_ms: Option<u64>,
}

/// An archive keeps up while less than this part of the limit is not archived.
const PART_ON_ITS_WAY: u64 = 8;

/// How fast records came lately is seen by this part of them, and by no fewer than these: so it shows before much of the
/// audit is pushed out.
const LATELY: u64 = 16;
const LATELY_RECORDS_MIN: u64 = 1000;
/// What came faster than this is taken to have come in so long: a short burst fills nothing.
const LATELY_MS_MIN: u64 = 60 * 60 * 1000;

impl AuditRoom {
    /// Of a state.
    pub fn of(view: &StateView) -> io::Result<Self> {
        let (audit, retention) = (view.meta().audit, view.meta().retention);
        let records = view.audit_tree()?.size();
        let keeping = view.audit_keeping()?.unwrap_or_default();
        let archived = keeping.archived;
        let oldest = view.audit(&AuditFilter::default(), None, 1, false)?.records;
        let since_ms = oldest.first().map_or(0, |(_, oldest)| oldest.time_ms);
        let bytes_per_ms = audit.bytes as f64 / view.time_ms().saturating_sub(since_ms).max(1) as f64;
        // What is archived makes room when that is needed.
        let staying = match retention.at_limit {
            AtAuditLimit::PruneOldest => None,
            AtAuditLimit::RefuseDisclosures => Some(1.0),
            AtAuditLimit::PruneArchived => {
                let unarchived = records.saturating_sub(archived).min(audit.records);
                Some(unarchived as f64 / audit.records.max(1) as f64)
            }
        };
        let full_in_ms = staying.map(|part| {
            let left_bytes = retention.limit_bytes as f64 - part * audit.bytes as f64;
            (left_bytes.max(0.0) / bytes_per_ms) as u64
        });
        let staying_bytes = staying.map_or(0, |part| (part * audit.bytes as f64) as u64);
        let is_never_full = match retention.at_limit {
            AtAuditLimit::PruneOldest => true,
            // They are too old before.
            AtAuditLimit::RefuseDisclosures => keeping
                .keep_ms
                .is_some_and(|keep_ms| bytes_per_ms * (keep_ms as f64) < retention.limit_bytes as f64),
            // The archive keeps up.
            AtAuditLimit::PruneArchived => staying_bytes < retention.limit_bytes / PART_ON_ITS_WAY,
        };
        let full_in_ms = full_in_ms.filter(|_| !is_never_full);
        let unarchived_bytes = {
            let unarchived = records.saturating_sub(archived).min(audit.records);
            unarchived as f64 / audit.records.max(1) as f64 * audit.bytes as f64
        };
        let goes_unarchived = retention.at_limit == AtAuditLimit::PruneOldest
            && (archived == 0 || unarchived_bytes >= (retention.limit_bytes / PART_ON_ITS_WAY) as f64);
        let kept_ms = if goes_unarchived {
            let kept_ms = (retention.limit_bytes as f64 / bytes_per_ms_lately(view)?) as u64;
            Some(kept_ms).filter(|kept_ms| keeping.keep_ms.is_none_or(|keep_ms| *kept_ms < keep_ms))
        } else {
            None
        };
        Ok(Self {
            records,
            archived,
            staying_bytes,
            full_in_ms,
            kept_ms,
        })
    }
}

/// How many bytes of records came in a millisecond lately. While nothing is recorded, the state's time stands still.
fn bytes_per_ms_lately(view: &StateView) -> io::Result<f64> {
    let (audit, tree) = (view.meta().audit, view.audit_tree()?);
    let lately = (audit.records / LATELY)
        .max(LATELY_RECORDS_MIN)
        .min(audit.records.min(tree.size()));
    let first = match tree.record_of(tree.size() - lately)? {
        Some(first) => view.audit_record(first)?,
        None => None,
    };
    let began_ms = first.map_or(0, |first| first.time_ms);
    let span_ms = SystemClocks::default()
        .wall_ms()
        .max(view.time_ms())
        .saturating_sub(began_ms)
        .max(LATELY_MS_MIN);
    let bytes = audit.bytes as f64 / audit.records.max(1) as f64 * lately as f64;
    Ok(bytes.max(1.0) / span_ms as f64)
}

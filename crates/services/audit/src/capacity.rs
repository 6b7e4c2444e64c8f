//! Forecasts when the audit log reaches its size limit. The forecast uses only stored state, and warns
//! operators long before secret reads are rejected.

use conclave_cluster::{
    apply::PruningGate,
    command::AuditLimitAction,
    state::{AuditFilter, StateView},
    time::{Clocks, SystemClocks},
};
use std::io;

/// The audit log's usage and capacity forecast.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct AuditCapacity {
    /// The number of entries ever written, including pruned ones.
    pub records: u64,
    /// The number of entries archived, counted from the first.
    pub archived: u64,
    /// The bytes of entries that may not be pruned now.
    pub staying_bytes: u64,
    /// Milliseconds until secret reads are rejected, at the average write rate and with no further archiving.
    /// `None` if that does not happen, because old entries are pruned or the archive keeps up.
    pub full_in_ms: Option<u64>,
    /// How long an entry is retained at the recent write rate before the size limit prunes it, archived or
    /// not, in milliseconds. `None` if the size limit prunes no unarchived entries, or the age limit prunes
    /// them first.
    pub kept_ms: Option<u64>,
}

/// The archive keeps up while the unarchived bytes are below the size limit divided by this.
const ARCHIVE_BACKLOG_DIVISOR: u64 = 8;

/// The recent write rate is measured over the newest 1/16 of the entries, and at least `RECENT_ENTRIES_MIN`.
/// So a surge shows before it has pushed out much of the log.
const RECENT_DIVISOR: u64 = 16;
const RECENT_ENTRIES_MIN: u64 = 1000;
/// The rate is averaged over at least this long, so that a short burst does not distort the forecast.
const RECENT_MS_MIN: u64 = 60 * 60 * 1000;

impl AuditCapacity {
    /// Computes the forecast from the state.
    pub fn of(view: &StateView) -> io::Result<Self> {
        let (audit, retention) = (view.meta().audit, view.meta().retention);
        let records = view.audit_tree()?.size();
        let retention_state = view.audit_retention_state()?.unwrap_or_default();
        let archived_records = retention_state.archived;
        let oldest = view.audit(&AuditFilter::default(), None, 1, false)?.records;
        let since_ms = oldest.first().map_or(0, |(_, oldest)| oldest.time_ms);
        let bytes_per_ms = audit.bytes as f64 / view.time_ms().saturating_sub(since_ms).max(1) as f64;
        let is_paused =
            PruningGate::of(view)?.is_some_and(|gate| gate.is_overdue(audit.bytes, retention.limit_bytes));
        // The fraction that may not be pruned. Archived entries are pruned when space is needed.
        let unprunable_fraction = match retention.at_limit {
            AuditLimitAction::PruneOldest => None,
            AuditLimitAction::RefuseDisclosures => Some(1.0),
            AuditLimitAction::PruneArchived if is_paused => Some(1.0),
            AuditLimitAction::PruneArchived => {
                let unarchived_records = records.saturating_sub(archived_records).min(audit.records);
                Some(unarchived_records as f64 / audit.records.max(1) as f64)
            }
        };
        // As in apply, reads continue at any size while the oldest entry only waits to be pruned.
        let awaits_pruning = retention.at_limit == AuditLimitAction::PruneArchived
            && !is_paused
            && oldest
                .first()
                .is_some_and(|(key, _)| key.index < retention_state.archived_before);
        let full_in_ms = unprunable_fraction.map(|part| {
            let free_bytes = retention.limit_bytes as f64 - part * audit.bytes as f64;
            ((free_bytes.max(0.0) / bytes_per_ms) as u64).max(u64::from(awaits_pruning))
        });
        let staying_bytes = unprunable_fraction.map_or(0, |part| (part * audit.bytes as f64) as u64);
        let is_never_full = match retention.at_limit {
            AuditLimitAction::PruneOldest => true,
            // The age limit prunes entries before the size limit is reached.
            AuditLimitAction::RefuseDisclosures => retention_state
                .keep_ms
                .is_some_and(|keep_ms| bytes_per_ms * (keep_ms as f64) < retention.limit_bytes as f64),
            // The archive keeps up.
            AuditLimitAction::PruneArchived => {
                staying_bytes < retention.limit_bytes / ARCHIVE_BACKLOG_DIVISOR
            }
        };
        let full_in_ms = full_in_ms.filter(|_| !is_never_full);
        let unarchived_bytes = {
            let unarchived_records = records.saturating_sub(archived_records).min(audit.records);
            unarchived_records as f64 / audit.records.max(1) as f64 * audit.bytes as f64
        };
        let prunes_unarchived = retention.at_limit == AuditLimitAction::PruneOldest
            && (archived_records == 0
                || unarchived_bytes >= (retention.limit_bytes / ARCHIVE_BACKLOG_DIVISOR) as f64);
        let retained_ms = if prunes_unarchived {
            let retained_ms = (retention.limit_bytes as f64 / recent_bytes_per_ms(view)?) as u64;
            Some(retained_ms).filter(|retained_ms| {
                retention_state
                    .keep_ms
                    .is_none_or(|keep_ms| *retained_ms < keep_ms)
            })
        } else {
            None
        };
        Ok(Self {
            records,
            archived: archived_records,
            staying_bytes,
            full_in_ms,
            kept_ms: retained_ms,
        })
    }
}

/// Returns the recent write rate in bytes per millisecond. It uses the wall clock too, because state time
/// does not advance while nothing is written.
fn recent_bytes_per_ms(view: &StateView) -> io::Result<f64> {
    let (audit, tree) = (view.meta().audit, view.audit_tree()?);
    let lately = (audit.records / RECENT_DIVISOR)
        .max(RECENT_ENTRIES_MIN)
        .min(audit.records.min(tree.size()));
    let first = match tree.record_of(tree.size() - lately)? {
        Some(first) => view.audit_record(first)?,
        None => None,
    };
    let began_ms = first.map_or(0, |first| first.time_ms);
    let span_ms = view
        .calendar()
        .state_now_ms(SystemClocks::default().wall_ms())
        .max(view.time_ms())
        .saturating_sub(began_ms)
        .max(RECENT_MS_MIN);
    let bytes = audit.bytes as f64 / audit.records.max(1) as f64 * lately as f64;
    Ok(bytes.max(1.0) / span_ms as f64)
}

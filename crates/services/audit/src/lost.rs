//! The ranges of entries that an operator recorded as lost. Every later checkpoint signs them, so a verifier can tell
//! them from entries that were removed from a bundle.

use super::{Checkpoint, verify::Fault};
use conclave_cluster::{
    audit::LostRange,
    model::Calendar,
    state::{RestorePoint, StateView},
};
use conclave_proto::{
    audit_gap::{AuditGap, GapKind},
    bundle::BundleHeader,
};
use std::{io, ops::Range};

/// The state time of the last entry that a restore or recovery retained, unless it is pruned. Entries after it may be lost.
pub fn last_retained_ms(view: &StateView, restore: &RestorePoint) -> io::Result<Option<u64>> {
    let Some(leaf) = restore.records.checked_sub(1) else {
        return Ok(None);
    };
    let Some(key) = view.audit_tree()?.record_of(leaf)? else {
        return Ok(None);
    };
    Ok(view.audit_record(key)?.map(|record| record.time_ms))
}

/// Describes a lost range as a gap.
pub fn lost_gap(range: &LostRange, calendar: &Calendar) -> AuditGap {
    let until_ms = calendar.ordered_date_ms(range.last_ms);
    let (first, last) = (range.first_leaf, range.end_leaf.saturating_sub(1));
    let since_ms = Some(calendar.ordered_date_ms(range.first_ms)).filter(|first_ms| *first_ms > 0);
    let since = since_ms.map(|since_ms| format!(" from {}", super::format_time_ms(since_ms)));
    let (since, until) = (since.unwrap_or_default(), super::format_time_ms(until_ms));
    let text =
        format!("entries {first} to {last} were recorded as lost; they were logged{since} up to {until}");
    let gap = AuditGap::new(GapKind::Lost, text).during(since_ms, Some(until_ms));
    gap.with_leaves(range.first_leaf..range.end_leaf)
}

/// The fault of a bundle that lacks a lost range.
pub fn lost_fault(range: &LostRange) -> Fault {
    Fault::Lost(range.first_leaf..=range.end_leaf.saturating_sub(1))
}

/// The ranges that overlap a bundle's period and leaves.
pub(super) fn in_scope<'r>(
    checkpoint: &'r Checkpoint,
    header: &'r BundleHeader,
) -> impl Iterator<Item = &'r LostRange> {
    checkpoint.lost.iter().filter(|range| {
        let leaves = header.leaves.as_ref();
        leaves.is_none_or(|leaves| overlaps(range, leaves))
            && header.since_ms.unwrap_or(0) <= range.last_ms
            && header.until_ms.is_none_or(|until_ms| range.first_ms < until_ms)
    })
}

/// Whether any of these leaves is in the range.
pub(super) fn overlaps(range: &LostRange, leaves: &Range<u64>) -> bool {
    range.first_leaf.max(leaves.start) < range.end_leaf.min(leaves.end)
}

/// The value of a checkpoint's `lost` line.
pub(super) fn format_range(range: &LostRange) -> String {
    format!(
        "{}:{}:{}:{}",
        range.first_leaf, range.end_leaf, range.first_ms, range.last_ms
    )
}

/// The inverse of [`format_range`].
pub(super) fn parse_range(text: &str) -> Option<LostRange> {
    let numbers: Option<Vec<u64>> = text.split(':').map(|number| number.parse().ok()).collect();
    let [first_leaf, end_leaf, first_ms, last_ms] = numbers?.try_into().ok()?;
    (first_leaf < end_leaf).then_some(LostRange {
        first_leaf,
        end_leaf,
        first_ms,
        last_ms,
    })
}

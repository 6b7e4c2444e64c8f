//! Counts the entries of a selection per period, newest first, in pages of about a second.
//!
//! Each entry is one leaf of the Merkle tree, in the order of time. So if only a period is selected, a bucket's total in the
//! live log is the distance between two leaves, and only the denied and failed entries are visited, through their index.

use crate::{AuditSearch, FoundEntry, LogSnapshot, ScanOptions, Selector, invalid};
use conclave_audit::entry_id::{format_entry_id, parse_entry_id};
use conclave_cluster::{
    audit::lost_ranges,
    model::{AuditKey, AuditRecord, OutcomeKind},
    state::{AuditFilter, StateView},
};
use conclave_process::telemetry::in_current_span;
use conclave_proto::{
    audit_histogram::{AuditBucket, AuditHistogram, AuditHistogramRequest},
    audit_search::AuditSelection,
};
use conclave_service::operations::{Caller, OperationError};
use std::{
    io,
    ops::{ControlFlow, Range},
    time::Duration,
};
use tokio::time::{Instant, timeout_at};

const PAGE_TIME_LIMIT: Duration = Duration::from_secs(1);

const LIVE_START_NOTICE: &str =
    "without `since_ms`, the histogram starts with the live log; set it to count the archived entries too";

/// Bucket widths in seconds that read well on a time axis. Larger ones are multiples of the last.
const ROUND_SECONDS: [u64; 18] = [
    1, 2, 5, 10, 15, 30, 60, 120, 300, 600, 900, 1_800, 3_600, 7_200, 10_800, 21_600, 43_200, 86_400,
];

/// One page's parameters.
struct HistogramPage {
    selector: Selector,
    buckets_max: usize,
    /// Whether a filter needs the encrypted part of an entry.
    needs_details: bool,
    /// The period of the first page, so that later ones have the same buckets, and where to resume.
    cursor: Option<(Range<u64>, AuditKey)>,
    time_limit: Duration,
}

impl AuditSearch {
    /// Returns one page of a histogram. Requires `audit`, and is audited.
    pub async fn histogram(
        &self,
        caller: &Caller,
        request: &AuditHistogramRequest,
        deadline: Instant,
    ) -> Result<AuditHistogram, OperationError> {
        let buckets_max = request.buckets.unwrap_or(AuditHistogramRequest::BUCKETS_DEFAULT);
        if !(1..=AuditHistogramRequest::BUCKETS_MAX).contains(&buckets_max) {
            return Err(invalid(
                "buckets",
                format!("must be 1 to {}", AuditHistogramRequest::BUCKETS_MAX),
            ));
        }
        let cursor = request.cursor.as_deref().map(|text| {
            parse_cursor(text).ok_or_else(|| invalid("cursor", "must be the `next` value of a previous page"))
        });
        let cursor = cursor.transpose()?;
        Selector::check(&request.selection)?;
        self.authorize(caller, "audit histogram", deadline).await?;
        let page = HistogramPage {
            selector: self.resolve(&request.selection, deadline).await?,
            buckets_max,
            needs_details: needs_details(&request.selection),
            cursor,
            time_limit: PAGE_TIME_LIMIT.min(deadline.saturating_duration_since(Instant::now()) / 4),
        };
        let log = self.snapshot(caller, deadline).await?;
        let count_task = tokio::task::spawn_blocking(in_current_span(move || page.count(&log)));
        match timeout_at(deadline, count_task).await {
            Err(_) => Err(OperationError::Overloaded),
            Ok(Err(_)) => Err(OperationError::Damaged(
                "the histogram was interrupted".to_owned(),
            )),
            Ok(Ok(histogram)) => histogram,
        }
    }
}

impl HistogramPage {
    fn count(mut self, log: &LogSnapshot) -> Result<AuditHistogram, OperationError> {
        // The time of the first live entry at or after a key.
        let time_at = |key: Option<AuditKey>| {
            let page = log.view().audit(&AuditFilter::default(), key, 1, false);
            page.map(|page| page.records.first().map(|(_, record)| record.time_ms))
        };
        let period = match &self.cursor {
            Some((period, _)) => period.clone(),
            None => {
                let until_ms = self.selector.until_ms.unwrap_or(log.view().time_ms() + 1);
                let since_ms = self.selector.since_ms.or(time_at(None)?).unwrap_or(until_ms);
                since_ms.min(until_ms)..until_ms
            }
        };
        let omits_pruned =
            self.selector.since_ms.is_none() && log.view().meta().audit.pruned_through.is_some();
        (self.selector.since_ms, self.selector.until_ms) = (Some(period.start), Some(period.end));
        let date_ms = |state_ms: u64| log.view().calendar().ordered_date_ms(state_ms);
        let mut histogram = empty_histogram(&(date_ms(period.start)..date_ms(period.end)), self.buckets_max);
        let selects_all =
            !self.needs_details && self.selector.actions.is_empty() && self.selector.outcome.is_none();
        let edges = match selects_all {
            true => bucket_edges(log.view(), &histogram, &period)?,
            false => None,
        };
        let has_edges = edges.is_some();
        let mut oldest_ms = period.end;
        let mut add = |time_ms: u64, outcome: OutcomeKind, adds_to_total: bool| {
            let position = date_ms(time_ms).saturating_sub(histogram.since_ms) / histogram.bucket_ms;
            if let Some(bucket) = histogram.buckets.get_mut(position as usize) {
                bucket.total += u64::from(adds_to_total);
                bucket.denied += u64::from(outcome == OutcomeKind::Denied);
                bucket.failed += u64::from(!matches!(outcome, OutcomeKind::Done | OutcomeKind::Denied));
            }
            oldest_ms = oldest_ms.min(time_ms);
        };
        let options = ScanOptions {
            newest_first: true,
            cursor: self.cursor.as_ref().map(|(_, key)| *key),
            time_limit: Some(self.time_limit),
        };
        let result = if self.needs_details {
            let mut visit = |hit: FoundEntry| {
                add(hit.entry.time_ms, hit.entry.outcome, true);
                ControlFlow::Continue(())
            };
            log.scan(&self.selector, options, &mut visit, &mut |_| {
                ControlFlow::Continue(())
            })?
        } else {
            let mut count = |record: &AuditRecord, is_live: bool| {
                add(record.time_ms, record.outcome, !(is_live && has_edges));
            };
            log.scan_unencrypted_fields(&self.selector, options, has_edges, &mut count)?
        };
        if let Some(edges) = edges {
            // This page has the entries after `next`, up to and including its cursor.
            let first_leaf = result.next.map_or(Ok(0), |key| leaf_after(log.view(), key))?;
            let end_leaf = options
                .cursor
                .map_or(Ok(u64::MAX), |key| leaf_after(log.view(), key))?;
            for (bucket, pair) in histogram.buckets.iter_mut().zip(edges.windows(2)) {
                bucket.total += pair[1].min(end_leaf).saturating_sub(pair[0].max(first_leaf));
            }
        }
        histogram.complete_since_ms = date_ms(match result.next {
            Some(key) => time_at(Some(key))?.unwrap_or(oldest_ms).min(oldest_ms),
            None => period.start,
        });
        histogram.next = result
            .next
            .map(|key| format!("{}:{}:{}", period.start, period.end, format_entry_id(&key)));
        histogram.coverage = result.coverage;
        if omits_pruned {
            histogram.coverage.add_notice(LIVE_START_NOTICE.to_owned());
        }
        Ok(histogram)
    }
}

/// The first live leaf of each bucket, and the leaf after the last bucket. `None` if entries and leaves differ in the period,
/// because entries predate the tree or are lost.
fn bucket_edges(
    view: &StateView,
    histogram: &AuditHistogram,
    period: &Range<u64>,
) -> io::Result<Option<Vec<u64>>> {
    let (tree, mut edges, mut date_ms) = (view.audit_tree()?, Vec::new(), histogram.since_ms);
    for _ in 0..=histogram.buckets.len() {
        let filter = AuditFilter {
            since_ms: Some(view.calendar().state_ms(date_ms).clamp(period.start, period.end)),
            ..AuditFilter::default()
        };
        let leaf = match view.audit(&filter, None, 1, false)?.records.first() {
            Some((key, _)) => tree.leaf_of(*key)?,
            None => Some(tree.size()),
        };
        let Some(leaf) = leaf else { return Ok(None) };
        edges.push(leaf);
        date_ms = date_ms.saturating_add(histogram.bucket_ms);
    }
    let has_loss = lost_ranges(view)?.iter().any(|range| range.end_leaf > edges[0]);
    Ok((!has_loss).then_some(edges))
}

/// The leaf of the first live entry after a key. 0 if that entry predates the tree.
fn leaf_after(view: &StateView, key: AuditKey) -> io::Result<u64> {
    let tree = view.audit_tree()?;
    let page = view.audit(&AuditFilter::default(), Some(key), 2, false)?;
    match page.records.iter().find(|(next_key, _)| *next_key > key) {
        Some((next_key, _)) => Ok(tree.leaf_of(*next_key)?.unwrap_or(0)),
        None => Ok(tree.size()),
    }
}

fn needs_details(selection: &AuditSelection) -> bool {
    let mut others = selection.clone();
    (others.since_ms, others.until_ms, others.outcome) = (None, None, None);
    others.actions.clear();
    others != AuditSelection::default()
}

fn parse_cursor(text: &str) -> Option<(Range<u64>, AuditKey)> {
    let (since_ms, rest) = text.split_once(':')?;
    let (until_ms, key) = rest.split_once(':')?;
    let period: Range<u64> = since_ms.parse().ok()?..until_ms.parse().ok()?;
    Some((period, parse_entry_id(key)?)).filter(|(period, _)| !period.is_empty())
}

/// The narrowest round buckets of which at most `buckets_max` cover the period.
fn empty_histogram(period: &Range<u64>, buckets_max: usize) -> AuditHistogram {
    let last_ms = period.end.saturating_sub(1).max(period.start).min(u64::MAX - 1);
    let count = |bucket_ms: u64| last_ms / bucket_ms - period.start.min(last_ms) / bucket_ms + 1;
    let mut round = ROUND_SECONDS.iter().map(|seconds| seconds * 1_000);
    let mut bucket_ms = 0_u64;
    while bucket_ms == 0 || count(bucket_ms) > buckets_max as u64 {
        bucket_ms = round.next().unwrap_or(bucket_ms.saturating_mul(2));
    }
    let mut histogram = AuditHistogram::default();
    (histogram.since_ms, histogram.bucket_ms) = (period.start - period.start % bucket_ms, bucket_ms);
    histogram.buckets = vec![AuditBucket::default(); count(bucket_ms) as usize];
    histogram
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn buckets_have_round_widths() {
        let hour = empty_histogram(&(90_000..3_690_000), 61);
        assert_eq!(
            (hour.since_ms, hour.bucket_ms, hour.buckets.len()),
            (60_000, 60_000, 61)
        );
        assert_eq!(empty_histogram(&(0..u64::MAX), 1).buckets.len(), 1);
        assert_eq!(empty_histogram(&(u64::MAX..u64::MAX), 1).buckets.len(), 1);
    }

    #[test]
    fn a_cursor_has_the_period() {
        assert_eq!(
            parse_cursor("5:9:7-0-1").map(|(period, key)| (period, key.index)),
            Some((5..9, 7))
        );
        for text in ["", "7-0-1", "9:5:7-0-1", "5:9:x"] {
            assert!(parse_cursor(text).is_none(), "{text}");
        }
    }

    proptest! {
        #[test]
        fn the_buckets_cover_the_period(since_ms in 0_u64..1 << 42, length_ms in 1_u64..1 << 36, buckets_max in 1_usize..500) {
            let histogram = empty_histogram(&(since_ms..since_ms + length_ms), buckets_max);
            let end_ms = histogram.since_ms + histogram.bucket_ms * histogram.buckets.len() as u64;
            prop_assert!(histogram.buckets.len() <= buckets_max);
            prop_assert!(histogram.since_ms <= since_ms && since_ms + length_ms <= end_ms);
        }
    }
}

//! Finds the periods about which history knows nothing.

use super::HistorySelection;
use conclave_audit::{SearchedPeriod, last_retained_ms};
use conclave_cluster::{
    apply::CLUSTER_SETTINGS,
    node::Cluster,
    state::{HistoryLane, HistoryPosition, HistoryRange, StateView},
};
use conclave_proto::history::HistoryGap;
use conclave_types::time::format_time_ms;
use std::{io, ops::ControlFlow};

/// The gaps that overlap the selected period.
pub(super) fn find(
    cluster: &Cluster,
    view: &StateView,
    selection: &HistorySelection,
) -> io::Result<Vec<HistoryGap>> {
    let (meta, mut gaps) = (view.history_meta()?, Vec::new());
    let since_ms = Some(selection.since_ms).filter(|&since_ms| since_ms > 0);
    let until_ms = Some(selection.until_ms).filter(|&until_ms| until_ms < u64::MAX);
    let period = SearchedPeriod::new(cluster, view, since_ms, until_ms)?;
    // The ends are state times, and inclusive.
    let mut add = |from_ms: Option<u64>, until_ms: u64, cause: &str, reason: &str| {
        let calendar = view.calendar();
        let from_ms = from_ms.map(|from_ms| period.earliest_date_ms(from_ms));
        let from_ms = from_ms.filter(|&from_ms| from_ms > 0);
        if until_ms < selection.since_ms || from_ms >= Some(calendar.ordered_date_ms(selection.until_ms)) {
            return;
        }
        let until_ms = calendar.ordered_date_ms(until_ms);
        let start = from_ms.map(|from_ms| format!("from {} ", format_time_ms(from_ms)));
        let (start, end) = (start.unwrap_or_default(), format_time_ms(until_ms));
        gaps.push(HistoryGap {
            from_ms,
            until_ms,
            cause: cause.to_owned(),
            message: format!("{start}until {end}: {reason}"),
        });
    };
    if view.meta().rules_version < CLUSTER_SETTINGS {
        add(
            None,
            view.time_ms(),
            "upgrade",
            "history begins when every node runs 0.5 or later",
        );
    }
    if let Some(since_ms) = meta.since_ms {
        add(
            None,
            since_ms,
            "upgrade",
            "the cluster kept no history before its upgrade to 0.5",
        );
    }
    for &lane in selection.lanes {
        let lane_meta = meta.lanes[lane as usize];
        let Some(until_ms) = lane_meta.pruned_until_ms else {
            continue;
        };
        let subject = match lane {
            HistoryLane::Secrets => "secrets",
            HistoryLane::Configuration => "configuration",
        };
        let (cause, limit) = if lane_meta.was_full {
            ("size", "size limit")
        } else {
            ("age", "age limit")
        };
        add(
            None,
            until_ms,
            cause,
            &format!("the history of {subject} was pruned at its {limit}"),
        );
    }
    for point in view.restore_points()? {
        let restored_ms = view.restored_ms(&point)?;
        if meta.since_ms.is_some_and(|since_ms| restored_ms <= since_ms) {
            continue;
        }
        // Taking a backup is audited, so its last audit entry has its time. If that is pruned, its last change is a lower bound.
        let mut last_change_ms = meta.since_ms;
        let range = HistoryRange {
            lanes: &HistoryLane::ALL,
            tag: None,
            start: HistoryPosition::default(),
            end: HistoryPosition::at(restored_ms),
        };
        view.visit_history(range, &mut |position, _| {
            last_change_ms = Some(position.time_ms);
            ControlFlow::Break(())
        })?;
        let reason = "the cluster was restored or recovered, which discards later changes and their history";
        let backup_ms = last_retained_ms(view, &point)?.max(last_change_ms);
        add(backup_ms, restored_ms, "restore", reason);
    }
    for gap in period.misdated_gaps() {
        gaps.push(HistoryGap {
            from_ms: gap.since_ms,
            until_ms: gap
                .until_ms
                .unwrap_or_else(|| view.calendar().now_ms(view.time_ms())),
            cause: "misdated".to_owned(),
            message: gap.text,
        });
    }
    Ok(gaps)
}

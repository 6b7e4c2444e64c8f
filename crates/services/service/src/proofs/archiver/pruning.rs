//! Opens the [`PruningGate`] when `prune-archived` is due, for the entries that this node has just verified in the archive.

use super::{Archiver, LOG_TARGET, TIMEOUT, check::CheckDepth, propose, state_time_ms};
use crate::operations::OperationError;
use conclave_backoff::Backoff;
use conclave_cluster::{
    apply::{CLUSTER_SETTINGS, PruningGate},
    audit::{LostRange, lost_ranges},
    command::{AuditLimitAction, Operation, Step},
    node::Cluster,
    state::{AuditFilter, StateView},
};
use conclave_jobs::Run;
use std::{io, sync::Arc, time::Duration};
use tokio::time::Instant;

/// When a node next looks for entries to prune.
#[derive(Default)]
pub(super) struct PruningTimer {
    /// The first live entry, and since when it has been due.
    due: Option<(u64, Instant)>,
    /// The time of the last failure, and the pause after it.
    retry: Option<(Instant, Duration, Backoff)>,
    /// The age limit for which all was last permitted, and when.
    pruned_by_age: Option<(u64, Instant)>,
}

/// The entries that one check covers.
struct Portion {
    end_leaf: u64,
    /// The Raft entry of `end_leaf`.
    before: u64,
    /// Whether more entries are due.
    has_remainder: bool,
}

/// A full log is checked in portions of this fraction, which is twice what one pruning frees.
const PORTION_DIVISOR: u64 = 8;
const PORTION_ENTRIES_MAX: u64 = 100_000;
/// As in the state machine, so that gaps are few and large.
const AGE_INTERVAL: Duration = Duration::from_secs(60 * 60);
const RETRY_PAUSE_MIN: Duration = Duration::from_secs(1);
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(60);
/// The longest pause while secret reads are rejected until the gate opens.
const OVERDUE_PAUSE_MAX: Duration = Duration::from_secs(2);

impl PruningTimer {
    fn pause(&mut self) {
        let mut backoff = match self.retry.take() {
            Some((_, _, backoff)) => backoff,
            None => Backoff::new(RETRY_PAUSE_MIN, RETRY_PAUSE_MAX),
        };
        self.retry = Some((Instant::now(), backoff.pause(), backoff));
    }

    fn is_paused(&self, now: Instant, is_overdue: bool) -> bool {
        let pause_max = if is_overdue {
            OVERDUE_PAUSE_MAX
        } else {
            RETRY_PAUSE_MAX
        };
        let retry = self.retry.as_ref();
        retry.is_some_and(|(time, pause, _)| now < *time + pause_max.min(*pause))
    }
}

impl Archiver {
    pub(super) async fn permit_pruning(self: &Arc<Self>, run: &Run<Self>, timer: &mut PruningTimer) {
        if self.cluster.state_machine_version() < CLUSTER_SETTINGS
            || timer.is_paused(Instant::now(), is_gate_overdue(&self.cluster.view()))
        {
            return;
        }
        if let Err(error) = self.open_gate_if_due(run, timer).await {
            tracing::warn!(target: LOG_TARGET, %error, "failed to permit pruning of the audit log; will retry");
            timer.pause();
        }
    }

    async fn open_gate_if_due(
        self: &Arc<Self>,
        run: &Run<Self>,
        timer: &mut PruningTimer,
    ) -> Result<(), OperationError> {
        let view = self.cluster.view();
        // It is set in every mode, so that it exists when an operator selects `prune-archived`.
        let Some(gate) = PruningGate::of(&view)? else {
            return set_gate(&self.cluster, Some(0)).await;
        };
        if gate.is_open || view.meta().retention.at_limit != AuditLimitAction::PruneArchived {
            return Ok(());
        }
        let recent = timer
            .pruned_by_age
            .filter(|(_, time)| time.elapsed() < AGE_INTERVAL);
        let keep_ms = view.audit_retention_state()?.unwrap_or_default().keep_ms;
        let keep_ms = keep_ms.filter(|keep_ms| recent.is_none_or(|(earlier_ms, _)| earlier_ms != *keep_ms));
        let Some(portion) = due_portion(&view, keep_ms)? else {
            timer.due = None;
            return Ok(());
        };
        let first = first_live(&view)?;
        drop(view);
        timer.due = timer.due.filter(|(earlier, _)| *earlier == first);
        if !run.is_due(timer.due.get_or_insert_with(|| (first, Instant::now())).1) {
            return Ok(());
        }
        let check = self
            .check(
                CheckDepth::BeforePruning {
                    end: portion.end_leaf,
                },
                true,
            )
            .await?;
        if check.leaves.end >= portion.end_leaf && check.holes.is_empty() {
            set_gate(&self.cluster, Some(portion.before)).await?;
            if portion.before != gate.before {
                timer.retry = None;
            }
            if let Some(keep_ms) = keep_ms.filter(|_| !portion.has_remainder) {
                timer.pruned_by_age = Some((keep_ms, Instant::now()));
            } else if portion.before == gate.before {
                // The same permission pruned nothing before.
                timer.pause();
            }
        } else if check.unread_bundles == 0 && check.repaired_records == 0 {
            timer.pause();
        }
        Ok(())
    }
}

/// Whether the log has outgrown the closed gate. The next attempt to open it reports a read error.
fn is_gate_overdue(view: &StateView) -> bool {
    let (log_bytes, limit_bytes) = (view.meta().audit.bytes, view.meta().retention.limit_bytes);
    matches!(PruningGate::of(view), Ok(Some(gate)) if gate.is_overdue(log_bytes, limit_bytes))
}

/// The first leaf that is not pruned.
pub(super) fn first_live(view: &StateView) -> io::Result<u64> {
    Ok(view
        .audit_tree()?
        .size()
        .saturating_sub(view.meta().audit.records))
}

/// The oldest archived entries, if the log is full or they are older than `keep_ms`.
fn due_portion(view: &StateView, keep_ms: Option<u64>) -> io::Result<Option<Portion>> {
    let audit = view.meta().audit;
    if !audit.pruning && keep_ms.is_none() {
        return Ok(None);
    }
    let first_since = |since_ms| -> io::Result<_> {
        let filter = AuditFilter {
            since_ms,
            ..AuditFilter::default()
        };
        Ok(view.audit(&filter, None, 1, false)?.records.pop())
    };
    let cutoff_ms = keep_ms.map_or(0, |keep_ms| state_time_ms(view).saturating_sub(keep_ms));
    let Some((oldest, _)) =
        first_since(None)?.filter(|(_, record)| audit.pruning || record.time_ms < cutoff_ms)
    else {
        return Ok(None);
    };
    let (tree, retention) = (
        view.audit_tree()?,
        view.audit_retention_state()?.unwrap_or_default(),
    );
    let (mut due_end, mut entries) = (retention.archived, PORTION_ENTRIES_MAX);
    if audit.pruning {
        entries = entries.min(audit.records / PORTION_DIVISOR + 1);
    } else if let Some((first_young, _)) = first_since(Some(cutoff_ms))? {
        due_end = due_end.min(tree.leaf_of(first_young)?.unwrap_or(0));
    }
    let (first, lost) = (first_live(view)?, lost_ranges(view)?);
    // The audit entries of one Raft entry are pruned together, so the portion grows until it has all of the oldest.
    loop {
        let end_leaf = LostRange::skip(&lost, first + entries).min(due_end);
        let before = match end_leaf == retention.archived {
            true => retention.archived_before,
            false => tree.record_of(end_leaf)?.map_or(0, |key| key.index),
        };
        let has_remainder = end_leaf < due_end;
        if before > oldest.index || !has_remainder {
            return Ok((before > oldest.index).then_some(Portion {
                end_leaf,
                before,
                has_remainder,
            }));
        }
        entries *= 2;
    }
}

pub(super) async fn set_gate(cluster: &Cluster, before: Option<u64>) -> Result<(), OperationError> {
    let step = Step {
        preconditions: Vec::new(),
        operation: Operation::GatePruning { before },
        audit: None,
    };
    let index = propose(cluster, step).await?;
    cluster.wait_applied(index, Instant::now() + TIMEOUT).await;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_pause_is_cut_short_while_reads_are_rejected() {
        let (mut timer, start) = (PruningTimer::default(), Instant::now());
        assert!(!timer.is_paused(start, false));
        for _ in 0..10 {
            timer.pause();
        }
        assert!(timer.is_paused(start + RETRY_PAUSE_MIN, true));
        assert!(timer.is_paused(start + RETRY_PAUSE_MAX / 2, false));
        assert!(!timer.is_paused(Instant::now() + OVERDUE_PAUSE_MAX, true));
    }
}

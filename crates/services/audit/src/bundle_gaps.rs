//! What a bundle cannot show even if it has every entry in its scope.
//!
//! Only the signed checkpoint, the entries and this host's clock are used, so the author of a bundle cannot leave a gap out. A gap is
//! reported unless the entries prove that it is outside the bundle's period.

use super::{
    Checkpoint, Log,
    misdated::{header_dates, misdated_gaps},
};
use conclave_cluster::{
    model::Calendar,
    time::{Clocks, SystemClocks},
};
use conclave_proto::{
    audit_gap::{AuditGap, GapKind},
    bundle::BundleHeader,
    cluster_time::TIME_ERROR_MAX_MS,
};

/// Finds the gaps of one bundle while its entries are read.
pub struct BundleGaps {
    restores: Vec<RestoreBounds>,
    calendar: Calendar,
    /// The date of the bundle's last entry.
    last_ms: u64,
    /// The checkpoint's date.
    checkpoint_ms: u64,
}

/// A restore or recovery, and the times of the nearest entries around it.
struct RestoreBounds {
    /// The number of entries that it retained.
    records: u64,
    since_ms: Option<u64>,
    until_ms: Option<u64>,
}

const AGGREGATED_TEXT: &str = "a burst of denied requests for different secrets shares one aggregated entry, which is \
                               in no secret's bundle; an export of the period has such entries";
const FUTURE_TEXT: &str = "the entry after the period is dated in the future, so entries that were logged in the period may \
                           be dated after it; export again without an end";
const FUTURE_CHECKPOINT_TEXT: &str = "the checkpoint is dated in the future by this host's clock, so the bundle ends before that \
                                      date, and its entries may be dated late";

impl BundleGaps {
    /// Starts with the restores and recoveries that a checkpoint lists.
    pub fn new(checkpoint: &Checkpoint) -> Self {
        let restores = checkpoint.continues.iter().map(|earlier_log| RestoreBounds {
            records: earlier_log.records,
            since_ms: None,
            until_ms: None,
        });
        Self {
            restores: restores.collect(),
            calendar: checkpoint.calendar.clone(),
            last_ms: 0,
            checkpoint_ms: checkpoint.date_ms(),
        }
    }

    /// Notes an entry of the bundle.
    pub fn add_entry(&mut self, leaf: u64, state_ms: u64) {
        let time_ms = self.calendar.ordered_date_ms(state_ms);
        self.last_ms = self.last_ms.max(time_ms);
        for restore in &mut self.restores {
            if leaf < restore.records {
                restore.since_ms = restore
                    .since_ms
                    .max(Some(self.calendar.earliest_date_ms(state_ms)));
            } else {
                restore.until_ms = Some(restore.until_ms.map_or(time_ms, |until_ms| until_ms.min(time_ms)));
            }
        }
    }

    /// The gaps that may affect the scope in `header`.
    pub fn finish(mut self, header: &BundleHeader) -> Vec<AuditGap> {
        if self.restores.len() >= Log::CONTINUED_MAX {
            // The oldest one that is listed stands for those that are not.
            self.restores[0].since_ms = None;
        }
        let (since_ms, until_ms) = header_dates(&self.calendar, header);
        let mut gaps = misdated_gaps(&self.calendar, since_ms, until_ms);
        // Before a correction, only the verifier's own clock shows that the entries after the period are dated late.
        let now_ms = SystemClocks::default().wall_ms();
        if until_ms.is_some_and(|until_ms| until_ms <= self.last_ms)
            && since_ms.unwrap_or(0) <= now_ms
            && self.last_ms > now_ms + TIME_ERROR_MAX_MS
        {
            gaps.push(AuditGap::new(GapKind::Misdated, FUTURE_TEXT));
        } else if self.checkpoint_ms > now_ms + TIME_ERROR_MAX_MS
            && until_ms.is_none_or(|until_ms| until_ms > now_ms)
            // An archive's bundle claims a range of entries, not a period.
            && header.leaves.is_none()
        {
            gaps.push(AuditGap::new(GapKind::Misdated, FUTURE_CHECKPOINT_TEXT));
        }
        for restore in self.restores {
            let records = restore.records;
            let text = format!(
                "the cluster was restored or recovered with the log's first {records} records, so any that had \
                 followed them are lost"
            );
            let gap = AuditGap::new(GapKind::Restore, text).during(restore.since_ms, restore.until_ms);
            let leaves = header.leaves.as_ref();
            if leaves.is_none_or(|leaves| leaves.contains(&records)) && gap.overlaps(since_ms, until_ms) {
                gap.add_to(&mut gaps);
            }
        }
        let selects_denials = header
            .scope
            .outcome
            .as_deref()
            .is_none_or(|outcome| outcome == "denied");
        if header.secret.is_some() && selects_denials {
            gaps.push(AuditGap::new(GapKind::Aggregated, AGGREGATED_TEXT));
        }
        gaps
    }
}

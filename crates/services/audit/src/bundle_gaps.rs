//! What a bundle cannot show even if it has every entry in its scope.
//!
//! Only the signed checkpoint and the entries are used, so the author of a bundle cannot leave a gap out. A gap is
//! reported unless the entries prove that it is outside the bundle's period.

use super::{
    Checkpoint, Log,
    misdated::{header_dates, misdated_gaps},
};
use conclave_cluster::model::Calendar;
use conclave_proto::{
    audit_gap::{AuditGap, GapKind},
    bundle::BundleHeader,
};

/// Finds the gaps of one bundle while its entries are read.
pub struct BundleGaps {
    restores: Vec<RestoreBounds>,
    calendar: Calendar,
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
        }
    }

    /// Notes an entry of the bundle.
    pub fn add_entry(&mut self, leaf: u64, state_ms: u64) {
        let time_ms = self.calendar.ordered_date_ms(state_ms);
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

//! Reads the corrections of the cluster's time, and estimates since when that time was wrong.

use super::{
    AUDIT_TREE_KEY, AuditFilter, AuditTreeMeta, CALENDAR_KEY, Rows, StateView, Table, database::Database,
};
use crate::model::{Calendar, CalendarChange, TIME_ERROR_MAX_MS};
use std::io;

/// The maximum number of steps in the search for a pause in the audit log.
const SEARCH_STEPS_MAX: usize = 512;

impl StateView {
    /// All changes of the calendar, oldest first. Their number is its revision.
    pub fn calendar_changes(&self) -> io::Result<Vec<CalendarChange>> {
        calendar_changes(self)
    }

    /// The state time from which audit entries may be misdated, if the cluster is `ahead_ms` ahead at the state time `now_ms`.
    ///
    /// A jump forward looks like downtime: it leaves a pause of its length in the log. So this is in the first such
    /// pause since the last correction. Without one, as after several jumps, all entries since that correction are in doubt.
    pub fn misdated_from_ms(&self, ahead_ms: i64, now_ms: u64) -> io::Result<u64> {
        let entry_ms = |since_ms: u64, until_ms: Option<u64>, is_last: bool| -> io::Result<Option<u64>> {
            let filter = AuditFilter {
                since_ms: Some(since_ms),
                until_ms,
                ..AuditFilter::default()
            };
            let page = self.audit(&filter, None, 1, is_last)?;
            Ok(page.records.first().map(|(_, record)| record.time_ms))
        };
        let tree: AuditTreeMeta = self.get(Table::Meta, AUDIT_TREE_KEY)?.unwrap_or_default();
        let start_ms = self
            .calendar()
            .corrections()
            .last()
            .map_or(0, |correction| correction.from_ms);
        // Only this much of the error is attributed to drift. More may come from an earlier, smaller jump.
        let drift_ms = (ahead_ms / 10).min(TIME_ERROR_MAX_MS as i64);
        let Ok(pause_ms) = u64::try_from(ahead_ms - drift_ms) else {
            return Ok(start_ms);
        };
        let mut time_ms = match start_ms.max(tree.gone_until_ms) {
            0 => entry_ms(0, None, false)?.unwrap_or(now_ms),
            time_ms => time_ms,
        };
        for _ in 0..SEARCH_STEPS_MAX {
            let end_ms = time_ms.saturating_add(pause_ms);
            if end_ms > now_ms {
                break;
            }
            match entry_ms(time_ms.saturating_add(1), Some(end_ms), true)? {
                Some(later_ms) => time_ms = later_ms,
                None => {
                    // Downtime since the jump has reduced the error, so the real time of the next entry can be anywhere in the pause.
                    let earliest_ms = (time_ms + 1).saturating_add_signed(ahead_ms);
                    return Ok(entry_ms(end_ms, None, false)?.unwrap_or(now_ms).min(earliest_ms));
                }
            }
        }
        Ok(start_ms)
    }
}

pub(crate) fn calendar_changes(rows: &impl Rows) -> io::Result<Vec<CalendarChange>> {
    Ok(rows.get(Table::Meta, CALENDAR_KEY)?.unwrap_or_default())
}

pub(super) fn stored_calendar(database: &Database) -> io::Result<Calendar> {
    let changes: Vec<CalendarChange> = match database.get(Table::Meta, CALENDAR_KEY)? {
        Some(row) => database.decode(Table::Meta, &row)?,
        None => Vec::new(),
    };
    Ok(Calendar::after(&changes))
}

//! The entries that were logged while the cluster's time was wrong. Checkpoints sign the corrections, so that a verifier
//! can date entries and name these gaps offline.

use conclave_cluster::model::{Calendar, TimeCorrection};
use conclave_proto::{
    audit_gap::{AuditGap, GapKind},
    bundle::BundleHeader,
};
use conclave_types::time::{format_period_ms, format_time_ms};

/// A bundle's period as dates. The header has state times, so this is the longest period whose entries are all between those.
pub(super) fn header_dates(calendar: &Calendar, header: &BundleHeader) -> (Option<u64>, Option<u64>) {
    let first_date_ms = |since_ms: u64| match since_ms.checked_sub(1) {
        Some(before_ms) => calendar.ordered_date_ms(before_ms) + 1,
        None => 0,
    };
    (
        header.since_ms.map(first_date_ms),
        calendar.date_bound_ms(header.until_ms),
    )
}

/// The gaps of a period of dates that may lack misdated entries: those that were logged in it, or are dated in it.
pub(super) fn misdated_gaps(
    calendar: &Calendar,
    since_ms: Option<u64>,
    until_ms: Option<u64>,
) -> Vec<AuditGap> {
    let mut gaps = Vec::new();
    for correction in calendar.corrections() {
        let first_ms = correction.misdated_from_ms.saturating_sub(correction.offset_ms);
        let behind_ms = correction.ahead_ms.min(0).unsigned_abs();
        let last_ms = correction.first_date_ms().saturating_add(behind_ms);
        if since_ms.unwrap_or(0) <= first_ms && until_ms.is_none_or(|until_ms| until_ms > last_ms) {
            continue;
        }
        // After several jumps the start is unknown.
        let has_start = first_ms > 0;
        let (first, advice) = match has_start {
            true => (format_time_ms(first_ms), "extend the period beyond both times"),
            false => (
                "the start of the log".to_owned(),
                "leave out the period's start and end it after that time",
            ),
        };
        let last = format_time_ms(last_ms);
        let error = format_period_ms(correction.ahead_ms.unsigned_abs());
        let direction = if behind_ms > 0 { "early" } else { "late" };
        let text = format!(
            "the cluster's time was wrong, so entries that were logged from {first} to {last} may be dated about \
             {error} {direction}; {advice} to see them all"
        );
        let shifted_gap = |shift_ms: i64| {
            let [since_ms, until_ms] =
                [first_ms, last_ms].map(|time_ms| time_ms.saturating_add_signed(shift_ms));
            AuditGap::new(GapKind::Misdated, text.clone())
                .during(has_start.then_some(since_ms), Some(until_ms))
        };
        // A period without an end means "until now", and is no search for a wrong date.
        let wrong_dates = until_ms.map(|_| shifted_gap(correction.ahead_ms.max(0)));
        let mut candidates = std::iter::once(shifted_gap(0)).chain(wrong_dates);
        gaps.extend(candidates.find(|gap| gap.overlaps(since_ms, until_ms)));
    }
    gaps
}

/// The value of a checkpoint's `corrected` line.
pub(super) fn format_correction(correction: &TimeCorrection) -> String {
    let TimeCorrection {
        from_ms,
        offset_ms,
        ahead_ms,
        misdated_from_ms,
    } = correction;
    format!("{from_ms}:{offset_ms}:{ahead_ms}:{misdated_from_ms}")
}

/// The inverse of [`format_correction`].
pub(super) fn parse_correction(text: &str) -> Option<TimeCorrection> {
    let mut numbers = text.splitn(4, ':');
    Some(TimeCorrection {
        from_ms: numbers.next()?.parse().ok()?,
        offset_ms: numbers.next()?.parse().ok()?,
        ahead_ms: numbers.next()?.parse().ok()?,
        misdated_from_ms: numbers.next()?.parse().ok()?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_period_that_may_lack_misdated_entries_has_a_gap() {
        // Entries that were logged from 100 to 200 are dated 1,100 to 1,200.
        let correction = parse_correction("1200:1000:1000:1100").unwrap();
        assert_eq!(format_correction(&correction), "1200:1000:1000:1100");
        let calendar = Calendar::from(vec![correction]);
        for (since_ms, until_ms, count) in [
            (None, None, 0),
            (None, Some(100), 0),
            (Some(100), Some(201), 0),
            (Some(120), Some(130), 1),
            (Some(150), None, 1),
            (Some(201), None, 0),
            (Some(201), Some(900), 0),
            (Some(1_120), Some(1_130), 1),
        ] {
            let gaps = misdated_gaps(&calendar, since_ms, until_ms);
            assert_eq!(gaps.len(), count, "{since_ms:?} to {until_ms:?}");
        }
    }
}

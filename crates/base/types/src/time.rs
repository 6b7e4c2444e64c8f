//! Converts the cluster's times, which are milliseconds since 1970, to calendar times, and parses durations.

use jiff::{Span, SpanRelativeTo, Timestamp};
use std::time::Duration;

/// Returns `None` for a time beyond the year 9999.
pub fn timestamp(time_ms: u64) -> Option<Timestamp> {
    Timestamp::from_millisecond(i64::try_from(time_ms).ok()?).ok()
}

/// Returns the latest possible timestamp for a time beyond the year 9999.
pub fn saturating_timestamp(time_ms: u64) -> Timestamp {
    timestamp(time_ms).unwrap_or(Timestamp::MAX)
}

/// Formats a time in Unix milliseconds for display.
pub fn format_time_ms(time_ms: u64) -> String {
    timestamp(time_ms).map_or_else(|| time_ms.to_string(), |time| format!("{time:.3}"))
}

/// A rounded duration for messages, such as `40 s` or `360.0 days`.
pub fn format_period_ms(period_ms: u64) -> String {
    let seconds = period_ms as f64 / 1_000.0;
    match seconds {
        ..7_200.0 => format!("{seconds:.0} s"),
        ..172_800.0 => format!("{:.1} hours", seconds / 3_600.0),
        _ => format!("{:.1} days", seconds / 86_400.0),
    }
}

/// Parses a duration with a unit. Months and years are rejected, because their length varies.
pub fn parse_duration(text: &str) -> Option<Duration> {
    let span: Span = text.trim().parse().ok()?;
    Duration::try_from(span.to_duration(SpanRelativeTo::days_are_24_hours()).ok()?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_times_within_the_calendar_are_converted() {
        assert_eq!(saturating_timestamp(1_500).to_string(), "1970-01-01T00:00:01.5Z");
        for beyond_ms in [1 << 60, u64::MAX] {
            assert_eq!(timestamp(beyond_ms), None);
            assert_eq!(saturating_timestamp(beyond_ms), Timestamp::MAX);
        }
    }
}

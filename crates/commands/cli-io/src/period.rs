//! The `--since` and `--until` options, and the parser for times.

use clap::Args;
use jiff::{Span, Timestamp, Zoned, civil};

/// A time range.
#[derive(Args, Debug)]
pub struct Period {
    /// Start at this time: 2026-01-31T12:00:00Z, a local time ("2026-01-31 12:00", 12:00), today, yesterday
    /// (both at midnight), or an age (90m, 12h, "2 days ago")
    #[arg(long, value_name = "TIME", value_parser = parse_time, allow_hyphen_values = true)]
    since: Option<Timestamp>,
    /// End before this time, in the same formats as --since
    #[arg(long, value_name = "TIME", value_parser = parse_time, allow_hyphen_values = true)]
    until: Option<Timestamp>,
}

impl Period {
    /// The start, in Unix milliseconds.
    pub fn since_ms(&self) -> Option<u64> {
        self.since.map(to_unix_ms)
    }

    /// The exclusive end, in Unix milliseconds.
    pub fn until_ms(&self) -> Option<u64> {
        self.until.map(to_unix_ms)
    }
}

/// Times before 1970 become 0.
pub fn to_unix_ms(time: Timestamp) -> u64 {
    u64::try_from(time.as_millisecond()).unwrap_or(0)
}

/// Parses a time in the forms that `--since` accepts.
pub fn parse_time(text: &str) -> Result<Timestamp, String> {
    parse_time_at(text.trim(), &Zoned::now()).ok_or_else(|| {
        "expected a time such as 2026-01-31T12:00:00Z, \"2026-01-31 12:00\" or yesterday, or an age such \
         as 12h or \"2 days ago\""
            .to_owned()
    })
}

/// Parses an absolute time, or an age relative to `now`.
fn parse_time_at(text: &str, now: &Zoned) -> Option<Timestamp> {
    if let Ok(time) = text.parse::<Timestamp>() {
        return Some(time);
    }
    let local = |time: civil::DateTime| Some(time.to_zoned(now.time_zone().clone()).ok()?.timestamp());
    let midnight = now.date().at(0, 0, 0, 0);
    match text.to_ascii_lowercase().as_str() {
        "now" => return Some(now.timestamp()),
        "today" => return local(midnight),
        "yesterday" => return local(midnight.yesterday().ok()?),
        _ => {}
    }
    if let Ok(time) = text.parse() {
        return local(time);
    }
    if text.contains(':')
        && let Ok(time) = text.parse()
    {
        return local(now.date().to_datetime(time));
    }
    // "12h", "-12h" and "12 hours ago" mean the same. "+12h" is in the future, and is rejected.
    let span: Span = text.parse().ok().filter(|_| !text.starts_with('+'))?;
    Some(now.checked_sub(span.abs()).ok()?.timestamp())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_absolute_and_relative_times() {
        let now: Zoned = "2026-03-05T12:00:00+01:00[Europe/Berlin]"
            .parse()
            .expect("a time");
        for (text, expected) in [
            ("1970-01-01T00:00:01Z", "1970-01-01T00:00:01Z"),
            ("2026-03-01 10:00:00+02:00", "2026-03-01T08:00:00Z"),
            ("2026-03-01T10:00", "2026-03-01T09:00:00Z"),
            ("2026-03-01", "2026-02-28T23:00:00Z"),
            ("09:30", "2026-03-05T08:30:00Z"),
            ("now", "2026-03-05T11:00:00Z"),
            ("Today", "2026-03-04T23:00:00Z"),
            ("yesterday", "2026-03-03T23:00:00Z"),
            ("0s", "2026-03-05T11:00:00Z"),
            ("1h", "2026-03-05T10:00:00Z"),
            ("-1h", "2026-03-05T10:00:00Z"),
            ("90 minutes ago", "2026-03-05T09:30:00Z"),
            ("2 days ago", "2026-03-03T11:00:00Z"),
            ("1d12h", "2026-03-03T23:00:00Z"),
        ] {
            let time = parse_time_at(text, &now).unwrap_or_else(|| panic!("{text} is a time"));
            assert_eq!(time, expected.parse().expect("a time"), "{text}");
        }
        for wrong in ["", "soon", "+1h", "1767225600", "2026-13-01", "--json", "25:00"] {
            assert_eq!(parse_time_at(wrong, &now), None, "{wrong}");
            assert!(parse_time(wrong).expect_err("no time").contains("2 days ago"));
        }
    }
}

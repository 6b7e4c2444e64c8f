//! The `[usage]` section.

use serde::{Deserialize, Serialize};

/// `[usage]`
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields, default)]
pub struct UsageSection {
    /// Size limit of the usage table in bytes, from 256 KiB to 1 GiB. Above it, the least recently active callers
    /// are dropped first. Default 64 MiB.
    pub limit_bytes: usize,
    /// Drop a caller's use of a version this many days after it last occurred. Default 400.
    pub keep_days: u32,
    /// How often this node stores the usage that it has collected, in milliseconds, from 100 to 86400000. Default
    /// 600000 (ten minutes).
    pub write_every_ms: u64,
    /// The number of days without a read or poll after which the gauges count a secret as unused, and the
    /// `stale` report by default. At most `keep_days`. Default 90.
    pub unused_after_days: u32,
}

impl UsageSection {
    /// The keys whose values are out of range, each with a message.
    pub fn problems(&self) -> Vec<(&'static str, &'static str)> {
        let checks = [
            (
                (1 << 18..=1 << 30).contains(&self.limit_bytes),
                "usage.limit_bytes",
                "must be 262144 (256 KiB) to 1073741824 (1 GiB)",
            ),
            (self.keep_days > 0, "usage.keep_days", "must be greater than 0"),
            (
                (100..=86_400_000).contains(&self.write_every_ms),
                "usage.write_every_ms",
                "must be 100 to 86400000",
            ),
            (
                (1..=self.keep_days).contains(&self.unused_after_days),
                "usage.unused_after_days",
                "must be 1 to usage.keep_days",
            ),
        ];
        let failures = checks.into_iter().filter(|(is_valid, ..)| !is_valid);
        failures.map(|(_, key, message)| (key, message)).collect()
    }
}

impl Default for UsageSection {
    fn default() -> Self {
        Self {
            limit_bytes: 64 * 1024 * 1024,
            keep_days: 400,
            write_every_ms: 600_000,
            unused_after_days: 90,
        }
    }
}

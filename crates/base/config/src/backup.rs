//! The `[backup]` section.

use conclave_types::time::parse_duration;
use serde::{Deserialize, Serialize};
use std::{
    path::{Path, PathBuf},
    time::Duration,
};

/// `[backup]`: scheduled backups.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields, default)]
pub struct BackupSection {
    /// Where scheduled backups go: a directory, or `s3://BUCKET/PREFIX`. If unset, this node takes none.
    pub to: Option<PathBuf>,
    /// The interval between backups, with a unit: `15m`, `1h` or `1d`. At least `1s`. Default: one hour.
    pub every: Option<BackupInterval>,
    /// The number of this cluster's backups to keep. Older ones are deleted after each verified backup, but the
    /// newest from before a restart of the whole cluster stays for up to 30 days. Default: none is deleted.
    pub keep: Option<u32>,
    /// The rate at which a backup is written and read back, in bytes per second. At least 65536. Default 8 MiB.
    pub bytes_per_s: u64,
}

/// `backup.every`
#[derive(Clone, Copy, PartialEq, Eq, Debug, Deserialize, Serialize)]
#[serde(try_from = "String", into = "String")]
pub struct BackupInterval(Duration);

const DEFAULT_INTERVAL: BackupInterval = BackupInterval(Duration::from_secs(60 * 60));

impl BackupSection {
    /// The interval between backups.
    pub fn interval(&self) -> Duration {
        self.every.unwrap_or(DEFAULT_INTERVAL).0
    }

    /// The keys that are out of range or would be ignored, each with a message.
    pub fn problems(&self) -> Vec<(&'static str, &'static str)> {
        let has_settings =
            self.every.is_some() || self.keep.is_some() || self.bytes_per_s != Self::default().bytes_per_s;
        let checks = [
            (
                has_settings && self.to.is_none(),
                "backup.to",
                "is required with the other keys of [backup]",
            ),
            (
                self.keep == Some(0),
                "backup.keep",
                "must be greater than 0; leave it out to keep all backups",
            ),
            (
                self.bytes_per_s < 1 << 16,
                "backup.bytes_per_s",
                "must be at least 65536",
            ),
        ];
        let failures = checks.into_iter().filter(|(is_wrong, ..)| *is_wrong);
        failures.map(|(_, key, message)| (key, message)).collect()
    }

    pub(super) fn with_every_key() -> Self {
        Self {
            to: Some(PathBuf::new()),
            every: Some(DEFAULT_INTERVAL),
            keep: Some(1),
            ..Self::default()
        }
    }
}

impl Default for BackupSection {
    fn default() -> Self {
        Self {
            to: None,
            every: None,
            keep: None,
            bytes_per_s: 8 << 20,
        }
    }
}

impl TryFrom<String> for BackupInterval {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        const RANGE_S: std::ops::RangeInclusive<u64> = 1..=366 * 86_400;
        let interval = parse_duration(&text).filter(|interval| RANGE_S.contains(&interval.as_secs()));
        interval
            .map(Self)
            .ok_or("expected a duration from 1s to 366d, such as \"15m\", \"1h\" or \"1d\"")
    }
}

impl From<BackupInterval> for String {
    fn from(interval: BackupInterval) -> Self {
        format!("{}ms", interval.0.as_millis())
    }
}

/// Whether the address of backups or of an archive is a URL such as `s3://bucket`, and not a path.
pub fn is_url(address: &Path) -> bool {
    let scheme = address.to_str().and_then(|text| text.split_once("://"));
    scheme.is_some_and(|(scheme, _)| {
        !scheme.is_empty() && scheme.bytes().all(|byte| byte.is_ascii_alphanumeric())
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::layers::parse;

    #[test]
    fn directories_are_relative_to_the_file_and_urls_are_not() {
        let text = "[backup]\nto = \"backups\"\n[audit]\narchive = \"s3://bucket/audit\"\n";
        let config = parse(Path::new("/etc/node.toml"), text, &[]).unwrap();
        assert_eq!(config.backup.to.unwrap(), Path::new("/etc/backups"));
        assert_eq!(config.audit.archive.unwrap().to_str(), Some("s3://bucket/audit"));
    }

    #[test]
    fn the_interval_needs_a_unit_and_survives_serialization() {
        let interval = BackupInterval::try_from("1h 30m".to_owned()).unwrap();
        assert_eq!(interval.0, Duration::from_secs(5_400));
        assert_eq!(BackupInterval::try_from(String::from(interval)), Ok(interval));
        for wrong in ["", "60", "0s", "500ms", "-1h", "1mo", "400d", "hourly"] {
            assert!(BackupInterval::try_from(wrong.to_owned()).is_err(), "{wrong}");
        }
    }
}

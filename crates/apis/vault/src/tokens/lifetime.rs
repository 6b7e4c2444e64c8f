//! Computes a token's TTL from the requested one and the limits of the token, its role and its mount.

use super::{super::times, MountTtls};
use std::time::Duration;

/// The settings that determine a token's lifetime. Zero means unset.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct TtlSettings {
    pub(crate) ttl: Duration,
    /// The TTL of a periodic token after each renewal. It can be renewed indefinitely.
    pub(crate) period: Duration,
    /// The maximum lifetime, even of a periodic token.
    pub(crate) explicit_max: Duration,
    /// The role's maximum lifetime for a token without a period.
    pub max: Duration,
    /// The limits of the mount that issues it.
    pub mount: MountTtls,
}

/// A computed lifetime, with warnings if it was capped.
#[derive(PartialEq, Eq, Debug)]
pub(crate) struct Lifetime {
    /// `None` if the token does not expire.
    pub(crate) ttl: Option<Duration>,
    /// The latest possible expiry, measured from creation. `None` if renewals are unlimited.
    pub(crate) last: Option<Duration>,
    pub(crate) warnings: Vec<String>,
}

/// The token has reached its maximum TTL and cannot be renewed.
#[derive(PartialEq, Eq, Debug)]
pub(super) struct MaxTtlError;

impl TtlSettings {
    /// The lifetime of a new token. Only a root token can have no expiry.
    pub(crate) fn for_new_token(&self, is_root: bool) -> Lifetime {
        let has_no_end = is_root && self.ttl.is_zero() && self.period.is_zero();
        if has_no_end && self.explicit_max.is_zero() {
            return Lifetime {
                ttl: None,
                last: None,
                warnings: Vec::new(),
            };
        }
        let requested_ttl = if has_no_end { self.explicit_max } else { self.ttl };
        let mut warnings = Vec::new();
        let ttl = self.cap_ttl(requested_ttl, Duration::ZERO, &mut warnings);
        Lifetime {
            ttl: Some(ttl.unwrap_or_default()),
            last: self.hard_limit(),
            warnings,
        }
    }

    /// The lifetime after a renewal at this `age`. `increment` is the requested TTL.
    pub(super) fn for_renewal(&self, increment: Duration, age: Duration) -> Result<Lifetime, MaxTtlError> {
        let requested_ttl = if increment.is_zero() { self.ttl } else { increment };
        let mut warnings = Vec::new();
        let ttl = self
            .cap_ttl(requested_ttl, age, &mut warnings)
            .ok_or(MaxTtlError)?;
        Ok(Lifetime {
            ttl: Some(ttl),
            last: self.hard_limit(),
            warnings,
        })
    }

    /// The TTL of a secrets engine's lease at this `age`, with a warning if it was capped. `None`: it has reached its maximum.
    pub fn for_lease(
        mount: MountTtls,
        (ttl, max): (Duration, Duration),
        age: Duration,
    ) -> Option<(Duration, Vec<String>)> {
        let (settings, mut warnings) = (
            Self {
                max,
                mount,
                ..Self::default()
            },
            Vec::new(),
        );
        Some((settings.cap_ttl(ttl, age, &mut warnings)?, warnings))
    }

    fn hard_limit(&self) -> Option<Duration> {
        if self.period.is_zero() {
            Some(self.max())
        } else {
            Some(self.explicit_max).filter(|max| !max.is_zero())
        }
    }

    /// The effective maximum TTL: the lowest of the limits that are set.
    pub fn max(&self) -> Duration {
        let limits = [self.explicit_max, self.max]
            .into_iter()
            .filter(|max| !max.is_zero());
        limits.fold(self.mount.max, Duration::min)
    }

    /// Caps a requested TTL. Returns `None` if no time is left.
    fn cap_ttl(
        &self,
        requested_ttl: Duration,
        age: Duration,
        warnings: &mut Vec<String>,
    ) -> Option<Duration> {
        let max = self.max();
        let mut ttl = match requested_ttl {
            Duration::ZERO => self.mount.default,
            requested_ttl => requested_ttl,
        };
        if !self.period.is_zero() {
            ttl = self.period;
            if ttl > max {
                warnings.push(format!(
                    "period of {:?} exceeded the effective max_ttl of {:?}; period value is capped accordingly",
                    short_duration(ttl),
                    short_duration(max)
                ));
                ttl = max;
            }
        }
        let Some(last) = self.hard_limit() else {
            return Some(ttl);
        };
        let remaining = last.checked_sub(age).filter(|remaining| !remaining.is_zero())?;
        if ttl > remaining {
            warnings.push(format!(
                "TTL of {:?} exceeded the effective max_ttl of {:?}; TTL value is capped accordingly",
                short_duration(ttl),
                short_duration(remaining)
            ));
        }
        Some(ttl.min(remaining))
    }
}

/// Formats a duration without trailing zero units: `768h`, `1m30s`.
fn short_duration(duration: Duration) -> String {
    let mut text = times::format_duration(duration);
    if text.ends_with("m0s") {
        text.truncate(text.len() - 2);
    }
    text.replacen("h0m", "h", 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hours(hours: u64) -> Duration {
        Duration::from_secs(hours * 3_600)
    }

    fn ttl_settings(ttl: u64, period: u64, explicit_max: u64) -> TtlSettings {
        TtlSettings {
            ttl: hours(ttl),
            period: hours(period),
            explicit_max: hours(explicit_max),
            ..TtlSettings::default()
        }
    }

    #[test]
    fn new_tokens_get_the_requested_ttl_up_to_the_maximum() {
        for (terms, is_root, ttl, last, warnings) in [
            (ttl_settings(0, 0, 0), false, Some(768), Some(768), 0),
            (ttl_settings(1, 0, 0), false, Some(1), Some(768), 0),
            (ttl_settings(9_999, 0, 0), false, Some(768), Some(768), 1),
            (ttl_settings(2, 0, 1), false, Some(1), Some(1), 1),
            (ttl_settings(0, 0, 1), false, Some(1), Some(1), 1),
            // Periodic tokens have no maximum, unless it is explicit.
            (ttl_settings(0, 24, 0), false, Some(24), None, 0),
            (ttl_settings(1, 24, 0), false, Some(24), None, 0),
            (ttl_settings(0, 9_999, 0), false, Some(768), None, 1),
            (ttl_settings(0, 24, 48), false, Some(24), Some(48), 0),
            (ttl_settings(0, 24, 12), false, Some(12), Some(12), 1),
            // A root token does not expire by default.
            (ttl_settings(0, 0, 0), true, None, None, 0),
            (ttl_settings(1, 0, 0), true, Some(1), Some(768), 0),
            (ttl_settings(0, 0, 5), true, Some(5), Some(5), 0),
        ] {
            let lifetime = terms.for_new_token(is_root);
            let expected = (ttl.map(hours), last.map(hours), warnings);
            let got = (lifetime.ttl, lifetime.last, lifetime.warnings.len());
            assert_eq!(got, expected, "{terms:?}");
        }
        assert_eq!(
            ttl_settings(9_999, 0, 0).for_new_token(false).warnings,
            [r#"TTL of "9999h" exceeded the effective max_ttl of "768h"; TTL value is capped accordingly"#]
        );
    }

    #[test]
    fn the_role_maximum_also_applies() {
        let terms = |ttl, period, max| TtlSettings {
            max: hours(max),
            ..ttl_settings(ttl, period, 0)
        };
        for (terms, ttl, last, warnings) in [
            (terms(0, 0, 2), 2, Some(2), 1),
            (terms(1, 0, 2), 1, Some(2), 0),
            (terms(0, 0, 9_999), 768, Some(768), 0),
            (terms(0, 24, 12), 12, None, 1),
        ] {
            let lifetime = terms.for_new_token(false);
            let got = (lifetime.ttl, lifetime.last, lifetime.warnings.len());
            assert_eq!(got, (Some(hours(ttl)), last.map(hours), warnings), "{terms:?}");
        }
        assert_eq!(
            terms(2, 0, 4).for_renewal(Duration::ZERO, hours(4)),
            Err(MaxTtlError)
        );
    }

    #[test]
    fn the_mount_replaces_the_system_limits() {
        for ((default, max), (ttl, period), role_max, expected) in [
            ((2, 5), (0, 0), 0, (2, Some(5))),
            ((2, 5), (700, 0), 0, (5, Some(5))),
            ((2, 5), (700, 0), 9, (5, Some(5))),
            ((2, 5), (700, 0), 3, (3, Some(3))),
            ((2, 5), (0, 24), 0, (5, None)),
            ((768, 8_760), (0, 0), 0, (768, Some(8_760))),
            ((768, 8_760), (9_999, 0), 0, (8_760, Some(8_760))),
            ((768, 8_760), (0, 8_760), 0, (8_760, None)),
        ] {
            let terms = TtlSettings {
                max: hours(role_max),
                mount: MountTtls {
                    default: hours(default),
                    max: hours(max),
                },
                ..ttl_settings(ttl, period, 0)
            };
            let lifetime = terms.for_new_token(false);
            let expected = (Some(hours(expected.0)), expected.1.map(hours));
            assert_eq!((lifetime.ttl, lifetime.last), expected, "{terms:?}");
        }
    }

    #[test]
    fn renewals_end_at_the_maximum() {
        let renewed = |terms: TtlSettings, increment, age| {
            let renewed = terms.for_renewal(hours(increment), hours(age));
            renewed.map(|lifetime| (lifetime.ttl.unwrap().as_secs() / 3_600, lifetime.warnings.len()))
        };
        assert_eq!(renewed(ttl_settings(2, 0, 0), 0, 1), Ok((2, 0)));
        assert_eq!(renewed(ttl_settings(2, 0, 0), 5, 1), Ok((5, 0)));
        assert_eq!(renewed(ttl_settings(2, 0, 0), 5, 766), Ok((2, 1)));
        assert_eq!(renewed(ttl_settings(2, 0, 0), 5, 768), Err(MaxTtlError));
        assert_eq!(renewed(ttl_settings(2, 0, 4), 5, 1), Ok((3, 1)));
        // The increment does not change a period.
        assert_eq!(renewed(ttl_settings(0, 24, 0), 5, 9_000), Ok((24, 0)));
        assert_eq!(renewed(ttl_settings(0, 24, 48), 5, 40), Ok((8, 1)));
    }

    #[test]
    fn durations_omit_trailing_zero_units() {
        for (seconds, text) in [
            (0, "0s"),
            (90, "1m30s"),
            (60, "1m"),
            (3_600, "1h"),
            (3_660, "1h1m"),
            (36_000, "10h"),
        ] {
            assert_eq!(short_duration(Duration::from_secs(seconds)), text);
        }
    }
}

//! The validity period of a leaf certificate.

use crate::{
    authority::{Issuer, NotAfterBehavior},
    roles::{BACKDATING_MS, Role},
    signing::ms_to_seconds,
};
use conclave_vault::{
    errors::{VaultError, invalid},
    times::format_duration,
    tokens::MountTtls,
};
use conclave_x509::format_time;
use std::time::Duration;

/// How far the clock of the node that created an issuer may be ahead of this node's.
const CLOCK_SKEW_S: i64 = 5;

/// What a request says about the lifetime.
#[derive(Clone, Copy, Default)]
pub(super) struct RequestedLifetime {
    /// 0: not set.
    pub(super) ttl_s: u64,
    pub(super) not_after: Option<i64>,
}

/// A lifetime that the role allows. It starts when the certificate is signed, because generating its key can take long.
#[derive(Clone, Copy)]
pub(super) struct Lifetime {
    end: End,
    /// `None`: the role fixes the expiry, and has no maximum.
    max_ttl_s: Option<u64>,
    backdating_s: i64,
}

#[derive(Clone, Copy)]
enum End {
    AfterSeconds(u64),
    At(i64),
}

impl Lifetime {
    /// `fixed_not_after` is the role's own expiry, if it applies.
    pub(super) fn new(
        role: &Role,
        fixed_not_after: Option<i64>,
        mount: MountTtls,
        requested: RequestedLifetime,
    ) -> Result<Self, VaultError> {
        let if_set = |seconds: u64| Some(seconds).filter(|seconds| *seconds > 0);
        let end = match (if_set(requested.ttl_s), fixed_not_after.or(requested.not_after)) {
            (Some(_), Some(_)) => {
                return Err(invalid(
                    "Either ttl or not_after should be provided. Both should not be provided in the same request.",
                ));
            }
            (None, Some(not_after)) => End::At(not_after),
            (ttl_s, None) => {
                let ttl_s = ttl_s.or(if_set(role.ttl_ms / 1_000));
                End::AfterSeconds(ttl_s.unwrap_or(mount.default.as_secs()))
            }
        };
        // Whoever can write the role can also exceed the mount's maximum with `max_ttl`.
        let mount_max_s = fixed_not_after.is_none().then_some(mount.max.as_secs());
        Ok(Self {
            end,
            max_ttl_s: if_set(role.max_ttl_ms / 1_000).or(mount_max_s),
            backdating_s: ms_to_seconds(role.backdating_ms()),
        })
    }

    /// Adds a second maximum.
    pub(super) fn at_most(self, max_ttl: Duration) -> Self {
        let max_ttl_s = self.max_ttl_s.unwrap_or(u64::MAX).min(max_ttl.as_secs());
        Self {
            max_ttl_s: Some(max_ttl_s),
            ..self
        }
    }

    /// Returns `not_before` and `not_after`.
    pub(super) fn validity(
        self,
        now: i64,
        issuer: &Issuer,
        behavior: NotAfterBehavior,
        warnings: &mut Vec<String>,
    ) -> Result<(i64, i64), VaultError> {
        let not_after = issuer.limit_not_after(self.not_after(now, warnings), now, behavior)?;
        if not_after <= now {
            return Err(invalid(format!(
                "the certificate would already have expired, at {}",
                format_time(not_after)
            )));
        }
        let (not_before, earliest) = (now - self.backdating_s, issuer.certificate.not_before);
        // A CA that OpenSSL has just signed is not backdated, so the default backdating yields to it.
        let yielded_s = self.backdating_s.min(ms_to_seconds(BACKDATING_MS));
        if not_before + yielded_s + CLOCK_SKEW_S < earliest {
            return Err(invalid(format!(
                "notBefore before signer's notBefore: the issuer is valid from {}, and the role's not_before_duration \
                 backdates the certificate to {}",
                format_time(earliest),
                format_time(not_before)
            )));
        }
        Ok((not_before.max(earliest), not_after))
    }

    fn not_after(self, now: i64, warnings: &mut Vec<String>) -> i64 {
        let not_after = match self.end {
            End::AfterSeconds(ttl_s) => now.saturating_add_unsigned(ttl_s),
            End::At(not_after) => not_after,
        };
        let max_ttl_s = self.max_ttl_s.unwrap_or(u64::MAX);
        let latest = now.saturating_add_unsigned(max_ttl_s);
        if not_after > latest {
            let text = |seconds| format_duration(Duration::from_secs(seconds));
            warnings.push(format!(
                "TTL {:?} is longer than permitted maxTTL {:?}, so maxTTL is being used",
                text(not_after.abs_diff(now)),
                text(max_ttl_s)
            ));
        }
        not_after.min(latest)
    }
}

//! Finds unused secrets, overdue rotations and expiring versions, for the `stale` report and the gauges.

use crate::{DAY_MS, SecretUsage, UsageError, UsageSnapshot, end_of_day_ms, watchlist::WatchNote};
use conclave_catalog::metadata::SecretMetadata;
use conclave_cluster::{
    command::VersionView,
    model::{NameHmac, NameKey, SecretDescription, SecretId, VersionState},
};
use conclave_seal::DecryptError;
use conclave_types::name::{FullName, StorePath};
use jiff::{Span, SpanRelativeTo};
use std::{collections::BTreeSet, io};

/// The key in a secret's custom metadata that says how often it must get a new value. APIs without custom metadata
/// set it as the tag `rotate_every=DURATION`.
const ROTATE_EVERY: &str = "rotate_every";
/// The number of secrets that one page examines.
const PAGE_SECRETS: usize = 512;

/// What counts as stale.
#[derive(Clone, Copy)]
pub struct StaleCriteria {
    /// How long a secret must have been unused.
    pub older_than_ms: u64,
    /// How soon a version must expire.
    pub expires_within_ms: u64,
}

impl StaleCriteria {
    /// The `expires_within_ms` of the gauge, and of a report by default: seven days.
    pub const EXPIRES_WITHIN_MS: u64 = 7 * DAY_MS;

    /// The criteria for secrets that have been unused for this many days.
    pub fn unused_for_days(days: u32) -> Self {
        Self {
            older_than_ms: u64::from(days) * DAY_MS,
            expires_within_ms: Self::EXPIRES_WITHIN_MS,
        }
    }
}

/// The stores to examine, by the HMACs of their namespace and name.
pub struct StoreSet(pub(crate) BTreeSet<(NameHmac, NameHmac)>);

/// A reason to look at a secret. Times are state time.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Finding {
    /// It was neither read nor polled in the period.
    Unused,
    /// No use in the period is recorded, but usage does not cover all of it.
    Unknown,
    /// Its active value is older than its `rotate_every`.
    RotationOverdue { version: u32, due_ms: u64 },
    /// Its active value may be older than that, because the versions that would tell are destroyed.
    RotationUnknown,
    /// Its `rotate_every` is not a duration.
    InvalidRotateEvery,
    /// An enabled version expires soon.
    Expiring { version: u32, expires_ms: u64 },
}

/// A secret with at least one finding.
pub struct StaleSecret {
    pub name: FullName,
    pub active_version: Option<u32>,
    pub last_used_ms: Option<u64>,
    /// See [`SecretUsage::covered_since_ms`].
    pub covered_since_ms: Option<u64>,
    pub findings: Vec<Finding>,
}

/// The result for a range of secret IDs.
pub struct StalePage {
    pub secrets: Vec<StaleSecret>,
    /// The number of selected secrets, with or without findings.
    pub examined: usize,
    /// The `after` of the next page; `None` at the end.
    pub next: Option<SecretId>,
    /// One for each selected secret.
    pub(crate) notes: Vec<WatchNote>,
}

impl UsageSnapshot {
    pub fn store_set(&self, stores: &[StorePath]) -> StoreSet {
        let keys = stores
            .iter()
            .map(|store| self.storage.keyring.store_name_key(store));
        StoreSet(keys.map(|key| (key.namespace, key.store)).collect())
    }

    /// Examines the next secrets in ID order. It skips those that are soft-deleted, outside `stores` or
    /// rejected by `filter`. Blocks.
    pub fn stale_page(
        &self,
        criteria: StaleCriteria,
        after: Option<SecretId>,
        stores: &StoreSet,
        filter: &dyn Fn(&FullName) -> bool,
    ) -> Result<StalePage, UsageError> {
        let page = self.storage.view.secrets(after, PAGE_SECRETS)?;
        let since_ms = self.unused_since_ms(criteria.older_than_ms);
        let (mut secrets, mut notes) = (Vec::new(), Vec::new());
        let mut cursor = self.storage.view.version_cursor();
        for (id, secret) in &page {
            let Some(name) = self.name_in(stores, *id, secret)?.filter(filter) else {
                continue;
            };
            let (usage, versions) = (self.summary(*id)?, cursor.versions_at(id, self.now_ms())?);
            let due_findings = self.due_findings(criteria.expires_within_ms, *id, secret, &versions)?;
            notes.push(WatchNote {
                id: *id,
                written_ms: versions.last().map(|version| version.made_ms),
                is_due: !due_findings.is_empty(),
            });
            let mut findings = Vec::from_iter(usage_finding(&usage, secret.made_ms, since_ms));
            findings.extend(due_findings);
            if !findings.is_empty() {
                secrets.push(StaleSecret {
                    name,
                    active_version: secret.active.map(|version| version.get()),
                    last_used_ms: usage.last_used_ms,
                    covered_since_ms: usage.covered_since_ms,
                    findings,
                });
            }
        }
        Ok(StalePage {
            secrets,
            examined: notes.len(),
            next: page.last().map(|(id, _)| *id),
            notes,
        })
    }

    /// A secret's name, unless it is soft-deleted or outside `stores`.
    pub(crate) fn name_in(
        &self,
        stores: &StoreSet,
        id: SecretId,
        secret: &SecretDescription,
    ) -> Result<Option<FullName>, UsageError> {
        let is_selected = |key: &NameKey| stores.0.contains(&(key.namespace, key.store));
        if !secret.place.as_ref().is_some_and(is_selected) {
            return Ok(None);
        }
        let name = self.storage.keyring.decrypt_name(id, &secret.name);
        name.map(Some).map_err(decrypt_error)
    }

    /// The start of the period in which an unused secret has no use. The period is `older_than_ms` long and ends where
    /// the covered period does, which is up to one write interval ago.
    pub fn unused_since_ms(&self, older_than_ms: u64) -> u64 {
        let until_ms = self
            .covered_period_ms()
            .map_or(self.now_ms(), |(_, until_ms)| until_ms);
        until_ms.saturating_sub(older_than_ms)
    }

    /// The findings about a secret's rotation and expiry.
    pub(crate) fn due_findings(
        &self,
        expires_within_ms: u64,
        id: SecretId,
        secret: &SecretDescription,
        versions: &[VersionView],
    ) -> Result<Vec<Finding>, UsageError> {
        let (now_ms, keyring) = (self.now_ms(), &self.storage.keyring);
        let mut findings = Vec::new();
        let enabled = || {
            versions
                .iter()
                .filter(|version| version.state == VersionState::Enabled)
        };
        if let Some(ciphertext) = &secret.metadata {
            let json = SecretMetadata::open(keyring, id, ciphertext).map_err(decrypt_error)?;
            // Metadata in a newer format must not fail the whole report.
            let metadata = SecretMetadata::read(&json).unwrap_or_default();
            let active = enabled().find(|version| Some(version.version) == secret.active);
            match (rotate_every(&metadata).map(parse_interval_ms), active) {
                (Some(None), _) => findings.push(Finding::InvalidRotateEvery),
                (Some(Some(interval_ms)), Some(active)) => {
                    let first_write = self.first_written(id, secret, active, versions)?;
                    findings.extend(first_write.finding(active.version.get(), interval_ms, now_ms));
                }
                _ => {}
            }
        }
        let soon_ms = now_ms.saturating_add(expires_within_ms);
        findings.extend(enabled().filter_map(|version| {
            Some(Finding::Expiring {
                version: version.version.get(),
                expires_ms: version.expires_ms.filter(|expires_ms| *expires_ms <= soon_ms)?,
            })
        }));
        Ok(findings)
    }

    /// When the active value was first written. Writing it again is no rotation.
    fn first_written(
        &self,
        id: SecretId,
        secret: &SecretDescription,
        active: &VersionView,
        versions: &[VersionView],
    ) -> io::Result<FirstWritten> {
        let read_digest = |version: &VersionView| {
            let record = self.storage.view.version(&id, version.version)?;
            io::Result::Ok(record.and_then(|record| record.digest))
        };
        let active_digest = read_digest(active)?;
        let (mut oldest, mut follows_other_value) = (active, false);
        for version in versions.iter().filter(|version| version.version < active.version) {
            match read_digest(version)?.zip(active_digest) {
                Some((digest, active)) if digest == active => {
                    oldest = version;
                    break;
                }
                // Digests under different keys cannot be compared.
                Some((digest, active)) => follows_other_value |= digest.key == active.key,
                None => {}
            }
        }
        let is_exact = follows_other_value || oldest.version.get() == 1;
        Ok(FirstWritten {
            earliest_ms: if is_exact { oldest.made_ms } else { secret.made_ms },
            latest_ms: oldest.made_ms,
        })
    }
}

/// The period in which a value was first written, in state time.
struct FirstWritten {
    earliest_ms: u64,
    latest_ms: u64,
}

impl FirstWritten {
    fn finding(&self, version: u32, interval_ms: u64, now_ms: u64) -> Option<Finding> {
        let due_ms = self.latest_ms.saturating_add(interval_ms);
        if due_ms <= now_ms {
            return Some(Finding::RotationOverdue { version, due_ms });
        }
        (self.earliest_ms.saturating_add(interval_ms) <= now_ms).then_some(Finding::RotationUnknown)
    }
}

/// Whether a secret has been unused since `since_ms`. One that is younger than that has not.
fn usage_finding(usage: &SecretUsage, created_ms: u64, since_ms: u64) -> Option<Finding> {
    let is_used = usage
        .last_used_ms
        .is_some_and(|used_ms| end_of_day_ms(used_ms) > since_ms);
    if is_used || created_ms > since_ms {
        None
    } else if usage
        .covered_since_ms
        .is_some_and(|covered_ms| covered_ms <= since_ms)
    {
        Some(Finding::Unused)
    } else {
        Some(Finding::Unknown)
    }
}

fn rotate_every(metadata: &SecretMetadata) -> Option<&str> {
    let tag_value = || {
        let mut tags = metadata.tags.iter();
        tags.find_map(|tag| tag.strip_prefix(ROTATE_EVERY)?.strip_prefix('='))
    };
    metadata
        .custom
        .get(ROTATE_EVERY)
        .map(String::as_str)
        .or_else(tag_value)
}

/// Parses a positive duration in units up to weeks, such as `90d` or `2160h`.
fn parse_interval_ms(text: &str) -> Option<u64> {
    let span: Span = text.trim().parse().ok()?;
    let duration = span.to_duration(SpanRelativeTo::days_are_24_hours()).ok()?;
    u64::try_from(duration.as_millis()).ok().filter(|ms| *ms > 0)
}

fn decrypt_error(error: DecryptError) -> UsageError {
    match error {
        DecryptError::UnknownTerm(_) => UsageError::Conflict,
        error => io::Error::other(error.to_string()).into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_is_unused_only_if_usage_covers_the_whole_period() {
        let since_ms = 10 * DAY_MS + 500;
        for (created_ms, last_used_ms, covered_since_ms, expected) in [
            (0, None, Some(since_ms), Some(Finding::Unused)),
            (0, Some(10 * DAY_MS - 1), Some(1), Some(Finding::Unused)),
            (0, None, Some(since_ms + 1), Some(Finding::Unknown)),
            (0, Some(DAY_MS), None, Some(Finding::Unknown)),
            // It may have been used again later that day.
            (0, Some(10 * DAY_MS), Some(1), None),
            (0, Some(11 * DAY_MS), None, None),
            (since_ms + 1, None, Some(1), None),
        ] {
            let usage = SecretUsage {
                last_used_ms,
                covered_since_ms,
                callers_complete: true,
                uses: Vec::new(),
            };
            let finding = usage_finding(&usage, created_ms, since_ms);
            assert_eq!(finding, expected, "{last_used_ms:?} {covered_since_ms:?}");
        }
    }

    #[test]
    fn rotate_every_is_a_positive_duration_in_metadata_or_a_tag() {
        for text in ["14d", " 2w ", "336h", "P14D"] {
            assert_eq!(parse_interval_ms(text), Some(14 * DAY_MS), "{text}");
        }
        for text in ["", "90", "0s", "-1d", "3 months", "often"] {
            assert_eq!(parse_interval_ms(text), None, "{text}");
        }
        let mut metadata = SecretMetadata::default();
        assert_eq!(rotate_every(&metadata), None);
        metadata.tags = vec!["rotate_everything".to_owned(), "rotate_every=1d".to_owned()];
        assert_eq!(rotate_every(&metadata), Some("1d"));
        metadata.custom.insert(ROTATE_EVERY.to_owned(), "2d".to_owned());
        assert_eq!(rotate_every(&metadata), Some("2d"));
    }
}

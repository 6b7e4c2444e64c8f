//! The `Fetch` operation: reads the metadata of a secret and of one version, and the value if it is
//! available. A read within a window (rule 20) gets the same result from a view of the state.

use super::{
    audit_log,
    audit_target::AuditTarget,
    machine::{Machine, StepError},
    resolve, secret_read,
};
use crate::{
    command::{FetchResult, FetchedValue, SecretRef, StepRejection, StepResult, VersionRef},
    model::{NameKey, OutcomeKind, SecretId, SecretRecord, Version, VersionRecord, VersionState},
    state::{Rows, StateView, StoredValue, Table, keys},
};
use std::io;

/// How many version numbers a view tries in its search for the latest version.
const LATEST_NUMBERS_MAX: usize = 64;

/// Succeeds for a version in any state. If no value is returned, the audit entry has the same outcome as a
/// rejected read.
pub(super) fn fetch(
    machine: &mut Machine<'_, '_>,
    secret_ref: SecretRef,
    version_ref: VersionRef,
    value_is_needed: bool,
    subject: &mut AuditTarget,
) -> Result<StepResult, StepError> {
    let now_ms = machine.now_ms();
    let (id, secret) = resolve::undeleted_secret(machine, secret_ref)?;
    let (number, version) = resolve::requested_version(machine, (id, &secret), version_ref)?;
    subject.version = Some(number);
    let is_available = version.is_available(now_ms);
    if is_available && audit_log::rejects_secret_reads(machine)? {
        return Err(StepRejection::AuditFull.into());
    }
    let result = build_result(machine, (id, &secret), (number, &version), value_is_needed)?;
    if is_available {
        secret_read::count_read(machine, (id, secret), (number, version))?;
    } else {
        subject.outcome = match version.state_at(now_ms) {
            VersionState::Destroyed => OutcomeKind::NotFound,
            _ => OutcomeKind::Refused,
        };
    }
    Ok(result)
}

/// The result of fetching a version.
pub(super) fn build_result(
    machine: &Machine<'_, '_>,
    (id, secret): (SecretId, &SecretRecord),
    (number, version): (Version, &VersionRecord),
    value_is_needed: bool,
) -> Result<StepResult, StepError> {
    let now_ms = machine.now_ms();
    let mut fetch_result = without_value((id, secret.clone()), (number, version.clone()), now_ms);
    if version.is_available(now_ms) {
        let (value, digest) = secret_read::load_value(machine, (id, number), version, value_is_needed)?;
        fetch_result.version.disclosures_left = secret_read::reads_left_after(version);
        fetch_result.value = Some(FetchedValue {
            sealed: value.sealed,
            digest,
            sealed_revision: value.sealed_revision,
        });
    }
    Ok(StepResult::Fetched(Box::new(fetch_result)))
}

fn without_value(
    (id, secret): (SecretId, SecretRecord),
    (number, version): (Version, VersionRecord),
    now_ms: u64,
) -> FetchResult {
    FetchResult {
        secret: id,
        highest: secret.used.highest(),
        name: secret.name,
        metadata: secret.metadata,
        settings: secret.settings,
        made_ms: secret.made_ms,
        changed_ms: secret.changed_ms,
        active: secret.active,
        revision: secret.revision,
        sealed_revision: secret.sealed_revision,
        version: version.view(number, now_ms),
        value: None,
    }
}

/// A secret and one of its versions.
type ResolvedVersion = ((SecretId, SecretRecord), (Version, VersionRecord));

impl StateView {
    /// What a `Fetch` would return at `now_ms`, if that includes the value and changes nothing. The caller must not decrypt
    /// the value unless a committed audit entry covers the read.
    pub fn fetch_unlimited(
        &self,
        name_key: &NameKey,
        version_ref: VersionRef,
        now_ms: u64,
    ) -> io::Result<Option<FetchResult>> {
        let Some(((id, secret), (number, version))) = self.resolve_version(name_key, version_ref, now_ms)?
        else {
            return Ok(None);
        };
        if !version.is_available(now_ms) || version.disclosures_left.is_some() {
            return Ok(None);
        }
        let value: Option<StoredValue> = self.get(Table::Value, &keys::version_key(id, number))?;
        let Some((value, digest)) = value.zip(version.digest) else {
            return Ok(None);
        };
        Ok(Some(FetchResult {
            value: Some(FetchedValue {
                sealed: value.sealed,
                digest,
                sealed_revision: value.sealed_revision,
            }),
            ..without_value((id, secret), (number, version), now_ms)
        }))
    }

    /// The secret and the version whose value a read would get, or `None` if it would get none or that is costly to tell.
    /// For the active version it usually reads no row.
    pub fn requested_version(
        &self,
        name_key: &NameKey,
        version_ref: VersionRef,
    ) -> io::Result<Option<(SecretId, Version)>> {
        if version_ref == VersionRef::Active {
            let version = self.active_version(name_key, self.time_ms())?;
            return Ok(self.polled_secret(name_key)?.zip(version));
        }
        let resolved = self.resolve_version(name_key, version_ref, self.time_ms())?;
        let resolved = resolved.filter(|(_, (_, version))| version.is_available(self.time_ms()));
        Ok(resolved.map(|((id, _), (number, _))| (id, number)))
    }

    /// Whether a read would get a version that has a read limit.
    pub fn has_read_limit(&self, name_key: &NameKey, version_ref: VersionRef) -> io::Result<bool> {
        let resolved = self.resolve_version(name_key, version_ref, self.time_ms())?;
        Ok(resolved.is_some_and(|(_, (_, version))| version.disclosures_left.is_some()))
    }

    /// Like [`resolve::requested_version`], but gives up on a latest version that is far below the highest number.
    fn resolve_version(
        &self,
        name_key: &NameKey,
        version_ref: VersionRef,
        now_ms: u64,
    ) -> io::Result<Option<ResolvedVersion>> {
        let Some(id) = self.polled_secret(name_key)? else {
            return Ok(None);
        };
        let Some(secret) = self.secret(&id)?.filter(|secret| secret.deleted.is_none()) else {
            return Ok(None);
        };
        let (first, numbers_max) = match version_ref {
            VersionRef::Number(number) => (Some(number), 1),
            VersionRef::Active => (secret.active, 1),
            VersionRef::Highest => (secret.used.highest(), 1),
            VersionRef::Latest | VersionRef::LatestEnabled => (secret.used.highest(), LATEST_NUMBERS_MAX),
        };
        let is_match = |version: &VersionRecord| match version_ref {
            VersionRef::Latest => version.has_value(),
            VersionRef::LatestEnabled => version.is_available(now_ms),
            VersionRef::Number(_) | VersionRef::Active | VersionRef::Highest => true,
        };
        let numbers = (1..=first.map_or(0, Version::get)).rev().take(numbers_max);
        for number in numbers.filter_map(Version::new) {
            if let Some(version) = self.version(&id, number)?.filter(is_match) {
                return Ok(Some(((id, secret), (number, version))));
            }
        }
        Ok(None)
    }
}

//! Decides whether a value that was read must be rotated.
//!
//! A version counts as replaced only if no version in use has the value of one of its secret fields. What was not
//! compared is `unknown`.

use super::{comparison::FieldReader, fields::UnchangedFields};
use crate::{ReportError, ReportOutput, current_state::CurrentSecret};
use conclave_audit_search::LogSnapshot;
use conclave_cluster::model::{SecretId, Version, VersionRecord};
use conclave_proto::reports::{ExposureRow, StatusReason, ValueStatus};
use conclave_service::operations::Operations;
use conclave_types::name::FullName;
use std::{collections::BTreeSet, iter, rc::Rc};

/// Assesses the reads of one report. Every method blocks.
pub(super) struct Assessor<'a> {
    snapshot: &'a LogSnapshot,
    reader: FieldReader<'a>,
    /// The versions in use of the last secret, which its next rows need again.
    last_in_use: Option<(SecretId, Rc<[Version]>)>,
}

/// What became of a value that was read.
pub(super) struct Assessment {
    status: ValueStatus,
    reason: Option<StatusReason>,
    unchanged_fields: UnchangedFields,
    /// Whether it is the published password of an account that its static role has not rotated since.
    is_of_other_account: bool,
}

/// The maximum number of versions that a read is compared with, and that an unwrapped response may have come from.
const COMPARED_VERSIONS_MAX: usize = 100;
/// The maximum number of fields in each list of a row.
const LISTED_FIELDS_MAX: usize = 32;
/// The field of a published secret that names the account.
const USERNAME: &str = "username";
/// A static role alternates between at most this many accounts.
const ROLE_ACCOUNTS_MAX: usize = 2;

impl<'a> Assessor<'a> {
    pub(super) fn new(snapshot: &'a LogSnapshot, reader: FieldReader<'a>) -> Self {
        Self {
            snapshot,
            reader,
            last_in_use: None,
        }
    }

    /// Assesses a version of the secret that was read under `name`. `secret` is `None` if it is destroyed.
    pub(super) fn version(
        &mut self,
        name: &FullName,
        secret: Option<&CurrentSecret>,
        version: Version,
        output: &mut ReportOutput,
    ) -> Result<Assessment, ReportError> {
        if secret.and_then(CurrentSecret::active_version) == Some(version) {
            return Ok(Assessment::new(ValueStatus::Active));
        }
        // A deleted secret may have been written again with the same password.
        let live = secret.filter(|secret| !secret.is_deleted);
        let recreated_secret = match live {
            Some(_) => None,
            None => CurrentSecret::by_name(self.snapshot, secret.map_or(name, |secret| &secret.name))?,
        };
        let successor = live.or(recreated_secret.as_ref());
        let in_use = successor.map(|successor| self.versions_in_use(successor));
        let in_use = in_use.transpose()?.unwrap_or_default();
        let record = secret.map(|secret| self.snapshot.view().version(&secret.id, version));
        let record = record.transpose()?.flatten().filter(VersionRecord::has_value);
        let Some((secret, record)) = secret.zip(record) else {
            return Ok(match in_use.is_empty() {
                true => Assessment::new(ValueStatus::Destroyed),
                false => Assessment::unknown(StatusReason::VersionDestroyed),
            });
        };
        let is_available = !secret.is_deleted && record.is_available(self.snapshot.view().time_ms());
        let mut assessment = Assessment::new(match is_available {
            true => ValueStatus::Inactive,
            false => ValueStatus::Recoverable,
        });
        let Some(successor) = successor.filter(|_| !in_use.is_empty()) else {
            assessment.reason = is_available.then_some(StatusReason::NoActiveVersion);
            return Ok(assessment);
        };
        if let Some(copy) = self.find_copy(&record, successor, &in_use)? {
            return Ok(match successor.active_version() == Some(copy) {
                true => Assessment::new(ValueStatus::SameValue),
                false => Assessment::unknown(StatusReason::Staged),
            });
        }
        let exposed_version = (secret, version);
        if let Some(reason) = self.compare(
            exposed_version,
            (successor, &in_use[..]),
            &mut assessment.unchanged_fields,
            output,
        )? {
            (assessment.status, assessment.reason) = (ValueStatus::Unknown, Some(reason));
        } else if !assessment.unchanged_fields.non_secret.contains(USERNAME) && self.is_published(secret)? {
            match self.is_of_other_account(secret, version, output) {
                Ok(false) => {}
                Ok(true) => {
                    (assessment.status, assessment.is_of_other_account) = (ValueStatus::Unknown, true)
                }
                Err(reason) => (assessment.status, assessment.reason) = (ValueStatus::Unknown, Some(reason)),
            }
        }
        Ok(assessment)
    }

    /// Assesses an unwrapped response, which may have had any version that existed at `time_ms`. Its entry has only a
    /// name, so if `secret` is `None`, the secret may have been renamed.
    pub(super) fn unwrapped(
        &mut self,
        secret: Option<&CurrentSecret>,
        time_ms: u64,
        output: &mut ReportOutput,
    ) -> Result<Assessment, ReportError> {
        let unknown = Assessment::unknown(StatusReason::VersionNotRecorded);
        let Some(secret) = secret else {
            return Ok(unknown);
        };
        let view = self.snapshot.view();
        let mut versions = view.versions_at(&secret.id, view.time_ms())?;
        // A version limit leaves no record of the versions that it destroys.
        let has_all = versions
            .last()
            .is_some_and(|last| last.version.get() as usize == versions.len());
        versions.retain(|version| version.made_ms <= time_ms);
        if !has_all || !(1..=COMPARED_VERSIONS_MAX).contains(&versions.len()) {
            return Ok(unknown);
        }
        let mut overall = Assessment::new(ValueStatus::Destroyed);
        for version in versions {
            let assessment = self.version(&secret.name, Some(secret), version.version, output)?;
            match assessment.status {
                ValueStatus::Active | ValueStatus::SameValue => return Ok(unknown),
                ValueStatus::Unknown => return Ok(assessment),
                status => {
                    (overall.status, overall.reason) =
                        (overall.status.min(status), overall.reason.or(assessment.reason))
                }
            }
            overall
                .unchanged_fields
                .non_secret
                .extend(assessment.unchanged_fields.non_secret);
        }
        Ok(overall)
    }

    /// Why the comparisons stopped early, if they did.
    pub(super) fn stop_reason(&self) -> Option<&str> {
        self.reader.stop_reason()
    }

    /// Whether a static role publishes its password to the secret.
    fn is_published(&self, secret: &CurrentSecret) -> Result<bool, ReportError> {
        let lock_key = Operations::write_lock_key(self.snapshot.keyring().name_key(&secret.name));
        Ok(self.snapshot.view().secret_at(&lock_key)?.is_some())
    }

    /// Whether a published version names an account that the next rotations have not changed.
    fn is_of_other_account(
        &mut self,
        secret: &CurrentSecret,
        version: Version,
        output: &ReportOutput,
    ) -> Result<bool, StatusReason> {
        let exposed_fields = self.reader.read(secret, version, output)?;
        let Some(username) = exposed_fields.get(USERNAME) else {
            return Ok(false);
        };
        let later_versions =
            iter::successors(version.next(), |version| version.next()).take(ROLE_ACCOUNTS_MAX);
        for later_version in later_versions.filter(|version| Some(*version) <= secret.active_version()) {
            if self.reader.read(secret, later_version, output)?.get(USERNAME) == Some(username) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn versions_in_use(&mut self, secret: &CurrentSecret) -> Result<Rc<[Version]>, ReportError> {
        let versions = match self.last_in_use.take() {
            Some((id, versions)) if id == secret.id => versions,
            _ => secret.versions_in_use(self.snapshot)?.into(),
        };
        self.last_in_use = Some((secret.id, versions.clone()));
        Ok(versions)
    }

    /// The first version in use whose digest is that of `exposed_record`. This needs no decryption.
    fn find_copy(
        &self,
        exposed_record: &VersionRecord,
        secret: &CurrentSecret,
        in_use: &[Version],
    ) -> Result<Option<Version>, ReportError> {
        for &version in in_use.iter().take(COMPARED_VERSIONS_MAX) {
            let record = self.snapshot.view().version(&secret.id, version)?;
            if record.is_some_and(|record| record.digest == exposed_record.digest) {
                return Ok(Some(version));
            }
        }
        Ok(None)
    }

    /// Collects the unchanged fields. Returns why the exposed version does not count as replaced, or `None` if it does.
    fn compare(
        &mut self,
        (secret, version): (&CurrentSecret, Version),
        (successor, in_use): (&CurrentSecret, &[Version]),
        unchanged_fields: &mut UnchangedFields,
        output: &mut ReportOutput,
    ) -> Result<Option<StatusReason>, ReportError> {
        let exposed_fields = match self.reader.read(secret, version, output) {
            Ok(fields) => fields,
            Err(reason) => return Ok(Some(reason)),
        };
        let mut non_secret = self.reader.non_secret_paths(successor);
        if self.is_published(successor)? {
            // No one can mark it, because the secret is locked.
            non_secret.add(USERNAME);
        }
        for &version in in_use.iter().take(COMPARED_VERSIONS_MAX) {
            output.keep_alive()?;
            match self.reader.read(successor, version, output) {
                Ok(fields) => unchanged_fields.add(&exposed_fields, &fields, &non_secret),
                Err(reason) => return Ok(Some(reason)),
            }
            if !unchanged_fields.secret.is_empty() {
                return Ok(Some(match successor.active_version() == Some(version) {
                    true => StatusReason::UnchangedFields,
                    false => StatusReason::Staged,
                }));
            }
        }
        Ok((in_use.len() > COMPARED_VERSIONS_MAX).then_some(StatusReason::NotCompared))
    }
}

impl Assessment {
    fn new(status: ValueStatus) -> Self {
        Self {
            status,
            reason: None,
            unchanged_fields: UnchangedFields::default(),
            is_of_other_account: false,
        }
    }

    fn unknown(reason: StatusReason) -> Self {
        Self {
            reason: Some(reason),
            ..Self::new(ValueStatus::Unknown)
        }
    }

    pub(super) fn write_to(self, row: &mut ExposureRow) {
        row.explanation = Some(self.explanation()).filter(|text| !text.is_empty());
        (row.status, row.reason) = (Some(self.status), self.reason);
        row.must_rotate = self.status.must_rotate();
        row.exposed_fields = self
            .unchanged_fields
            .secret
            .into_iter()
            .take(LISTED_FIELDS_MAX)
            .collect();
        row.non_secret_fields = self
            .unchanged_fields
            .non_secret
            .into_iter()
            .take(LISTED_FIELDS_MAX)
            .collect();
    }

    fn explanation(&self) -> String {
        if self.is_of_other_account {
            return "the static role's other account still has this password: rotate the role again, or change it at the database".to_owned();
        }
        let UnchangedFields { secret, non_secret } = &self.unchanged_fields;
        let reason = self.reason.map(|reason| match reason {
            StatusReason::UnchangedFields => format!("unchanged: {}", list(secret)),
            StatusReason::Staged if secret.is_empty() => "a staged version has this value".to_owned(),
            StatusReason::Staged => format!("unchanged in a staged version: {}", list(secret)),
            StatusReason::VersionDestroyed => "not compared: the version is destroyed".to_owned(),
            StatusReason::VersionNotRecorded => "the version that was unwrapped is not recorded".to_owned(),
            StatusReason::NotPermitted => {
                "not compared: needs permission to read it, without a use limit".to_owned()
            }
            StatusReason::NoActiveVersion => "the secret has no active version".to_owned(),
            _ => "not compared".to_owned(),
        });
        let non_secret_note =
            (!non_secret.is_empty()).then(|| format!("unchanged, marked not secret: {}", list(non_secret)));
        Vec::from_iter(reason.into_iter().chain(non_secret_note)).join("; ")
    }
}

fn list(paths: &BTreeSet<String>) -> String {
    let first_paths: Vec<&str> = paths.iter().take(LISTED_FIELDS_MAX).map(String::as_str).collect();
    match paths.len() - first_paths.len() {
        0 => first_paths.join(", "),
        more => format!("{} and {more} more", first_paths.join(", ")),
    }
}

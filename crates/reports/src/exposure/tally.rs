//! Adds up audit entries to the rows of the `exposure` report.

use super::descendants::issued_principal;
use crate::{ReportError, ReportOutput, current_state::CurrentSecret};
use conclave_audit::{PlainRecord, action_name};
use conclave_audit_search::{FoundEntry, LogSnapshot, MountDirectory};
use conclave_cluster::model::{Action, SecretId, Version};
use conclave_proto::{
    bundle::ExportReceipt,
    reports::{ExposureKind, ExposureRow, ValueStatus},
};
use conclave_types::{audit_details, name::FullName};
use std::{collections::BTreeMap, mem};

/// The rows that are not written yet, and the totals of those that are.
pub(super) struct Tally<'a> {
    snapshot: &'a LogSnapshot,
    mounts: &'a MountDirectory,
    rows: BTreeMap<RowKey, Requests>,
    /// The number of times that rows were written early, to bound memory.
    early_batches: u64,
    reads: u64,
    reads_to_rotate: u64,
    has_backup: bool,
    has_destroyed_read: bool,
}

/// What the entries of one row have in common. The order of the fields is the order of the rows.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct RowKey {
    kind: ExposureKind,
    path: Option<String>,
    version: Option<Version>,
    action: Action,
    secret: Option<SecretId>,
    /// The subject, if the other fields do not identify it.
    subject: Option<String>,
}

struct Requests {
    name: Option<FullName>,
    count: u64,
    first_ms: u64,
    last_ms: u64,
    /// The caller and the detail of the last request.
    principal: String,
    detail: Option<String>,
}

/// The maximum number of rows in memory.
const BATCH_ROWS_MAX: usize = 200_000;

impl<'a> Tally<'a> {
    pub fn new(snapshot: &'a LogSnapshot, mounts: &'a MountDirectory) -> Self {
        Self {
            snapshot,
            mounts,
            rows: BTreeMap::new(),
            early_batches: 0,
            reads: 0,
            reads_to_rotate: 0,
            has_backup: false,
            has_destroyed_read: false,
        }
    }

    /// Counts a successful request, unless it neither discloses nor changes anything.
    pub fn add(
        &mut self,
        found: &FoundEntry,
        details: &PlainRecord,
        output: &mut ReportOutput,
    ) -> Result<(), ReportError> {
        let entry = &found.entry;
        // An export leaves a receipt for each of its secrets. They share one row.
        let receipt = details.detail.as_deref().and_then(ExportReceipt::from_detail);
        let receipt = receipt.filter(|_| entry.action == Action::AuditRead);
        let name = details.full_name().filter(|_| receipt.is_none());
        let issued = issued_principal(details);
        let Some(kind) = kind_of(entry.action, details.detail.as_deref(), issued.is_some()) else {
            return Ok(());
        };
        let may_be_bookkeeping = name.is_none()
            && issued.is_none()
            && matches!(kind, ExposureKind::Change | ExposureKind::Credential);
        // Creating a key also stores its trace, in a second entry that names the same key.
        let is_key_trace = details
            .detail
            .as_deref()
            .is_some_and(|detail| detail.starts_with(audit_details::KEY_TRACE));
        if (is_key_trace && name.is_none()) || (may_be_bookkeeping && entry.is_internal()) {
            return Ok(());
        }
        let detail = match (entry.action, &receipt) {
            // All logins share a row.
            (Action::Login, _) => None,
            (_, Some(receipt)) => Some(receipt.selection.description.as_str()),
            (_, None) => issued.or(details.detail.as_deref()),
        };
        // A change of several versions lists them in its detail.
        let is_named_by_detail = name.is_none() || (kind == ExposureKind::Change && entry.version.is_none());
        let path = match &name {
            Some(name) => Some(self.mounts.path_of(name)),
            None if receipt.is_some() => None,
            None => details.store_path().map(|store| self.mounts.mount_path(&store)),
        };
        let key = RowKey {
            kind,
            path,
            version: entry.version.filter(|_| name.is_some()),
            action: entry.action,
            secret: found.secret.filter(|_| name.is_some()),
            subject: detail.filter(|_| is_named_by_detail).map(str::to_owned),
        };
        let requests = self.rows.entry(key).or_insert_with(|| Requests {
            name,
            count: 0,
            first_ms: entry.time_ms,
            last_ms: 0,
            principal: String::new(),
            detail: None,
        });
        requests.count += u64::from(entry.attempts);
        requests.first_ms = requests.first_ms.min(entry.time_ms);
        if entry.time_ms >= requests.last_ms {
            requests.last_ms = entry.time_ms;
            requests.principal.clone_from(&details.principal);
            requests.detail = detail.map(str::to_owned);
        }
        if self.rows.len() >= BATCH_ROWS_MAX {
            self.early_batches += 1;
            self.write_rows(output)?;
        }
        Ok(())
    }

    /// Writes the remaining rows, and returns the notices of the summary.
    pub fn finish(mut self, output: &mut ReportOutput) -> Result<Vec<String>, ReportError> {
        if self.rows.is_empty() && self.early_batches == 0 {
            // A misspelled name must not look like a harmless identity.
            let notice = "No read, change or login matches. Check the identity's spelling and the period.";
            return Ok(vec![notice.to_owned()]);
        }
        self.write_rows(output)?;
        let mut notices = vec![format!(
            "Versions read: {}. Still active, so that they must be rotated: {}.",
            self.reads, self.reads_to_rotate
        )];
        if self.has_backup {
            notices.push(
                "It took a backup. Together with the seal key, that discloses every secret of that time."
                    .to_owned(),
            );
        }
        if self.has_destroyed_read {
            notices.push(
                "Destroyed versions cannot be compared with the active one, which may have the same value."
                    .to_owned(),
            );
        }
        if self.early_batches > 0 {
            notices.push(format!(
                "Rows are sorted and added up in batches of {BATCH_ROWS_MAX}, so a version can appear more than \
                 once."
            ));
        }
        Ok(notices)
    }

    fn write_rows(&mut self, output: &mut ReportOutput) -> Result<(), ReportError> {
        for (key, requests) in mem::take(&mut self.rows) {
            let row = self.row(key, requests)?;
            self.reads += u64::from(row.kind == ExposureKind::Read);
            self.reads_to_rotate += u64::from(row.must_rotate);
            self.has_backup |= row.kind == ExposureKind::Backup;
            output.row(&row)?;
            output.keep_alive()?;
        }
        Ok(())
    }

    fn row(&mut self, key: RowKey, requests: Requests) -> Result<ExposureRow, ReportError> {
        let current = match (key.secret, &requests.name) {
            (Some(id), _) => CurrentSecret::by_id(self.snapshot, id)?,
            (None, Some(name)) => CurrentSecret::by_name(self.snapshot, name)?,
            (None, None) => None,
        };
        let mut row = ExposureRow::default();
        if key.kind == ExposureKind::Read && requests.name.is_some() {
            let status = match (&current, key.version) {
                (None, _) => ValueStatus::Destroyed,
                (Some(secret), Some(version)) => secret.status_of(self.snapshot, version)?,
                // The entry of an unwrapped response names no version.
                (Some(secret), None) if secret.may_have_value_from(self.snapshot, requests.last_ms)? => {
                    ValueStatus::Unknown
                }
                (Some(_), None) => ValueStatus::Inactive,
            };
            let has_active = current.as_ref().and_then(CurrentSecret::active_version).is_some();
            self.has_destroyed_read |= status == ValueStatus::Destroyed && has_active;
            row.status = Some(status);
            row.must_rotate = status.must_rotate();
        }
        let renamed = current.filter(|secret| Some(&secret.name) != requests.name.as_ref());
        row.current_path = renamed.map(|secret| self.mounts.path_of(&secret.name));
        row.kind = key.kind;
        row.action = action_name(key.action).to_owned();
        row.path = key.path;
        row.version = key.version.map(Version::get);
        row.count = requests.count;
        row.first_ms = requests.first_ms;
        row.last_ms = requests.last_ms;
        row.principal = requests.principal;
        row.detail = requests.detail;
        Ok(row)
    }
}

/// The kind of row for an entry. `None` for a request that neither discloses a value nor changes anything.
fn kind_of(action: Action, detail: Option<&str>, creates_credential: bool) -> Option<ExposureKind> {
    Some(match action {
        Action::Get => ExposureKind::Read,
        Action::Grant | Action::Login => ExposureKind::Credential,
        Action::Operate if creates_credential => ExposureKind::Credential,
        Action::Operate if detail == Some(audit_details::BACKUP) => ExposureKind::Backup,
        Action::Operate => ExposureKind::Operation,
        Action::AuditRead if detail.is_some_and(|detail| detail.starts_with(audit_details::AUDIT_EXPORT)) => {
            ExposureKind::Export
        }
        Action::AuditRead => ExposureKind::AuditRead,
        Action::Put
        | Action::CreateVersion
        | Action::Activate
        | Action::DeleteVersion
        | Action::Delete
        | Action::Restore
        | Action::Move
        | Action::Configure
        | Action::Reseal
        | Action::Refill
        | Action::Revoke => ExposureKind::Change,
        Action::Info | Action::List | Action::Prune | Action::Redeem | Action::Renew => return None,
    })
}

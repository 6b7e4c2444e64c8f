//! The report of `conclave import vault --all`: each object's status, the result of the comparison, and the steps
//! that remain. It holds names, never a value, a password, a role ID or a token.
//!
//! | module | purpose |
//! |---|---|
//! | `status` | the kinds of objects, their statuses and the exit code of each |
//! | `steps` | the commands that supply what the source does not reveal |
//! | `blocks` | the import blocks |
//! | `identifiers` | the identifiers that could not be kept |
//! | `unsupported` | finds the policies that mention an unsupported mount |
//! | `permission_rows` | groups equal differences in permissions |
//! | `text` | the report as tables for a terminal, or as Markdown |
//! | `json` | the report as one JSON object |

mod blocks;
mod identifiers;
mod json;
mod permission_rows;
mod status;
mod steps;
mod text;
mod unsupported;

pub(crate) use blocks::{BlockState, UNENFORCED_NOTE, lift_command};
pub use status::{Kind, Status};
pub use steps::MissingCredential;
pub(crate) use steps::api_command;

use crate::{
    compare::{Finding, PermissionComparison, Verdict, values::Equality},
    server::full_path,
    snapshot::Namespace,
};
use conclave_client::ClientError;
use serde::Serialize;
use status::Failure;
use std::collections::{BTreeMap, BTreeSet};
use steps::ManualStep;
use unsupported::UnsupportedMount;

/// Collects the results of one run.
#[derive(Default)]
pub struct Report {
    is_dry_run: bool,
    is_interrupted: bool,
    pub(crate) has_terraform_state: bool,
    counts: BTreeMap<Kind, BTreeMap<Status, u64>>,
    /// Every object except the secrets that need no attention.
    objects: Vec<ObjectRow>,
    /// The number of secrets that need attention but exceed [`SECRET_ROWS_MAX`].
    omitted_secrets: u64,
    secret_rows: usize,
    permissions: Vec<PermissionRow>,
    values: ValueCounts,
    steps: Vec<ManualStep>,
    changed_identifiers: Vec<identifiers::ChangedIdentifier>,
    blocks: Vec<blocks::BlockRow>,
    unsupported_mounts: Vec<UnsupportedMount>,
    notes: Vec<String>,
}

/// How a report is rendered.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ReportFormat {
    Table,
    Json,
    Markdown,
}

#[derive(Serialize)]
struct ObjectRow {
    kind: Kind,
    path: String,
    status: Status,
    #[serde(skip_serializing_if = "String::is_empty")]
    detail: String,
}

#[derive(Serialize)]
struct PermissionRow {
    kind: Kind,
    path: String,
    #[serde(flatten)]
    finding: Finding,
}

/// The result of the comparison of values.
#[derive(Default, Serialize)]
struct ValueCounts {
    secrets: u64,
    versions: u64,
    different: u64,
    /// The equal secrets whose values this run read.
    compared_now: u64,
    /// The other equal secrets.
    verified_earlier: u64,
    /// The secrets that have the source's current value but their own version numbers.
    #[serde(skip_serializing_if = "Option::is_none")]
    overwritten: Option<u64>,
}

/// Bounds the report's memory if all secrets of a large mount fail.
const SECRET_ROWS_MAX: usize = 100_000;

impl Report {
    pub fn new(is_dry_run: bool) -> Self {
        Self {
            is_dry_run,
            ..Self::default()
        }
    }

    /// Records an object's status, once per object. `path` is its API path from the root namespace, and `detail` may
    /// be empty. A secret that needs no attention is only counted.
    pub fn record(&mut self, kind: Kind, path: impl Into<String>, status: Status, detail: impl Into<String>) {
        *self.counts.entry(kind).or_default().entry(status).or_default() += 1;
        let row = ObjectRow {
            kind,
            path: path.into(),
            status,
            detail: detail.into(),
        };
        if matches!(kind, Kind::Secret | Kind::Version) {
            if !row.needs_attention() {
                return;
            }
            if self.secret_rows == SECRET_ROWS_MAX {
                self.omitted_secrets += 1;
                return;
            }
            self.secret_rows += 1;
        }
        self.objects.push(row);
    }

    /// Adds a sentence to the end of the report, unless it is already there.
    pub fn note(&mut self, note: impl Into<String>) {
        let note = note.into();
        if !self.notes.contains(&note) {
            self.notes.push(note);
        }
    }

    /// Lists the command that supplies a credential. `mount` is the path below `auth/`.
    pub fn manual_step(&mut self, namespace: &str, mount: &str, missing: MissingCredential<'_>) {
        self.steps.push(ManualStep::new(namespace, mount, missing));
    }

    /// Lists the command that supplies a secret of the engine's object at `path` in the namespace.
    pub(crate) fn missing_engine_credential(&mut self, namespace: &str, path: &str, field: &'static str) {
        self.steps.push(ManualStep::of_engine(namespace, path, field));
    }

    /// Records the namespace's secrets engines and auth mounts whose type Conclave lacks, with the policies that
    /// mention them.
    pub fn unsupported_mounts(&mut self, source: &Namespace) {
        for mount in unsupported::find(source) {
            let statuses = self.counts.entry(mount.kind).or_default();
            *statuses.entry(Status::Unsupported).or_default() += 1;
            self.unsupported_mounts.push(mount);
        }
    }

    /// Records the final comparison of a namespace's permissions.
    pub fn permissions(&mut self, source: &Namespace, comparison: PermissionComparison) {
        for ((mount_path, name), finding) in comparison.roles {
            let Some(mount) = source.auth_mounts.get(&mount_path) else {
                continue;
            };
            let route = match mount.role_directory() {
                Some(directory) => format!("{directory}/{name}"),
                None => name,
            };
            self.permissions.push(PermissionRow {
                kind: Kind::of_role(mount),
                path: full_path(&source.path, &format!("auth/{mount_path}/{route}")),
                finding,
            });
        }
        for (id, finding) in comparison.entities {
            let name = source.entities.get(&id).map_or(&id, |entity| &entity.name);
            self.permissions.push(PermissionRow {
                kind: Kind::Entity,
                path: full_path(&source.path, &format!("identity/entity/name/{name}")),
                finding,
            });
        }
    }

    /// Counts a secret whose readable versions have the same values on both servers.
    pub(crate) fn values_match(&mut self, equality: Equality) {
        let (count, version_count) = match equality {
            Equality::ComparedNow { version_count } => (&mut self.values.compared_now, version_count),
            Equality::VerifiedEarlier { version_count } => (&mut self.values.verified_earlier, version_count),
        };
        *count += 1;
        self.values.secrets += 1;
        self.values.versions += version_count;
    }

    pub(crate) fn values_overwritten(&mut self) {
        *self.values.overwritten.get_or_insert(0) += 1;
    }

    /// Records a secret that was copied, but does not read the same on both servers.
    pub(crate) fn values_differ(&mut self, path: String, detail: String) {
        self.values.different += 1;
        self.record(Kind::Secret, path, Status::Differs, detail);
    }

    /// Marks the run as having stopped before it examined everything.
    pub fn mark_interrupted(&mut self) {
        self.is_interrupted = true;
    }

    /// The number of objects of a kind that were recorded so far.
    pub fn count(&self, kind: Kind) -> u64 {
        self.counts
            .get(&kind)
            .map_or(0, |statuses| statuses.values().sum())
    }

    /// The paths of the configurations and connections that this run has written.
    pub(crate) fn written_configurations(&self) -> BTreeSet<String> {
        let rows = self.objects.iter().filter(|row| {
            matches!(row.kind, Kind::Config | Kind::Connection)
                && matches!(row.status, Status::Created | Status::Updated)
        });
        rows.map(|row| row.path.clone()).collect()
    }

    /// The whole report, without a final newline. The caller escapes it for a terminal.
    pub fn render(&mut self, format: ReportFormat) -> String {
        self.objects
            .sort_by(|row, other| (row.kind, &row.path).cmp(&(other.kind, &other.path)));
        self.permissions
            .sort_by(|row, other| (row.kind, &row.path).cmp(&(other.kind, &other.path)));
        match format {
            ReportFormat::Table => text::table(self),
            ReportFormat::Markdown => text::markdown(self),
            ReportFormat::Json => json::render(self),
        }
    }

    /// The result of the run, which determines the exit code.
    ///
    /// # Errors
    /// `Other` if the run was interrupted. Otherwise `Invalid` if a permission is wider or an object did not move, or
    /// `Denied` if the only problem is what the source token may not read.
    pub fn result(&self) -> Result<(), ClientError> {
        if self.is_interrupted || !self.failures(Failure::Interrupted).is_empty() {
            let reason = "the import was interrupted; run it again to continue";
            return Err(ClientError::Other(reason.to_owned()));
        }
        let mut mismatches = self.failures(Failure::Mismatch);
        let mut denials = self.failures(Failure::Denied);
        let wider = self.verdict_count(Verdict::Wider);
        if wider > 0 {
            mismatches.insert(0, format!("{wider} with wider permissions in Conclave"));
        }
        let unverifiable = self.verdict_count(Verdict::Unverifiable);
        if unverifiable > 0 {
            let list = if denials.is_empty() {
                &mut mismatches
            } else {
                &mut denials
            };
            list.push(format!("{unverifiable} whose permissions cannot be compared"));
        }
        if !mismatches.is_empty() {
            mismatches.extend(denials);
            let reason = format!("Conclave does not match the source: {}", mismatches.join(", "));
            return Err(ClientError::Invalid(reason));
        }
        if !denials.is_empty() {
            let reason = format!("the source token may not read everything: {}", denials.join(", "));
            return Err(ClientError::Denied(reason));
        }
        Ok(())
    }

    /// Phrases such as `2 policies in conflict`, for the statuses that cause this failure.
    fn failures(&self, failure: Failure) -> Vec<String> {
        let mut phrases = Vec::new();
        for (kind, statuses) in &self.counts {
            for (status, count) in statuses {
                if status.failure() == Some(failure) {
                    phrases.push(format!("{count} {} {}", kind.noun(*count), status.label(false)));
                }
            }
        }
        phrases
    }

    fn verdict_count(&self, verdict: Verdict) -> usize {
        let rows = self.permissions.iter();
        rows.filter(|row| row.finding.verdict == verdict).count()
    }
}

impl ObjectRow {
    fn needs_attention(&self) -> bool {
        !self.detail.is_empty()
            || !matches!(self.status, Status::Created | Status::Updated | Status::Unchanged)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(statuses: &[Status]) -> Report {
        let mut report = Report::new(false);
        for status in statuses {
            report.record(Kind::Policy, "sys/policies/acl/web", *status, "");
        }
        report
    }

    #[test]
    fn the_most_serious_status_determines_the_result() {
        use Status::{Conflict, Created, DeletedAtSource, Kept, Pruned, StillActive, Unfinished, Unreadable};
        let result = |statuses: &[Status]| report(statuses).result();
        assert!(result(&[Created, Kept, DeletedAtSource, Pruned, Status::Unsupported]).is_ok());
        assert!(matches!(
            result(&[Created, Unreadable]),
            Err(ClientError::Denied(_))
        ));
        assert!(matches!(
            result(&[Unreadable, StillActive]),
            Err(ClientError::Invalid(_))
        ));
        assert!(matches!(
            result(&[Conflict, Unfinished]),
            Err(ClientError::Other(_))
        ));
        let message = result(&[Conflict, Conflict]).unwrap_err().to_string();
        assert!(message.ends_with("2 policies in conflict"), "{message}");
    }

    #[test]
    fn wider_or_unverifiable_permissions_fail_the_run() {
        for (verdict, passes) in [
            (Verdict::Same, true),
            (Verdict::Narrower, true),
            (Verdict::Unverifiable, false),
            (Verdict::Wider, false),
        ] {
            let mut comparison = PermissionComparison::default();
            let finding = Finding {
                verdict,
                ..Finding::default()
            };
            comparison.entities.insert("id".to_owned(), finding);
            let mut report = report(&[Status::Created]);
            report.permissions(&Namespace::default(), comparison);
            assert_eq!(report.result().is_ok(), passes, "{verdict:?}");
        }
    }

    #[test]
    fn secrets_are_listed_only_if_they_need_attention() {
        let mut report = Report::new(false);
        report.record(Kind::Secret, "kv/a", Status::Created, "");
        report.record(Kind::Secret, "kv/b", Status::Conflict, "it has another value");
        assert_eq!((report.count(Kind::Secret), report.objects.len()), (2, 1));
    }
}

//! The rows of the `exposure` report: what an identity and the tokens that it created have read and done.

use super::{ReportRow, optional_cell, time_cell};
use serde::{Deserialize, Serialize};

/// The successful requests of one kind for one subject.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct ExposureRow {
    /// What kind of requests these are.
    pub kind: ExposureKind,
    /// The audit action, such as `get` or `put`.
    pub action: String,
    /// The full path that the secret had in the request, if the row is about a secret.
    pub path: Option<String>,
    /// The secret's full path today, if it was renamed.
    pub current_path: Option<String>,
    /// The version that was read or changed.
    pub version: Option<u32>,
    /// For a read, what became of the value.
    pub status: Option<ValueStatus>,
    /// Whether the value that was read is or may be the active one, so that the secret must be rotated.
    pub must_rotate: bool,
    /// The number of requests.
    pub count: u64,
    /// The time of the first request, in Unix milliseconds.
    pub first_ms: u64,
    /// The time of the last request, in Unix milliseconds.
    pub last_ms: u64,
    /// The caller of the last request.
    pub principal: String,
    /// What was done, if the other fields do not tell.
    pub detail: Option<String>,
}

/// The kinds of [`ExposureRow`], in the order of the report.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum ExposureKind {
    /// It read a version.
    #[default]
    Read,
    /// It changed a secret or the configuration.
    Change,
    /// It created a token, key or other credential.
    Credential,
    /// It took a backup.
    Backup,
    /// It exported audit entries with their proofs.
    Export,
    /// It read the audit log in another way, such as a search, a stream or a report.
    AuditRead,
    /// It used another operator route.
    Operation,
}

/// What became of a value that was read.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum ValueStatus {
    /// The version is active and can be read.
    Active,
    /// Another version is active, but it has the same value.
    SameValue,
    /// The version can be read, but is not active.
    Inactive,
    /// The version is disabled, expired or deleted, or its secret is deleted. It can be restored.
    Recoverable,
    /// The version or its secret is destroyed.
    Destroyed,
    /// The value may be the active one: the entry names no version, or the digests cannot be compared.
    Unknown,
}

impl ExposureKind {
    /// Its name in JSON and tables.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Read => "read",
            Self::Change => "change",
            Self::Credential => "credential",
            Self::Backup => "backup",
            Self::Export => "export",
            Self::AuditRead => "audit-read",
            Self::Operation => "operation",
        }
    }
}

impl ValueStatus {
    /// Whether the value is or may be the active one.
    pub fn must_rotate(self) -> bool {
        matches!(self, Self::Active | Self::SameValue | Self::Unknown)
    }

    /// Its name in JSON and tables.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Active => "active",
            Self::SameValue => "same-value",
            Self::Inactive => "inactive",
            Self::Recoverable => "recoverable",
            Self::Destroyed => "destroyed",
            Self::Unknown => "unknown",
        }
    }
}

impl ReportRow for ExposureRow {
    const REPORT: &'static str = "exposure";
    const COLUMNS: &'static [&'static str] = &[
        "KIND",
        "ACTION",
        "SECRET",
        "VERSION",
        "STATUS",
        "ROTATE",
        "TIMES",
        "LAST",
        "PRINCIPAL",
        "DETAIL",
    ];

    fn cells(&self) -> Vec<String> {
        let renamed = self.current_path.as_ref().map(|path| format!("now {path}"));
        let details: Vec<_> = renamed.into_iter().chain(self.detail.clone()).collect();
        let must_rotate = if self.must_rotate { "yes" } else { "no" };
        vec![
            self.kind.as_str().to_owned(),
            self.action.clone(),
            optional_cell(self.path.as_ref()),
            optional_cell(self.version),
            optional_cell(self.status.map(ValueStatus::as_str)),
            optional_cell(self.status.map(|_| must_rotate)),
            self.count.to_string(),
            time_cell(self.last_ms),
            self.principal.clone(),
            details.join("; "),
        ]
    }
}

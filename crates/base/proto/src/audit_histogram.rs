//! The messages of `POST audit/histogram`.

use crate::audit_search::{AuditCoverage, AuditSelection};
use serde::{Deserialize, Serialize};

/// The request.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct AuditHistogramRequest {
    /// The filters. Without `since_ms` the period starts with the live log, and without `until_ms` it ends now.
    pub selection: AuditSelection,
    /// The largest number of buckets.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub buckets: Option<usize>,
    /// The [`AuditHistogram::next`] of the previous page, whose other fields must be repeated.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cursor: Option<String>,
}

impl AuditHistogramRequest {
    pub const BUCKETS_DEFAULT: usize = 60;
    pub const BUCKETS_MAX: usize = 500;
}

/// One page of counts. Entries are counted newest first. All pages have the same buckets: add them up.
#[derive(Clone, PartialEq, Eq, Debug, Default, Deserialize, Serialize)]
#[non_exhaustive]
pub struct AuditHistogram {
    /// The start of the first bucket, a multiple of `bucket_ms`.
    pub since_ms: u64,
    pub bucket_ms: u64,
    /// Oldest first.
    pub buckets: Vec<AuditBucket>,
    /// `None` on the last page.
    pub next: Option<String>,
    /// With this page, the counts after this time are complete.
    pub complete_since_ms: u64,
    pub coverage: AuditCoverage,
}

/// The numbers of audit entries in one period.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Deserialize, Serialize)]
#[non_exhaustive]
pub struct AuditBucket {
    pub total: u64,
    /// Those with the outcome `denied`.
    pub denied: u64,
    /// Those with an outcome other than `done` and `denied`.
    pub failed: u64,
}

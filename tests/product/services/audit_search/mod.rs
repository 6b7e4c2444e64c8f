//! The audit log's filter language, through `audit/search`, `audit/list` and the streams.

mod archive;
mod benchmark;
mod filters;
pub(crate) mod gaps;
mod random_gaps;
mod skipped_spans;

use conclave_client::ClientError;
use conclave_proto::{
    audit_gap::GapKind,
    audit_search::{AuditCoverage, AuditSearchEntry, AuditSearchRequest},
};
use conclave_testkit::TestCluster;
use serde_json::Value;

/// All pages of a search.
#[derive(Debug)]
struct SearchResult {
    entries: Vec<AuditSearchEntry>,
    coverage: AuditCoverage,
}

impl SearchResult {
    fn paths(&self) -> Vec<&str> {
        self.entries
            .iter()
            .filter_map(|entry| entry.path.as_deref())
            .collect()
    }

    /// The paths of the entries, and those that aggregated ones name.
    fn all_paths(&self) -> Vec<String> {
        let entries = self.entries.iter();
        entries
            .flat_map(|entry| entry.path.iter().chain(&entry.paths))
            .cloned()
            .collect()
    }

    fn has_gap(&self, kind: GapKind) -> bool {
        self.coverage.gaps.iter().any(|gap| gap.kind == kind)
    }

    fn ids(&self) -> Vec<&str> {
        self.entries.iter().map(|entry| entry.entry.id.as_str()).collect()
    }

    #[track_caller]
    fn assert_notice(&self, text: &str) {
        let notices = &self.coverage.notices;
        assert!(notices.iter().any(|notice| notice.contains(text)), "{notices:?}");
    }
}

fn request(selection: Value) -> AuditSearchRequest {
    AuditSearchRequest::new(serde_json::from_value(selection).expect("a selection"))
}

async fn all_pages(
    cluster: &TestCluster,
    mut request: AuditSearchRequest,
) -> Result<SearchResult, ClientError> {
    let client = cluster.client();
    let (mut entries, mut coverage) = (Vec::new(), AuditCoverage::default());
    loop {
        let page = client.audit_search(&request).await?;
        entries.extend(page.records);
        coverage.merge(page.coverage);
        request.cursor = page.next;
        if request.cursor.is_none() {
            return Ok(SearchResult { entries, coverage });
        }
    }
}

/// Searches for reads, and checks that small pages and the reverse order give the same entries.
async fn reads(cluster: &TestCluster, mut selection: Value) -> SearchResult {
    selection["actions"] = ["get"].as_slice().into();
    let mut request = request(selection);
    let whole = all_pages(cluster, request.clone()).await.expect("a search");
    request.limit = Some(1 + whole.entries.len() / 4);
    for newest_first in [false, true] {
        request.newest_first = newest_first;
        let mut paged = all_pages(cluster, request.clone()).await.expect("a search");
        if newest_first {
            paged.entries.reverse();
        }
        assert_eq!(paged.ids(), whole.ids(), "{request:?}");
    }
    whole
}

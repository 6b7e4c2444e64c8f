//! Searches of the audit log, and the last request of a person or credential.

use super::inquiry::Inquiry;
use crate::{Api, TaskError};
use conclave_proto::{
    audit_search::{AuditSearchEntry, AuditSearchPage, AuditSearchRequest, AuditSelection},
    tasks::people::LastUse,
};

/// A page can be short, because the node scans for about a second.
const PAGES_MAX: usize = 10;
const PAGE_SIZE_MAX: usize = 1_000;
/// How many entries are compared if the newest one counts earlier reads.
const RECENT_ENTRIES: usize = 100;
const SUBJECT: &str = "Last use";

/// The newest entries that match.
pub(super) struct Entries {
    pub records: Vec<AuditSearchEntry>,
    /// Why there may be more. `None` if these are all.
    pub gap: Option<String>,
}

/// Selects the requests of an identity, such as `entity:ID`.
pub(super) fn of_identity(identity: String) -> AuditSelection {
    let mut selection = AuditSelection::default();
    selection.identity = Some(identity);
    selection
}

/// Selects the requests of a principal.
pub(super) fn of_principal(principal: String) -> AuditSelection {
    let mut selection = AuditSelection::default();
    selection.principal = Some(principal);
    selection
}

pub(super) async fn newest(api: &Api, selection: AuditSelection, limit: usize) -> Result<Entries, TaskError> {
    let mut request = AuditSearchRequest::new(selection);
    (request.newest_first, request.limit) = (true, Some(limit.min(PAGE_SIZE_MAX)));
    let (mut records, mut gap) = (Vec::new(), None);
    for _ in 0..PAGES_MAX {
        let page: AuditSearchPage = api.native_post("audit/search", &request).await?;
        if page.coverage.has_gaps() {
            let text = page.coverage.gaps.first().map(|gap| gap.text.clone());
            gap = Some(text.unwrap_or_else(|| "the audit log does not cover the whole period".to_owned()));
        }
        records.extend(page.records);
        request.cursor = page.next;
        if request.cursor.is_none() {
            return Ok(Entries { records, gap });
        }
        if records.len() >= limit {
            break;
        }
    }
    let gap = Some("there are too many audit entries to search".to_owned());
    Ok(Entries { records, gap })
}

/// The newest request that matches, from `since_ms` on.
pub(super) async fn last_use(
    inquiry: &Inquiry,
    mut selection: AuditSelection,
    since_ms: Option<u64>,
) -> Result<LastUse, TaskError> {
    if !inquiry.can_audit(SUBJECT) {
        return Ok(LastUse::Unknown);
    }
    selection.since_ms = since_ms;
    let mut result = newest(&inquiry.api, selection.clone(), 1).await;
    // A count is logged after its reads, and possibly after later requests.
    let is_count = |record: &AuditSearchEntry| record.last_read_ms.is_some();
    if result
        .as_ref()
        .is_ok_and(|entries| entries.records.iter().any(is_count))
    {
        result = newest(&inquiry.api, selection, RECENT_ENTRIES).await;
    }
    let Some(entries) = inquiry.tolerate(SUBJECT, result)? else {
        return Ok(LastUse::Unknown);
    };
    let request_ms = |record: &AuditSearchEntry| record.last_read_ms.unwrap_or(record.entry.time_ms);
    Ok(
        match (entries.records.iter().map(request_ms).max(), entries.gap) {
            (Some(time_ms), _) => LastUse::At { time_ms },
            (None, None) => LastUse::Never,
            (None, Some(gap)) => {
                inquiry.note(SUBJECT, &gap);
                LastUse::Unknown
            }
        },
    )
}

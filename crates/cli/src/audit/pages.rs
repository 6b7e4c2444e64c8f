//! Pagination over audit entries, up to a limit.

use conclave_client::{Client, ClientError};
use conclave_proto::messages::{AuditEntry, AuditListRequest};

/// A paginated audit query in progress.
pub(super) struct Pages {
    client: Client,
    request: AuditListRequest,
    left: usize,
    is_over: bool,
}

/// The server's maximum page size.
const PAGE_ENTRIES: usize = 1_000;

impl Pages {
    /// Starts a query for at most `limit` entries; 0 means all.
    pub fn new(client: Client, request: AuditListRequest, limit: usize) -> Self {
        Self {
            client,
            request,
            left: if limit == 0 { usize::MAX } else { limit },
            is_over: false,
        }
    }

    /// The next page, which may be empty; `None` after the last.
    pub async fn next(&mut self) -> Result<Option<Vec<AuditEntry>>, ClientError> {
        if self.is_over {
            return Ok(None);
        }
        self.request.limit = Some(self.left.min(PAGE_ENTRIES));
        let page = self.client.audit_list(&self.request).await?;
        self.left = self.left.saturating_sub(page.records.len());
        self.request.cursor = page.next;
        self.is_over = self.left == 0 || self.request.cursor.is_none();
        Ok(Some(page.records))
    }

    /// The cursor for the entries beyond the limit, if there are any.
    pub fn remaining_cursor(self) -> Option<String> {
        self.request.cursor
    }
}

//! Records of the audit, page by page, up to a limit.

use conclave_client::{Client, ClientError};
use conclave_proto::messages::{AuditEntry, AuditListRequest};

/// What is still to be read.
pub(super) struct Pages {
    client: Client,
    request: AuditListRequest,
    left: usize,
    is_over: bool,
}

/// The server's limit.
const PAGE_RECORDS: usize = 1_000;

impl Pages {
    /// What the request asks for, up to `limit` records; 0: all.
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
        self.request.limit = Some(self.left.min(PAGE_RECORDS));
        let page = self.client.audit_list(&self.request).await?;
        self.left = self.left.saturating_sub(page.records.len());
        self.request.cursor = page.next;
        self.is_over = self.left == 0 || self.request.cursor.is_none();
        Ok(Some(page.records))
    }

    /// Where those begin that are beyond the limit, if there are any.
    pub fn rest(self) -> Option<String> {
        self.request.cursor
    }
}

//! Searches of the audit log with the filter language.

use super::{Client, ClientError, Repetition};
use conclave_proto::audit_search::{AuditSearchPage, AuditSearchRequest};

impl Client {
    /// Returns one page of the matching entries in the audit log and its archive. Requires `audit`.
    ///
    /// # Errors
    /// A filter cannot match, for example because its mount never existed.
    pub async fn audit_search(&self, request: &AuditSearchRequest) -> Result<AuditSearchPage, ClientError> {
        self.post_json("audit/search", request, Repetition::Harmless)
            .await
    }
}

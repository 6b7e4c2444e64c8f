//! Exports of audit entries that cover many secrets, any mount, or single entries.

use super::{Client, ClientError, Repetition};
use conclave_proto::{
    audit_export::{EntriesExportRequest, ExportPlan, ExportPlanRequest, SecretExportRequest},
    audit_search::AuditSelection,
    messages::AuditExport,
};

/// The number of exact names that a node resolves about as fast as it signs a checkpoint.
const QUICK_NAMES_MAX: usize = 16;

impl Client {
    /// Finds the secrets that match the selections, and returns one checkpoint with proofs for all of them.
    /// Requires `audit`. A pattern in a large mount may need a longer [timeout](Self::with_timeout).
    ///
    /// # Errors
    /// A filter cannot match, or more than [`ExportPlanRequest::SECRETS_MAX`] secrets match.
    pub async fn audit_export_plan(&self, request: &ExportPlanRequest) -> Result<ExportPlan, ClientError> {
        self.post_export_plan("audit/export/plan", request).await
    }

    /// Like [`Self::audit_export_plan`], but the receipts have the period in state time, as a bundle's header does. That
    /// differs from the selections' dates after a correction of the cluster's time.
    ///
    /// # Errors
    /// As for [`Self::audit_export_plan`].
    pub async fn audit_export_plan_in_state_time(
        &self,
        request: &ExportPlanRequest,
    ) -> Result<ExportPlan, ClientError> {
        self.post_export_plan("audit/export/plan?state_time_receipts=true", request)
            .await
    }

    async fn post_export_plan(
        &self,
        path: &str,
        request: &ExportPlanRequest,
    ) -> Result<ExportPlan, ClientError> {
        let is_exact = |selection: &AuditSelection| {
            !selection.all_mounts && selection.secret.iter().all(|name| !name.contains('*'))
        };
        let is_quick = request.selections.len() <= QUICK_NAMES_MAX && request.selections.iter().all(is_exact);
        // A request that is not repeated gets the whole timeout for its one attempt.
        let repetition = if is_quick {
            Repetition::Harmless
        } else {
            Repetition::Harmful
        };
        let mut request = request.clone();
        if !is_quick && request.timeout_ms.is_none() {
            request.timeout_ms = u64::try_from((self.timeout() * 9 / 10).as_millis()).ok();
        }
        let plan = self.post_json(path, &request, repetition).await;
        plan.map_err(ClientError::of_reading)
    }

    /// Like [`Self::audit_export`], for a secret in any mount.
    pub async fn audit_export_secret(
        &self,
        request: &SecretExportRequest,
    ) -> Result<AuditExport, ClientError> {
        self.post_json("audit/export/secret", request, Repetition::Harmless)
            .await
    }

    /// Returns the entries with these IDs, and their inclusion proofs. Omits those that were pruned or follow
    /// the checkpoint. Requires `audit`.
    pub async fn audit_export_entries(
        &self,
        request: &EntriesExportRequest,
    ) -> Result<AuditExport, ClientError> {
        self.post_json("audit/export/entries", request, Repetition::Harmless)
            .await
    }
}

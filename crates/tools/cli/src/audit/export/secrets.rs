//! Exports one bundle per selected secret.

use super::{Exporter, Written, windows};
use crate::{
    CliError,
    audit::pages::{PAGE_ENTRIES, is_unknown_route, older_node_error},
    new_file::NewFile,
    progress::Progress,
};
use conclave_client::ClientError;
use conclave_proto::{
    audit_export::{EntriesExportRequest, ExportPlan, ExportPlanRequest, PlannedSecret},
    audit_gap::GapKind,
    audit_search::AuditSelection,
    bundle::ProvenRecord,
    messages::AuditListRequest,
};
use conclave_types::name::{Pattern, matches_glob};
use std::collections::BTreeSet;

/// The number of secrets whose receipts are fetched together.
const SECRETS_PER_BATCH: usize = 250;

/// Whether the selection narrows the log to secrets. `--all-mounts` alone does not.
pub(super) fn are_selected(selection: &AuditSelection) -> bool {
    selection.secret.is_some() || selection.mount.is_some() || selection.namespace.is_some()
}

impl Exporter<'_> {
    /// Writes the bundles of all selected secrets, under one checkpoint.
    pub(super) async fn write_secrets(
        &mut self,
        mut file: NewFile,
        selections: &[AuditSelection],
    ) -> Written {
        let mut request = ExportPlanRequest::default();
        request.previous_size = self.previous_size;
        request.selections = selections.iter().map(of_secrets).collect();
        let progress = Progress::start(self.format, "Finding the secrets".to_owned());
        let plan = match self.client.audit_export_plan_in_state_time(&request).await {
            Err(error) if is_unknown_route(&error) => {
                return self.write_from_older_node(file, selections).await;
            }
            plan => plan?,
        };
        self.note_plan(&request.selections, &plan)?;
        let common = self.header(&plan.checkpoint)?;
        let mut exported_count = 0;
        for batch in plan.secrets.chunks(SECRETS_PER_BATCH) {
            let Some(receipts) = self.receipts(batch).await? else {
                return Ok(None);
            };
            let mut receipts = receipts.into_iter();
            for secret in batch {
                progress.set_position(exported_count, plan.secrets.len() as u64);
                progress.set_message(format!(
                    "Exported {exported_count} of {} secrets",
                    plan.secrets.len()
                ));
                let mut header = common.clone();
                header.secret = Some(secret.secret.clone());
                header.place_proof.clone_from(&secret.place_proof);
                header.scope.store.clone_from(&secret.store);
                header.scope.receipts = receipts.by_ref().take(secret.receipts.len()).collect();
                match self.write_complete(file, header).await? {
                    Some(bundle_file) => file = bundle_file,
                    None => return Ok(None),
                }
                exported_count += 1;
            }
        }
        Ok(Some(file))
    }

    /// Fails if a name has no history or nothing matches, and otherwise collects the notices.
    fn note_plan(&mut self, selections: &[AuditSelection], plan: &ExportPlan) -> Result<(), CliError> {
        self.summary.secrets = Some(plan.secrets.len());
        self.summary.notices.clone_from(&plan.notices);
        self.note_gaps(plan);
        if self.selection.secret.is_none() {
            let notice =
                "Only entries about secrets are exported, not those about a whole mount, such as listings.";
            self.summary.notices.push(notice.to_owned());
        }
        let match_counts = selections.iter().zip(&plan.matches);
        for (selection, _) in match_counts.filter(|(_, matches)| **matches == 0) {
            let name = selection.secret.as_deref().unwrap_or_default();
            let mounts = if selection.implies_default_mount() {
                "the secret/ mount; use --mount, --namespace or --all-mounts for others"
            } else {
                "the selected mounts"
            };
            let gaps = self.summary.gaps.iter();
            let gaps: String = gaps.map(|gap| format!("; but {}", gap.text)).collect();
            if !name.contains('*') {
                return Err(not_found(format!(
                    "no audit entry names the secret {name:?} in {mounts}{gaps}"
                )));
            }
            let reason =
                format!("no audit entry of the period names a secret that matches {name:?} in {mounts}");
            if plan.secrets.is_empty() {
                return Err(not_found(reason + &gaps));
            }
            self.summary.notices.push(format!("WARNING: {reason}."));
        }
        Ok(())
    }

    /// Collects the plan's gaps. The plan does not know which actions and outcomes are selected.
    fn note_gaps(&mut self, plan: &ExportPlan) {
        self.has_node_gaps = plan.gaps.is_some();
        let has_denials = self
            .selection
            .outcome
            .as_deref()
            .is_none_or(|outcome| outcome == "denied");
        for gap in plan.gaps.iter().flatten() {
            let applies = match gap.kind {
                GapKind::Window => windows::are_selected(self.selection),
                GapKind::Aggregated => has_denials,
                _ => true,
            };
            if applies {
                self.summary.gaps.push(gap.clone());
            } else {
                self.summary.notices.retain(|notice| *notice != gap.text);
            }
        }
    }

    /// The receipts of the secrets, in their order. `None` if one was pruned.
    async fn receipts(&self, secrets: &[PlannedSecret]) -> Result<Option<Vec<ProvenRecord>>, ClientError> {
        let ids = secrets.iter().flat_map(|secret| &secret.receipts);
        let ids: Vec<String> = ids.cloned().collect();
        let mut receipts = Vec::new();
        for chunk in ids.chunks(EntriesExportRequest::IDS_MAX) {
            receipts.extend(self.entries(chunk.to_vec()).await?);
        }
        Ok((receipts.len() == ids.len()).then_some(receipts))
    }

    /// The entries with these IDs that are in the checkpoint's tree and not pruned.
    pub(super) async fn entries(&self, ids: Vec<String>) -> Result<Vec<ProvenRecord>, ClientError> {
        let mut request = EntriesExportRequest::default();
        (request.size, request.ids) = (self.summary.size, ids);
        Ok(self.client.audit_export_entries(&request).await?.records)
    }

    /// Exports from a node without the plan route. It knows only the default mount, and signs a checkpoint per
    /// secret.
    async fn write_from_older_node(&mut self, mut file: NewFile, selections: &[AuditSelection]) -> Written {
        if !self.selection.implies_default_mount() {
            return Err(older_node_error());
        }
        let names = self.names_from_older_node(selections).await?;
        self.summary.secrets = Some(names.len());
        for name in names {
            let checkpoint = self.checkpoint(Some(name.clone())).await?;
            let mut header = self.header(&checkpoint)?;
            header.secret = Some(name);
            header.place_proof = checkpoint.place_proof.unwrap_or_default();
            match self.write_complete(file, header).await? {
                Some(bundle_file) => file = bundle_file,
                None => return Ok(None),
            }
        }
        Ok(Some(file))
    }

    async fn names_from_older_node(
        &self,
        selections: &[AuditSelection],
    ) -> Result<BTreeSet<String>, CliError> {
        let selected_names = selections.iter().filter_map(|selection| selection.secret.clone());
        let (patterns, mut names): (BTreeSet<String>, BTreeSet<String>) =
            selected_names.partition(|name| name.contains('*'));
        let mut request = AuditListRequest {
            since_ms: self.selection.since_ms,
            until_ms: self.selection.until_ms,
            limit: Some(PAGE_ENTRIES),
            ..AuditListRequest::default()
        };
        // Search the audit log, because a listing would miss deleted secrets.
        while !patterns.is_empty() {
            let page = self.client.audit_list(&request).await?;
            let default_mount_records = page.records.into_iter().filter(|record| record.store.is_none());
            let secret_names = default_mount_records.filter_map(|record| record.secret);
            names.extend(
                secret_names.filter(|name| patterns.iter().any(|pattern| matches_glob(pattern, name))),
            );
            request.cursor = page.next;
            if request.cursor.is_none() {
                break;
            }
        }
        if names.is_empty() {
            let reason = "no audit entry of the period names a secret that matches --secret";
            return Err(not_found(reason.to_owned()));
        }
        Ok(names)
    }
}

/// The part of a selection that chooses secrets. A mount without `--secret` means all its secrets.
fn of_secrets(selection: &AuditSelection) -> AuditSelection {
    let mut secrets = selection.clone();
    (secrets.actions, secrets.outcome) = (Vec::new(), None);
    secrets
        .secret
        .get_or_insert_with(|| Pattern::EVERYTHING.to_owned());
    secrets
}

fn not_found(reason: String) -> CliError {
    ClientError::NotFound(reason).into()
}

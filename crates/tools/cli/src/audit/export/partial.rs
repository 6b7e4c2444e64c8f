//! Exports the entries that match a filter on their encrypted part. Each is proven authentic, but a verifier
//! could check that none is missing only by reading all other entries too.

use super::{Exporter, unverifiable, wrong_time::is_uncorrected};
use crate::{
    CliError,
    audit::{
        coverage::{other_gaps, unknown_identities_warning},
        fault_text::explain,
        pages::{is_unknown_route, older_node_error},
    },
    new_file::NewFile,
};
use conclave_audit::{BundleWriter, Checkpoint, Fault, Verifier};
use conclave_proto::{
    audit_export::EntriesExportRequest,
    audit_search::{AuditCoverage, AuditSearchRequest, AuditSelection},
};

/// Whether the selection has a filter whose result cannot be proven complete.
pub(super) fn is_required(selection: &AuditSelection) -> bool {
    let filters = [
        &selection.identity,
        &selection.auth_mount,
        &selection.principal,
        &selection.api,
        &selection.subject,
        &selection.purpose,
        &selection.effect,
    ];
    filters.iter().any(|filter| filter.is_some())
}

impl Exporter<'_> {
    /// Writes one bundle that is marked as partial.
    pub(super) async fn write_partial(&mut self, file: NewFile) -> Result<NewFile, CliError> {
        let checkpoint = self.checkpoint(None).await?;
        let mut header = self.header(&checkpoint)?;
        let calendar = Checkpoint::read_unverified(&header.checkpoint)
            .map_err(unverifiable)?
            .calendar;
        let description = serde_json::to_string(self.selection);
        header.scope.partial = Some(description.map_err(|error| CliError::Other(error.to_string()))?);
        let mut request = AuditSearchRequest::new(self.selection.clone());
        request.limit = Some(EntriesExportRequest::IDS_MAX);
        // Stop at the checkpoint: the export's own entries may match too.
        let end_ms = self.summary.until_ms + 1;
        request.selection.until_ms = Some(
            self.selection
                .until_ms
                .map_or(end_ms, |until_ms| until_ms.min(end_ms)),
        );
        // Request the first page before writing, so that a bad filter leaves standard output empty.
        let mut page = match self.client.audit_search(&request).await {
            Err(error) if is_unknown_route(&error) => return Err(older_node_error()),
            page => page?,
        };
        let mut bundle = BundleWriter::begin(file, &header)?;
        let mut verifier = Verifier::of_own(header).map_err(unverifiable)?;
        let (mut coverage, mut omitted_count) = (AuditCoverage::default(), 0);
        loop {
            coverage.merge(page.coverage);
            // Entries from the checkpoint's last millisecond may follow it, so they are not counted.
            let is_earlier = |time_ms: u64| time_ms < self.summary.until_ms;
            let entries = page.records.iter().map(|search_entry| &search_entry.entry);
            omitted_count += entries.clone().filter(|entry| is_earlier(entry.time_ms)).count();
            let ids: Vec<String> = entries.map(|entry| entry.id.clone()).collect();
            if !ids.is_empty() {
                for record in self.entries(ids).await? {
                    omitted_count = omitted_count
                        .saturating_sub(usize::from(is_earlier(calendar.date_ms(record.time_ms))));
                    verifier.add(&record);
                    bundle.add(&record)?;
                }
            }
            request.cursor = page.next;
            if request.cursor.is_none() {
                break;
            }
            page = self.client.audit_search(&request).await?;
        }
        let (file, _) = bundle.finish()?;
        verifier.end();
        let report = verifier.finish(true);
        for fault in &report.faults {
            match fault {
                Fault::Partial | Fault::Unopened { .. } => {}
                Fault::Forged { .. } => crate::output::print_stderr(&format!(
                    "{}. `conclave audit verify` will report this.",
                    explain(fault)
                )),
                fault => return Err(unverifiable(fault)),
            }
        }
        (self.summary.records, self.summary.partial) = (report.records, true);
        // Without an end, the search stops at the checkpoint, and no entry in that is dated later.
        let position = coverage.gaps.iter().position(is_uncorrected);
        if let Some(position) = position.filter(|_| self.selection.until_ms.is_none()) {
            let gap = coverage.gaps.remove(position);
            coverage.notices.retain(|notice| *notice != gap.text);
        }
        self.summary.gaps = other_gaps(&coverage);
        self.summary.notices = notices(coverage, omitted_count);
        Ok(file)
    }
}

fn notices(coverage: AuditCoverage, omitted_count: usize) -> Vec<String> {
    let mut notices = coverage.notices;
    notices.extend(coverage.identities_since_ms.map(unknown_identities_warning));
    if omitted_count > 0 {
        notices.push(format!(
            "WARNING: {omitted_count} matching entries are not exported, because they were pruned from the log or are \
             older than its proofs."
        ));
    }
    notices
}

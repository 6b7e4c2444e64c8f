//! Writes one bundle, and verifies while writing that it is complete.

use super::{Exporter, Written, unverifiable};
use crate::{audit::fault_text::explain, new_file::NewFile, output::print_stderr, progress::Progress};
use conclave_audit::{BundleWriter, Fault, Verifier};
use conclave_client::ClientError;
use conclave_proto::{
    audit_export::SecretExportRequest,
    bundle::BundleHeader,
    messages::{AuditExport, AuditExportRequest},
};

impl Exporter<'_> {
    /// Appends the bundle that `header` describes. The header's checkpoint must be the one in the summary.
    pub(super) async fn write_complete(&mut self, file: NewFile, mut header: BundleHeader) -> Written {
        let (scope, secret) = (header.scope.clone(), header.secret.clone());
        let mut request = AuditExportRequest {
            size: self.summary.size,
            secret: secret.clone(),
            since_ms: header.since_ms,
            // The route takes the end as a date.
            until_ms: self.selection.until_ms,
            ..AuditExportRequest::default()
        };
        let mut page = self.page(scope.store.as_ref(), &request).await?;
        header.pruned = page.pruned.take();
        let has_pruned = header.pruned.is_some();
        let mut bundle = BundleWriter::begin(file, &header)?;
        let mut verifier = Verifier::of_own(header).map_err(unverifiable)?;
        // One entry stays opened even if it is not selected: it shows which secret the others are about.
        let mut needs_name = secret.is_some();
        // An export by secret shows its progress in secrets instead.
        let progress = secret
            .is_none()
            .then(|| Progress::start(self.format, "exporting".to_owned()));
        let first_leaf = page.records.first().map_or(0, |record| record.leaf);
        loop {
            if let (Some(progress), Some(last)) = (&progress, page.records.last()) {
                let position = last.leaf.saturating_sub(first_leaf);
                progress.set_position(position, request.size.saturating_sub(first_leaf));
                progress.set_message(format!("exporting: {position} entries"));
            }
            for mut record in page.records {
                if !needs_name && !scope.selects(&record.action, &record.outcome) {
                    record.opening = None;
                }
                needs_name &= record.opening.is_none();
                verifier.add(&record);
                bundle.add(&record)?;
            }
            request.cursor = page.next;
            if request.cursor.is_none() {
                break;
            }
            page = self.page(scope.store.as_ref(), &request).await?;
        }
        drop(progress);
        let (file, _) = bundle.finish()?;
        verifier.end();
        let report = verifier.finish(true);
        for fault in &report.faults {
            match fault {
                // An entry that cannot be decrypted is exported as it is.
                Fault::Unopened { .. } => {}
                // The summary names the lost ranges.
                Fault::Lost(_) | Fault::LostAbout(_) => {}
                // A forged entry is exported as it is too.
                Fault::Forged { .. } => print_stderr(&format!(
                    "{}. `conclave audit verify` will report this.",
                    explain(fault)
                )),
                // Entries that were pruned before the cluster had proofs left no trace.
                Fault::MissingAbout(_) if !has_pruned => print_stderr(&format!(
                    "{}: {}. They were pruned before the cluster had proofs, so `conclave audit \
                     verify` will report them as missing.",
                    report.secret_label().unwrap_or_default(),
                    explain(fault)
                )),
                Fault::Missing(_) | Fault::MissingAbout(_) | Fault::EndUnproven => return Ok(None),
                fault => return Err(unverifiable(fault)),
            }
        }
        self.summary.records += report.records;
        if !self.has_node_gaps {
            report
                .gaps
                .into_iter()
                .for_each(|gap| gap.add_to(&mut self.summary.gaps));
        }
        Ok(Some(file))
    }

    async fn page(
        &self,
        store: Option<&String>,
        request: &AuditExportRequest,
    ) -> Result<AuditExport, ClientError> {
        let Some(store) = store else {
            return self.client.audit_export(request).await;
        };
        let mut secret_request = SecretExportRequest::default();
        (secret_request.store, secret_request.page) = (store.clone(), request.clone());
        self.client.audit_export_secret(&secret_request).await
    }
}

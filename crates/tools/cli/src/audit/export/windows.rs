//! What the export of a period lacks because repeated reads and uses of keys are counted. A bundle cannot show it: the
//! entry that opened a window is before the period. Nor can it show that the cluster's time is still ahead.

use super::Exporter;
use crate::{CliError, audit::pages::is_unknown_route};
use conclave_proto::{
    audit_gap::GapKind,
    audit_search::{AuditSearchRequest, AuditSelection},
};

/// The actions that can be counted in a window.
const COUNTED_ACTIONS: [&str; 2] = ["get", "use"];

/// Whether the filters on action and outcome select requests that can be counted in a window.
pub(super) fn are_selected(selection: &AuditSelection) -> bool {
    let is_counted = |action: &String| COUNTED_ACTIONS.contains(&action.as_str());
    selection
        .outcome
        .as_deref()
        .is_none_or(|outcome| outcome == "done")
        && (selection.actions.is_empty() || selection.actions.iter().any(is_counted))
}

impl Exporter<'_> {
    /// Adds what a search of the period says about windows that opened before it, and about entries that are dated after it.
    pub(super) async fn note_search_gaps(&mut self) -> Result<(), CliError> {
        let has_windows = self.selection.since_ms.is_some() && are_selected(self.selection);
        if !has_windows && self.selection.until_ms.is_none() {
            return Ok(());
        }
        let mut request = AuditSearchRequest::new(self.selection.clone());
        request.limit = Some(1);
        let mut coverage = match self.client.audit_search(&request).await {
            // Nodes without searches have no windows.
            Err(error) if is_unknown_route(&error) => return Ok(()),
            page => page?.coverage,
        };
        // Each gap is repeated as a notice. The bundle itself shows the other gaps.
        let gaps = &coverage.gaps;
        coverage
            .notices
            .retain(|notice| has_windows && gaps.iter().all(|gap| gap.text != *notice));
        self.summary.notices.extend(coverage.notices);
        // A bundle dates a restore by its entries, which a wrong time moves out of the period.
        let is_misdated = coverage.gaps.iter().any(|gap| gap.kind == GapKind::Misdated);
        coverage.gaps.retain(|gap| match gap.kind {
            GapKind::Misdated | GapKind::Restore => is_misdated,
            GapKind::Window => has_windows,
            _ => false,
        });
        self.summary.gaps.extend(coverage.gaps);
        Ok(())
    }
}

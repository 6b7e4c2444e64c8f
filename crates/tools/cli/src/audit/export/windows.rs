//! What the export of a period lacks because repeated reads and uses of keys are counted. A bundle cannot show it: the
//! entry that opened a window is before the period.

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
    /// Adds what a search of the period says about windows that opened before it.
    pub(super) async fn note_windows(&mut self) -> Result<(), CliError> {
        if self.selection.since_ms.is_none() || !are_selected(self.selection) {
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
            .retain(|notice| gaps.iter().all(|gap| gap.text != *notice));
        self.summary.notices.extend(coverage.notices);
        coverage.gaps.retain(|gap| gap.kind == GapKind::Window);
        self.summary.gaps.extend(coverage.gaps);
        Ok(())
    }
}

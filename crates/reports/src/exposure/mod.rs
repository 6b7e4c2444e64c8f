//! The `exposure` report: what an identity and the credentials that it created have read and done.
//!
//! It finds those credentials first, then adds up the entries of the identity and of the credentials, and looks
//! up what became of each value that was read. All of that uses one snapshot.

mod descendants;
mod tally;

use crate::{ReportError, ReportJob, ReportOutput, log_scan::scan_log};
use conclave_audit_search::{AuditSearch, LogSnapshot, Selector};
use conclave_proto::{audit_search::AuditSelection, reports::ReportSummary};
use conclave_service::operations::Caller;
use descendants::{Descendants, is_own_creation};
use futures::future::BoxFuture;
use tally::Tally;
use tokio::time::Instant;

/// A validated request.
struct Exposure {
    snapshot: LogSnapshot,
    /// The identity, as the user wrote it.
    identity: String,
    /// The identity's successful requests, at any time before the period's end.
    history: Selector,
    /// The identity's successful requests that the user's filters select.
    activity: Selector,
    /// Whether those filters can exclude the entries of backups.
    hides_backups: bool,
}

/// Validates the filters and prepares the report. The caller must already be authorized.
pub fn prepare_exposure<'a>(
    search: &'a AuditSearch,
    caller: &'a Caller,
    mut selection: AuditSelection,
    deadline: Instant,
) -> BoxFuture<'a, Result<ReportJob, ReportError>> {
    Box::pin(async move {
        let Some(identity) = selection.identity.clone() else {
            return Err(ReportError::invalid("identity: the exposure report requires one"));
        };
        if selection.outcome.replace("done".to_owned()).is_some() {
            return Err(ReportError::invalid(
                "outcome: the exposure report covers only successful requests",
            ));
        }
        let activity = search.resolve(&selection, deadline).await?;

        let mut history = AuditSelection::default();
        history.outcome = selection.outcome.take();
        history.until_ms = selection.until_ms.take();
        history.identity = selection.identity.take();
        history.principal = selection.principal.take();
        history.auth_mount = selection.auth_mount.take();
        selection.since_ms = None;

        let exposure = Exposure {
            identity,
            history: search.resolve(&history, deadline).await?,
            activity,
            hides_backups: selection != AuditSelection::default(),
            snapshot: search.snapshot(caller, deadline).await?,
        };
        let job: ReportJob = Box::new(move |output| exposure.run(output));
        Ok(job)
    })
}

impl Exposure {
    fn run(&self, output: &mut ReportOutput) -> Result<ReportSummary, ReportError> {
        let descendants = Descendants::find(self, output, 0..200)?;
        let mut tally = Tally::new(&self.snapshot, self.activity.mounts());
        let mut coverage = scan_log(
            &self.snapshot,
            &self.activity,
            output,
            200..800,
            &mut |found, details, output| {
                // A child token also matches its creator's identity, and the next scan counts it.
                if descendants.contains(&details.principal) || is_own_creation(&self.identity, details) {
                    return Ok(());
                }
                tally.add(found, details, output)
            },
        )?;
        if !descendants.is_empty() {
            coverage.merge(scan_log(
                &self.snapshot,
                &self.activity.with_principals(descendants.principals()),
                output,
                800..1000,
                &mut |found, details, output| tally.add(found, details, output),
            )?);
        }
        let mut summary = ReportSummary::default();
        summary.time_ms = self.snapshot.view().time_ms();
        summary.notices = tally.finish(output)?;
        summary.notices.extend(descendants.notices(&coverage));
        if self.hides_backups {
            let notice =
                "The filters can hide backups, exports and created credentials, which belong to no mount.";
            summary.notices.push(notice.to_owned());
        }
        summary.coverage = Some(coverage);
        Ok(summary)
    }
}

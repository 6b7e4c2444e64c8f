//! Authorizes and audits reports, and limits how many run concurrently.

use super::{Caller, FairPermit, OperationError, Operations, PreconditionGranularity, call::Call};
use conclave_audit::Subject;
use conclave_cluster::{command::MetadataRead, model::Action};
use conclave_types::grants::Action as Right;
use futures::future::BoxFuture;
use std::{sync::Arc, time::Duration};
use tokio::time::Instant;

/// Proof that a report was authorized and audited. Dropping it lets the next report run.
pub struct ReportPermit {
    operations: Arc<Operations>,
    caller: Caller,
    _turn: FairPermit,
}

/// How long it may take to authorize the caller of a running report again.
const RECHECK_TIMEOUT: Duration = Duration::from_secs(5);

impl Operations {
    /// The maximum number of concurrent reports. Each uses a thread, and one caller gets at most half.
    pub(super) const REPORTS_MAX: usize = 4;

    /// Authorizes and audits the report with this name. Requires `audit`. Once this returns, this node has
    /// applied everything that was committed before.
    pub fn begin_report<'a>(
        self: &'a Arc<Self>,
        caller: &'a Caller,
        report: &'a str,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<ReportPermit, OperationError>> {
        Box::pin(async move {
            let detail = format!("report {report}");
            let call =
                Call::begin(self, caller, Action::AuditRead, Subject::Other(&detail), deadline).await?;
            call.require(Right::Audit, None).await?;
            let turn = self.reports.acquire(caller.account(), deadline).await?;
            call.audit_read(MetadataRead::Other).await?;
            Ok(ReportPermit {
                operations: self.clone(),
                caller: caller.clone(),
                _turn: turn,
            })
        })
    }
}

impl ReportPermit {
    /// Fails if this node was sealed, or if the caller's credential or its `audit` permission was revoked in
    /// the replicated state.
    pub async fn check(&self) -> Result<(), OperationError> {
        self.operations.sealer.keyring()?;
        if !self.operations.is_still_authorized(&self.caller) {
            let deadline = Instant::now() + RECHECK_TIMEOUT;
            let basis = &self.caller.basis;
            if !basis
                .reauthorize(PreconditionGranularity::Records, deadline)
                .await?
            {
                return Err(OperationError::Denied);
            }
        }
        if self.caller.current_grants().allows_cluster(Right::Audit) {
            Ok(())
        } else {
            Err(OperationError::Denied)
        }
    }
}

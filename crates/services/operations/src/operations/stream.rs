//! Authorizes and audits the opening and closing of audit and change streams.

use super::{Caller, OperationError, Operations, call::Call};
use conclave_audit::Subject;
use conclave_cluster::{
    command::{MetadataRead, Operation},
    model::Action,
};
use conclave_types::grants::{Action as Right, Grants};
use tokio::time::Instant;

const LOG_TARGET: &str = "conclave::operations::stream";

/// The kinds of stream.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum StreamKind {
    /// Audit entries. Requires `audit`.
    Audit,
    /// Changes of the secrets on which the caller has `info`. As for a listing, any grant is enough to open
    /// it.
    Changes,
}

impl StreamKind {
    /// Its name in paths and events.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Audit => "audit",
            Self::Changes => "events",
        }
    }

    /// The audit action for opening and closing it.
    pub fn action(self) -> Action {
        match self {
            Self::Audit => Action::AuditRead,
            Self::Changes => Action::List,
        }
    }

    /// Whether a caller with these grants may open it.
    pub fn is_allowed(self, grants: &Grants) -> bool {
        match self {
            Self::Audit => grants.allows_cluster(Right::Audit),
            Self::Changes => !grants.is_empty(),
        }
    }
}

impl Operations {
    /// Authorizes and audits the opening of a stream. Once this returns, this node has applied everything
    /// that was committed before, and the audit log has its Merkle tree.
    pub async fn open_stream(
        &self,
        caller: &Caller,
        kind: StreamKind,
        deadline: Instant,
    ) -> Result<(), OperationError> {
        let subject = Subject::Other(match kind {
            StreamKind::Audit => "audit stream opened",
            StreamKind::Changes => "event stream opened",
        });
        let call = Call::begin(self, caller, kind.action(), subject, deadline).await?;
        match kind {
            StreamKind::Audit => call.require(Right::Audit, None).await?,
            StreamKind::Changes => call.require_any_grant().await?,
        }
        call.audit_read(MetadataRead::Other).await?;
        // Audit entries have sequence numbers only from the state machine version that added the tree.
        self.wait_until_supported(&Operation::KeepRoots, deadline).await
    }

    /// Writes an audit entry to advance state time, for a stream that may have reached its end time. Returns
    /// a lower bound in milliseconds for the times of all later entries.
    pub async fn record_time(
        &self,
        caller: &Caller,
        kind: StreamKind,
        deadline: Instant,
    ) -> Result<u64, OperationError> {
        let subject = Subject::Other(match kind {
            StreamKind::Audit => "audit stream at its end",
            StreamKind::Changes => "event stream at its end",
        });
        let call = Call::begin(self, caller, kind.action(), subject, deadline).await?;
        call.audit_read(MetadataRead::Other).await?;
        Ok(self.cluster.view().time_ms())
    }

    /// Audits the closing of a stream, aggregated with the caller's other recent ones.
    pub fn record_stream_end(&self, caller: &Caller, kind: StreamKind) {
        let subject = Subject::Other(match kind {
            StreamKind::Audit => "audit stream closed",
            StreamKind::Changes => "event stream closed",
        });
        if let Err(error) = self.aggregates.aggregate_read(caller, kind.action(), subject) {
            tracing::warn!(target: LOG_TARGET, %error, "failed to audit the closing of a stream");
        }
    }
}

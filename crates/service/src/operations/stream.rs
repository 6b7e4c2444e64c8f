//! Opening and closing streams of what is recorded: who may, and the records of it.

use super::{Caller, OperationError, Operations, call::Call};
use conclave_audit::Subject;
use conclave_cluster::{
    command::{Look, Operation},
    model::Action,
};
use conclave_types::grants::{Action as Right, Grants};
use tokio::time::Instant;

const LOG_TARGET: &str = "conclave::operations::stream";

/// What a stream tells.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Streamed {
    /// Audit records. Needs `audit`.
    Audit,
    /// Changes of the secrets that the caller has `info` for. Needs no right of its own, as a list.
    Changes,
}

impl Streamed {
    /// Its name in paths and events.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Audit => "audit",
            Self::Changes => "events",
        }
    }

    /// As what its opening and closing are recorded.
    pub fn action(self) -> Action {
        match self {
            Self::Audit => Action::AuditRead,
            Self::Changes => Action::List,
        }
    }

    /// Whether a caller with these grants may have it.
    pub fn is_allowed(self, grants: &Grants) -> bool {
        match self {
            Self::Audit => grants.allows_cluster(Right::Audit),
            Self::Changes => !grants.is_empty(),
        }
    }
}

impl Operations {
    /// Checks the right to a stream, and records that it is opened. Once this returns, this node has applied
    /// everything that was committed before, and the audit has its tree.
    pub async fn open_stream(
        &self,
        caller: &Caller,
        streamed: Streamed,
        deadline: Instant,
    ) -> Result<(), OperationError> {
        let subject = Subject::Other(match streamed {
            Streamed::Audit => "audit stream opened",
            Streamed::Changes => "event stream opened",
        });
        let call = Call::begin(self, caller, streamed.action(), subject, deadline).await?;
        match streamed {
            Streamed::Audit => call.require(Right::Audit, None).await?,
            Streamed::Changes => call.require_any().await?,
        }
        call.record_look(Look::Other).await?;
        // Before there are roots, records have no numbers.
        self.wait_until_known(&Operation::KeepRoots, deadline).await
    }

    /// Has something recorded, for whose stream may be at its end. Answers the time in milliseconds that everything from
    /// now on will have at least.
    pub async fn record_time(
        &self,
        caller: &Caller,
        streamed: Streamed,
        deadline: Instant,
    ) -> Result<u64, OperationError> {
        let subject = Subject::Other(match streamed {
            Streamed::Audit => "audit stream at its end",
            Streamed::Changes => "event stream at its end",
        });
        let call = Call::begin(self, caller, streamed.action(), subject, deadline).await?;
        call.record_look(Look::Other).await?;
        Ok(self.cluster.view().time_ms())
    }

    /// Records that a stream has ended, with others of the caller that end about then.
    pub fn record_stream_end(&self, caller: &Caller, streamed: Streamed) {
        let subject = Subject::Other(match streamed {
            Streamed::Audit => "audit stream closed",
            Streamed::Changes => "event stream closed",
        });
        if let Err(error) = self.shared.share_look(caller, streamed.action(), subject) {
            tracing::warn!(target: LOG_TARGET, %error, "the end of a stream could not be recorded");
        }
    }
}

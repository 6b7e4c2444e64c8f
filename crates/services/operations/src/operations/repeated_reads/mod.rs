//! Reads of secrets that share audit entries (rule 20), in mounts with a `repeated_read_window`.
//!
//! Invariant: no value is returned before a quorum has logged that this caller read this version from this address. That
//! entry opens a *window* at this node. A later read in the window takes a read barrier, checks in that state what its
//! command would have checked, and is only counted. `counts` logs the count when the window ends.
//!
//! This module never rejects a read. One that is not plainly allowed becomes a command, which decides and audits it.

mod counts;

use super::{
    Caller, OperationError,
    call::{Call, LogPosition},
};
use crate::{metric_definitions, mounts::read_window_s};
use conclave_audit::{
    PlainRecord, RepeatedReadDetails,
    read_windows::{ReadWindowId, WindowedRead},
    window_table::{Moment, WindowCaller},
};
use conclave_cluster::{
    apply::KEY_USES,
    command::{AuditLimitAction, FetchResult, Operation, SecretRef, Step, VersionRef},
    model::{NameKey, SecretId, Version},
    node::Freshness,
    state::StateView,
};
#[cfg(feature = "planted-faults")]
use conclave_raft::planted::is_planted;
use conclave_types::name::FullName;
use tokio::time::Instant;

/// What a read asks for.
#[derive(Clone, Copy)]
pub(super) struct ValueRequest<'a> {
    pub name: &'a FullName,
    pub at: SecretRef,
    pub version_ref: VersionRef,
    /// The version that a polling client has, and that it must not get again.
    pub unless_version: Option<Version>,
}

/// How a read is served.
pub(super) enum ReadPlan {
    /// It was counted. The result has the value.
    Counted(Box<FetchResult>, LogPosition),
    /// It needs a command, whose entry may open a window.
    Command(Option<WindowOpening>),
}

/// A window that opens once its read is committed.
#[derive(Clone, Copy)]
pub(super) struct WindowOpening {
    window_s: u32,
    name_key: NameKey,
    /// A time before the proposal, so that no read is later than the window's length after the entry.
    start: Instant,
}

impl Call<'_> {
    /// Counts an authorized read in its window, or says which command it needs.
    pub(super) async fn plan_read(&self, request: ValueRequest<'_>) -> Result<ReadPlan, OperationError> {
        let (cluster, windows) = (&self.operations.cluster, &self.operations.read_windows);
        let mut window_s = self.read_window_s(request.name).await;
        let (SecretRef::At(name_key), 1..) = (request.at, window_s) else {
            return Ok(ReadPlan::Command(None));
        };
        // A response that is wrapped has its own entry, by which reports learn what its token releases.
        if !WindowCaller::may_share_entries(self.caller)
            || self.caller.basis.is_wrapped()
            || cluster.state_machine_version() < KEY_USES
        {
            return Ok(ReadPlan::Command(None));
        }
        if let Some(id) = self.likely_window(request, name_key, window_s)? {
            let freshness = self.confirm_state().await?;
            window_s = self.read_window_s(request.name).await;
            if let Some(plan) = self.count_read(request, id, window_s, freshness)? {
                return Ok(plan);
            }
        }
        let view = cluster.view();
        let opens_window =
            window_s > 0 && windows.has_capacity() && !view.has_read_limit(&name_key, request.version_ref)?;
        Ok(ReadPlan::Command(opens_window.then(|| WindowOpening {
            window_s,
            name_key,
            start: Instant::now(),
        })))
    }

    /// The step of a read whose entry says that it opens a window.
    pub(super) fn opening_step(&self, operation: Operation, opening: WindowOpening) -> Step {
        let mut details = PlainRecord::new(self.caller, &self.operations.node_name, self.subject);
        details.repeated_reads = Some(RepeatedReadDetails {
            counted: None,
            window_s: Some(opening.window_s),
        });
        details.step_for(
            &self.operations.cluster,
            &self.keyring,
            self.caller,
            self.action,
            operation,
        )
    }

    /// Opens the window of a read that returned this version's value at `applied`.
    pub(super) fn open_read_window(
        &self,
        opening: WindowOpening,
        name: &FullName,
        (secret, version): (SecretId, Version),
        applied: LogPosition,
    ) {
        let id = window_id(self.caller, opening.name_key, secret, version);
        let start = Moment {
            instant: opening.start,
            state_ms: applied.time_ms,
        };
        let read = windowed_read(&id, self.caller, opening.window_s);
        self.operations.read_windows.open(read, name, start);
    }

    /// The mount's setting in this node's applied state. A read does not depend on it, so a failure counts as 0.
    async fn read_window_s(&self, name: &FullName) -> u32 {
        let records = self
            .operations
            .registry
            .records(&name.namespace, self.deadline)
            .await;
        records.map_or(0, |records| read_window_s(&records, name))
    }

    /// The window that covers the read in this node's possibly stale state. So a read rarely needs both a barrier and a
    /// command.
    fn likely_window(
        &self,
        request: ValueRequest<'_>,
        name_key: NameKey,
        window_s: u32,
    ) -> Result<Option<ReadWindowId>, OperationError> {
        let view = self.operations.cluster.view();
        let Some((secret, version)) = view.requested_version(&name_key, request.version_ref)? else {
            return Ok(None);
        };
        let id = window_id(self.caller, name_key, secret, version);
        let read = windowed_read(&id, self.caller, window_s);
        let is_covered = self.operations.read_windows.covers(read, moment(view.time_ms()));
        Ok(is_covered.then_some(id))
    }

    async fn confirm_state(&self) -> Result<Freshness, OperationError> {
        let cluster = &self.operations.cluster;
        #[cfg(feature = "planted-faults")]
        if is_planted("unconfirmed-repeated-reads") {
            return Ok(cluster.poll_barrier(self.deadline).await?);
        }
        Ok(cluster.read_barrier(self.deadline).await?)
    }

    /// Checks the read in one state from after its barrier, and counts it if that state's version has a window.
    fn count_read(
        &self,
        request: ValueRequest<'_>,
        mut id: ReadWindowId,
        window_s: u32,
        freshness: Freshness,
    ) -> Result<Option<ReadPlan>, OperationError> {
        let view = self.operations.cluster.view();
        let now_ms = view.time_ms().max(freshness.now_ms());
        if may_reject_reads(&view) || !self.is_authorized_in(&view, now_ms)? {
            return Ok(None);
        }
        let Some(fetch_result) = view.fetch_unlimited(&id.name_key, request.version_ref, now_ms)? else {
            return Ok(None);
        };
        let (secret, version) = (fetch_result.secret, fetch_result.version.version);
        let is_other_secret = self.secret_by_id.is_some_and(|by_id| by_id.secret() != secret);
        if is_other_secret || request.unless_version == Some(version) {
            return Ok(None);
        }
        (id.secret, id.version) = (secret, window_version(version));
        let read = windowed_read(&id, self.caller, window_s);
        let Some(counted_reads) = self.operations.read_windows.count(read, moment(now_ms)) else {
            return Ok(None);
        };
        if counted_reads == 1 {
            self.operations.charge_count_entry(self.caller);
        }
        metric_definitions::count_repeated_read();
        let position = LogPosition {
            index: view.applied_index().unwrap_or(0),
            time_ms: now_ms,
        };
        Ok(Some(ReadPlan::Counted(Box::new(fetch_result), position)))
    }

    fn is_authorized_in(&self, view: &StateView, now_ms: u64) -> Result<bool, OperationError> {
        #[cfg(feature = "planted-faults")]
        if is_planted("unchecked-repeated-reads") {
            return Ok(true);
        }
        Ok(self.preconditions_hold(view, now_ms)?)
    }
}

/// Whether the audit log is at a limit at which apply can reject reads.
fn may_reject_reads(view: &StateView) -> bool {
    let meta = view.meta();
    meta.audit.bytes >= meta.retention.limit_bytes && meta.retention.at_limit != AuditLimitAction::PruneOldest
}

fn window_id(caller: &Caller, name_key: NameKey, secret: SecretId, version: Version) -> ReadWindowId {
    ReadWindowId {
        caller: WindowCaller::of(window_caller(caller)),
        name_key,
        secret,
        version: window_version(version),
    }
}

fn windowed_read<'a>(id: &'a ReadWindowId, caller: &'a Caller, window_s: u32) -> WindowedRead<'a> {
    #[cfg(feature = "planted-faults")]
    let window_s = if is_planted("endless-read-windows") {
        window_s.saturating_mul(10_000)
    } else {
        window_s
    };
    WindowedRead {
        id,
        caller: window_caller(caller),
        window_s,
    }
}

fn window_caller(caller: &Caller) -> &Caller {
    #[cfg(feature = "planted-faults")]
    if is_planted("shared-read-windows") {
        static ANY: std::sync::LazyLock<Caller> =
            std::sync::LazyLock::new(|| Caller::node_itself("any", "any"));
        return &ANY;
    }
    caller
}

fn window_version(version: Version) -> Version {
    #[cfg(feature = "planted-faults")]
    if is_planted("unversioned-read-windows") {
        return Version::FIRST;
    }
    version
}

fn moment(state_ms: u64) -> Moment {
    Moment {
        instant: Instant::now(),
        state_ms,
    }
}

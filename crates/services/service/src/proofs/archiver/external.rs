//! What a node knows about an external archiver (`conclave audit archive`), and how that pauses pruning.

use super::{Archiver, TIMEOUT, pruning::set_gate, state_time_ms};
use crate::operations::OperationError;
use conclave_cluster::{
    apply::{CLUSTER_SETTINGS, PruningGate},
    command::AuditLimitAction,
    node::Cluster,
    state::StateView,
};
use std::io;
use tokio::time::Instant;

/// As in the alert ConclaveArchiveStopped, which allows for a daily run.
const RUN_AGE_MAX_MS: u64 = 26 * 60 * 60 * 1000;

impl Archiver {
    /// Closes the gate for an external archiver that has found a hole.
    pub async fn close_pruning_gate(cluster: &Cluster) -> Result<(), OperationError> {
        cluster.read_barrier(Instant::now() + TIMEOUT).await?;
        if cluster.state_machine_version() < CLUSTER_SETTINGS {
            let reason = "pruning can be paused only after all nodes have been upgraded";
            return Err(OperationError::Invalid(reason.to_owned()));
        }
        let gate = PruningGate::of(&cluster.view())?;
        match gate {
            // Setting it again would let the log grow further.
            Some(gate) if !gate.is_open => Ok(()),
            _ => set_gate(cluster, Some(0)).await,
        }
    }

    /// Removes the gate of a cluster whose nodes do not write the archive, because none would open it.
    pub async fn remove_pruning_gate(cluster: &Cluster) -> Result<(), OperationError> {
        let gate = PruningGate::of(&cluster.view())?;
        match gate {
            Some(_) => set_gate(cluster, None).await,
            None => Ok(()),
        }
    }

    /// Whether `prune-archived` waits at a closed gate. That is normal if a node writes the archive.
    pub fn is_pruning_gated(view: &StateView) -> io::Result<bool> {
        Ok(view.meta().retention.at_limit == AuditLimitAction::PruneArchived
            && PruningGate::of(view)?.is_some_and(|gate| !gate.is_open))
    }

    /// The date of an external archiver's last run, if that is recent and succeeded.
    pub fn recent_external_run_ms(view: &StateView) -> io::Result<Option<u64>> {
        let archived_count = view.audit_retention_state()?.unwrap_or_default().archived;
        // The progress in a backup is that of the former cluster's archiver.
        let restored_count = view.restore_points()?.last().map_or(0, |point| point.records);
        if archived_count <= restored_count || PruningGate::of(view)?.is_some() {
            return Ok(None);
        }
        // A run is audited, so the first entry that it left was logged during it.
        let Some(key) = view.audit_tree()?.record_of(archived_count)? else {
            return Ok(None);
        };
        let run_ms = view.audit_record(key)?.map(|record| record.time_ms);
        let run_ms = run_ms.filter(|run_ms| state_time_ms(view).saturating_sub(*run_ms) <= RUN_AGE_MAX_MS);
        Ok(view.calendar().date_bound_ms(run_ms))
    }
}

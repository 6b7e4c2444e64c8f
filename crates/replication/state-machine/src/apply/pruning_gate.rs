//! The gate that makes `prune-archived` wait until a node has read the entries back from the archive (rule 13).
//!
//! A bundle can disappear long after it was written. So a node opens the gate only when pruning is due, and that pruning closes
//! it again. A cluster whose nodes cannot read the archive has a gate only while an external archiver reports a hole.

use super::{
    audit_log,
    machine::{Machine, StepError},
};
use crate::{
    command::StepResult,
    state::{AUDIT_RETENTION_STATE_KEY, Rows, StateView, Table},
};
use serde::{Deserialize, Serialize};
use std::io;

/// The stored gate.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct PruningGate {
    /// The audit entries of the Raft entries before this index were read back.
    pub before: u64,
    pub is_open: bool,
    /// The log's size when the gate was last opened, or the limit was set.
    log_bytes: u64,
}

const PRUNING_GATE_KEY: &[u8] = b"pruning_gate";

impl PruningGate {
    /// Reads the gate, if the cluster has one.
    pub fn of(view: &StateView) -> io::Result<Option<Self>> {
        view.get(Table::Meta, PRUNING_GATE_KEY)
    }

    /// Whether a log of this size has outgrown the closed gate, so that secret reads are rejected.
    pub fn is_overdue(self, log_bytes: u64, limit_bytes: u64) -> bool {
        !self.is_open && log_bytes.saturating_sub(self.log_bytes.max(limit_bytes)) >= limit_bytes / 2
    }

    /// The first Raft entry whose audit entries must stay.
    pub(crate) fn first_retained_index(gate: Option<Self>, archived_before: u64) -> u64 {
        match gate {
            None => archived_before,
            Some(gate) if gate.is_open => archived_before.min(gate.before),
            Some(_) => 0,
        }
    }
}

pub(super) fn load(machine: &Machine<'_, '_>) -> io::Result<Option<PruningGate>> {
    machine.rows.get(Table::Meta, PRUNING_GATE_KEY)
}

/// Applies [`crate::command::Operation::GatePruning`].
pub(super) fn set(machine: &mut Machine<'_, '_>, before: Option<u64>) -> Result<StepResult, StepError> {
    match before {
        Some(before) => {
            let gate = PruningGate {
                before,
                is_open: before > 0,
                log_bytes: machine.meta.audit.bytes,
            };
            machine.rows.put(Table::Meta, PRUNING_GATE_KEY, &gate);
        }
        None => machine.rows.delete(Table::Meta, PRUNING_GATE_KEY),
    }
    // The last check for old entries may have found the gate closed.
    let mut retention_state = audit_log::retention_state(machine)?;
    if retention_state.keep_ms.is_some() {
        retention_state.look_ms = machine.now_ms();
        machine
            .rows
            .put(Table::Meta, AUDIT_RETENTION_STATE_KEY, &retention_state);
    }
    Ok(StepResult::Done)
}

pub(super) fn close(machine: &mut Machine<'_, '_>) -> io::Result<()> {
    if let Some(mut gate) = load(machine)?.filter(|gate| gate.is_open) {
        gate.is_open = false;
        machine.rows.put(Table::Meta, PRUNING_GATE_KEY, &gate);
    }
    Ok(())
}

/// Records the log's size, so that a lower limit rejects nothing while the nodes read the archive.
pub(super) fn note_new_limit(machine: &mut Machine<'_, '_>) -> io::Result<()> {
    if let Some(mut gate) = load(machine)? {
        gate.log_bytes = machine.meta.audit.bytes;
        machine.rows.put(Table::Meta, PRUNING_GATE_KEY, &gate);
    }
    Ok(())
}

/// Whether a full log has grown by half of its limit, plus `headroom_bytes`, behind the closed gate. Until then, waiting for the
/// gate rejects no request.
pub(super) fn is_overdue(machine: &Machine<'_, '_>, headroom_bytes: u64) -> io::Result<bool> {
    let (log_bytes, limit_bytes) = (machine.meta.audit.bytes, machine.meta.retention.limit_bytes);
    Ok(load(machine)?
        .is_some_and(|gate| gate.is_overdue(log_bytes.saturating_sub(headroom_bytes), limit_bytes)))
}

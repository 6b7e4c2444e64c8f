//! Operations on cluster-wide state: Raft IDs, members' join times, the state machine version and audit
//! retention.

use super::{
    audit_log::{self, AUDIT_LIMIT_BYTES_MIN},
    history,
    machine::{Machine, StepError},
    pruning_gate,
    state_machine_versions::{AUDIT_AGE, AUDIT_TREE, CLUSTER_SETTINGS, FETCH, IDENTITY_INDEX, KEY_USES},
    tree,
};
use crate::{
    audit::AuditTree,
    command::{
        AuditLimitAction, AuditRetention, Command, MetadataRead, Operation, Precondition, StepRejection,
        StepResult, VersionChange, VersionRef,
    },
    model::{Action, EndAction, SecretSettings},
    state::{
        AUDIT_RETENTION_STATE_KEY, AuditRetentionState, IDENTITIES_SINCE_KEY, JOIN_TIMES_KEY, JoinTimes,
        Meta, Rows, Table, Transaction,
    },
};
use conclave_raft::types::decode_membership;
use std::io;

/// Applies a membership: marks its Raft IDs as allocated, and sets the join time of each new member to the
/// current state time.
pub(super) fn apply_membership(
    rows: &mut Transaction<'_>,
    meta: &mut Meta,
    membership: &[u8],
) -> io::Result<()> {
    let Ok(membership) = decode_membership(membership) else {
        return Ok(());
    };
    let before: JoinTimes = rows.get(Table::Meta, JOIN_TIMES_KEY)?.unwrap_or_default();
    let join_time_ms = |raft_id: u64| before.get(&raft_id).copied().unwrap_or(meta.time_ms);
    let join_times: JoinTimes = membership
        .nodes()
        .map(|(id, _)| (*id, join_time_ms(*id)))
        .collect();
    rows.put(Table::Meta, JOIN_TIMES_KEY, &join_times);
    if let Some(highest) = membership.nodes().map(|(id, _)| *id).max() {
        meta.next_raft_id = meta.next_raft_id.max(highest.saturating_add(1));
    }
    Ok(())
}

/// The lowest state machine version that supports everything in a command. Older nodes cannot decode it.
/// Lists of identities do not count, because the node removes them if the version is too low.
pub fn min_version_of_command(command: &Command) -> u32 {
    let steps = command.guards.iter().chain(&command.steps);
    let first_rules = steps.map(|step| {
        let preconditions = step.preconditions.iter().map(min_version_of_precondition);
        let action_versions = step.audit.iter().map(|stub| match stub.history {
            Some(_) => CLUSTER_SETTINGS,
            None => min_version_of_action(stub.action),
        });
        let min_versions = preconditions.chain(action_versions);
        min_versions.fold(min_version_of_operation(&step.operation), u32::max)
    });
    first_rules.max().unwrap_or(1)
}

/// The lowest version that supports an action. Checked separately, because a denial or a metadata read can
/// name actions of newer operations.
fn min_version_of_action(action: Action) -> u32 {
    match action {
        Action::Get
        | Action::Info
        | Action::List
        | Action::Put
        | Action::CreateVersion
        | Action::Activate
        | Action::DeleteVersion
        | Action::Delete
        | Action::Restore
        | Action::Move
        | Action::Configure
        | Action::Reseal
        | Action::AuditRead
        | Action::Operate
        | Action::Login
        | Action::Prune => 1,
        Action::Grant | Action::Redeem | Action::Renew | Action::Refill | Action::Revoke => FETCH,
        Action::Use => KEY_USES,
    }
}

fn min_version_of_precondition(precondition: &Precondition) -> u32 {
    match precondition {
        Precondition::Absent { .. }
        | Precondition::Present { .. }
        | Precondition::AtRevision { .. }
        | Precondition::AtSealedRevision { .. }
        | Precondition::Available { .. } => 1,
        Precondition::ActiveIs { .. }
        | Precondition::Living { .. }
        | Precondition::Unchanged { .. }
        | Precondition::StillThere { .. } => FETCH,
        Precondition::StoreUnused { .. } => CLUSTER_SETTINGS,
    }
}

/// The lowest state machine version that supports an operation, including its options.
pub fn min_version_of_operation(operation: &Operation) -> u32 {
    match operation {
        Operation::Create { create, .. } => min_version_of_settings(&create.settings),
        Operation::Put(put) => {
            let settings = put.create.as_ref().map(|create| &create.settings);
            settings
                .map_or(1, min_version_of_settings)
                .max(put.on_end.map_or(1, min_version_of_end_action))
        }
        Operation::Configure { settings, .. } => settings.as_ref().map_or(1, min_version_of_settings),
        Operation::ConfigureVersion { on_end, .. } => on_end.map_or(1, min_version_of_end_action),
        Operation::ChangeVersions {
            change: VersionChange::UndeleteFor { .. },
            ..
        }
        | Operation::Disclose {
            which: VersionRef::Highest,
            ..
        }
        | Operation::Fetch { .. }
        | Operation::SetExpiry { .. }
        | Operation::ChangeKnownVersions { .. }
        | Operation::ResealValue { .. }
        | Operation::MapPlaces
        | Operation::Grant(_)
        | Operation::Redeem { .. }
        | Operation::Renew { .. }
        | Operation::Refill { .. }
        | Operation::Revoke { .. } => FETCH,
        Operation::Look(MetadataRead::KeyUses { .. } | MetadataRead::RepeatedReads { .. }) => KEY_USES,
        Operation::CorrectTime { .. } => CLUSTER_SETTINGS,
        Operation::KeepRoots => AUDIT_TREE,
        Operation::GatePruning { .. } | Operation::SetHistoryLimits { .. } => CLUSTER_SETTINGS,
        Operation::SetAuditAge { .. }
        | Operation::NoteArchived { .. }
        | Operation::SetAuditRetention(AuditRetention {
            at_limit: AuditLimitAction::PruneArchived,
            ..
        }) => AUDIT_AGE,
        Operation::Activate { .. }
        | Operation::ChangeVersions { .. }
        | Operation::Delete { .. }
        | Operation::Restore { .. }
        | Operation::Move { .. }
        | Operation::Disclose { .. }
        | Operation::Look(_)
        | Operation::Refuse(_)
        | Operation::Reseal { .. }
        | Operation::AllocateRaftId
        | Operation::RaiseRules { .. }
        | Operation::SetAuditRetention(_)
        | Operation::Tick => 1,
    }
}

fn min_version_of_settings(settings: &SecretSettings) -> u32 {
    min_version_of_end_action(settings.default_on_end)
}

fn min_version_of_end_action(end: EndAction) -> u32 {
    match end {
        EndAction::Disable | EndAction::Delete | EndAction::Destroy => 1,
        EndAction::DeleteFor { .. } => FETCH,
    }
}

/// Allocates a Raft ID that was never used.
pub(super) fn allocate_raft_id(machine: &mut Machine<'_, '_>) -> Result<StepResult, StepError> {
    let raft_id = machine.meta.next_raft_id;
    machine.meta.next_raft_id = raft_id
        .checked_add(1)
        .ok_or_else(|| StepRejection::Malformed("no Raft id is left".to_owned()))?;
    Ok(StepResult::RaftId(raft_id))
}

/// Raises the state machine version by one. A node that does not support the new version halts instead of
/// diverging.
pub(super) fn raise_state_machine_version(
    machine: &mut Machine<'_, '_>,
    version: u32,
) -> Result<StepResult, StepError> {
    let current = machine.meta.rules_version;
    if version == current {
        return Ok(StepResult::Done);
    }
    if Some(version) != current.checked_add(1) {
        return Err(StepRejection::Malformed("rules are raised by one version at a time".to_owned()).into());
    }
    machine.meta.rules_version = version;
    if version == AUDIT_TREE {
        tree::begin(machine)?;
    }
    if version == CLUSTER_SETTINGS {
        history::begin(machine);
    }
    if version == IDENTITY_INDEX {
        // Audit entries from before the index can have the current time.
        let since_ms = match machine.meta.audit.records {
            0 => 0,
            _ => machine.now_ms().saturating_add(1),
        };
        machine.rows.put(Table::Meta, IDENTITIES_SINCE_KEY, &since_ms);
    }
    Ok(StepResult::Done)
}

/// Sets the audit log's size limit and what happens at that limit.
pub(super) fn set_audit_retention(
    machine: &mut Machine<'_, '_>,
    retention: AuditRetention,
) -> Result<StepResult, StepError> {
    if retention.limit_bytes < AUDIT_LIMIT_BYTES_MIN {
        return Err(StepRejection::Malformed("the audit's limit is too low".to_owned()).into());
    }
    machine.meta.retention = retention;
    pruning_gate::note_new_limit(machine)?;
    Ok(StepResult::Done)
}

/// Sets how long audit entries are retained.
pub(super) fn set_audit_age(
    machine: &mut Machine<'_, '_>,
    keep_ms: Option<u64>,
) -> Result<StepResult, StepError> {
    let retention_state = AuditRetentionState {
        keep_ms,
        look_ms: machine.now_ms(),
        ..audit_log::retention_state(machine)?
    };
    machine
        .rows
        .put(Table::Meta, AUDIT_RETENTION_STATE_KEY, &retention_state);
    Ok(StepResult::Done)
}

/// Records how many audit entries are archived. The count never decreases.
pub(super) fn set_archived_count(
    machine: &mut Machine<'_, '_>,
    records: u64,
) -> Result<StepResult, StepError> {
    let tree = tree::stored_meta(machine)?;
    if records > tree.size {
        return Err(StepRejection::Malformed("the audit has fewer records".to_owned()).into());
    }
    let mut retention_state = audit_log::retention_state(machine)?;
    if records <= retention_state.archived {
        return Ok(StepResult::Done);
    }
    retention_state.archived = records;
    let stored_tree = AuditTree::new(&*machine.rows, &tree);
    let next_index = if machine.block.is_some() {
        stored_tree.entry_of(records)?
    } else {
        stored_tree.record_of(records)?.map(|next| next.index)
    };
    retention_state.archived_before = match next_index {
        Some(index) => index,
        None if records == tree.size => machine.position.index,
        // The next audit entry was pruned unarchived, under an earlier retention setting, so its position is
        // unknown.
        None => retention_state.archived_before,
    };
    machine
        .rows
        .put(Table::Meta, AUDIT_RETENTION_STATE_KEY, &retention_state);
    Ok(StepResult::Done)
}

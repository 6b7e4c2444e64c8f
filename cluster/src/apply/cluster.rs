//! Operations on cluster-wide state: Raft IDs, members' join times, the state machine version and audit
//! retention.

use super::{
    audit_log::{self, AUDIT_LIMIT_BYTES_MIN},
    machine::{Machine, StepError},
    rules::{AUDIT_AGE, AUDIT_TREE, FETCH},
    tree,
};
use crate::{
    audit::AuditTree,
    command::{
        AtAuditLimit, AuditRetention, Command, Done, Operation, Precondition, Refusal, VersionChange, Which,
    },
    model::{Action, EndAction, SecretSettings},
    state::{
        AUDIT_KEEPING_KEY, AUDIT_TREE_KEY, AuditKeeping, AuditTreeMeta, JOINED_KEY, JoinTimes, Meta, Rows,
        Table, Transaction,
    },
};
use conclave_raft::types::decode_membership;
use std::io;

/// Applies a membership: marks its Raft IDs as allocated, and sets the join time of each new member to the
/// current state time.
pub(super) fn note_members(rows: &mut Transaction<'_>, meta: &mut Meta, membership: &[u8]) -> io::Result<()> {
    let Ok(membership) = decode_membership(membership) else {
        return Ok(());
    };
    let before: JoinTimes = rows.get(Table::Meta, JOINED_KEY)?.unwrap_or_default();
    let came = |raft_id: u64| before.get(&raft_id).copied().unwrap_or(meta.time_ms);
    let joined: JoinTimes = membership.nodes().map(|(id, _)| (*id, came(*id))).collect();
    rows.put(Table::Meta, JOINED_KEY, &joined);
    if let Some(highest) = membership.nodes().map(|(id, _)| *id).max() {
        meta.next_raft_id = meta.next_raft_id.max(highest.saturating_add(1));
    }
    Ok(())
}

/// The lowest state machine version that supports everything in a command. Older nodes cannot decode it.
pub fn first_rules_of_command(command: &Command) -> u32 {
    let steps = command.guards.iter().chain(&command.steps);
    let first_rules = steps.map(|step| {
        let preconditions = step.preconditions.iter().map(first_rules_of_precondition);
        let recorded = step.audit.iter().map(|stub| first_rules_of_action(stub.action));
        let said = preconditions.chain(recorded);
        said.fold(first_rules(&step.operation), u32::max)
    });
    first_rules.max().unwrap_or(1)
}

/// The lowest version that supports an action. Checked separately, because a denial or a metadata read can
/// name actions of newer operations.
fn first_rules_of_action(action: Action) -> u32 {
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
    }
}

fn first_rules_of_precondition(precondition: &Precondition) -> u32 {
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
    }
}

/// The lowest state machine version that supports an operation, including its options.
pub fn first_rules(operation: &Operation) -> u32 {
    match operation {
        Operation::Create { create, .. } => of_settings(&create.settings),
        Operation::Put(put) => {
            let settings = put.create.as_ref().map(|create| &create.settings);
            settings.map_or(1, of_settings).max(put.on_end.map_or(1, of_end))
        }
        Operation::Configure { settings, .. } => settings.as_ref().map_or(1, of_settings),
        Operation::ConfigureVersion { on_end, .. } => on_end.map_or(1, of_end),
        Operation::ChangeVersions {
            change: VersionChange::UndeleteFor { .. },
            ..
        }
        | Operation::Disclose {
            which: Which::Highest,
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
        Operation::KeepRoots => AUDIT_TREE,
        Operation::SetAuditAge { .. }
        | Operation::NoteArchived { .. }
        | Operation::SetAuditRetention(AuditRetention {
            at_limit: AtAuditLimit::PruneArchived,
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

fn of_settings(settings: &SecretSettings) -> u32 {
    of_end(settings.default_on_end)
}

fn of_end(end: EndAction) -> u32 {
    match end {
        EndAction::Disable | EndAction::Delete | EndAction::Destroy => 1,
        EndAction::DeleteFor { .. } => FETCH,
    }
}

/// Allocates a Raft ID that was never used.
pub(super) fn allocate_raft_id(machine: &mut Machine<'_, '_>) -> Result<Done, StepError> {
    let raft_id = machine.meta.next_raft_id;
    machine.meta.next_raft_id = raft_id
        .checked_add(1)
        .ok_or_else(|| Refusal::Malformed("no Raft id is left".to_owned()))?;
    Ok(Done::RaftId(raft_id))
}

/// Raises the state machine version by one. A node that does not support the new version halts instead of
/// diverging.
pub(super) fn raise_rules(machine: &mut Machine<'_, '_>, version: u32) -> Result<Done, StepError> {
    let current = machine.meta.rules_version;
    if version == current {
        return Ok(Done::Done);
    }
    if Some(version) != current.checked_add(1) {
        return Err(Refusal::Malformed("rules are raised by one version at a time".to_owned()).into());
    }
    machine.meta.rules_version = version;
    if version == AUDIT_TREE {
        tree::begin(machine)?;
    }
    Ok(Done::Done)
}

/// Sets the audit log's size limit and what happens at that limit.
pub(super) fn set_audit_retention(
    machine: &mut Machine<'_, '_>,
    retention: AuditRetention,
) -> Result<Done, StepError> {
    if retention.limit_bytes < AUDIT_LIMIT_BYTES_MIN {
        return Err(Refusal::Malformed("the audit's limit is too low".to_owned()).into());
    }
    machine.meta.retention = retention;
    Ok(Done::Done)
}

/// Sets how long audit entries are retained.
pub(super) fn set_audit_age(machine: &mut Machine<'_, '_>, keep_ms: Option<u64>) -> Result<Done, StepError> {
    let keeping = AuditKeeping {
        keep_ms,
        look_ms: machine.now_ms(),
        ..audit_log::keeping(machine)?
    };
    machine.rows.put(Table::Meta, AUDIT_KEEPING_KEY, &keeping);
    Ok(Done::Done)
}

/// Records how many audit entries are archived. The count never decreases.
pub(super) fn note_archived(machine: &mut Machine<'_, '_>, records: u64) -> Result<Done, StepError> {
    let tree: AuditTreeMeta = machine.rows.get(Table::Meta, AUDIT_TREE_KEY)?.unwrap_or_default();
    if records > tree.size {
        return Err(Refusal::Malformed("the audit has fewer records".to_owned()).into());
    }
    let mut keeping = audit_log::keeping(machine)?;
    if records <= keeping.archived {
        return Ok(Done::Done);
    }
    keeping.archived = records;
    let next = AuditTree::new(&*machine.rows, &tree).record_of(records)?;
    keeping.archived_before = match next {
        Some(next) => next.index,
        None if records == tree.size => machine.position.index,
        // The next audit entry was pruned unarchived, under an earlier retention setting, so its position is
        // unknown.
        None => keeping.archived_before,
    };
    machine.rows.put(Table::Meta, AUDIT_KEEPING_KEY, &keeping);
    Ok(Done::Done)
}

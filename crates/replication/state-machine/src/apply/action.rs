//! Checks that a step's operation matches the action in its audit entry, so that a deletion or a secret read
//! cannot be audited as a metadata read. The caller's identity is encrypted and cannot be checked here.

use super::state_machine_versions::{FETCH, KEY_USES};
use crate::{
    command::{MetadataRead, Operation, VersionChange},
    model::Action,
};

/// If `action` is not allowed for `operation` at this state machine version, returns the action to audit
/// instead.
pub(super) fn corrected_action(action: Action, operation: &Operation, rules: u32) -> Option<Action> {
    // Only the state machine itself writes `Prune` entries.
    let fits = action != Action::Prune
        && (matches!(operation, Operation::Refuse(_)) || allowed_actions(operation).contains(&action));
    // A key's metadata is read from the local state, because all its versions may not fit in a response.
    let reads_key_metadata = rules >= KEY_USES
        && action == Action::Info
        && matches!(operation, Operation::Look(MetadataRead::Store(_)));
    // The revocation of a certificate is a new engine record.
    let stores_revocation = rules >= KEY_USES
        && action == Action::Revoke
        && matches!(operation, Operation::Grant(grant) if grant.store.holds_engine_records());
    let is_allowed = fits || reads_key_metadata || stores_revocation;
    (rules >= FETCH && !is_allowed).then(|| allowed_actions(operation)[0])
}

/// The actions that an operation's audit entry may name, the usual one first. A denial may name any action.
pub(super) fn allowed_actions(operation: &Operation) -> &'static [Action] {
    use Action::{
        Activate, AuditRead, Configure, CreateVersion, Delete, DeleteVersion, Get, Grant, Info, List, Login,
        Move, Operate, Put, Redeem, Refill, Renew, Reseal, Restore, Revoke, Use,
    };
    match operation {
        Operation::Disclose { .. } => &[Get, Use],
        Operation::Fetch { .. } => &[Get],
        Operation::Look(MetadataRead::Secret(_)) => &[Info, AuditRead],
        // `Get`: another step released a value from this mount by redeeming a lease that held it.
        Operation::Look(MetadataRead::Store(_)) => &[List, Get],
        Operation::Look(MetadataRead::Other | MetadataRead::Several { .. }) => {
            &[Operate, AuditRead, Info, List, Login]
        }
        Operation::Look(MetadataRead::KeyUses { .. }) => &[Use],
        Operation::Look(MetadataRead::RepeatedReads { .. }) => &[Get],
        Operation::Put(_) => &[Put, CreateVersion],
        Operation::Create { .. } => &[Put, CreateVersion, Configure],
        // These can also be part of a put.
        Operation::Configure { .. } | Operation::ConfigureVersion { .. } | Operation::SetExpiry { .. } => {
            &[Configure, Put, CreateVersion]
        }
        Operation::Activate { .. } => &[Activate],
        Operation::ChangeVersions { change, .. } | Operation::ChangeKnownVersions { change, .. } => {
            match change {
                VersionChange::Delete { .. } | VersionChange::Destroy => &[DeleteVersion],
                VersionChange::Disable => &[Configure],
                VersionChange::Enable | VersionChange::Undelete | VersionChange::UndeleteFor { .. } => {
                    &[Restore, Configure]
                }
            }
        }
        Operation::Delete { .. } => &[Delete],
        Operation::Restore { .. } => &[Restore],
        Operation::Move { .. } => &[Move],
        Operation::Reseal { .. } | Operation::ResealValue { .. } => &[Reseal],
        Operation::Grant(_) => &[Grant, Login],
        Operation::Redeem { .. } => &[Redeem],
        Operation::Renew { .. } => &[Renew],
        Operation::Refill { .. } => &[Refill],
        Operation::Revoke { .. } => &[Revoke],
        Operation::NoteArchived { .. } | Operation::KeepRoots => &[AuditRead, Operate],
        Operation::SetAuditRetention(_)
        | Operation::SetAuditAge { .. }
        | Operation::CorrectTime { .. }
        | Operation::AllocateRaftId
        | Operation::RaiseRules { .. }
        | Operation::Tick
        | Operation::MapPlaces
        | Operation::GatePruning { .. }
        | Operation::SetHistoryLimits { .. }
        | Operation::Refuse(_) => &[Operate],
    }
}

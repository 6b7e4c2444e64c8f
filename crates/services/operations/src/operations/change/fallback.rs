//! Decides which version becomes active when the active one is disabled or deleted, and when it is restored.

use crate::operations::results::DELETED_BY_USER;
use conclave_cluster::{
    command::{SecretView, VersionChange, VersionView},
    model::{Version, VersionState},
};

/// The version that becomes active when `change` is applied to `target`, if that is a different one.
/// `was_active`: `target` was active until it was hidden.
pub(super) fn next_active(
    secret: &SecretView,
    target: &VersionView,
    change: VersionChange,
    was_active: bool,
) -> Option<Version> {
    let active = secret.active?;
    let is_enabled = |version: &VersionView| version.state == VersionState::Enabled;
    let is_back = is_enabled_by(change, target);
    if is_back == is_enabled(target) {
        return None;
    }
    let others = || {
        secret
            .versions
            .iter()
            .filter(|version| version.version != target.version && is_enabled(version))
    };
    let next_lower = others()
        .map(|version| version.version)
        .filter(|version| *version < active)
        .max();
    if !is_back {
        // Hiding another version never changes the active one, even if that is hidden too.
        return next_lower.filter(|_| target.version == active);
    }
    let is_read = others().any(|version| version.version == active);
    let is_hidden_in_vault = secret
        .versions
        .iter()
        .any(|version| version.version == active && version.state == DELETED_BY_USER);
    let returns = target.version > active && was_active;
    let steps_in =
        target.version < active && next_lower < Some(target.version) && !is_read && !is_hidden_in_vault;
    (returns || steps_in).then_some(target.version)
}

/// Whether a version is enabled after a change.
pub(super) fn is_enabled_by(change: VersionChange, version: &VersionView) -> bool {
    match change {
        VersionChange::Enable => true,
        VersionChange::Undelete | VersionChange::UndeleteFor { .. } => {
            matches!(
                version.state,
                VersionState::Enabled | VersionState::Deleted { .. }
            )
        }
        VersionChange::Disable | VersionChange::Delete { .. } | VersionChange::Destroy => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use conclave_cluster::model::{Ciphertext, EndAction, NumberRanges, SecretId, SecretSettings};

    fn version(number: u32, state: VersionState) -> VersionView {
        VersionView {
            version: Version::new(number).unwrap(),
            state,
            made_ms: 0,
            changed_ms: 0,
            expires_ms: None,
            disclosures_left: None,
            on_end: EndAction::Disable,
            metadata: None,
        }
    }

    fn secret(active: u32, states: &[VersionState]) -> SecretView {
        let versions: Vec<VersionView> = (1..).zip(states).map(|(n, state)| version(n, *state)).collect();
        let mut used = NumberRanges::default();
        versions.iter().for_each(|version| used.insert(version.version));
        SecretView {
            secret: SecretId([1; 16]),
            place: None,
            name: Ciphertext::nothing(),
            metadata: None,
            settings: SecretSettings::default(),
            made_ms: 0,
            changed_ms: 0,
            active: Version::new(active),
            revision: 1,
            sealed_revision: 1,
            restorable_until_ms: None,
            used,
            versions,
        }
    }

    #[test]
    fn readers_fall_back_while_the_newest_version_is_hidden() {
        use VersionChange::{Destroy, Disable, Enable, Undelete};
        use VersionState::{Deleted, Destroyed, Disabled, Enabled};
        const DELETED: VersionState = Deleted { until_ms: Some(9) };
        let delete = VersionChange::Delete {
            recoverable_ms: Some(1),
        };
        for (active, states, changed, change, was_active, then) in [
            (3, [Enabled, Enabled, Enabled], 3, Disable, false, Some(2)),
            (3, [Enabled, Disabled, Enabled], 3, delete, false, Some(1)),
            (3, [Disabled, DELETED, Enabled], 3, Destroy, false, None),
            (3, [Enabled, Enabled, Enabled], 1, Disable, false, None),
            // Version 3 is staged and was never active.
            (2, [Enabled, Enabled, Enabled], 2, Disable, false, Some(1)),
            (2, [Disabled, Enabled, Enabled], 2, Disable, false, None),
            (2, [Enabled, Enabled, Disabled], 3, Enable, false, None),
            // Version 3 was active before it was hidden.
            (2, [Enabled, Enabled, Disabled], 3, Enable, true, Some(3)),
            (2, [Enabled, Enabled, DELETED], 3, Undelete, true, Some(3)),
            (2, [Disabled, Enabled, Enabled], 1, Enable, true, None),
            // All versions are hidden, and a user brings back an older one.
            (3, [Disabled, DELETED, Disabled], 2, Undelete, false, Some(2)),
            (3, [Disabled, Enabled, Disabled], 1, Enable, false, None),
            (3, [Enabled, Destroyed, DELETED], 3, Undelete, false, None),
            // The active version was hidden without a fallback, and stays active.
            (3, [Enabled, Enabled, DELETED], 1, Disable, false, None),
            (3, [Disabled, Disabled, DELETED_BY_USER], 1, Enable, false, None),
            (3, [Enabled, Enabled, Enabled], 3, Enable, false, None),
        ] {
            let secret = secret(active, &states);
            let changed = &secret.versions[changed - 1];
            let next = next_active(&secret, changed, change, was_active);
            assert_eq!(next.map(Version::get), then, "{active} {states:?} {change:?}");
        }
    }
}

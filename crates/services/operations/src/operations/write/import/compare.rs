//! Compares a secret on the source server of an import with its local copy. In names and messages, "there" is
//! the source and "here" is this cluster.
//!
//! A copy that was not changed locally follows the source: new versions, deletions and settings. A local
//! change is a conflict, and so is a differing value that was not imported from this source.
//!
//! Invariant: a value that was destroyed at the source is only soft-deleted here. Otherwise, emptying the old
//! server after a migration would lose the last copy.

use super::{ImportedSecret, ImportedState, ImportedVersion, ImportedVersions, undeletion::UndeletionMark};
use crate::operations::change::USER_DELETION;
use conclave_catalog::metadata::{SecretMetadata, VersionMetadata};
use conclave_cluster::{
    command::VersionChange,
    model::{NumberRanges, SecretId, SecretSettings, ValueDigest, Version, VersionState},
};
use conclave_types::plaintext::{self, Plaintext};
use serde::Serialize;
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;

/// The local secret.
pub(super) struct LocalSecret {
    pub(super) secret: SecretId,
    pub(super) revision: u64,
    /// Its metadata, without the mark.
    pub(super) metadata: SecretMetadata,
    pub(super) undeletion_mark: Option<UndeletionMark>,
    pub(super) settings: SecretSettings,
    pub(super) active: Option<Version>,
    /// All version numbers that it ever used.
    pub(super) used_numbers: NumberRanges,
    /// Its versions. Destroyed ones may be missing.
    pub(super) versions: BTreeMap<Version, LocalVersion>,
}

/// A version of the local secret.
pub(super) struct LocalVersion {
    pub(super) state: VersionState,
    pub(super) expires_ms: Option<u64>,
    pub(super) metadata: VersionMetadata,
    pub(super) digest: Option<ValueDigest>,
}

/// The differences between the source and the local secret.
#[derive(Default, PartialEq, Debug)]
pub(super) struct Comparison {
    /// Versions that do not exist locally. The active one is last, so that an interrupted import is
    /// recognizable.
    pub(super) missing: Vec<Version>,
    /// For an unversioned source: its value has changed or has not been imported yet.
    pub(super) is_another: bool,
    /// Versions that exist locally, but cannot be compared until their values are sent. A readable version
    /// that is marked as undeleted is a conflict, and is both here and in `missing`, even if its number is used.
    pub(super) unsure: Vec<Version>,
    /// Whether the version that is marked as undeleted is no longer readable at the source.
    pub(super) is_mark_obsolete: bool,
    /// Versions to mark as imported because their values match, or whose description changed at the source.
    pub(super) versions_to_mark: Vec<Version>,
    /// State changes to copy from the source: hiding or restoring a version. Active versions are last.
    pub(super) state_changes: Vec<(Version, VersionChange)>,
    /// The version to activate, because the source hid the locally active one or restored this one.
    pub(super) new_active: Option<Version>,
    /// Versions whose numbers are used locally, but whose values can be recovered only at the source.
    pub(super) only_numbers: Vec<Version>,
    /// Whether the metadata and version settings are to be copied from the source.
    pub(super) copies_metadata: bool,
    /// The conflicts, as messages.
    pub(super) differences: Vec<String>,
}

impl Comparison {
    /// `deleted_numbers` has the version numbers of deleted secrets of the same name. `has_value` checks a
    /// value against a digest. `now_ms` is state time.
    pub(super) fn new(
        source: &ImportedSecret,
        local: Option<&LocalSecret>,
        deleted_numbers: &NumberRanges,
        now_ms: u64,
        has_value: impl Fn(&Plaintext, &ValueDigest) -> bool,
    ) -> Self {
        let mut comparison = Self::default();
        match (&source.versions, local) {
            (ImportedVersions::Only(_), None) if deleted_numbers.is_empty() => comparison.is_another = true,
            (ImportedVersions::Only(_), None) => comparison.add_conflict("it was deleted here"),
            (ImportedVersions::Only(version), Some(local)) => {
                comparison.compare_unversioned(version, local, has_value)
            }
            (ImportedVersions::Numbered(versions), None) => {
                comparison.missing = versions.keys().copied().collect();
            }
            (ImportedVersions::Numbered(versions), Some(local)) => {
                for (number, version) in versions {
                    comparison.compare_version(*number, version, local, now_ms, &has_value);
                }
                comparison.report_local_only(&source.source, versions, local);
                comparison.compare_active(source.active, versions, local);
            }
        }
        comparison.report_deleted_secret_versions(deleted_numbers);
        comparison
            .missing
            .sort_by_key(|number| (Some(*number) == source.active, *number));
        match local {
            None => comparison.copies_metadata = true,
            // An unversioned source has no metadata, so keep what another source provided.
            Some(local) if matches!(&source.versions, ImportedVersions::Only(only) if local.is_copy_of_another(only)) =>
                {}
            Some(local) => {
                let is_active = |version: Version| [local.active, source.active].contains(&Some(version));
                comparison
                    .state_changes
                    .sort_by_key(|(version, _)| is_active(*version));
                comparison.compare_metadata(source, local);
            }
        }
        comparison
    }

    fn add_conflict(&mut self, reason: impl Into<String>) {
        self.differences.push(reason.into());
    }

    fn compare_unversioned(
        &mut self,
        source: &ImportedVersion,
        local: &LocalSecret,
        has_value: impl Fn(&Plaintext, &ValueDigest) -> bool,
    ) {
        let Some(active) = local.active.and_then(|active| local.versions.get(&active)) else {
            return match local.used_numbers.is_empty() {
                true => self.is_another = true,
                false => self.add_conflict("its value was deleted here"),
            };
        };
        let is_same = source.value.as_ref().zip(active.digest.as_ref());
        let is_same = is_same.is_some_and(|(value, digest)| has_value(value, digest));
        if is_hidden(active.state) {
            // A user deleted it locally, so the source's value is irrelevant.
            self.add_conflict("its value is deleted here");
        } else if is_same {
            // The values match, so their origin is irrelevant.
        } else if active.metadata.imported.is_empty() {
            self.add_conflict("it has another value here");
        } else if local.is_copy_of_another(source) {
            self.add_conflict("it has another value here, which was copied from elsewhere");
        } else {
            self.is_another = true;
        }
    }

    fn compare_version(
        &mut self,
        number: Version,
        source: &ImportedVersion,
        local: &LocalSecret,
        now_ms: u64,
        has_value: impl Fn(&Plaintext, &ValueDigest) -> bool,
    ) {
        let is_readable = source.state == ImportedState::Enabled;
        let is_marked = local.undeletion_mark == Some(UndeletionMark::new(number, source));
        self.is_mark_obsolete |= is_marked && !is_readable;
        if is_marked && is_readable {
            self.missing.push(number);
            self.unsure.push(number);
            self.add_conflict(format!(
                "version {number} was deleted at the source, and an interrupted import may have left it readable \
                 there; delete it there, or repeat the import with --undelete DIR"
            ));
            return;
        }
        if !local.used_numbers.contains(number) {
            self.missing.push(number);
            return;
        }
        let local_version = local.versions.get(&number);
        let local_version = local_version.filter(|version| version.state != VersionState::Destroyed);
        let Some(local_version) = local_version else {
            if is_readable {
                self.add_conflict(format!(
                    "version {number} has no value here, but is readable at the source"
                ));
            } else if source.state != ImportedState::Destroyed {
                self.only_numbers.push(number);
            }
            return;
        };
        let is_copy = !source.written.is_empty() && local_version.metadata.imported == source.written;
        if !is_readable {
            self.handle_hidden_at_source(number, source.state, local_version, is_copy);
            return;
        }
        match (&source.value, &local_version.digest) {
            _ if is_copy => {}
            (None, _) => self.unsure.push(number),
            (Some(value), Some(digest)) if has_value(value, digest) => self.versions_to_mark.push(number),
            (Some(_), _) => {
                self.add_conflict(format!("version {number} has another value here"));
                return;
            }
        }
        let has_ended = local_version
            .expires_ms
            .is_some_and(|expires_ms| expires_ms <= now_ms);
        // An undelete restarts Vault's `delete_version_after`, so a restored version takes the source's expiry.
        // A version that expired here is not marked as hidden, because no import had to hide it.
        let is_renewed = has_ended
            && local_version.state == EXPIRED
            && local_version.metadata.changed_ms == 0
            && source.expires_ms.is_none_or(|expires_ms| expires_ms > now_ms);
        let follows_source = local_version.metadata.hidden_there && !is_hidden_by_user(local_version.state);
        let is_restored = is_renewed || follows_source && is_hidden(local_version.state);
        if is_copy && !is_restored && local_version.expires_ms != source.expires_ms {
            self.add_conflict(format!("version {number} has a different expiry time here"));
        } else if is_copy && (is_renewed || follows_source) {
            self.state_changes.push((number, VersionChange::Enable));
        } else if is_hidden(local_version.state) && !has_ended {
            self.add_conflict(format!(
                "version {number} is deleted or disabled here, but not at the source"
            ));
        }
        if local_version.metadata.description != source.description {
            self.handle_description_mismatch(number, &local_version.metadata, is_copy);
        }
    }

    /// Handles a differing description. A readable source version's description is copied whenever the
    /// version is marked or restored.
    fn handle_description_mismatch(&mut self, number: Version, local: &VersionMetadata, is_copy: bool) {
        let is_set_locally = match is_copy {
            true => local.changed_ms > 0,
            false => !local.description.is_empty(),
        };
        if is_set_locally {
            self.add_conflict(format!("version {number} has another description here"));
        } else if is_copy && !local.hidden_there {
            self.versions_to_mark.push(number);
        }
    }

    /// Handles a version that has a value locally and is unreadable at the source.
    fn handle_hidden_at_source(
        &mut self,
        number: Version,
        source_state: ImportedState,
        local: &LocalVersion,
        is_copy: bool,
    ) {
        match change_to_hide(source_state, local.state) {
            _ if !is_copy => self.add_conflict(format!(
                "version {number} has a value here, but is not readable at the source"
            )),
            Some(_) if local.metadata.hidden_there && !is_hidden(local.state) => {
                self.add_conflict(format!(
                    "version {number} was restored here, but not at the source"
                ));
            }
            Some(change) => self.state_changes.push((number, change)),
            None => {}
        }
    }

    /// Reports versions of a locally deleted secret. A number is never reused, and the deletion must not be
    /// undone.
    fn report_deleted_secret_versions(&mut self, deleted_numbers: &NumberRanges) {
        let numbers = self
            .missing
            .iter()
            .filter(|number| deleted_numbers.contains(**number));
        let numbers: Vec<String> = numbers.map(Version::to_string).collect();
        if !numbers.is_empty() {
            let versions = numbers.join(", ");
            self.add_conflict(format!("it was deleted here, and version {versions} with it"));
        }
    }

    /// Reports versions that exist only locally. Imported ones are fine: the source has just stopped
    /// retaining them.
    fn report_local_only(
        &mut self,
        source: &str,
        source_versions: &BTreeMap<Version, ImportedVersion>,
        local: &LocalSecret,
    ) {
        let local_only = local.versions.iter().filter(|(number, version)| {
            version.state != VersionState::Destroyed
                && !version.metadata.imported.starts_with(source)
                && !source_versions.contains_key(number)
        });
        let local_only: Vec<String> = local_only.map(|(number, _)| number.to_string()).collect();
        if !local_only.is_empty() {
            self.add_conflict(format!("only here: version {}", local_only.join(", ")));
        }
    }

    fn compare_active(
        &mut self,
        source_active: Option<Version>,
        versions: &BTreeMap<Version, ImportedVersion>,
        local: &LocalSecret,
    ) {
        let Some(active) = source_active.filter(|active| local.active != Some(*active)) else {
            return;
        };
        let has_state_change = |version: Version, comes_back: bool| {
            let is_it = |(number, change): &(Version, VersionChange)| {
                *number == version && (*change == VersionChange::Enable) == comes_back
            };
            self.state_changes.iter().any(is_it)
        };
        let is_hidden_at_source = |number: Version| {
            let version = versions.get(&number);
            version.is_some_and(|version| version.state != ImportedState::Enabled)
        };
        // An expiry does not change the active version, so after one the local choice is a user's.
        let was_hidden_by_import = local
            .versions
            .get(&active)
            .is_some_and(|version| version.metadata.hidden_there);
        if self.missing.contains(&active) {
            // It is activated when it is created.
        } else if is_hidden_at_source(active) && local.active.is_some_and(is_hidden_at_source) {
            // Readers get nothing on either side, and a hidden version cannot be activated.
        } else if local
            .active
            .is_some_and(|local_active| has_state_change(local_active, false))
            || was_hidden_by_import && has_state_change(active, true)
        {
            self.new_active = Some(active);
        } else {
            let pair = local.versions.get(&active).zip(versions.get(&active));
            let is_copy = pair.is_some_and(|(local, source)| {
                !source.written.is_empty() && local.metadata.imported == source.written
            });
            let is_same_value = is_copy || self.versions_to_mark.contains(&active);
            let local_active = match local.active {
                None => "no version".to_owned(),
                Some(version) => format!("version {version}"),
            };
            // If the secret was deleted and recreated at the source, this number has an old value locally.
            let advice = match is_same_value {
                true => "see `conclave secret activate`",
                false => {
                    "do not activate it before comparing the values: the secret may have been recreated at the source"
                }
            };
            self.add_conflict(format!(
                "{local_active} is active here, version {active} there ({advice})"
            ));
        }
    }

    fn compare_metadata(&mut self, source: &ImportedSecret, local: &LocalSecret) {
        let (source_fields, local_fields) = (
            CopiedFields::new(&source.metadata, &source.settings),
            CopiedFields::new(&local.metadata, &local.settings),
        );
        let is_unfinished = local.metadata.imported == UNFINISHED;
        if source_fields == local_fields && !is_unfinished {
            return;
        }
        if is_unfinished || local.metadata.imported == local_fields.fingerprint() || local.has_no_metadata() {
            self.copies_metadata = true;
        } else if source_fields.said == local_fields.said {
            self.add_conflict("it has different version settings here");
        } else {
            self.add_conflict("its metadata is not the same here");
        }
    }
}

impl LocalSecret {
    /// Whether its active version was imported from another source than this unversioned value.
    fn is_copy_of_another(&self, only: &ImportedVersion) -> bool {
        let active = self.active.and_then(|active| self.versions.get(&active));
        let import_marker = active.map_or("", |active| active.metadata.imported.as_str());
        !import_marker.is_empty() && import_marker != only.written
    }

    /// Whether it never had metadata or settings. The version limit is ignored, because the first write sets
    /// it.
    fn has_no_metadata(&self) -> bool {
        let settings = SecretSettings {
            keep_versions: None,
            ..self.settings.clone()
        };
        self.metadata.is_empty() && settings == SecretSettings::default()
    }
}

/// The state after `delete_version_after`. A user's deletion has an `until_ms`, and keeps it when the version expires.
const EXPIRED: VersionState = VersionState::Deleted { until_ms: None };

/// The marker of a secret whose import is incomplete.
pub(super) const UNFINISHED: &str = "unfinished";

/// The metadata and version settings that an import copies.
#[derive(PartialEq, Serialize)]
pub(super) struct CopiedFields<'a> {
    said: CopiedMetadata<'a>,
    settings: &'a SecretSettings,
}

#[derive(PartialEq, Serialize)]
struct CopiedMetadata<'a> {
    description: &'a str,
    tags: &'a [String],
    kind: &'a str,
    custom: &'a BTreeMap<String, String>,
    keep_versions: Option<u32>,
    check_and_set_required: bool,
}

impl<'a> CopiedFields<'a> {
    pub(super) fn new(metadata: &'a SecretMetadata, settings: &'a SecretSettings) -> Self {
        Self {
            said: CopiedMetadata {
                description: &metadata.description,
                tags: &metadata.tags,
                kind: &metadata.kind,
                custom: &metadata.custom,
                keep_versions: metadata.keep_versions,
                check_and_set_required: metadata.check_and_set_required,
            },
            settings,
        }
    }

    /// A hash that shows later whether they were changed locally.
    pub(super) fn fingerprint(&self) -> String {
        let hash = Sha256::digest(&*plaintext::json(self));
        hex::encode(&hash[..16])
    }
}

fn is_hidden(state: VersionState) -> bool {
    state != VersionState::Enabled
}

/// Whether a user may have hidden the version, whatever its mark says. An import deletes without a time limit, and
/// deletes a disabled version whoever disabled it.
fn is_hidden_by_user(state: VersionState) -> bool {
    match state {
        VersionState::DeletedDisabled { .. } => true,
        VersionState::Deleted { until_ms } => until_ms.is_some_and(|until_ms| until_ms < u64::MAX),
        VersionState::Enabled | VersionState::Disabled | VersionState::Destroyed => false,
    }
}

/// The reversible change that makes a local version as unreadable as it is at the source.
fn change_to_hide(source_state: ImportedState, local_state: VersionState) -> Option<VersionChange> {
    match (source_state, local_state) {
        (
            ImportedState::Destroyed | ImportedState::Deleted | ImportedState::Recoverable,
            VersionState::Enabled | VersionState::Disabled,
        ) => Some(USER_DELETION),
        (ImportedState::Disabled, VersionState::Enabled) => Some(VersionChange::Disable),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use conclave_cluster::model::EndAction;

    fn number(number: u32) -> Version {
        Version::new(number).unwrap()
    }

    fn source_secret(active: u32, versions: &[(u32, ImportedState, Option<&str>)]) -> ImportedSecret {
        let versions = versions.iter().map(|&(version, state, value)| {
            let version_there = ImportedVersion {
                written: format!("at {version}"),
                state,
                value: value.map(|value| Plaintext::new(value.into())),
                description: String::new(),
                expires_ms: None,
                on_end: EndAction::Delete,
            };
            (number(version), version_there)
        });
        ImportedSecret {
            source: "at ".to_owned(),
            active: Version::new(active),
            metadata: SecretMetadata::default(),
            settings: SecretSettings::default(),
            versions: ImportedVersions::Numbered(versions.collect()),
        }
    }

    /// Each version has its state, its import marker and the first byte of its value.
    fn local_secret(active: u32, versions: &[(u32, VersionState, &str, u8)]) -> LocalSecret {
        let mut used_numbers = NumberRanges::default();
        let versions = versions.iter().map(|&(version, state, imported, value)| {
            used_numbers.insert(number(version));
            let present = LocalVersion {
                state,
                expires_ms: None,
                metadata: VersionMetadata {
                    imported: imported.to_owned(),
                    ..VersionMetadata::default()
                },
                digest: Some(ValueDigest {
                    key: 1,
                    mac: [value; 32],
                }),
            };
            (number(version), present)
        });
        let versions = versions.collect();
        LocalSecret {
            secret: SecretId([1; 16]),
            revision: 1,
            metadata: SecretMetadata::default(),
            undeletion_mark: None,
            settings: SecretSettings::default(),
            active: Version::new(active),
            used_numbers,
            versions,
        }
    }

    fn compare(there: &ImportedSecret, here: Option<&LocalSecret>) -> Comparison {
        compare_after(&[], there, here)
    }

    /// Compares after secrets with these version numbers were deleted locally.
    fn compare_after(buried: &[u32], there: &ImportedSecret, here: Option<&LocalSecret>) -> Comparison {
        let mut ranges = NumberRanges::default();
        buried.iter().for_each(|one| ranges.insert(number(*one)));
        Comparison::new(there, here, &ranges, 9, |value, digest| {
            value.as_bytes().first() == Some(&digest.mac[0])
        })
    }

    /// A secret of an unversioned source.
    fn unversioned(value: &str) -> ImportedSecret {
        ImportedSecret {
            versions: ImportedVersions::Only(ImportedVersion {
                written: "kv1".to_owned(),
                state: Enabled,
                value: Some(Plaintext::new(value.into())),
                description: String::new(),
                expires_ms: None,
                on_end: EndAction::Delete,
            }),
            ..source_secret(0, &[])
        }
    }

    const ENABLED: VersionState = VersionState::Enabled;
    use ImportedState::{Deleted, Destroyed, Enabled};

    #[test]
    fn the_active_version_is_imported_last() {
        let there = source_secret(2, &[(1, Enabled, None), (2, Enabled, None), (5, Deleted, None)]);
        let new = compare(&there, None);
        assert_eq!(new.missing, [1, 5, 2].map(number));
        // An interrupted import.
        let begun = local_secret(0, &[(1, ENABLED, "at 1", 0), (5, VersionState::Destroyed, "", 0)]);
        let more = compare(&there, Some(&begun));
        assert_eq!((more.missing, more.differences), (vec![number(2)], vec![]));
    }

    #[test]
    fn imported_versions_follow_the_source() {
        let copied = local_secret(3, &[(2, ENABLED, "at 2", 2), (3, ENABLED, "at 3", 3)]);
        // One version is new, one was deleted, and the first is no longer retained.
        let later = source_secret(4, &[(3, Deleted, None), (4, Enabled, None), (5, Destroyed, None)]);
        let compared = compare(&later, Some(&copied));
        assert_eq!(compared.missing, [5, 4].map(number));
        assert_eq!(compared.state_changes, [(number(3), USER_DELETION)]);
        assert_eq!(compared.differences, Vec::<String>::new());
        // Hiding the active version makes readers fall back until it is restored.
        let back = source_secret(2, &[(2, Enabled, None), (3, ImportedState::Disabled, None)]);
        let compared = compare(&back, Some(&copied));
        assert_eq!(compared.new_active, Some(number(2)));
        assert_eq!(compared.differences, Vec::<String>::new());
        let mut hidden = local_secret(
            2,
            &[(2, ENABLED, "at 2", 2), (3, VersionState::Disabled, "at 3", 3)],
        );
        let of_three = hidden.versions.get_mut(&number(3));
        of_three.expect("it is there").metadata.hidden_there = true;
        let forth = source_secret(3, &[(2, Enabled, None), (3, Enabled, None)]);
        let compared = compare(&forth, Some(&hidden));
        assert_eq!(compared.state_changes, [(number(3), VersionChange::Enable)]);
        assert_eq!(compared.new_active, Some(number(3)));
        assert_eq!(compared.differences, Vec::<String>::new());
    }

    #[test]
    fn a_marked_version_that_a_user_hid_is_not_restored() {
        let source = source_secret(1, &[(1, Enabled, None)]);
        let until_ms = Some(u64::MAX);
        for (state, is_restored) in [
            (USER_DELETED_STATE, true),
            (VersionState::DeletedDisabled { until_ms }, false),
            (VersionState::Deleted { until_ms: Some(20) }, false),
        ] {
            let mut local = local_secret(1, &[(1, state, "at 1", 1)]);
            local.versions.get_mut(&number(1)).unwrap().metadata.hidden_there = true;
            let comparison = compare(&source, Some(&local));
            assert_eq!(comparison.differences.is_empty(), is_restored, "{comparison:?}");
            assert_eq!(
                comparison.state_changes.len(),
                usize::from(is_restored),
                "{state:?}"
            );
        }
    }

    /// Compares a version 2 that is readable at the source with a copy whose expiry, at time 5, has passed.
    fn compare_expired(
        source_expires_ms: Option<u64>,
        state: VersionState,
        changed_ms: u64,
        active: u32,
    ) -> Comparison {
        let mut source = source_secret(2, &[(1, Enabled, None), (2, Enabled, None)]);
        if let ImportedVersions::Numbered(versions) = &mut source.versions {
            versions.get_mut(&number(2)).unwrap().expires_ms = source_expires_ms;
        }
        let mut local = local_secret(active, &[(1, ENABLED, "at 1", 1), (2, state, "at 2", 2)]);
        let version = local.versions.get_mut(&number(2)).unwrap();
        version.expires_ms = Some(5);
        version.metadata.changed_ms = changed_ms;
        compare(&source, Some(&local))
    }

    #[test]
    fn an_expired_version_is_restored_with_the_source() {
        let restored = Comparison {
            state_changes: vec![(number(2), VersionChange::Enable)],
            ..Comparison::default()
        };
        assert_eq!(compare_expired(Some(20), EXPIRED, 0, 2), restored);
        assert_eq!(compare_expired(None, EXPIRED, 0, 2), restored);
        // The importer's clock is behind, and nothing was restored.
        assert_eq!(compare_expired(Some(5), EXPIRED, 0, 2), Comparison::default());
    }

    #[test]
    fn an_expired_version_that_a_user_changed_is_a_conflict() {
        for (state, changed_ms, active, message) in [
            (USER_DELETED_STATE, 0, 2, "different expiry time"),
            (VersionState::Disabled, 0, 2, "different expiry time"),
            // A user set the expiry.
            (EXPIRED, 3, 2, "different expiry time"),
            (EXPIRED, 0, 1, "version 1 is active here"),
        ] {
            let comparison = compare_expired(Some(20), state, changed_ms, active);
            assert_eq!(comparison.differences.len(), 1, "{comparison:?}");
            assert!(comparison.differences[0].contains(message), "{comparison:?}");
        }
    }

    #[test]
    fn a_hidden_version_is_not_activated() {
        for state in [
            ImportedState::Disabled,
            Deleted,
            ImportedState::Recoverable,
            Destroyed,
        ] {
            let hidden = source_secret(2, &[(1, state, None), (2, state, None)]);
            for first in [ENABLED, USER_DELETED_STATE] {
                let copied = local_secret(1, &[(1, first, "at 1", 1), (2, VersionState::Destroyed, "", 0)]);
                let compared = compare(&hidden, Some(&copied));
                assert_eq!(compared.state_changes.len(), usize::from(first == ENABLED));
                assert_eq!((compared.new_active, compared.differences), (None, vec![]));
            }
        }
    }

    #[test]
    fn imported_versions_are_never_destroyed() {
        let copied = local_secret(2, &[(1, ENABLED, "at 1", 1), (2, ENABLED, "at 2", 2)]);
        let emptied = source_secret(2, &[(1, Destroyed, None), (2, Destroyed, None)]);
        let compared = compare(&emptied, Some(&copied));
        assert_eq!(
            compared.state_changes,
            [1, 2].map(|version| (number(version), USER_DELETION))
        );
        let hidden = local_secret(
            2,
            &[
                (1, USER_DELETED_STATE, "at 1", 1),
                (2, USER_DELETED_STATE, "at 2", 2),
            ],
        );
        let again = compare(&emptied, Some(&hidden));
        assert_eq!((again.state_changes, again.differences), (vec![], vec![]));
        // A version that a user restored locally is not hidden again.
        let mut back = copied;
        back.versions
            .values_mut()
            .for_each(|version| version.metadata.hidden_there = true);
        let again = compare(&emptied, Some(&back));
        assert_eq!((again.state_changes, again.differences.len()), (vec![], 2));
    }

    #[test]
    fn locally_deleted_versions_are_not_imported_again() {
        let numbered = source_secret(3, &[(1, Enabled, None), (2, Enabled, None), (3, Enabled, None)]);
        let compared = compare_after(&[1, 2], &numbered, None);
        assert_eq!(
            compared.differences,
            ["it was deleted here, and version 1, 2 with it"]
        );
        let compared = compare_after(
            &[1, 2],
            &numbered,
            Some(&local_secret(3, &[(3, ENABLED, "at 3", 3)])),
        );
        assert_eq!(compared.differences.len(), 1, "{compared:?}");
        let later = source_secret(3, &[(3, Enabled, None)]);
        assert_eq!(
            compare_after(&[1, 2], &later, None).differences,
            Vec::<String>::new()
        );

        let only = unversioned("b");
        assert_eq!(
            compare_after(&[1], &only, None).differences,
            ["it was deleted here"]
        );
        let hidden = local_secret(4, &[(4, USER_DELETED_STATE, "kv1", b'a')]);
        let compared = compare(&only, Some(&hidden));
        assert_eq!(compared.differences, ["its value is deleted here"]);
        assert!(!compared.is_another);
    }

    #[test]
    fn versions_that_were_not_imported_are_compared_by_value() {
        let by_hand = local_secret(1, &[(1, ENABLED, "", b'a')]);
        assert_eq!(
            compare(&source_secret(1, &[(1, Enabled, None)]), Some(&by_hand)).unsure,
            [number(1)]
        );
        let same = compare(&source_secret(1, &[(1, Enabled, Some("a"))]), Some(&by_hand));
        assert_eq!(
            (same.versions_to_mark, same.differences),
            (vec![number(1)], vec![])
        );
        let other = compare(&source_secret(1, &[(1, Enabled, Some("b"))]), Some(&by_hand));
        assert_eq!(other.differences, ["version 1 has another value here"]);
    }

    #[test]
    fn activation_is_advised_only_for_a_copy() {
        for (written, is_advised) in [("at 1", true), ("before it was deleted there", false)] {
            let present = local_secret(2, &[(1, ENABLED, written, 1), (2, ENABLED, "at 2", 2)]);
            let compared = compare(&source_secret(1, &[(1, Enabled, None)]), Some(&present));
            let differences = compared.differences.join("; ");
            assert!(differences.contains("version 2 is active here"), "{differences}");
            assert_eq!(
                differences.contains("`conclave secret activate`"),
                is_advised,
                "{differences}"
            );
        }
    }

    #[test]
    fn a_local_change_is_a_conflict() {
        let both = &[(1, Enabled, None), (2, Enabled, None)];
        let (one, two) = ((1, ENABLED, "at 1", 1), (2, ENABLED, "at 2", 2));
        for (active, versions, message) in [
            (2, vec![one, two, (3, ENABLED, "", 3)], "only here: version 3"),
            (1, vec![one, two], "version 1 is active here, version 2 there"),
            (
                2,
                vec![(1, USER_DELETED_STATE, "at 1", 1), two],
                "version 1 is deleted",
            ),
            (
                2,
                vec![(1, VersionState::Destroyed, "", 1), two],
                "has no value here",
            ),
        ] {
            let compared = compare(&source_secret(2, both), Some(&local_secret(active, &versions)));
            assert_eq!(compared.differences.len(), 1, "{message}: {compared:?}");
            assert!(compared.differences[0].contains(message), "{compared:?}");
        }
    }

    const USER_DELETED_STATE: VersionState = VersionState::Deleted {
        until_ms: Some(u64::MAX),
    };

    #[test]
    fn metadata_follows_the_source_unless_changed_locally() {
        let mut there = source_secret(1, &[(1, Enabled, None)]);
        there.metadata.custom.insert("team".to_owned(), "a".to_owned());
        let mut copied = local_secret(1, &[(1, ENABLED, "at 1", 1)]);
        assert!(compare(&there, Some(&copied)).copies_metadata);
        copied.metadata.custom.insert("team".to_owned(), "b".to_owned());
        let touched = compare(&there, Some(&copied));
        assert_eq!(touched.differences, ["its metadata is not the same here"]);
        copied.metadata.imported = CopiedFields::new(&copied.metadata, &copied.settings).fingerprint();
        assert!(compare(&there, Some(&copied)).copies_metadata);
        copied.settings.check_and_set_required = true;
        assert_eq!(compare(&there, Some(&copied)).differences.len(), 1);
    }

    #[test]
    fn versions_from_another_source_are_kept() {
        let mut copied = local_secret(1, &[(1, ENABLED, "elsewhere", b'a')]);
        copied.metadata.custom.insert("team".to_owned(), "a".to_owned());
        copied.metadata.imported = CopiedFields::new(&copied.metadata, &copied.settings).fingerprint();
        let other = compare(&unversioned("b"), Some(&copied));
        assert!(!other.is_another);
        assert_eq!(
            other.differences,
            ["it has another value here, which was copied from elsewhere"]
        );
        assert_eq!(compare(&unversioned("a"), Some(&copied)), Comparison::default());
        // This holds even if the two sides share no version number.
        let later = compare(&source_secret(12, &[(12, Enabled, None)]), Some(&copied));
        assert_eq!(later.differences, ["only here: version 1"]);
    }

    #[test]
    fn an_imported_unversioned_value_is_replaced() {
        let there = unversioned;
        let copied = local_secret(4, &[(4, ENABLED, "kv1", b'a')]);
        assert!(compare(&there("a"), None).is_another);
        assert!(!compare(&there("a"), Some(&copied)).is_another);
        assert!(compare(&there("b"), Some(&copied)).is_another);
        let written_here = local_secret(5, &[(5, ENABLED, "", b'c')]);
        let compared = compare(&there("b"), Some(&written_here));
        assert_eq!(compared.differences, ["it has another value here"]);
    }
}

//! Builds the command that imports a secret, or the next part of it.

use super::{
    ImportedSecret, ImportedState, ImportedVersion, ImportedVersions,
    compare::{Comparison, CopiedFields, LocalSecret, UNFINISHED},
    undeletion::UndeletionMark,
};
use crate::operations::{
    OperationError,
    call::{Call, by_name_key},
    change::{USER_DELETION, audit_action_and_verb, detail},
    write::author::with_author,
};
use conclave_catalog::metadata::SecretMetadata;
use conclave_cluster::{
    command::{Activation, Create, NumberChoice, Operation, Put, SameValue, Step, VersionChange, VersionRef},
    model::{Action, NameKey, NumberRanges, SecretId, SecretSettings, Version, VersionState},
};
use conclave_types::{name::FullName, plaintext::Plaintext, random::random_bytes};

/// The plan for one import command.
pub(super) struct ImportPlan<'a> {
    source: &'a ImportedSecret,
    local: Option<&'a LocalSecret>,
    comparison: &'a Comparison,
    /// The versions to create, in order.
    versions: Vec<(NumberChoice, &'a ImportedVersion)>,
    /// The versions to mark as imported.
    versions_to_mark: &'a [Version],
    /// The versions to hide or restore, once all others exist.
    state_changes: &'a [(Version, VersionChange)],
    /// Whether this command completes the import.
    completes: bool,
    /// The secret's mark after this command.
    undeletion_mark: Option<UndeletionMark>,
}

/// The most versions that one command creates, and likewise marks and changes. Creating or restoring one takes up
/// to two steps, and a command has at most 1,024.
pub(super) const VERSIONS_MAX: usize = 200;
/// The operation that the author of an imported version has.
pub(super) const AUTHOR_OPERATION: &str = "import";

impl<'a> ImportPlan<'a> {
    pub(super) fn new(
        source: &'a ImportedSecret,
        local: Option<&'a LocalSecret>,
        comparison: &'a Comparison,
        undeletion_mark: Option<UndeletionMark>,
    ) -> Self {
        let versions_to_mark = first_batch(&comparison.versions_to_mark);
        let (versions, has_all_versions) = match &source.versions {
            ImportedVersions::Only(version) => {
                let another = comparison.is_another.then_some((NumberChoice::Next, version));
                (another.into_iter().collect(), version.is_ready())
            }
            ImportedVersions::Numbered(versions) => {
                let missing = || {
                    comparison
                        .missing
                        .iter()
                        .map(|number| (number, &versions[number]))
                };
                let are_all_ready = missing().all(|(_, version)| version.is_ready());
                // Numbers without a value come last, because a resumed import may still be able to read their
                // values.
                let ready = missing().filter(|(_, version)| are_all_ready || version.value.is_some());
                let ready = ready.map(|(number, version)| (NumberChoice::Exactly(*number), version));
                let ready: Vec<_> = ready.take(VERSIONS_MAX).collect();
                let are_all_created = are_all_ready && ready.len() == comparison.missing.len();
                let are_all_known = comparison.unsure.is_empty()
                    && versions_to_mark.len() == comparison.versions_to_mark.len();
                (ready, are_all_created && are_all_known)
            }
        };
        let state_changes: &[_] = match has_all_versions {
            true => first_batch(&comparison.state_changes),
            false => &[],
        };
        Self {
            source,
            local,
            comparison,
            versions,
            versions_to_mark,
            state_changes,
            completes: has_all_versions && state_changes.len() == comparison.state_changes.len(),
            undeletion_mark,
        }
    }

    /// The existing versions that are left for the next command.
    pub(super) fn remaining_versions(&self) -> Vec<Version> {
        let Comparison {
            unsure,
            versions_to_mark,
            state_changes,
            ..
        } = self.comparison;
        let changed_versions = state_changes.iter().map(|(version, _)| version);
        let remaining = unsure
            .iter()
            .chain(&versions_to_mark[self.versions_to_mark.len()..]);
        remaining
            .chain(changed_versions.skip(self.state_changes.len()))
            .copied()
            .collect()
    }

    /// Whether there is nothing to do now.
    pub(super) fn is_empty(&self) -> bool {
        self.versions.is_empty() && !self.has_other_changes() && !self.changes_mark()
    }

    fn changes_mark(&self) -> bool {
        self.undeletion_mark.as_ref() != self.local.and_then(|local| local.undeletion_mark.as_ref())
    }

    /// Whether anything changes besides creating versions.
    pub(super) fn has_other_changes(&self) -> bool {
        let is_completed = self.comparison.copies_metadata || self.comparison.new_active.is_some();
        !self.versions_to_mark.is_empty() || !self.state_changes.is_empty() || self.completes && is_completed
    }

    /// For a dry run: whether the complete import would change anything besides creating the missing
    /// versions.
    pub(super) fn would_change(&self) -> bool {
        let is_new = self.local.is_none();
        let Comparison {
            is_another,
            versions_to_mark,
            state_changes,
            new_active,
            copies_metadata,
            ..
        } = self.comparison;
        let changes_versions =
            !versions_to_mark.is_empty() || !state_changes.is_empty() || new_active.is_some();
        is_new || *is_another || *copies_metadata || changes_versions
    }

    /// The versions that are created without a value, which can be recovered only at the source.
    pub(super) fn versions_without_value(&self) -> Vec<Version> {
        let without_value = self
            .versions
            .iter()
            .filter(|(_, version)| version.value.is_none() && version.state != ImportedState::Destroyed);
        let numbers = without_value.filter_map(|(number, _)| match number {
            NumberChoice::Exactly(number) => Some(*number),
            NumberChoice::Next => None,
        });
        numbers.collect()
    }

    /// The unreadable versions that this command restores, or in a dry run the complete import.
    pub(super) fn restored_versions(&self, is_trial: bool) -> Vec<Version> {
        let Some(local) = self.local.filter(|_| self.comparison.differences.is_empty()) else {
            return Vec::new();
        };
        let state_changes = match is_trial {
            true => self.comparison.state_changes.as_slice(),
            false => self.state_changes,
        };
        let restored = state_changes.iter().filter(|(number, change)| {
            *change == VersionChange::Enable && local.versions[number].state != VersionState::Enabled
        });
        restored.map(|(number, _)| *number).collect()
    }

    pub(super) fn steps(
        &self,
        call: &Call<'_>,
        name: &FullName,
        name_key: NameKey,
        now_ms: u64,
    ) -> Result<Vec<Step>, OperationError> {
        let secret = self
            .local
            .map_or_else(|| SecretId(random_bytes()), |local| local.secret);
        let (old_settings, new_settings) = (self.settings_before(), self.settings_after());
        let interim_settings = self.settings_during(&old_settings, &new_settings);
        let metadata = self.marked_metadata(now_ms);
        let seal = |metadata: &SecretMetadata| metadata.seal(&call.keyring, secret);
        let mut metadata = metadata.as_ref().map(seal).transpose()?;
        let mut create = match self.local {
            Some(_) => None,
            None => Some(Create {
                name: call.keyring.encrypt_name(secret, name),
                metadata: metadata.take(),
                settings: interim_settings.clone(),
            }),
        };
        let configure_step = |metadata, settings| {
            let operation = Operation::Configure {
                at: by_name_key(name_key),
                metadata,
                settings,
            };
            call.step_as(Action::Configure, operation)
        };
        let mut steps = Vec::new();
        if self.local.is_some() && interim_settings != old_settings {
            steps.push(configure_step(None, Some(interim_settings.clone())));
        }
        if self.versions.is_empty()
            && let Some(create) = create.take()
        {
            steps.push(call.step(Operation::Create {
                place: name_key,
                secret,
                create,
            }));
        }
        // Mark versions first, because a new version may destroy an old one.
        let changed_versions = self.state_changes.iter().map(|(number, _)| number);
        for number in self.versions_to_mark.iter().chain(changed_versions) {
            steps.extend(self.mark_imported_step(call, name_key, secret, *number)?);
        }
        for (number, change) in self.state_changes {
            if *change == VersionChange::Enable {
                steps.extend(self.expiry_step(call, name_key, *number));
            }
        }
        for (number, version) in &self.versions {
            steps.extend(self.put_steps(call, name_key, secret, create.take(), *number, version)?);
        }
        steps.extend(self.state_change_steps(call, name_key));
        steps.extend(self.hiding_steps(call, name_key));
        if metadata.is_some() || interim_settings != new_settings {
            let settings = Some(new_settings).filter(|new_settings| interim_settings != *new_settings);
            steps.push(configure_step(metadata, settings));
        }
        Ok(steps)
    }

    /// Builds the steps that give existing versions the source's states, and that activate its active version.
    fn state_change_steps(&self, call: &Call<'_>, name_key: NameKey) -> Vec<Step> {
        let step_for = |change: VersionChange| {
            let versions = self.state_changes.iter();
            let versions = versions.filter(|(_, state_change)| *state_change == change);
            let versions: Vec<Version> = versions.map(|(version, _)| *version).collect();
            let (_, verb) = audit_action_and_verb(change);
            (!versions.is_empty()).then(|| change_step(call, name_key, versions, change, verb))
        };
        let mut steps = Vec::from_iter(step_for(VersionChange::Enable));
        if let Some(version) = self.comparison.new_active.filter(|_| self.completes) {
            let at = by_name_key(name_key);
            steps.push(call.step_as(Action::Activate, Operation::Activate { at, version }));
        }
        steps.extend(step_for(USER_DELETION));
        steps.extend(step_for(VersionChange::Disable));
        steps
    }

    /// Builds the steps that delete the new versions that are not enabled, and destroy those without a value.
    fn hiding_steps(&self, call: &Call<'_>, name_key: NameKey) -> Vec<Step> {
        let (mut destroyed_versions, mut deleted_versions) = (Vec::new(), Vec::new());
        for (number, version) in &self.versions {
            match number {
                NumberChoice::Exactly(number) if version.value.is_none() => destroyed_versions.push(*number),
                NumberChoice::Exactly(number) if version.state != ImportedState::Enabled => {
                    deleted_versions.push(*number)
                }
                _ => {}
            }
        }
        let mut steps = Vec::new();
        for (versions, change, verb) in [
            (deleted_versions, USER_DELETION, "imported as deleted"),
            (
                destroyed_versions,
                VersionChange::Destroy,
                "imported without a value",
            ),
        ] {
            if !versions.is_empty() {
                steps.push(change_step(call, name_key, versions, change, verb));
            }
        }
        steps
    }

    /// Builds the steps that create one version. One without a value is created empty, to use up its number,
    /// and destroyed in the same command.
    fn put_steps(
        &self,
        call: &Call<'_>,
        name_key: NameKey,
        secret: SecretId,
        create: Option<Create>,
        number: NumberChoice,
        version: &ImportedVersion,
    ) -> Result<Vec<Step>, OperationError> {
        let empty_value = Plaintext::new(Vec::new());
        let (value, digest) = call
            .keyring
            .encrypt_value(secret, version.value.as_ref().unwrap_or(&empty_value));
        let metadata = version
            .value
            .as_ref()
            .map(|_| with_author(version.metadata(), call.caller, AUTHOR_OPERATION));
        let metadata = metadata.map(|metadata| metadata.seal(&call.keyring, secret));
        let is_active = match number {
            NumberChoice::Next => true,
            NumberChoice::Exactly(number) => self.source.active == Some(number),
        };
        let put_step = call.step(Operation::Put(Put {
            place: name_key,
            secret,
            create,
            number,
            activation: match self.completes && is_active {
                true => Activation::Always,
                false => Activation::Never,
            },
            same_value: SameValue::Store,
            check_and_set: None,
            value,
            digest,
            metadata: metadata.transpose()?,
            lifetime_ms: None,
            disclosures: None,
            on_end: Some(version.on_end),
        }));
        let expires_ms = version.expires_ms.filter(|_| version.value.is_some());
        let expiry_step = expires_ms.map(|expires_ms| {
            let version_ref = match number {
                NumberChoice::Next => VersionRef::Highest,
                NumberChoice::Exactly(number) => VersionRef::Number(number),
            };
            call.step(Operation::SetExpiry {
                at: by_name_key(name_key),
                which: version_ref,
                expires_ms,
            })
        });
        Ok([put_step].into_iter().chain(expiry_step).collect())
    }

    /// Builds the step that marks a version as imported, records whether an import has hidden it, and copies
    /// its description if it is readable at the source.
    fn mark_imported_step(
        &self,
        call: &Call<'_>,
        name_key: NameKey,
        secret: SecretId,
        number: Version,
    ) -> Result<Option<Step>, OperationError> {
        let local_version = self.local.and_then(|local| local.versions.get(&number));
        let (ImportedVersions::Numbered(source_versions), Some(local_version)) =
            (&self.source.versions, local_version)
        else {
            return Ok(None);
        };
        let mut metadata = local_version.metadata.clone();
        let source_version = &source_versions[&number];
        metadata.imported.clone_from(&source_version.written);
        if source_version.state == ImportedState::Enabled {
            metadata.hidden_there = false;
            metadata.description.clone_from(&source_version.description);
        } else if local_version.state == VersionState::Enabled {
            // The mark lets a later import enable the version, so one that a user disabled must not get it.
            metadata.hidden_there = true;
        }
        let operation = Operation::ConfigureVersion {
            at: by_name_key(name_key),
            version: number,
            metadata: Some(metadata.seal(&call.keyring, secret)?),
            lifetime_ms: None,
            disclosures_left: None,
            on_end: None,
        };
        Ok(Some(call.step_as(Action::Configure, operation)))
    }

    /// Builds the step that gives an existing version the source's expiry, if it has a different one.
    fn expiry_step(&self, call: &Call<'_>, name_key: NameKey, number: Version) -> Option<Step> {
        let ImportedVersions::Numbered(source_versions) = &self.source.versions else {
            return None;
        };
        let expires_ms = source_versions[&number].expires_ms;
        if self.local?.versions.get(&number)?.expires_ms == expires_ms {
            return None;
        }
        let at = by_name_key(name_key);
        let operation = match expires_ms {
            Some(expires_ms) => Operation::SetExpiry {
                at,
                which: VersionRef::Number(number),
                expires_ms,
            },
            None => Operation::ConfigureVersion {
                at,
                version: number,
                metadata: None,
                lifetime_ms: Some(None),
                disclosures_left: None,
                on_end: None,
            },
        };
        Some(call.step_as(Action::Configure, operation))
    }

    /// The secret's new metadata with its mark, if either changes.
    fn marked_metadata(&self, now_ms: u64) -> Option<SecretMetadata> {
        let mut metadata = match self.metadata(now_ms) {
            Some(metadata) => metadata,
            None => self.local.filter(|_| self.changes_mark())?.metadata.clone(),
        };
        if let Some(mark) = &self.undeletion_mark {
            mark.add_to(&mut metadata);
        }
        Some(metadata)
    }

    /// The secret's new metadata, if it changes.
    fn metadata(&self, now_ms: u64) -> Option<SecretMetadata> {
        let ImportedSecret {
            metadata, settings, ..
        } = self.source;
        match self.local {
            None if !self.completes => Some(SecretMetadata {
                imported: UNFINISHED.to_owned(),
                ..SecretMetadata::default()
            }),
            _ if !self.completes || !self.comparison.copies_metadata => None,
            local => Some(SecretMetadata {
                imported: CopiedFields::new(metadata, settings).fingerprint(),
                changed_ms: local.map_or(0, |_| now_ms),
                used_by: local.map_or_else(Vec::new, |local| local.metadata.used_by.clone()),
                others: local.map_or_else(Default::default, |local| local.metadata.others.clone()),
                ..metadata.clone()
            }),
        }
    }

    fn settings_before(&self) -> SecretSettings {
        self.local
            .map_or_else(SecretSettings::default, |local| local.settings.clone())
    }

    fn settings_after(&self) -> SecretSettings {
        match self.completes && self.comparison.copies_metadata {
            true => self.source.settings.clone(),
            false => self.settings_before(),
        }
    }

    /// The settings during the command. They must not reject an imported version, give it a TTL or destroy
    /// another one.
    fn settings_during(&self, before: &SecretSettings, then: &SecretSettings) -> SecretSettings {
        let base = if self.local.is_none() { then } else { before };
        if self.versions.is_empty() && self.state_changes.is_empty() {
            return base.clone();
        }
        let used_count = self.local.map_or(0, |local| local.used_numbers.count());
        let numbers = used_count + self.versions.len() as u64;
        let highest = self.local.and_then(|local| local.used_numbers.highest());
        // If all versions are newer, the version limit can drop old ones as it did at the source.
        let follow_all = highest.is_some()
            && self.versions.iter().all(|(number, _)| match number {
                NumberChoice::Next => true,
                NumberChoice::Exactly(number) => Some(*number) > highest,
            });
        // If the source's limit is now higher, its older versions must stay here too.
        let source_limit = self.source.settings.keep_versions;
        let matches_source = |keep: u32| {
            follow_all
                && source_limit.is_some_and(|limit| keep >= limit)
                && self.retains_source_versions(keep)
        };
        let spares_all = |keep: &u32| matches_source(*keep) || u64::from(*keep) >= numbers;
        SecretSettings {
            keep_versions: base.keep_versions.filter(spares_all),
            default_on_end: base.default_on_end,
            ..SecretSettings::default()
        }
    }

    /// Whether this version limit destroys no version that has a value at the source. A source can have more
    /// versions than its limit, because it drops them only with its next write.
    fn retains_source_versions(&self, keep: u32) -> bool {
        let ImportedVersions::Numbered(source_versions) = &self.source.versions else {
            return true;
        };
        let mut used_numbers = self
            .local
            .map_or_else(NumberRanges::default, |local| local.used_numbers.clone());
        for (number, _) in &self.versions {
            if let NumberChoice::Exactly(number) = number {
                used_numbers.insert(*number);
            }
        }
        used_numbers
            .nth_highest(keep.saturating_add(1))
            .is_none_or(|highest_gone| {
                let mut dropped_versions = source_versions.range(..=highest_gone);
                dropped_versions.all(|(_, version)| version.state == ImportedState::Destroyed)
            })
    }
}

/// The first items, as many as fit in one command.
fn first_batch<T>(versions: &[T]) -> &[T] {
    &versions[..versions.len().min(VERSIONS_MAX)]
}

/// Builds the step that changes the state of those versions that are retained. The audit detail has `verb`
/// and their numbers.
pub(super) fn change_step(
    call: &Call<'_>,
    name_key: NameKey,
    versions: Vec<Version>,
    change: VersionChange,
    verb: &str,
) -> Step {
    let (action, _) = audit_action_and_verb(change);
    let detail = detail(verb, &versions);
    let operation = Operation::ChangeKnownVersions {
        at: by_name_key(name_key),
        versions,
        change,
    };
    call.step_with_detail(action, Some(detail), operation)
}

//! The one command that makes a secret what it is on another server, or begins to.

use super::{
    ImportedSecret, ImportedState, ImportedVersion, ImportedVersions,
    compare::{Comparison, Present, Told, UNFINISHED},
};
use crate::operations::{
    OperationError,
    call::{Call, at},
    change::{BY_HAND, detail, words},
};
use conclave_catalog::metadata::SecretMetadata;
use conclave_cluster::{
    command::{Activation, Create, NumberChoice, Operation, Put, SameValue, Step, VersionChange, Which},
    model::{Action, NumberRanges, Place, SecretId, SecretSettings, Version},
};
use conclave_types::{name::FullName, plaintext::Plaintext, random::random_bytes};

/// What is done at once.
pub(super) struct Making<'a> {
    there: &'a ImportedSecret,
    present: Option<&'a Present>,
    comparison: &'a Comparison,
    /// The versions to be made, in this order.
    versions: Vec<(NumberChoice, &'a ImportedVersion)>,
    /// The versions of which is noted that they are the same.
    to_note: &'a [Version],
    /// Those that are hidden, or brought back, once all others are there.
    to_follow: &'a [(Version, VersionChange)],
    /// Whether nothing is missing after that.
    completes: bool,
}

/// So many versions are made at once, noted, and followed: one that is made takes up to two steps, of which a command has
/// 1,024.
const VERSIONS_MAX: usize = 200;

impl<'a> Making<'a> {
    pub(super) fn of(
        there: &'a ImportedSecret,
        present: Option<&'a Present>,
        comparison: &'a Comparison,
    ) -> Self {
        let to_note = first(&comparison.to_note);
        let (versions, are_all_there) = match &there.versions {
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
                // Numbers without a value come in the end: who is broken off may yet read one there.
                let ready = missing().filter(|(_, version)| are_all_ready || version.value.is_some());
                let ready = ready.map(|(number, version)| (NumberChoice::Exactly(*number), version));
                let ready: Vec<_> = ready.take(VERSIONS_MAX).collect();
                let are_all_made = are_all_ready && ready.len() == comparison.missing.len();
                let are_all_known = comparison.unsure.is_empty() && to_note.len() == comparison.to_note.len();
                (ready, are_all_made && are_all_known)
            }
        };
        let to_follow: &[_] = match are_all_there {
            true => first(&comparison.to_follow),
            false => &[],
        };
        Self {
            there,
            present,
            comparison,
            versions,
            to_note,
            to_follow,
            completes: are_all_there && to_follow.len() == comparison.to_follow.len(),
        }
    }

    /// Versions that lie here and are left to the next command.
    pub(super) fn left(&self) -> Vec<Version> {
        let Comparison {
            unsure,
            to_note,
            to_follow,
            ..
        } = self.comparison;
        let to_follow = to_follow.iter().map(|(version, _)| version);
        let left = unsure.iter().chain(&to_note[self.to_note.len()..]);
        left.chain(to_follow.skip(self.to_follow.len()))
            .copied()
            .collect()
    }

    /// Whether there is nothing to do now.
    pub(super) fn is_nothing(&self) -> bool {
        self.versions.is_empty() && !self.changes_more()
    }

    /// Whether anything changes beside the versions that are made.
    pub(super) fn changes_more(&self) -> bool {
        let is_completed = self.comparison.is_told_anew || self.comparison.to_activate.is_some();
        !self.to_note.is_empty() || !self.to_follow.is_empty() || self.completes && is_completed
    }

    /// Whether anything would be done once all values are there, beside the versions that are missing.
    pub(super) fn would_change(&self) -> bool {
        let is_new = self.present.is_none();
        let Comparison {
            is_another,
            to_note,
            to_follow,
            to_activate,
            is_told_anew,
            ..
        } = self.comparison;
        let changes_versions = !to_note.is_empty() || !to_follow.is_empty() || to_activate.is_some();
        is_new || *is_another || *is_told_anew || changes_versions
    }

    /// Those that it makes whose values can be had there alone, once somebody brings them back.
    pub(super) fn only_numbers(&self) -> Vec<Version> {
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

    pub(super) fn steps(
        &self,
        call: &Call<'_>,
        name: &FullName,
        place: Place,
        now_ms: u64,
    ) -> Result<Vec<Step>, OperationError> {
        let secret = self
            .present
            .map_or_else(|| SecretId(random_bytes()), |present| present.secret);
        let (in_force, then) = (self.settings_before(), self.settings_after());
        let during = self.settings_during(&in_force, &then);
        let metadata = self.metadata(now_ms);
        let seal = |metadata: &SecretMetadata| metadata.seal(&call.keyring, secret);
        let mut metadata = metadata.as_ref().map(seal).transpose()?;
        let mut create = match self.present {
            Some(_) => None,
            None => Some(Create {
                name: call.keyring.seal_name(secret, name),
                metadata: metadata.take(),
                settings: during.clone(),
            }),
        };
        let at = at(place);
        let configuring = |metadata, settings| {
            let configuring = Operation::Configure {
                at,
                metadata,
                settings,
            };
            call.step_as(Action::Configure, configuring)
        };
        let mut steps = Vec::new();
        if self.present.is_some() && during != in_force {
            steps.push(configuring(None, Some(during.clone())));
        }
        if self.versions.is_empty()
            && let Some(create) = create.take()
        {
            steps.push(call.step(Operation::Create {
                place,
                secret,
                create,
            }));
        }
        // What is said of a version goes with it, if a new one takes its place.
        for number in self.to_note {
            steps.extend(self.noting(call, place, secret, *number)?);
        }
        for (number, _) in self.to_follow {
            steps.extend(self.noting(call, place, secret, *number)?);
        }
        let (mut gone, mut deleted) = (Vec::new(), Vec::new());
        for (number, version) in &self.versions {
            steps.extend(self.putting(call, place, secret, create.take(), *number, version)?);
            match number {
                NumberChoice::Exactly(number) if version.value.is_none() => gone.push(*number),
                NumberChoice::Exactly(number) if version.state != ImportedState::Enabled => {
                    deleted.push(*number)
                }
                _ => {}
            }
        }
        let follow = |change: VersionChange| {
            let versions = self.to_follow.iter();
            let versions = versions.filter(|(_, wanted)| *wanted == change);
            let versions: Vec<Version> = versions.map(|(version, _)| *version).collect();
            let (_, verb) = words(change);
            (!versions.is_empty()).then(|| changing(call, place, versions, change, verb))
        };
        steps.extend(follow(VersionChange::Enable));
        if self.completes {
            let activating = self.comparison.to_activate.map(|version| {
                let activating = Operation::Activate { at, version };
                call.step_as(Action::Activate, activating)
            });
            steps.extend(activating);
        }
        steps.extend([BY_HAND, VersionChange::Disable].into_iter().filter_map(follow));
        for (versions, change, verb) in [
            (deleted, BY_HAND, "imported as deleted"),
            (gone, VersionChange::Destroy, "imported without a value"),
        ] {
            if !versions.is_empty() {
                steps.push(changing(call, place, versions, change, verb));
            }
        }
        if metadata.is_some() || during != then {
            steps.push(configuring(metadata, Some(then).filter(|then| during != *then)));
        }
        Ok(steps)
    }

    /// Makes one version. One without a value takes its number with nothing in it, and is destroyed in the same command.
    fn putting(
        &self,
        call: &Call<'_>,
        place: Place,
        secret: SecretId,
        create: Option<Create>,
        number: NumberChoice,
        version: &ImportedVersion,
    ) -> Result<Vec<Step>, OperationError> {
        let nothing = Plaintext::new(Vec::new());
        let (value, digest) = call
            .keyring
            .seal_value(secret, version.value.as_ref().unwrap_or(&nothing));
        let metadata = version.value.as_ref().map(|_| version.metadata());
        let metadata = metadata.map(|metadata| metadata.seal(&call.keyring, secret));
        let is_active = match number {
            NumberChoice::Next => true,
            NumberChoice::Exactly(number) => self.there.active == Some(number),
        };
        let putting = call.step(Operation::Put(Put {
            place,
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
        let ending = version.expires_ms.filter(|_| version.value.is_some());
        let ending = ending.map(|expires_ms| {
            let which = match number {
                NumberChoice::Next => Which::Highest,
                NumberChoice::Exactly(number) => Which::Number(number),
            };
            call.step(Operation::SetExpiry {
                at: at(place),
                which,
                expires_ms,
            })
        });
        Ok([putting].into_iter().chain(ending).collect())
    }

    /// Notes of a version that it is that of the other server, whether it can be read there, and if so its description.
    fn noting(
        &self,
        call: &Call<'_>,
        place: Place,
        secret: SecretId,
        number: Version,
    ) -> Result<Option<Step>, OperationError> {
        let present = self.present.and_then(|present| present.versions.get(&number));
        let (ImportedVersions::Numbered(there), Some(present)) = (&self.there.versions, present) else {
            return Ok(None);
        };
        let mut metadata = present.metadata.clone();
        let there = &there[&number];
        metadata.imported.clone_from(&there.written);
        metadata.hidden_there = there.state != ImportedState::Enabled;
        if !metadata.hidden_there {
            metadata.description.clone_from(&there.description);
        }
        let noting = Operation::ConfigureVersion {
            at: at(place),
            version: number,
            metadata: Some(metadata.seal(&call.keyring, secret)?),
            lifetime_ms: None,
            disclosures_left: None,
            on_end: None,
        };
        Ok(Some(call.step_as(Action::Configure, noting)))
    }

    /// What is to be said of the secret, where that changes.
    fn metadata(&self, now_ms: u64) -> Option<SecretMetadata> {
        let ImportedSecret {
            metadata, settings, ..
        } = self.there;
        match self.present {
            None if !self.completes => Some(SecretMetadata {
                imported: UNFINISHED.to_owned(),
                ..SecretMetadata::default()
            }),
            _ if !self.completes || !self.comparison.is_told_anew => None,
            present => Some(SecretMetadata {
                imported: Told::new(metadata, settings).fingerprint(),
                changed_ms: present.map_or(0, |_| now_ms),
                used_by: present.map_or_else(Vec::new, |present| present.metadata.used_by.clone()),
                others: present.map_or_else(Default::default, |present| present.metadata.others.clone()),
                ..metadata.clone()
            }),
        }
    }

    fn settings_before(&self) -> SecretSettings {
        self.present
            .map_or_else(SecretSettings::default, |present| present.settings.clone())
    }

    fn settings_after(&self) -> SecretSettings {
        match self.completes && self.comparison.is_told_anew {
            true => self.there.settings.clone(),
            false => self.settings_before(),
        }
    }

    /// The rules while it is done: none that would refuse a version, give it an end, or destroy another for it.
    fn settings_during(&self, before: &SecretSettings, then: &SecretSettings) -> SecretSettings {
        let base = if self.present.is_none() { then } else { before };
        if self.versions.is_empty() && self.to_follow.is_empty() {
            return base.clone();
        }
        let used = self.present.map_or(0, |present| present.used.count());
        let numbers = used + self.versions.len() as u64;
        let highest = self.present.and_then(|present| present.used.highest());
        // Then older ones go as they went there.
        let follow_all = highest.is_some()
            && self.versions.iter().all(|(number, _)| match number {
                NumberChoice::Next => true,
                NumberChoice::Exactly(number) => Some(*number) > highest,
            });
        // Who keeps more there by now has older ones that are to stay here too.
        let kept_there = self.there.settings.keep_versions;
        let follows = |keep: u32| {
            follow_all && kept_there.is_some_and(|there| keep >= there) && self.spares_those_there(keep)
        };
        let spares_all = |keep: &u32| follows(*keep) || u64::from(*keep) >= numbers;
        SecretSettings {
            keep_versions: base.keep_versions.filter(spares_all),
            default_on_end: base.default_on_end,
            ..SecretSettings::default()
        }
    }

    /// Whether keeping so many destroys no version that has a value there. A server may have more than it says that it keeps:
    /// it drops them with its next write.
    fn spares_those_there(&self, keep: u32) -> bool {
        let ImportedVersions::Numbered(there) = &self.there.versions else {
            return true;
        };
        let mut used = self
            .present
            .map_or_else(NumberRanges::default, |present| present.used.clone());
        for (number, _) in &self.versions {
            if let NumberChoice::Exactly(number) = number {
                used.insert(*number);
            }
        }
        used.from_highest(keep.saturating_add(1))
            .is_none_or(|highest_gone| {
                let mut gone = there.range(..=highest_gone);
                gone.all(|(_, version)| version.state == ImportedState::Destroyed)
            })
    }
}

/// The first of them, as many as one command takes.
fn first<T>(all: &[T]) -> &[T] {
    &all[..all.len().min(VERSIONS_MAX)]
}

/// Changes the state of versions, as far as they are kept. The record names them, and says by this verb what was done.
fn changing(
    call: &Call<'_>,
    place: Place,
    versions: Vec<Version>,
    change: VersionChange,
    verb: &str,
) -> Step {
    let (action, _) = words(change);
    let detail = detail(verb, &versions);
    let changing = Operation::ChangeKnownVersions {
        at: at(place),
        versions,
        change,
    };
    call.step_saying(action, Some(detail), changing)
}

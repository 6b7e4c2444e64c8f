//! Copying a secret from another server: its versions under their numbers and in their states, and what is said of it.
//!
//! | file      | idea                                                                          |
//! |-----------|-------------------------------------------------------------------------------|
//! | `compare` | what is missing here, what changed there since, and what somebody changed here |
//! | `steps`   | the one command that makes it so                                              |
//!
//! Invariant: what somebody changed here stays, and where anything of a secret differs nothing of it is written. What is active
//! here stays active until everything else is there, and nothing that lies here is destroyed but copies whose values the other
//! server keeps no longer, as newer ones take their place. Nothing of it leaves but whether it is the same.

mod compare;
mod steps;

use crate::operations::{
    Caller, OperationError, Operations,
    call::{Applied, Call, at, outcome},
    tries::Tries,
};
use compare::{Comparison, Present, PresentVersion};
use conclave_audit::Subject;
use conclave_catalog::metadata::{SecretMetadata, VersionMetadata};
use conclave_cluster::{
    apply::FETCH,
    command::{Done, Look, Operation, Outcome, Precondition, Refusal},
    model::{Action, EndAction, NumberRanges, Place, SecretSettings, ValueDigest, Version},
};
use conclave_types::{grants::Action as Right, name::FullName, plaintext::Plaintext};
use std::collections::BTreeMap;
use steps::Making;
use tokio::time::Instant;

/// A secret as another server has it.
pub struct ImportedSecret {
    /// Which store of which server has it. [`ImportedVersion::written`] begins with this, and with that of no other.
    pub source: String,
    /// The version that its readers get.
    pub active: Option<Version>,
    /// What is said of it.
    pub metadata: SecretMetadata,
    /// The rules for its versions.
    pub settings: SecretSettings,
    /// All that it has.
    pub versions: ImportedVersions,
}

/// The versions of such a secret.
pub enum ImportedVersions {
    /// Under their numbers there.
    Numbered(BTreeMap<Version, ImportedVersion>),
    /// The one value of a server that counts none. It gets the next number here.
    Only(ImportedVersion),
}

/// One of them.
pub struct ImportedVersion {
    /// Its source, and when it was written there, in the server's words: with its number that tells it from every other value.
    /// Empty where nobody says when.
    pub written: String,
    /// Whether it can be read there.
    pub state: ImportedState,
    /// `None`: it is not sent, or not yet.
    pub value: Option<Plaintext>,
    /// What is said of it.
    pub description: String,
    /// State time in milliseconds at which it ends.
    pub expires_ms: Option<u64>,
    /// What that does to it.
    pub on_end: EndAction,
}

/// What a version is able to do on the other server. Where its value does not come the number alone is copied, so that it never
/// stands for something else here.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ImportedState {
    /// It can be read.
    Enabled,
    /// It cannot until somebody enables it.
    Disabled,
    /// It cannot until somebody undeletes it.
    Deleted,
    /// The same, and whoever copies it does that for the moment in which it is read.
    Recoverable,
    /// Its value is gone.
    Destroyed,
}

/// What an import of one secret came to so far. It is whole once nothing is missing or unsure.
#[derive(Default)]
pub struct Imported {
    /// The versions that it made.
    pub made: Vec<Version>,
    /// Whether it changed anything else.
    pub is_changed: bool,
    /// Versions that are not here, in the order in which their values are wanted.
    pub missing: Vec<Version>,
    /// Versions that are here and were not compared to the end. The values of those that can be read there are wanted.
    pub unsure: Vec<Version>,
    /// Versions of which the number alone could be copied, for nobody can read them there now.
    pub only_numbers: Vec<Version>,
    /// What is not here as it is there, in sentences that name no value. Then nothing was done.
    pub differences: Vec<String>,
}

/// What a place has now.
struct LiesThere {
    present: Option<Present>,
    /// The numbers of secrets that lay there before.
    buried: NumberRanges,
    applied: Applied,
}

impl Operations {
    /// Makes a secret what it is on another server, as far as nobody changed it here, in one command. Where values are still
    /// to be sent, only those versions are made that came with theirs, and none becomes active. Needs `put`, `create-version`,
    /// `activate` and `delete`. `is_trial`: nothing is done but to compare, which is recorded as a look at the secret.
    pub async fn import(
        &self,
        caller: &Caller,
        name: &FullName,
        there: &ImportedSecret,
        is_trial: bool,
        deadline: Instant,
    ) -> Result<Imported, OperationError> {
        for (number, version) in there.versions.all() {
            if let Some(value) = &version.value
                && let Err(error) = self.check_size(value)
            {
                let version = number.map_or_else(String::new, |number| format!("version {number}: "));
                return Err(OperationError::Invalid(format!("{version}{error}")));
            }
        }
        let mut tries = Tries::default();
        loop {
            match self.import_once(caller, name, there, is_trial, deadline).await {
                // Somebody else changed the secret meanwhile.
                Err(OperationError::Changing) => tries.again(deadline).await?,
                imported => return imported,
            }
        }
    }

    async fn import_once(
        &self,
        caller: &Caller,
        name: &FullName,
        there: &ImportedSecret,
        is_trial: bool,
        deadline: Instant,
    ) -> Result<Imported, OperationError> {
        let subject = Subject::Secret(name);
        let mut call = Call::begin(self, caller, Action::CreateVersion, subject, deadline).await?;
        for right in [Right::Put, Right::CreateVersion, Right::Activate, Right::Delete] {
            call.require(right, None).await?;
        }
        self.wait_briefly_for_rules(FETCH, deadline).await?;
        let place = call.keyring.place(name);
        let _turn = self.changes.take(&place, deadline).await?;
        let LiesThere {
            present,
            buried,
            applied,
        } = self.present_there(&call, name, place).await?;
        if present.is_none() {
            let checked = name.check_new();
            checked.map_err(|error| OperationError::Invalid(error.to_string()))?;
        }
        call.made_of = Some(match &present {
            Some(present) => Precondition::Unchanged {
                secret: present.secret,
                revision: present.revision,
            },
            None => Precondition::StillThere { place, secret: None },
        });
        if let Some(present) = &present {
            self.know_digests(&mut call, present, applied.index).await?;
        }
        let has_value = |value: &Plaintext, digest: &ValueDigest| {
            let secret = present.as_ref().map(|present| present.secret);
            secret.is_some_and(|secret| {
                let checked = call.keyring.check_digest(secret, value.as_bytes(), digest);
                checked.is_ok()
            })
        };
        let comparison = Comparison::new(there, present.as_ref(), &buried, applied.time_ms, has_value);
        let making = Making::of(there, present.as_ref(), &comparison);
        if is_trial || !comparison.differences.is_empty() || making.is_nothing() {
            let would_change = is_trial && making.would_change();
            // So whoever guesses values is seen.
            if present.is_some() && there.versions.have_values() {
                call.detail = Some("compared with values that its caller sent".to_owned());
            }
            record_comparison(&call, place).await?;
            return Ok(Imported {
                is_changed: would_change,
                ..comparison.into()
            });
        }
        call.detail = Some("imported".to_owned());
        let steps = making.steps(&call, name, place, applied.time_ms)?;
        let answer = call.propose_steps(steps).await?;
        let done = match answer.outcome {
            Outcome::Done(done) => done,
            Outcome::Refused { refusal, .. } => return Err(refusal.into()),
        };
        let mut made = made(done);
        made.sort_unstable();
        let (is_changed, mut only_numbers) = (making.changes_more(), making.only_numbers());
        only_numbers.extend(&comparison.only_numbers);
        only_numbers.sort_unstable();
        let missing = comparison.missing.iter().copied();
        Ok(Imported {
            missing: missing.filter(|missing| !made.contains(missing)).collect(),
            unsure: making.left(),
            differences: Vec::new(),
            only_numbers,
            is_changed,
            made,
        })
    }

    /// What lies at the place now. Nothing of it leaves but with the record of what is done.
    async fn present_there(
        &self,
        call: &Call<'_>,
        name: &FullName,
        place: Place,
    ) -> Result<LiesThere, OperationError> {
        let freshness = self.cluster.read_barrier(call.deadline).await?;
        let view = self.cluster.view();
        let applied = Applied {
            index: freshness.index,
            time_ms: view.time_ms().max(freshness.time_ms),
        };
        let place = view.place(&place)?.unwrap_or_default();
        let mut buried = NumberRanges::default();
        for tombstone in &place.tombstones {
            buried.extend(&tombstone.used);
        }
        let seen = place.secret;
        let seen = seen.map(|secret| view.secret_view_at(&secret, applied.time_ms));
        let Some(seen) = seen.transpose()?.flatten() else {
            return Ok(LiesThere {
                present: None,
                buried,
                applied,
            });
        };
        call.check_name(name, seen.secret, &seen.name, applied.index)
            .await?;
        let metadata = call.open_metadata(seen.secret, seen.metadata.as_ref(), applied.index);
        let metadata = metadata.await??;
        let mut versions = BTreeMap::new();
        for version in &seen.versions {
            let sealed = version.metadata.as_ref();
            let metadata = call.open_version_metadata(seen.secret, sealed, applied.index);
            let record = view.version(&seen.secret, version.version)?;
            let present = PresentVersion {
                state: version.state,
                expires_ms: version.expires_ms,
                metadata: metadata.await??,
                digest: record.and_then(|record| record.digest),
            };
            versions.insert(version.version, present);
        }
        let present = Present {
            secret: seen.secret,
            revision: seen.revision,
            metadata,
            settings: seen.settings,
            active: seen.active,
            used: seen.used,
            versions,
        };
        Ok(LiesThere {
            present: Some(present),
            buried,
            applied,
        })
    }

    /// Another node may have made digests with a key that this call does not know yet.
    async fn know_digests(
        &self,
        call: &mut Call<'_>,
        present: &Present,
        index: u64,
    ) -> Result<(), OperationError> {
        let digests = present.versions.values().filter_map(|version| version.digest);
        let newest = digests.map(|digest| digest.key).max();
        if newest > Some(call.keyring.digest_key()) {
            call.keyring = self.sealer.keyring_as_of(index, call.deadline).await?;
        }
        Ok(())
    }
}

/// Records that somebody compared what lies there.
async fn record_comparison(call: &Call<'_>, place: Place) -> Result<(), OperationError> {
    let look = call.step_as(Action::Info, Operation::Look(Look::Secret(at(place))));
    match outcome(call.propose_steps(vec![look]).await?.outcome)? {
        // That nothing lies there is recorded as well.
        Ok(_) | Err(Refusal::NotFound) => Ok(()),
        Err(refusal) => Err(refusal.into()),
    }
}

fn made(done: Vec<Done>) -> Vec<Version> {
    let made = done.into_iter().filter_map(|done| match done {
        Done::Version { version, .. } => Some(version),
        _ => None,
    });
    made.collect()
}

impl From<Comparison> for Imported {
    fn from(comparison: Comparison) -> Self {
        Self {
            missing: comparison.missing,
            unsure: comparison.unsure,
            only_numbers: comparison.only_numbers,
            differences: comparison.differences,
            ..Self::default()
        }
    }
}

impl ImportedVersions {
    /// Each, with its number where it has one.
    fn all(&self) -> Vec<(Option<Version>, &ImportedVersion)> {
        match self {
            Self::Numbered(versions) => {
                let versions = versions.iter();
                versions
                    .map(|(number, version)| (Some(*number), version))
                    .collect()
            }
            Self::Only(version) => vec![(None, version)],
        }
    }

    fn have_values(&self) -> bool {
        self.all().iter().any(|(_, version)| version.value.is_some())
    }
}

impl ImportedState {
    /// Whether a value comes with it.
    pub fn has_value(self) -> bool {
        matches!(self, Self::Enabled | Self::Recoverable)
    }
}

impl ImportedVersion {
    /// Whether all of it is known that can be.
    fn is_ready(&self) -> bool {
        self.value.is_some() || !self.state.has_value()
    }

    /// What is said of it here.
    fn metadata(&self) -> VersionMetadata {
        VersionMetadata {
            description: self.description.clone(),
            imported: self.written.clone(),
            hidden_there: self.state != ImportedState::Enabled,
            ..VersionMetadata::default()
        }
    }
}

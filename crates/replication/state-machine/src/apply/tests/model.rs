//! Property test that compares random commands with a reference model. The model favors simplicity: plain
//! sets instead of ranges, full copies instead of layers, and no indexes.

use super::fixtures::*;
use crate::{
    apply::{CHECKED_RETENTION, FETCH, NEWEST_STATE_MACHINE_VERSION},
    command::{
        Activation, Command, Grant, MetadataRead, NumberChoice, Operation, Outcome, Precondition, Put,
        SameValue, SecretRef, Step, StepRejection, StepResult, VersionChange, VersionRef,
    },
    model::{EndAction, LeaseId, NameKey, SecretId, SecretSettings, Version, VersionState},
};
use proptest::prelude::*;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, Default)]
struct Model {
    /// The state machine version that the model follows.
    rules: u32,
    now_ms: u64,
    places: BTreeMap<NameKey, ModelNameKey>,
    secrets: BTreeMap<SecretId, ModelSecret>,
    spent: BTreeSet<SecretId>,
    /// Every lease ever granted, because the retry window outlasts a test case.
    leases: BTreeMap<LeaseId, ModelLease>,
}

#[derive(Clone)]
struct ModelLease {
    parent: Option<LeaseId>,
    ends_ms: Option<u64>,
    last_ms: Option<u64>,
    left: Option<u32>,
    content: u8,
    revision: u64,
    is_revoked: bool,
    is_released: bool,
}

#[derive(Clone, Default)]
struct ModelNameKey {
    secret: Option<SecretId>,
    /// Every number that a former secret used here, with that secret.
    used: BTreeSet<(SecretId, u32)>,
}

#[derive(Clone, Default)]
struct ModelSecret {
    place: Option<NameKey>,
    deleted: Option<(NameKey, u64)>,
    versions: BTreeMap<u32, ModelVersion>,
    used: BTreeSet<u32>,
    active: Option<u32>,
    settings: SecretSettings,
    revision: u64,
}

#[derive(Clone)]
struct ModelVersion {
    state: VersionState,
    value: Option<u8>,
    expires_ms: Option<u64>,
    left: Option<u32>,
    on_end: EndAction,
    changed_ms: u64,
}

/// The part of a step's result that the model predicts.
#[derive(Debug, PartialEq)]
enum ModelResult {
    Done,
    Put {
        version: u32,
        stored: bool,
        active: bool,
    },
    Value {
        version: u32,
        value: u8,
        active: bool,
        left: Option<u32>,
    },
    NotModified(u32),
    Fetched {
        version: u32,
        state: VersionState,
        value: Option<u8>,
        active: Option<u32>,
        highest: Option<u32>,
        left: Option<u32>,
    },
    Until(Option<u64>),
    Redeemed {
        left: Option<u32>,
        content: Option<u8>,
    },
}

impl ModelVersion {
    fn is_available(&self, now_ms: u64) -> bool {
        self.state == VersionState::Enabled && !self.has_ended(now_ms)
    }

    fn has_ended(&self, now_ms: u64) -> bool {
        self.left == Some(0) || self.expires_ms.is_some_and(|expires_ms| expires_ms <= now_ms)
    }

    fn visible_state(&self, now_ms: u64) -> VersionState {
        match (self.state, self.is_available(now_ms), self.on_end) {
            (VersionState::Enabled, false, EndAction::Disable) => VersionState::Disabled,
            (VersionState::Enabled, false, EndAction::DeleteFor { recoverable_ms }) => {
                // A version without reads left ended when that limit was set.
                let expires_ms = self.expires_ms.filter(|_| self.left != Some(0)).unwrap_or(0);
                VersionState::Deleted {
                    until_ms: Some(expires_ms.max(self.changed_ms) + recoverable_ms),
                }
            }
            (VersionState::Enabled, false, _) => VersionState::Deleted { until_ms: None },
            (state, _, _) => state,
        }
    }

    fn destroy(&mut self) {
        self.state = VersionState::Destroyed;
        self.value = None;
    }
}

impl Model {
    fn command(&mut self, command: &Command) -> Result<Vec<ModelResult>, (u16, StepRejection)> {
        // An older build cannot decode a command with a newer feature anywhere in it.
        let written = format!("{command:?}");
        if self.rules < FETCH && SINCE_FETCH.iter().any(|name| written.contains(name)) {
            let undecodable = "the command cannot be decoded".to_owned();
            return Err((0, StepRejection::Malformed(undecodable)));
        }
        let mut results = Vec::new();
        for (number, guard) in (0..).zip(&command.guards) {
            let mut copy = self.clone();
            results.push(copy.step(guard).map_err(|rejection| (number, rejection))?);
            *self = copy;
        }
        let mut copy = self.clone();
        for (number, step) in (command.guards.len() as u16..).zip(&command.steps) {
            results.push(copy.step(step).map_err(|rejection| (number, rejection))?);
        }
        *self = copy;
        Ok(results)
    }

    fn step(&mut self, step: &Step) -> Result<ModelResult, StepRejection> {
        for (number, precondition) in (0..).zip(&step.preconditions) {
            let at = |place| {
                self.places
                    .get(place)
                    .and_then(|place: &ModelNameKey| place.secret)
            };
            let holds = match precondition {
                Precondition::Absent { place } => at(place).is_none(),
                Precondition::Present { place, secret } => {
                    at(place).is_some_and(|there| secret.is_none_or(|secret| secret == there))
                }
                Precondition::AtRevision { secret, revision } => self
                    .secrets
                    .get(secret)
                    .is_some_and(|secret| secret.revision == *revision),
                Precondition::ActiveIs { place, version } => {
                    at(place).and_then(|secret| self.secrets[&secret].active) == version.map(Version::get)
                }
                Precondition::Living { lease } => {
                    self.lease(*lease)?;
                    true
                }
                Precondition::Unchanged { secret, revision } => {
                    let present = self.secrets.get(secret).map(|secret| secret.revision);
                    if present != Some(*revision) {
                        return Err(StepRejection::Changed);
                    }
                    true
                }
                Precondition::StillThere { place, secret } => {
                    if at(place) != *secret {
                        return Err(StepRejection::Changed);
                    }
                    true
                }
                other => unreachable!("{other:?} is not generated"),
            };
            if !holds {
                return Err(StepRejection::Precondition { number });
            }
        }
        match &step.operation {
            Operation::Create {
                place,
                secret,
                create,
            } => {
                if self.secret_at(*place).is_some() || self.is_known(*secret) {
                    return Err(StepRejection::AlreadyExists);
                }
                self.create_secret(*place, *secret, &create.settings);
                self.touch(*secret);
                Ok(ModelResult::Done)
            }
            Operation::Put(put) => {
                let names_active = |other: &Precondition| matches!(other, Precondition::ActiveIs { place, .. } if *place == put.place);
                self.put(put, step.preconditions.iter().any(names_active))
            }
            Operation::Activate { at, version } => {
                let id = self.resolve_undeleted(*at)?;
                self.available_version(id, VersionRef::Number(*version))?;
                if self.secrets[&id].active != Some(version.get()) {
                    self.get(id).active = Some(version.get());
                    self.touch(id);
                }
                Ok(ModelResult::Done)
            }
            Operation::ChangeVersions {
                at,
                versions,
                change,
                spare_active,
                refuse_destroyed,
            } => {
                let id = self.changeable(*at, *change)?;
                if *spare_active
                    && let Some(active) = self.effective_active_version(id)
                    && versions.contains(&version(active))
                {
                    let version = version(active);
                    return Err(StepRejection::ActiveVersion { version });
                }
                self.change(id, versions, *change, |model, version| {
                    model.change_one(id, version, *change, *refuse_destroyed)
                })
            }
            Operation::ChangeKnownVersions { at, versions, change } => {
                let id = self.changeable(*at, *change)?;
                self.change(id, versions, *change, |model, version| {
                    Ok(model.change_one(id, version, *change, false).unwrap_or(false))
                })
            }
            Operation::SetExpiry {
                at,
                which,
                expires_ms,
            } => {
                let id = self.resolve_undeleted(*at)?;
                let number = self.requested_version(id, *which)?;
                let row = self.version_with_value(id, version(number))?;
                row.expires_ms = Some(*expires_ms);
                self.touch(id);
                Ok(ModelResult::Done)
            }
            Operation::Fetch { at, which } => {
                let id = self.resolve_undeleted(*at)?;
                self.fetch(id, *which)
            }
            Operation::Delete { at, recoverable_ms } => {
                let id = self.resolve(*at)?;
                self.delete(id, *recoverable_ms)
            }
            Operation::Restore { secret, place } => self.restore(*secret, *place),
            Operation::Move { at, to, .. } => {
                let id = self.resolve_undeleted(*at)?;
                let from = self.secrets[&id].place.unwrap();
                if from != *to {
                    if self.secret_at(*to).is_some() {
                        return Err(StepRejection::AlreadyExists);
                    }
                    if !self.may_attach(id, *to) {
                        return Err(StepRejection::NumbersOverlap);
                    }
                    self.detach(id, from);
                    self.attach(id, *to);
                }
                self.touch(id);
                Ok(ModelResult::Done)
            }
            Operation::Configure { at, settings, .. } => {
                let id = self.resolve_undeleted(*at)?;
                if let Some(settings) = settings {
                    self.get(id).settings = settings.clone();
                }
                self.touch(id);
                Ok(ModelResult::Done)
            }
            Operation::ConfigureVersion {
                at,
                version,
                lifetime_ms,
                disclosures_left,
                on_end,
                ..
            } => {
                let id = self.resolve_undeleted(*at)?;
                let now_ms = self.now_ms;
                let row = self.version_with_value(id, *version)?;
                if let Some(lifetime_ms) = lifetime_ms {
                    row.expires_ms = lifetime_ms.map(|lifetime_ms| now_ms + lifetime_ms);
                }
                if let Some(left) = disclosures_left {
                    row.left = *left;
                }
                if let Some(on_end) = on_end {
                    row.on_end = *on_end;
                }
                self.touch(id);
                Ok(ModelResult::Done)
            }
            Operation::Disclose {
                at,
                which,
                unless_active_is,
            } => {
                let id = self.resolve_undeleted(*at)?;
                self.read_secret(id, *which, *unless_active_is)
            }
            Operation::Look(MetadataRead::Secret(at)) => self.resolve(*at).map(|_| ModelResult::Done),
            Operation::Grant(grant) => self.grant(grant),
            Operation::Redeem { lease, disclose } => {
                let record = self.lease(*lease)?;
                record.left = record.left.map(|left| left - 1);
                Ok(ModelResult::Redeemed {
                    left: record.left,
                    content: disclose.then_some(record.content),
                })
            }
            Operation::Renew { lease, lifetime_ms } => {
                let now_ms = self.now_ms;
                let record = self.lease(*lease)?;
                if record.ends_ms.is_some() {
                    let last_ms = record.last_ms.unwrap_or(u64::MAX);
                    record.ends_ms = Some(last_ms.min(now_ms + lifetime_ms));
                }
                Ok(ModelResult::Until(record.ends_ms))
            }
            Operation::Refill {
                lease,
                content,
                at_revision,
            } => {
                let record = self.lease(*lease)?;
                if record.revision != *at_revision {
                    return Err(StepRejection::Changed);
                }
                record.revision += 1;
                record.content = content.ciphertext[0];
                Ok(ModelResult::Done)
            }
            Operation::Revoke { lease, release } => {
                let record = self.lease(*lease).map_err(|_| StepRejection::NotFound)?;
                if *release {
                    record.is_released = true;
                } else {
                    record.is_revoked = true;
                }
                Ok(ModelResult::Done)
            }
            other => unreachable!("{other:?} is not generated"),
        }
    }

    fn grant(&mut self, grant: &Grant) -> Result<ModelResult, StepRejection> {
        if let Some(parent) = grant.parent {
            self.lease(parent)?;
        }
        if self.leases.contains_key(&grant.lease) {
            return Err(StepRejection::AlreadyExists);
        }
        let last_ms = grant.last_ms.map(|ms| self.now_ms + ms);
        let ends_ms = grant.lifetime_ms.map(|ms| self.now_ms + ms);
        let ends_ms = ends_ms.map(|ends_ms| ends_ms.min(last_ms.unwrap_or(u64::MAX)));
        self.leases.insert(
            grant.lease,
            ModelLease {
                parent: grant.parent,
                ends_ms,
                last_ms,
                left: grant.uses,
                content: grant.content.ciphertext[0],
                revision: 1,
                is_revoked: false,
                is_released: false,
            },
        );
        Ok(ModelResult::Until(ends_ms))
    }

    /// A valid lease.
    fn lease(&mut self, lease: LeaseId) -> Result<&mut ModelLease, StepRejection> {
        if self.is_lease_valid(lease) {
            Ok(self.leases.get_mut(&lease).unwrap())
        } else {
            Err(StepRejection::LeaseEnded { lease })
        }
    }

    fn is_lease_valid(&self, lease: LeaseId) -> bool {
        let Some(record) = self.leases.get(&lease) else {
            return false;
        };
        let has_ended =
            record.ends_ms.is_some_and(|ends_ms| ends_ms <= self.now_ms) || record.left == Some(0);
        let above = |parent| self.leases[&parent].is_released || self.is_lease_valid(parent);
        !record.is_revoked && !record.is_released && !has_ended && record.parent.is_none_or(above)
    }

    /// The active version, unless it is deleted or has ended.
    fn effective_active_version(&self, id: SecretId) -> Option<u32> {
        let secret = &self.secrets[&id];
        let active = secret.active?;
        let stands = |row: &ModelVersion| {
            matches!(row.state, VersionState::Enabled | VersionState::Disabled) && !row.has_ended(self.now_ms)
        };
        let row = secret.versions.get(&active);
        (self.rules < FETCH || row.is_some_and(stands)).then_some(active)
    }

    /// A version that has a value, prepared for a change.
    fn version_with_value(
        &mut self,
        id: SecretId,
        version: Version,
    ) -> Result<&mut ModelVersion, StepRejection> {
        self.version(id, version)?;
        let (now_ms, rules) = (self.now_ms, self.rules);
        let row = self.get(id).versions.get_mut(&version.get()).unwrap();
        if row.value.is_none() {
            let state = row.state;
            return Err(StepRejection::NotAvailable { version, state });
        }
        if rules >= FETCH {
            // An expiry is permanent.
            row.state = row.visible_state(now_ms);
        }
        row.changed_ms = now_ms;
        Ok(row)
    }

    fn put(&mut self, put: &Put, names_active: bool) -> Result<ModelResult, StepRejection> {
        let exists = match self.secret_at(put.place) {
            Some(secret) if secret != put.secret => return Err(StepRejection::OtherSecret { secret }),
            there => there.is_some(),
        };
        let settings = match (exists, &put.create) {
            (true, _) => self.secrets[&put.secret].settings.clone(),
            (false, Some(create)) => create.settings.clone(),
            (false, None) => return Err(StepRejection::NotFound),
        };
        let used = if exists {
            self.secrets[&put.secret].used.clone()
        } else {
            BTreeSet::new()
        };
        let latest = used.last().copied().unwrap_or(0);
        match put.check_and_set {
            None if settings.check_and_set_required && !names_active => {
                return Err(StepRejection::CheckAndSetRequired);
            }
            Some(expected) if expected != latest => return Err(StepRejection::CheckAndSet { latest }),
            _ => {}
        }
        let value = put.digest.mac[0];
        if exists && put.same_value == SameValue::KeepActiveOrLatest {
            let secret = &self.secrets[&put.secret];
            let latest = secret
                .versions
                .iter()
                .rev()
                .find(|(_, row)| row.value.is_some())
                .map(|(number, _)| *number);
            for candidate in [secret.active, latest].into_iter().flatten() {
                let row = secret.versions.get(&candidate);
                if row.is_some_and(|row| row.is_available(self.now_ms) && row.value == Some(value)) {
                    let is_active = secret.active == Some(candidate);
                    let activates = !is_active && self.rules >= FETCH && self.activates(put);
                    if activates {
                        self.get(put.secret).active = Some(candidate);
                        self.touch(put.secret);
                    }
                    return Ok(ModelResult::Put {
                        version: candidate,
                        stored: false,
                        active: is_active || activates,
                    });
                }
            }
        }
        let here = self.places.get(&put.place).cloned().unwrap_or_default();
        let mut all: BTreeSet<u32> = here.used.iter().map(|(_, number)| *number).collect();
        all.extend(&used);
        let number = match put.number {
            NumberChoice::Next => all.last().map_or(1, |last| last + 1),
            NumberChoice::Exactly(version) if all.contains(&version.get()) => {
                return Err(StepRejection::NumberUsed { version });
            }
            NumberChoice::Exactly(version) => version.get(),
        };
        if !exists {
            if self.is_known(put.secret) {
                return Err(StepRejection::NotFound);
            }
            self.create_secret(put.place, put.secret, &settings);
        }
        let (now_ms, rules, active) = (self.now_ms, self.rules, self.activates(put));
        let secret = self.get(put.secret);
        secret.used.insert(number);
        if active {
            secret.active = Some(number);
        }
        let row = ModelVersion {
            state: VersionState::Enabled,
            value: Some(value),
            expires_ms: put
                .lifetime_ms
                .or(settings.default_lifetime_ms)
                .map(|lifetime_ms| now_ms + lifetime_ms),
            left: put.disclosures.or(settings.default_disclosures),
            on_end: put.on_end.unwrap_or(settings.default_on_end),
            changed_ms: now_ms,
        };
        secret.versions.insert(number, row);
        if let (Some(keep), true) = (settings.keep_versions, rules >= FETCH) {
            let newest_numbers: BTreeSet<u32> =
                secret.used.iter().rev().take(keep as usize).copied().collect();
            let active = secret.active;
            let stays =
                |other: &u32| newest_numbers.contains(other) || *other == number || active == Some(*other);
            secret.versions.retain(|other, _| stays(other));
        } else if let Some(keep) = settings.keep_versions {
            while secret.versions.values().filter(|row| row.value.is_some()).count() > keep as usize {
                let oldest = secret
                    .versions
                    .iter()
                    .find(|(other, row)| {
                        row.value.is_some() && **other != number && secret.active != Some(**other)
                    })
                    .map(|(other, _)| *other);
                let Some(oldest) = oldest else { break };
                secret.versions.remove(&oldest);
            }
        }
        self.touch(put.secret);
        Ok(ModelResult::Put {
            version: number,
            stored: true,
            active,
        })
    }

    fn activates(&self, put: &Put) -> bool {
        match put.activation {
            Activation::Always => true,
            Activation::Never => false,
            Activation::WhenNoneActive => self.effective_active_version(put.secret).is_none(),
        }
    }

    fn change(
        &mut self,
        id: SecretId,
        versions: &[Version],
        change: VersionChange,
        mut one: impl FnMut(&mut Self, Version) -> Result<bool, StepRejection>,
    ) -> Result<ModelResult, StepRejection> {
        let deletes_or_destroys = matches!(change, VersionChange::Delete { .. } | VersionChange::Destroy);
        let is_protected = self.rules >= FETCH && self.secrets[&id].settings.protected;
        let best_before = self.best_version_rank(id);
        let mut any = false;
        for &version in versions {
            any |= one(self, version)?;
        }
        if any {
            self.touch(id);
        }
        if is_protected && deletes_or_destroys && self.best_version_rank(id) < best_before {
            return Err(StepRejection::Protected);
        }
        Ok(ModelResult::Done)
    }

    /// The secret whose versions are changed. Those of a deleted secret can only be destroyed.
    fn changeable(&self, at: SecretRef, change: VersionChange) -> Result<SecretId, StepRejection> {
        match change {
            VersionChange::Destroy if self.rules >= CHECKED_RETENTION => self.resolve(at),
            _ => self.resolve_undeleted(at),
        }
    }

    /// 3: a version is not deleted; 2: one can always be recovered; 1: one can be recovered for now; 0: none.
    fn best_version_rank(&self, id: SecretId) -> u8 {
        use VersionState::{Deleted, DeletedDisabled, Destroyed, Disabled, Enabled};
        let rank = |row: &ModelVersion| match row.visible_state(self.now_ms) {
            Enabled | Disabled => 3,
            Destroyed => 0,
            _ if self.rules < CHECKED_RETENTION => 0,
            Deleted { until_ms } | DeletedDisabled { until_ms } => {
                until_ms.map_or(2, |until_ms| u8::from(until_ms > self.now_ms))
            }
        };
        self.secrets[&id].versions.values().map(rank).max().unwrap_or(0)
    }

    fn change_one(
        &mut self,
        id: SecretId,
        version: Version,
        change: VersionChange,
        refuse_destroyed: bool,
    ) -> Result<bool, StepRejection> {
        use VersionState::{Deleted, DeletedDisabled, Destroyed, Disabled, Enabled};
        let (now_ms, rules) = (self.now_ms, self.rules);
        let destroyed_is_fine =
            !refuse_destroyed && matches!(change, VersionChange::Destroy | VersionChange::Delete { .. });
        match self.version(id, version) {
            Err(StepRejection::NotAvailable { .. }) if destroyed_is_fine => return Ok(false),
            known => known?,
        }
        let secret = self.get(id);
        let row = secret.versions.get_mut(&version.get()).unwrap();
        let was_enabled = row.state == Enabled;
        let keeps_expiry =
            rules >= CHECKED_RETENTION && row.on_end != EndAction::Delete && row.expires_ms > Some(now_ms);
        let change = match change {
            VersionChange::UndeleteFor { .. } if keeps_expiry => VersionChange::Undelete,
            change => change,
        };
        let before = if rules >= FETCH {
            row.visible_state(now_ms)
        } else {
            row.state
        };
        let refused = Err(StepRejection::NotAvailable {
            version,
            state: before,
        });
        // The state that an undelete would restore, and its deadline.
        let deleted = match before {
            Deleted { until_ms } => Some((Enabled, until_ms)),
            DeletedDisabled { until_ms } => Some((Disabled, until_ms)),
            _ => None,
        };
        let recoverable = deleted.filter(|(_, until_ms)| until_ms.is_none_or(|until_ms| until_ms > now_ms));
        let (mut expires_ms, mut on_end) = (row.expires_ms, row.on_end);
        let after = match change {
            _ if before == Destroyed && destroyed_is_fine => return Ok(false),
            _ if before == Destroyed => return refused,
            VersionChange::Destroy => Destroyed,
            VersionChange::Delete { .. } if deleted.is_some() => before,
            VersionChange::Delete { recoverable_ms } => {
                let until_ms = recoverable_ms.map(|ms| now_ms + ms);
                if before == Disabled && rules >= FETCH {
                    DeletedDisabled { until_ms }
                } else {
                    Deleted { until_ms }
                }
            }
            VersionChange::Disable if deleted.is_some() => return refused,
            VersionChange::Disable => Disabled,
            _ if deleted.is_some() && recoverable.is_none() => return refused,
            VersionChange::Enable => Enabled,
            VersionChange::Undelete => recoverable.map_or(before, |(from, _)| from),
            VersionChange::UndeleteFor { lifetime_ms } => {
                let from = recoverable.map(|(from, _)| from);
                let from = from.or(was_enabled.then_some(Enabled));
                if from.is_some() {
                    expires_ms = lifetime_ms.map(|ms| now_ms + ms);
                    if lifetime_ms.is_some() && on_end == EndAction::Disable {
                        on_end = EndAction::Delete;
                    }
                }
                from.unwrap_or(before)
            }
        };
        if before == after && expires_ms == row.expires_ms {
            return Ok(false);
        }
        let candidate = ModelVersion {
            expires_ms,
            on_end,
            ..row.clone()
        };
        if rules >= FETCH && after == Enabled && candidate.has_ended(now_ms) {
            return refused;
        }
        *row = candidate;
        row.state = after;
        row.changed_ms = now_ms;
        if after == Destroyed {
            row.destroy();
            if rules < FETCH && secret.active == Some(version.get()) {
                secret.active = None;
            }
        }
        Ok(true)
    }

    fn fetch(&mut self, id: SecretId, which: VersionRef) -> Result<ModelResult, StepRejection> {
        let now_ms = self.now_ms;
        let number = self.requested_version(id, which)?;
        let secret = &self.secrets[&id];
        let (active, highest) = (secret.active, secret.used.last().copied());
        let row = &secret.versions[&number];
        let (state, mut left, mut value) = (row.visible_state(now_ms), row.left, None);
        if row.is_available(now_ms) {
            match self.read_secret(id, VersionRef::Number(version(number)), None)? {
                ModelResult::Value {
                    value: disclosed,
                    left: after,
                    ..
                } => (value, left) = (Some(disclosed), after),
                other => unreachable!("{other:?}"),
            }
        }
        Ok(ModelResult::Fetched {
            version: number,
            state,
            value,
            active,
            highest,
            left,
        })
    }

    fn delete(&mut self, id: SecretId, recoverable_ms: Option<u64>) -> Result<ModelResult, StepRejection> {
        let secret = self.secrets[&id].clone();
        if secret.settings.protected {
            return Err(StepRejection::Protected);
        }
        match recoverable_ms {
            Some(recoverable_ms) => {
                let place = secret.place.ok_or(StepRejection::NotFound)?;
                self.detach(id, place);
                let until_ms = self.now_ms + recoverable_ms;
                let secret = self.get(id);
                secret.place = None;
                secret.deleted = Some((place, until_ms));
                self.touch(id);
            }
            None => {
                if let Some(place) = secret.place {
                    self.detach(id, place);
                }
                self.secrets.remove(&id);
                self.spent.insert(id);
            }
        }
        Ok(ModelResult::Done)
    }

    fn restore(&mut self, id: SecretId, place: NameKey) -> Result<ModelResult, StepRejection> {
        let secret = self.secrets.get(&id).ok_or(StepRejection::NotFound)?;
        let (from, until_ms) = secret.deleted.ok_or(StepRejection::AlreadyExists)?;
        if from != place || until_ms <= self.now_ms {
            return Err(StepRejection::NotRestorable);
        }
        if self.secret_at(place).is_some() {
            return Err(StepRejection::AlreadyExists);
        }
        if !self.may_attach(id, place) {
            return Err(StepRejection::NumbersOverlap);
        }
        self.get(id).deleted = None;
        self.attach(id, place);
        self.touch(id);
        Ok(ModelResult::Done)
    }

    fn read_secret(
        &mut self,
        id: SecretId,
        which: VersionRef,
        unless: Option<Version>,
    ) -> Result<ModelResult, StepRejection> {
        let (now_ms, rules) = (self.now_ms, self.rules);
        let active = self.secrets[&id].active;
        if let Some(known) = unless.map(Version::get).filter(|known| active == Some(*known))
            && self.secrets[&id]
                .versions
                .get(&known)
                .is_some_and(|row| row.is_available(now_ms))
        {
            return Ok(ModelResult::NotModified(known));
        }
        let version = self.available_version(id, which)?;
        let secret = self.get(id);
        let row = secret.versions.get_mut(&version).unwrap();
        let value = row.value.unwrap();
        row.left = row.left.map(|left| left - 1);
        let left = row.left;
        let mut ended = false;
        if left == Some(0) {
            ended = true;
            row.changed_ms = now_ms;
            match row.on_end {
                EndAction::Disable => row.state = VersionState::Disabled,
                EndAction::Delete => row.state = VersionState::Deleted { until_ms: None },
                EndAction::DeleteFor { recoverable_ms } => {
                    let until_ms = Some(now_ms + recoverable_ms);
                    row.state = VersionState::Deleted { until_ms };
                }
                EndAction::Destroy => {
                    row.destroy();
                    if rules < FETCH && active == Some(version) {
                        secret.active = None;
                    }
                }
            }
        }
        if ended {
            self.touch(id);
        }
        Ok(ModelResult::Value {
            version,
            value,
            active: active == Some(version),
            left,
        })
    }

    fn available_version(&self, id: SecretId, which: VersionRef) -> Result<u32, StepRejection> {
        let number = self.requested_version(id, which)?;
        let row = &self.secrets[&id].versions[&number];
        if row.is_available(self.now_ms) {
            Ok(number)
        } else {
            Err(StepRejection::NotAvailable {
                version: version(number),
                state: row.visible_state(self.now_ms),
            })
        }
    }

    /// The number of a version that has a row.
    fn requested_version(&self, id: SecretId, which: VersionRef) -> Result<u32, StepRejection> {
        let secret = &self.secrets[&id];
        let mut downwards = secret.versions.iter().rev();
        let number = match which {
            VersionRef::Number(version) => Some(version.get()),
            VersionRef::Active => secret.active,
            VersionRef::Highest => secret.used.last().copied(),
            VersionRef::Latest => downwards
                .find(|(_, row)| row.value.is_some())
                .map(|(number, _)| *number),
            VersionRef::LatestEnabled => downwards
                .find(|(_, row)| row.is_available(self.now_ms))
                .map(|(number, _)| *number),
        };
        let number = number.ok_or(StepRejection::VersionNotFound)?;
        self.version(id, version(number))?;
        Ok(number)
    }

    fn version(&self, id: SecretId, version: Version) -> Result<(), StepRejection> {
        let secret = &self.secrets[&id];
        if secret.versions.contains_key(&version.get()) {
            Ok(())
        } else if secret.used.contains(&version.get()) {
            Err(StepRejection::NotAvailable {
                version,
                state: VersionState::Destroyed,
            })
        } else {
            Err(StepRejection::VersionNotFound)
        }
    }

    fn resolve(&self, at: SecretRef) -> Result<SecretId, StepRejection> {
        let id = match at {
            SecretRef::At(place) => self.secret_at(place),
            SecretRef::Id(id) => Some(id).filter(|id| self.secrets.contains_key(id)),
        };
        id.ok_or(StepRejection::NotFound)
    }

    fn resolve_undeleted(&self, at: SecretRef) -> Result<SecretId, StepRejection> {
        self.resolve(at).and_then(|id| {
            if self.secrets[&id].deleted.is_none() {
                Ok(id)
            } else {
                Err(StepRejection::NotFound)
            }
        })
    }

    fn secret_at(&self, place: NameKey) -> Option<SecretId> {
        self.places.get(&place).and_then(|place| place.secret)
    }

    fn is_known(&self, id: SecretId) -> bool {
        self.secrets.contains_key(&id) || self.spent.contains(&id)
    }

    fn get(&mut self, id: SecretId) -> &mut ModelSecret {
        self.secrets.get_mut(&id).unwrap()
    }

    fn touch(&mut self, id: SecretId) {
        self.get(id).revision += 1;
    }

    fn create_secret(&mut self, place: NameKey, id: SecretId, settings: &SecretSettings) {
        self.secrets.insert(
            id,
            ModelSecret {
                settings: settings.clone(),
                ..ModelSecret::default()
            },
        );
        self.attach(id, place);
    }

    fn attach(&mut self, id: SecretId, place: NameKey) {
        self.places.entry(place).or_default().secret = Some(id);
        self.get(id).place = Some(place);
    }

    fn detach(&mut self, id: SecretId, place: NameKey) {
        let used = self.secrets[&id].used.clone();
        let place = self.places.get_mut(&place).unwrap();
        place.secret = None;
        place.used.extend(used.into_iter().map(|number| (id, number)));
    }

    fn may_attach(&self, id: SecretId, place: NameKey) -> bool {
        let used = &self.secrets[&id].used;
        let there = self.places.get(&place).cloned().unwrap_or_default();
        there
            .used
            .iter()
            .all(|(other, number)| *other == id || !used.contains(number))
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 200, ..ProptestConfig::default() })]

    #[test]
    fn apply_matches_the_model(
        rules in prop::sample::select(vec![1, FETCH - 1, FETCH, NEWEST_STATE_MACHINE_VERSION]),
        entries in prop::collection::vec((0_u64..40, commands()), 1..60),
        raised_at in 0_usize..80,
    ) {
        let mut bench = TestStateMachine::new();
        bench.raise_version_to(rules);
        let mut model = Model { rules, ..Model::default() };
        for (position, (pause_ms, command)) in entries.into_iter().enumerate() {
            // The state up to here was written under older versions.
            if rules == FETCH && position == raised_at {
                bench.raise_to_newest_version();
                model.rules = NEWEST_STATE_MACHINE_VERSION;
            }
            bench.time_ms += pause_ms;
            model.now_ms = bench.time_ms;
            let outcome = bench.command(&command);
            let expected = model.command(&command);
            let answered = match outcome {
                Outcome::Done(answers) => Ok(answers.into_iter().map(to_model_result).collect()),
                Outcome::Refused { step, refusal } => Err((step, refusal)),
            };
            prop_assert_eq!(answered, expected, "{:?}", command);
        }
        compare(&bench, &model)?;
        bench.scanned_digest();
    }
}

fn to_model_result(done: StepResult) -> ModelResult {
    match done {
        StepResult::Version {
            version,
            stored,
            active,
            ..
        } => ModelResult::Put {
            version: version.get(),
            stored,
            active,
        },
        StepResult::Disclosed(disclosed) => ModelResult::Value {
            version: disclosed.version.get(),
            value: disclosed.value.ciphertext[0],
            active: disclosed.active,
            left: disclosed.disclosures_left,
        },
        StepResult::NotModified { version } => ModelResult::NotModified(version.get()),
        StepResult::Fetched(fetched) => ModelResult::Fetched {
            version: fetched.version.version.get(),
            state: fetched.version.state,
            value: fetched.value.map(|value| value.sealed.ciphertext[0]),
            active: fetched.active.map(Version::get),
            highest: fetched.highest.map(Version::get),
            left: fetched.version.disclosures_left,
        },
        StepResult::Until { ends_ms } => ModelResult::Until(ends_ms),
        StepResult::Redeemed { uses_left } => ModelResult::Redeemed {
            left: uses_left,
            content: None,
        },
        StepResult::Lease(view) => ModelResult::Redeemed {
            left: view.uses_left,
            content: Some(view.content.ciphertext[0]),
        },
        StepResult::Done | StepResult::Secret(_) => ModelResult::Done,
        other => unreachable!("{other:?} is not generated"),
    }
}

fn compare(bench: &TestStateMachine, model: &Model) -> Result<(), TestCaseError> {
    let view = bench.store.view();
    for byte in 1..=NAME_KEYS {
        let there = view.secret_at(&name_key(byte)).unwrap();
        prop_assert_eq!(there, model.secret_at(name_key(byte)));
    }
    for byte in 1..=SECRETS {
        let seen = view.secret_view(&id(byte)).unwrap();
        prop_assert_eq!(seen.is_some(), model.secrets.contains_key(&id(byte)));
        let (Some(seen), Some(expected)) = (seen, model.secrets.get(&id(byte))) else {
            continue;
        };
        prop_assert_eq!(seen.place, expected.place.filter(|_| expected.deleted.is_none()));
        prop_assert_eq!(seen.active.map(Version::get), expected.active);
        prop_assert_eq!(seen.revision, expected.revision);
        prop_assert_eq!(
            seen.restorable_until_ms,
            expected.deleted.map(|(_, until_ms)| until_ms)
        );
        let used = seen
            .used
            .ranges()
            .iter()
            .flat_map(|&(first, last)| first..=last)
            .collect::<BTreeSet<_>>();
        prop_assert_eq!(&used, &expected.used);
        let numbers: Vec<u32> = seen.versions.iter().map(|row| row.version.get()).collect();
        prop_assert_eq!(numbers, expected.versions.keys().copied().collect::<Vec<_>>());
        for (row, expected) in seen.versions.iter().zip(expected.versions.values()) {
            prop_assert_eq!(row.state, expected.visible_state(view.time_ms()));
            prop_assert_eq!(row.expires_ms, expected.expires_ms);
            prop_assert_eq!(row.disclosures_left, expected.left);
            let value = view
                .encrypted_value(&id(byte), row.version)
                .unwrap()
                .map(|value| value.ciphertext[0]);
            prop_assert_eq!(value, expected.value);
        }
    }
    for byte in 1..=LEASES_MAX {
        let seen = view.lease(lease(byte), 0).unwrap();
        prop_assert_eq!(seen.is_some(), model.leases.contains_key(&lease(byte)));
        let (Some(seen), Some(expected)) = (seen, model.leases.get(&lease(byte))) else {
            continue;
        };
        prop_assert_eq!(seen.is_living, model.is_lease_valid(lease(byte)));
        prop_assert_eq!(seen.parent, expected.parent);
        prop_assert_eq!((seen.ends_ms, seen.last_ms), (expected.ends_ms, expected.last_ms));
        prop_assert_eq!(
            (seen.uses_left, seen.revision),
            (expected.left, expected.revision)
        );
        prop_assert_eq!(seen.content.ciphertext[0], expected.content);
    }
    Ok(())
}

const NAME_KEYS: u8 = 3;
const SECRETS: u8 = 4;
/// The names of features that were added in version [`FETCH`].
const SINCE_FETCH: [&str; 17] = [
    "Fetch",
    "SetExpiry",
    "ChangeKnownVersions",
    "ResealValue",
    "MapPlaces",
    "ActiveIs",
    "Highest",
    "UndeleteFor",
    "DeleteFor",
    "Living",
    "Unchanged",
    "StillThere",
    "Grant",
    "Redeem",
    "Renew",
    "Refill",
    "Revoke",
];
/// Maximum number of leases.
const LEASES_MAX: u8 = 5;

/// Commands over few name keys, secrets, values and numbers, so that they collide.
pub(super) fn commands() -> impl Strategy<Value = Command> {
    let some_step = || (prop::collection::vec(preconditions(), 0..2), operations());
    let guards = prop_oneof![4 => Just(Vec::new()), 1 => prop::collection::vec(some_step(), 1..2)];
    let some_steps = prop_oneof![4 => prop::collection::vec(some_step(), 1..2), 1 => prop::collection::vec(some_step(), 2..4)];
    (guards, some_steps).prop_map(|(guards, some_steps)| {
        let build = |(preconditions, operation)| Step {
            preconditions,
            ..step(operation)
        };
        let mut command = Command {
            guards: guards.into_iter().map(build).collect(),
            steps: some_steps.into_iter().map(build).collect(),
        };
        // Only the first step may have lease preconditions.
        for step in command.guards.iter_mut().chain(&mut command.steps).skip(1) {
            let names_lease =
                |precondition: &Precondition| matches!(precondition, Precondition::Living { .. });
            step.preconditions
                .retain(|precondition| !names_lease(precondition));
        }
        command
    })
}

fn preconditions() -> impl Strategy<Value = Precondition> {
    prop_oneof![
        (1..=NAME_KEYS).prop_map(|byte| Precondition::Absent {
            place: name_key(byte)
        }),
        (1..=NAME_KEYS, prop::option::of(1..=SECRETS)).prop_map(|(byte, secret)| Precondition::Present {
            place: name_key(byte),
            secret: secret.map(id)
        }),
        (1..=SECRETS, 0_u64..4).prop_map(|(byte, revision)| Precondition::AtRevision {
            secret: id(byte),
            revision
        }),
        (1..=NAME_KEYS, prop::option::of(numbers())).prop_map(|(byte, version)| Precondition::ActiveIs {
            place: name_key(byte),
            version
        }),
        lease_ids().prop_map(|lease| Precondition::Living { lease }),
        (1..=SECRETS, 0_u64..4).prop_map(|(byte, revision)| Precondition::Unchanged {
            secret: id(byte),
            revision
        }),
        (1..=NAME_KEYS, prop::option::of(1..=SECRETS)).prop_map(|(byte, secret)| Precondition::StillThere {
            place: name_key(byte),
            secret: secret.map(id)
        }),
    ]
}

fn lease_ids() -> impl Strategy<Value = LeaseId> {
    (1..=LEASES_MAX).prop_map(lease)
}

fn grants() -> impl Strategy<Value = Grant> {
    let lifetime = (1_u64..600, prop::option::of(1_u64..900));
    (
        1..=LEASES_MAX,
        prop::option::of(lease_ids()),
        prop::option::weighted(0.8, lifetime),
        prop::option::weighted(0.3, 1_u32..4),
    )
        .prop_map(|(byte, parent, lifetime, uses)| {
            let (lifetime_ms, last_ms) = match lifetime {
                Some((lifetime_ms, last_ms)) => (Some(lifetime_ms), last_ms),
                None => (None, None),
            };
            Grant {
                parent,
                lifetime_ms,
                last_ms,
                uses,
                ..grant(byte)
            }
        })
}

/// Lease operations.
fn lease_operations() -> impl Strategy<Value = Operation> {
    prop_oneof![
        4 => grants().prop_map(Operation::Grant),
        4 => (lease_ids(), any::<bool>()).prop_map(|(lease, disclose)| Operation::Redeem { lease, disclose }),
        2 => (lease_ids(), 0_u64..600).prop_map(|(lease, lifetime_ms)| Operation::Renew { lease, lifetime_ms }),
        1 => (lease_ids(), 1_u8..4, 1_u64..3).prop_map(|(lease, content, at_revision)| Operation::Refill {
            lease, content: ciphertext(content), at_revision,
        }),
        2 => (lease_ids(), any::<bool>()).prop_map(|(lease, release)| Operation::Revoke { lease, release }),
    ]
}

fn targets() -> impl Strategy<Value = SecretRef> {
    prop_oneof![3 => (1..=NAME_KEYS).prop_map(at), 1 => (1..=SECRETS).prop_map(|byte| SecretRef::Id(id(byte)))]
}

fn numbers() -> impl Strategy<Value = Version> {
    (1_u32..7).prop_map(version)
}

fn end_actions() -> impl Strategy<Value = EndAction> {
    prop_oneof![
        Just(EndAction::Disable),
        Just(EndAction::Delete),
        Just(EndAction::Destroy),
        (0_u64..90).prop_map(|recoverable_ms| EndAction::DeleteFor { recoverable_ms }),
    ]
}

fn settings() -> impl Strategy<Value = SecretSettings> {
    let limits = (
        prop::option::weighted(0.2, 0_u32..4),
        prop::option::weighted(0.1, 1_u64..90),
        prop::option::weighted(0.1, 0_u32..3),
    );
    (
        limits,
        prop::bool::weighted(0.1),
        prop::bool::weighted(0.1),
        end_actions(),
    )
        .prop_map(
            |(
                (keep_versions, default_lifetime_ms, default_disclosures),
                check_and_set_required,
                protected,
                default_on_end,
            )| {
                SecretSettings {
                    keep_versions,
                    check_and_set_required,
                    default_lifetime_ms,
                    default_disclosures,
                    default_on_end,
                    protected,
                }
            },
        )
}

fn puts() -> impl Strategy<Value = Put> {
    let whom = (
        1..=NAME_KEYS,
        1..=SECRETS,
        1_u8..4,
        prop::option::weighted(0.9, settings()),
    );
    let number = prop_oneof![4 => Just(NumberChoice::Next), 1 => numbers().prop_map(NumberChoice::Exactly)];
    let how = (
        prop::sample::select(vec![
            Activation::Always,
            Activation::WhenNoneActive,
            Activation::Never,
        ]),
        prop::sample::select(vec![SameValue::Store, SameValue::KeepActiveOrLatest]),
        prop::option::weighted(0.2, 0_u32..4),
    );
    let limits = (
        prop::option::weighted(0.3, 1_u64..90),
        prop::option::weighted(0.3, 1_u32..3),
        prop::option::of(end_actions()),
    );
    (whom, number, how, limits).prop_map(|((at, secret, value, settings), number, how, limits)| Put {
        place: name_key(at),
        create: settings.map(create),
        number,
        activation: how.0,
        same_value: how.1,
        check_and_set: how.2,
        lifetime_ms: limits.0,
        disclosures: limits.1,
        on_end: limits.2,
        ..put(secret, value)
    })
}

fn changes() -> impl Strategy<Value = VersionChange> {
    prop_oneof![
        Just(VersionChange::Enable),
        Just(VersionChange::Disable),
        prop::option::of(0_u64..90).prop_map(|recoverable_ms| VersionChange::Delete { recoverable_ms }),
        Just(VersionChange::Undelete),
        Just(VersionChange::Destroy),
        prop::option::of(0_u64..90).prop_map(|lifetime_ms| VersionChange::UndeleteFor { lifetime_ms }),
    ]
}

fn version_refs() -> impl Strategy<Value = VersionRef> {
    prop_oneof![
        numbers().prop_map(VersionRef::Number),
        Just(VersionRef::Active),
        Just(VersionRef::Latest),
        Just(VersionRef::LatestEnabled),
        Just(VersionRef::Highest),
    ]
}

fn operations() -> impl Strategy<Value = Operation> {
    prop_oneof![
        1 => (1..=NAME_KEYS, 1..=SECRETS, settings()).prop_map(|(at, secret, settings)| Operation::Create {
            place: name_key(at), secret: id(secret), create: create(settings),
        }),
        8 => puts().prop_map(Operation::Put),
        2 => (targets(), numbers()).prop_map(|(at, version)| Operation::Activate { at, version }),
        4 => (targets(), prop::collection::vec(numbers(), 0..3), changes(), any::<bool>(), any::<bool>())
            .prop_map(|(at, versions, change, spare_active, refuse_destroyed)| Operation::ChangeVersions {
                at, versions, change, spare_active, refuse_destroyed,
            }),
        2 => (targets(), prop::option::weighted(0.7, 0_u64..90))
            .prop_map(|(at, recoverable_ms)| Operation::Delete { at, recoverable_ms }),
        2 => (1..=SECRETS, 1..=NAME_KEYS).prop_map(|(secret, at)| Operation::Restore { secret: id(secret), place: name_key(at) }),
        2 => (targets(), 1..=NAME_KEYS).prop_map(|(at, to)| Operation::Move { at, to: name_key(to), name: ciphertext(5) }),
        1 => (targets(), prop::option::of(settings())).prop_map(|(at, settings)| Operation::Configure {
            at, metadata: None, settings,
        }),
        1 => (targets(), numbers(), prop::option::of(prop::option::of(0_u64..90)), prop::option::of(prop::option::of(0_u32..3)), prop::option::of(end_actions()))
            .prop_map(|(at, version, lifetime_ms, disclosures_left, on_end)| Operation::ConfigureVersion {
                at, version, metadata: None, lifetime_ms, disclosures_left, on_end,
            }),
        6 => (targets(), version_refs(), prop::option::weighted(0.2, numbers()))
            .prop_map(|(at, which, unless_active_is)| Operation::Disclose { at, which, unless_active_is }),
        1 => targets().prop_map(|at| Operation::Look(MetadataRead::Secret(at))),
        4 => (targets(), version_refs()).prop_map(|(at, which)| Operation::Fetch { at, which }),
        2 => (targets(), version_refs(), 1_000_u64..3_000).prop_map(|(at, which, expires_ms)| Operation::SetExpiry {
            at, which, expires_ms,
        }),
        4 => (targets(), prop::collection::vec(numbers(), 0..4), changes())
            .prop_map(|(at, versions, change)| Operation::ChangeKnownVersions { at, versions, change }),
        16 => lease_operations(),
    ]
}

//! Keeps an import from undoing an offboarding in Conclave, unless `--overwrite` has the entity's exact path.

use super::{
    change::{Change, Decision, digest_of_both},
    ledger::Record,
    namespace::NamespaceCopy,
    options::Choice,
};
use crate::{
    report::Status,
    snapshot::{
        Entity, Object,
        claims::{Claim, Holders},
    },
};
use std::collections::BTreeSet;

impl NamespaceCopy<'_> {
    /// Records which entities were disabled in Conclave. Once the source has disabled one too, no difference shows that.
    pub(super) fn record_offboardings(&mut self) {
        for id in Vec::from_iter(self.destination.entities.keys().cloned()) {
            let (is_at_source, object) = (self.source.entities.contains_key(&id), Object::Entity(id));
            let recorded = self.record(&object).map(|record| record.is_offboarded);
            let is_offboarded = self.is_offboarded(&object);
            if recorded.or(is_at_source.then_some(false)) == Some(!is_offboarded) {
                self.update_record(&object, |record| record.is_offboarded = is_offboarded);
            }
        }
    }

    /// Records that a disabled entity has taken a name or alias from an offboarded one, so that enabling it is a conflict too.
    pub(super) fn pass_on_offboarding(&mut self, object: &Object, holders: &Holders) {
        let is_offboarded = |claim: &Claim| {
            holders
                .by_claim
                .get(claim)
                .is_some_and(|holder| self.is_offboarded(holder))
        };
        if self.disabled_entity(object).is_some() && self.claims_at_source(object).iter().any(is_offboarded) {
            self.update_record(object, |record| record.is_offboarded = true);
        }
    }

    /// Blocks the logins that a kept, offboarded entity has only at the source. In Conclave they would be a new person's.
    pub(super) fn block_missing_logins(&mut self) {
        for object in &self.kept_objects {
            if let Some(kept_entity) = self
                .disabled_entity(object)
                .filter(|_| self.is_offboarded(object))
                && let Some(mut entity) = self.source.entities.get(&kept_entity.id).cloned()
            {
                entity.aliases.retain(|alias| {
                    let accessor = self.accessors.get(&alias.mount_accessor);
                    !accessor.is_some_and(|accessor| kept_entity.has_login(accessor, &alias.name))
                });
                let reason = format!(
                    "{} is offboarded in Conclave, but has an alias here only at the source. If that login has been used in Conclave, \
                     link it to {} with `conclave user link`, and offboard them again. Otherwise delete its account at the source, or \
                     create the alias for that entity",
                    kept_entity.name, kept_entity.id
                );
                self.login_blocks
                    .block_entity(&self.source, &entity, Status::Blocked, &reason);
            }
        }
    }

    /// Marks an entity's last update as the import's own.
    pub(super) fn record_update_time(&mut self, object: &Object) {
        let time = self
            .disabled_entity(object)
            .map(|entity| entity.last_update_time.clone());
        self.update_record(object, |record| record.update_time = time);
    }

    fn is_offboarded(&self, object: &Object) -> bool {
        let Some(entity) = self.disabled_entity(object) else {
            return false;
        };
        // Release 0.4 recorded no time, so an offboarding since its import cannot be ruled out.
        let time = Some(&entity.last_update_time);
        let is_recorded = |record: &Record| record.is_offboarded || record.update_time.as_ref() != time;
        self.record(object).is_some_and(is_recorded) || !self.is_as_imported(object)
    }

    pub(super) fn disabled_entity(&self, object: &Object) -> Option<&Entity> {
        let Object::Entity(id) = object else { return None };
        self.destination.entities.get(id).filter(|entity| entity.disabled)
    }

    /// Checks the change to `new_entity`. `holders` are Conclave's entities that have its name or one of its aliases.
    pub(super) fn protect_offboardings<'h>(
        &self,
        change: &mut Change<'_>,
        new_entity: &Entity,
        holders: impl Iterator<Item = &'h Object>,
    ) {
        let (object, choices) = (&change.object, &self.run.options.choices);
        let mut unlocked = Vec::from_iter(holders.filter(|holder| *holder != object && !new_entity.disabled));
        let is_unlocked = |entity: &&Entity| entity.is_unlocked_by(new_entity);
        unlocked.extend(self.disabled_entity(object).filter(is_unlocked).map(|_| object));
        unlocked.retain(|object| self.disabled_entity(object).is_some());
        if unlocked.is_empty() {
            return;
        }
        let needs_choice = unlocked.iter().any(|object| self.is_offboarded(object))
            && !choices.is_exact(Choice::Overwrite, &self.label(object));
        let entities = unlocked.iter().filter_map(|object| self.disabled_entity(object));
        let logins = entities.flat_map(|entity| entity.unlocked_logins(&self.destination, new_entity));
        let logins = Vec::from_iter(BTreeSet::from_iter(logins)).join(", ");
        let fields = object.get(&self.destination);
        let digest = digest_of_both(object, &change.source_fields, fields.as_ref());
        let was_kept = self.record(object).and_then(|record| record.kept.as_ref()) == Some(&digest);
        let reason =
            format!("it could undo an offboarding and unlock {logins}, so --overwrite needs this exact path");
        match &mut change.decision {
            Decision::Held(Status::Conflict, text) if needs_choice => *text = format!("{text}; {reason}"),
            decision if !decision.writes() => {}
            _ if !needs_choice => change.notes.push(format!("it unlocks {logins}")),
            decision if was_kept || self.choice(object) == Some(Choice::Keep) => *decision = Decision::Kept,
            decision => *decision = Decision::Held(Status::Conflict, format!("{reason}; or use --keep")),
        }
    }
}

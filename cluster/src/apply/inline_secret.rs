//! Reads and writes the rows of name keys, secrets and versions. From state machine version 8, the fields of
//! a secret that a put changes are stored inline in its name key's row ([`InlineSecret`]).
//!
//! Invariants: inline copies of versions equal the versions' own rows, and a secret with inline fields has no
//! separate version count row. When a secret leaves its name key, the inline fields move back to its own
//! rows. Every change of an existing secret or version passes through here, and invalidates what is cached
//! about it.

use super::{machine::Machine, precondition::PassedPreconditions, state_machine_versions::INLINE_SECRETS};
use crate::{
    model::{NameKey, NameKeyRecord, SecretId, SecretRecord, Version, VersionRecord},
    state::{InlineSecret, NameKeyRow, Rows, Table, VersionCount, inline_location, keys},
};
use std::{
    cell::{Ref, RefCell},
    io,
};

/// Cache of the name key and the secret last read or written. A command reads the same ones repeatedly. It
/// lasts until the Raft entry ends or an attempt is rolled back.
#[derive(Default)]
pub(super) struct LastReadCache {
    place: RefCell<Option<(NameKey, NameKeyRow)>>,
    secret: RefCell<Option<CachedSecret>>,
    pub(super) passed: PassedPreconditions,
}

/// A cached secret.
struct CachedSecret {
    id: SecretId,
    /// The secret's own row, without the inline fields applied.
    stored: SecretRecord,
    resident: Option<InlineSecret>,
}

impl CachedSecret {
    fn active(&self) -> Option<Version> {
        self.resident
            .as_ref()
            .map_or(self.stored.active, |inline| inline.active)
    }

    fn revision(&self) -> u64 {
        self.resident
            .as_ref()
            .map_or(self.stored.revision, |inline| inline.revision)
    }
}

impl Machine<'_, '_> {
    pub(super) fn name_key_record(&self, at: NameKey) -> io::Result<NameKeyRecord> {
        Ok(self.name_key_row(at)?.record.clone())
    }

    /// The secret that has a name key.
    pub(super) fn secret_at(&self, at: NameKey) -> io::Result<Option<SecretId>> {
        Ok(self.name_key_row(at)?.record.secret)
    }

    /// A name key's row. Drop the `Ref` before reading another name key.
    fn name_key_row(&self, at: NameKey) -> io::Result<Ref<'_, NameKeyRow>> {
        let is_last = matches!(&*self.last_read.place.borrow(), Some((last, _)) if *last == at);
        if !is_last {
            let row = NameKeyRow::load(&*self.rows, at)?;
            self.last_read.place.replace(Some((at, row)));
        }
        let last = self.last_read.place.borrow();
        Ok(Ref::map(last, |last| &last.as_ref().expect("it was just read").1))
    }

    /// A name key's row, taken out of the cache to be changed and written.
    pub(super) fn take_name_key_row(&mut self, at: NameKey) -> io::Result<NameKeyRow> {
        match self.last_read.place.take() {
            Some((last, row)) if last == at => Ok(row),
            _ => NameKeyRow::load(&*self.rows, at),
        }
    }

    /// Writes a name key's record.
    pub(super) fn put_name_key_record(&mut self, at: NameKey, record: NameKeyRecord) -> io::Result<()> {
        let mut row = self.take_name_key_row(at)?;
        if row.record.secret != record.secret {
            self.last_read.passed.forget_name_key(at);
            if let Some(former) = row.record.secret {
                self.invalidate_secret(former, Some(at));
            }
            self.remove_inline(&mut row)?;
        }
        row.record = record;
        self.put_name_key_row(at, row);
        Ok(())
    }

    /// Writes a name key's row. It must still point to the same secret.
    pub(super) fn put_name_key_row(&mut self, at: NameKey, row: NameKeyRow) {
        self.rows
            .put_with(Table::Place, &at.to_key(), |encoded| row.encode_into(encoded));
        self.last_read.place.replace(Some((at, row)));
    }

    pub(super) fn secret(&self, id: SecretId) -> io::Result<Option<SecretRecord>> {
        if !self.load_secret(id)? {
            return Ok(None);
        }
        let known = self.last_read.secret.borrow();
        Ok(known.as_ref().map(|known| match &known.resident {
            Some(resident) => resident.merge_into(known.stored.clone()),
            None => known.stored.clone(),
        }))
    }

    /// The number of a secret's active version.
    pub(super) fn active_number(&self, id: SecretId) -> io::Result<Option<Version>> {
        Ok(self.inspect_secret(id, CachedSecret::active)?.flatten())
    }

    /// A secret's revision.
    pub(super) fn revision(&self, id: SecretId) -> io::Result<Option<u64>> {
        self.inspect_secret(id, CachedSecret::revision)
    }

    /// Reads a field of a secret without copying the rest. Returns `None` if there is no such secret.
    fn inspect_secret<T>(
        &self,
        id: SecretId,
        read: impl FnOnce(&CachedSecret) -> T,
    ) -> io::Result<Option<T>> {
        if !self.load_secret(id)? {
            return Ok(None);
        }
        Ok(self.last_read.secret.borrow().as_ref().map(read))
    }

    /// Increments the revision, sets the change time and writes the record.
    pub(super) fn put_changed_secret(&mut self, id: SecretId, record: &mut SecretRecord) -> io::Result<()> {
        record.revision += 1;
        record.changed_ms = self.now_ms();
        self.put_secret(id, record)
    }

    pub(super) fn put_secret(&mut self, id: SecretId, record: &SecretRecord) -> io::Result<()> {
        self.invalidate_secret(id, record.place);
        self.load_secret(id)?;
        let before = self.last_read.secret.take().filter(|known| known.id == id);
        let (stored, before) = before.map_or((None, None), |known| (Some(known.stored), known.resident));
        let resident = self.store_inline(id, record, before)?;
        let is_said =
            |stored: &SecretRecord| resident.is_some() && InlineSecret::other_fields_match(stored, record);
        let stored = match stored.filter(is_said) {
            Some(stored) => stored,
            None => {
                self.rows.put(Table::Secret, &id.0, record);
                record.clone()
            }
        };
        self.last_read
            .secret
            .replace(Some(CachedSecret { id, stored, resident }));
        Ok(())
    }

    /// Deletes a secret that no name key points to any more.
    pub(super) fn delete_secret(&mut self, id: SecretId) {
        self.invalidate_secret(id, None);
        self.last_read.secret.take();
        self.rows.delete(Table::Secret, &id.0);
    }

    pub(super) fn version(&self, id: SecretId, number: Version) -> io::Result<Option<VersionRecord>> {
        if let Some(known) = &*self.last_read.secret.borrow()
            && known.id == id
            && let Some(resident) = &known.resident
            && let Some(version) = resident.version(number)
        {
            return Ok(Some(version.clone()));
        }
        self.rows.get(Table::Version, &keys::version_key(id, number))
    }

    pub(super) fn put_version(
        &mut self,
        id: SecretId,
        number: Version,
        record: &VersionRecord,
    ) -> io::Result<()> {
        self.invalidate_version(id, number)?;
        self.rows
            .put(Table::Version, &keys::version_key(id, number), record);
        self.update_inline_secret(id, |resident| {
            let mut copies = resident.versions.iter_mut();
            let copy = copies.find(|(copied, _)| *copied == number);
            copy.map(|(_, copy)| *copy = record.clone()).is_some()
        })?;
        Ok(())
    }

    pub(super) fn delete_version(&mut self, id: SecretId, number: Version) -> io::Result<()> {
        self.invalidate_version(id, number)?;
        self.rows.delete(Table::Version, &keys::version_key(id, number));
        self.update_inline_secret(id, |resident| {
            let copies = resident.versions.len();
            resident.versions.retain(|(copied, _)| *copied != number);
            resident.versions.len() < copies
        })?;
        Ok(())
    }

    /// A secret's version count, if it is stored.
    pub(super) fn version_count(&self, id: SecretId) -> io::Result<Option<VersionCount>> {
        if self.load_secret(id)?
            && let Some(known) = &*self.last_read.secret.borrow()
            && let Some(resident) = &known.resident
        {
            return Ok(resident.count);
        }
        self.rows.get(Table::VersionCount, &id.0)
    }

    pub(super) fn put_version_count(&mut self, id: SecretId, count: Option<VersionCount>) -> io::Result<()> {
        let is_resident = self.update_inline_secret(id, |resident| {
            resident.count = count;
            true
        })?;
        if !is_resident {
            match count {
                Some(count) => self.rows.put(Table::VersionCount, &id.0, &count),
                None => self.rows.delete(Table::VersionCount, &id.0),
            }
        }
        Ok(())
    }

    /// Drops what is cached about a secret that changes. `place` is its name key, if it has one.
    fn invalidate_secret(&self, id: SecretId, place: Option<NameKey>) {
        self.last_read.passed.forget_secret(id);
        self.rows.active_versions().invalidate(id, place, self.position);
    }

    /// Drops what is cached about a version that changes. Only the active one can be cached.
    fn invalidate_version(&self, id: SecretId, number: Version) -> io::Result<()> {
        let stored = self.inspect_secret(id, |known| (known.stored.place, known.active()))?;
        if let Some((place, active)) = stored
            && active == Some(number)
        {
            self.invalidate_secret(id, place);
        }
        Ok(())
    }

    /// Loads a secret into the cache. Returns whether it exists.
    fn load_secret(&self, id: SecretId) -> io::Result<bool> {
        let last = self.last_read.secret.borrow().as_ref().map(|known| known.id);
        if last == Some(id) {
            return Ok(true);
        }
        let Some(stored) = self.rows.get(Table::Secret, &id.0)? else {
            return Ok(false);
        };
        let resident = match inline_location(&stored) {
            Some(at) => self.name_key_row(at)?.inline_secret_of(&*self.rows, id)?,
            None => None,
        };
        self.last_read
            .secret
            .replace(Some(CachedSecret { id, stored, resident }));
        Ok(true)
    }

    /// Stores a secret's inline fields in its name key's row, if it has a name key and they fit.
    fn store_inline(
        &mut self,
        id: SecretId,
        record: &SecretRecord,
        before: Option<InlineSecret>,
    ) -> io::Result<Option<InlineSecret>> {
        let Some(at) = inline_location(record).filter(|_| self.meta.rules_version >= INLINE_SECRETS) else {
            return Ok(None);
        };
        if self.name_key_row(at)?.record.secret != Some(id) {
            return Ok(None);
        }
        let count = match &before {
            Some(before) => before.count,
            None => self.rows.get(Table::VersionCount, &id.0)?,
        };
        let mut versions = Vec::with_capacity(2);
        let highest = record
            .used
            .highest()
            .filter(|highest| record.active != Some(*highest));
        for number in record.active.into_iter().chain(highest) {
            let copy = before.as_ref().and_then(|before| before.version(number).cloned());
            let version = match copy {
                Some(version) => Some(version),
                None => self.rows.get(Table::Version, &keys::version_key(id, number))?,
            };
            versions.extend(version.map(|version| (number, version)));
        }
        let mut resident = InlineSecret {
            changed_ms: record.changed_ms,
            active: record.active,
            used: record.used.clone(),
            revision: record.revision,
            sealed_revision: record.sealed_revision,
            count,
            versions,
        };
        if before.is_none() && count.is_some() {
            self.rows.delete(Table::VersionCount, &id.0);
        }
        Ok(self
            .write_inline_secret(id, at, &mut resident)?
            .then_some(resident))
    }

    /// Changes a secret's inline fields. `change` returns whether it changed anything; this returns the same,
    /// or `false` if the secret has no inline fields.
    fn update_inline_secret(
        &mut self,
        id: SecretId,
        change: impl FnOnce(&mut InlineSecret) -> bool,
    ) -> io::Result<bool> {
        self.load_secret(id)?;
        let Some(mut known) = self.last_read.secret.take().filter(|known| known.id == id) else {
            return Ok(false);
        };
        let at = known.stored.place;
        let (mut resident, at) = match (known.resident.take(), at) {
            (Some(resident), Some(at)) => (resident, at),
            _ => {
                self.last_read.secret.replace(Some(known));
                return Ok(false);
            }
        };
        let is_changed = change(&mut resident);
        if !is_changed || self.write_inline_secret(id, at, &mut resident)? {
            known.resident = Some(resident);
        } else {
            known.stored = resident.merge_into(known.stored);
            self.rows.put(Table::Secret, &id.0, &known.stored);
        }
        self.last_read.secret.replace(Some(known));
        Ok(is_changed)
    }

    /// Returns whether the inline fields fit. If not, the caller must write the secret's own row in full.
    fn write_inline_secret(
        &mut self,
        id: SecretId,
        at: NameKey,
        resident: &mut InlineSecret,
    ) -> io::Result<bool> {
        let mut row = self.take_name_key_row(at)?;
        let fits = row.set_inline_secret(resident);
        if let (false, Some(count)) = (fits, resident.count) {
            self.rows.put(Table::VersionCount, &id.0, &count);
        }
        self.put_name_key_row(at, row);
        Ok(fits)
    }

    /// Clears the inline fields of a secret that leaves its name key, and moves its version count back to its
    /// own row.
    fn remove_inline(&mut self, row: &mut NameKeyRow) -> io::Result<()> {
        self.last_read.secret.take();
        if let Some(resident) = row.inline_secret(&*self.rows)?
            && let (Some(count), Some(id)) = (resident.count, row.record.secret)
        {
            self.rows.put(Table::VersionCount, &id.0, &count);
        }
        row.clear_inline_secret();
        Ok(())
    }
}

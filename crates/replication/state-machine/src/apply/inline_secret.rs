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
    name_key: RefCell<Option<(NameKey, NameKeyRow)>>,
    secret: RefCell<Option<CachedSecret>>,
    pub(super) passed_preconditions: PassedPreconditions,
}

/// A cached secret.
struct CachedSecret {
    id: SecretId,
    /// The secret's own row, without the inline fields applied.
    record: SecretRecord,
    resident: Option<InlineSecret>,
}

impl CachedSecret {
    fn active(&self) -> Option<Version> {
        self.resident
            .as_ref()
            .map_or(self.record.active, |inline| inline.active)
    }

    fn revision(&self) -> u64 {
        self.resident
            .as_ref()
            .map_or(self.record.revision, |inline| inline.revision)
    }
}

impl Machine<'_, '_> {
    pub(super) fn name_key_record(&self, name_key: NameKey) -> io::Result<NameKeyRecord> {
        Ok(self.name_key_row(name_key)?.record.clone())
    }

    /// The secret that has a name key.
    pub(super) fn secret_at(&self, name_key: NameKey) -> io::Result<Option<SecretId>> {
        Ok(self.name_key_row(name_key)?.record.secret)
    }

    /// A name key's row. Drop the `Ref` before reading another name key.
    fn name_key_row(&self, name_key: NameKey) -> io::Result<Ref<'_, NameKeyRow>> {
        let is_last = matches!(&*self.last_read.name_key.borrow(), Some((last, _)) if *last == name_key);
        if !is_last {
            let row = NameKeyRow::load(&*self.rows, name_key)?;
            self.last_read.name_key.replace(Some((name_key, row)));
        }
        let last = self.last_read.name_key.borrow();
        Ok(Ref::map(last, |last| &last.as_ref().expect("it was just read").1))
    }

    /// A name key's row, taken out of the cache to be changed and written.
    pub(super) fn take_name_key_row(&mut self, name_key: NameKey) -> io::Result<NameKeyRow> {
        match self.last_read.name_key.take() {
            Some((last, row)) if last == name_key => Ok(row),
            _ => NameKeyRow::load(&*self.rows, name_key),
        }
    }

    /// Writes a name key's record.
    pub(super) fn put_name_key_record(&mut self, name_key: NameKey, record: NameKeyRecord) -> io::Result<()> {
        let mut row = self.take_name_key_row(name_key)?;
        if row.record.secret != record.secret {
            self.last_read.passed_preconditions.forget_name_key(name_key);
            if let Some(previous_id) = row.record.secret {
                self.invalidate_secret(previous_id, Some(name_key));
            }
            self.remove_inline(&mut row)?;
        }
        row.record = record;
        self.put_name_key_row(name_key, row);
        Ok(())
    }

    /// Writes a name key's row. It must still point to the same secret.
    pub(super) fn put_name_key_row(&mut self, name_key: NameKey, row: NameKeyRow) {
        self.rows
            .put_with(Table::Place, &name_key.to_key(), |buffer| row.encode_into(buffer));
        self.last_read.name_key.replace(Some((name_key, row)));
    }

    pub(super) fn secret(&self, id: SecretId) -> io::Result<Option<SecretRecord>> {
        if !self.load_secret(id)? {
            return Ok(None);
        }
        let cached_secret = self.last_read.secret.borrow();
        Ok(cached_secret
            .as_ref()
            .map(|cached_secret| match &cached_secret.resident {
                Some(resident) => resident.merge_into(cached_secret.record.clone()),
                None => cached_secret.record.clone(),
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
        let before = self
            .last_read
            .secret
            .take()
            .filter(|cached_secret| cached_secret.id == id);
        let (stored_record, before) = before.map_or((None, None), |cached_secret| {
            (Some(cached_secret.record), cached_secret.resident)
        });
        let resident = self.store_inline(id, record, before)?;
        let is_up_to_date = |stored_record: &SecretRecord| {
            resident.is_some() && InlineSecret::other_fields_match(stored_record, record)
        };
        let stored_record = match stored_record.filter(is_up_to_date) {
            Some(stored_record) => stored_record,
            None => {
                self.rows.put(Table::Secret, &id.0, record);
                record.clone()
            }
        };
        self.last_read.secret.replace(Some(CachedSecret {
            id,
            record: stored_record,
            resident,
        }));
        Ok(())
    }

    /// Deletes a secret that no name key points to any more.
    pub(super) fn delete_secret(&mut self, id: SecretId) {
        self.invalidate_secret(id, None);
        self.last_read.secret.take();
        self.rows.delete(Table::Secret, &id.0);
    }

    pub(super) fn version(&self, id: SecretId, number: Version) -> io::Result<Option<VersionRecord>> {
        if let Some(cached_secret) = &*self.last_read.secret.borrow()
            && cached_secret.id == id
            && let Some(resident) = &cached_secret.resident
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
            let copy = copies.find(|(copy_number, _)| *copy_number == number);
            copy.map(|(_, copy)| *copy = record.clone()).is_some()
        })?;
        Ok(())
    }

    pub(super) fn delete_version(&mut self, id: SecretId, number: Version) -> io::Result<()> {
        self.invalidate_version(id, number)?;
        self.rows.delete(Table::Version, &keys::version_key(id, number));
        self.update_inline_secret(id, |resident| {
            let copies = resident.versions.len();
            resident
                .versions
                .retain(|(copy_number, _)| *copy_number != number);
            resident.versions.len() < copies
        })?;
        Ok(())
    }

    /// A secret's version count, if it is stored.
    pub(super) fn version_count(&self, id: SecretId) -> io::Result<Option<VersionCount>> {
        if self.load_secret(id)?
            && let Some(cached_secret) = &*self.last_read.secret.borrow()
            && let Some(resident) = &cached_secret.resident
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

    /// Drops what is cached about a secret that changes. `name_key` is its name key, if it has one.
    fn invalidate_secret(&self, id: SecretId, name_key: Option<NameKey>) {
        self.last_read.passed_preconditions.forget_secret(id);
        self.rows
            .active_versions()
            .invalidate(id, name_key, self.position);
    }

    /// Drops what is cached about a version that changes. Only the active one can be cached.
    fn invalidate_version(&self, id: SecretId, number: Version) -> io::Result<()> {
        let cached_fields = self.inspect_secret(id, |cached_secret| {
            (cached_secret.record.place, cached_secret.active())
        })?;
        if let Some((name_key, active)) = cached_fields
            && active == Some(number)
        {
            self.invalidate_secret(id, name_key);
        }
        Ok(())
    }

    /// Loads a secret into the cache. Returns whether it exists.
    fn load_secret(&self, id: SecretId) -> io::Result<bool> {
        let last = self
            .last_read
            .secret
            .borrow()
            .as_ref()
            .map(|cached_secret| cached_secret.id);
        if last == Some(id) {
            return Ok(true);
        }
        let Some(stored_record) = self.rows.get(Table::Secret, &id.0)? else {
            return Ok(false);
        };
        let resident = match inline_location(&stored_record) {
            Some(name_key) => self.name_key_row(name_key)?.inline_secret_of(&*self.rows, id)?,
            None => None,
        };
        self.last_read.secret.replace(Some(CachedSecret {
            id,
            record: stored_record,
            resident,
        }));
        Ok(true)
    }

    /// Stores a secret's inline fields in its name key's row, if it has a name key and they fit.
    fn store_inline(
        &mut self,
        id: SecretId,
        record: &SecretRecord,
        before: Option<InlineSecret>,
    ) -> io::Result<Option<InlineSecret>> {
        let Some(name_key) = inline_location(record).filter(|_| self.meta.rules_version >= INLINE_SECRETS)
        else {
            return Ok(None);
        };
        if self.name_key_row(name_key)?.record.secret != Some(id) {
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
            .write_inline_secret(id, name_key, &mut resident)?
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
        let Some(mut cached_secret) = self
            .last_read
            .secret
            .take()
            .filter(|cached_secret| cached_secret.id == id)
        else {
            return Ok(false);
        };
        let name_key = cached_secret.record.place;
        let (mut resident, name_key) = match (cached_secret.resident.take(), name_key) {
            (Some(resident), Some(name_key)) => (resident, name_key),
            _ => {
                self.last_read.secret.replace(Some(cached_secret));
                return Ok(false);
            }
        };
        let is_changed = change(&mut resident);
        if !is_changed || self.write_inline_secret(id, name_key, &mut resident)? {
            cached_secret.resident = Some(resident);
        } else {
            cached_secret.record = resident.merge_into(cached_secret.record);
            self.rows.put(Table::Secret, &id.0, &cached_secret.record);
        }
        self.last_read.secret.replace(Some(cached_secret));
        Ok(is_changed)
    }

    /// Returns whether the inline fields fit. If not, the caller must write the secret's own row in full.
    fn write_inline_secret(
        &mut self,
        id: SecretId,
        name_key: NameKey,
        resident: &mut InlineSecret,
    ) -> io::Result<bool> {
        let mut row = self.take_name_key_row(name_key)?;
        let fits = row.set_inline_secret(resident);
        if let (false, Some(count)) = (fits, resident.count) {
            self.rows.put(Table::VersionCount, &id.0, &count);
        }
        self.put_name_key_row(name_key, row);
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

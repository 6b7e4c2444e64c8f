//! A decrypted snapshot of one namespace's in-memory records at one Raft index.

use super::{
    CorruptRecordError, Record,
    computed::{ChangedRecord, Index},
    record::DecryptedRecord,
    record_map::RecordMap,
    stored::{self, Layout, StoredRecord},
};
use conclave_cluster::{
    command::Precondition,
    model::{NameKey, SecretId},
    state::StateView,
};
use conclave_seal::{Keyring, SYSTEM_NAMESPACE};
use conclave_types::{cache::BoundedCache, name::NamespacePath};
use std::{
    any::{Any, TypeId},
    collections::{BTreeMap, BTreeSet},
    convert::Infallible,
    io,
    marker::PhantomData,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
};

const LOG_TARGET: &str = "conclave::registry::records";

/// A snapshot of a namespace's in-memory records. [Derived](Self::derived) values are dropped with it.
pub struct Records {
    namespace: NamespacePath,
    /// The keyring that decrypted the records.
    keyring: Arc<Keyring>,
    /// The name key of the change counter.
    counter_key: NameKey,
    /// The change counter. `None` if the namespace never had a record.
    counter: Option<Counter>,
    /// The Raft index of the snapshot.
    index: u64,
    /// The applied index at which the snapshot was last found to be current. It saves a read, because
    /// requests are more frequent than Raft entries.
    same_after: AtomicU64,
    /// The records, by the HMAC of their names.
    by_name: RecordMap,
    /// Whether any record was encrypted with a key that this node has not loaded.
    lack_keys: bool,
    derived_cache: BoundedCache<String, Arc<dyn Any + Send + Sync>>,
    /// By the type of the value. Shared with earlier and later `Records` that have the same inputs.
    indexes: Mutex<BTreeMap<TypeId, Arc<Index>>>,
}

/// The sorted names of one kind. Indexes are found by their type, so each kind has its own.
struct NamesOfKind<R>(Vec<String>, PhantomData<R>);

#[derive(Clone, Copy)]
struct Counter {
    secret: SecretId,
    revision: u64,
}

impl Counter {
    fn read(view: &StateView, secret: SecretId) -> io::Result<Option<Self>> {
        let record = view.secret(&secret)?;
        Ok(record.map(|record| Self {
            secret,
            revision: record.revision,
        }))
    }
}

/// A full reload is faster than an update once the cluster's writes exceed this namespace's records by this
/// many.
const FULL_RELOAD_MARGIN: usize = 1_024;
/// A value that is never a Raft index.
const NEVER: u64 = u64::MAX;
/// Limits the keys and inline sizes of [`Records::derived`] values.
const DERIVED_BYTES_MAX: usize = 1 << 20;
/// Estimated memory of a namespace without records, with its built-in mounts.
const EMPTY_BYTES: usize = 4096;

impl Records {
    /// Reads the records, reusing those that were decrypted before and are unchanged.
    ///
    /// `previous` is the last snapshot, with the secrets written since, if those are known.
    pub(super) fn read_since(
        view: &StateView,
        keyring: Arc<Keyring>,
        namespace: &NamespacePath,
        previous: Option<&(Arc<Self>, Option<BTreeSet<SecretId>>)>,
    ) -> io::Result<Self> {
        let records = match previous {
            Some((snapshot, Some(written_secrets)))
                if snapshot.counter.is_some()
                    && snapshot.keyring.is_same_as(&keyring)
                    && written_secrets.len() <= snapshot.by_name.len() + FULL_RELOAD_MARGIN =>
            {
                snapshot.updated(view, written_secrets)
            }
            previous => Self::read(
                view,
                keyring,
                namespace,
                previous.map(|(snapshot, _)| &**snapshot),
            ),
        }?;
        if let Some((snapshot, _)) = previous {
            records.inherit_indexes(snapshot);
        }
        Ok(records)
    }

    /// Takes over the indexes whose inputs have not changed, and those that can be updated.
    fn inherit_indexes(&self, earlier: &Self) {
        let mut changes = Vec::new();
        for (from, to, is_added) in [(earlier, self, false), (self, earlier, true)] {
            for stored_record in from.by_name.not_in(&to.by_name) {
                // A damaged record could be of any kind, so it counts for all.
                let Ok(record) = &stored_record.content else {
                    return;
                };
                let record = record.clone();
                changes.push(ChangedRecord { record, is_added });
            }
        }
        let indexes = earlier.indexes().clone();
        *self.indexes() = indexes
            .into_iter()
            .filter_map(|(type_id, index)| Some((type_id, index.after(&changes)?)))
            .collect();
    }

    fn indexes(&self) -> MutexGuard<'_, BTreeMap<TypeId, Arc<Index>>> {
        self.indexes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Estimates the memory of the records and their indexes.
    pub(super) fn memory_bytes(&self) -> usize {
        EMPTY_BYTES + self.by_name.memory_bytes()
    }

    /// Updates the snapshot to a later state. `written_secrets` must include every secret written in between.
    fn updated(&self, view: &StateView, written_secrets: &BTreeSet<SecretId>) -> io::Result<Self> {
        let layout = Layout {
            keyring: &self.keyring,
            namespace: &self.namespace,
            are_many: false,
        };
        let mut records = self.by_name.clone();
        for &secret in written_secrets {
            let name_key = view.secret(&secret)?.and_then(|record| record.place);
            let is_in_store = |name_key: &NameKey| {
                let counter_key = &self.counter_key;
                (name_key.namespace, name_key.store) == (counter_key.namespace, counter_key.store)
            };
            let Some(name_key) = name_key.filter(is_in_store) else {
                records.remove_secret(secret);
                continue;
            };
            if name_key != self.counter_key
                && let Some(record) =
                    StoredRecord::decrypt(view, layout, (name_key, secret), self.by_name.get(&name_key.name))?
            {
                records.insert(name_key.name, record);
            }
        }
        let counter = match view.secret_at(&self.counter_key)? {
            Some(counter) => Counter::read(view, counter)?,
            None => None,
        };
        Ok(Self::new(
            view,
            self.keyring.clone(),
            &self.namespace,
            counter,
            records,
        ))
    }

    fn new(
        view: &StateView,
        keyring: Arc<Keyring>,
        namespace: &NamespacePath,
        counter: Option<Counter>,
        mut records: RecordMap,
    ) -> Self {
        // Every write of a record creates the counter. Without a counter, any row here is illegitimate.
        if counter.is_none() {
            records = RecordMap::new();
        }
        for (secret, error) in records
            .corrupt()
            .filter_map(|record| Some((record.secret, record.content.as_ref().err()?)))
        {
            tracing::error!(target: LOG_TARGET, %secret, %error, "cannot decrypt an authorization record");
        }
        let lack_keys = records.corrupt().any(StoredRecord::lacks_keys);
        Self {
            namespace: namespace.clone(),
            counter_key: stored::counter(keyring.record_store(namespace)),
            keyring,
            counter,
            index: view.applied_index().unwrap_or(0),
            same_after: AtomicU64::new(NEVER),
            lack_keys,
            by_name: records,
            derived_cache: BoundedCache::new(DERIVED_BYTES_MAX),
            indexes: Mutex::default(),
        }
    }

    /// Returns the Raft index of the snapshot.
    pub(super) fn index(&self) -> u64 {
        self.index
    }

    /// Scans all records, and decrypts those that `snapshot` does not have.
    fn read(
        view: &StateView,
        keyring: Arc<Keyring>,
        namespace: &NamespacePath,
        snapshot: Option<&Self>,
    ) -> io::Result<Self> {
        let layout = Layout {
            keyring: &keyring,
            namespace,
            are_many: false,
        };
        let counter_key = stored::counter(keyring.record_store(namespace));
        let (mut counter, mut records) = (None, RecordMap::new());
        for (name, row) in view.list_name_keys(SYSTEM_NAMESPACE, counter_key.store)? {
            let Some(secret) = row.secret else { continue };
            let name_key = NameKey { name, ..counter_key };
            if name_key == counter_key {
                counter = Counter::read(view, secret)?;
                continue;
            }
            let cached_record = snapshot.and_then(|snapshot| snapshot.by_name.get(&name));
            if let Some(record) = StoredRecord::decrypt(view, layout, (name_key, secret), cached_record)? {
                records.insert(name, record);
            }
        }
        Ok(Self::new(view, keyring.clone(), namespace, counter, records))
    }

    /// Whether the snapshot matches the state, and `keyring` could decrypt no more of it.
    pub(super) fn is_current_in(&self, view: &StateView, keyring: &Keyring) -> io::Result<bool> {
        if self.lack_keys && !self.keyring.is_same_as(keyring) {
            return Ok(false);
        }
        let index = view.applied_index().unwrap_or(NEVER);
        if index != NEVER && index == self.same_after.load(Ordering::Relaxed) {
            return Ok(true);
        }
        let is_same = match self.counter {
            Some(Counter { secret, revision }) => {
                let counter = view.secret(&secret)?;
                counter.is_some_and(|counter| counter.revision == revision)
            }
            None => view.secret_at(&self.counter_key)?.is_none(),
        };
        if is_same {
            self.same_after.store(index, Ordering::Relaxed);
        }
        Ok(is_same)
    }

    /// Whether any record was encrypted with a key that this node has not loaded.
    pub(super) fn lacks_keys(&self) -> bool {
        self.lack_keys
    }

    /// Returns the record with this name. A corrupt record is an error, never `None`.
    pub fn get<R: Record>(&self, name: &str) -> Result<Option<Arc<R>>, CorruptRecordError> {
        const { assert!(!R::ARE_MANY, "use `Registry::look` for on-demand kinds") };
        let token = self.keyring.record(&self.namespace, R::KIND, name);
        self.by_name.get(&token).map(StoredRecord::record).transpose()
    }

    /// The names of all records of a kind, in byte order. It visits other records only after one of this kind changed.
    pub fn names<R: Record>(&self) -> Vec<String> {
        const { assert!(!R::ARE_MANY, "use `Registry::page` for on-demand kinds") };
        let build = || {
            let records = self.of_kind(R::KIND).into_iter();
            let mut names: Vec<String> = records.map(|record| record.name.clone()).collect();
            names.sort_unstable();
            Ok::<_, Infallible>(NamesOfKind::<R>(names, PhantomData))
        };
        let Ok(index) = self.index_of(&[R::KIND], build);
        index.0.clone()
    }

    /// The records that [`Self::names`] lists, in no order. Unlike [`Self::get`], it computes no HMAC.
    pub fn all<R: Record>(&self) -> impl Iterator<Item = (&str, Result<Arc<R>, CorruptRecordError>)> {
        const { assert!(!R::ARE_MANY, "use `Registry::page` for on-demand kinds") };
        let records = self.of_kind(R::KIND).into_iter();
        records.map(|record| (record.name.as_str(), record.as_record()))
    }

    fn of_kind(&self, kind: &str) -> Vec<&DecryptedRecord> {
        let records = self
            .by_name
            .values()
            .filter_map(|record| record.content.as_deref().ok());
        records.filter(|record| record.kind == kind).collect()
    }

    /// Returns the number of records.
    pub fn len(&self) -> usize {
        self.by_name.len()
    }

    /// Whether there are no records.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the precondition that no record was changed, added or removed.
    pub fn unchanged(&self) -> Precondition {
        match self.counter {
            Some(Counter { secret, revision }) => Precondition::Unchanged { secret, revision },
            None => Precondition::StillThere {
                place: self.counter_key,
                secret: None,
            },
        }
    }

    /// Returns the precondition that one record is unchanged, or still absent. Re-encryption fails it even
    /// while this snapshot counts as current; [`super::Registry::look`] returns the new revision.
    pub fn unchanged_record<R: Record>(&self, name: &str) -> Precondition {
        const { assert!(!R::ARE_MANY, "use `Registry::look` for on-demand kinds") };
        let name = self.keyring.record(&self.namespace, R::KIND, name);
        let name_key = NameKey {
            name,
            ..self.counter_key
        };
        stored::unchanged(name_key, self.by_name.get(&name))
    }

    /// Returns the namespace's one value of type `T`, and rebuilds it only after a record of these kinds changed.
    ///
    /// `build` must read no other kind.
    pub fn index_of<T: Any + Send + Sync, E>(
        &self,
        kinds: &'static [&'static str],
        build: impl FnOnce() -> Result<T, E>,
    ) -> Result<Arc<T>, E> {
        let index = self.shared_index(TypeId::of::<T>(), || Index::new(kinds));
        index.get_or_build(self.by_name.plaintext_bytes(), build)
    }

    /// Like [`Self::index_of`], but it first calls `update` with an earlier value and the changes of these kinds since, oldest
    /// first. That must return what `build` would, or `None` to have it built.
    pub fn updatable_index_of<T: Any + Send + Sync, E>(
        &self,
        kinds: &'static [&'static str],
        update: impl FnOnce(Arc<T>, &[ChangedRecord]) -> Option<Arc<T>>,
        build: impl FnOnce() -> Result<T, E>,
    ) -> Result<Arc<T>, E> {
        let index = self.shared_index(TypeId::of::<T>(), || Index::updatable(kinds));
        index.get_or_update(self.by_name.plaintext_bytes(), update, build)
    }

    fn shared_index(&self, type_id: TypeId, new: impl FnOnce() -> Index) -> Arc<Index> {
        let mut indexes = self.indexes();
        indexes.entry(type_id).or_insert_with(|| Arc::new(new())).clone()
    }

    /// Returns a value that was derived from this snapshot and cached under `key`. Calls `make` if there is
    /// none or `is_reusable` rejects it.
    pub fn derived<T: Any + Send + Sync, E>(
        &self,
        key: &str,
        is_reusable: impl FnOnce(&T) -> bool,
        make: impl FnOnce() -> Result<T, E>,
    ) -> Result<Arc<T>, E> {
        let cached_value = self
            .derived_cache
            .get(key)
            .and_then(|value| value.downcast::<T>().ok());
        if let Some(value) = cached_value.filter(|value| is_reusable(value)) {
            return Ok(value);
        }
        let value = Arc::new(make()?);
        self.derived_cache
            .insert(key.to_owned(), value.clone(), key.len() + size_of::<T>());
        Ok(value)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use conclave_cluster::model::NameHmac;
    use conclave_raft::codec;
    use conclave_seal::DecryptError;
    use zeroize::Zeroizing;

    fn record(kind: &str) -> StoredRecord {
        let opened = DecryptedRecord::decode(Zeroizing::new(codec::encode(&(kind, "name"))));
        StoredRecord {
            secret: SecretId([0; 16]),
            revision: 1,
            sealed_revision: 1,
            content: opened.map(Arc::new),
        }
    }

    fn records(stored: &[&StoredRecord]) -> Records {
        let mut by_name = RecordMap::new();
        for (number, &record) in (0..).zip(stored) {
            by_name.insert(NameHmac([number; 16]), record.clone());
        }
        Records {
            namespace: NamespacePath::root(),
            keyring: Arc::new(Keyring::generate()),
            counter_key: NameKey::KEYRING,
            counter: None,
            index: 0,
            same_after: AtomicU64::new(NEVER),
            by_name,
            lack_keys: false,
            derived_cache: BoundedCache::new(0),
            indexes: Mutex::default(),
        }
    }

    #[test]
    fn an_index_is_rebuilt_only_when_a_record_of_its_kinds_changes() {
        let (group, policy) = (record("group"), record("policy"));
        let damaged = StoredRecord {
            content: Err(DecryptError::Malformed),
            ..policy.clone()
        };
        let index = |records: &Records| {
            records
                .index_of(&["group"], || Ok::<_, Infallible>(0_u8))
                .unwrap()
        };
        let earlier = records(&[&group, &policy]);
        let first = index(&earlier);
        let is_reused = |stored: &[&StoredRecord]| {
            let later = records(stored);
            later.inherit_indexes(&earlier);
            Arc::ptr_eq(&first, &index(&later))
        };
        assert!(is_reused(&[&group, &record("policy")]));
        assert!(is_reused(&[&group]));
        assert!(!is_reused(&[&record("group"), &policy]));
        assert!(!is_reused(&[&group, &policy, &record("group")]));
        assert!(!is_reused(&[&policy]));
        assert!(!is_reused(&[&group, &damaged]));
    }

    #[test]
    fn an_updatable_index_gets_only_the_changes_of_its_kinds() {
        // The value lists the changes that it got since it was built: `true` for an addition.
        let index = |records: &Records| -> Vec<bool> {
            let value = records.updatable_index_of::<Vec<bool>, Infallible>(
                &["group"],
                |earlier, changes| {
                    let mut value = earlier.to_vec();
                    value.extend(changes.iter().map(|change| change.is_added));
                    Some(Arc::new(value))
                },
                || Ok(Vec::new()),
            );
            value.unwrap().to_vec()
        };
        let after = |earlier: &Records, stored: &[&StoredRecord]| {
            let later = records(stored);
            later.inherit_indexes(earlier);
            later
        };
        let (group, policy) = (record("group"), record("policy"));
        let first = records(&[&group, &policy]);
        assert!(index(&first).is_empty());
        // Nothing uses the index of this snapshot.
        let second = after(&first, &[&group, &record("policy"), &record("group")]);
        let third = after(&second, &[&group, &policy, &record("group")]);
        assert_eq!(index(&third), [true, false, true]);
        assert_eq!(index(&after(&third, &[&group])), [true, false, true, false]);
        let damaged = StoredRecord {
            content: Err(DecryptError::Malformed),
            ..policy.clone()
        };
        assert!(index(&after(&third, &[&group, &damaged])).is_empty());
    }
}

//! The index of all named secrets, by store and by ID.

use super::{
    entry::Entry,
    sorted::{Key, Order, SortedSet},
    store_index::{StoreIndex, StoreView},
    table::{EntryRef, EntryTable, FoundEntry},
};
use conclave_cluster::model::SecretId;
use conclave_types::name::StorePath;
use std::{collections::BTreeMap, sync::Arc};

/// All indexed secrets. There can be millions, so this uses sorted sets: they grow in small steps, while a
/// hash table would be copied into one twice as large.
#[derive(Default)]
pub(super) struct Names {
    table: EntryTable,
    stores: BTreeMap<Arc<StorePath>, Store>,
    by_secret: SortedSet<BySecret>,
}

/// The secrets of a store.
#[derive(Default)]
struct Store {
    /// The secrets that are not deleted. Their names are unique.
    live: StoreIndex,
    /// The soft-deleted secrets.
    deleted: StoreIndex,
}

struct BySecret;

impl Order for BySecret {
    fn key(entry: EntryRef<'_>) -> Key<'_> {
        Key::of_secret(entry.secret())
    }
}

impl Names {
    /// Builds the index of the secrets in a table.
    pub(super) fn of(table: EntryTable) -> Self {
        let mut store_entries: BTreeMap<Arc<StorePath>, [Vec<EntryRef<'_>>; 2]> = BTreeMap::new();
        for entry in table.entries() {
            let lists = store_entries.entry(entry.store().clone()).or_default();
            lists[usize::from(entry.deletion().is_some())].push(entry);
        }
        let mut stores = BTreeMap::new();
        for (path, [live, deleted]) in store_entries {
            let (live, deleted) = (StoreIndex::of(live), StoreIndex::of(deleted));
            stores.insert(path, Store { live, deleted });
        }
        let by_secret = SortedSet::of(table.entries());
        Self {
            table,
            stores,
            by_secret,
        }
    }

    /// Inserts or replaces a secret's entry. Another secret that had the same name is removed.
    pub(super) fn insert(&mut self, entry: Entry) {
        if self
            .get(entry.secret)
            .is_some_and(|existing| existing.is_same_as(&entry))
        {
            return;
        }
        self.remove(entry.secret);
        let store = self.present(&entry.store).filter(|_| entry.deletion().is_none());
        let conflict = store.and_then(|store| store.by_name().equal_to(entry.name.as_str()).next());
        if let Some(conflict) = conflict.map(EntryRef::secret) {
            self.remove(conflict);
        }
        let slot = self.table.insert(entry);
        let entry = self.table.get(slot);
        let store = self.stores.entry(entry.store().clone()).or_default();
        store.index_for(entry).insert(entry);
        self.by_secret.insert(entry);
    }

    /// Removes a secret, if it is indexed.
    pub(super) fn remove(&mut self, secret: SecretId) {
        let Some(slot) = self.get(secret).map(EntryRef::slot) else {
            return;
        };
        // The sets need the secret's keys, so it leaves the table last.
        let entry = self.table.get(slot);
        self.by_secret.remove(entry);
        if let Some(store) = self.stores.get_mut(entry.store()) {
            store.index_for(entry).remove(entry);
            if store.live.is_empty() && store.deleted.is_empty() {
                self.stores.remove(entry.store());
            }
        }
        self.table.remove(slot);
    }

    /// The undeleted secrets of a store. `None` if the store has no secrets at all.
    pub(super) fn present(&self, path: &StorePath) -> Option<StoreView<'_>> {
        self.store(path, false)
    }

    /// Either the undeleted or the soft-deleted secrets of a store. `None` if it has no secrets at all.
    pub(super) fn store(&self, path: &StorePath, is_deleted: bool) -> Option<StoreView<'_>> {
        let store = self.stores.get(path)?;
        let index = if is_deleted { &store.deleted } else { &store.live };
        Some(index.view(&self.table))
    }

    pub(super) fn table(&self) -> &EntryTable {
        &self.table
    }

    /// The stores that have a secret, in order.
    pub(super) fn store_paths(&self) -> Vec<Arc<StorePath>> {
        self.stores.keys().cloned().collect()
    }

    /// Caches the versions that a query has read for a secret.
    pub(super) fn cache_versions(&self, hit: &FoundEntry) {
        self.table.cache_versions(hit);
    }

    /// Interns a store path, so that entries share one allocation.
    pub(super) fn shared(&self, path: StorePath) -> Arc<StorePath> {
        match self.stores.get_key_value(&path) {
            Some((path, _)) => path.clone(),
            None => Arc::new(path),
        }
    }

    /// Returns the number of secrets.
    pub(super) fn len(&self) -> usize {
        self.by_secret.len()
    }

    fn get(&self, secret: SecretId) -> Option<EntryRef<'_>> {
        self.by_secret.view(&self.table).get(Key::of_secret(secret))
    }
}

impl Store {
    fn index_for(&mut self, entry: EntryRef<'_>) -> &mut StoreIndex {
        if entry.deletion().is_some() {
            &mut self.deleted
        } else {
            &mut self.live
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::index::entry::ListingMetadata;
    use conclave_types::name::SecretName;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn behaves_as_two_maps(steps in prop::collection::vec((0_u8..6, prop::option::of("[ab]{1,2}")), 0..60)) {
            let (mut names, mut model) = (Names::default(), BTreeMap::<String, SecretId>::new());
            for (secret, name) in steps {
                let secret = SecretId([secret; 16]);
                model.retain(|_, held| *held != secret);
                match name {
                    Some(name) => {
                        let store = names.shared(StorePath::setec());
                        let named = SecretName::new(name.as_str()).unwrap();
                        names.insert(Entry::new(secret, store, named, 0, ListingMetadata::default()));
                        model.insert(name, secret);
                    }
                    None => names.remove(secret),
                }
                let store = names.present(&StorePath::setec());
                let entries = store.into_iter().flat_map(|store| store.by_name().entries());
                let listed: Vec<_> = entries.map(|entry| (entry.name().to_owned(), entry.secret())).collect();
                prop_assert_eq!(&listed, &model.clone().into_iter().collect::<Vec<_>>());
                prop_assert_eq!(names.len(), model.len());
            }
        }
    }
}

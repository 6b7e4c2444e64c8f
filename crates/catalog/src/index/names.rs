//! The index of all named secrets, by store and by ID.

use super::{
    entry::Entry,
    sorted::{Key, Order, SortedSet},
    store_index::StoreIndex,
};
use conclave_cluster::model::SecretId;
use conclave_types::name::StorePath;
use std::{collections::BTreeMap, sync::Arc};

/// All indexed secrets. There can be millions, so this uses trees: they grow in small steps, while a hash
/// table would be copied into one twice as large.
#[derive(Default)]
pub struct Names {
    stores: BTreeMap<Arc<StorePath>, Store>,
    by_secret: SortedSet<BySecret>,
}

/// The secrets of a store.
#[derive(Default)]
pub struct Store {
    /// The secrets that are not deleted. Their names are unique.
    pub present: StoreIndex,
    /// The soft-deleted secrets.
    pub deleted: StoreIndex,
}

struct BySecret;

impl Order for BySecret {
    fn key(entry: &Entry) -> Key<'_> {
        Key::of_secret(entry.secret)
    }
}

impl Names {
    /// Builds the index from these entries.
    pub fn of(entries: &[Arc<Entry>]) -> Self {
        let mut stores: BTreeMap<Arc<StorePath>, [Vec<&Arc<Entry>>; 2]> = BTreeMap::new();
        for entry in entries {
            let shelves = stores.entry(entry.store.clone()).or_default();
            shelves[usize::from(entry.deletion().is_some())].push(entry);
        }
        let stores = stores.into_iter().map(|(path, [present, deleted])| {
            let store = Store {
                present: StoreIndex::of(present),
                deleted: StoreIndex::of(deleted),
            };
            (path, store)
        });
        Self {
            stores: stores.collect(),
            by_secret: SortedSet::of(entries),
        }
    }

    /// Inserts or replaces a secret's entry. Another secret that had the same name is removed.
    pub fn insert(&mut self, entry: Entry) {
        let former = self.by_secret.get(&Key::of_secret(entry.secret));
        if former.is_some_and(|former| former.is_same_as(&entry)) {
            return;
        }
        self.remove(entry.secret);
        let store = self
            .stores
            .get(&entry.store)
            .filter(|_| entry.deletion().is_none());
        let holder = store.and_then(|store| store.present.by_name.equal_to(entry.name.as_str()).next());
        if let Some(holder) = holder.map(|holder| holder.secret) {
            self.remove(holder);
        }
        let entry = Arc::new(entry);
        let store = self.stores.entry(entry.store.clone()).or_default();
        store.index_for(&entry).insert(&entry);
        self.by_secret.insert(&entry);
    }

    /// Removes a secret, if it is indexed.
    pub fn remove(&mut self, secret: SecretId) {
        let Some(entry) = self.by_secret.get(&Key::of_secret(secret)).cloned() else {
            return;
        };
        self.by_secret.remove(&entry);
        if let Some(store) = self.stores.get_mut(&entry.store) {
            store.index_for(&entry).remove(&entry);
            if store.present.is_empty() && store.deleted.is_empty() {
                self.stores.remove(&entry.store);
            }
        }
    }

    /// The secrets of a store, if it has any.
    pub fn store(&self, path: &StorePath) -> Option<&Store> {
        self.stores.get(path)
    }

    /// Interns a store path, so that entries share one allocation.
    pub fn shared(&self, path: StorePath) -> Arc<StorePath> {
        match self.stores.get_key_value(&path) {
            Some((path, _)) => path.clone(),
            None => Arc::new(path),
        }
    }

    /// Returns the number of secrets.
    pub fn len(&self) -> usize {
        self.by_secret.len()
    }
}

impl Store {
    fn index_for(&mut self, entry: &Entry) -> &mut StoreIndex {
        if entry.deletion().is_some() {
            &mut self.deleted
        } else {
            &mut self.present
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
                let store = names.store(&StorePath::setec());
                let entries = store.into_iter().flat_map(|store| store.present.by_name.entries());
                let listed: Vec<_> = entries.map(|entry| (entry.name.as_str().to_owned(), entry.secret)).collect();
                prop_assert_eq!(&listed, &model.clone().into_iter().collect::<Vec<_>>());
                prop_assert_eq!(names.len(), model.len());
            }
        }
    }
}

//! The index of one store's secrets.

use super::{
    entry::Entry,
    paths::PathIndexes,
    sorted::{ByName, SortedSet},
};
use std::sync::{Arc, OnceLock};

/// Either the undeleted or the soft-deleted secrets of a store.
#[derive(Default)]
pub struct StoreIndex {
    /// All secrets, sorted by name.
    pub by_name: SortedSet<ByName>,
    /// Built on first use. Most stores never need these indexes, which take a quarter of the name index's
    /// memory and most of its time.
    paths: OnceLock<PathIndexes>,
}

impl StoreIndex {
    /// Builds the index from these entries.
    pub fn of<'e>(entries: impl IntoIterator<Item = &'e Arc<Entry>>) -> Self {
        Self {
            by_name: SortedSet::of(entries),
            paths: OnceLock::new(),
        }
    }

    /// Adds a secret.
    pub fn insert(&mut self, entry: &Arc<Entry>) {
        self.by_name.insert(entry);
        if let Some(paths) = self.paths.get_mut() {
            paths.insert(entry);
        }
    }

    /// Removes a secret.
    pub fn remove(&mut self, entry: &Entry) {
        self.by_name.remove(entry);
        if let Some(paths) = self.paths.get_mut() {
            paths.remove(entry);
        }
    }

    /// Whether the index is empty.
    pub fn is_empty(&self) -> bool {
        self.by_name.is_empty()
    }

    /// Returns the secondary indexes. The first call blocks while they are built.
    pub fn paths(&self) -> &PathIndexes {
        self.paths.get_or_init(|| PathIndexes::of(self.by_name.entries()))
    }

    /// Returns the number of names that are not paths.
    pub fn non_path_count(&self) -> usize {
        self.by_name.len() - self.paths().by_last.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::index::{
        OrderBy,
        entry::{ACCESSES, ListingMetadata},
    };
    use conclave_cluster::model::SecretId;
    use conclave_types::name::{SecretName, StorePath};
    use proptest::prelude::*;

    fn entry(number: u16, name: &str) -> Arc<Entry> {
        let secret = SecretId(u128::from(number).to_be_bytes());
        let said = ListingMetadata {
            tags: vec![Box::from(["even", "odd"][usize::from(number % 2)])].into(),
            changed_ms: u64::from(number % 5),
            ..ListingMetadata::default()
        };
        let (store, name) = (StorePath::setec().into(), SecretName::new(name).unwrap());
        Arc::new(Entry::new(secret, store, name, u64::from(number % 3), said))
    }

    fn all_orders(shelf: &StoreIndex) -> Vec<Vec<SecretId>> {
        let paths = shelf.paths();
        let id = |entry: &Arc<Entry>| entry.secret;
        let orders = [OrderBy::Name, OrderBy::Made, OrderBy::Updated];
        let mut all: Vec<Vec<SecretId>> = orders.map(|by| paths.ordered(by).map(id).collect()).into();
        all.push(paths.by_folder.entries().map(id).collect());
        all.extend(paths.tags().map(|(_, tagged)| tagged.entries().map(id).collect()));
        all
    }

    proptest! {
        #[test]
        fn secondary_indexes_do_not_depend_on_when_they_were_built(
            steps in prop::collection::vec(("[ab]{1,2}(/[ab]{0,1}){0,2}", any::<bool>()), 1..40),
            asked_at in any::<prop::sample::Index>(),
        ) {
            let (mut early, mut late) = (StoreIndex::default(), StoreIndex::default());
            let mut there = Vec::new();
            for (number, (name, takes_one_out)) in (0_u16..).zip(&steps) {
                if usize::from(number) == asked_at.index(steps.len()) {
                    early.paths();
                }
                let gone = (*takes_one_out && !there.is_empty()).then(|| there.swap_remove(0));
                let new = entry(number, name);
                for shelf in [&mut early, &mut late] {
                    gone.iter().for_each(|gone: &Arc<Entry>| shelf.remove(gone));
                    shelf.insert(&new);
                }
                there.push(new);
            }
            prop_assert_eq!(all_orders(&early), all_orders(&late));
            prop_assert_eq!(early.non_path_count(), late.non_path_count());
        }
    }

    /// With a million secrets, each access to an entry is a CPU cache miss.
    #[test]
    fn secondary_indexes_are_built_lazily_with_few_accesses() {
        const SECRETS: u16 = 10_007;
        let scattered = |number| {
            format!(
                "{}/secret-{}",
                number % 7,
                u32::from(number) * 7_919 % u32::from(SECRETS)
            )
        };
        let entries: Vec<_> = (0..SECRETS)
            .map(|number| entry(number, &scattered(number)))
            .collect();
        let before = ACCESSES.get();
        let shelf = StoreIndex::of(&entries);
        assert_eq!(ACCESSES.get(), before);
        shelf.paths();
        let each = (ACCESSES.get() - before) / usize::from(SECRETS);
        assert!(each <= 32, "{each} accesses per entry");
    }
}

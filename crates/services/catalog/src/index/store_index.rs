//! The index of one store's secrets.

use super::{
    paths::{PathIndexes, PathView},
    sorted::{ByName, SortedSet, SortedView},
    table::{EntryRef, EntryTable},
};
use std::sync::OnceLock;

/// Either the undeleted or the soft-deleted secrets of a store.
#[derive(Default)]
pub(super) struct StoreIndex {
    by_name: SortedSet<ByName>,
    /// Built on first use. Most stores never need these indexes, which take most of the name index's time.
    paths: OnceLock<PathIndexes>,
}

/// A [`StoreIndex`] with its table, for queries.
#[derive(Clone, Copy)]
pub(super) struct StoreView<'t> {
    index: &'t StoreIndex,
    table: &'t EntryTable,
}

impl StoreIndex {
    /// Builds the index from these entries.
    pub(super) fn of<'t>(entries: impl IntoIterator<Item = EntryRef<'t>>) -> Self {
        Self {
            by_name: SortedSet::of(entries),
            paths: OnceLock::new(),
        }
    }

    /// Adds a secret.
    pub(super) fn insert(&mut self, entry: EntryRef<'_>) {
        self.by_name.insert(entry);
        if let Some(paths) = self.paths.get_mut() {
            paths.insert(entry);
        }
    }

    /// Removes a secret.
    pub(super) fn remove(&mut self, entry: EntryRef<'_>) {
        self.by_name.remove(entry);
        if let Some(paths) = self.paths.get_mut() {
            paths.remove(entry);
        }
    }

    /// Whether the index is empty.
    pub(super) fn is_empty(&self) -> bool {
        self.by_name.is_empty()
    }

    /// Pairs the index with the table that its secrets are in.
    pub(super) fn view<'t>(&'t self, table: &'t EntryTable) -> StoreView<'t> {
        StoreView { index: self, table }
    }
}

impl<'t> StoreView<'t> {
    /// All secrets, sorted by name.
    pub(super) fn by_name(self) -> SortedView<'t, ByName> {
        self.index.by_name.view(self.table)
    }

    /// Returns the secondary indexes. The first call blocks while they are built.
    pub(super) fn paths(self) -> PathView<'t> {
        let paths = self
            .index
            .paths
            .get_or_init(|| PathIndexes::of(self.by_name().entries()));
        paths.view(self.table)
    }

    /// Returns the number of names that are not paths.
    pub(super) fn non_path_count(self) -> usize {
        self.by_name().count() - self.paths().by_last().count()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::index::{
        OrderBy,
        entry::{Entry, ListingMetadata},
        table::ACCESSES,
    };
    use conclave_cluster::model::SecretId;
    use conclave_types::name::{SecretName, StorePath};
    use proptest::prelude::*;

    fn entry(number: u16, name: &str) -> Entry {
        let secret = SecretId(u128::from(number).to_be_bytes());
        let metadata = ListingMetadata {
            tags: vec![Box::from(["even", "odd"][usize::from(number % 2)])].into(),
            changed_ms: u64::from(number % 5),
            ..ListingMetadata::default()
        };
        let (store, name) = (StorePath::setec().into(), SecretName::new(name).unwrap());
        Entry::new(secret, store, name, u64::from(number % 3), metadata)
    }

    fn all_orders(shelf: StoreView<'_>) -> Vec<Vec<SecretId>> {
        let paths = shelf.paths();
        let id = |entry: EntryRef<'_>| entry.secret();
        let orders = [OrderBy::Name, OrderBy::Made, OrderBy::Updated];
        let mut all: Vec<Vec<SecretId>> = orders.map(|by| paths.ordered(by).map(id).collect()).into();
        all.push(paths.by_folder().entries().map(id).collect());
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
            let (mut table, mut there) = (EntryTable::default(), Vec::new());
            for (number, (name, takes_one_out)) in (0_u16..).zip(&steps) {
                if usize::from(number) == asked_at.index(steps.len()) {
                    early.view(&table).paths();
                }
                if *takes_one_out && !there.is_empty() {
                    let gone = there.swap_remove(0);
                    early.remove(table.get(gone));
                    late.remove(table.get(gone));
                    table.remove(gone);
                }
                let new = table.insert(entry(number, name));
                early.insert(table.get(new));
                late.insert(table.get(new));
                there.push(new);
            }
            let (early, late) = (early.view(&table), late.view(&table));
            prop_assert_eq!(all_orders(early), all_orders(late));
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
        let table: EntryTable = (0..SECRETS)
            .map(|number| entry(number, &scattered(number)))
            .collect();
        let before = ACCESSES.get();
        let shelf = StoreIndex::of(table.entries());
        assert_eq!(ACCESSES.get(), before);
        shelf.view(&table).paths();
        let each = (ACCESSES.get() - before) / usize::from(SECRETS);
        assert!(each <= 32, "{each} accesses per entry");
    }
}

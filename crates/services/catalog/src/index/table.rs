//! The packed storage of all indexed secrets.
//!
//! There can be millions, so a secret has no allocation of its own. It has a *slot* in a page of fixed-size
//! rows, and the names of a page are concatenated in one string. The sorted sets store only slot numbers. The
//! slot of a removed secret is reused, and its name is cut out immediately, so nothing needs compaction. A page
//! without secrets frees its rows.

use super::entry::{self, CachedVersions, Entry, ListingMetadata};
use crate::metadata::SoftDelete;
use conclave_cluster::model::SecretId;
use conclave_types::name::{SecretName, StorePath};
use std::{
    ops::Range,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

/// The number of slots in a page. Adding or removing a name moves the names that follow it in its page.
const PAGE_ROWS: usize = 128;

/// All indexed secrets, by slot.
#[derive(Default)]
pub struct EntryTable {
    pages: Vec<Page>,
    /// The vacant slots. The last one is used next.
    free: Vec<Slot>,
}

/// The position of a secret in an [`EntryTable`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Slot(u32);

/// A secret in an [`EntryTable`]. Creating or copying it reads nothing.
#[derive(Clone, Copy)]
pub struct EntryRef<'t> {
    table: &'t EntryTable,
    slot: Slot,
}

/// A copy of a secret that a query found, for use after the index is unlocked.
pub struct FoundEntry {
    pub entry: Entry,
    /// The cached summary of its versions, which may be stale.
    pub versions: Option<CachedVersions>,
    /// Its slot at that time. Another secret may have it by now.
    slot: Slot,
}

/// All fields are empty while the page has no secrets.
#[derive(Default)]
struct Page {
    rows: Box<[Option<Row>]>,
    /// The offset in `names` at which each row's name ends. It starts where that of the row before ends, and
    /// is empty in a vacant row.
    name_ends: Box<[u32]>,
    names: String,
    /// Most secrets have no metadata.
    metadata: SparseColumn<Arc<ListingMetadata>>,
    /// Most secrets are never listed. Queries fill this cache while they share the index's lock.
    versions: Mutex<SparseColumn<Box<CachedVersions>>>,
}

struct Row {
    secret: SecretId,
    created_ms: u64,
    store: Arc<StorePath>,
}

/// An optional value for each row of a page. It allocates nothing until a row has one.
struct SparseColumn<T>(Vec<Option<T>>);

#[cfg(test)]
thread_local! {
    /// Counts accesses to entries, so that tests can measure the cost of a listing.
    pub static ACCESSES: std::cell::Cell<usize> = const { std::cell::Cell::new(0) };
}

impl EntryTable {
    /// Stores a secret in a vacant slot.
    pub fn insert(&mut self, entry: Entry) -> Slot {
        let slot = match self.free.pop() {
            Some(slot) => slot,
            None => self.add_page(),
        };
        let (page, row) = (&mut self.pages[slot.page()], slot.row());
        if page.rows.is_empty() {
            page.rows = (0..PAGE_ROWS).map(|_| None).collect();
            page.name_ends = vec![0; PAGE_ROWS].into_boxed_slice();
        }
        page.set_name(row, entry.name.as_str());
        page.metadata.set(row, entry.metadata);
        page.rows[row] = Some(Row {
            secret: entry.secret,
            created_ms: entry.made_ms,
            store: entry.store,
        });
        slot
    }

    /// Vacates a slot. No sorted set may still contain it.
    pub fn remove(&mut self, slot: Slot) {
        let (page, row) = (&mut self.pages[slot.page()], slot.row());
        if page.rows.get_mut(row).and_then(Option::take).is_some() {
            page.set_name(row, "");
            page.metadata.set(row, None);
            page.lock_versions().set(row, None);
            if page.names.is_empty() {
                *page = Page::default();
            }
            self.free.push(slot);
        }
    }

    /// Refers to the secret in an occupied slot.
    pub fn get(&self, slot: Slot) -> EntryRef<'_> {
        EntryRef { table: self, slot }
    }

    /// Iterates over all secrets, in no meaningful order.
    pub fn entries(&self) -> impl Iterator<Item = EntryRef<'_>> {
        self.entries_in(0..usize::MAX)
    }

    /// The secrets in a range of slots. A secret that is replaced keeps its slot.
    pub fn entries_in(&self, slots: Range<usize>) -> impl Iterator<Item = EntryRef<'_>> {
        let slots = (slots.start..slots.end.min(self.slot_count())).map(Slot::new);
        slots.filter_map(|slot| self.get_if_occupied(slot))
    }

    pub fn slot_count(&self) -> usize {
        self.pages.len() * PAGE_ROWS
    }

    /// Caches `hit.versions`, unless the secret has left its slot or a newer summary is cached.
    pub fn cache_versions(&self, hit: &FoundEntry) {
        let (Some(current_entry), Some(versions)) = (self.get_if_occupied(hit.slot), &hit.versions) else {
            return;
        };
        if current_entry.secret() != hit.entry.secret || current_entry.deletion() != hit.entry.deletion() {
            return;
        }
        let (mut column, row) = (current_entry.page().lock_versions(), hit.slot.row());
        if column
            .get(row)
            .is_none_or(|summary| summary.entries <= versions.entries)
        {
            column.set(row, Some(Box::new(versions.clone())));
        }
    }

    fn get_if_occupied(&self, slot: Slot) -> Option<EntryRef<'_>> {
        let page = self.pages.get(slot.page())?;
        page.rows.get(slot.row())?.is_some().then(|| self.get(slot))
    }

    /// Adds a page and returns its first slot. The others are used in ascending order, so that filling the
    /// page moves no names.
    fn add_page(&mut self) -> Slot {
        let first = self.pages.len() * PAGE_ROWS;
        self.pages.push(Page::default());
        self.free
            .extend((first + 1..first + PAGE_ROWS).rev().map(Slot::new));
        Slot::new(first)
    }
}

impl FromIterator<Entry> for EntryTable {
    fn from_iter<I: IntoIterator<Item = Entry>>(entries: I) -> Self {
        let mut table = Self::default();
        for entry in entries {
            table.insert(entry);
        }
        table
    }
}

impl Slot {
    fn new(number: usize) -> Self {
        Self(u32::try_from(number).expect("a node has no memory for four billion secrets"))
    }

    fn page(self) -> usize {
        self.0 as usize / PAGE_ROWS
    }

    fn row(self) -> usize {
        self.0 as usize % PAGE_ROWS
    }
}

impl<'t> EntryRef<'t> {
    pub fn table(self) -> &'t EntryTable {
        self.table
    }

    pub fn slot(self) -> Slot {
        self.slot
    }

    /// The secret's ID.
    pub fn secret(self) -> SecretId {
        self.row().secret
    }

    /// The store that holds the secret, or held it before its soft delete.
    pub fn store(self) -> &'t Arc<StorePath> {
        &self.row().store
    }

    /// The creation time in state time, in milliseconds.
    pub fn made_ms(self) -> u64 {
        self.row().created_ms
    }

    /// The name within the store.
    pub fn name(self) -> &'t str {
        let page = self.page();
        &page.names[page.name_range(self.slot.row())]
    }

    /// Copies the name, which allocates.
    pub fn to_secret_name(self) -> SecretName {
        SecretName::copy_of(self.name()).expect("the name was valid when it was stored")
    }

    /// Splits the name into its folder, which is empty or ends in `/`, and its last segment.
    pub fn path(self) -> (&'t str, &'t str) {
        #[cfg(test)]
        ACCESSES.set(ACCESSES.get() + 1);
        let name = self.name();
        let slash = name.bytes().rposition(|byte| byte == b'/');
        name.split_at(slash.map_or(0, |slash| slash + 1))
    }

    /// Returns the metadata, or `None` if it is empty.
    pub fn metadata(self) -> Option<&'t ListingMetadata> {
        #[cfg(test)]
        ACCESSES.set(ACCESSES.get() + 1);
        self.page()
            .metadata
            .get(self.slot.row())
            .map(|metadata| &**metadata)
    }

    /// Returns the soft delete, if the secret is soft-deleted.
    pub fn deletion(self) -> Option<SoftDelete> {
        self.metadata()?.deletion
    }

    /// When a caller last changed anything but the versions, in state time milliseconds.
    pub fn updated_ms(self) -> u64 {
        entry::updated_ms(self.made_ms(), self.metadata())
    }

    /// Whether storing `other` in its place would change nothing.
    pub fn is_same_as(self, other: &Entry) -> bool {
        self.secret() == other.secret
            && self.name() == other.name.as_str()
            && *self.store() == other.store
            && self.made_ms() == other.made_ms
            && self.metadata() == other.metadata()
    }

    /// Copies the secret out of the table, with its cached versions.
    pub fn to_found(self) -> FoundEntry {
        self.to_found_named(self.to_secret_name())
    }

    /// Like [`Self::to_found`], if the name passes a filter. It is copied once for both.
    pub fn to_found_if(self, is_visible: impl FnOnce(&SecretName) -> bool) -> Option<FoundEntry> {
        let name = self.to_secret_name();
        is_visible(&name).then(|| self.to_found_named(name))
    }

    fn to_found_named(self, name: SecretName) -> FoundEntry {
        let (page, row) = (self.page(), self.slot.row());
        let versions = page
            .lock_versions()
            .get(row)
            .map(|summary| CachedVersions::clone(summary));
        FoundEntry {
            entry: Entry {
                secret: self.secret(),
                store: self.store().clone(),
                name,
                made_ms: self.made_ms(),
                metadata: page.metadata.get(row).cloned(),
            },
            versions,
            slot: self.slot,
        }
    }

    fn page(self) -> &'t Page {
        &self.table.pages[self.slot.page()]
    }

    fn row(self) -> &'t Row {
        let row = self.page().rows[self.slot.row()].as_ref();
        row.expect("the sorted sets contain only occupied slots")
    }
}

impl Page {
    fn name_range(&self, row: usize) -> Range<usize> {
        let start = row.checked_sub(1).map_or(0, |before| self.name_ends[before]);
        start as usize..self.name_ends[row] as usize
    }

    /// Replaces a row's name. The string keeps no spare capacity, which could double its size.
    fn set_name(&mut self, row: usize, name: &str) {
        let range = self.name_range(row);
        // A page has at most 128 KiB of names.
        let (old_bytes, new_bytes) = (range.len() as u32, name.len() as u32);
        self.names.reserve_exact(name.len());
        self.names.replace_range(range, name);
        self.names.shrink_to_fit();
        for end in &mut self.name_ends[row..] {
            *end = *end - old_bytes + new_bytes;
        }
    }

    fn lock_versions(&self) -> MutexGuard<'_, SparseColumn<Box<CachedVersions>>> {
        self.versions.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<T> Default for SparseColumn<T> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<T> SparseColumn<T> {
    fn get(&self, row: usize) -> Option<&T> {
        self.0.get(row)?.as_ref()
    }

    fn set(&mut self, row: usize, value: Option<T>) {
        if value.is_some() && self.0.is_empty() {
            self.0.resize_with(PAGE_ROWS, || None);
        }
        if let Some(cell) = self.0.get_mut(row) {
            *cell = value;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn new_entry(number: usize, name: &str) -> Entry {
        let metadata = ListingMetadata {
            // A third of the entries have no metadata.
            changed_ms: number as u64 % 3,
            ..ListingMetadata::default()
        };
        let secret = SecretId((number as u128).to_be_bytes());
        let name = SecretName::new(name).unwrap();
        Entry::new(secret, StorePath::setec().into(), name, number as u64, metadata)
    }

    /// Copies a secret, with a summary that was read after this many Raft entries.
    fn with_summary(table: &EntryTable, slot: Slot, entries: u64) -> FoundEntry {
        let versions = CachedVersions {
            entries,
            ..CachedVersions::default()
        };
        FoundEntry {
            versions: Some(versions),
            ..table.get(slot).to_found()
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        #[test]
        fn entries_survive_changes_of_their_neighbors(
            steps in prop::collection::vec(
                ("[a/é]{1,12}", prop::option::weighted(0.3, any::<prop::sample::Index>())),
                0..4 * PAGE_ROWS,
            ),
        ) {
            let (mut table, mut model) = (EntryTable::default(), Vec::<(Slot, Entry)>::new());
            let mut most = 0;
            for (number, (name, removed)) in steps.into_iter().enumerate() {
                match removed.filter(|_| !model.is_empty()) {
                    Some(removed) => {
                        let position = removed.index(model.len());
                        table.remove(model.swap_remove(position).0);
                    }
                    None => model.push((table.insert(new_entry(number, &name)), new_entry(number, &name))),
                }
                most = model.len().max(most);
            }
            for (slot, entry) in &model {
                prop_assert!(table.get(*slot).is_same_as(entry));
            }
            prop_assert_eq!(table.entries().count(), model.len());
            // Slots are reused, and removed names take no space.
            prop_assert_eq!(table.pages.len(), most.div_ceil(PAGE_ROWS));
            let name_bytes: usize = model.iter().map(|(_, entry)| entry.name.as_str().len()).sum();
            let capacity_bytes: usize = table.pages.iter().map(|page| page.names.capacity()).sum();
            prop_assert_eq!(capacity_bytes, name_bytes);
        }
    }

    #[test]
    fn cached_versions_stay_with_their_secret() {
        let mut table = EntryTable::default();
        let slot = table.insert(new_entry(1, "a"));
        let cached = |table: &EntryTable| table.get(slot).to_found().versions.map(|cached| cached.entries);
        for (entries, expected) in [(5, 5), (4, 5), (6, 6)] {
            table.cache_versions(&with_summary(&table, slot, entries));
            assert_eq!(cached(&table), Some(expected));
        }

        // A query finishes after its secret was removed, after the slot was reused, or after a rebuild.
        let late = with_summary(&table, slot, 7);
        table.remove(slot);
        table.cache_versions(&late);
        assert_eq!(table.insert(new_entry(2, "a")), slot);
        table.cache_versions(&late);
        assert_eq!(cached(&table), None);
        EntryTable::default().cache_versions(&late);
    }

    #[test]
    fn an_emptied_page_frees_its_rows_and_is_used_again() {
        let mut table: EntryTable = (0..PAGE_ROWS + 1).map(|number| new_entry(number, "a")).collect();
        for number in 0..PAGE_ROWS {
            table.remove(Slot::new(number));
        }
        assert!(table.pages[0].rows.is_empty());
        assert_eq!(table.entries().count(), 1);
        let slot = table.insert(new_entry(7, "b"));
        assert_eq!((slot.page(), table.get(slot).name()), (0, "b"));
    }

    #[test]
    fn a_row_takes_32_bytes() {
        assert_eq!(size_of::<Option<Row>>(), 32);
    }
}

//! A sorted set of secrets. There are several sort orders and millions of secrets, so each set stores only
//! the four bytes of a [`Slot`] per secret and computes keys on demand.
//!
//! `BTreeSet` cannot do that, because its elements must be comparable without the table. So a set is a list
//! of sorted chunks, which is a B-tree with two levels.

use super::table::{EntryRef, EntryTable, Slot};
use conclave_cluster::model::SecretId;
use std::marker::PhantomData;

/// A chunk's capacity grows by this much. Doubling it would leave much of the memory unused.
const GROWTH_SLOTS: usize = 16;

/// A set of the secrets of one [`EntryTable`], in the sort order `O`.
pub(super) struct SortedSet<O> {
    /// No chunk is empty.
    chunks: Vec<Vec<Slot>>,
    len: usize,
    order: PhantomData<O>,
}

/// A [`SortedSet`] with its table, for queries.
pub(super) struct SortedView<'t, O> {
    set: &'t SortedSet<O>,
    table: &'t EntryTable,
}

/// The position of a secret in a set. The end of the set is at offset 0 of the chunk after the last.
#[derive(Clone, Copy)]
struct Position {
    chunk: usize,
    offset: usize,
}

/// A sort order.
pub(super) trait Order {
    /// A chunk of the set is split in half when it reaches this length.
    const CHUNK_SLOTS_MAX: usize = 512;

    /// Returns a secret's sort key, which must be unique.
    fn key(entry: EntryRef<'_>) -> Key<'_>;
}

/// Sorts by full name.
pub(super) struct ByName;
/// Sorts by the last segment of the name, then by folder.
pub(super) struct ByBaseName;
/// Sorts by folder, then by the last segment of the name.
pub(super) struct ByFolder;
/// Sorts by creation time.
pub(super) struct ByCreation;
/// Sorts by the time of the last change.
pub(super) struct ByUpdated;

/// A sort key: a time, two strings, and the secret's ID to break ties.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Key<'a> {
    time_ms: u64,
    first: &'a str,
    second: &'a str,
    secret: SecretId,
}

impl<'a> Key<'a> {
    /// Returns a lower bound for all keys whose first string is at least `first`.
    const fn text(first: &'a str) -> Self {
        Self {
            time_ms: 0,
            first,
            second: "",
            secret: SecretId([0; 16]),
        }
    }

    /// Returns a key that consists only of a secret's ID.
    pub(super) const fn of_secret(secret: SecretId) -> Self {
        Self {
            secret,
            ..Key::text("")
        }
    }
}

impl Order for ByName {
    fn key(entry: EntryRef<'_>) -> Key<'_> {
        Key {
            secret: entry.secret(),
            ..Key::text(entry.name())
        }
    }
}

impl Order for ByBaseName {
    fn key(entry: EntryRef<'_>) -> Key<'_> {
        let (folder, name) = entry.path();
        Key {
            second: folder,
            secret: entry.secret(),
            ..Key::text(name)
        }
    }
}

impl Order for ByFolder {
    fn key(entry: EntryRef<'_>) -> Key<'_> {
        let (folder, name) = entry.path();
        Key {
            second: name,
            secret: entry.secret(),
            ..Key::text(folder)
        }
    }
}

impl Order for ByCreation {
    fn key(entry: EntryRef<'_>) -> Key<'_> {
        Key {
            time_ms: entry.made_ms(),
            ..ByBaseName::key(entry)
        }
    }
}

impl Order for ByUpdated {
    fn key(entry: EntryRef<'_>) -> Key<'_> {
        Key {
            time_ms: entry.updated_ms(),
            ..ByBaseName::key(entry)
        }
    }
}

impl<O: Order> SortedSet<O> {
    /// Builds a set from these entries.
    pub(super) fn of<'t>(entries: impl IntoIterator<Item = EntryRef<'t>>) -> Self {
        let keyed_slots = entries.into_iter().map(|entry| (O::key(entry), entry.slot()));
        // Each key is computed once, instead of for each comparison.
        let mut keyed_slots: Vec<(Key<'t>, Slot)> = keyed_slots.collect();
        keyed_slots.sort_unstable_by_key(|(key, _)| *key);
        keyed_slots.dedup_by_key(|(_, slot)| *slot);
        let chunks = keyed_slots.chunks(O::CHUNK_SLOTS_MAX / 2);
        Self {
            chunks: chunks
                .map(|chunk| chunk.iter().map(|(_, slot)| *slot).collect())
                .collect(),
            len: keyed_slots.len(),
            order: PhantomData,
        }
    }

    /// Adds a secret, unless it is present.
    pub(super) fn insert(&mut self, entry: EntryRef<'_>) {
        let mut position = self.position(entry.table(), O::key(entry));
        if self.slot_at(position) == Some(entry.slot()) {
            return;
        }
        if self.chunks.is_empty() {
            self.chunks.push(Vec::new());
        } else if position.chunk == self.chunks.len() {
            // The key is the greatest, so it is appended to the last chunk.
            position.chunk -= 1;
            position.offset = self.chunks[position.chunk].len();
        }
        self.len += 1;
        let slots = &mut self.chunks[position.chunk];
        if slots.len() == slots.capacity() {
            slots.reserve_exact(GROWTH_SLOTS);
        }
        slots.insert(position.offset, entry.slot());
        if slots.len() == O::CHUNK_SLOTS_MAX {
            let upper = slots.split_off(O::CHUNK_SLOTS_MAX / 2);
            slots.shrink_to_fit();
            self.chunks.insert(position.chunk + 1, upper);
        }
    }

    /// Removes a secret, if it is present.
    pub(super) fn remove(&mut self, entry: EntryRef<'_>) {
        let position = self.position(entry.table(), O::key(entry));
        if self.slot_at(position) != Some(entry.slot()) {
            return;
        }
        self.len -= 1;
        let slots = &mut self.chunks[position.chunk];
        slots.remove(position.offset);
        if slots.is_empty() {
            self.chunks.remove(position.chunk);
        } else if slots.capacity() - slots.len() > 2 * GROWTH_SLOTS {
            slots.shrink_to_fit();
        }
    }

    /// Returns the number of secrets.
    pub(super) fn len(&self) -> usize {
        self.len
    }

    /// Whether the set is empty.
    pub(super) fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Pairs the set with the table that its secrets are in.
    pub(super) fn view<'t>(&'t self, table: &'t EntryTable) -> SortedView<'t, O> {
        SortedView { set: self, table }
    }

    /// The position of the first secret whose key is at least `key`, or the end.
    fn position(&self, table: &EntryTable, key: Key<'_>) -> Position {
        let is_before = |slot: &Slot| O::key(table.get(*slot)) < key;
        let chunk = self
            .chunks
            .partition_point(|slots| slots.last().is_some_and(is_before));
        let offset = self
            .chunks
            .get(chunk)
            .map_or(0, |slots| slots.partition_point(is_before));
        Position { chunk, offset }
    }

    fn slot_at(&self, position: Position) -> Option<Slot> {
        self.chunks.get(position.chunk)?.get(position.offset).copied()
    }
}

impl<'t, O: Order> SortedView<'t, O> {
    /// Returns the number of secrets.
    pub(super) fn count(&self) -> usize {
        self.set.len()
    }

    /// Returns the secret with this key.
    pub(super) fn get(&self, key: Key<'_>) -> Option<EntryRef<'t>> {
        let slot = self.set.slot_at(self.set.position(self.table, key))?;
        let entry = self.table.get(slot);
        (O::key(entry) == key).then_some(entry)
    }

    /// Iterates over all secrets in order.
    pub(super) fn entries(&self) -> impl DoubleEndedIterator<Item = EntryRef<'t>> + use<'t, O> {
        self.range(Position { chunk: 0, offset: 0 }, self.end())
    }

    /// Iterates over the secrets whose first key string is at least `first`.
    pub(super) fn starting_at(
        &self,
        first: &str,
    ) -> impl DoubleEndedIterator<Item = EntryRef<'t>> + use<'t, O> {
        self.range(self.position_of(first), self.end())
    }

    /// Iterates over the secrets whose first key string equals `first`.
    pub(super) fn equal_to(&self, first: &str) -> impl DoubleEndedIterator<Item = EntryRef<'t>> + use<'t, O> {
        self.range(self.position_of(first), self.position_of(&successor(first)))
    }

    /// Iterates over the secrets whose first key string starts with `folder`, which is empty or ends in `/`.
    pub(super) fn below(&self, folder: &str) -> impl DoubleEndedIterator<Item = EntryRef<'t>> + use<'t, O> {
        let until =
            folder_upper_bound(folder).map_or(self.end(), |upper_bound| self.position_of(&upper_bound));
        self.range(self.position_of(folder), until)
    }

    fn position_of(&self, first: &str) -> Position {
        if first.is_empty() {
            return Position { chunk: 0, offset: 0 };
        }
        self.set.position(self.table, Key::text(first))
    }

    fn end(&self) -> Position {
        Position {
            chunk: self.set.chunks.len(),
            offset: 0,
        }
    }

    /// Iterates from `from` up to but excluding `until`, which must not precede it.
    fn range(
        &self,
        from: Position,
        until: Position,
    ) -> impl DoubleEndedIterator<Item = EntryRef<'t>> + use<'t, O> {
        let (set, table): (&'t SortedSet<O>, &'t EntryTable) = (self.set, self.table);
        let chunks: &'t [Vec<Slot>] = &set.chunks;
        let slots = (from.chunk..chunks.len().min(until.chunk + 1)).flat_map(move |number| {
            let slots: &'t [Slot] = &chunks[number];
            let start = if number == from.chunk { from.offset } else { 0 };
            let end = if number == until.chunk {
                until.offset
            } else {
                slots.len()
            };
            &slots[start..end]
        });
        slots.map(move |slot| table.get(*slot))
    }
}

/// Returns the smallest string that is greater than `text`. Names contain no control characters, so none
/// equals it.
pub(super) fn successor(text: &str) -> String {
    format!("{text}\0")
}

/// Returns the smallest string that is greater than every name in `folder`, which is empty or ends in `/`.
/// Returns `None` for the empty folder.
pub(super) fn folder_upper_bound(folder: &str) -> Option<String> {
    // `0` is the next byte after `/`.
    folder.strip_suffix('/').map(|folder| format!("{folder}0"))
}

impl<O> Default for SortedSet<O> {
    fn default() -> Self {
        Self {
            chunks: Vec::new(),
            len: 0,
            order: PhantomData,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::index::entry::{Entry, ListingMetadata};
    use conclave_types::name::{SecretName, StorePath};
    use proptest::prelude::*;
    use std::collections::BTreeMap;

    /// Sorts by name, in chunks that a few secrets fill.
    struct InSmallChunks;

    impl Order for InSmallChunks {
        const CHUNK_SLOTS_MAX: usize = 8;

        fn key(entry: EntryRef<'_>) -> Key<'_> {
            ByName::key(entry)
        }
    }

    fn new_entry(name: &str) -> Entry {
        let (store, name) = (StorePath::setec().into(), SecretName::new(name).unwrap());
        Entry::new(SecretId([1; 16]), store, name, 0, ListingMetadata::default())
    }

    fn names<'t>(entries: impl Iterator<Item = EntryRef<'t>>) -> Vec<&'t str> {
        entries.map(EntryRef::name).collect()
    }

    proptest! {
        #[test]
        fn behaves_as_a_sorted_map(
            initial in prop::collection::btree_set("[ab/]{1,4}", 0..40),
            toggled in prop::collection::vec("[ab/]{1,4}", 0..150),
            sought in "[ab/]{0,3}",
        ) {
            let mut table: EntryTable = initial.iter().map(|name| new_entry(name)).collect();
            // A secret that has a tag twice is added to that tag's set twice, and removed twice.
            let mut set = SortedSet::<InSmallChunks>::of(table.entries().chain(table.entries()));
            let mut model: BTreeMap<String, Slot> =
                table.entries().map(|entry| (entry.name().to_owned(), entry.slot())).collect();
            for name in toggled {
                if let Some(slot) = model.remove(&name) {
                    set.remove(table.get(slot));
                    set.remove(table.get(slot));
                    table.remove(slot);
                } else {
                    let slot = table.insert(new_entry(&name));
                    set.insert(table.get(slot));
                    set.insert(table.get(slot));
                    model.insert(name, slot);
                }
            }
            prop_assert_eq!(set.len(), model.len());
            let lengths = 1..InSmallChunks::CHUNK_SLOTS_MAX;
            prop_assert!(set.chunks.iter().all(|slots| lengths.contains(&slots.len())));

            let (view, folder) = (set.view(&table), format!("{sought}/"));
            let all: Vec<&str> = model.keys().map(String::as_str).collect();
            let (mut later, mut equal, mut below) = (all.clone(), all.clone(), all.clone());
            later.retain(|name| *name >= sought.as_str());
            equal.retain(|name| *name == sought.as_str());
            below.retain(|name| name.starts_with(folder.as_str()));
            prop_assert_eq!(names(view.entries()), all.clone());
            prop_assert_eq!(names(view.below("")), all);
            prop_assert_eq!(names(view.starting_at(&sought)), later);
            prop_assert_eq!(names(view.equal_to(&sought)), equal);
            below.reverse();
            prop_assert_eq!(names(view.below(&folder).rev()), below);
        }
    }
}

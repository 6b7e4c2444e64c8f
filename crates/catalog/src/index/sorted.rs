//! A sorted set of secrets. There are several sort orders and millions of secrets, so each set stores little
//! more than a pointer per secret and computes keys on demand.

use super::entry::Entry;
use conclave_cluster::model::SecretId;
use std::{borrow::Borrow, cmp::Ordering, collections::BTreeSet, marker::PhantomData, ops::Bound, sync::Arc};

/// A set of secrets in the sort order `O`.
pub struct SortedSet<O>(BTreeSet<SortedEntry<O>>);

/// A sort order.
pub trait Order {
    /// Returns a secret's sort key, which must be unique.
    fn key(entry: &Entry) -> Key<'_>;
}

/// Sorts by full name.
pub struct ByName;
/// Sorts by the last segment of the name, then by folder.
pub struct ByBaseName;
/// Sorts by folder, then by the last segment of the name.
pub struct ByFolder;
/// Sorts by creation time.
pub struct ByCreation;
/// Sorts by the time of the last change.
pub struct ByUpdated;

/// A sort key: a time, two strings, and the secret's ID to break ties.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Key<'a> {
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
    pub const fn of_secret(secret: SecretId) -> Self {
        Self {
            secret,
            ..Key::text("")
        }
    }
}

impl Order for ByName {
    fn key(entry: &Entry) -> Key<'_> {
        Key {
            secret: entry.secret,
            ..Key::text(entry.name.as_str())
        }
    }
}

impl Order for ByBaseName {
    fn key(entry: &Entry) -> Key<'_> {
        let (folder, name) = entry.path();
        Key {
            second: folder,
            secret: entry.secret,
            ..Key::text(name)
        }
    }
}

impl Order for ByFolder {
    fn key(entry: &Entry) -> Key<'_> {
        let (folder, name) = entry.path();
        Key {
            second: name,
            secret: entry.secret,
            ..Key::text(folder)
        }
    }
}

impl Order for ByCreation {
    fn key(entry: &Entry) -> Key<'_> {
        Key {
            time_ms: entry.made_ms,
            ..ByBaseName::key(entry)
        }
    }
}

impl Order for ByUpdated {
    fn key(entry: &Entry) -> Key<'_> {
        Key {
            time_ms: entry.updated_ms(),
            ..ByBaseName::key(entry)
        }
    }
}

impl<O: Order> SortedSet<O> {
    /// Builds a set from these entries.
    pub fn of<'e>(entries: impl IntoIterator<Item = &'e Arc<Entry>>) -> Self {
        let mut entries: Vec<&Arc<Entry>> = entries.into_iter().collect();
        // The set would sort them too, but would recompute both keys for each comparison.
        entries.sort_by_cached_key(|&entry| O::key(entry));
        // Bulk construction takes less time and memory than single inserts.
        Self(entries.into_iter().cloned().map(SortedEntry::new).collect())
    }

    /// Adds a secret.
    pub fn insert(&mut self, entry: &Arc<Entry>) {
        self.0.insert(SortedEntry::new(entry.clone()));
    }

    /// Removes a secret, if it is present.
    pub fn remove(&mut self, entry: &Entry) {
        let key: &dyn Keyed = &O::key(entry);
        self.0.remove(key);
    }

    /// Returns the secret with this key.
    pub fn get(&self, key: &Key<'_>) -> Option<&Arc<Entry>> {
        let key: &dyn Keyed = key;
        self.0.get(key).map(|SortedEntry(entry, _)| entry)
    }

    /// Returns the number of secrets.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether the set is empty.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Iterates over all secrets in order.
    pub fn entries(&self) -> impl DoubleEndedIterator<Item = &Arc<Entry>> {
        self.0.iter().map(|SortedEntry(entry, _)| entry)
    }

    /// Iterates over the secrets whose first key string is at least `first`.
    pub fn starting_at<'s>(
        &'s self,
        first: &str,
    ) -> impl DoubleEndedIterator<Item = &'s Arc<Entry>> + use<'s, O> {
        self.between(&Key::text(first), None)
    }

    /// Iterates over the secrets whose first key string equals `first`.
    pub fn equal_to<'s>(
        &'s self,
        first: &str,
    ) -> impl DoubleEndedIterator<Item = &'s Arc<Entry>> + use<'s, O> {
        self.between(&Key::text(first), Some(&Key::text(&successor(first))))
    }

    /// Iterates over the secrets whose first key string starts with `folder`, which is empty or ends in `/`.
    pub fn below<'s>(&'s self, folder: &str) -> impl DoubleEndedIterator<Item = &'s Arc<Entry>> + use<'s, O> {
        let above = folder_upper_bound(folder);
        let until = above.as_deref().map(Key::text);
        self.between(&Key::text(folder), until.as_ref())
    }

    fn between<'s>(
        &'s self,
        from: &Key<'_>,
        until: Option<&Key<'_>>,
    ) -> impl DoubleEndedIterator<Item = &'s Arc<Entry>> + use<'s, O> {
        let until = until.map_or(Bound::Unbounded, |until| Bound::Excluded(until as &dyn Keyed));
        let range = (Bound::Included(from as &dyn Keyed), until);
        self.0
            .range::<dyn Keyed + '_, _>(range)
            .map(|SortedEntry(entry, _)| entry)
    }
}

/// Returns the smallest string that is greater than `text`. Names contain no control characters, so none
/// equals it.
pub fn successor(text: &str) -> String {
    format!("{text}\0")
}

/// Returns the smallest string that is greater than every name in `folder`, which is empty or ends in `/`.
/// Returns `None` for the empty folder.
pub fn folder_upper_bound(folder: &str) -> Option<String> {
    // `0` is the next byte after `/`.
    folder.strip_suffix('/').map(|folder| format!("{folder}0"))
}

impl<O> Default for SortedSet<O> {
    fn default() -> Self {
        Self(BTreeSet::new())
    }
}

/// An entry that compares by its key in the order `O`.
struct SortedEntry<O>(Arc<Entry>, PhantomData<O>);

impl<O> SortedEntry<O> {
    const fn new(entry: Arc<Entry>) -> Self {
        Self(entry, PhantomData)
    }
}

/// Anything with a sort key, so that the set can be searched by a key alone.
trait Keyed {
    fn key(&self) -> Key<'_>;
}

impl<O: Order> Keyed for SortedEntry<O> {
    fn key(&self) -> Key<'_> {
        O::key(&self.0)
    }
}

impl Keyed for Key<'_> {
    fn key(&self) -> Key<'_> {
        *self
    }
}

impl<'k, O: Order + 'k> Borrow<dyn Keyed + 'k> for SortedEntry<O> {
    fn borrow(&self) -> &(dyn Keyed + 'k) {
        self
    }
}

macro_rules! ordered_by_key {
    ($([$($generics:tt)*] $keyed:ty),*) => {$(
        impl<$($generics)*> PartialEq for $keyed {
            fn eq(&self, other: &Self) -> bool {
                self.key() == other.key()
            }
        }

        impl<$($generics)*> Eq for $keyed {}

        impl<$($generics)*> PartialOrd for $keyed {
            fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
                Some(self.cmp(other))
            }
        }

        impl<$($generics)*> Ord for $keyed {
            fn cmp(&self, other: &Self) -> Ordering {
                self.key().cmp(&other.key())
            }
        }
    )*};
}

ordered_by_key!([O: Order] SortedEntry<O>, ['k] dyn Keyed + 'k);

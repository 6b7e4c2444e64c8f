//! Secrets in order. There are several orders, and millions of secrets: each takes little more than a pointer for one.

use super::entry::Entry;
use conclave_cluster::model::SecretId;
use std::{borrow::Borrow, cmp::Ordering, collections::BTreeSet, marker::PhantomData, ops::Bound, sync::Arc};

/// Secrets in one order.
pub struct Sorted<O>(BTreeSet<At<O>>);

/// What secrets are ordered by.
pub trait Order {
    /// Where a secret stands. No two have the same key.
    fn key(entry: &Entry) -> Key<'_>;
}

/// By their whole names.
pub struct ByName;
/// By their names without a folder, then by that.
pub struct ByLast;
/// By folder, then by their names in it.
pub struct ByFolder;
/// By the time when they were made.
pub struct ByMade;
/// By the time of their last change.
pub struct ByUpdated;

/// Where a secret stands: a time, texts, and where all are equal its id.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Key<'a> {
    time_ms: u64,
    first: &'a str,
    second: &'a str,
    secret: SecretId,
}

impl<'a> Key<'a> {
    /// Before every secret whose first text is this or a later one.
    const fn text(first: &'a str) -> Self {
        Self {
            time_ms: 0,
            first,
            second: "",
            secret: SecretId([0; 16]),
        }
    }

    /// That of a secret by its id alone.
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

impl Order for ByLast {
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

impl Order for ByMade {
    fn key(entry: &Entry) -> Key<'_> {
        Key {
            time_ms: entry.made_ms,
            ..ByLast::key(entry)
        }
    }
}

impl Order for ByUpdated {
    fn key(entry: &Entry) -> Key<'_> {
        Key {
            time_ms: entry.updated_ms(),
            ..ByLast::key(entry)
        }
    }
}

impl<O: Order> Sorted<O> {
    /// All of these.
    pub fn of<'e>(entries: impl IntoIterator<Item = &'e Arc<Entry>>) -> Self {
        let mut entries: Vec<&Arc<Entry>> = entries.into_iter().collect();
        // The set would sort them too, but find both keys anew for each comparison.
        entries.sort_by_cached_key(|&entry| O::key(entry));
        // Put together at once it takes less time and memory than one by one.
        Self(entries.into_iter().cloned().map(At::new).collect())
    }

    /// Adds one.
    pub fn insert(&mut self, entry: &Arc<Entry>) {
        self.0.insert(At::new(entry.clone()));
    }

    /// Takes one out, if it is there.
    pub fn remove(&mut self, entry: &Entry) {
        let key: &dyn Keyed = &O::key(entry);
        self.0.remove(key);
    }

    /// The one that has this key.
    pub fn with(&self, key: &Key<'_>) -> Option<&Arc<Entry>> {
        let key: &dyn Keyed = key;
        self.0.get(key).map(|At(entry, _)| entry)
    }

    /// How many there are.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// All of them.
    pub fn entries(&self) -> impl DoubleEndedIterator<Item = &Arc<Entry>> {
        self.0.iter().map(|At(entry, _)| entry)
    }

    /// Those whose first text is this or a later one.
    pub fn from<'s>(&'s self, first: &str) -> impl DoubleEndedIterator<Item = &'s Arc<Entry>> + use<'s, O> {
        self.between(&Key::text(first), None)
    }

    /// Those whose first text is this.
    pub fn at<'s>(&'s self, first: &str) -> impl DoubleEndedIterator<Item = &'s Arc<Entry>> + use<'s, O> {
        self.between(&Key::text(first), Some(&Key::text(&behind(first))))
    }

    /// Those whose first text begins with this folder, which is empty or ends in `/`.
    pub fn below<'s>(&'s self, folder: &str) -> impl DoubleEndedIterator<Item = &'s Arc<Entry>> + use<'s, O> {
        let above = behind_all_below(folder);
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
        self.0.range::<dyn Keyed + '_, _>(range).map(|At(entry, _)| entry)
    }
}

/// The first text behind this one. No name has a control character.
pub fn behind(text: &str) -> String {
    format!("{text}\0")
}

/// The first text behind all that begin with a folder, which is empty or ends in `/`. `None`: there is none.
pub fn behind_all_below(folder: &str) -> Option<String> {
    // No name lies between those that begin with `…/` and the first possible one that begins with `…0`.
    folder.strip_suffix('/').map(|folder| format!("{folder}0"))
}

impl<O> Default for Sorted<O> {
    fn default() -> Self {
        Self(BTreeSet::new())
    }
}

/// A secret at its place in an order.
struct At<O>(Arc<Entry>, PhantomData<O>);

impl<O> At<O> {
    const fn new(entry: Arc<Entry>) -> Self {
        Self(entry, PhantomData)
    }
}

/// What can be looked for in an order: a secret, or a key that none has.
trait Keyed {
    fn key(&self) -> Key<'_>;
}

impl<O: Order> Keyed for At<O> {
    fn key(&self) -> Key<'_> {
        O::key(&self.0)
    }
}

impl Keyed for Key<'_> {
    fn key(&self) -> Key<'_> {
        *self
    }
}

impl<'k, O: Order + 'k> Borrow<dyn Keyed + 'k> for At<O> {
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

ordered_by_key!([O: Order] At<O>, ['k] dyn Keyed + 'k);

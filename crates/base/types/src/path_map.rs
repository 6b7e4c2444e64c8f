//! A map in byte order whose keys are paths.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::{
        Bound::{Excluded, Included, Unbounded},
        Deref,
    },
};

/// Besides ranges, it finds the entries in a directory's subdirectories without visiting the directory's own.
pub struct PathMap<V> {
    entries: BTreeMap<String, V>,
    /// Each key that has a slash, after the number of its slashes.
    by_depth: BTreeSet<(usize, String)>,
}

impl<V> PathMap<V> {
    pub fn insert(&mut self, key: String, value: V) {
        self.by_depth.extend(depth_key(&key));
        self.entries.insert(key, value);
    }

    pub fn remove(&mut self, key: &str) {
        if let Some(depth_key) = depth_key(key) {
            self.by_depth.remove(&depth_key);
        }
        self.entries.remove(key);
    }

    /// How many copies of keys it stores.
    pub fn key_count(&self) -> usize {
        self.entries.len() + self.by_depth.len()
    }

    /// The entries from the name `start` to before `end`, with their names. A name is a key without `directory`, which is
    /// empty or ends in a slash.
    pub fn range<'a>(
        &'a self,
        directory: &'a str,
        start: &str,
        end: Option<&str>,
    ) -> impl Iterator<Item = (&'a str, &'a V)> + use<'a, V> {
        let end = end.map_or(Unbounded, |end| Excluded(format!("{directory}{end}")));
        let entries = self.entries.range((Included(format!("{directory}{start}")), end));
        entries.map_while(move |(key, value)| Some((key.strip_prefix(directory)?, value)))
    }

    /// The entries whose name in `directory` has a slash.
    pub fn nested<'a>(&'a self, directory: &'a str) -> impl Iterator<Item = (&'a str, &'a V)> {
        let depth_max = self.by_depth.last().map_or(0, |(depth, _)| *depth);
        (directory.matches('/').count() + 1..=depth_max).flat_map(move |depth| {
            let keys = self
                .by_depth
                .range((depth, directory.to_owned())..(depth + 1, String::new()));
            keys.map_while(move |(_, key)| Some((key.strip_prefix(directory)?, self.entries.get(key)?)))
        })
    }
}

fn depth_key(key: &str) -> Option<(usize, String)> {
    key.contains('/')
        .then(|| (key.matches('/').count(), key.to_owned()))
}

impl<V> Default for PathMap<V> {
    fn default() -> Self {
        Self::from_iter([])
    }
}

impl<V> FromIterator<(String, V)> for PathMap<V> {
    fn from_iter<I: IntoIterator<Item = (String, V)>>(entries: I) -> Self {
        let entries = BTreeMap::from_iter(entries);
        let by_depth = entries.keys().filter_map(|key| depth_key(key)).collect();
        Self { entries, by_depth }
    }
}

impl<V> Deref for PathMap<V> {
    type Target = BTreeMap<String, V>;

    fn deref(&self) -> &Self::Target {
        &self.entries
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nested_entries_follow_insertions_and_removals() {
        let keys = ["a", "a/b", "a/b/c", "a/b/c/d", "ab/c/d", "b/c/d"];
        let mut map = PathMap::from_iter(keys.map(|key| (key.to_owned(), ())));
        map.remove("a/b/c");
        map.insert("a/e/".to_owned(), ());
        let names = Vec::from_iter(map.nested("a/").map(|(name, ())| name));
        assert_eq!(names, ["e/", "b/c/d"]);
        let names = Vec::from_iter(map.range("a/", "b/", None).map(|(name, ())| name));
        assert_eq!(names, ["b/c/d", "e/"]);
    }
}

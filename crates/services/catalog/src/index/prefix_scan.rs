//! A resumable scan over the secret names of a store that have a given prefix.

use super::{
    sorted::{folder_upper_bound, successor},
    store_index::StoreView,
    table::EntryRef,
};

/// Whether a listing is recursive.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Depth {
    /// Direct children only, relative to the folder. Subfolders end in `/`. A name that ends in `/` appears
    /// only as a folder.
    Folder,
    /// All descendants, relative to the folder.
    All,
}

/// The state of a scan over names, in byte order.
///
/// Its cost is proportional to the entries returned plus the names filtered out.
pub(super) struct PrefixScan<'f> {
    /// The prefix of all scanned names.
    prefix: &'f str,
    /// The part that is stripped from each result.
    folder: &'f str,
    depth: Depth,
    /// Whether names with a `/` after the prefix are skipped.
    skips_subfolders: bool,
    /// The inclusive lower bound of the next name to scan.
    from: String,
    /// The results so far.
    pub entries: Vec<String>,
}

impl<'f> PrefixScan<'f> {
    /// Starts a scan of `folder`, which is empty or ends in `/`, after the entry `after`.
    pub(super) fn new(folder: &'f str, depth: Depth, after: &str) -> Self {
        let from = match after.split_once('/') {
            // The cursor is in a subfolder that was already returned, so skip all of it.
            Some((subfolder, _)) if depth == Depth::Folder => after_folder(&format!("{folder}{subfolder}/")),
            _ if after.is_empty() => folder.to_owned(),
            _ => successor(&format!("{folder}{after}")),
        };
        Self {
            prefix: folder,
            folder,
            depth,
            skips_subfolders: false,
            from,
            entries: Vec::new(),
        }
    }

    /// Starts a scan of all names with this prefix, after the name `after`.
    pub(super) fn with_prefix(prefix: &'f str, after: &str) -> Self {
        Self {
            prefix,
            folder: "",
            depth: Depth::All,
            skips_subfolders: false,
            from: prefix.to_owned().max(successor(after)),
            entries: Vec::new(),
        }
    }

    /// Skips the names in subfolders of the prefix. Each subfolder costs one lookup, whatever its size.
    pub(super) fn without_subfolders(self) -> Self {
        Self {
            skips_subfolders: true,
            ..self
        }
    }

    /// Continues until there are `entries_max` results or `names_max` names were scanned. Returns whether
    /// more may remain.
    pub(super) fn advance(
        &mut self,
        store_view: StoreView<'_>,
        entries_max: usize,
        mut names_max: usize,
        mut is_visible: impl FnMut(EntryRef<'_>) -> bool,
    ) -> bool {
        while self.entries.len() < entries_max {
            let mut resume_at = None;
            for candidate in store_view.by_name().starting_at(&self.from) {
                let name = candidate.name();
                if !name.starts_with(self.prefix) {
                    return false;
                }
                let rest = &name[self.folder.len()..];
                if names_max == 0 {
                    // Resume at this name.
                    name.clone_into(&mut self.from);
                    return true;
                }
                names_max -= 1;
                if self.skips_subfolders
                    && let Some(slash) = name[self.prefix.len()..].find('/')
                {
                    resume_at = Some(after_folder(&name[..=self.prefix.len() + slash]));
                    break;
                }
                let entry = match self.depth {
                    Depth::Folder => rest.split_inclusive('/').next().unwrap_or_default(),
                    Depth::All => rest,
                };
                if entry.is_empty() || !is_visible(candidate) {
                    continue;
                }
                self.entries.push(entry.to_owned());
                if self.depth == Depth::Folder && entry.ends_with('/') {
                    resume_at = Some(after_folder(&format!("{}{entry}", self.folder)));
                    break;
                }
                if self.entries.len() == entries_max {
                    resume_at = Some(successor(name));
                    break;
                }
            }
            match resume_at {
                Some(from) => self.from = from,
                None => return false,
            }
        }
        true
    }
}

fn after_folder(folder: &str) -> String {
    folder_upper_bound(folder).expect("the folder ends in a slash")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::index::{
        entry::{Entry, ListingMetadata},
        store_index::StoreIndex,
        table::EntryTable,
    };
    use conclave_cluster::model::SecretId;
    use conclave_types::name::{SecretName, StorePath};
    use proptest::prelude::*;
    use std::collections::BTreeSet;

    #[test]
    fn a_folder_lists_its_direct_children() {
        let names = index_of(&["a", "a-b", "a/", "a/b", "a/b/c", "a//d", "a0", "b/c/d", "/x"]);
        let below = |folder, after| all_below(&names, folder, Depth::Folder, after, |_| true);
        assert_eq!(below("", ""), ["/", "a", "a-b", "a/", "a0", "b/"]);
        assert_eq!(below("", "a-b"), ["a/", "a0", "b/"]);
        assert_eq!(below("", "a/"), ["a0", "b/"]);
        assert_eq!(below("", "a/zzz"), ["a0", "b/"]);
        assert_eq!(below("a/", ""), ["/", "b", "b/"]);
        assert_eq!(below("a/", "b"), ["b/"]);
        assert_eq!(below("c/", ""), [""; 0]);
        let visible_entries = all_below(&names, "", Depth::Folder, "", |name| name.ends_with('d'));
        assert_eq!(visible_entries, ["a/", "b/"]);

        let all = |folder, after| all_below(&names, folder, Depth::All, after, |_| true);
        assert_eq!(
            all("", ""),
            ["/x", "a", "a-b", "a/", "a//d", "a/b", "a/b/c", "a0", "b/c/d"]
        );
        assert_eq!(all("a/", ""), ["/d", "b", "b/c"]);
        assert_eq!(all("a/", "b"), ["b/c"]);
        assert_eq!(all("", "a/b/"), ["a/b/c", "a0", "b/c/d"]);
    }

    #[test]
    fn names_are_found_by_prefix() {
        let names = index_of(&["a", "a/b", "ab", "b", "é/a"]);
        let beginning = |prefix, after| {
            let mut below = PrefixScan::with_prefix(prefix, after);
            while below.advance(names.view(), 1 + below.entries.len(), 2, |_| true) {}
            below.entries
        };
        assert_eq!(beginning("", ""), ["a", "a/b", "ab", "b", "é/a"]);
        assert_eq!(beginning("a", ""), ["a", "a/b", "ab"]);
        assert_eq!(beginning("a", "a"), ["a/b", "ab"]);
        assert_eq!(beginning("é", "a"), ["é/a"]);
        assert_eq!(beginning("a", "b"), [""; 0]);
    }

    #[test]
    fn subfolders_can_be_skipped() {
        let names = index_of(&["a", "a/b", "a/b/c", "a/b/d", "a/b0", "a/c/d", "a/e", "b"]);
        let direct = |prefix, after| {
            let mut below = PrefixScan::with_prefix(prefix, after).without_subfolders();
            while below.advance(names.view(), usize::MAX, 2, |_| true) {}
            below.entries
        };
        assert_eq!(direct("", ""), ["a", "b"]);
        assert_eq!(direct("a/", ""), ["a/b", "a/b0", "a/e"]);
        assert_eq!(direct("a/", "a/b/c"), ["a/b0", "a/e"]);
    }

    struct IndexedNames(StoreIndex, EntryTable);

    impl IndexedNames {
        fn view(&self) -> StoreView<'_> {
            self.0.view(&self.1)
        }
    }

    fn index_of(names: &[&str]) -> IndexedNames {
        let entries = (0_u8..).zip(names).map(|(number, name)| {
            let name = SecretName::new(*name).expect("the name is valid");
            let secret = SecretId([number; 16]);
            Entry::new(
                secret,
                StorePath::setec().into(),
                name,
                0,
                ListingMetadata::default(),
            )
        });
        let table: EntryTable = entries.collect();
        let index = StoreIndex::of(table.entries());
        IndexedNames(index, table)
    }

    /// Scans to the end in steps of a limited number of names.
    fn all_below(
        names: &IndexedNames,
        folder: &str,
        depth: Depth,
        after: &str,
        is_shown: impl Fn(&str) -> bool,
    ) -> Vec<String> {
        let mut listings = (1..4).map(|at_once| {
            let mut below = PrefixScan::new(folder, depth, after);
            let is_shown = |entry: EntryRef<'_>| is_shown(entry.name());
            while below.advance(names.view(), usize::MAX, at_once, is_shown) {}
            below.entries
        });
        let entries = listings.next().unwrap();
        assert!(listings.all(|others| others == entries));
        entries
    }

    proptest! {
        /// All entries are returned in byte order, and resuming after any of them returns the rest.
        #[test]
        fn pages_follow_one_another(
            texts in prop::collection::btree_set("[a/é0-]{1,6}", 0..30),
            folder in prop::sample::select(vec!["", "a/", "a/a/", "/", "é/"]),
            depth in prop::sample::select(vec![Depth::Folder, Depth::All]),
            hidden in "[a/é0-]",
        ) {
            let names = index_of(&texts.iter().map(String::as_str).collect::<Vec<_>>());
            let is_shown = |name: &str| !name.ends_with(&hidden);
            let expected: BTreeSet<&str> = texts
                .iter()
                .filter(|name| is_shown(name))
                .filter_map(|name| name.strip_prefix(folder))
                .filter(|rest| !rest.is_empty())
                .map(|rest| match depth {
                    Depth::Folder => rest.split_inclusive('/').next().unwrap(),
                    Depth::All => rest,
                })
                .collect();
            let below = |after: &str| all_below(&names, folder, depth, after, is_shown);
            let all = below("");
            prop_assert_eq!(&all, &expected.into_iter().collect::<Vec<_>>());
            for (number, after) in all.iter().enumerate() {
                prop_assert_eq!(below(after), &all[number + 1..]);
            }
        }
    }
}

//! Lists the folders and the tags of a store.

use super::{paths::PathView, selection::Visibility, sorted::successor, table::EntryRef};

/// After this many secrets in one subfolder, the scan seeks to the next subfolder.
const STEPS_BEFORE_SEEK: usize = 16;

impl PathView<'_> {
    /// Returns, in byte order, the direct subfolders of `folder` that contain a matching secret at any depth.
    /// `folder` is empty or ends in `/`.
    pub(super) fn folders(self, folder: &str, mut is_match: impl FnMut(EntryRef<'_>) -> bool) -> Vec<String> {
        let mut folders: Vec<String> = Vec::new();
        let mut from = successor(folder);
        'all: loop {
            let mut steps = STEPS_BEFORE_SEEK;
            let mut seek_to = None;
            for entry in self.by_folder().starting_at(&from) {
                let Some(rest) = entry.path().0.strip_prefix(folder) else {
                    break 'all;
                };
                let name = rest.split('/').next().unwrap_or_default();
                if folders.last().is_some_and(|last| last == name) {
                    steps -= 1;
                    if steps == 0 {
                        seek_to = Some(format!("{folder}{name}0"));
                        break;
                    }
                } else if is_match(entry) {
                    folders.push(name.to_owned());
                    steps = STEPS_BEFORE_SEEK;
                }
            }
            match seek_to {
                Some(next) => from = next,
                None => break,
            }
        }
        // The scan finds them in the order of their paths, which end in a slash: `a-/` sorts before `a/`.
        folders.sort_unstable();
        folders
    }

    /// Returns the tags of the secrets that the caller may see, in byte order.
    pub(super) fn visible_tags(self, visibility: &mut Visibility<'_>) -> Vec<String> {
        let tags = self.tags();
        let visible_tags =
            tags.filter(|(_, entries)| entries.entries().any(|entry| visibility.is_visible(entry)));
        visible_tags.map(|(tag, _)| tag.to_owned()).collect()
    }
}

#[cfg(test)]
mod tests {
    use crate::index::{
        entry::{Entry, ListingMetadata},
        paths::PathIndexes,
        table::EntryTable,
    };
    use conclave_cluster::model::SecretId;
    use conclave_types::name::{SecretName, StorePath};
    use proptest::prelude::*;
    use std::collections::BTreeSet;

    proptest! {
        #[test]
        fn only_folders_with_a_matching_secret_are_listed(
            names in prop::collection::btree_set("[ab]{1,2}(/[ab-]{1,2}){0,3}", 0..60),
            folder in prop::sample::select(vec!["", "a/", "a/b/", "b/"]),
            unwanted in "[ab]",
        ) {
            let entries = (0_u8..).zip(&names).map(|(number, name)| {
                let name = SecretName::new(name.as_str()).unwrap();
                let store = StorePath::setec().into();
                Entry::new(SecretId([number; 16]), store, name, 0, ListingMetadata::default())
            });
            let table: EntryTable = entries.collect();
            let paths = PathIndexes::of(table.entries());
            let is_wanted = |name: &str| !name.ends_with(&unwanted);
            let expected: BTreeSet<&str> = names
                .iter()
                .filter(|name| is_wanted(name))
                .filter_map(|name| Some(name.strip_prefix(folder)?.split_once('/')?.0))
                .collect();
            let folders = paths.view(&table).folders(folder, |entry| is_wanted(entry.name()));
            prop_assert_eq!(folders, expected.into_iter().collect::<Vec<_>>());
        }
    }

    /// A large folder is skipped with one seek.
    #[test]
    fn a_folder_costs_the_same_however_much_is_in_it() {
        let entries = (0_u32..5_000).map(|number| {
            let name = SecretName::new(format!("{}/secret-{number}", number % 2)).unwrap();
            let secret = SecretId(u128::from(number).to_be_bytes());
            Entry::new(
                secret,
                StorePath::setec().into(),
                name,
                0,
                ListingMetadata::default(),
            )
        });
        let table: EntryTable = entries.collect();
        let paths = PathIndexes::of(table.entries());
        let mut filter_calls = 0;
        let folders = paths.view(&table).folders("", |_| {
            filter_calls += 1;
            true
        });
        assert_eq!((folders, filter_calls), (vec!["0".to_owned(), "1".to_owned()], 2));
    }
}

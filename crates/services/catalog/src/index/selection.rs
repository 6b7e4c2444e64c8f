//! Filters a store's secrets by metadata, and returns one sorted page and the total count.
//!
//! A single indexed condition (name, folder, tag or type) is counted without examining each secret. So is the
//! caller's visibility, if it is the whole store or one folder. Only combined conditions, or more complex
//! grants, examine each secret of the smallest candidate set.

use super::{
    paths::{Attribute, Entries, OrderBy, PathView, compare},
    table::EntryRef,
};
use conclave_types::{
    grants::SecretCoverage,
    name::{Folder, SecretName},
};

/// A filter on a store's secrets. The default matches all undeleted secrets. Names that are not paths never
/// match.
#[derive(Clone, Default)]
#[cfg_attr(test, derive(Debug))]
pub struct Selection {
    /// Matches this last name segment, in any folder.
    pub name: Option<String>,
    /// Matches secrets directly in this folder.
    pub folder: Option<Folder>,
    /// Matches secrets that have all of these tags.
    pub tags: Vec<String>,
    /// Matches by type.
    pub kind: Option<Kind>,
    /// Matches by whether versions expire by default.
    pub is_ephemeral: Option<bool>,
    /// Selects soft-deleted secrets instead of undeleted ones.
    pub is_deleted: bool,
    /// The sort order and page.
    pub part: Pagination,
}

/// A filter on a secret's type.
#[derive(Clone)]
#[cfg_attr(test, derive(Debug))]
pub enum Kind {
    /// Matches this type.
    Is(String),
    /// Matches any type except these.
    IsNoneOf(Vec<String>),
}

/// The sort order, offset and limit of a page.
#[derive(Clone, Copy, Debug, Default)]
pub struct Pagination {
    /// The sort key.
    pub order: OrderBy,
    /// Whether the order is reversed.
    pub is_descending: bool,
    /// The number of matches to skip.
    pub skip: usize,
    /// The page size.
    pub limit: usize,
}

/// The names in a store that a caller may see.
pub(super) struct Visibility<'s> {
    /// A summary that avoids checking each name if the caller sees everything or one folder.
    pub reach: SecretCoverage,
    /// Checks a single name.
    pub is_shown: &'s mut dyn FnMut(&SecretName) -> bool,
}

/// A condition that has an index.
enum IndexedCondition {
    Named(String),
    In(String),
    Below(String),
    Marked(Attribute),
}

impl<'t> PathView<'t> {
    /// Returns a page of the matching secrets and the total number of matches.
    pub(super) fn select(
        self,
        selection: &Selection,
        visibility: &mut Visibility<'_>,
    ) -> (Vec<EntryRef<'t>>, usize) {
        let part = &selection.part;
        let mut sets = selection.indexed_conditions();
        sets.extend(visibility.indexed_condition());
        let set_sizes = sets.iter().map(|set| (set.count(self), set));
        let smallest = set_sizes.min_by_key(|(count, _)| *count);
        let is_covered = !selection.has_unindexed_conditions() && !visibility.is_partial();
        match smallest {
            None if is_covered => (part.take_sorted(self.in_order(part)), self.by_last().count()),
            Some((0, _)) => (Vec::new(), 0),
            Some((total, set)) if is_covered && sets.len() == 1 => {
                // With many matches, scanning in sort order fills the page quickly. With few, sorting them is
                // cheaper.
                let scan_cost = part
                    .skip
                    .saturating_add(part.limit)
                    .saturating_mul(self.by_last().count())
                    / total;
                let entries = if scan_cost < total {
                    part.take_sorted(self.in_order(part).filter(|entry| set.contains(*entry)))
                } else {
                    part.take_unsorted(set.entries(self).collect())
                };
                (entries, total)
            }
            smallest => {
                let mut is_match = |entry: &EntryRef<'t>| {
                    sets.iter().all(|set| set.contains(*entry))
                        && selection.matches_unindexed(*entry)
                        && (!visibility.is_partial() || (visibility.is_shown)(&entry.to_secret_name()))
                };
                let Some((_, set)) = smallest else {
                    let entries: Vec<EntryRef<'t>> = self.in_order(part).filter(&mut is_match).collect();
                    return (part.take_sorted(entries.iter().copied()), entries.len());
                };
                let entries: Vec<EntryRef<'t>> = set.entries(self).filter(&mut is_match).collect();
                let total = entries.len();
                (part.take_unsorted(entries), total)
            }
        }
    }

    fn in_order(self, part: &Pagination) -> Entries<'t> {
        let entries = self.ordered(part.order);
        if part.is_descending {
            Box::new(entries.rev())
        } else {
            entries
        }
    }
}

impl Selection {
    fn indexed_conditions(&self) -> Vec<IndexedCondition> {
        let tags = self.tags.iter().map(|tag| Attribute::Tag(tag.as_str().into()));
        let kind = self.kind.iter().filter_map(|kind| match kind {
            Kind::Is(kind) => Some(Attribute::Kind(kind.as_str().into())),
            Kind::IsNoneOf(_) => None,
        });
        let ephemeral = self.is_ephemeral.filter(|is_ephemeral| *is_ephemeral);
        let marks = tags.chain(kind).chain(ephemeral.map(|_| Attribute::Ephemeral));
        let name = self.name.iter().cloned().map(IndexedCondition::Named);
        let folder = self
            .folder
            .iter()
            .map(|folder| IndexedCondition::In(folder.prefix().to_owned()));
        name.chain(folder)
            .chain(marks.map(IndexedCondition::Marked))
            .collect()
    }

    /// Returns a predicate for the filter, ignoring pagination.
    pub fn filter(&self) -> impl Fn(EntryRef<'_>) -> bool {
        let sets = self.indexed_conditions();
        move |entry| sets.iter().all(|set| set.contains(entry)) && self.matches_unindexed(entry)
    }

    /// Whether the filter has a condition without an index.
    fn has_unindexed_conditions(&self) -> bool {
        matches!(self.kind, Some(Kind::IsNoneOf(_))) || self.is_ephemeral == Some(false)
    }

    fn matches_unindexed(&self, entry: EntryRef<'_>) -> bool {
        let Some(metadata) = entry.metadata() else {
            return true;
        };
        let is_kind = match &self.kind {
            Some(Kind::IsNoneOf(kinds)) => !kinds.iter().any(|kind| **kind == *metadata.kind),
            Some(Kind::Is(_)) | None => true,
        };
        is_kind && !(self.is_ephemeral == Some(false) && metadata.is_ephemeral())
    }
}

impl Visibility<'_> {
    /// Whether each name must be checked individually.
    pub(super) fn is_partial(&self) -> bool {
        matches!(self.reach, SecretCoverage::Some)
    }

    fn indexed_condition(&self) -> Option<IndexedCondition> {
        match &self.reach {
            SecretCoverage::Below(folder) => Some(IndexedCondition::Below(folder.clone())),
            SecretCoverage::All | SecretCoverage::Some => None,
        }
    }

    /// Whether the caller may see a secret.
    pub(super) fn is_visible(&mut self, entry: EntryRef<'_>) -> bool {
        match &self.reach {
            SecretCoverage::All => true,
            SecretCoverage::Below(folder) => entry.name().starts_with(folder),
            SecretCoverage::Some => (self.is_shown)(&entry.to_secret_name()),
        }
    }
}

impl IndexedCondition {
    fn count(&self, paths: PathView<'_>) -> usize {
        match self {
            Self::Marked(mark) => paths.with_attribute(mark).map_or(0, |entries| entries.count()),
            // Counting a range does not dereference the entries in it.
            Self::Named(_) | Self::In(_) | Self::Below(_) => self.entries(paths).count(),
        }
    }

    fn entries<'t>(&self, paths: PathView<'t>) -> Entries<'t> {
        match self {
            Self::Named(name) => Box::new(paths.by_last().equal_to(name)),
            Self::In(folder) => Box::new(paths.by_folder().equal_to(folder)),
            Self::Below(folder) => Box::new(paths.by_folder().below(folder)),
            Self::Marked(mark) => match paths.with_attribute(mark) {
                Some(entries) => Box::new(entries.entries()),
                None => Box::new(std::iter::empty()),
            },
        }
    }

    fn contains(&self, entry: EntryRef<'_>) -> bool {
        match self {
            Self::Named(name) => entry.path().1 == name,
            Self::In(folder) => entry.path().0 == folder,
            Self::Below(folder) => entry.name().starts_with(folder),
            Self::Marked(mark) => mark.applies_to(entry),
        }
    }
}

impl Pagination {
    /// Takes this page from entries that are already sorted.
    fn take_sorted<'t>(&self, entries: impl Iterator<Item = EntryRef<'t>>) -> Vec<EntryRef<'t>> {
        entries.skip(self.skip).take(self.limit).collect()
    }

    /// Takes this page from unsorted entries.
    fn take_unsorted<'t>(&self, mut entries: Vec<EntryRef<'t>>) -> Vec<EntryRef<'t>> {
        let compare = |a: &EntryRef<'t>, b: &EntryRef<'t>| {
            let order = compare(self.order, *a, *b);
            if self.is_descending {
                order.reverse()
            } else {
                order
            }
        };
        if self.skip >= entries.len() {
            return Vec::new();
        }
        // Only this page needs to be fully sorted.
        entries.select_nth_unstable_by(self.skip, compare);
        let mut page = entries.split_off(self.skip);
        if self.limit < page.len() {
            page.select_nth_unstable_by(self.limit, compare);
            page.truncate(self.limit);
        }
        page.sort_unstable_by(compare);
        page
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        index::{
            entry::{Entry, ListingMetadata},
            names::Names,
            table::ACCESSES,
        },
        metadata::SoftDelete,
    };
    use conclave_cluster::model::{SecretId, SecretSettings};
    use conclave_types::{
        grants::{Action, Grants, WrittenGrant},
        name::StorePath,
    };
    use proptest::{prelude::*, sample::select};

    /// A secret in the reference model, which scans all secrets for each query.
    #[derive(Clone, Debug)]
    struct ModelSecret {
        name: String,
        made_ms: u64,
        changed_ms: u64,
        tags: Vec<&'static str>,
        kind: &'static str,
        is_ephemeral: bool,
        deleted_ms: Option<u64>,
    }

    impl ModelSecret {
        fn entry(&self, secret: SecretId) -> Entry {
            let metadata = ListingMetadata {
                tags: self.tags.iter().map(|tag| (*tag).into()).collect(),
                kind: self.kind.into(),
                changed_ms: self.changed_ms,
                settings: SecretSettings {
                    default_disclosures: self.is_ephemeral.then_some(1),
                    ..SecretSettings::default()
                },
                deletion: self.deleted_ms.map(|since_ms| SoftDelete {
                    since_ms,
                    until_ms: u64::MAX,
                }),
                ..ListingMetadata::default()
            };
            let name = SecretName::new(self.name.as_str()).expect("the name is valid");
            Entry::new(secret, StorePath::setec().into(), name, self.made_ms, metadata)
        }

        fn folder_and_name(&self) -> Option<(String, &str)> {
            let parts: Vec<&str> = self.name.split('/').collect();
            let (name, folders) = parts.split_last()?;
            let is_path = !parts.iter().any(|part| ["", ".", ".."].contains(part));
            is_path.then(|| (format!("/{}", folders.join("/")), *name))
        }
    }

    fn model_secret() -> impl Strategy<Value = ModelSecret> {
        let name = select(vec![
            "a", "b", "a/a", "a/b", "b/a", "a/b/a", "a/a/b", "a-/a", "a//b", "/a", "a/.",
        ]);
        let tags = prop::sample::subsequence(vec!["x", "y", "z"], 0..3);
        let times = (0_u64..4, 0_u64..6, prop::option::weighted(0.2, 0_u64..6));
        (name, times, tags, select(vec!["", "", "k", "l"]), any::<bool>()).prop_map(
            |(name, (made_ms, changed_ms, deleted_ms), tags, kind, is_ephemeral)| ModelSecret {
                name: name.to_owned(),
                made_ms,
                changed_ms,
                tags,
                kind,
                is_ephemeral,
                deleted_ms,
            },
        )
    }

    fn pagination() -> impl Strategy<Value = Pagination> {
        let order = select(vec![OrderBy::Name, OrderBy::Made, OrderBy::Updated]);
        (order, any::<bool>(), 0_usize..4, 1_usize..6).prop_map(|(order, is_descending, skip, limit)| {
            Pagination {
                order,
                is_descending,
                skip,
                limit,
            }
        })
    }

    fn selection() -> impl Strategy<Value = Selection> {
        let kinds = vec![
            Kind::Is("k".to_owned()),
            Kind::IsNoneOf(vec!["k".to_owned(), "m".to_owned()]),
        ];
        (
            prop::option::weighted(0.3, select(vec!["a", "b", "c"])),
            prop::option::weighted(0.3, select(vec!["/", "/a", "/a/b", "/c"])),
            prop::sample::subsequence(vec!["x", "y"], 0..=2),
            prop::option::weighted(0.3, select(kinds)),
            prop::option::weighted(0.3, any::<bool>()),
            prop::bool::weighted(0.2),
            pagination(),
        )
            .prop_map(
                |(name, folder, tags, kind, is_ephemeral, is_deleted, part)| Selection {
                    name: name.map(str::to_owned),
                    folder: folder.map(|folder| Folder::new(folder).expect("the name is valid")),
                    tags: tags.into_iter().map(str::to_owned).collect(),
                    kind,
                    is_ephemeral,
                    is_deleted,
                    part,
                },
            )
    }

    fn matches_selection(selection: &Selection, known: &ModelSecret) -> bool {
        let Some((folder, name)) = known.folder_and_name() else {
            return false;
        };
        selection.name.as_ref().is_none_or(|filter| filter == name)
            && selection
                .folder
                .as_ref()
                .is_none_or(|filter| filter.to_string() == folder)
            && selection
                .tags
                .iter()
                .all(|tag| known.tags.contains(&tag.as_str()))
            && selection
                .is_ephemeral
                .is_none_or(|filter| filter == known.is_ephemeral)
            && selection.is_deleted == known.deleted_ms.is_some()
            && match &selection.kind {
                None => true,
                Some(Kind::Is(kind)) => kind == known.kind,
                Some(Kind::IsNoneOf(kinds)) => !kinds.iter().any(|kind| kind == known.kind),
            }
    }

    fn grants_for(patterns: &[&str]) -> Grants {
        let written = WrittenGrant {
            action: vec!["info".to_owned()],
            secret: patterns.iter().map(|pattern| (*pattern).to_owned()).collect(),
            namespace: String::new(),
            store: None,
            mount: None,
        };
        Grants::from_written(&[written]).expect("the rule is valid")
    }

    fn id(number: usize) -> SecretId {
        SecretId((number as u128).to_be_bytes())
    }

    fn selected(names: &Names, selection: &Selection, grants: &Grants) -> (Vec<SecretId>, usize) {
        let store = StorePath::setec();
        let mut is_shown = |name: &SecretName| grants.allows(Action::Info, &store.secret(name.clone()));
        let mut sight = Visibility {
            reach: grants.reach(Action::Info, &store),
            is_shown: &mut is_shown,
        };
        let Some(shelf) = names.store(&store, selection.is_deleted) else {
            return (Vec::new(), 0);
        };
        let (entries, total) = shelf.paths().select(selection, &mut sight);
        (entries.iter().map(|entry| entry.secret()).collect(), total)
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(1_000))]

        #[test]
        fn pages_and_totals_match_a_full_scan(
            all in prop::collection::vec(model_secret(), 0..16),
            later in prop::collection::vec((0_usize..16, prop::option::of(model_secret())), 0..8),
            asked in prop::collection::vec(selection(), 1..6),
            patterns in select(vec![&["*"][..], &["a/*"], &["a/*", "b"], &["*a"], &[]]),
        ) {
            // Undeleted secrets have unique names.
            let mut secrets: Vec<Option<ModelSecret>> = Vec::new();
            let put = |secrets: &mut Vec<Option<ModelSecret>>, number: usize, known: Option<ModelSecret>| {
                for other in secrets.iter_mut() {
                    let is_taken = |other: &ModelSecret| known.as_ref().is_some_and(|known| {
                        known.name == other.name && known.deleted_ms.is_none() && other.deleted_ms.is_none()
                    });
                    if other.as_ref().is_some_and(is_taken) {
                        *other = None;
                    }
                }
                secrets[number] = known;
            };
            for (number, known) in all.into_iter().enumerate() {
                secrets.push(None);
                put(&mut secrets, number, Some(known));
            }
            let entries = secrets.iter().enumerate();
            let entries = entries.filter_map(|(number, known)| Some(known.as_ref()?.entry(id(number))));
            let mut names = Names::of(entries.collect());
            // This builds the secondary indexes, which are updated incrementally from here on.
            selected(&names, &Selection::default(), &grants_for(&["*"]));
            for (number, known) in later {
                if number >= secrets.len() {
                    continue;
                }
                match &known {
                    Some(known) => names.insert(known.entry(id(number))),
                    None => names.remove(id(number)),
                }
                put(&mut secrets, number, known);
            }
            prop_assert_eq!(names.len(), secrets.iter().flatten().count());

            let grants = grants_for(patterns);
            for selection in asked {
                let mut expected: Vec<(usize, &ModelSecret)> = secrets
                    .iter()
                    .enumerate()
                    .filter_map(|(number, known)| Some((number, known.as_ref()?)))
                    .filter(|(_, known)| {
                        let name = SecretName::new(known.name.as_str()).unwrap();
                        matches_selection(&selection, known)
                            && grants.allows(Action::Info, &StorePath::setec().secret(name))
                    })
                    .collect();
                let part = selection.part;
                expected.sort_by_key(|(number, known)| {
                    let time_ms = match part.order {
                        OrderBy::Name => 0,
                        OrderBy::Made => known.made_ms,
                        OrderBy::Updated => known.deleted_ms.unwrap_or(known.changed_ms.max(known.made_ms)),
                    };
                    let (_, name) = known.folder_and_name().unwrap();
                    // The folder includes its trailing slash.
                    let folder = known.name.strip_suffix(name).unwrap().to_owned();
                    (time_ms, name.to_owned(), folder, *number)
                });
                if part.is_descending {
                    expected.reverse();
                }
                let total = expected.len();
                let on_page = expected.into_iter().skip(part.skip).take(part.limit);
                let on_page: Vec<SecretId> = on_page.map(|(number, _)| id(number)).collect();
                prop_assert_eq!(selected(&names, &selection, &grants), (on_page, total));
            }
        }
    }

    /// A listing's cost is the number of entries that it examines. Every query examines few.
    #[test]
    fn a_page_examines_few_entries_of_a_large_store() {
        const SECRETS: usize = 20_000;
        let entries = (0..SECRETS).map(|number| {
            let known = ModelSecret {
                name: format!("app-{}/secret-{number}", number % 10),
                made_ms: (number * 7_919 % SECRETS) as u64,
                changed_ms: (number * 104_729 % SECRETS) as u64,
                tags: if number % 2 == 0 { vec!["even"] } else { Vec::new() },
                kind: if number % 1_000 == 0 { "certificate" } else { "" },
                is_ephemeral: false,
                deleted_ms: None,
            };
            known.entry(id(number))
        });
        let names = Names::of(entries.collect());
        let looks = |selection: &Selection, grants: &Grants| {
            let before = ACCESSES.get();
            let (page, total) = selected(&names, selection, grants);
            (page.len(), total, ACCESSES.get() - before)
        };
        let everything = grants_for(&["*"]);
        // The first query builds the secondary indexes.
        looks(&Selection::default(), &everything);
        let part = Pagination {
            limit: 100,
            ..Pagination::default()
        };
        let one = Selection {
            name: Some("secret-12345".to_owned()),
            part,
            ..Selection::default()
        };
        let (page_size, total, accesses) = looks(&one, &everything);
        assert_eq!((page_size, total), (1, 1));
        assert!(accesses < 500, "{accesses} for one name");

        let orders = [OrderBy::Name, OrderBy::Made, OrderBy::Updated];
        for (order, is_descending) in orders
            .into_iter()
            .flat_map(|order| [(order, false), (order, true)])
        {
            let of = |selection: Selection| Selection {
                part: Pagination {
                    order,
                    is_descending,
                    skip: 30,
                    ..part
                },
                ..selection
            };
            let all = of(Selection::default());
            let tagged = of(Selection {
                tags: vec!["even".to_owned()],
                ..Selection::default()
            });
            let folder = Folder::new("/app-3").expect("the name is valid");
            let in_folder = of(Selection {
                folder: Some(folder),
                ..Selection::default()
            });
            for (selection, grants, all) in [
                (&all, &everything, SECRETS),
                (&tagged, &everything, SECRETS / 2),
                (&in_folder, &everything, SECRETS / 10),
                (&all, &grants_for(&["app-3/*"]), SECRETS / 10),
            ] {
                let (page_size, total, accesses) = looks(selection, grants);
                assert_eq!((page_size, total), (100, all));
                assert!(
                    accesses < SECRETS / 4,
                    "{accesses} for a page in order of {order:?}"
                );
            }
        }
    }

    /// This includes ties, which are broken by name.
    #[test]
    fn a_descending_order_is_the_other_one_reversed() {
        let known = |name: &str| ModelSecret {
            name: name.to_owned(),
            made_ms: 1,
            changed_ms: 0,
            tags: Vec::new(),
            kind: "",
            is_ephemeral: false,
            deleted_ms: None,
        };
        let names = ["b/x", "a", "c/x"];
        let entries = (0..)
            .zip(names)
            .map(|(number, name)| known(name).entry(id(number)));
        let names = Names::of(entries.collect());
        let mut selection = Selection {
            part: Pagination {
                order: OrderBy::Made,
                limit: 10,
                ..Pagination::default()
            },
            ..Selection::default()
        };
        let everything = grants_for(&["*"]);
        assert_eq!(selected(&names, &selection, &everything).0, [id(1), id(0), id(2)]);
        selection.part.is_descending = true;
        assert_eq!(selected(&names, &selection, &everything).0, [id(2), id(0), id(1)]);
    }
}

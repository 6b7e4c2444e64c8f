//! Secondary indexes for APIs that have folders: by each sort order, and by tag, type and expiry. They cover
//! only secrets whose names are valid paths.

use super::{
    sorted::{ByBaseName, ByCreation, ByFolder, ByUpdated, Order, SortedSet, SortedView},
    table::{EntryRef, EntryTable},
};
use conclave_types::name::Folder;
use std::collections::BTreeMap;

/// The sort order of a listing. Ties are broken by name, then by folder.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum OrderBy {
    /// By name without its folder.
    #[default]
    Name,
    /// By creation time.
    Made,
    /// By the time of the last change, not counting new versions.
    Updated,
}

/// The secondary indexes of one [store index](super::store_index).
pub(super) struct PathIndexes {
    by_base_name: SortedSet<ByBaseName>,
    by_folder: SortedSet<ByFolder>,
    by_creation: SortedSet<ByCreation>,
    by_updated: SortedSet<ByUpdated>,
    by_attribute: BTreeMap<Attribute, SortedSet<ByBaseName>>,
}

/// [`PathIndexes`] with their table, for queries.
#[derive(Clone, Copy)]
pub(super) struct PathView<'t> {
    indexes: &'t PathIndexes,
    table: &'t EntryTable,
}

/// An indexed attribute of a secret.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Attribute {
    /// The secret's versions expire by default.
    Ephemeral,
    /// The secret has this type.
    Kind(Box<str>),
    /// The secret has this tag.
    Tag(Box<str>),
}

/// An iterator over secrets in a sort order.
pub(super) type Entries<'t> = Box<dyn DoubleEndedIterator<Item = EntryRef<'t>> + 't>;

impl Attribute {
    /// Whether the secret has this attribute.
    pub(super) fn applies_to(&self, entry: EntryRef<'_>) -> bool {
        entry.metadata().is_some_and(|metadata| match self {
            Self::Ephemeral => metadata.is_ephemeral(),
            Self::Kind(kind) => metadata.kind == *kind,
            Self::Tag(tag) => metadata.tags.contains(tag),
        })
    }

    /// Returns all indexed attributes of a secret.
    fn of(entry: EntryRef<'_>) -> impl Iterator<Item = Self> {
        entry.metadata().into_iter().flat_map(|metadata| {
            let ephemeral = metadata.is_ephemeral().then_some(Self::Ephemeral);
            let kind = (!metadata.kind.is_empty()).then(|| Self::Kind(metadata.kind.clone()));
            let tags = metadata.tags.iter().cloned().map(Self::Tag);
            ephemeral.into_iter().chain(kind).chain(tags)
        })
    }
}

impl PathIndexes {
    /// Indexes the entries whose names are paths.
    pub(super) fn of<'t>(entries: impl IntoIterator<Item = EntryRef<'t>>) -> Self {
        let paths: Vec<EntryRef<'t>> = entries.into_iter().filter(|entry| is_path(*entry)).collect();
        let mut by_attribute: BTreeMap<Attribute, Vec<EntryRef<'t>>> = BTreeMap::new();
        for &entry in &paths {
            Attribute::of(entry).for_each(|mark| by_attribute.entry(mark).or_default().push(entry));
        }
        Self {
            by_base_name: SortedSet::of(paths.iter().copied()),
            by_folder: SortedSet::of(paths.iter().copied()),
            by_creation: SortedSet::of(paths.iter().copied()),
            by_updated: SortedSet::of(paths.iter().copied()),
            by_attribute: by_attribute
                .into_iter()
                .map(|(mark, entries)| (mark, SortedSet::of(entries)))
                .collect(),
        }
    }

    /// Adds a secret, if its name is a path.
    pub(super) fn insert(&mut self, entry: EntryRef<'_>) {
        if !is_path(entry) {
            return;
        }
        self.by_base_name.insert(entry);
        self.by_folder.insert(entry);
        self.by_creation.insert(entry);
        self.by_updated.insert(entry);
        for mark in Attribute::of(entry) {
            self.by_attribute.entry(mark).or_default().insert(entry);
        }
    }

    /// Removes a secret.
    pub(super) fn remove(&mut self, entry: EntryRef<'_>) {
        self.by_base_name.remove(entry);
        self.by_folder.remove(entry);
        self.by_creation.remove(entry);
        self.by_updated.remove(entry);
        for mark in Attribute::of(entry) {
            if let Some(entries) = self.by_attribute.get_mut(&mark) {
                entries.remove(entry);
                if entries.is_empty() {
                    self.by_attribute.remove(&mark);
                }
            }
        }
    }

    /// Pairs the indexes with the table that their secrets are in.
    pub(super) fn view<'t>(&'t self, table: &'t EntryTable) -> PathView<'t> {
        PathView { indexes: self, table }
    }
}

impl<'t> PathView<'t> {
    /// All secrets, sorted by the last segment of the name.
    pub(super) fn by_last(self) -> SortedView<'t, ByBaseName> {
        self.indexes.by_base_name.view(self.table)
    }

    /// All secrets, sorted by folder.
    pub(super) fn by_folder(self) -> SortedView<'t, ByFolder> {
        self.indexes.by_folder.view(self.table)
    }

    /// Returns the secrets that have an attribute.
    pub(super) fn with_attribute(self, mark: &Attribute) -> Option<SortedView<'t, ByBaseName>> {
        Some(self.indexes.by_attribute.get(mark)?.view(self.table))
    }

    /// All tags, in byte order, each with its secrets.
    pub(super) fn tags(self) -> impl Iterator<Item = (&'t str, SortedView<'t, ByBaseName>)> {
        let Self { indexes, table } = self;
        let first = Attribute::Tag(Box::default());
        indexes
            .by_attribute
            .range(first..)
            .filter_map(move |(mark, entries)| match mark {
                Attribute::Tag(tag) => Some((&**tag, entries.view(table))),
                Attribute::Ephemeral | Attribute::Kind(_) => None,
            })
    }

    /// Iterates over all secrets in the given order.
    pub(super) fn ordered(self, order: OrderBy) -> Entries<'t> {
        match order {
            OrderBy::Name => Box::new(self.by_last().entries()),
            OrderBy::Made => Box::new(self.indexes.by_creation.view(self.table).entries()),
            OrderBy::Updated => Box::new(self.indexes.by_updated.view(self.table).entries()),
        }
    }
}

/// Compares two secrets in the given order.
pub(super) fn compare(order: OrderBy, a: EntryRef<'_>, b: EntryRef<'_>) -> std::cmp::Ordering {
    match order {
        OrderBy::Name => ByBaseName::key(a).cmp(&ByBaseName::key(b)),
        OrderBy::Made => ByCreation::key(a).cmp(&ByCreation::key(b)),
        OrderBy::Updated => ByUpdated::key(a).cmp(&ByUpdated::key(b)),
    }
}

fn is_path(entry: EntryRef<'_>) -> bool {
    Folder::of(&entry.to_secret_name()).is_some()
}

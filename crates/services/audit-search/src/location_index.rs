//! Remembers which mounts and namespaces each span of the live log is about, so that a search by those skips the other spans.
//!
//! The log's own indexes have no such key, and an entry without a store shows its mount only in its encrypted details. So a
//! scan summarizes what it reads. Audit entries never change, and a summary holds only keyed hashes.
//!
//! Invariant: a span is skipped only if none of its entries matches the location, or [may hide a match](may_hide_match).

use crate::{
    entry_mount::{ChangedMount, changed_mount, changed_namespace, managed_path},
    live::{key_bits, key_of_bits},
    location::{LocationFilter, may_hide_match, parent_of},
    mounts::{join, namespace_path},
    prefilter::Prefilter,
};
use conclave_audit::{AuditEntry, NamedSubject};
use conclave_cluster::{
    model::{AuditKey, AuditRecord, NameHmac, NameKey},
    state::AuditFilter,
};
use conclave_seal::{Keyring, SYSTEM_NAMESPACE};
use conclave_types::name::StorePath;
use std::{
    collections::{BTreeMap, BTreeSet, HashMap, VecDeque},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

/// The number of index queries whose summaries are kept.
const FILTERS_MAX: usize = 8;
/// The size of all summaries of one query. Beyond it, the oldest are dropped.
const INDEX_BYTES_MAX: usize = 16 * 1024 * 1024;
/// What a span takes in addition to its hashes.
const SPAN_OVERHEAD_BYTES: usize = 128;
/// A shorter span at the end of the log is not kept, or each search would add one.
const LAST_SPAN_ENTRIES_MIN: usize = 64;
/// The most mounts, paths and namespaces in a search that uses summaries. Few spans have none of so many.
const SELECTED_KEYS_MAX: usize = 1_024;
/// The most hashes that a scan remembers, to compute fewer.
const CACHED_HASHES_MAX: usize = 4_096;
/// The most slashes in a request's path that is summarized. With more, every search reads the entry.
const PATH_DEPTH_MAX: usize = 32;
/// The key that every search selects.
const ANY_LOCATION: u32 = 0;

/// The summaries of a node, by index query without its period. The most recently used is first.
#[derive(Default)]
pub(crate) struct LocationIndexes(Mutex<VecDeque<(AuditFilter, Arc<Mutex<Spans>>)>>);

/// Disjoint spans, by the [`key_bits`] of their start.
#[derive(Default)]
struct Spans {
    by_start: BTreeMap<u128, Span>,
    bytes: usize,
}

struct Span {
    /// Its inclusive end.
    end: u128,
    /// The sorted hashes of its entries' [`LocationKey`]s and of the stores in their name keys.
    keys: Box<[u32]>,
    /// The namespaces in those name keys.
    namespaces: Box<[NameHmac]>,
}

/// What an entry's details can have in common with a [`LocationFilter`].
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) enum LocationKey {
    Any,
    Store(StorePath),
    Accessor(String),
    /// A mount's full path, with its slash.
    MountPath(String),
    /// A namespace that is selected as a whole.
    Namespace(String),
    /// A namespace that contains a selected mount, with its slash.
    Ancestor(String),
}

/// One scan's use of the summaries.
pub(crate) struct LocationIndex<'a> {
    spans: Arc<Mutex<Spans>>,
    keyring: &'a Keyring,
    newest_first: bool,
    selected_keys: Vec<u32>,
    selects_namespaces: bool,
    hashes: HashMap<LocationKey, u32>,
}

impl LocationIndexes {
    /// `None` if summaries cannot narrow a search for this location. `filter` is the scan's only index query.
    pub(crate) fn open<'a>(
        &self,
        location: &LocationFilter,
        filter: &AuditFilter,
        keyring: &'a Keyring,
        pruned_through: Option<AuditKey>,
        newest_first: bool,
    ) -> Option<LocationIndex<'a>> {
        let keys: Vec<_> = selected_keys(location)?.take(SELECTED_KEYS_MAX + 1).collect();
        if keys.len() > SELECTED_KEYS_MAX {
            return None;
        }
        let filter = AuditFilter {
            since_ms: None,
            until_ms: None,
            ..filter.clone()
        };
        let mut indexes = lock(&self.0);
        let position = indexes.iter().position(|(other, _)| *other == filter);
        let index = position.and_then(|position| indexes.remove(position));
        let spans = index.map(|(_, spans)| spans).unwrap_or_default();
        indexes.push_front((filter, Arc::clone(&spans)));
        indexes.truncate(FILTERS_MAX);
        drop(indexes);
        lock(&spans).trim(pruned_through.map(key_bits));
        Some(LocationIndex {
            spans,
            keyring,
            newest_first,
            selected_keys: keys.iter().map(|key| key.hash_with(keyring)).collect(),
            selects_namespaces: !location.namespaces.is_empty(),
            hashes: HashMap::new(),
        })
    }
}

impl LocationIndex<'_> {
    /// Where the scan continues, if it can skip the entry at `position`.
    pub(crate) fn skip(&self, position: AuditKey, prefilter: &Prefilter<'_>) -> Option<AuditKey> {
        let is_selected = |span: &Span| {
            let mut namespaces = span.namespaces.iter().filter(|_| self.selects_namespaces);
            let has_key = |key: &u32| span.keys.binary_search(key).is_ok();
            self.selected_keys.iter().any(has_key)
                || namespaces.any(|hash| prefilter.may_select_namespace(*hash))
        };
        let next = lock(&self.spans).skip(key_bits(position), self.newest_first, is_selected);
        next.map(key_of_bits)
    }

    /// Whether the entry at `position` is in no span.
    pub(crate) fn lacks(&self, position: AuditKey) -> bool {
        lock(&self.spans).at(key_bits(position)).is_none()
    }

    /// Summarizes a batch, which has all results of the query from its first entry to just before `next`. `entries` must have
    /// each entry without a [`store_key`].
    pub(crate) fn summarize(
        &mut self,
        batch: &[(AuditKey, AuditRecord)],
        entries: &[AuditEntry],
        next: Option<AuditKey>,
    ) {
        let (Some((first, _)), Some((last, _))) = (batch.first(), batch.last()) else {
            return;
        };
        let (mut keys, mut namespaces) = (BTreeSet::new(), BTreeSet::new());
        for name_key in batch.iter().filter_map(|(_, record)| store_key(record)) {
            keys.insert(short_hash(name_key.store));
            namespaces.insert(name_key.namespace);
        }
        if self.hashes.len() > CACHED_HASHES_MAX {
            self.hashes.clear();
        }
        for key in entries.iter().flat_map(entry_keys) {
            let hash = self
                .hashes
                .entry(key)
                .or_insert_with_key(|key| key.hash_with(self.keyring));
            keys.insert(*hash);
        }
        let far_end = match next.map(key_bits) {
            Some(next) if self.newest_first => next + 1,
            Some(next) => next - 1,
            None => key_bits(*last),
        };
        let span = Span {
            end: far_end,
            keys: keys.into_iter().collect(),
            namespaces: namespaces.into_iter().collect(),
        };
        lock(&self.spans).insert(key_bits(*first), span, batch.len());
    }
}

impl Spans {
    /// The span that contains a position, after its start.
    fn at(&self, position: u128) -> Option<(u128, &Span)> {
        let (start, span) = self.by_start.range(..=position).next_back()?;
        (position <= span.end).then_some((*start, span))
    }

    /// The first position in the scan's direction that is in a selected span or in none, unless that is `position`.
    fn skip(&self, position: u128, newest_first: bool, is_selected: impl Fn(&Span) -> bool) -> Option<u128> {
        let mut next = position;
        while let Some((start, span)) = self.at(next).filter(|(_, span)| !is_selected(span)) {
            match newest_first {
                true if start == 0 => break,
                true => next = start - 1,
                false => next = span.end + 1,
            }
        }
        (next != position).then_some(next)
    }

    /// Adds the part of a span that is next to `origin` and in no other. Its `end` can be on either side of `origin`.
    fn insert(&mut self, origin: u128, mut span: Span, entry_count: usize) {
        let previous = self.by_start.range(..=origin).next_back();
        let gap_start = previous.map_or(0, |(_, previous)| previous.end + 1);
        let gap_end = self
            .by_start
            .range(origin + 1..)
            .next()
            .map(|(start, _)| start - 1);
        if origin < gap_start || gap_end.is_none() && entry_count < LAST_SPAN_ENTRIES_MIN {
            return;
        }
        let start = origin.min(span.end).max(gap_start);
        span.end = origin.max(span.end).min(gap_end.unwrap_or(u128::MAX));
        self.bytes += span.bytes();
        self.by_start.insert(start, span);
        self.trim(None);
    }

    /// Drops the pruned spans, and the oldest beyond the size limit.
    fn trim(&mut self, pruned_through: Option<u128>) {
        while let Some(oldest) = self.by_start.first_entry()
            && (self.bytes > INDEX_BYTES_MAX || Some(oldest.get().end) <= pruned_through)
        {
            self.bytes -= oldest.remove().bytes();
        }
    }
}

impl Span {
    fn bytes(&self) -> usize {
        SPAN_OVERHEAD_BYTES + size_of_val(&*self.keys) + size_of_val(&*self.namespaces)
    }
}

impl LocationKey {
    fn hash_with(&self, keyring: &Keyring) -> u32 {
        let (kind, text) = match self {
            Self::Any => return ANY_LOCATION,
            Self::Store(store) => return short_hash(keyring.store_name_key(store).store),
            Self::Accessor(accessor) => ("accessor", accessor),
            Self::MountPath(path) => ("path", path),
            Self::Namespace(path) => ("namespace", path),
            Self::Ancestor(path) => ("ancestor", path),
        };
        short_hash(keyring.identity(&format!("location {kind} {text}")))
    }
}

/// An entry's name key, if the entry can match only a search that selects its store.
pub(crate) fn store_key(record: &AuditRecord) -> Option<NameKey> {
    // A request to any mount can change Conclave's own records.
    record.place.filter(|key| key.namespace != SYSTEM_NAMESPACE)
}

/// Each entry that matches has one of these among its [`entry_keys`]. `None` if any store is selected.
pub(crate) fn selected_keys(location: &LocationFilter) -> Option<impl Iterator<Item = LocationKey>> {
    let stores = location.stores.as_ref()?.iter();
    let stores = stores.filter(|store| !location.namespaces.contains(namespace_path(&store.namespace)));
    let paths = location.paths.full_paths().flat_map(|path| {
        let ancestors = directories(path).map(LocationKey::Ancestor);
        ancestors.chain([LocationKey::MountPath(path.clone())])
    });
    let keys = stores
        .cloned()
        .map(LocationKey::Store)
        .chain(paths)
        .chain(location.paths.accessors().cloned().map(LocationKey::Accessor))
        .chain(location.namespaces.iter().cloned().map(LocationKey::Namespace));
    Some(keys.chain([LocationKey::Any]))
}

/// Everything by which [`LocationFilter::matches`] can select an entry.
pub(crate) fn entry_keys(entry: &AuditEntry) -> Vec<LocationKey> {
    let (Ok(details), false) = (&entry.plain, may_hide_match(entry, true)) else {
        return vec![LocationKey::Any];
    };
    let Some(details) = details else {
        return Vec::new();
    };
    let namespace_key = |path: &str| LocationKey::Namespace(path.trim_matches('/').to_owned());
    let mut keys = Vec::new();
    let subject_stores = details
        .named_subjects()
        .iter()
        .filter_map(NamedSubject::store_path);
    for store in subject_stores.chain(details.store_path()) {
        keys.push(LocationKey::Namespace(
            namespace_path(&store.namespace).to_owned(),
        ));
        keys.push(LocationKey::Store(store));
    }
    if details.store_path().is_some() {
        return keys;
    }
    if let Some(request) = &details.asked {
        let namespace = request.namespace.as_deref().unwrap_or_default().trim_matches('/');
        let full_path = join(namespace, &request.path) + "/";
        if full_path.matches('/').count() > PATH_DEPTH_MAX {
            return vec![LocationKey::Any];
        }
        let managed = managed_path(&request.path).map(|path| join(namespace, path) + "/");
        keys.extend(directories(&full_path).chain(managed).map(LocationKey::MountPath));
        keys.push(namespace_key(namespace));
    }
    if let Some(path) = changed_namespace(entry, details) {
        keys.extend([namespace_key(&path), namespace_key(parent_of(&path))]);
        keys.push(LocationKey::Ancestor(path + "/"));
    }
    match changed_mount(entry, details) {
        Some(ChangedMount::Accessor(accessor)) => keys.push(LocationKey::Accessor(accessor.to_owned())),
        Some(ChangedMount::Path(home, path)) => {
            let namespace = namespace_path(&home);
            keys.extend([
                namespace_key(namespace),
                LocationKey::MountPath(join(namespace, path)),
            ]);
        }
        None => {}
    }
    keys
}

/// Each start of a path that ends in a slash.
fn directories(path: &str) -> impl Iterator<Item = String> {
    path.match_indices('/').map(|(end, _)| path[..=end].to_owned())
}

fn short_hash(NameHmac([a, b, c, d, ..]): NameHmac) -> u32 {
    u32::from_le_bytes([a, b, c, d])
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        entry_mount::test_entry,
        mounts::{KnownMount, MountDirectory},
    };
    use proptest::prelude::*;
    use serde_json::json;

    #[test]
    fn an_entry_that_matches_has_a_selected_key() {
        let mut directory = MountDirectory::default();
        for (store, path) in [("kv_1", "a/b/"), ("eu~1/kv_2", "p/"), ("eu/west~2/kv_3", "p/")] {
            directory.insert(KnownMount {
                path: path.to_owned(),
                ..KnownMount::of_store(StorePath::from_store_field(store).unwrap())
            });
        }
        let mut fields = vec![json!({"namespace": "eu~1", "store": "kv_2"})];
        for namespace in ["", "eu/", "eu/west"] {
            for path in ["a/b", "p/x/y", "sys/mounts/p/tune", "west/p/x", "sys/remount"] {
                for detail in [
                    "",
                    "mount a/b/",
                    "mount p/ in eu~1",
                    "namespace eu",
                    "namespace west in eu~1",
                    "destroyed mount destroyed/kv_2",
                ] {
                    let request = json!({"namespace": namespace, "operation": "delete", "path": path});
                    fields.push(json!({"asked": request, "detail": detail}));
                }
            }
        }
        for selection in [
            json!({"mount": "a/b"}),
            json!({"mount": "kv_2"}),
            json!({"mount": "eu/west/p"}),
            json!({"namespace": "root"}),
            json!({"namespace": "eu"}),
            json!({"namespace": "eu/west"}),
        ] {
            let selection = serde_json::from_value(selection).unwrap();
            let location =
                LocationFilter::resolve(&selection, &directory, &|_| false, &mut Vec::new()).unwrap();
            let keys = Vec::from_iter(selected_keys(&location).unwrap());
            let (mut match_count, mut skip_count) = (0, 0);
            for fields in &fields {
                let (entry, details) = test_entry("delete", fields.clone());
                let is_read = entry_keys(&entry).iter().any(|key| keys.contains(key));
                let is_match = location.matches(&entry, &details);
                assert!(is_read || !is_match, "{selection:?}: {fields}");
                match_count += usize::from(is_match);
                skip_count += usize::from(!is_read);
            }
            assert!(match_count > 0 && skip_count > 0, "{selection:?}");
        }
    }

    proptest! {
        /// Position `n` has the key `n % 50`.
        #[test]
        fn only_positions_without_the_selected_key_are_skipped(
            batches in prop::collection::vec((0..200_u128, 0..200_u128), 0..20),
            selected_key in 0..50_u32,
            newest_first: bool,
        ) {
            let key_at = |position: u128| (position % 50) as u32;
            let mut spans = Spans::default();
            for (origin, end) in batches {
                let end = end.clamp(origin.saturating_sub(20), origin + 20);
                let keys = BTreeSet::from_iter((origin.min(end)..=origin.max(end)).map(key_at));
                let span = Span { end, keys: keys.into_iter().collect(), namespaces: Box::default() };
                spans.insert(origin, span, LAST_SPAN_ENTRIES_MIN);
                prop_assert!(spans.at(origin).is_some());
            }
            prop_assert_eq!(spans.bytes, spans.by_start.values().map(Span::bytes).sum::<usize>());
            for position in 0..230 {
                let next = spans.skip(position, newest_first, |span| span.keys.contains(&selected_key));
                let mut skipped = match next.unwrap_or(position) {
                    next if newest_first => next + 1..position + 1,
                    next => position..next,
                };
                prop_assert!(skipped.all(|position| key_at(position) != selected_key));
            }
        }
    }

    #[test]
    fn pruned_spans_and_a_short_last_one_are_not_kept() {
        let mut spans = Spans::default();
        for (start, entry_count) in [(10, 256), (20, 256), (30, 1), (0, 1)] {
            let span = Span {
                end: start + 9,
                keys: Box::default(),
                namespaces: Box::default(),
            };
            spans.insert(start, span, entry_count);
        }
        assert_eq!(spans.skip(0, false, |_| false), Some(30));
        spans.trim(Some(25));
        assert_eq!(Vec::from_iter(spans.by_start.keys()), [&20]);
    }
}

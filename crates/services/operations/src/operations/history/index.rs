//! An in-memory index of history's rows, so that a query for few events does not decrypt all others. A node builds it for the
//! first such query, and each later one adds the new rows.

use conclave_audit::history_note::{NoteContent, ObjectOutline, OutlineFilter};
use conclave_cluster::{
    model::{HistoryRecord, NameHmac, SecretChangeKind},
    state::{HistoryLane, HistoryPosition, HistoryRange, StateView},
};
use conclave_seal::Keyring;
use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    ops::{ControlFlow, Range},
};

/// With more matching rows than this, a scan fills a page sooner than they are sorted.
const MATCHING_ROWS_MAX: usize = 100_000;

/// Selects a superset of some events. Names and paths are compared without case.
pub enum HistoryKey {
    /// The secrets that are or were in the store with this HMAC.
    Store(NameHmac),
    Kind(String),
    Name(String),
    /// The objects whose path starts with `prefix`. `scope` is the name of a mount's store or, for objects without a mount, the storage
    /// path of a namespace.
    Path {
        scope: String,
        prefix: String,
    },
}

impl HistoryKey {
    /// The start of the matching keys of [`HistoryIndex::objects_by_key`].
    fn text(&self) -> Option<String> {
        match self {
            Self::Store(_) => None,
            Self::Kind(kind) => Some(format!("kind {kind}\0")),
            Self::Name(name) => Some(format!("name {}\0", name.trim_end_matches('/').to_lowercase())),
            Self::Path { scope, prefix } => Some(format!("path {scope}\0{}", prefix.to_lowercase())),
        }
    }
}

#[derive(Default)]
pub(super) struct HistoryIndex {
    /// The rows before this position are indexed.
    end: HistoryPosition,
    objects: Vec<IndexedObject>,
    /// Positions in `objects`.
    objects_by_key: BTreeMap<String, Vec<usize>>,
    rows_by_store: BTreeMap<NameHmac, Vec<HistoryPosition>>,
    /// For each store, those from which a secret was moved to it. A secret's present name decides about its earlier events too.
    source_stores: BTreeMap<NameHmac, BTreeSet<NameHmac>>,
    /// Rows that matter to every query of configuration: unreadable ones, and those in which a group loses a subgroup.
    common_rows: Vec<HistoryPosition>,
    record_count: usize,
    /// The index is built again at this count, which drops the pruned rows.
    record_count_max: usize,
}

struct IndexedObject {
    outline: ObjectOutline,
    rows: Vec<HistoryPosition>,
}

impl HistoryIndex {
    pub(super) fn update(&mut self, view: &StateView, keyring: &Keyring) -> io::Result<()> {
        let is_new = self.record_count >= self.record_count_max;
        if is_new {
            *self = Self::default();
        }
        let mut end = self.end;
        let range = HistoryRange {
            lanes: &HistoryLane::ALL,
            tag: None,
            start: self.end,
            end: HistoryPosition::END,
        };
        view.visit_history(range, &mut |row, records| {
            end = end.max(successor(row));
            records.iter().for_each(|record| self.add(keyring, row, record));
            ControlFlow::Continue(())
        })?;
        self.end = end;
        if is_new {
            self.record_count_max = 2 * self.record_count + 1_000;
        }
        Ok(())
    }

    fn add(&mut self, keyring: &Keyring, row: HistoryPosition, record: &HistoryRecord) {
        self.record_count += 1;
        if let Some(secret) = &record.secret {
            let store = secret.name_key.store;
            self.rows_by_store.entry(store).or_default().push(row);
            if let SecretChangeKind::Move { to, .. } = &secret.kind {
                self.source_stores.entry(to.store).or_default().insert(store);
            }
            return;
        }
        let note = record.note.as_ref();
        let Some(outline) =
            note.and_then(|note| NoteContent::open_outline(keyring, note, &record.commitment))
        else {
            self.common_rows.push(row);
            return;
        };
        if outline.kind == "group" {
            let content = note.and_then(|note| NoteContent::open(keyring, note, &record.commitment).ok());
            let object = content.and_then(|content| content.object);
            if object.is_none_or(|object| object.removed_subgroups().next().is_some()) {
                self.common_rows.push(row);
            }
        }
        self.object_of(outline).rows.push(row);
    }

    /// An object has an entry for each of its names.
    fn object_of(&mut self, mut outline: ObjectOutline) -> &mut IndexedObject {
        (outline.state, outline.summary) = Default::default();
        let path_key = |prefix: String| HistoryKey::Path {
            scope: outline
                .mount_accessor
                .as_ref()
                .unwrap_or(&outline.namespace)
                .clone(),
            prefix,
        };
        let keys = [
            Some(path_key(outline.path.clone())),
            outline.path_by_name().map(path_key),
            Some(HistoryKey::Kind(outline.kind.clone())),
            Some(HistoryKey::Name(outline.name.clone())),
            outline.shown_name.clone().map(HistoryKey::Name),
        ];
        let texts = Vec::from_iter(keys.iter().flatten().filter_map(HistoryKey::text));
        let mut numbers = self.objects_by_key.get(&texts[0]).into_iter().flatten().copied();
        let number = numbers.rfind(|number| self.objects[*number].outline == outline);
        let number = number.unwrap_or_else(|| {
            for text in texts {
                self.objects_by_key
                    .entry(text)
                    .or_default()
                    .push(self.objects.len());
            }
            let rows = Vec::new();
            self.objects.push(IndexedObject { outline, rows });
            self.objects.len() - 1
        });
        &mut self.objects[number]
    }

    /// The rows that match a key, apart from those of hidden objects, as ranges in ascending order. `None` if they are too many.
    pub(super) fn find(
        &self,
        keys: &[HistoryKey],
        is_hidden: Option<&OutlineFilter>,
    ) -> Option<Vec<Range<HistoryPosition>>> {
        let (mut numbers, mut stores, mut pending_stores) =
            (BTreeSet::<usize>::new(), BTreeSet::new(), Vec::new());
        for key in keys {
            if let HistoryKey::Store(store) = key {
                pending_stores.push(*store);
            } else if let Some(text) = key.text() {
                let entries = self.objects_by_key.range(text.clone()..);
                let entries = entries.take_while(|(key, _)| key.starts_with(&text));
                numbers.extend(entries.flat_map(|(_, numbers)| numbers));
            }
        }
        while let Some(store) = pending_stores.pop() {
            if stores.insert(store) {
                pending_stores.extend(self.source_stores.get(&store).into_iter().flatten());
            }
        }
        let objects = numbers.into_iter().map(|number| &self.objects[number]);
        let objects = objects.filter(|object| is_hidden.is_none_or(|is_hidden| !is_hidden(&object.outline)));
        let store_rows = stores.iter().filter_map(|store| self.rows_by_store.get(store));
        let lists = objects
            .map(|object| &object.rows)
            .chain(store_rows)
            .chain([&self.common_rows]);
        let mut rows = Vec::from_iter(lists.flatten().copied().take(MATCHING_ROWS_MAX + 1));
        if rows.len() > MATCHING_ROWS_MAX {
            return None;
        }
        rows.sort_unstable();
        let runs = rows.chunk_by(|earlier, later| later.sequence <= earlier.sequence + 1);
        Some(runs.map(|run| run[0]..successor(run[run.len() - 1])).collect())
    }
}

/// The first position after a row.
fn successor(row: HistoryPosition) -> HistoryPosition {
    HistoryPosition {
        sequence: row.sequence + 1,
        ..row
    }
}

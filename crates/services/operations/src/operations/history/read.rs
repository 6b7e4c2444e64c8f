//! Authorizes a query of history, and decrypts one stretch of it at a time.

use super::{
    gaps,
    index::{HistoryIndex, HistoryKey},
};
use crate::{
    mounts::is_key_store,
    operations::{Caller, OperationError, Operations, call::Call},
};
use conclave_audit::{
    PlainRecord, Subject,
    history_note::{NoteContent, ObjectChange, OutlineFilter, request_tag},
};
use conclave_cluster::{
    command::MetadataRead,
    model::{
        Action, Ciphertext, HistoryRecord, HistoryTag, NameHmac, NameKey, SecretChange, SecretChangeKind,
        SecretId,
    },
    state::{HistoryLane, HistoryPosition, HistoryRange, StateView},
};
use conclave_proto::history::HistoryGap;
use conclave_seal::{DecryptError, Keyring};
use conclave_types::{
    grants::Action as Right,
    name::{FullName, NamespacePath},
};
use futures::{FutureExt, future::BoxFuture};
use std::{
    io,
    ops::{ControlFlow, Range},
    sync::Arc,
    time::Duration,
};
use tokio::{
    sync::Mutex,
    time::{Instant, timeout_at},
};

/// A stretch ends after this many bytes of notes.
const STRETCH_BYTES_MAX: usize = 4 * 1024 * 1024;
/// A query waits this long for the index, and then scans. The index is still completed.
const INDEX_WAIT_MAX: Duration = Duration::from_secs(1);
/// The ID of a change without a note is its state time, followed by this many bits of its request's tag.
const REQUEST_BITS: u32 = 20;

/// Proof that a query was audited. This node has applied everything that was committed before.
pub struct HistoryReader<'a> {
    operations: &'a Operations,
    caller: &'a Caller,
    /// Whether the caller lacks `audit`. The API must then hide the events of objects that the caller may not read.
    pub is_restricted: bool,
}

/// The conditions that need no decryption.
#[derive(Clone)]
pub struct HistorySelection {
    pub lanes: &'static [HistoryLane],
    /// State time, inclusive.
    pub since_ms: u64,
    /// State time, exclusive.
    pub until_ms: u64,
    pub change: Option<u64>,
    pub object: Option<HistoryTag>,
    /// A secret's name key or, with [`NameHmac::NONE`] as its name, a store.
    pub name_key: Option<NameKey>,
    pub rows: HistoryRows,
}

/// What to look up in the index.
pub struct HistoryLookup {
    pub keys: Vec<HistoryKey>,
    /// Selects the objects to leave out.
    pub is_hidden: Option<Arc<OutlineFilter>>,
}

/// The rows to examine, as ranges in ascending order.
#[derive(Clone)]
pub struct HistoryRows(Arc<[Range<HistoryPosition>]>);

impl HistoryRows {
    pub fn all() -> Self {
        Self(Arc::new([HistoryPosition::default()..HistoryPosition::END]))
    }

    /// Like [`StateView::visit_history`], for only these rows.
    fn visit(
        &self,
        view: &StateView,
        range: HistoryRange<'_>,
        visit: &mut dyn FnMut(HistoryPosition, Vec<HistoryRecord>) -> ControlFlow<()>,
    ) -> io::Result<()> {
        let runs = &self.0[..self.0.partition_point(|run| run.start < range.end)];
        for run in runs.iter().rev().take_while(|run| run.end > range.start) {
            let (start, end) = (run.start.max(range.start), run.end.min(range.end));
            let mut flow = ControlFlow::Continue(());
            view.visit_history(HistoryRange { start, end, ..range }, &mut |row, records| {
                flow = visit(row, records);
                flow
            })?;
            if flow.is_break() {
                break;
            }
        }
        Ok(())
    }
}

/// The position of an event. Reading continues with the next older one.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct HistoryCursor {
    pub row: HistoryPosition,
    /// Its position in the row.
    pub record: usize,
}

/// Consecutive events, newest first.
#[derive(Default)]
pub struct HistoryStretch {
    pub events: Vec<DecryptedEvent>,
    /// `None` at the end of history.
    pub next: Option<HistoryCursor>,
    /// The number of records that were examined, and the size of their notes.
    pub record_count: usize,
    pub note_bytes: usize,
    /// The oldest and the newest state time of those that cannot be decrypted.
    pub unreadable_ms: Option<(u64, u64)>,
}

/// One step's change of one object.
pub struct DecryptedEvent {
    pub cursor: HistoryCursor,
    pub change: u64,
    pub title: Option<String>,
    /// The details of its audit entry.
    pub details: PlainRecord,
    pub object: ChangedObject,
}

pub enum ChangedObject {
    Secret {
        /// Its name before the step.
        name: FullName,
        /// Its name after a move.
        new_name: Option<FullName>,
        /// Its name now, unless it was destroyed. It is looked up only for a [restricted](HistoryReader::is_restricted) caller.
        present_name: Option<FullName>,
        change: SecretChange,
    },
    Configuration(ObjectChange),
}

impl Operations {
    /// Audits a query of history. A caller with grants needs at least one; a token's policies decide about each event.
    pub fn begin_history<'a>(
        &'a self,
        caller: &'a Caller,
        is_token: bool,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<HistoryReader<'a>, OperationError>> {
        async move {
            let has_audit = || caller.current_grants().allows_cluster(Right::Audit);
            let is_auditor = has_audit();
            let action = if is_auditor {
                Action::AuditRead
            } else {
                Action::Info
            };
            let call = Call::begin(self, caller, action, Subject::Other("history"), deadline).await?;
            if !is_token {
                call.require_any_grant().await?;
            }
            call.audit_read(MetadataRead::Other).await?;
            Ok(HistoryReader {
                operations: self,
                caller,
                // The command has confirmed the grants, or replaced them.
                is_restricted: !(is_auditor && has_audit()),
            })
        }
        .boxed()
    }
}

impl HistoryReader<'_> {
    /// Finds rows with this node's index. `None` if they are too many, or if the index is not ready.
    pub fn look_up(
        &self,
        lookup: HistoryLookup,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<Option<HistoryRows>, OperationError>> {
        async move {
            // It has plaintext names. Sealing drops the records, and it with them.
            let registry = self.operations.registry();
            let records = registry.records(&NamespacePath::root(), deadline).await?;
            let index =
                records.index_of::<Arc<Mutex<HistoryIndex>>, OperationError>(&[], || Ok(Arc::default()))?;
            let deadline = deadline.min(Instant::now() + INDEX_WAIT_MAX);
            let Ok(mut index) = timeout_at(deadline, Arc::clone(&*index).lock_owned()).await else {
                return Ok(None);
            };
            let find = move |view: &StateView, keyring: &Keyring| {
                index.update(view, keyring)?;
                Ok(index.find(&lookup.keys, lookup.is_hidden.as_deref()))
            };
            match self.operations.read_audit(self.caller, deadline, find).await {
                Err(OperationError::Overloaded) => Ok(None),
                result => Ok(result?.map(|runs| HistoryRows(runs.into()))),
            }
        }
        .boxed()
    }

    /// Examines up to `records_max` records after `cursor`. It leaves out the configuration events that `is_skipped` selects,
    /// without decrypting their authors or decoding their contents.
    pub fn read(
        &self,
        selection: &HistorySelection,
        cursor: Option<HistoryCursor>,
        records_max: usize,
        is_skipped: Option<Arc<OutlineFilter>>,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<HistoryStretch, OperationError>> {
        let (selection, is_restricted) = (selection.clone(), self.is_restricted);
        let read = move |view: &StateView, keyring: &Keyring| {
            selection.read(
                view,
                keyring,
                cursor,
                records_max,
                is_restricted,
                is_skipped.as_deref(),
            )
        };
        self.operations.read_audit(self.caller, deadline, read).boxed()
    }

    pub fn gaps(
        &self,
        selection: &HistorySelection,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<Vec<HistoryGap>, OperationError>> {
        let (cluster, selection) = (self.operations.cluster.clone(), selection.clone());
        let find = move |view: &StateView, _: &Keyring| gaps::find(&cluster, view, &selection);
        self.operations.read_audit(self.caller, deadline, find).boxed()
    }
}

impl HistorySelection {
    fn read(
        &self,
        view: &StateView,
        keyring: &Keyring,
        cursor: Option<HistoryCursor>,
        records_max: usize,
        is_restricted: bool,
        is_skipped: Option<&OutlineFilter>,
    ) -> io::Result<HistoryStretch> {
        // Such a caller may know a secret only by its present name.
        let name_key = self.name_key.filter(|_| is_restricted);
        let named_secret = name_key
            .map(|name_key| view.secret_at(&name_key))
            .transpose()?
            .flatten();
        let mut range = self.range(view)?;
        if let Some(HistoryCursor { mut row, .. }) = cursor {
            row.sequence = row.sequence.saturating_add(1);
            range.end = range.end.min(row);
        }
        let (mut stretch, mut last, mut lookup_result) = (HistoryStretch::default(), cursor, Ok(()));
        self.rows.visit(view, range, &mut |row, mut records| {
            if let Some(cursor) = cursor.filter(|cursor| cursor.row == row) {
                records.truncate(cursor.record);
            }
            for (number, record) in records.into_iter().enumerate().rev() {
                if stretch.record_count >= records_max || stretch.note_bytes >= STRETCH_BYTES_MAX {
                    stretch.next = last;
                    return ControlFlow::Break(());
                }
                let position = HistoryCursor { row, record: number };
                last = Some(position);
                stretch.record_count += 1;
                stretch.note_bytes += record
                    .note
                    .as_ref()
                    .map_or(0, |note| note.content.ciphertext.len());
                if !self.may_select(&record, named_secret) {
                    continue;
                }
                if let (Some(is_skipped), Some(note), None) = (is_skipped, &record.note, &record.secret)
                    && let Some(object) = NoteContent::open_outline(keyring, note, &record.commitment)
                    && is_skipped(&object)
                {
                    continue;
                }
                let change = record.secret.as_ref().filter(|_| is_restricted);
                let present_name = match change.map_or(Ok(None), |change| view.secret_description(&change.id))
                {
                    Ok(secret) => secret.map(|secret| secret.name),
                    Err(error) => {
                        lookup_result = Err(error);
                        return ControlFlow::Break(());
                    }
                };
                match decrypt(keyring, position, record, present_name) {
                    Ok(event) => {
                        let is_selected =
                            |event: &DecryptedEvent| self.change.is_none_or(|id| id == event.change);
                        stretch.events.extend(event.filter(is_selected));
                    }
                    Err(_) => {
                        let newest_ms = stretch
                            .unreadable_ms
                            .map_or(row.time_ms, |(_, newest_ms)| newest_ms);
                        stretch.unreadable_ms = Some((row.time_ms, newest_ms));
                    }
                }
            }
            ControlFlow::Continue(())
        })?;
        lookup_result.map(|()| stretch)
    }

    /// The rows that can have selected records.
    fn range(&self, view: &StateView) -> io::Result<HistoryRange<'static>> {
        let mut range = HistoryRange {
            lanes: self.lanes,
            tag: self.object,
            start: HistoryPosition::at(self.since_ms),
            end: HistoryPosition::at(self.until_ms),
        };
        let Some(id) = self.change else {
            return Ok(range);
        };
        let tagged_range = HistoryRange {
            tag: Some(HistoryTag(id.to_be_bytes())),
            ..range
        };
        let mut is_tag = false;
        view.visit_history(tagged_range, &mut |_, _| {
            is_tag = true;
            ControlFlow::Break(())
        })?;
        if is_tag {
            return Ok(tagged_range);
        }
        let time_ms = id >> REQUEST_BITS;
        range.start = range.start.max(HistoryPosition::at(time_ms));
        range.end = range.end.min(HistoryPosition::at(time_ms + 1));
        Ok(range)
    }

    fn may_select(&self, record: &HistoryRecord, named_secret: Option<SecretId>) -> bool {
        let note = record.note.as_ref();
        let has_name_key = |selected: NameKey| {
            let matches = |name_key: &NameKey| {
                (name_key.namespace, name_key.store) == (selected.namespace, selected.store)
                    && (selected.name == NameHmac::NONE || selected.name == name_key.name)
            };
            record.secret.as_ref().is_some_and(|secret| {
                named_secret == Some(secret.id)
                    || matches(&secret.name_key)
                    || matches!(&secret.kind, SecretChangeKind::Move { to, .. } if matches(to))
            })
        };
        self.name_key.is_none_or(has_name_key)
            && self
                .object
                .is_none_or(|object| note.is_some_and(|note| note.object == Some(object)))
            && self
                .change
                .zip(note)
                .is_none_or(|(id, note)| note.change.0 == id.to_be_bytes())
    }
}

/// `None` for the keys of secrets engines, and for the clean-up of a removed mount, whose entries name no secret.
fn decrypt(
    keyring: &Keyring,
    cursor: HistoryCursor,
    record: HistoryRecord,
    present_name: Option<Ciphertext>,
) -> Result<Option<DecryptedEvent>, DecryptError> {
    let details = PlainRecord::open(keyring, &record.details, &record.commitment)?;
    let (change, title, object) = match &record.note {
        Some(note) => {
            let content = NoteContent::open(keyring, note, &record.commitment)?;
            (u64::from_be_bytes(note.change.0), content.title, content.object)
        }
        None => {
            let request = u64::from_be_bytes(request_tag(keyring, &details.request_id).0);
            let id = (cursor.row.time_ms << REQUEST_BITS) | (request >> (u64::BITS - REQUEST_BITS));
            (id, None, None)
        }
    };
    let object = match record.secret {
        None => ChangedObject::Configuration(object.ok_or(DecryptError::Malformed)?),
        Some(change) => {
            let Some(name) = details.full_name().filter(|name| !is_key_store(&name.store)) else {
                return Ok(None);
            };
            // The name key is not authenticated, and the details can be copied without keys.
            if keyring.name_key(&name) != change.name_key {
                return Err(DecryptError::Malformed);
            }
            let new_name = match &change.kind {
                SecretChangeKind::Move { name, .. } => Some(keyring.decrypt_name(change.id, name)?),
                _ => None,
            };
            let present_name = present_name.map(|name| keyring.decrypt_name(change.id, &name));
            ChangedObject::Secret {
                name,
                new_name,
                present_name: present_name.transpose()?,
                change,
            }
        }
    };
    Ok(Some(DecryptedEvent {
        cursor,
        change,
        title,
        details,
        object,
    }))
}

//! Reads from history what changed after a past time, for the `access` report. Authorization never uses it (rule 11).
//!
//! Read the current objects first and history afterwards. An object that changes in between then has an event.

use crate::AppState;
use conclave_audit::history_note::ObjectChange;
use conclave_cluster::{model::NameKey, state::HistoryLane};
use conclave_proto::history::HistoryGap;
use conclave_service::{
    mounts::{Engine, LocatedMount, Mount, Namespace},
    operations::{
        OperationError,
        history::{
            ChangedObject, DecryptedEvent, HistoryCursor, HistoryReader, HistoryRows, HistorySelection,
        },
    },
};
use conclave_types::{calendar::to_date_ms, plaintext, time::format_time_ms};
use serde_json::{Map, Value, json};
use std::{
    collections::{BTreeMap, btree_map::Entry},
    ops::ControlFlow,
    sync::Arc,
};
use tokio::runtime::Handle;

const STRETCH_RECORDS: usize = 4096;
/// Limits the memory of a [`PastConfiguration`].
const CONTENT_BYTES_MAX: usize = 64 << 20;

/// Called between the steps of long work. Its error ends that work.
pub type KeepAlive<'a> = dyn FnMut() -> Result<(), OperationError> + 'a;

/// An audited query of history by a caller with `audit`. Every method blocks.
pub struct PastReader<'a> {
    pub app: &'a AppState,
    pub reader: HistoryReader<'a>,
    /// State time. Events at or after it have not happened yet.
    pub time_ms: u64,
}

/// The objects that changed since a time, as they were then.
#[derive(Default)]
pub struct PastConfiguration {
    /// By the storage path of the namespace and the mount's accessor, which may be empty, and then by path.
    objects: BTreeMap<(String, String), BTreeMap<String, PastObject>>,
    content_bytes: usize,
    /// The newest event that was read.
    newest: Option<HistoryCursor>,
    /// The gaps since that time.
    pub gaps: Vec<HistoryGap>,
}

#[derive(Default)]
pub struct PastObject {
    pub kind: String,
    pub name: String,
    /// `None` if it did not exist, or is unknown.
    pub fields: Option<Map<String, Value>>,
    /// By field and ID, whether each member that changed since was a member then.
    pub members: BTreeMap<String, BTreeMap<String, bool>>,
    /// Whether it existed, but history lacks its contents.
    pub is_unknown: bool,
    /// Whether it was deleted at any time since.
    pub was_deleted: bool,
    has_lost_members: bool,
    field_bytes: usize,
}

impl PastReader<'_> {
    /// Visits the events of `lanes` from now back to `since_ms`. `after_stretch` gets the number of examined records. Returns
    /// the gaps since [`Self::time_ms`].
    pub fn scan(
        &self,
        lanes: &'static [HistoryLane],
        (since_ms, name_key): (u64, Option<NameKey>),
        visit: &mut dyn FnMut(DecryptedEvent) -> ControlFlow<()>,
        after_stretch: &mut dyn FnMut(usize) -> Result<ControlFlow<()>, OperationError>,
    ) -> Result<Vec<HistoryGap>, OperationError> {
        let mut selection = HistorySelection {
            lanes,
            since_ms,
            until_ms: u64::MAX,
            change: None,
            object: None,
            name_key,
            rows: HistoryRows::all(),
        };
        let (runtime, mut gaps) = (Handle::current(), Vec::new());
        let (mut cursor, mut record_count) = (None, 0);
        loop {
            let stretch = self
                .reader
                .read(&selection, cursor, STRETCH_RECORDS, None, self.app.deadline());
            let stretch = runtime.block_on(stretch)?;
            let unreadable_ms = stretch
                .unreadable_ms
                .filter(|(_, until_ms)| *until_ms >= self.time_ms);
            gaps.extend(unreadable_ms.map(unreadable_gap));
            (cursor, record_count) = (stretch.next, record_count + stretch.record_count);
            let flow = stretch.events.into_iter().try_for_each(&mut *visit);
            if flow.is_break() || cursor.is_none() || after_stretch(record_count)?.is_break() {
                break;
            }
        }
        // Read last, to include what was pruned during the scan.
        selection.since_ms = self.time_ms;
        gaps.extend(runtime.block_on(self.reader.gaps(&selection, self.app.deadline()))?);
        Ok(gaps)
    }

    pub fn configuration(&self, keep_alive: &mut KeepAlive<'_>) -> Result<PastConfiguration, OperationError> {
        let mut past = PastConfiguration::default();
        self.update(&mut past, keep_alive)?;
        Ok(past)
    }

    /// Adds the events that happened since `past` was read. Call it after reading further current objects.
    pub fn update(
        &self,
        past: &mut PastConfiguration,
        keep_alive: &mut KeepAlive<'_>,
    ) -> Result<(), OperationError> {
        let mut later = PastConfiguration::default();
        let mut visit = |event: DecryptedEvent| {
            if past.newest == Some(event.cursor) {
                return ControlFlow::Break(());
            }
            later.newest = later.newest.or(Some(event.cursor));
            if let ChangedObject::Configuration(change) = event.object {
                later.roll_back(change);
            }
            match past.content_bytes + later.content_bytes > CONTENT_BYTES_MAX {
                true => ControlFlow::Break(()),
                false => ControlFlow::Continue(()),
            }
        };
        let mut after_stretch = |_| keep_alive().map(ControlFlow::Continue);
        let lanes = &[HistoryLane::Configuration];
        let since_ms = past.newest.map_or(self.time_ms, |cursor| cursor.row.time_ms);
        later.gaps = self.scan(lanes, (since_ms, None), &mut visit, &mut after_stretch)?;
        past.append(later);
        if past.content_bytes > CONTENT_BYTES_MAX {
            return Err(OperationError::Invalid(format!(
                "more than {} MiB of configuration changed since that time, which is the limit of the access report",
                CONTENT_BYTES_MAX >> 20
            )));
        }
        Ok(())
    }

    /// Whether the time is inside a gap, so that nothing is known about it.
    pub fn is_inside(&self, gap: &HistoryGap) -> bool {
        gap.from_ms < Some(to_date_ms(self.time_ms))
    }
}

/// The gap of events that cannot be decrypted, given the state times of the oldest and the newest.
pub fn unreadable_gap((from_ms, until_ms): (u64, u64)) -> HistoryGap {
    let (from_ms, until_ms) = (to_date_ms(from_ms), to_date_ms(until_ms));
    let (start, end) = (format_time_ms(from_ms), format_time_ms(until_ms));
    HistoryGap {
        from_ms: Some(from_ms),
        until_ms,
        cause: "unreadable".to_owned(),
        message: format!("from {start} until {end}: some changes cannot be decrypted, or are not authentic"),
    }
}

impl PastConfiguration {
    /// Takes the events newest first.
    fn roll_back(&mut self, change: ObjectChange) {
        let accessor = change.mount_accessor.unwrap_or_default();
        // The roles and settings of a secrets engine give no access.
        if !accessor.is_empty() && !accessor.starts_with("auth_") {
            return;
        }
        let difference = change.difference;
        let objects = self.objects.entry((change.namespace, accessor)).or_default();
        let object = objects.entry(change.path).or_insert_with_key(|path| {
            self.content_bytes += size_of::<PastObject>() + 2 * path.len();
            PastObject::default()
        });
        object.was_deleted |= difference.after.is_none();
        object.has_lost_members |= difference.is_incomplete && change.kind == "group";
        object.is_unknown =
            difference.before.is_some() && (difference.is_incomplete || object.has_lost_members);
        object.fields = difference.before.filter(|_| !object.is_unknown);
        (object.kind, object.name) = (change.kind, change.name);
        self.content_bytes -= object.field_bytes;
        object.field_bytes = plaintext::json(&object.fields).len();
        self.content_bytes += object.field_bytes;
        for (field, members) in difference.members {
            let memberships = object.members.entry(field).or_default();
            let added = members.added.into_keys().map(|id| (id, false));
            for (id, was_member) in added.chain(members.removed.into_keys().map(|id| (id, true))) {
                let bytes = size_of::<String>() + id.len();
                if memberships.insert(id, was_member).is_none() {
                    self.content_bytes += bytes;
                }
            }
        }
    }

    /// Adds what newer events say. The oldest event of an object or member decides how it was.
    fn append(&mut self, later: Self) {
        self.content_bytes += later.content_bytes;
        self.newest = later.newest.or(self.newest);
        self.gaps.retain(|gap| !later.gaps.contains(gap));
        self.gaps.extend(later.gaps);
        for (key, later_objects) in later.objects {
            let objects = self.objects.entry(key).or_default();
            for (path, later_object) in later_objects {
                match objects.entry(path) {
                    Entry::Occupied(entry) => entry.into_mut().append(later_object),
                    Entry::Vacant(entry) => {
                        entry.insert(later_object);
                    }
                }
            }
        }
    }

    /// The paths and objects of a mount or, if `accessor` is empty, of the namespace itself.
    pub fn objects(
        &self,
        namespace: &Namespace,
        accessor: &str,
    ) -> impl Iterator<Item = (&str, &PastObject)> + use<'_> {
        let key = (namespace.home.as_str().to_owned(), accessor.to_owned());
        let objects = self.objects.get(&key).into_iter().flatten();
        objects.map(|(path, object)| (path.as_str(), object))
    }

    /// Every object, with the storage path of its namespace.
    pub fn all(&self) -> impl Iterator<Item = (&str, &PastObject)> {
        let groups = self.objects.iter();
        groups.flat_map(|((home, _), objects)| objects.values().map(move |object| (home.as_str(), object)))
    }

    /// A namespace's mounts at the time. One that changed since has only the settings that affect access. `login_engine`
    /// finds an auth method by its type.
    pub fn mounts(
        &self,
        namespace: &Namespace,
        current_mounts: impl IntoIterator<Item = Arc<LocatedMount>>,
        login_engine: &dyn Fn(&str) -> Option<Engine>,
    ) -> Vec<Arc<LocatedMount>> {
        let by_path = current_mounts
            .into_iter()
            .map(|mount| (mount.path.clone(), mount));
        let mut mounts: BTreeMap<_, _> = by_path.collect();
        for (_, object) in self
            .objects(namespace, "")
            .filter(|(_, object)| object.kind == "mount")
        {
            let (path, Some(fields)) = (object.name.clone(), &object.fields) else {
                mounts.remove(&object.name);
                continue;
            };
            let located_mount = LocatedMount {
                namespace: namespace.clone(),
                mount: Arc::new(mount_of(&path, fields, login_engine)),
                path: path.clone(),
            };
            mounts.insert(path, Arc::new(located_mount));
        }
        mounts.into_values().collect()
    }
}

impl PastObject {
    fn append(&mut self, later: Self) {
        self.was_deleted |= later.was_deleted;
        if later.has_lost_members {
            self.has_lost_members = true;
            self.is_unknown |= self.fields.take().is_some();
        }
        for (field, later_memberships) in later.members {
            let memberships = self.members.entry(field).or_default();
            for (id, was_member) in later_memberships {
                memberships.entry(id).or_insert(was_member);
            }
        }
    }
}

/// Reads a mount's history view. Every secrets engine but KV becomes [`Engine::Unsupported`].
fn mount_of(path: &str, fields: &Map<String, Value>, login_engine: &dyn Fn(&str) -> Option<Engine>) -> Mount {
    const GROUP_MAX_AGE: &str = "group_max_age";
    let text = |field: &str| fields.get(field).and_then(Value::as_str);
    let is_version_1 = fields
        .get("options")
        .is_some_and(|options| options["version"] == "1");
    let mut mount = Mount::new(match text("type").unwrap_or_default() {
        name if path.starts_with("auth/") => login_engine(name).unwrap_or(Engine::Unsupported),
        "kv" if is_version_1 => Engine::KvV1,
        "kv" => Engine::KvV2,
        _ => Engine::Unsupported,
    });
    text("accessor")
        .unwrap_or_default()
        .clone_into(&mut mount.accessor);
    if let Some(age) = text(GROUP_MAX_AGE) {
        let seconds = age
            .strip_suffix('s')
            .and_then(|digits| digits.parse::<u64>().ok());
        let stored_age = seconds.map_or_else(|| json!(age), |seconds| json!({"seconds": seconds}));
        mount.config.kept.insert(GROUP_MAX_AGE.to_owned(), stored_age);
    }
    mount
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Takes the differences of groups by their paths, oldest first.
    fn rolled_back(events: &[(&str, Value)]) -> PastConfiguration {
        let mut past = PastConfiguration::default();
        for (path, difference) in events.iter().rev() {
            let change = json!({
                "namespace": "", "kind": "group", "name": path, "path": path, "state": "", "summary": "",
                "difference": difference,
            });
            past.roll_back(serde_json::from_value(change).expect("a change"));
        }
        past
    }

    fn contents(past: &PastConfiguration) -> Vec<Value> {
        past.all()
            .map(|(_, object)| {
                json!([
                    object.fields,
                    object.members,
                    object.is_unknown,
                    object.was_deleted
                ])
            })
            .collect()
    }

    #[test]
    fn history_that_is_read_in_parts_gives_the_same_objects() {
        let events = [
            (
                "a",
                json!({"before": {"v": 1}, "after": {"v": 2}, "members": {"m": {"added": {"x": "x"}}}}),
            ),
            ("b", json!({"before": {"v": 1}, "after": {"v": 2}})),
            (
                "a",
                json!({"before": {"v": 2}, "members": {"m": {"removed": {"x": "x", "y": "y"}}}}),
            ),
            ("b", json!({"before": {}, "after": {}, "is_incomplete": true})),
            ("c", json!({"after": {"v": 1}})),
        ];
        for count in 0..events.len() {
            let mut past = rolled_back(&events[..count]);
            past.append(rolled_back(&events[count..]));
            assert_eq!(contents(&past), contents(&rolled_back(&events)), "{count}");
        }
    }
}

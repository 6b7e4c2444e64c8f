//! The windows in which a node uses keys without further audit entries (rule 17), and the counts that it has not logged yet.

use super::KEY_WINDOW_MS;
use conclave_cluster::model::{SecretId, Version};
use conclave_identity::{ApiKind, AuthzPreconditions, Caller};
use conclave_types::{grants::Principal, name::FullName};
use std::{
    any::Any,
    collections::{HashMap, HashSet},
    net::IpAddr,
    sync::{Arc, Mutex, MutexGuard, PoisonError, Weak},
    time::Duration,
};
use tokio::{sync::Mutex as AsyncMutex, time::Instant};

const WINDOW: Duration = Duration::from_millis(KEY_WINDOW_MS);
/// How long the count of an expired window waits for a request, whose entry would have it too.
const COUNT_DELAY: Duration = Duration::from_secs(10);
/// The maximum number of items that a window counts, and so the most that a crash can lose of it.
const ITEMS_MAX: u32 = 1_000_000;
/// The maximum number of windows, including ended ones whose count is not logged. Beyond it, each call gets an entry.
const WINDOWS_MAX: usize = 32_768;

/// A key version as its engine parsed it.
pub type ParsedKey = Arc<dyn Any + Send + Sync>;

/// The windows of one node.
#[derive(Default)]
pub struct KeyWindows(Mutex<Table>);

#[derive(Default)]
struct Table {
    slots: HashMap<WindowId, Slot>,
    /// The locks of the requests that are opening windows.
    gates: HashMap<Arc<KeyUser>, Weak<AsyncMutex<()>>>,
}

/// A key, and everything that an audit entry says about its caller and that does not change with each request. A token's
/// principal contains its accessor.
#[derive(PartialEq, Eq, Hash)]
pub struct KeyUser {
    key: SecretId,
    principal: Principal,
    device: Option<String>,
    address: IpAddr,
    api: ApiKind,
    path: Option<String>,
}

/// What the calls of one window have in common.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct WindowId {
    user: Arc<KeyUser>,
    pub version: Version,
    pub operation: &'static str,
}

/// One revision of a key's record.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct KeyRevision {
    pub record: SecretId,
    pub number: u64,
}

/// A time on two clocks, because this node's does not count time in suspend.
#[derive(Clone, Copy)]
pub struct Moment {
    pub instant: Instant,
    pub state_ms: u64,
}

/// What one request does with one version of a key.
#[derive(Clone, Copy)]
pub struct VersionUse {
    /// The version.
    pub version: Version,
    /// The operation's name in the audit log, such as `sign`.
    pub operation: &'static str,
    /// The number of inputs.
    pub items: u32,
}

/// What one request does with a key.
pub struct WindowRequest<'a> {
    pub user: Arc<KeyUser>,
    pub caller: &'a Caller,
    pub secret_name: &'a FullName,
    pub revision: KeyRevision,
    pub uses: &'a [VersionUse],
}

/// Calls that were served and are not logged yet.
pub struct UseCount {
    pub window: WindowId,
    /// The caller's details from the first of them.
    pub caller: Caller,
    pub secret_name: FullName,
    pub calls: u32,
    pub items: u32,
    /// When the background task logs them. From then on no request does.
    due_at: Instant,
}

#[derive(Default)]
struct Slot {
    window: Option<OpenWindow>,
    count: Option<UseCount>,
}

struct OpenWindow {
    key: ParsedKey,
    revision: KeyRevision,
    start: Moment,
    items_left: u32,
}

impl KeyWindows {
    /// Counts a request and returns its keys, if each of its uses has an open window. Otherwise it counts nothing.
    pub fn count(&self, request: &WindowRequest<'_>, now: Moment) -> Option<Vec<ParsedKey>> {
        let mut table = self.lock();
        let mut keys = Vec::with_capacity(request.uses.len());
        for version_use in request.uses {
            let window = table.slots.get(&request.id(version_use))?.window.as_ref()?;
            let is_usable = window.revision == request.revision
                && now.instant < window.start.instant + WINDOW
                && now.state_ms < window.start.state_ms + KEY_WINDOW_MS
                && version_use.items.max(1) <= window.items_left;
            keys.push(is_usable.then(|| window.key.clone())?);
        }
        for version_use in request.uses {
            let id = request.id(version_use);
            let slot = table.slots.get_mut(&id)?;
            let window = slot.window.as_mut()?;
            window.items_left = window.items_left.saturating_sub(version_use.items.max(1));
            let due_at = window.start.instant + WINDOW + COUNT_DELAY;
            let count = slot
                .count
                .get_or_insert_with(|| UseCount::new(id, request, due_at));
            count.add(1, version_use.items);
        }
        Some(keys)
    }

    /// The lock that a request holds while it opens windows, so that concurrent ones share its entries. `None` if there is no
    /// capacity for its windows.
    pub fn gate(&self, request: &WindowRequest<'_>) -> Option<Arc<AsyncMutex<()>>> {
        let mut table = self.lock();
        let is_new = |version_use: &&VersionUse| !table.slots.contains_key(&request.id(version_use));
        let new_count = request.uses.iter().filter(is_new).count();
        if new_count > 0 && table.slots.len() + new_count > WINDOWS_MAX {
            return None;
        }
        let gate = table
            .gates
            .get(&request.user)
            .and_then(Weak::upgrade)
            .unwrap_or_default();
        table.gates.insert(request.user.clone(), Arc::downgrade(&gate));
        Some(gate)
    }

    /// Ends the windows of a request that opens new ones. Returns the count that its entry is to have, for each of its uses.
    pub fn end_for(&self, request: &WindowRequest<'_>, now: Instant) -> Vec<Option<UseCount>> {
        let mut table = self.lock();
        let end = |version_use: &VersionUse| {
            let slot = table.slots.get_mut(&request.id(version_use))?;
            slot.window = None;
            slot.count.take_if(|count| now < count.due_at)
        };
        request.uses.iter().map(end).collect()
    }

    /// Opens the windows of a request whose entries are committed.
    pub fn open(&self, request: &WindowRequest<'_>, keys: &[ParsedKey], start: Moment) {
        let mut table = self.lock();
        for (version_use, key) in request.uses.iter().zip(keys) {
            table.slots.entry(request.id(version_use)).or_default().window = Some(OpenWindow {
                key: key.clone(),
                revision: request.revision,
                start,
                items_left: ITEMS_MAX,
            });
        }
    }

    /// The revisions of the keys that have open windows.
    pub fn revisions(&self) -> HashSet<KeyRevision> {
        let table = self.lock();
        let windows = table.slots.values().filter_map(|slot| slot.window.as_ref());
        windows.map(|window| window.revision).collect()
    }

    /// Ends the windows that have expired, and those of outdated revisions. The counts of the latter are due immediately.
    pub fn end(&self, outdated: &HashSet<KeyRevision>, now: Instant) {
        let mut table = self.lock();
        table.gates.retain(|_, gate| gate.strong_count() > 0);
        table.slots.retain(|_, slot| {
            let was_outdated = slot
                .window
                .take_if(|window| outdated.contains(&window.revision))
                .is_some();
            if was_outdated && let Some(count) = &mut slot.count {
                count.due_at = now;
            }
            slot.window.take_if(|window| now >= window.start.instant + WINDOW);
            slot.window.is_some() || slot.count.is_some()
        });
    }

    /// Ends all windows, which wipes their keys. The counts remain.
    pub fn end_all(&self) {
        self.lock().slots.retain(|_, slot| {
            slot.window = None;
            slot.count.is_some()
        });
    }

    /// Removes and returns the counts that are due at `due_by`, or all.
    pub fn take_counts(&self, due_by: Option<Instant>) -> Vec<UseCount> {
        let mut table = self.lock();
        let take = |slot: &mut Slot| {
            slot.count
                .take_if(|count| due_by.is_none_or(|due_by| count.due_at <= due_by))
        };
        table.slots.values_mut().filter_map(take).collect()
    }

    /// Requeues counts that could not be logged, and ends their windows. So no call is counted until another entry has been
    /// committed.
    pub fn put_back(&self, counts: impl IntoIterator<Item = UseCount>, now: Instant) {
        let mut table = self.lock();
        for mut count in counts {
            let slot = table.slots.entry(count.window.clone()).or_default();
            if let Some(later_count) = slot.count.take() {
                count.add(later_count.calls, later_count.items);
            }
            count.due_at = now;
            *slot = Slot {
                window: None,
                count: Some(count),
            };
        }
    }

    /// The number of open windows.
    pub fn open_count(&self) -> usize {
        let table = self.lock();
        table.slots.values().filter(|slot| slot.window.is_some()).count()
    }

    /// The number of calls that are counted but not yet logged.
    pub fn pending_calls(&self) -> u64 {
        let table = self.lock();
        let counts = table.slots.values().filter_map(|slot| slot.count.as_ref());
        counts.map(|count| u64::from(count.calls)).sum()
    }

    fn lock(&self) -> MutexGuard<'_, Table> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl KeyUser {
    /// Describes a caller of the key whose versions are in the secret `key`.
    pub fn of(caller: &Caller, key: SecretId) -> Self {
        Self {
            key,
            principal: caller.principal.clone(),
            device: caller.device.clone(),
            address: caller.remote.ip(),
            api: caller.api,
            path: caller.asked.as_ref().map(|request| request.path.clone()),
        }
    }
}

impl WindowRequest<'_> {
    fn id(&self, version_use: &VersionUse) -> WindowId {
        WindowId {
            user: self.user.clone(),
            version: version_use.version,
            operation: version_use.operation,
        }
    }
}

impl UseCount {
    fn new(window: WindowId, request: &WindowRequest<'_>, due_at: Instant) -> Self {
        Self {
            window,
            // Authorization preconditions apply only to the original request.
            caller: Caller {
                basis: AuthzPreconditions::default(),
                ..request.caller.clone()
            },
            secret_name: request.secret_name.clone(),
            calls: 0,
            items: 0,
            due_at,
        }
    }

    fn add(&mut self, calls: u32, items: u32) {
        self.calls = self.calls.saturating_add(calls);
        self.items = self.items.saturating_add(items);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One node's windows, and the entries that it would write.
    struct Node {
        windows: KeyWindows,
        caller: Caller,
        name: FullName,
        key: ParsedKey,
        revision: KeyRevision,
        now: Moment,
        /// The number of calls in each entry.
        entries: Vec<u32>,
    }

    impl Node {
        fn new() -> Self {
            Self {
                windows: KeyWindows::default(),
                caller: Caller::node_itself("test", "n1"),
                name: FullName::setec("orders").unwrap(),
                key: Arc::new(()),
                revision: KeyRevision {
                    record: SecretId([1; 16]),
                    number: 1,
                },
                now: Moment {
                    instant: Instant::now(),
                    state_ms: 0,
                },
                entries: Vec::new(),
            }
        }

        /// Makes a call, and returns whether it was only counted.
        fn call(&mut self, uses: &[VersionUse]) -> bool {
            let request = WindowRequest {
                user: Arc::new(KeyUser::of(&self.caller, SecretId([2; 16]))),
                caller: &self.caller,
                secret_name: &self.name,
                revision: self.revision,
                uses,
            };
            if self.windows.count(&request, self.now).is_some() {
                return true;
            }
            if self.windows.gate(&request).is_some() {
                let counts = self.windows.end_for(&request, self.now.instant).into_iter();
                self.entries
                    .extend(counts.map(|count| 1 + count.map_or(0, |count| count.calls)));
                self.windows
                    .open(&request, &vec![self.key.clone(); uses.len()], self.now);
            }
            false
        }

        fn encrypt(&mut self) -> bool {
            self.call(&[version_use(1, "encrypt", 1)])
        }

        /// Lets time pass, and runs the background task.
        fn wait(&mut self, seconds: u64) {
            self.now.instant += Duration::from_secs(seconds);
            self.now.state_ms += 1_000 * seconds;
            self.windows.end(&HashSet::new(), self.now.instant);
            let counts = self.windows.take_counts(Some(self.now.instant));
            self.entries.extend(counts.iter().map(|count| count.calls));
        }

        fn holds_key(&self) -> bool {
            Arc::strong_count(&self.key) > 1
        }
    }

    fn version_use(version: u32, operation: &'static str, items: u32) -> VersionUse {
        VersionUse {
            version: Version::new(version).unwrap(),
            operation,
            items,
        }
    }

    #[test]
    fn a_steady_caller_writes_one_entry_a_minute_with_the_right_count() {
        let mut node = Node::new();
        for _ in 0..600 {
            for _ in 0..3 {
                node.encrypt();
            }
            node.wait(1);
        }
        assert_eq!(node.entries.len(), 10);
        assert!(!node.holds_key());
        node.wait(COUNT_DELAY.as_secs());
        assert_eq!(
            (node.entries.len(), node.entries.iter().sum::<u32>()),
            (11, 1_800)
        );
        node.wait(1);
        let table = node.windows.lock();
        assert!(table.slots.is_empty() && table.gates.is_empty());
    }

    #[test]
    fn a_window_is_for_one_caller_source_version_and_operation() {
        let changes: [fn(&mut Node); 7] = [
            |node| node.caller.principal = "cn:bob".parse().unwrap(),
            |node| node.caller.remote = "192.0.2.8:4711".parse().unwrap(),
            |node| node.caller.device = Some("laptop".to_owned()),
            |node| node.caller.api = ApiKind::Vault,
            |node| node.revision.number += 1,
            |node| node.now.instant += WINDOW,
            |node| node.now.state_ms += KEY_WINDOW_MS,
        ];
        for change in changes {
            let mut node = Node::new();
            assert!(!node.encrypt());
            node.caller.remote.set_port(4712);
            assert!(node.encrypt());
            change(&mut node);
            assert!(!node.encrypt());
        }
        let mut node = Node::new();
        node.encrypt();
        assert!(!node.call(&[version_use(2, "encrypt", 1)]));
        assert!(!node.call(&[version_use(1, "decrypt", 1)]));
    }

    #[test]
    fn a_request_for_several_versions_is_counted_for_all_or_none() {
        let mut node = Node::new();
        let uses = [version_use(1, "encrypt", 1), version_use(2, "encrypt", 1)];
        assert!(!node.encrypt() && node.encrypt());
        assert!(!node.call(&uses));
        assert_eq!(
            (node.windows.pending_calls(), &node.entries[..]),
            (0, &[1, 2, 1][..])
        );
        assert!(node.call(&uses));
        assert_eq!(node.windows.pending_calls(), 2);
    }

    #[test]
    fn the_items_of_a_window_and_the_number_of_windows_are_bounded() {
        let mut node = Node::new();
        node.encrypt();
        assert!(node.call(&[version_use(1, "encrypt", ITEMS_MAX)]));
        assert!(!node.encrypt());
        for version in 2..=u32::try_from(WINDOWS_MAX).unwrap() {
            node.call(&[version_use(version, "encrypt", 1)]);
        }
        let another_use = [version_use(1, "decrypt", 1)];
        assert!(!node.call(&another_use) && !node.call(&another_use));
        assert!(node.encrypt());
        assert_eq!(node.windows.lock().slots.len(), WINDOWS_MAX);
    }

    #[test]
    fn a_seal_or_a_change_of_the_key_wipes_it_and_keeps_the_count() {
        let mut node = Node::new();
        assert!(!node.encrypt() && node.encrypt());
        node.windows.end_all();
        assert!(!node.holds_key());
        assert!(!node.encrypt() && node.encrypt());
        node.windows.end(&node.windows.revisions(), node.now.instant);
        assert!(!node.holds_key());
        node.wait(0);
        assert_eq!(node.entries, [1, 2, 1]);
    }

    #[test]
    fn a_count_that_was_not_logged_ends_its_window_and_is_retried() {
        let mut node = Node::new();
        assert!(!node.encrypt() && node.encrypt());
        let counts = node.windows.take_counts(None);
        assert!(node.encrypt());
        node.windows.put_back(counts, node.now.instant);
        assert!(!node.encrypt());
        node.wait(0);
        assert_eq!(node.entries, [1, 1, 2]);
    }
}

//! The windows in which a node uses keys without further audit entries (rule 17), and the counts that it has not logged yet.

use super::{
    KEY_WINDOW_MS,
    window_table::{Count, Moment, WindowCaller, WindowTable, caller_of_count},
};
use conclave_cluster::model::{SecretId, Version};
use conclave_identity::Caller;
use conclave_types::name::FullName;
use std::{
    any::Any,
    collections::{HashMap, HashSet},
    sync::{Arc, Mutex, MutexGuard, PoisonError, Weak},
    time::Duration,
};
use tokio::{sync::Mutex as AsyncMutex, time::Instant};

/// How long the count of an expired window waits for a request, whose entry would have it too.
const COUNT_DELAY: Duration = Duration::from_secs(10);
/// The maximum number of windows, including ended ones whose count is not logged. Beyond it, each call gets an entry.
const WINDOWS_MAX: usize = 32_768;

/// A key version as its engine parsed it.
pub type ParsedKey = Arc<dyn Any + Send + Sync>;

/// The windows of one node.
#[derive(Default)]
pub struct KeyWindows(Mutex<Table>);

#[derive(Default)]
struct Table {
    windows: WindowTable<WindowId, OpenKey, UseOrigin>,
    /// The locks of the requests that are opening windows.
    gates: HashMap<Arc<KeyUser>, Weak<AsyncMutex<()>>>,
}

/// A key and its caller.
#[derive(PartialEq, Eq, Hash)]
pub struct KeyUser {
    key: SecretId,
    caller: WindowCaller,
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
pub type UseCount = Count<WindowId, UseOrigin>;

/// The details of a count's first call.
pub struct UseOrigin {
    pub caller: Caller,
    pub secret_name: FullName,
}

struct OpenKey {
    key: ParsedKey,
    revision: KeyRevision,
}

impl KeyWindows {
    /// Counts a request and returns its keys, if each of its uses has an open window. Otherwise it counts nothing.
    pub fn count(&self, request: &WindowRequest<'_>, now: Moment) -> Option<Vec<ParsedKey>> {
        let windows = &mut self.lock().windows;
        let mut keys = Vec::with_capacity(request.uses.len());
        for version_use in request.uses {
            let open_key = &windows
                .usable(&request.id(version_use), version_use.items, now)?
                .held;
            keys.push((open_key.revision == request.revision).then(|| open_key.key.clone())?);
        }
        for version_use in request.uses {
            let origin = |_: &OpenKey| UseOrigin {
                caller: caller_of_count(request.caller),
                secret_name: request.secret_name.clone(),
            };
            windows.count(
                &request.id(version_use),
                version_use.items,
                now,
                COUNT_DELAY,
                origin,
            )?;
        }
        Some(keys)
    }

    /// The lock that a request holds while it opens windows, so that concurrent ones share its entries. `None` if there is no
    /// capacity for its windows.
    pub fn gate(&self, request: &WindowRequest<'_>) -> Option<Arc<AsyncMutex<()>>> {
        let mut table = self.lock();
        let is_new = |version_use: &&VersionUse| !table.windows.has_slot(&request.id(version_use));
        let new_count = request.uses.iter().filter(is_new).count();
        if new_count > 0 && table.windows.size() + new_count > WINDOWS_MAX {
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
        let end = |version_use: &VersionUse| table.windows.end_one(&request.id(version_use), now);
        request.uses.iter().map(end).collect()
    }

    /// Opens the windows of a request whose entries are committed.
    pub fn open(&self, request: &WindowRequest<'_>, keys: &[ParsedKey], start: Moment) {
        let mut table = self.lock();
        for (version_use, key) in request.uses.iter().zip(keys) {
            let open_key = OpenKey {
                key: key.clone(),
                revision: request.revision,
            };
            table
                .windows
                .open(request.id(version_use), open_key, start, KEY_WINDOW_MS);
        }
    }

    /// The revisions of the keys that have open windows.
    pub fn revisions(&self) -> HashSet<KeyRevision> {
        let table = self.lock();
        table
            .windows
            .windows()
            .map(|window| window.held.revision)
            .collect()
    }

    /// Ends the windows that have expired, and those of outdated revisions. The counts of the latter are due immediately.
    pub fn end(&self, outdated: &HashSet<KeyRevision>, now: Instant) {
        let mut table = self.lock();
        table.gates.retain(|_, gate| gate.strong_count() > 0);
        table
            .windows
            .end(|open_key| outdated.contains(&open_key.revision), now);
    }

    /// Ends all windows, which wipes their keys. The counts remain.
    pub fn end_all(&self) {
        self.lock().windows.end_all();
    }

    /// Removes and returns the counts that are due at `due_by`, or all.
    pub fn take_counts(&self, due_by: Option<Instant>) -> Vec<UseCount> {
        self.lock().windows.take_counts(due_by)
    }

    /// Requeues counts that could not be logged, and ends their windows.
    pub fn put_back(&self, counts: impl IntoIterator<Item = UseCount>) {
        self.lock().windows.put_back(counts);
    }

    /// The number of open windows.
    pub fn open_count(&self) -> usize {
        self.lock().windows.windows().count()
    }

    /// The number of calls that are counted but not yet logged.
    pub fn pending_calls(&self) -> u64 {
        self.lock().windows.pending_calls()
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
            caller: WindowCaller::of(caller),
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::window_table::ITEMS_MAX;
    use conclave_identity::ApiKind;

    const WINDOW: Duration = Duration::from_millis(KEY_WINDOW_MS);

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
        assert!(table.windows.size() == 0 && table.gates.is_empty());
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
        assert_eq!(node.windows.lock().windows.size(), WINDOWS_MAX);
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
        node.windows.put_back(counts);
        assert!(!node.encrypt());
        node.wait(0);
        assert_eq!(node.entries, [1, 1, 2]);
    }
}

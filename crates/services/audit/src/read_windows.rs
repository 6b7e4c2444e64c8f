//! The windows in which a node serves repeated reads without further audit entries (rule 20). They hold no values.

use super::window_table::{Count, Moment, WindowCaller, WindowTable, caller_of_count};
use conclave_cluster::model::{NameKey, SecretId, Version};
use conclave_identity::{Caller, Decision};
use conclave_types::name::FullName;
use std::{
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};
use tokio::time::Instant;

/// The maximum number of windows, including ended ones whose count is not logged. Beyond it, each read gets an entry.
const WINDOWS_MAX: usize = 100_000;

/// Reads that were served and are not logged yet.
pub type ReadCount = Count<ReadWindowId, Arc<OpeningRead>>;

/// The windows of one node.
#[derive(Default)]
pub struct ReadWindows(Mutex<Table>);

type Table = WindowTable<ReadWindowId, Arc<OpeningRead>, Arc<OpeningRead>>;

/// What the reads of one window have in common.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct ReadWindowId {
    pub caller: WindowCaller,
    pub name_key: NameKey,
    pub secret: SecretId,
    pub version: Version,
}

/// The read that opened a window. The entry of the window's count repeats its details.
pub struct OpeningRead {
    pub caller: Caller,
    pub name: FullName,
}

/// A read that may fall into a window.
#[derive(Clone, Copy)]
pub struct WindowedRead<'a> {
    pub id: &'a ReadWindowId,
    pub caller: &'a Caller,
    /// The mount's current setting, which can be shorter than the window was when it opened.
    pub window_s: u32,
}

impl ReadWindows {
    /// Whether the read would be counted now.
    pub fn covers(&self, read: WindowedRead<'_>, now: Moment) -> bool {
        covers(&self.lock(), read, now)
    }

    /// Counts the read if a window covers it, and returns the number of reads that the window has counted.
    pub fn count(&self, read: WindowedRead<'_>, now: Moment) -> Option<u32> {
        let mut table = self.lock();
        if !covers(&table, read, now) {
            return None;
        }
        table.count(read.id, 1, now, Duration::ZERO, Arc::clone)
    }

    /// Whether another window can be opened.
    pub fn has_capacity(&self) -> bool {
        self.lock().size() < WINDOWS_MAX
    }

    /// Opens the window of a read whose entry is committed, if there is still capacity.
    pub fn open(&self, read: WindowedRead<'_>, name: &FullName, start: Moment) {
        let opening_read = Arc::new(OpeningRead {
            caller: caller_of_count(read.caller),
            name: name.clone(),
        });
        let id = read.id.clone();
        let mut table = self.lock();
        if table.size() < WINDOWS_MAX {
            table.open(id, opening_read, start, length_ms(read));
        }
    }

    /// Ends the windows that have expired.
    pub fn end_expired(&self, now: Instant) {
        self.lock().end(|_| false, now);
    }

    /// Ends all windows. The counts remain.
    pub fn end_all(&self) {
        self.lock().end_all();
    }

    /// Removes and returns the counts that are due at `due_by`, or all.
    pub fn take_counts(&self, due_by: Option<Instant>) -> Vec<ReadCount> {
        self.lock().take_counts(due_by)
    }

    /// Requeues counts that could not be logged, and ends their windows.
    pub fn put_back(&self, counts: Vec<ReadCount>) {
        self.lock().put_back(counts);
    }

    /// The number of open windows.
    pub fn open_count(&self) -> usize {
        self.lock().windows().count()
    }

    /// The number of reads that are counted but not yet logged.
    pub fn pending_reads(&self) -> u64 {
        self.lock().pending_calls()
    }

    fn lock(&self) -> MutexGuard<'_, Table> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn covers(table: &Table, read: WindowedRead<'_>, now: Moment) -> bool {
    table.usable(read.id, 1, now).is_some_and(|window| {
        window.is_within(length_ms(read), now) && has_same_details(&window.held.caller, read.caller)
    })
}

fn length_ms(read: WindowedRead<'_>) -> u64 {
    u64::from(read.window_s) * 1_000
}

/// Whether entries would say the same about two requests of one [`WindowCaller`], except for their ports and IDs.
fn has_same_details(first: &Caller, second: &Caller) -> bool {
    fn without_id(decision: &Decision) -> impl PartialEq {
        let Decision {
            decided_by,
            decision_id: _,
            effect,
            obligations,
            purpose,
            resource_ref,
            subject,
        } = decision;
        (decided_by, effect, obligations, purpose, resource_ref, subject)
    }
    first.asked == second.asked
        && first.identity == second.identity
        && first.decision.as_deref().map(without_id) == second.decision.as_deref().map(without_id)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::window_table::ITEMS_MAX;
    use conclave_cluster::model::NameHmac;
    use conclave_identity::{ApiKind, Effect};
    use conclave_proto::audit_entry::AuditedVaultRequest;

    /// One node's windows, and the entries that it would write.
    struct Node {
        windows: ReadWindows,
        caller: Caller,
        name_key: NameKey,
        secret: SecretId,
        version: u32,
        window_s: u32,
        now: Moment,
        /// The number of reads that had an entry of their own.
        audited_reads: usize,
        counts: Vec<ReadCount>,
    }

    impl Node {
        fn new() -> Self {
            Self {
                windows: ReadWindows::default(),
                caller: Caller::node_itself("test", "n1"),
                name_key: NameKey::KEYRING,
                secret: SecretId([1; 16]),
                version: 1,
                window_s: 60,
                now: Moment {
                    instant: Instant::now(),
                    state_ms: 0,
                },
                audited_reads: 0,
                counts: Vec::new(),
            }
        }

        /// Reads, and returns whether the read was only counted.
        fn read(&mut self) -> bool {
            let id = ReadWindowId {
                caller: WindowCaller::of(&self.caller),
                name_key: self.name_key,
                secret: self.secret,
                version: Version::new(self.version).unwrap(),
            };
            let read = WindowedRead {
                id: &id,
                caller: &self.caller,
                window_s: self.window_s,
            };
            let is_covered = self.windows.covers(read, self.now);
            assert_eq!(self.windows.count(read, self.now).is_some(), is_covered);
            if !is_covered {
                self.audited_reads += 1;
                self.windows
                    .open(read, &FullName::setec("orders").unwrap(), self.now);
            }
            is_covered
        }

        fn pass(&mut self, seconds: u64) {
            self.now.instant += Duration::from_secs(seconds);
            self.now.state_ms += 1_000 * seconds;
        }

        /// Lets time pass, and runs the background task.
        fn wait(&mut self, seconds: u64) {
            self.pass(seconds);
            self.windows.end_expired(self.now.instant);
            self.counts
                .extend(self.windows.take_counts(Some(self.now.instant)));
        }

        fn counted(&self) -> Vec<u32> {
            self.counts.iter().map(|count| count.calls).collect()
        }
    }

    #[test]
    fn a_steady_caller_writes_two_entries_per_window_that_add_up_to_its_reads() {
        let mut node = Node::new();
        for _ in 0..180 {
            node.read();
            node.read();
            node.wait(1);
        }
        assert_eq!((node.audited_reads, node.counted()), (3, vec![119; 3]));
        assert_eq!(
            (node.counts[1].first_ms, node.counts[1].last_ms),
            (60_000, 119_000)
        );
        assert_eq!(node.windows.lock().size(), 0);
    }

    #[test]
    fn a_single_read_has_no_count() {
        let mut node = Node::new();
        node.read();
        node.wait(60);
        assert_eq!(
            (node.audited_reads, node.counts.len(), node.windows.open_count()),
            (1, 0, 0)
        );
    }

    #[test]
    fn a_window_covers_only_what_its_entry_says() {
        fn request(policy: &str) -> Option<Arc<AuditedVaultRequest>> {
            Some(Arc::new(AuditedVaultRequest {
                namespace: None,
                operation: "read".to_owned(),
                path: "secret/data/orders".to_owned(),
                policies: vec![policy.to_owned()],
                token: None,
            }))
        }
        fn decision(id: &str, purpose: &str) -> Option<Arc<Decision>> {
            Some(Arc::new(Decision {
                decided_by: Decision::GRANTS.to_owned(),
                decision_id: id.to_owned(),
                effect: Effect::Permit,
                obligations: Vec::new(),
                purpose: purpose.to_owned(),
                resource_ref: "orders".to_owned(),
                subject: "alice".to_owned(),
            }))
        }
        let changes: [fn(&mut Node); 13] = [
            |node| node.caller.principal = "cn:bob".parse().unwrap(),
            |node| node.caller.remote = "192.0.2.8:4711".parse().unwrap(),
            |node| node.caller.device = Some("laptop".to_owned()),
            |node| node.caller.api = ApiKind::Vault,
            |node| node.caller.asked = request("other"),
            |node| node.caller.decision = decision("2", "other"),
            |node| node.caller.identity = Some(Arc::default()),
            |node| node.name_key.name = NameHmac([9; 16]),
            |node| node.secret = SecretId([2; 16]),
            |node| node.version += 1,
            |node| node.window_s = 0,
            |node| node.now.instant += Duration::from_secs(60),
            |node| node.now.state_ms += 60_000,
        ];
        for (number, change) in changes.into_iter().enumerate() {
            let mut node = Node::new();
            (node.caller.asked, node.caller.decision) = (request("app"), decision("1", "read"));
            assert!(!node.read());
            node.caller.remote.set_port(4712);
            node.caller.decision = decision("2", "read");
            assert!(node.read());
            change(&mut node);
            assert!(!node.read(), "change {number}");
        }
    }

    #[test]
    fn a_changed_setting_shortens_a_window_but_never_extends_it() {
        for (window_s, seconds, is_counted) in
            [(10, 9, true), (10, 10, false), (300, 59, true), (300, 60, false)]
        {
            let mut node = Node::new();
            node.read();
            node.window_s = window_s;
            node.pass(seconds);
            assert_eq!(node.read(), is_counted, "{window_s} s, after {seconds} s");
        }
    }

    #[test]
    fn each_count_belongs_to_the_entry_that_opened_its_window() {
        let mut node = Node::new();
        for (request_id, counted_reads) in [("first", 2), ("second", 3)] {
            node.caller.request_id = request_id.into();
            assert!(!node.read());
            node.caller.request_id = "later".into();
            assert!((0..counted_reads).all(|_| node.read()));
            node.pass(60);
        }
        let counts = node.windows.take_counts(None);
        node.windows.put_back(counts);
        node.wait(0);
        let request_ids: Vec<&str> = node
            .counts
            .iter()
            .map(|count| &*count.origin.caller.request_id)
            .collect();
        assert_eq!(
            (request_ids, node.counted()),
            (vec!["first", "second"], vec![2, 3])
        );
    }

    #[test]
    fn a_seal_or_an_unlogged_count_ends_the_window_and_keeps_the_count() {
        let ends: [fn(&ReadWindows); 2] = [ReadWindows::end_all, |windows| {
            windows.put_back(windows.take_counts(None))
        }];
        for end in ends {
            let mut node = Node::new();
            assert!(!node.read() && node.read());
            end(&node.windows);
            assert!(!node.read());
            assert_eq!(node.windows.pending_reads(), 1);
            node.wait(0);
            assert_eq!(node.counted(), [1]);
        }
    }

    #[test]
    fn the_reads_of_a_window_and_the_number_of_windows_are_bounded() {
        let mut node = Node::new();
        node.read();
        assert!((0..ITEMS_MAX).all(|_| node.read()) && !node.read());
        node.wait(0);
        while node.windows.has_capacity() {
            node.version += 1;
            node.read();
        }
        assert!(node.read());
        node.version += 1;
        assert!(!node.read() && !node.read());
        assert_eq!(node.windows.open_count(), WINDOWS_MAX);
        node.wait(60);
        assert!(!node.read() && node.read());
    }
}

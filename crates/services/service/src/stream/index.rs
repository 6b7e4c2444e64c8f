//! Finds the waiting change streams that a batch concerns, at a cost that does not depend on the others.
//!
//! Invariant: a stream waits here only if it has read everything that was dispatched. It leaves with the position
//! before the first batch that concerns it, so it skips only batches that do not.

use super::{
    interest::{Interest, Topic},
    recent_topics::RecentTopics,
};
use std::{
    collections::{BTreeSet, HashMap},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};
use tokio::{
    sync::oneshot,
    time::{Instant, timeout_at},
};

/// The waiting change streams of one node.
#[derive(Default)]
pub(super) struct WaiterIndex(Mutex<IndexState>);

#[derive(Default)]
struct IndexState {
    /// The end of the last dispatched batch. `None` while the feed is not running.
    position: Option<u64>,
    /// The state time of the last dispatched entry.
    time_ms: u64,
    recent_topics: RecentTopics,
    next_id: u64,
    /// Each sender gets the position up to which its stream may skip.
    waiters: HashMap<u64, (Arc<Interest>, oneshot::Sender<u64>)>,
    by_name: WaiterTable,
    by_prefix: WaiterTable,
    by_lease: WaiterTable,
    /// The waiters with a client certificate, under the empty key.
    by_certificate: WaiterTable,
    /// Pairs of [`Interest::due_ms`] and waiter ID.
    by_time: BTreeSet<(u64, u64)>,
}

/// The IDs of the waiters for each key.
#[derive(Default)]
struct WaiterTable(HashMap<Vec<u8>, BTreeSet<u64>>);

/// One stream's registration, removed on drop.
struct Waiter<'i> {
    index: &'i WaiterIndex,
    id: u64,
    receiver: oneshot::Receiver<u64>,
}

impl WaiterIndex {
    /// Waits for a batch that concerns `interest`, or for `until`. Returns the position from which to read on.
    pub(super) async fn wait(&self, position: u64, interest: &Arc<Interest>, until: Instant) -> u64 {
        let Some(mut waiter) = self.register(position, interest) else {
            return position;
        };
        let skipped_position = match timeout_at(until, &mut waiter.receiver).await {
            Ok(result) => result.ok(),
            Err(_) => {
                self.state().wake(waiter.id);
                waiter.receiver.try_recv().ok()
            }
        };
        position.max(skipped_position.unwrap_or(0))
    }

    /// Advances a lagging stream's position over the dispatched batches that do not concern it. Returns whether that is all
    /// of them.
    pub(super) fn skip(&self, position: &mut u64, interest: &Interest) -> bool {
        let state = self.state();
        let Some(end) = state.position.filter(|_| state.time_ms < interest.due_ms) else {
            return false;
        };
        let first_concern = state.recent_topics.first_concern(*position, interest);
        *position = first_concern.unwrap_or(end.max(*position));
        first_concern.is_none()
    }

    /// Wakes the streams that are concerned by the entries from position `after` to `end`, the last of which has
    /// `time_ms`.
    pub(super) fn dispatch<'t>(
        &self,
        (after, end): (u64, u64),
        time_ms: u64,
        topics: impl IntoIterator<Item = Topic<'t>>,
    ) {
        let mut state = self.state();
        // Every stream must report pruned entries.
        if state.position != Some(after) {
            state.wake_all();
            state.recent_topics = RecentTopics::starting_at(after);
        }
        state.time_ms = state.time_ms.max(time_ms);
        let due = state.by_time.range(..=(time_ms, u64::MAX));
        let mut ids: Vec<u64> = due.map(|(_, id)| *id).collect();
        for topic in topics {
            state.recent_topics.push((after, end), topic);
            match topic {
                Topic::Access => state.wake_all(),
                Topic::Lease(lease) => ids.extend(state.by_lease.get(&lease.0)),
                Topic::Certificates => ids.extend(state.by_certificate.get(&[])),
                Topic::Change(name) => {
                    let name = name.as_bytes();
                    ids.extend(state.by_name.get(name));
                    for length in 0..=name.len() {
                        ids.extend(state.by_prefix.get(&name[..length]));
                    }
                }
            }
            // A stream that is removed immediately is not found again for each later entry.
            ids.drain(..).for_each(|id| state.wake(id));
        }
        ids.into_iter().for_each(|id| state.wake(id));
        state.position = Some(end);
    }

    /// Wakes all streams, and lets none wait until the next dispatch.
    pub(super) fn close(&self) {
        let mut state = self.state();
        state.wake_all();
        state.position = None;
        state.recent_topics = RecentTopics::default();
    }

    /// The number of waiting streams.
    pub(super) fn count(&self) -> usize {
        self.state().waiters.len()
    }

    fn register(&self, position: u64, interest: &Arc<Interest>) -> Option<Waiter<'_>> {
        let mut state = self.state();
        if state.position? > position {
            return None;
        }
        let (id, (sender, receiver)) = (state.next_id, oneshot::channel());
        state.next_id += 1;
        state.for_each_key(interest, |table, key| table.insert(key, id));
        state.by_time.insert((interest.due_ms, id));
        state.waiters.insert(id, (interest.clone(), sender));
        Some(Waiter {
            index: self,
            id,
            receiver,
        })
    }

    fn state(&self) -> MutexGuard<'_, IndexState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl IndexState {
    /// Removes a waiter, if it still exists, and sends it the current position.
    fn wake(&mut self, id: u64) {
        let Some((interest, sender)) = self.waiters.remove(&id) else {
            return;
        };
        self.for_each_key(&interest, |table, key| table.remove(key, id));
        self.by_time.remove(&(interest.due_ms, id));
        // The stream may be closing.
        let _ = sender.send(self.position.unwrap_or(0));
    }

    fn wake_all(&mut self) {
        let ids: Vec<u64> = self.waiters.keys().copied().collect();
        ids.into_iter().for_each(|id| self.wake(id));
    }

    fn for_each_key(&mut self, interest: &Interest, visit: impl Fn(&mut WaiterTable, &[u8])) {
        for pattern in &interest.patterns {
            match pattern.split_once('*') {
                Some((prefix, _)) => visit(&mut self.by_prefix, prefix.as_bytes()),
                None => visit(&mut self.by_name, pattern.as_bytes()),
            }
        }
        for lease in &interest.leases {
            visit(&mut self.by_lease, lease.0.as_slice());
        }
        if interest.has_certificate {
            visit(&mut self.by_certificate, &[]);
        }
    }
}

impl WaiterTable {
    fn get(&self, key: &[u8]) -> impl Iterator<Item = u64> {
        self.0.get(key).into_iter().flatten().copied()
    }

    fn insert(&mut self, key: &[u8], id: u64) {
        self.0.entry(key.to_vec()).or_default().insert(id);
    }

    fn remove(&mut self, key: &[u8], id: u64) {
        if let Some(ids) = self.0.get_mut(key) {
            ids.remove(&id);
            if ids.is_empty() {
                self.0.remove(key);
            }
        }
    }
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        self.index.state().wake(self.id);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use conclave_cluster::model::LeaseId;

    const LEASE: LeaseId = LeaseId([1; 16]);

    /// An index at position 10.
    fn running_index() -> WaiterIndex {
        let index = WaiterIndex::default();
        index.dispatch((10, 10), 0, None);
        index
    }

    fn interest(pattern: &str) -> Arc<Interest> {
        Arc::new(Interest {
            patterns: vec![pattern.to_owned()],
            leases: vec![LEASE],
            has_certificate: true,
            due_ms: 1_000,
        })
    }

    #[test]
    fn a_change_wakes_only_the_streams_with_its_name_or_a_prefix() {
        let index = running_index();
        let cases = [
            ("app/db", true),
            ("app/*", true),
            ("app/db*", true),
            ("a*/db", true),
            ("*", true),
            ("app", false),
            ("app/db2", false),
            ("app/db/*", false),
            ("web/*", false),
        ];
        let mut waiters = cases.map(|(pattern, _)| index.register(10, &interest(pattern)).unwrap());
        index.dispatch((10, 12), 0, [Topic::Change("app/db"), Topic::Change("app/db")]);
        for (waiter, (pattern, is_woken)) in waiters.iter_mut().zip(cases) {
            assert_eq!(
                waiter.receiver.try_recv().ok(),
                is_woken.then_some(10),
                "{pattern}"
            );
        }
        drop(waiters);
        let state = index.state();
        assert!(state.waiters.is_empty() && state.by_time.is_empty());
        assert!(state.by_name.0.is_empty() && state.by_prefix.0.is_empty() && state.by_lease.0.is_empty());
        assert!(state.by_certificate.0.is_empty());
    }

    #[test]
    fn a_possible_revocation_or_a_gap_wakes_a_stream_at_the_position_before_it() {
        for (after, time_ms, topic) in [
            (15, 999, Some(Topic::Access)),
            (15, 999, Some(Topic::Lease(LEASE))),
            (15, 999, Some(Topic::Certificates)),
            (15, 1_000, None),
            (17, 999, None),
        ] {
            let index = running_index();
            let mut waiter = index.register(10, &interest("app")).unwrap();
            index.dispatch((10, 15), 999, [Topic::Lease(LeaseId([2; 16]))]);
            assert_eq!(index.count(), 1);
            index.dispatch((after, 20), time_ms, topic);
            assert_eq!(waiter.receiver.try_recv().ok(), Some(15));
        }
    }

    #[test]
    fn a_stream_waits_only_if_it_has_caught_up_with_a_running_feed() {
        let (index, interest) = (running_index(), interest("app"));
        assert!(index.register(9, &interest).is_none());
        let mut waiter = index.register(11, &interest).unwrap();
        index.close();
        assert!(waiter.receiver.try_recv().is_ok());
        assert!(index.register(11, &interest).is_none());
    }

    #[test]
    fn a_lagging_stream_skips_to_the_first_batch_that_concerns_it() {
        let index = running_index();
        let skip = |mut position: u64, pattern: &str| {
            let is_current = index.skip(&mut position, &interest(pattern));
            (position, is_current)
        };
        index.dispatch((10, 15), 0, [Topic::Lease(LeaseId([2; 16]))]);
        index.dispatch((15, 20), 0, [Topic::Change("app/db")]);
        index.dispatch((20, 25), 0, None);
        assert_eq!(skip(10, "web"), (25, true));
        assert_eq!(skip(30, "web"), (30, true));
        assert_eq!(skip(9, "web"), (9, false));
        assert_eq!(skip(10, "app/*"), (15, false));
        assert_eq!(skip(17, "app/db"), (17, false));
        assert_eq!(skip(20, "app/db"), (25, true));
        for (after, topic) in [
            (25, Topic::Access),
            (26, Topic::Lease(LEASE)),
            (27, Topic::Certificates),
        ] {
            index.dispatch((after, after + 1), 0, [topic]);
            assert_eq!(skip(after, "web"), (after, false));
        }
        index.dispatch((40, 45), 0, None);
        assert_eq!(skip(28, "web"), (28, false), "entries were pruned");
        assert_eq!(skip(40, "web"), (45, true));
        index.dispatch((45, 50), 1_000, None);
        assert_eq!(skip(45, "web"), (45, false), "its check is due");
        index.close();
        assert_eq!(skip(50, "web"), (50, false));
    }

    #[tokio::test(start_paused = true)]
    async fn a_timeout_returns_the_position_after_the_skipped_entries() {
        let (index, interest) = (running_index(), interest("app"));
        let until = Instant::now() + std::time::Duration::from_secs(15);
        let mut wait = std::pin::pin!(index.wait(10, &interest, until));
        assert!(futures::FutureExt::now_or_never(wait.as_mut()).is_none());
        index.dispatch((10, 15), 0, [Topic::Change("web")]);
        assert_eq!(wait.await, 15);
        assert_eq!(index.wait(20, &interest, until).await, 20);
        assert_eq!(index.count(), 0);
    }
}

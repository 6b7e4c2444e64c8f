//! The linearizability checker (Herlihy and Wing, *Linearizability*, 1990). For each secret, it searches for
//! an order of operations that respects real time and in which every response matches setec's semantics.
//!
//! The algorithm is Wing and Gong's with Lowe's improvements (*Testing for linearizability*, 2017).
//! Operations take effect as late as possible, when the first one that needs them returns. Configurations (a
//! state and the operations that took effect) are memoized. Secrets are checked separately, which is sound
//! because linearizability is a local property.
//!
//! A write with an unknown outcome may take effect at any time after its invocation, or never. A read with an
//! unknown outcome is ignored.

use crate::{
    history::{Call, NodeResponse, Operation, Outcome},
    model::Secret,
};
use std::collections::{BTreeMap, HashSet};

/// One operation on one secret.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Entry {
    /// The operation's index in the history.
    pub id: usize,
    pub call: Call,
    /// The earliest time at which it can have taken effect.
    pub from_ns: u64,
    /// The completion time and the response. `None` if the outcome is unknown.
    pub until: Option<(u64, NodeResponse)>,
}

/// The result of a search.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum SearchOutcome {
    Linearizable,
    /// No valid order remained when this operation returned.
    Stuck {
        /// The operation's index in the history.
        id: usize,
        /// Some states that the secret could have had just before.
        states: Vec<Secret>,
    },
    /// The search exceeded its limits.
    GaveUp,
}

/// The maximum number of configurations searched per secret.
pub const MAX_CONFIGURATIONS: usize = 4_000_000;

/// Splits a history by secret. A listing counts as an `info` on every secret that its workload ever named. A
/// 304 may reflect a state that is up to `stale_ns` old, and is dropped if `stale_ns` is `None`. Workloads
/// that use Scaleway's API are dropped, because their secrets are renamed or used up.
pub fn entries(history: &[Operation], stale_ns: Option<u64>) -> BTreeMap<String, Vec<Entry>> {
    let is_by_key = |operation: &&Operation| matches!(operation.call, Call::ByKey(_));
    let by_key = history.iter().filter(is_by_key);
    let by_key: HashSet<&str> = by_key.map(|operation| operation.workload.as_str()).collect();
    let is_of_register = |operation: &&Operation| !by_key.contains(operation.workload.as_str());
    let history: Vec<&Operation> = history.iter().filter(is_of_register).collect();
    let mut named: BTreeMap<&str, HashSet<&str>> = BTreeMap::new();
    for operation in &history {
        if let Some(secret) = &operation.secret {
            named.entry(&operation.workload).or_default().insert(secret);
        }
    }
    let mut entries: BTreeMap<String, Vec<Entry>> = BTreeMap::new();
    let mut add = |secret: &str, entry: Entry| entries.entry(secret.to_owned()).or_default().push(entry);
    for operation in history {
        let entry = |call: &Call, from_ns: u64, response: Option<NodeResponse>| Entry {
            id: operation.id,
            call: call.clone(),
            from_ns,
            until: operation.completed_ns.zip(response),
        };
        match (&operation.secret, &operation.outcome) {
            (_, Outcome::Fail { .. })
            | (
                _,
                Outcome::Ok {
                    answer: NodeResponse::Denied,
                },
            ) => {}
            (Some(secret), Outcome::Info { .. }) if operation.call.is_write() => {
                add(secret, entry(&operation.call, operation.invoked_ns, None));
            }
            (_, Outcome::Info { .. }) => {}
            (
                Some(secret),
                Outcome::Ok {
                    answer: NodeResponse::NotModified,
                },
            ) => {
                if let Some(stale_ns) = stale_ns {
                    let from_ns = operation.invoked_ns.saturating_sub(stale_ns);
                    add(
                        secret,
                        entry(&operation.call, from_ns, Some(NodeResponse::NotModified)),
                    );
                }
            }
            (Some(secret), Outcome::Ok { answer }) => {
                add(
                    secret,
                    entry(&operation.call, operation.invoked_ns, Some(answer.clone())),
                );
            }
            (
                None,
                Outcome::Ok {
                    answer: NodeResponse::Listing { secrets },
                },
            ) => {
                for secret in named.get(operation.workload.as_str()).into_iter().flatten() {
                    let listed = secrets.iter().find(|listed| listed.name == *secret);
                    let seen = listed.map_or(NodeResponse::NotFound, |listed| NodeResponse::Versions {
                        versions: listed.versions.clone(),
                        active: listed.active,
                    });
                    add(secret, entry(&Call::Info, operation.invoked_ns, Some(seen)));
                }
            }
            (None, Outcome::Ok { .. }) => {}
        }
    }
    entries
}

/// Searches for a linearization of one secret's operations.
pub fn search(entries: &[Entry]) -> SearchOutcome {
    search_within(entries, MAX_CONFIGURATIONS)
}

/// A possible state of the secret, with the slots of the pending operations that have taken effect.
#[derive(Clone, PartialEq, Eq, Hash)]
struct Configuration {
    effective: Slots,
    state: Secret,
}

/// A set of slots.
#[derive(Clone, PartialEq, Eq, Hash, Default)]
struct Slots([u64; Slots::WORDS]);

impl Slots {
    const WORDS: usize = 6;
    /// The maximum number of pending operations. It is large because a 304 stays pending for the whole
    /// staleness bound.
    const COUNT: usize = 64 * Self::WORDS;

    fn contains(&self, slot: usize) -> bool {
        self.0[slot / 64] & (1 << (slot % 64)) != 0
    }

    fn with(&self, slot: usize) -> Self {
        let mut with = self.clone();
        with.insert(slot);
        with
    }

    fn insert(&mut self, slot: usize) {
        self.0[slot / 64] |= 1 << (slot % 64);
    }

    fn remove(&mut self, slot: usize) {
        self.0[slot / 64] &= !(1 << (slot % 64));
    }
}

/// Operations that were invoked and have not returned, each in a slot of [`Configuration::effective`].
#[derive(Default)]
struct PendingOperations<'a> {
    slots: Vec<Option<&'a Entry>>,
}

fn search_within(entries: &[Entry], most: usize) -> SearchOutcome {
    let mut events: Vec<(u64, bool, &Entry)> = Vec::new();
    for entry in entries {
        events.push((entry.from_ns, false, entry));
        if let Some((until_ns, _)) = &entry.until {
            events.push((*until_ns, true, entry));
        }
    }
    // On a tie, invocations come before responses, so the operations count as concurrent.
    events.sort_by_key(|(time_ns, returns, entry)| (*time_ns, *returns, entry.id));
    let mut pending = PendingOperations::default();
    let mut configurations = HashSet::from([Configuration {
        effective: Slots::default(),
        state: Secret::default(),
    }]);
    let mut searched = 0;
    for (_, returns, entry) in events {
        if !returns {
            if !pending.add(entry) {
                return SearchOutcome::GaveUp;
            }
            continue;
        }
        let slot = pending.slot(entry);
        let Some(next) = pending.configurations_after(slot, &configurations, &mut searched, most) else {
            return SearchOutcome::GaveUp;
        };
        if next.is_empty() {
            let mut states: Vec<Secret> = configurations
                .into_iter()
                .map(|configuration| configuration.state)
                .collect();
            states.truncate(SHOWN_STATES);
            return SearchOutcome::Stuck { id: entry.id, states };
        }
        pending.slots[slot] = None;
        configurations = next;
    }
    SearchOutcome::Linearizable
}

const SHOWN_STATES: usize = 4;

impl<'a> PendingOperations<'a> {
    /// Assigns a slot. Returns false if too many operations are pending.
    fn add(&mut self, entry: &'a Entry) -> bool {
        let free = self.slots.iter().position(Option::is_none);
        match free {
            Some(slot) => self.slots[slot] = Some(entry),
            None => self.slots.push(Some(entry)),
        }
        self.slots.len() <= Slots::COUNT
    }

    fn slot(&self, entry: &Entry) -> usize {
        let is_it = |slot: &Option<&Entry>| slot.is_some_and(|pending| std::ptr::eq(pending, entry));
        self.slots
            .iter()
            .position(is_it)
            .expect("it was invoked before it returned")
    }

    /// Returns every configuration that is possible once the operation in `slot` has returned, with that slot
    /// cleared. Returns `None` if the search limit is exceeded.
    fn configurations_after(
        &self,
        slot: usize,
        before: &HashSet<Configuration>,
        searched: &mut usize,
        most: usize,
    ) -> Option<HashSet<Configuration>> {
        let mut after = HashSet::new();
        let mut seen = HashSet::new();
        let mut open: Vec<Configuration> = before.iter().cloned().collect();
        while let Some(mut configuration) = open.pop() {
            self.apply_matching_reads(&mut configuration);
            if configuration.effective.contains(slot) {
                configuration.effective.remove(slot);
                after.insert(configuration);
                continue;
            }
            if !seen.insert(configuration.clone()) {
                continue;
            }
            *searched += 1;
            if *searched > most {
                return None;
            }
            for (position, entry) in self.slots.iter().enumerate() {
                let Some(entry) = entry.filter(|_| !configuration.effective.contains(position)) else {
                    continue;
                };
                let (response, next) = configuration.state.apply(&entry.call);
                let possible = match &entry.until {
                    Some((_, seen)) => *seen == response,
                    // A write of unknown outcome that changes nothing is the same as one that never happened.
                    None => next.is_some(),
                };
                if possible {
                    open.push(Configuration {
                        effective: configuration.effective.with(position),
                        state: next.unwrap_or_else(|| configuration.state.clone()),
                    });
                }
            }
        }
        Some(after)
    }

    /// Applies every pending read whose response matches the state. That never rules out a valid order. The
    /// same is not true of a write that is a no-op now, because it may be needed later.
    fn apply_matching_reads(&self, configuration: &mut Configuration) {
        for (position, entry) in self.slots.iter().enumerate() {
            if let Some(entry) = entry
                && !entry.call.is_write()
                && let Some((_, seen)) = &entry.until
                && configuration.state.apply(&entry.call).0 == *seen
            {
                configuration.effective.insert(position);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(id: usize, call: Call, from_ns: u64, until: Option<(u64, NodeResponse)>) -> Entry {
        Entry {
            id,
            call,
            from_ns,
            until,
        }
    }

    fn put(value: u64) -> Call {
        Call::Put { value }
    }

    fn version(at: u64, version: u32) -> Option<(u64, NodeResponse)> {
        Some((at, NodeResponse::Version { version }))
    }

    fn value(at: u64, version: u32, value: u64) -> Option<(u64, NodeResponse)> {
        Some((at, NodeResponse::Value { version, value }))
    }

    #[test]
    fn a_linearizable_history_is_accepted() {
        let history = [
            entry(0, put(7), 0, version(10, 1)),
            entry(1, put(8), 2, version(8, 2)),
            entry(2, Call::Get, 5, value(9, 1, 7)),
            entry(
                3,
                Call::Activate { version: 2 },
                11,
                Some((15, NodeResponse::Done)),
            ),
            entry(4, Call::Get, 12, value(20, 1, 7)),
            entry(5, Call::Get, 12, value(20, 2, 8)),
        ];
        assert_eq!(search(&history), SearchOutcome::Linearizable);
    }

    #[test]
    fn an_acknowledged_write_that_is_not_seen_later_is_caught() {
        let lost = [
            entry(0, put(7), 0, version(1, 1)),
            entry(1, Call::Get, 2, Some((3, NodeResponse::NotFound))),
        ];
        let states = vec![Secret::default().apply(&put(7)).1.expect("it was stored")];
        assert_eq!(search(&lost), SearchOutcome::Stuck { id: 1, states });
    }

    #[test]
    fn a_write_that_changes_nothing_now_may_be_needed_later() {
        let activate = |version| Call::Activate { version };
        let history = [
            entry(0, put(7), 0, version(1, 1)),
            entry(1, put(8), 2, version(3, 2)),
            entry(2, activate(1), 4, Some((20, NodeResponse::Done))),
            entry(3, activate(2), 4, Some((9, NodeResponse::Done))),
            entry(4, Call::Get, 5, value(10, 2, 8)),
            entry(5, Call::Get, 30, value(31, 1, 7)),
        ];
        assert_eq!(search(&history), SearchOutcome::Linearizable);
    }

    #[test]
    fn a_stale_read_and_a_read_that_goes_back_are_caught() {
        let activated = entry(2, Call::Activate { version: 2 }, 4, Some((9, NodeResponse::Done)));
        let first = [
            entry(0, put(7), 0, version(1, 1)),
            entry(1, put(8), 2, version(3, 2)),
        ];
        let mut stale = first.to_vec();
        stale.extend([activated.clone(), entry(3, Call::Get, 10, value(11, 1, 7))]);
        assert!(matches!(search(&stale), SearchOutcome::Stuck { id: 3, .. }));
        let mut back = first.to_vec();
        back.extend([
            activated,
            entry(3, Call::Get, 5, value(6, 2, 8)),
            entry(4, Call::Get, 7, value(8, 1, 7)),
        ]);
        assert!(matches!(search(&back), SearchOutcome::Stuck { id: 4, .. }));
    }

    #[test]
    fn a_write_of_unknown_outcome_may_come_late_or_never_but_not_twice() {
        let unknown = entry(1, put(8), 2, None);
        let first = entry(0, put(7), 0, version(1, 1));
        let never = entry(2, put(9), 30, version(31, 2));
        let late = entry(2, put(9), 30, version(31, 3));
        assert_eq!(
            search(&[first.clone(), unknown.clone(), never]),
            SearchOutcome::Linearizable
        );
        assert_eq!(
            search(&[first.clone(), unknown.clone(), late]),
            SearchOutcome::Linearizable
        );
        let versions = |at, versions: &[u32]| {
            let (versions, active) = (versions.to_vec(), 1);
            Some((at, NodeResponse::Versions { versions, active }))
        };
        let twice = entry(2, Call::Info, 30, versions(31, &[1, 2, 3]));
        assert!(matches!(
            search(&[first.clone(), unknown.clone(), twice]),
            SearchOutcome::Stuck { id: 2, .. }
        ));
        let gone_again = [
            first,
            unknown,
            entry(2, Call::Info, 30, versions(31, &[1, 2])),
            entry(3, Call::Info, 32, versions(33, &[1])),
        ];
        assert!(matches!(search(&gone_again), SearchOutcome::Stuck { id: 3, .. }));
    }

    #[test]
    fn a_not_modified_may_be_as_old_as_the_bound_and_no_older() {
        let operation = |id, call: Call, invoked_ns, completed_ns, response| Operation {
            id,
            process: 0,
            principal: String::new(),
            workload: "polling".to_owned(),
            node: 0,
            secret: Some("a".to_owned()),
            call,
            invoked_ns,
            completed_ns: Some(completed_ns),
            outcome: Outcome::Ok { answer: response },
            request_id: None,
        };
        let history = [
            operation(0, put(7), 0, 1, NodeResponse::Version { version: 1 }),
            operation(1, put(8), 2, 3, NodeResponse::Version { version: 2 }),
            operation(2, Call::Activate { version: 2 }, 10, 20, NodeResponse::Done),
            operation(3, Call::Poll { version: 1 }, 30, 40, NodeResponse::NotModified),
        ];
        let within = |stale_ns| search(&entries(&history, stale_ns)["a"]);
        assert_eq!(within(Some(10)), SearchOutcome::Linearizable);
        assert!(matches!(within(Some(9)), SearchOutcome::Stuck { id: 3, .. }));
        assert_eq!(within(None), SearchOutcome::Linearizable);
    }

    #[test]
    fn a_listing_counts_as_an_info_on_each_secret() {
        let operation = |id, secret: Option<&str>, call: Call, at, response| Operation {
            id,
            process: 0,
            principal: String::new(),
            workload: "list".to_owned(),
            node: 0,
            secret: secret.map(str::to_owned),
            call,
            invoked_ns: at,
            completed_ns: Some(at + 1),
            outcome: Outcome::Ok { answer: response },
            request_id: None,
        };
        let listed = |name: &str| crate::history::ListedSecret {
            name: name.to_owned(),
            versions: vec![1],
            active: 1,
        };
        let stored = NodeResponse::Version { version: 1 };
        let mut history = vec![
            operation(0, Some("a"), put(7), 0, stored.clone()),
            operation(1, Some("b"), put(8), 2, stored),
            operation(
                2,
                None,
                Call::List,
                4,
                NodeResponse::Listing {
                    secrets: vec![listed("a"), listed("b")],
                },
            ),
        ];
        let wrong = |history: &[Operation]| {
            let by_secret = entries(history, None);
            by_secret
                .values()
                .filter(|entries| search(entries) != SearchOutcome::Linearizable)
                .count()
        };
        assert_eq!(wrong(&history), 0);
        history.push(operation(
            3,
            None,
            Call::List,
            6,
            NodeResponse::Listing {
                secrets: vec![listed("a")],
            },
        ));
        assert_eq!(wrong(&history), 1);
    }

    #[test]
    fn a_search_that_is_too_wide_is_abandoned() {
        let unknown = (0..20).zip(0..).map(|(id, value)| entry(id, put(value), 0, None));
        let seen = Some((
            90,
            NodeResponse::Versions {
                versions: vec![1, 2, 3],
                active: 3,
            },
        ));
        let history: Vec<Entry> = unknown.chain([entry(20, Call::Info, 80, seen)]).collect();
        assert_eq!(search_within(&history, 1_000), SearchOutcome::GaveUp);
    }
}

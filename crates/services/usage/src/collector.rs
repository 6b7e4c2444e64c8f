//! This node's recent reads and polls, in bounded memory.
//!
//! An entry outlives the write that stores it, so a repeated poll costs one hash and one lock, and allocates nothing.
//! When a shard fills up, it first stops recording callers. Only after that does it lose observations.

use crate::metric_definitions;
use conclave_cluster::model::SecretId;
use conclave_identity::Caller;
use conclave_proto::identity::AuditIdentity;
use conclave_types::grants::Principal;
use std::{
    collections::HashMap,
    hash::{BuildHasher, RandomState},
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
};

const SHARDS: usize = 64;
/// The capacity of a shard. It fits a hash table of 8,192 slots.
const ENTRIES_MAX: usize = 7_000;
/// The size of a shard from which new entries have no caller.
const NAMED_ENTRIES_MAX: usize = 3_500;
/// The size of a shard from which it is written early, and then emptied.
const CROWDED_ENTRIES: usize = 2_500;

/// One read or unchanged poll.
pub(crate) struct Access<'a> {
    /// The secret's ID for a read, and the HMAC of its namespace, store and name for a poll, which does not look up
    /// the ID. Under one name, a version number never refers to two secrets (rule 10).
    pub subject: [u8; 16],
    pub caller: &'a Caller,
    pub version: u32,
    pub is_poll: bool,
    pub time_ms: u64,
}

/// The latest access of one kind by one caller to one version.
#[derive(Clone)]
pub(crate) struct Observation {
    pub secret: SecretId,
    /// `None` if there was no room for it, or the node was sealed.
    pub principal: Option<Principal>,
    pub identity: Option<Arc<AuditIdentity>>,
    pub version: u32,
    pub is_poll: bool,
    pub time_ms: u64,
}

pub(crate) struct Collector {
    hasher: RandomState,
    shards: [Mutex<Shard>; SHARDS],
    /// The state time of the last lost observation; 0 if there is none.
    lost_until_ms: AtomicU64,
}

#[derive(Default)]
struct Shard {
    /// By a 64-bit hash with a random key, which callers cannot make collide.
    entries: HashMap<u64, Entry>,
    /// Incremented by each batch.
    generation: u64,
    /// Entries of earlier generations are stored.
    first_unstored: u64,
    /// The caller of the newest named entry. A shard fills up when few callers read many secrets.
    last_caller: Option<Arc<EntryCaller>>,
}

struct EntryCaller {
    principal: Principal,
    identity: Option<Arc<AuditIdentity>>,
}

/// An [`Observation`] in a smaller form, because there can be hundreds of thousands.
struct Entry {
    secret: SecretId,
    caller: Option<Arc<EntryCaller>>,
    version: u32,
    is_poll: bool,
    time_ms: u64,
    /// The shard's generation at the last access.
    generation: u64,
}

enum Lookup {
    Updated,
    Vacant,
    Full,
}

impl Collector {
    pub(crate) fn new() -> Self {
        Self {
            hasher: RandomState::new(),
            shards: std::array::from_fn(|_| Mutex::default()),
            lost_until_ms: AtomicU64::new(0),
        }
    }

    /// Records an access. `find_secret` is called only for a new entry, and without a lock.
    pub(crate) fn record(&self, access: &Access<'_>, find_secret: &dyn Fn() -> Option<SecretId>) {
        for (caller, limit) in [(Some(access.caller), NAMED_ENTRIES_MAX), (None, ENTRIES_MAX)] {
            let name = caller.map(|caller| caller.principal.as_str());
            let key = self.hasher.hash_one((access.subject, access.version, name));
            let lookup = self.shard(key).update(key, access.time_ms, limit);
            match lookup {
                Lookup::Updated => return,
                Lookup::Full => continue,
                Lookup::Vacant => {}
            }
            let Some(secret) = find_secret() else { break };
            let mut shard = self.shard(key);
            let entry = Entry {
                secret,
                caller: caller.map(|caller| shard.entry_caller(caller)),
                version: access.version,
                is_poll: access.is_poll,
                time_ms: access.time_ms,
                generation: shard.generation,
            };
            shard.entries.insert(key, entry);
            return;
        }
        self.lost_until_ms.fetch_max(access.time_ms, Ordering::Relaxed);
        metric_definitions::count_lost_observation();
    }

    pub(crate) fn lost_until_ms(&self) -> u64 {
        self.lost_until_ms.load(Ordering::Relaxed)
    }

    pub(crate) fn is_crowded(&self) -> bool {
        self.each_shard()
            .any(|shard| shard.entries.len() >= CROWDED_ENTRIES)
    }

    /// The observations that are not stored yet, ordered by secret.
    pub(crate) fn pending(&self) -> Vec<Observation> {
        self.collect(0)
    }

    /// Like [`Self::pending`], for a write. The observations stay pending until [`Self::finish_batch`]. Only one
    /// batch may be in progress.
    pub(crate) fn begin_batch(&self) -> Vec<Observation> {
        self.collect(1)
    }

    /// Marks the last batch as stored, and drops the entries that have not been used since the batch before it.
    pub(crate) fn finish_batch(&self) {
        for mut shard in self.each_shard() {
            let is_crowded = shard.entries.len() >= CROWDED_ENTRIES;
            let oldest = if is_crowded {
                shard.generation
            } else {
                shard.first_unstored
            };
            shard.entries.retain(|_, entry| entry.generation >= oldest);
            if is_crowded {
                shard.entries.shrink_to_fit();
            }
            shard.first_unstored = shard.generation;
            shard.last_caller = None;
        }
    }

    /// Drops the callers, which are plaintext. Which secrets were used is still stored after the node is unsealed.
    pub(crate) fn forget_callers(&self) {
        for mut shard in self.each_shard() {
            shard.last_caller = None;
            for (key, mut entry) in std::mem::take(&mut shard.entries) {
                // A new key, so that the caller's next access creates an entry with its name.
                let key = match entry.caller.take() {
                    Some(_) => self.hasher.hash_one((key, entry.generation, entry.time_ms)),
                    None => key,
                };
                if entry.generation >= shard.first_unstored {
                    shard.entries.insert(key, entry);
                }
            }
        }
    }

    fn collect(&self, generation_step: u64) -> Vec<Observation> {
        let mut observations = Vec::new();
        for mut shard in self.each_shard() {
            shard.generation += generation_step;
            let first_unstored = shard.first_unstored;
            let pending_entries = shard
                .entries
                .values()
                .filter(|entry| entry.generation >= first_unstored);
            observations.extend(pending_entries.map(Entry::observation));
        }
        observations.sort_unstable_by_key(|observation| (observation.secret, observation.time_ms));
        observations
    }

    fn shard(&self, key: u64) -> MutexGuard<'_, Shard> {
        lock(&self.shards[(key % SHARDS as u64) as usize])
    }

    fn each_shard(&self) -> impl Iterator<Item = MutexGuard<'_, Shard>> {
        self.shards.iter().map(lock)
    }
}

impl Entry {
    fn observation(&self) -> Observation {
        let caller = self.caller.as_deref();
        Observation {
            secret: self.secret,
            principal: caller.map(|caller| caller.principal.clone()),
            identity: caller.and_then(|caller| caller.identity.clone()),
            version: self.version,
            is_poll: self.is_poll,
            time_ms: self.time_ms,
        }
    }
}

impl Shard {
    /// The caller for a new entry, shared with the previous entry if that has the same.
    fn entry_caller(&mut self, caller: &Caller) -> Arc<EntryCaller> {
        self.last_caller
            .take_if(|last| last.principal != caller.principal || last.identity != caller.identity);
        let new_caller = || {
            Arc::new(EntryCaller {
                principal: caller.principal.clone(),
                identity: caller.identity.clone(),
            })
        };
        self.last_caller.get_or_insert_with(new_caller).clone()
    }

    fn update(&mut self, key: u64, time_ms: u64, limit: usize) -> Lookup {
        if let Some(entry) = self.entries.get_mut(&key) {
            entry.time_ms = entry.time_ms.max(time_ms);
            entry.generation = self.generation;
            Lookup::Updated
        } else if self.entries.len() < limit {
            Lookup::Vacant
        } else {
            Lookup::Full
        }
    }
}

fn lock(shard: &Mutex<Shard>) -> MutexGuard<'_, Shard> {
    shard.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;

    fn poll(caller: &Caller, secret: usize, time_ms: u64) -> Access<'_> {
        Access {
            subject: (secret as u128).to_be_bytes(),
            caller,
            version: 1,
            is_poll: true,
            time_ms,
        }
    }

    fn record(collector: &Collector, access: &Access<'_>) {
        collector.record(access, &|| Some(SecretId(access.subject)));
    }

    fn times(observations: &[Observation]) -> Vec<u64> {
        observations.iter().map(|seen| seen.time_ms).collect()
    }

    #[test]
    fn a_repeated_poll_looks_up_its_secret_once() {
        let (collector, caller) = (Collector::new(), Caller::node_itself("c", "n"));
        let lookups = Cell::new(0);
        for time_ms in 1..=5 {
            collector.record(&poll(&caller, 1, time_ms), &|| {
                lookups.set(lookups.get() + 1);
                Some(SecretId([1; 16]))
            });
            assert_eq!(times(&collector.begin_batch()), [time_ms]);
            collector.finish_batch();
        }
        assert_eq!(lookups.get(), 1);
        assert!(collector.begin_batch().is_empty());
        collector.finish_batch();
        assert!(collector.each_shard().all(|shard| shard.entries.is_empty()));
    }

    #[test]
    fn an_observation_is_pending_until_a_batch_with_it_is_stored() {
        let (collector, caller) = (Collector::new(), Caller::node_itself("c", "n"));
        record(&collector, &poll(&caller, 1, 10));
        record(&collector, &poll(&caller, 2, 20));
        // The first write fails.
        assert_eq!(times(&collector.begin_batch()), [10, 20]);
        assert_eq!(times(&collector.begin_batch()), [10, 20]);
        record(&collector, &poll(&caller, 2, 30));
        collector.finish_batch();
        assert_eq!(times(&collector.pending()), [30]);
    }

    #[test]
    fn a_full_collector_drops_callers_first_and_then_reports_the_loss() {
        let (collector, caller) = (Collector::new(), Caller::node_itself("c", "n"));
        let (named, all) = (SHARDS * NAMED_ENTRIES_MAX, SHARDS * ENTRIES_MAX);
        let fitting = named + named / 4;
        (0..fitting).for_each(|secret| record(&collector, &poll(&caller, secret, 7)));
        let pending = collector.pending();
        assert_eq!((pending.len(), collector.lost_until_ms()), (fitting, 0));
        assert!(pending.iter().filter(|seen| seen.principal.is_some()).count() <= named);

        (fitting..=all).for_each(|secret| record(&collector, &poll(&caller, secret, 9)));
        assert!(collector.is_crowded() && collector.begin_batch().len() <= all);
        assert_eq!(collector.lost_until_ms(), 9);
        collector.finish_batch();
        assert!(!collector.is_crowded());
    }

    #[test]
    fn each_entry_has_its_own_caller_and_sealing_drops_all() {
        let collector = Collector::new();
        let mut callers = ["a", "b", "b"].map(|node| Caller::node_itself("c", node));
        let identity = Arc::new(AuditIdentity::default());
        callers[2].identity = Some(identity.clone());
        // The time tells which caller it was.
        let caller_at = |time_ms: u64| &callers[time_ms as usize % callers.len()];
        for secret in 0..SHARDS * 16 {
            record(&collector, &poll(caller_at(secret as u64), secret, secret as u64));
        }
        for observation in collector.pending() {
            let caller = caller_at(observation.time_ms);
            assert!(observation.principal.as_ref() == Some(&caller.principal));
            assert_eq!(observation.identity, caller.identity);
        }
        collector.forget_callers();
        drop(callers);
        assert_eq!(Arc::strong_count(&identity), 1);
    }

    #[test]
    fn sealing_forgets_the_caller_but_not_the_use() {
        let (collector, caller) = (Collector::new(), Caller::node_itself("c", "n"));
        record(&collector, &poll(&caller, 1, 10));
        collector.forget_callers();
        collector.forget_callers();
        record(&collector, &poll(&caller, 1, 20));
        let pending = collector.pending();
        assert_eq!(times(&pending), [10, 20]);
        assert!(pending[0].principal.is_none() && pending[1].principal.is_some());
    }
}

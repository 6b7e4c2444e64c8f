//! Aggregates the audit entries of repeated, identical metadata reads. Reads are identical if they have the
//! same target (a secret's metadata or a store's listing), principal, address, device and API. The first few
//! get an entry each. The rest are counted and share one entry every ten seconds.
//!
//! Invariant: no read is served before the cluster has logged that this caller read this target from this
//! address. So a read is aggregated only if an identical one was logged within the window. An attacker who
//! uses a stolen certificate from another address gets separate entries.
//!
//! Aggregated entries have a slowly refilling budget, as those of denials do. A caller who repeats one read
//! for days ends up with one entry every five minutes.

use super::{AggregatedEntry, AggregationDecision, EntryAggregator, Subject, aggregated_entries::Budget};
use conclave_cluster::model::{Action, NameKey};
use conclave_identity::{ApiKind, Caller, Decision};
use conclave_types::grants::Principal;
use std::{
    collections::{BTreeMap, btree_map::Entry},
    net::IpAddr,
    sync::Arc,
    time::Duration,
};
use tokio::time::Instant;

/// Counts metadata reads per caller and target.
#[derive(Default)]
pub struct ReadAggregator(BTreeMap<(ReaderIdentity, NameKey), ReadCounter>);

/// The caller's details, without those that change with each connection or request.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct ReaderIdentity {
    principal: Principal,
    device: Option<String>,
    address: IpAddr,
    api: ApiKind,
}

/// Metadata reads that share one audit entry.
pub struct AggregatedRead {
    /// The name key of their target.
    pub place: NameKey,
    /// The caller and the number of reads.
    pub record: AggregatedEntry,
}

struct ReadCounter {
    individual_budget: Budget,
    aggregate_budget: Budget,
    /// When an identical read was last known to be logged. `None` if the next read needs its own entry.
    logged_at: Option<Instant>,
    /// The start of the current window, and the reads counted in it.
    pending: Option<(Instant, AggregatedEntry)>,
}

impl ReadAggregator {
    /// The burst of identical reads that get an entry each. It refills by one every five minutes.
    const INDIVIDUAL_BURST: u32 = 10;
    const WINDOW: Duration = EntryAggregator::WINDOW;

    /// Counts a read, or returns [`AggregationDecision::Record`] if it needs its own entry. In that case, call
    /// [`Self::note_recorded`] after the entry is committed.
    pub fn count(
        &mut self,
        caller: &Caller,
        action: Action,
        (subject, name_key): (Subject<'_>, NameKey),
        now: Instant,
    ) -> AggregationDecision {
        // An external decision point must be able to find each of its decisions in the log.
        let is_decided_elsewhere = |decision: &Arc<Decision>| decision.is_external();
        if caller.decision.as_ref().is_some_and(is_decided_elsewhere) {
            return AggregationDecision::Record;
        }
        let has_room = self.0.len() < EntryAggregator::TRACKED_MAX;
        let counter = match self.0.entry((ReaderIdentity::of(caller), name_key)) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) if has_room => entry.insert(ReadCounter::new(now)),
            Entry::Vacant(_) => return AggregationDecision::Record,
        };
        if counter.individual_budget.take(now) || !counter.is_recorded(now) {
            return AggregationDecision::Record;
        }
        match &mut counter.pending {
            Some((_, record)) => record.add(1, subject),
            none => *none = Some((now, AggregatedEntry::of(caller, action, subject))),
        }
        AggregationDecision::Counted
    }

    /// Notes that the cluster has logged this caller's read of `name_key`.
    pub fn note_recorded(&mut self, caller: &Caller, name_key: NameKey, now: Instant) {
        if let Some(counter) = self.0.get_mut(&(ReaderIdentity::of(caller), name_key)) {
            counter.logged_at = Some(now);
        }
    }

    /// Removes and returns the entries whose windows have ended.
    pub fn take_ended(&mut self, now: Instant) -> Vec<AggregatedRead> {
        let mut reads = Vec::new();
        self.0.retain(|(_, name_key), counter| {
            let record = counter.take_ended(now);
            reads.extend(record.map(|record| AggregatedRead {
                place: *name_key,
                record,
            }));
            !counter.is_idle(now)
        });
        reads
    }

    /// Removes and returns all pending entries, at shutdown.
    pub fn take_all(&mut self) -> Vec<AggregatedRead> {
        let counters = std::mem::take(&mut self.0).into_iter();
        let pending = counters.filter_map(|((_, name_key), counter)| {
            let (_, record) = counter.pending?;
            Some(AggregatedRead {
                place: name_key,
                record,
            })
        });
        pending.collect()
    }

    /// Requeues an entry that could not be written. Until a write succeeds, each read needs its own entry and
    /// fails without one.
    pub fn put_back(&mut self, AggregatedRead { place, record }: AggregatedRead, now: Instant) {
        let key = (ReaderIdentity::of(&record.caller), place);
        let counter = self.0.entry(key).or_insert_with(|| ReadCounter::new(now));
        counter.aggregate_budget.refund();
        counter.logged_at = None;
        match &mut counter.pending {
            Some((_, pending)) => pending.add(record.attempts, record.subject.subject()),
            none => *none = Some((now, record)),
        }
    }

    /// Returns the number of reads that are counted but not yet logged.
    pub fn attempts(&self) -> u64 {
        let pending = self.0.values().filter_map(|counter| counter.pending.as_ref());
        pending.map(|(_, record)| u64::from(record.attempts)).sum()
    }
}

impl ReaderIdentity {
    fn of(caller: &Caller) -> Self {
        Self {
            principal: caller.principal.clone(),
            device: caller.device.clone(),
            address: caller.remote.ip(),
            api: caller.api,
        }
    }
}

impl ReadCounter {
    fn new(now: Instant) -> Self {
        Self {
            individual_budget: Budget::full(ReadAggregator::INDIVIDUAL_BURST, now),
            aggregate_budget: Budget::full(EntryAggregator::AGGREGATED_BURST, now),
            logged_at: None,
            pending: None,
        }
    }

    /// Whether an identical read was logged within the window. The window stays open while reads are pending.
    fn is_recorded(&self, now: Instant) -> bool {
        self.logged_at.is_some_and(|logged_at| {
            self.pending.is_some() || now.saturating_duration_since(logged_at) < ReadAggregator::WINDOW
        })
    }

    fn take_ended(&mut self, now: Instant) -> Option<AggregatedEntry> {
        let (window_start, _) = self.pending.as_ref()?;
        let has_ended = now.saturating_duration_since(*window_start) >= ReadAggregator::WINDOW;
        if !has_ended || !self.aggregate_budget.take(now) {
            return None;
        }
        // The next window starts now, and this aggregated entry serves as its logged read.
        self.logged_at = self.logged_at.map(|_| now);
        self.pending.take().map(|(_, record)| record)
    }

    /// Whether this state equals a new one, so that it can be dropped.
    fn is_idle(&mut self, now: Instant) -> bool {
        !self.is_recorded(now)
            && self.pending.is_none()
            && self.individual_budget.is_full(now)
            && self.aggregate_budget.is_full(now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use conclave_identity::Effect;
    use conclave_seal::Keyring;
    use conclave_types::name::FullName;

    /// One caller who reads one secret's metadata.
    struct Alice {
        looks: ReadAggregator,
        caller: Caller,
        name: FullName,
        place: NameKey,
        now: Instant,
    }

    impl Alice {
        fn new() -> Self {
            let name = FullName::setec("app").unwrap();
            Self {
                looks: ReadAggregator::default(),
                caller: Caller {
                    principal: "cn:alice".parse().unwrap(),
                    account: None,
                    device: None,
                    grants: Default::default(),
                    basis: Default::default(),
                    decision: None,
                    asked: None,
                    identity: None,
                    remote: "192.0.2.7:4711".parse().unwrap(),
                    api: ApiKind::Setec,
                    request_id: "r-1".into(),
                    change: None,
                },
                place: Keyring::generate().name_key(&name),
                name,
                now: Instant::now(),
            }
        }

        /// Reads once, and simulates writing the entry if the read needs its own.
        fn read_metadata(&mut self) -> AggregationDecision {
            let subject = (Subject::Secret(&self.name), self.place);
            let verdict = self.looks.count(&self.caller, Action::Info, subject, self.now);
            if verdict == AggregationDecision::Record {
                self.looks.note_recorded(&self.caller, self.place, self.now);
            }
            verdict
        }
    }

    #[test]
    fn a_read_is_aggregated_only_after_an_identical_one_was_logged() {
        let mut alice = Alice::new();
        let alone = (0..100)
            .filter(|_| alice.read_metadata() == AggregationDecision::Record)
            .count();
        assert_eq!(
            (alone as u32, alice.looks.attempts()),
            (ReadAggregator::INDIVIDUAL_BURST, 90)
        );

        // An entry that could not be written is retained, but allows no further read to be aggregated.
        alice.now += ReadAggregator::WINDOW;
        let unwritten = alice.looks.take_ended(alice.now).pop().unwrap();
        assert_eq!(unwritten.record.attempts, 90);
        assert_eq!(
            alice.read_metadata(),
            AggregationDecision::Counted,
            "its record is on its way"
        );
        alice.looks.put_back(unwritten, alice.now);
        assert_eq!(alice.read_metadata(), AggregationDecision::Record);
        assert_eq!(alice.read_metadata(), AggregationDecision::Counted);
        assert_eq!(alice.looks.take_all()[0].record.attempts, 92);
    }

    #[test]
    fn externally_decided_reads_are_never_aggregated() {
        let mut alice = Alice::new();
        let mut decided_by = |who: &str| {
            alice.caller.decision = Some(Arc::new(Decision {
                decided_by: who.to_owned(),
                decision_id: "d-1".to_owned(),
                effect: Effect::Permit,
                obligations: Vec::new(),
                purpose: "read_metadata".to_owned(),
                resource_ref: "openbao+kv2://secret/app".to_owned(),
                subject: "alice".to_owned(),
            }));
            (0..100)
                .filter(|_| alice.read_metadata() == AggregationDecision::Record)
                .count()
        };
        assert_eq!(decided_by("pdp.example"), 100);
        assert_eq!(
            decided_by(Decision::GRANTS),
            ReadAggregator::INDIVIDUAL_BURST as usize
        );
    }

    #[test]
    fn the_same_principal_from_another_source_gets_separate_entries() {
        let mut alice = Alice::new();
        while alice.read_metadata() == AggregationDecision::Record {}
        let hers = alice.caller.clone();
        let elsewhere: [fn(&mut Caller); 3] = [
            |caller| caller.remote = "192.0.2.8:4711".parse().unwrap(),
            |caller| caller.device = Some("another".to_owned()),
            |caller| caller.api = ApiKind::Conclave,
        ];
        for change in elsewhere {
            alice.caller = hers.clone();
            change(&mut alice.caller);
            assert_eq!(alice.read_metadata(), AggregationDecision::Record);
            while alice.read_metadata() == AggregationDecision::Record {}
        }
        // The port changes with each connection, so it is ignored.
        alice.caller = hers;
        alice.caller.remote.set_port(4712);
        assert_eq!(alice.read_metadata(), AggregationDecision::Counted);

        alice.now += ReadAggregator::WINDOW;
        let unwritten = alice.looks.take_ended(alice.now);
        let mut attempts: Vec<u32> = unwritten.iter().map(|look| look.record.attempts).collect();
        attempts.sort_unstable();
        assert_eq!(attempts, [1, 1, 1, 2]);
        // Requeued entries stay separate.
        for look in unwritten {
            alice.looks.put_back(look, alice.now);
        }
        assert_eq!((alice.looks.0.len(), alice.looks.attempts()), (4, 5));
    }

    #[test]
    fn infrequent_reads_get_an_entry_each() {
        let mut alice = Alice::new();
        for _ in 0..100 {
            assert_eq!(alice.read_metadata(), AggregationDecision::Record);
            alice.now += ReadAggregator::WINDOW;
            assert!(alice.looks.take_ended(alice.now).is_empty());
        }
    }

    #[test]
    fn a_day_of_reads_writes_few_entries_with_the_right_count() {
        const SECONDS: u64 = 24 * 60 * 60;
        let mut alice = Alice::new();
        let (mut records, mut looks) = (0, 0);
        for _ in 0..SECONDS {
            for _ in 0..3 {
                if alice.read_metadata() == AggregationDecision::Record {
                    records += 1;
                    looks += 1;
                }
            }
            alice.now += Duration::from_secs(1);
            for shared in alice.looks.take_ended(alice.now) {
                records += 1;
                looks += u64::from(shared.record.attempts);
            }
        }
        assert_eq!(looks + alice.looks.attempts(), 3 * SECONDS);
        assert!(records < 1000, "{records} records");
    }

    #[test]
    fn idle_counters_are_dropped() {
        let mut alice = Alice::new();
        alice.read_metadata();
        alice.now += Duration::from_secs(600);
        assert!(alice.looks.take_ended(alice.now).is_empty());
        assert!(alice.looks.0.is_empty());
    }
}

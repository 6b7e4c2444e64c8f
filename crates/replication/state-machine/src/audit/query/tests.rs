//! Compares every reader of audit entries with a list in memory, across the upgrade to segments and pruning.

use super::{PageBuilder, READS_PER_PAGE, fill_page};
use crate::{
    apply::{AUDIT_SEGMENTS, tests::fixtures::*},
    audit::AuditFilter,
    command::{
        AuditLimitAction, AuditRetention, AuditedDenial, Command, MetadataRead, Operation, Proposal,
        VersionRef,
    },
    model::{Action, AuditKey, AuditRecord, NameHmac, OutcomeKind},
    state::{Direction, Rows, StateView},
};
use rand::{RngExt, SeedableRng, rngs::SmallRng};
use std::collections::{BTreeMap, BTreeSet};

/// Enough for a page to advance with every condition set, and little enough to cut many pages short.
const FEW_READS: usize = 16;

/// A state machine, and a list of all audit entries that it ever wrote. Their positions are their leaves.
struct ModelledLog {
    bench: TestStateMachine,
    entries: Vec<ModelledEntry>,
}

struct ModelledEntry {
    key: AuditKey,
    record: AuditRecord,
    identities: Option<Vec<NameHmac>>,
}

impl ModelledLog {
    /// An empty log at the last version before segments.
    fn new() -> Self {
        Self {
            bench: TestStateMachine::at_version(AUDIT_SEGMENTS - 1),
            entries: Vec::new(),
        }
    }

    /// Applies one Raft entry, and checks that each stub became one audit entry.
    fn apply(&mut self, commands: &[Command]) {
        let (index, time_ms) = (self.bench.index, self.bench.time_ms);
        let mut stubs = BTreeMap::new();
        let mut proposals: Vec<Proposal> = Vec::new();
        for (position, command) in (0..).zip(commands) {
            proposals.push(self.bench.proposal(&encrypted_at(index - 1, command)));
            for (step, audited) in (0..).zip(&command.steps) {
                let key = AuditKey {
                    index,
                    position,
                    step,
                };
                stubs.extend(audited.audit.clone().map(|stub| (key, stub)));
            }
        }
        self.bench.apply(proposals);
        let from = super::first_key_of_entry(index, Direction::Ascending);
        let view = self.bench.store.view();
        let page = view.audit(&AuditFilter::default(), Some(from), usize::MAX, false);
        for (key, record) in page.unwrap().records {
            assert_eq!((key.index, record.time_ms), (index, time_ms));
            let identities = if record.action == Action::Prune {
                Some(Vec::new())
            } else {
                let stub = stubs.remove(&key).expect("a step wrote the entry");
                assert_eq!((record.action, record.principal), (stub.action, stub.principal));
                assert_eq!(record.sealed, stub.sealed);
                stub.identities
            };
            self.entries.push(ModelledEntry {
                key,
                record,
                identities,
            });
        }
        assert!(stubs.is_empty(), "not audited: {stubs:?}");
    }

    fn pruned_count(&self) -> usize {
        self.entries.len() - self.bench.store.view().meta().audit.records as usize
    }

    /// Runs a random query and returns the number of matches.
    fn check_query(&self, rng: &mut SmallRng) -> usize {
        let (near, other) = (self.random_entry(rng), self.random_entry(rng));
        let filter = random_filter(rng, near, other);
        let direction = pick(rng, &[Direction::Ascending, Direction::Descending]);
        // A cursor need not be the key of an entry.
        let from = rng.random_ratio(1, 3).then(|| AuditKey {
            step: rng.random_range(0..3),
            ..self.random_entry(rng).key
        });
        let is_reached = |key: AuditKey| match direction {
            Direction::Ascending => from.is_none_or(|from| key >= from),
            Direction::Descending => from.is_none_or(|from| key <= from),
        };
        let mut expected: Vec<_> = self.entries[self.pruned_count()..]
            .iter()
            .filter(|entry| is_reached(entry.key) && entry.matches(&filter))
            .map(|entry| (entry.key, entry.record.clone()))
            .collect();
        if direction == Direction::Descending {
            expected.reverse();
        }

        let limit = pick(rng, &[1, 3, 50, usize::MAX]);
        let reads_max = pick(rng, &[FEW_READS, READS_PER_PAGE]);
        let view = self.bench.store.view();
        let (mut records, mut cursor) = (Vec::new(), from);
        loop {
            let mut page = PageBuilder::new(limit, reads_max);
            let next = fill_page(&view, &filter, cursor, direction, &mut page).unwrap();
            assert!(page.records.len() <= limit);
            records.extend(page.records);
            let Some(next) = next else { break };
            assert_ne!(Some(next), cursor, "the page did not advance");
            if reads_max == READS_PER_PAGE {
                assert_eq!(records.len() % limit, 0, "a page is short");
                assert_eq!(expected.get(records.len()).map(|(key, _)| *key), Some(next));
            }
            cursor = Some(next);
        }
        assert_eq!(records, expected, "{filter:?} {direction:?} from {from:?}");
        records.len()
    }

    /// Checks the lookups by key and by leaf, of pruned entries too.
    fn check_lookups(&self) {
        let view = self.bench.store.view();
        let (tree, pruned_count) = (view.audit_tree().unwrap(), self.pruned_count());
        assert_eq!(tree.size(), self.entries.len() as u64);
        for (position, entry) in self.entries.iter().enumerate() {
            let (leaf, key, is_kept) = (position as u64, entry.key, position >= pruned_count);
            let record = view.audit_record(key).unwrap();
            assert_eq!(record.as_ref(), is_kept.then_some(&entry.record));
            assert_eq!(view.audit_record(AuditKey { step: 9, ..key }).unwrap(), None);
            assert_eq!(tree.leaf_of(key).unwrap(), is_kept.then_some(leaf));
            assert_eq!(tree.record_of(leaf).unwrap(), is_kept.then_some(key));
            assert_eq!(tree.entry_of(leaf).unwrap(), is_kept.then_some(key.index));
        }
        let future = super::first_key_of_entry(self.bench.index, Direction::Ascending);
        assert_eq!(view.audit_record(future).unwrap(), None);
        assert_eq!(tree.leaf_of(future).unwrap(), None);
        assert_eq!(tree.record_of(tree.size()).unwrap(), None);
        assert_eq!(tree.entry_of(tree.size()).unwrap(), None);
    }

    /// A remaining or recently pruned entry.
    fn random_entry(&self, rng: &mut SmallRng) -> &ModelledEntry {
        &self.entries[rng.random_range(self.pruned_count().saturating_sub(20)..self.entries.len())]
    }
}

impl ModelledEntry {
    fn matches(&self, filter: &AuditFilter) -> bool {
        let record = &self.record;
        let has_identity = match &self.identities {
            Some(identities) => identities.iter().any(|one| filter.identities.contains(one)),
            None => true,
        };
        filter.since_ms.is_none_or(|since_ms| record.time_ms >= since_ms)
            && filter.until_ms.is_none_or(|until_ms| record.time_ms < until_ms)
            && (filter.identities.is_empty() || has_identity)
            && filter.matches(record)
    }
}

fn pick<T: Copy>(rng: &mut SmallRng, choices: &[T]) -> T {
    choices[rng.random_range(0..choices.len())]
}

/// HMACs with the same first eight bytes have the same index key, so 0 and 1 collide, as do 2 and 3.
fn hmac(number: u8) -> NameHmac {
    let mut bytes = [number / 2; 16];
    bytes[15] = number;
    NameHmac(bytes)
}

fn random_hmacs(rng: &mut SmallRng) -> Vec<NameHmac> {
    let count: u8 = rng.random_range(0..3);
    (0..count).map(|_| hmac(rng.random_range(0..6))).collect()
}

fn denial(name: Option<u8>) -> Operation {
    Operation::Refuse(AuditedDenial {
        place: name.map(name_key),
        version: None,
        attempts: 1,
    })
}

fn random_command(rng: &mut SmallRng) -> Command {
    let step_count: u8 = rng.random_range(1..3);
    let operations = (0..step_count).map(|_| {
        let number: u8 = rng.random_range(1..9);
        match rng.random_range(0..6_u8) {
            0 | 1 => read_secret(at(number), VersionRef::Active),
            2 => Operation::Put(put(number % 4 + 1, 1)),
            3 => denial((number > 1).then_some(number)),
            4 => Operation::Grant(grant(number)),
            _ => Operation::Look(MetadataRead::Other),
        }
    });
    let mut command = steps(operations.collect());
    for stub in command.steps.iter_mut().filter_map(|step| step.audit.as_mut()) {
        stub.principal = hmac(rng.random_range(0..4));
        stub.identities = rng.random_ratio(9, 10).then(|| random_hmacs(rng));
        stub.sealed = ciphertext(rng.random());
    }
    command
}

/// Takes most values from `near`, so that filters with several conditions still have matches.
fn random_filter(rng: &mut SmallRng, near: &ModelledEntry, other: &ModelledEntry) -> AuditFilter {
    let (near, other) = (&near.record, &other.record);
    let mut filter = AuditFilter::default();
    for _ in 0..rng.random_range(0..4_u8) {
        match rng.random_range(0..9_u8) {
            0 => filter.since_ms = Some(near.time_ms + rng.random_range(0..2_u64)),
            1 => filter.until_ms = Some(other.time_ms + rng.random_range(0..2_u64)),
            2 => filter.place = near.place.or(Some(name_key(99))),
            3 => filter.lease = near.lease().or(Some(lease(3))),
            4 => filter.principal = Some(near.principal),
            5 => filter.identities = random_hmacs(rng),
            6 => filter.actions = vec![near.action, other.action],
            7 => filter.outcome = Some(near.outcome),
            _ => filter.outcome = Some(pick(rng, &OutcomeKind::ALL)),
        }
    }
    filter
}

/// The ways in which this view's audit entries are stored.
fn storage_states(view: &StateView) -> Vec<&'static str> {
    let set = view.audit_segments();
    let Some(meta) = set.meta() else {
        return vec!["legacy only"];
    };
    let first_kept = view.meta().audit.pruned_through.map_or(0, |key| key.index + 1);
    let extents: Vec<_> = (0..set.len()).map(|number| *set.get(number).extent()).collect();
    let has_adopted = (0..set.len()).any(|number| set.get(number).is_adopted());
    let states = [
        ("legacy and files", has_adopted && first_kept == 0),
        (
            "partly pruned legacy",
            (1..meta.first_index).contains(&first_kept),
        ),
        ("open", meta.open.is_some()),
        ("closed", meta.closed.is_some()),
        (
            "partly pruned",
            extents
                .iter()
                .any(|extent| extent.first_index < first_kept && first_kept <= extent.last_index),
        ),
        (
            "wholly pruned",
            extents.iter().any(|extent| extent.last_index < first_kept),
        ),
        (
            "dropped",
            extents
                .first()
                .is_some_and(|extent| extent.first_leaf > meta.first_leaf),
        ),
    ];
    states
        .into_iter()
        .filter_map(|(name, holds)| holds.then_some(name))
        .collect()
}

#[test]
fn every_reader_agrees_with_a_list_in_memory() {
    const RAISED_AT: u32 = 25;
    let (mut states, mut matches) = (BTreeSet::new(), 0);
    for seed in 0..2 {
        let (mut rng, mut log) = (SmallRng::seed_from_u64(seed), ModelledLog::new());
        log.apply(&[steps(vec![Operation::SetAuditRetention(AuditRetention {
            limit_bytes: 96 * 1024,
            at_limit: AuditLimitAction::PruneOldest,
        })])]);
        for round in 0..240 {
            log.bench.time_ms += pick(&mut rng, &[0, 0, 1, 700, 6_000]);
            let count: u8 = rng.random_range(0..7);
            let mut commands: Vec<_> = (0..count).map(|_| random_command(&mut rng)).collect();
            commands.push(tick());
            if round == RAISED_AT {
                let version = AUDIT_SEGMENTS;
                commands.push(steps(vec![Operation::RaiseRules { version }]));
                commands.push(random_command(&mut rng));
            }
            log.apply(&commands);
            matches += (0..2).map(|_| log.check_query(&mut rng)).sum::<usize>();
            if round % 30 == 0 || round == RAISED_AT {
                log.check_lookups();
            }
            states.extend(storage_states(&log.bench.store.view()));
        }
    }
    assert_eq!(states.len(), 8, "only these were covered: {states:?}");
    assert!(matches > 10_000, "the filters found only {matches} entries");
}

/// With one read per segment, the budget lasts for far more segments than a state can have.
#[test]
fn a_query_with_one_condition_spends_one_read_per_segment() {
    const SEGMENTS: usize = 40;
    let mut bench = TestStateMachine::with_newest_version();
    let command_of = |number: u8| {
        let mut command = steps(vec![denial(Some(number))]);
        let stub = command.steps[0].audit.as_mut().unwrap();
        (stub.principal, stub.identities) = (hmac(2 * number), Some(vec![hmac(2 * number)]));
        command
    };
    let (mut rare_count, mut round) = (0, 0);
    while bench.store.view().audit_segments().len() < SEGMENTS {
        // An open segment is closed after a day.
        bench.time_ms += 7 * 60 * 60 * 1000;
        let mut proposals: Vec<_> = (1..6).map(|number| bench.proposal(&command_of(number))).collect();
        if round % 10 == 0 {
            proposals.push(bench.proposal(&command_of(77)));
            rare_count += 1;
        }
        bench.apply(proposals);
        round += 1;
        assert!(round < 1_000, "segments are not closed");
    }
    let view = bench.store.view();
    let segments = view.audit_segments().len();
    for (number, expected) in [(3, round), (77, rare_count), (99, 0)] {
        let mut filters = [(); 3].map(|()| AuditFilter::default());
        filters[0].place = Some(name_key(number));
        filters[1].principal = Some(hmac(2 * number));
        filters[2].identities = vec![hmac(2 * number)];
        for (filter, direction) in filters.iter().flat_map(|filter| {
            [Direction::Ascending, Direction::Descending].map(|direction| (filter, direction))
        }) {
            let mut page = PageBuilder::new(usize::MAX, READS_PER_PAGE);
            let next = fill_page(&view, filter, None, direction, &mut page).unwrap();
            assert_eq!((next, page.records.len()), (None, expected), "{filter:?}");
            assert_eq!(page.reads, segments, "{filter:?}");
        }
    }
}

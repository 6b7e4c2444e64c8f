//! Tests of the audit log's storage from state machine version 12: blocks, the life cycle of segments and
//! files, and the raise to that version.

use super::{
    fixtures::*,
    maintenance_limits::{apply_all, limit, metadata_read, rows},
    model::commands,
};
use crate::{
    apply::{
        AUDIT_LIMIT_BYTES_MIN, AUDIT_SEGMENTS,
        audit_segments::{
            HEADS_ENTRIES_MIN, PRUNED_WAIT_MS, SCALE_STEP_BYTES, SEGMENT_BLOCKS, SEGMENT_ENTRIES,
            SEGMENT_JOB_MS, SEGMENT_SPAN_MS, TABLE_JOB_MS,
        },
        maintenance_limits::{LEGACY_MAP_ROWS_PER_ENTRY, SEGMENTS_PER_ENTRY_MAX},
    },
    audit::{
        AuditFilter, PrunedPreimage, TILE_HASHES, leaf_hash, preimage,
        segments::{SegmentsMeta, chain_head},
    },
    command::{AuditLimitAction, AuditRetention, Command, Operation, VersionRef},
    model::{Action, AuditKey, AuditRecord, NameKey},
    state::{AUDIT_TREE_KEY, AuditTreeMeta, Rows, Store, Table},
};
use conclave_raft::state_machine::StateMachine;
use proptest::prelude::*;
use std::{
    collections::{BTreeMap, BTreeSet},
    ops::ControlFlow,
};

const HOUR_MS: u64 = 60 * 60 * 1000;

/// The tables of audit entries from before version 12.
const ROW_TABLES: [Table; 6] = [
    Table::Audit,
    Table::AuditByPlace,
    Table::AuditByPrincipal,
    Table::AuditByKind,
    Table::AuditByLease,
    Table::AuditByIdentity,
];

type AuditEntry = (AuditKey, AuditRecord);

/// The remaining audit entries of the Raft entries from `index` on.
fn entries_from(bench: &TestStateMachine, index: u64) -> Vec<AuditEntry> {
    let (view, mut entries) = (bench.store.view(), Vec::new());
    let mut next = Some(AuditKey {
        index,
        position: 0,
        step: 0,
    });
    while next.is_some() {
        let page = view.audit(&AuditFilter::default(), next, 1_000, false).unwrap();
        entries.extend(page.records);
        next = page.next;
    }
    entries
}

fn segments_meta(bench: &TestStateMachine) -> SegmentsMeta {
    *bench.store.view().audit_segments().meta().unwrap()
}

fn segment_count(bench: &TestStateMachine) -> usize {
    bench.store.view().audit_segments().len()
}

fn tree_meta(bench: &TestStateMachine) -> AuditTreeMeta {
    let tree = bench.store.view().get(Table::Meta, AUDIT_TREE_KEY).unwrap();
    tree.unwrap()
}

fn due_ms(bench: &TestStateMachine) -> Option<u64> {
    bench.store.view().upkeep_due_ms().unwrap()
}

fn raise() -> Command {
    steps(vec![Operation::RaiseRules {
        version: AUDIT_SEGMENTS,
    }])
}

/// Applies one Raft entry with this many audit entries, each about another name key.
fn write_block(bench: &mut TestStateMachine, entries: u64) {
    apply_all(bench, (0..entries as u32).map(metadata_read));
}

/// A state machine at the newest version whose heads are imported.
fn settled() -> TestStateMachine {
    let mut bench = TestStateMachine::with_newest_version();
    bench.settle();
    bench
}

/// A state machine, with every audit entry that it ever wrote.
struct History {
    bench: TestStateMachine,
    written: Vec<AuditEntry>,
}

impl History {
    fn at_version(rules: u32) -> Self {
        Self {
            bench: TestStateMachine::at_version(rules),
            written: Vec::new(),
        }
    }

    fn apply(&mut self, commands: impl IntoIterator<Item = Command>) {
        let index = self.bench.index;
        let commands = commands.into_iter();
        let proposals = commands.map(|command| self.bench.proposal(&command)).collect();
        self.bench.apply(proposals);
        self.written.extend(entries_from(&self.bench, index));
    }

    fn run(&mut self, operation: Operation) {
        self.apply([steps(vec![operation])]);
    }

    /// Like [`TestStateMachine::settle`].
    fn settle(&mut self) {
        let (until_ms, last_index) = (self.bench.time_ms + 2 * HOUR_MS, self.bench.index + 1_000);
        while let Some(due_ms) = due_ms(&self.bench).filter(|due_ms| *due_ms <= until_ms) {
            assert!(self.bench.index < last_index, "maintenance never finishes");
            self.bench.time_ms = self.bench.time_ms.max(due_ms);
            self.apply([tick()]);
        }
    }

    /// Checks the remaining entries, the gaps, the hash chains and the last pruned entries against all that
    /// was written.
    #[track_caller]
    fn check(&self) {
        let (view, remaining) = (self.bench.store.view(), entries_from(&self.bench, 0));
        let (pruned, expected) = self.written.split_at(self.written.len() - remaining.len());
        assert_eq!(remaining, expected);
        let audit = view.meta().audit;
        assert_eq!(audit.records, remaining.len() as u64);
        assert_eq!(audit.pruned_through, pruned.last().map(|(key, _)| *key));
        let gone_until_ms = pruned.last().map_or(0, |(_, record)| record.time_ms);
        assert_eq!(tree_meta(&self.bench).gone_until_ms, gone_until_ms);
        let is_gap = |(_, record): &&AuditEntry| record.action == Action::Prune;
        let gaps = remaining.iter().filter(is_gap);
        assert_eq!(
            gaps.map(|(_, gap)| gap.attempts as usize).sum::<usize>(),
            pruned.iter().filter(|entry| !is_gap(entry)).count()
        );
        let mut heads: BTreeMap<NameKey, (u64, [u8; 32])> = BTreeMap::new();
        let mut last_pruned = BTreeMap::new();
        for (leaf, (key, record)) in self.written.iter().enumerate() {
            let Some(place) = record.place else { continue };
            let head = heads.entry(place).or_default();
            assert_eq!((record.place_count, record.previous_leaf), (head.0 + 1, head.1));
            *head = (record.place_count, leaf_hash(&preimage(*key, record)));
            if leaf < pruned.len() {
                last_pruned.insert(place, PrunedPreimage(preimage(*key, record)));
            }
        }
        for (place, expected) in heads {
            let head = chain_head(&view, place).unwrap().unwrap();
            assert_eq!((head.count, head.last_leaf), expected);
            assert_eq!(
                view.last_pruned(&place).unwrap(),
                last_pruned.get(&place).copied()
            );
        }
        self.bench.scanned_digest();
    }
}

#[test]
fn a_secret_read_writes_no_row_of_its_own() {
    let mut bench = settled();
    bench.put(put(1, 10));
    let shared = [
        Table::Meta,
        Table::Window,
        Table::Digest,
        Table::AuditTree,
        Table::AuditBlock,
    ];
    let others: Vec<Table> = Table::ALL
        .into_iter()
        .filter(|table| !shared.contains(table))
        .collect();
    let (before, blocks) = (pairs_of(&bench.store, &others), rows(&bench, Table::AuditBlock));
    let get = steps(vec![read_secret(at(1), VersionRef::Active)]);
    apply_all(&mut bench, std::iter::repeat_n(get, 20));
    assert_eq!(pairs_of(&bench.store, &others), before);
    assert_eq!(rows(&bench, Table::AuditBlock), blocks + 1);
    assert_eq!(pairs_of(&bench.store, &ROW_TABLES), []);
    assert_eq!(entries_from(&bench, 0).len(), 21);
}

#[test]
fn a_name_key_with_only_audit_entries_is_listed() {
    for mut bench in [TestStateMachine::with_newest_version(), settled()] {
        write_block(&mut bench, 3);
        write_block(&mut bench, 5);
        let audited: BTreeSet<NameKey> = entries_from(&bench, 0)
            .iter()
            .filter_map(|(_, record)| record.place)
            .collect();
        let mut listed = BTreeSet::new();
        let mut add = |place| {
            listed.insert(place);
            Ok(ControlFlow::Continue(()))
        };
        bench.store.view().visit_name_keys(None, &mut add).unwrap();
        assert_eq!((listed.len(), listed), (5, audited));
    }
}

#[test]
fn a_new_cluster_is_not_woken_for_its_empty_import() {
    let bench = TestStateMachine::with_newest_version();
    assert!(!bench.store.view().is_importing_heads());
    assert_eq!(due_ms(&bench), due_ms(&TestStateMachine::at_version(AUDIT_ROWS)));
}

#[test]
fn a_segment_is_closed_by_entries_blocks_bytes_and_age() {
    let by_entries = |bench: &mut TestStateMachine| write_block(bench, SEGMENT_ENTRIES - 1);
    let by_blocks = |bench: &mut TestStateMachine| (1..SEGMENT_BLOCKS).for_each(|_| write_block(bench, 1));
    let by_bytes = |bench: &mut TestStateMachine| {
        let mut large = metadata_read(0);
        large.steps[0].audit.as_mut().unwrap().sealed.ciphertext = vec![7; 64 * 1024].into();
        bench.command(&large);
    };
    let by_age = |bench: &mut TestStateMachine| bench.time_ms += SEGMENT_SPAN_MS;
    let fills: [fn(&mut TestStateMachine); 4] = [by_entries, by_blocks, by_bytes, by_age];
    for (number, fill) in fills.into_iter().enumerate() {
        let mut bench = settled();
        limit(&mut bench, 1024 * 1024);
        fill(&mut bench);
        let full = segments_meta(&bench);
        assert_eq!(full.closed, None, "{number}");
        write_block(&mut bench, 2);
        let next = segments_meta(&bench);
        let due_ms = bench.time_ms + SEGMENT_JOB_MS;
        assert_eq!(next.closed, Some((full.open.unwrap(), due_ms)), "{number}");
        assert_eq!(next.open.unwrap().entries(), 2, "{number}");
    }
}

#[test]
fn a_very_high_limit_gives_larger_segments() {
    let mut bench = settled();
    limit(&mut bench, 2 * SCALE_STEP_BYTES);
    (0..3).for_each(|_| write_block(&mut bench, SEGMENT_ENTRIES));
    let (closed, _) = segments_meta(&bench).closed.unwrap();
    assert_eq!(
        (closed.first_leaf, closed.entries()),
        (0, 1 + 2 * SEGMENT_ENTRIES)
    );
}

#[test]
fn a_closed_segment_is_adopted_when_it_is_due_or_the_next_is_full() {
    let mut bench = settled();
    let is_adopted =
        |bench: &TestStateMachine, number| bench.store.view().audit_segments().get(number).is_adopted();
    write_block(&mut bench, SEGMENT_ENTRIES);
    write_block(&mut bench, 1);
    assert_eq!(due_ms(&bench), Some(bench.time_ms + SEGMENT_JOB_MS));
    let entries = entries_from(&bench, 0);
    bench.time_ms += SEGMENT_JOB_MS - 1;
    bench.command(&tick());
    assert!(!is_adopted(&bench, 0));
    bench.time_ms += 1;
    bench.command(&tick());
    assert!(is_adopted(&bench, 0));
    assert_eq!(rows(&bench, Table::AuditBlock), 1);
    assert_eq!(entries_from(&bench, 0), entries);

    write_block(&mut bench, SEGMENT_ENTRIES);
    write_block(&mut bench, SEGMENT_ENTRIES);
    assert!(!is_adopted(&bench, 1));
    write_block(&mut bench, 1);
    assert!(is_adopted(&bench, 1));
    assert_eq!(rows(&bench, Table::AuditBlock), 2);
    bench.scanned_digest();
}

#[test]
fn the_heads_file_follows_the_segments() {
    let mut history = History::at_version(AUDIT_SEGMENTS);
    history.settle();
    let segment = || (0..SEGMENT_ENTRIES as u32).map(metadata_read);
    // The newest two segments are open and closed.
    for _ in 0..HEADS_ENTRIES_MIN / SEGMENT_ENTRIES + 2 {
        assert_eq!(segments_meta(&history.bench).heads_job, None);
        history.apply(segment());
    }
    let job = segments_meta(&history.bench).heads_job.unwrap();
    assert_eq!(job.end_leaf, HEADS_ENTRIES_MIN);
    assert_eq!(due_ms(&history.bench), Some(job.due_ms));
    history.bench.time_ms = job.due_ms;
    history.apply(segment());
    let heads = segments_meta(&history.bench).heads.unwrap();
    assert_eq!(
        (heads.file.id.end_leaf, heads.rows),
        (job.end_leaf, SEGMENT_ENTRIES)
    );
    history.bench.reopen();
    history.apply(segment());
    history.check();
}

#[test]
fn an_idle_cluster_drops_segments_that_expired() {
    let mut history = History::at_version(AUDIT_SEGMENTS);
    history.run(Operation::SetAuditAge {
        keep_ms: Some(3 * HOUR_MS),
    });
    for _ in 0..5 {
        history.apply((0..100).map(metadata_read));
    }
    history.settle();
    assert_eq!(history.bench.store.view().meta().audit.pruned_through, None);
    history.bench.time_ms += 3 * HOUR_MS;
    let pruned_ms = history.bench.time_ms;
    history.apply([tick()]);
    history.check();
    assert_eq!(
        segments_meta(&history.bench).pruned_waiting_since_ms,
        Some(pruned_ms)
    );
    history.settle();
    assert!(history.bench.time_ms >= pruned_ms + PRUNED_WAIT_MS + TABLE_JOB_MS);
    // Only the gap entry is left, in a segment of its own.
    assert_eq!(segment_count(&history.bench), 1);
    assert_eq!(segments_meta(&history.bench).open.unwrap().entries(), 1);
    assert_eq!(rows(&history.bench, Table::AuditSegment), 0);
    assert_eq!(due_ms(&history.bench), None);
    history.check();
}

#[test]
fn the_files_stay_near_the_limit_under_steady_load() {
    const LIMIT_BYTES: u64 = 128 * 1024;
    let mut history = History::at_version(AUDIT_SEGMENTS);
    history.run(Operation::SetAuditRetention(AuditRetention {
        limit_bytes: LIMIT_BYTES,
        at_limit: AuditLimitAction::PruneOldest,
    }));
    for _ in 0..300 {
        history.bench.time_ms += 1_000;
        history.apply((0..24).map(metadata_read));
        let view = history.bench.store.view();
        assert!(view.meta().audit.bytes <= LIMIT_BYTES);
        let segments = view.audit_segments();
        let stored = (0..segments.len()).map(|number| segments.get(number).extent().entry_bytes);
        assert!(stored.sum::<u64>() <= 3 * LIMIT_BYTES);
        // The deletion of leaves keeps up too.
        let tree = tree_meta(&history.bench);
        assert!(tree.size - tree.first_leaf <= view.meta().audit.records + 17 * TILE_HASHES);
    }
    assert!(tree_meta(&history.bench).first_leaf > 0);
    history.check();
}

#[test]
fn an_entry_prunes_and_drops_few_segments_and_deletes_one_tile() {
    let mut bench = settled();
    for _ in 0..6 * SEGMENTS_PER_ENTRY_MAX {
        write_block(&mut bench, SEGMENT_ENTRIES);
    }
    bench.settle();
    let progress = |bench: &TestStateMachine| {
        let records = bench.store.view().meta().audit.records;
        (records, segment_count(bench), tree_meta(bench).first_leaf)
    };
    let mut before = progress(&bench);
    limit(&mut bench, AUDIT_LIMIT_BYTES_MIN);
    let mut dropped_max = 0;
    for ticks in 0.. {
        assert!(ticks < 100, "maintenance never finishes");
        let after = progress(&bench);
        assert!(before.0.saturating_sub(after.0) <= SEGMENTS_PER_ENTRY_MAX as u64 * SEGMENT_ENTRIES);
        assert!(after.2 - before.2 <= TILE_HASHES);
        dropped_max = dropped_max.max(before.1.saturating_sub(after.1));
        before = after;
        let Some(due_ms) = due_ms(&bench) else { break };
        bench.time_ms = bench.time_ms.max(due_ms);
        bench.command(&tick());
    }
    assert_eq!(dropped_max, SEGMENTS_PER_ENTRY_MAX);
    let (records, segments, first_leaf) = before;
    assert!(bench.store.view().meta().audit.bytes < AUDIT_LIMIT_BYTES_MIN);
    assert!(segments <= 2, "{segments}");
    assert!(tree_meta(&bench).size - records - first_leaf < 16 * TILE_HASHES);
    bench.scanned_digest();
}

#[test]
fn the_entry_that_raises_the_version_writes_only_rows() {
    let mut history = History::at_version(AUDIT_ROWS);
    history.apply([metadata_read(1), raise(), metadata_read(1)]);
    let bench = &history.bench;
    assert_eq!(
        (rows(bench, Table::Audit), rows(bench, Table::AuditBlock)),
        (2, 0)
    );
    let meta = segments_meta(bench);
    assert_eq!((meta.first_leaf, meta.first_index), (2, bench.index));
    history.apply([metadata_read(1)]);
    let bench = &history.bench;
    assert_eq!(
        (rows(bench, Table::Audit), rows(bench, Table::AuditBlock)),
        (2, 1)
    );
    history.check();
}

#[test]
fn an_idle_cluster_imports_the_heads_and_deletes_the_stored_map_in_portions() {
    let mut bench = TestStateMachine::at_version(AUDIT_ROWS);
    write_block(&mut bench, 1_000);
    bench.run(Operation::KeepRoots);
    write_block(&mut bench, 200);
    let map_rows =
        |bench: &TestStateMachine| rows(bench, Table::PlaceTree) + rows(bench, Table::ChangedPlace);
    let mut before = map_rows(&bench);
    assert!(before > 200 + 2 * LEGACY_MAP_ROWS_PER_ENTRY);
    bench.command(&raise());
    bench.command(&tick());
    assert!(bench.store.view().is_importing_heads());
    assert_eq!(map_rows(&bench), before);
    bench.time_ms = due_ms(&bench).unwrap();
    while due_ms(&bench).is_some_and(|due_ms| due_ms <= bench.time_ms) {
        bench.command(&tick());
        let left = map_rows(&bench);
        assert_eq!(left, before.saturating_sub(LEGACY_MAP_ROWS_PER_ENTRY));
        before = left;
    }
    assert_eq!(before, 0);
    assert_eq!(segments_meta(&bench).heads.unwrap().rows, 1_000);
    bench.scanned_digest();
}

#[test]
fn pruning_continues_across_the_raise_from_rows_into_blocks() {
    const LIMIT_BYTES: u64 = 32 * 1024;
    for at_limit in [AuditLimitAction::PruneOldest, AuditLimitAction::PruneArchived] {
        let mut history = History::at_version(AUDIT_ROWS);
        let reads = |entry: u32| (0..8).map(move |number| metadata_read((entry * 3 + number) % 50));
        let archive = |history: &mut History| {
            let records = history.written.len() as u64 - 3;
            history.run(Operation::NoteArchived { records });
        };
        (0..150).for_each(|entry| history.apply(reads(entry)));
        archive(&mut history);
        history.run(Operation::SetAuditRetention(AuditRetention {
            limit_bytes: LIMIT_BYTES,
            at_limit,
        }));
        history.apply(reads(0).chain([raise()]).chain(reads(1)));
        assert!(history.bench.store.view().meta().audit.pruning);
        for entry in 0..100 {
            history.bench.time_ms += 500;
            let (before, index) = (history.written.len(), history.bench.index);
            history.apply(reads(entry));
            assert!(history.written.len() >= before + 8, "entry {index} was rejected");
            archive(&mut history);
            if entry % 10 == 0 {
                history.check();
            }
        }
        history.settle();
        history.check();
        let bench = &history.bench;
        assert!(bench.store.view().meta().audit.bytes <= LIMIT_BYTES);
        assert_eq!(pairs_of(&bench.store, &ROW_TABLES), []);
        let first_stored = bench.store.view().audit_segments().get(0).extent().first_leaf;
        assert!(first_stored > segments_meta(bench).first_leaf);
    }
}

/// Otherwise the gap entry would keep all later audit entries from expiring.
#[test]
fn a_last_gap_row_expires_with_the_blocks_after_it() {
    let mut history = History::at_version(AUDIT_ROWS);
    history.run(Operation::SetAuditAge {
        keep_ms: Some(3 * HOUR_MS),
    });
    history.bench.time_ms += 4 * HOUR_MS;
    history.apply([tick()]);
    history.apply([raise()]);
    history.settle();
    assert_eq!(
        (rows(&history.bench, Table::Audit), due_ms(&history.bench)),
        (1, None)
    );
    history.apply([metadata_read(1)]);
    let expires_ms = history.bench.time_ms + 3 * HOUR_MS;
    history.settle();
    assert_eq!(due_ms(&history.bench), Some(expires_ms));
    history.bench.time_ms = expires_ms + 1;
    history.settle();
    let remaining = entries_from(&history.bench, 0);
    let remaining: Vec<_> = remaining
        .iter()
        .map(|(_, record)| (record.action, record.attempts))
        .collect();
    assert_eq!(remaining, [(Action::Prune, 2)]);
    assert_eq!(due_ms(&history.bench), None);
    history.check();
}

/// What a node does after a run of entries.
#[derive(Clone, Copy, Debug)]
enum Interruption {
    Nothing,
    Flush,
    Restart,
    Crash,
    Snapshot,
}

/// A pause, the number of audit entries and an operation on the audit log.
fn audit_load() -> impl Strategy<Value = (u64, u32, Option<Operation>)> {
    let actions = vec![AuditLimitAction::PruneOldest, AuditLimitAction::PruneArchived];
    let retention = (16_u64..96, prop::sample::select(actions)).prop_map(|(kibibytes, at_limit)| {
        Operation::SetAuditRetention(AuditRetention {
            limit_bytes: kibibytes * 1024,
            at_limit,
        })
    });
    let operation = prop_oneof![
        2 => retention,
        1 => Just(Operation::SetAuditAge { keep_ms: Some(HOUR_MS) }),
        3 => Just(Operation::NoteArchived { records: u64::MAX }),
        1 => Just(Operation::KeepRoots),
        1 => Just(Operation::MapPlaces),
    ];
    (
        prop_oneof![6 => 0_u64..4_000, 1 => Just(HOUR_MS)],
        prop_oneof![3 => 0_u32..10, 1 => 50_u32..150],
        prop::option::weighted(0.3, operation),
    )
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 12, ..ProptestConfig::default() })]

    /// Released verifiers check what either version stores.
    #[test]
    fn blocks_give_the_same_audit_entries_and_roots_as_rows(
        entries in prop::collection::vec((0_u64..4_000, prop::collection::vec(commands(), 0..12), prop::bool::weighted(0.1)), 20..80),
        raised_at in 0_usize..20,
    ) {
        let [as_rows, as_blocks] = [AUDIT_ROWS, AUDIT_SEGMENTS].map(|version| {
            let mut history = History::at_version(AUDIT_ROWS);
            for (position, (pause_ms, commands, saves_roots)) in entries.iter().enumerate() {
                history.bench.time_ms += pause_ms;
                let made_at = history.bench.index - 1;
                let commands = commands.iter().map(|command| encrypted_at(made_at, command));
                let raise = (position == raised_at).then_some(Operation::RaiseRules { version });
                let own = raise.into_iter().chain(saves_roots.then_some(Operation::KeepRoots));
                history.apply(commands.chain(own.map(|operation| steps(vec![operation]))));
            }
            history.run(Operation::KeepRoots);
            history
        });
        prop_assert_eq!(&as_rows.written, &as_blocks.written);
        let proofs = |history: &History| pairs_of(&history.bench.store, &[Table::AuditRoots, Table::AuditTree]);
        prop_assert_eq!(proofs(&as_rows), proofs(&as_blocks));
        as_blocks.check();
    }

    #[test]
    fn replicas_agree_whatever_their_runs_restarts_and_jobs(
        entries in prop::collection::vec(audit_load(), 40..120),
        raised_at in 0_usize..30,
        runs in prop::collection::vec(
            (1_usize..25, prop::sample::select(vec![
                Interruption::Nothing, Interruption::Flush, Interruption::Restart, Interruption::Crash, Interruption::Snapshot,
            ])),
            4..12,
        ),
    ) {
        let mut history = History::at_version(AUDIT_ROWS);
        for (position, (pause_ms, reads, mut operation)) in entries.into_iter().enumerate() {
            history.bench.time_ms += pause_ms;
            if let Some(Operation::NoteArchived { records }) = &mut operation {
                *records = history.written.len() as u64 * 9 / 10;
            }
            let reads = (0..reads).map(|number| metadata_read((position as u32 * 7 + number) % 200));
            let own = operation.map(|operation| steps(vec![operation]));
            history.apply(reads.chain((position == raised_at).then(raise)).chain(own));
        }
        history.settle();
        history.check();
        let (log, pairs) = (&history.bench.log, history.bench.pairs());

        let directory = tempfile::tempdir().unwrap();
        let inline = Store::open_with_inline_jobs(directory.path()).unwrap();
        inline.apply(log.clone()).unwrap();
        prop_assert_eq!(&pairs_of(&inline, &Table::ALL), &pairs);

        let mut other = TestStateMachine::new();
        let rest = (log.len(), Interruption::Restart);
        for (length, interruption) in runs.into_iter().chain([rest]) {
            let applied = other.store.view().applied_index().unwrap_or(0) as usize;
            let mut run: Vec<_> = log[applied..].iter().take(length).cloned().collect();
            run.iter_mut().for_each(|entry| entry.answered = false);
            other.store.apply(run).unwrap();
            match interruption {
                Interruption::Nothing => {}
                Interruption::Flush => prop_assert!(other.store.flush().unwrap().is_some()),
                Interruption::Restart => other.reopen(),
                Interruption::Crash => other.crash(),
                Interruption::Snapshot => {
                    let successor = TestStateMachine::new();
                    let checkpoint = other.store.checkpoint(other.directory.path().join("checkpoint")).unwrap();
                    successor.store.verify(&checkpoint, &|| true).unwrap();
                    successor.store.install(checkpoint).unwrap();
                    other = successor;
                }
            }
        }
        prop_assert_eq!(other.pairs(), pairs);
        other.scanned_digest();
    }
}

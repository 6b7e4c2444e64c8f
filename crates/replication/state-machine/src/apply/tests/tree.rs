//! Tests of the audit log's Merkle tree and map against their definitions, and of their proofs. The map in
//! memory of version 12 is also compared with the stored map of version 11.

use super::fixtures::*;
use crate::{
    apply::{
        FETCH, min_version_of_operation,
        state_machine_versions::{AUDIT_SEGMENTS, AUDIT_TREE},
    },
    audit::{
        AuditFilter, AuditTree, NameKeyLeaf, NameKeyPath, NameKeyProof, PrunedPreimage, SavedRoots,
        TILE_HASHES, leaf_hash, preimage, segments::chain_head,
    },
    command::{
        AuditLimitAction, AuditRetention, Command, MetadataRead, Operation, Outcome, StepRejection,
        VersionRef,
    },
    model::{AuditKey, AuditRecord, NameKey},
    state::{Rows, StateView, Table},
};
use proptest::prelude::*;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, LazyLock},
};
use tlog_tiles::Hash;

pub(super) fn audit_entries(bench: &TestStateMachine) -> Vec<(AuditKey, AuditRecord)> {
    let view = bench.store.view();
    let page = view.audit(&AuditFilter::default(), None, usize::MAX, false);
    page.unwrap().records
}

fn leaves(bench: &TestStateMachine) -> Vec<[u8; 32]> {
    let of_record = |(key, record): &(AuditKey, AuditRecord)| leaf_hash(&preimage(*key, record));
    audit_entries(bench).iter().map(of_record).collect()
}

/// Saves and returns the current roots.
fn save_roots(bench: &mut TestStateMachine) -> SavedRoots {
    let index = bench.index;
    bench.run(Operation::KeepRoots);
    bench
        .store
        .view()
        .kept_roots(index)
        .unwrap()
        .expect("they were kept")
}

/// A literal implementation of RFC 9162, section 2.1.1.
pub(super) fn tree_hash(leaves: &[[u8; 32]]) -> [u8; 32] {
    match leaves {
        [] => tlog_tiles::EMPTY_HASH.0,
        [leaf] => *leaf,
        _ => {
            let (left, right) = leaves.split_at(leaves.len().next_power_of_two() / 2);
            node(tree_hash(left), tree_hash(right))
        }
    }
}

/// The map's root by its definition.
fn map_hash(places: &[NameKeyLeaf], bit: usize) -> [u8; 32] {
    match places {
        [] => [0; 32],
        [place] => place.hash,
        _ => {
            let is_left = |place: &&NameKeyLeaf| place.path.0[bit / 8] << (bit % 8) & 0x80 == 0;
            let (left, right): (Vec<&NameKeyLeaf>, Vec<&NameKeyLeaf>) = places.iter().partition(is_left);
            let half = |half: Vec<&NameKeyLeaf>| {
                let half: Vec<NameKeyLeaf> = half.into_iter().copied().collect();
                map_hash(&half, bit + 1)
            };
            node(half(left), half(right))
        }
    }
}

fn node(left: [u8; 32], right: [u8; 32]) -> [u8; 32] {
    tlog_tiles::node_hash(Hash(left), Hash(right)).0
}

fn hashes(proof: Option<Vec<[u8; 32]>>) -> Vec<Hash> {
    proof.expect("there is a proof").into_iter().map(Hash).collect()
}

#[track_caller]
pub(super) fn check_proofs(
    tree: &AuditTree<'_, StateView>,
    leaves: &[[u8; 32]],
    (leaf, old_size, size): (u64, u64, u64),
) {
    let root = |size: u64| Hash(tree_hash(&leaves[..size as usize]));
    assert_eq!(tree.root(size).unwrap(), Some(root(size).0));
    let proof = hashes(tree.prove_inclusion(leaf, size).unwrap());
    let hash = Hash(leaves[leaf as usize]);
    tlog_tiles::check_record(&proof, size, root(size), leaf, hash).unwrap();
    let proof = hashes(tree.prove_consistency(old_size, size).unwrap());
    tlog_tiles::check_tree(&proof, size, root(size), old_size, root(old_size)).unwrap();
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 16, ..ProptestConfig::default() })]

    #[test]
    fn roots_and_proofs_match_the_audit_entries(
        entries in prop::collection::vec(prop_oneof![9 => 0_usize..40, 1 => 200_usize..600], 1..60),
        picks in prop::collection::vec((any::<prop::sample::Index>(), any::<prop::sample::Index>(), any::<prop::sample::Index>()), 8),
    ) {
        let mut bench = TestStateMachine::with_newest_version();
        bench.put(put(1, 1));
        for records in entries {
            let look = steps(vec![read_secret(at(1), VersionRef::Active)]);
            let proposals = (0..records).map(|_| bench.proposal(&look)).collect();
            bench.apply(proposals);
        }
        let (view, records, leaves) = (bench.store.view(), audit_entries(&bench), leaves(&bench));
        let tree = view.audit_tree().unwrap();
        let all = leaves.len() as u64;
        prop_assert_eq!(tree.size(), all);
        for (leaf, old_size, size) in picks {
            let size = size.index(leaves.len()) as u64 + 1;
            let leaf = leaf.index(size as usize) as u64;
            check_proofs(&tree, &leaves, (leaf, old_size.index(size as usize) as u64 + 1, size));
            let key = records[leaf as usize].0;
            prop_assert_eq!(tree.record_of(leaf).unwrap(), Some(key));
            prop_assert_eq!(tree.leaf_of(key).unwrap(), Some(leaf));
        }
        // There are no proofs beyond the tree.
        prop_assert_eq!(tree.root(all + 1).unwrap(), None);
        prop_assert_eq!(tree.prove_inclusion(all, all).unwrap(), None);
        prop_assert_eq!(tree.prove_consistency(0, all).unwrap(), None);
        prop_assert_eq!(tree.record_of(all).unwrap(), None);
        bench.scanned_digest();
    }

    #[test]
    fn the_map_proves_each_name_keys_last_audit_entry(
        rules in prop::sample::select(vec![FETCH - 1, FETCH, AUDIT_SEGMENTS]),
        entries in prop::collection::vec(prop::collection::vec(0_u16..3_000, 0..300), 1..20),
        queried in prop::collection::vec(0_u16..6_000, 8),
    ) {
        let mut bench = TestStateMachine::new();
        bench.raise_version_to(rules);
        let mut known = BTreeSet::new();
        for names in entries {
            known.extend(names.iter().copied());
            let proposals = names.iter().map(|&name| bench.proposal(&metadata_read(name))).collect();
            bench.apply(proposals);
            bench.time_ms += 4_000;
            prop_assert!(rules >= FETCH || outdated_name_keys(&bench) <= 1024);
        }
        let roots = save_roots(&mut bench);
        let view = bench.store.view();
        let leaf = |name: u16| {
            let head = chain_head(&view, numbered_name_key(name)).unwrap().unwrap();
            NameKeyLeaf::new(NameKeyPath::of(numbered_name_key(name)), head.count, &head.last_leaf)
        };
        let all: Vec<NameKeyLeaf> = known.iter().map(|&name| leaf(name)).collect();
        prop_assert_eq!(roots.places, map_hash(&all, 0));
        for name in queried {
            let proof = view.prove_name_key(&numbered_name_key(name)).unwrap();
            let path = NameKeyPath::of(numbered_name_key(name));
            prop_assert_eq!(proof.root(path), Some(roots.places));
            let proven = proof.found.filter(|leaf| leaf.path == path);
            prop_assert_eq!(proven, known.contains(&name).then(|| leaf(name)));
        }
        bench.scanned_digest();
    }
}

fn outdated_name_keys(bench: &TestStateMachine) -> usize {
    let rows = pairs_of(&bench.store, &[Table::ChangedPlace]).len();
    assert_eq!(bench.store.view().outdated_name_keys().unwrap(), rows as u64);
    rows
}

/// Hot name keys are not updated in the map for each of their audit entries.
#[test]
fn outdated_name_keys_are_mapped_in_portions() {
    let mut bench = TestStateMachine::new();
    bench.raise_version_to(AUDIT_SEGMENTS - 1);
    for first in (0..36_000).step_by(2_000) {
        let proposals = (first..first + 2_000).map(|name| bench.proposal(&metadata_read(name)));
        let proposals = proposals.collect();
        bench.apply(proposals);
    }
    let waiting = outdated_name_keys(&bench);
    assert_eq!(waiting, 24 * 1024);
    bench.run(Operation::MapPlaces);
    assert_eq!(outdated_name_keys(&bench), waiting - 64);
    save_roots(&mut bench);
    assert_eq!(outdated_name_keys(&bench), 0);
    bench.run(Operation::MapPlaces);
    bench.scanned_digest();
}

#[test]
fn outdated_buckets_are_hashed_in_portions() {
    let mut bench = TestStateMachine::with_newest_version();
    save_roots(&mut bench);
    let proposals = (0..300)
        .map(|name| bench.proposal(&metadata_read(name)))
        .collect();
    bench.apply(proposals);
    let buckets: BTreeSet<_> = (0..300).map(|name| bucket(numbered_name_key(name))).collect();
    let waiting = buckets.len() as u64;
    assert_eq!(bench.store.outdated_map_buckets(), waiting);
    bench.run(Operation::MapPlaces);
    assert_eq!(bench.store.outdated_map_buckets(), waiting - 64);
    save_roots(&mut bench);
    assert_eq!(bench.store.outdated_map_buckets(), 0);
}

/// The first 16 bits of a name key's path.
fn bucket(place: NameKey) -> u16 {
    let path = NameKeyPath::of(place).0;
    u16::from_be_bytes([path[0], path[1]])
}

/// Name keys of which 32 crowd into the first 8 buckets, and 32 are spread over the map.
static NAME_KEYS: LazyLock<Vec<NameKey>> = LazyLock::new(|| {
    let candidates = (0_u32..).map(|number| {
        let mut place = name_key(0xff);
        place.name.0[..4].copy_from_slice(&number.to_be_bytes());
        place
    });
    let crowded = candidates.filter(|place| bucket(*place) < 8).take(32);
    crowded
        .zip((0..32).map(numbered_name_key))
        .flat_map(<[NameKey; 2]>::from)
        .collect()
});

/// Two state machines that apply the same entries. One stays at version 11, and the other is raised to 12.
struct VersionPair {
    legacy: TestStateMachine,
    raised: TestStateMachine,
    /// Every audit entry about a name key, in log order, including pruned ones.
    history: Vec<(AuditKey, AuditRecord)>,
    /// The raised machine's view at the last checkpoint, and the proofs that it gave then.
    checkpoint: Option<(Arc<StateView>, Vec<NameKeyProof>)>,
}

impl VersionPair {
    fn new() -> Self {
        let machine = || {
            let mut bench = TestStateMachine::new();
            bench.raise_version_to(AUDIT_SEGMENTS - 1);
            bench.run(Operation::SetAuditRetention(AuditRetention {
                limit_bytes: 64 * 1024,
                at_limit: AuditLimitAction::PruneOldest,
            }));
            bench
        };
        Self {
            legacy: machine(),
            raised: machine(),
            history: Vec::new(),
            checkpoint: None,
        }
    }

    /// Applies one entry with these operations, and a read of each of the [`NAME_KEYS`] at `names`.
    fn apply(&mut self, operations: &[Operation], names: &[usize]) {
        let reads = names
            .iter()
            .map(|&name| Operation::Look(MetadataRead::Store(NAME_KEYS[name])));
        let operations: Vec<_> = operations.iter().cloned().chain(reads).collect();
        let apply_to = |bench: &mut TestStateMachine, is_raised: bool| {
            let command = |operation: &Operation| match operation {
                Operation::RaiseRules { .. } if !is_raised => tick(),
                _ => steps(vec![operation.clone()]),
            };
            let proposals = operations
                .iter()
                .map(|operation| bench.proposal(&command(operation)));
            let (proposals, index) = (proposals.collect(), bench.index);
            let outcomes = bench.apply(proposals);
            assert!(outcomes.iter().all(|outcome| matches!(outcome, Outcome::Done(_))));
            bench.time_ms += 3_000;
            let mut entries = audit_entries(bench);
            entries.retain(|(key, record)| key.index == index && record.place.is_some());
            entries
        };
        let entries = apply_to(&mut self.raised, true);
        assert_eq!(entries, apply_to(&mut self.legacy, false));
        assert_eq!(entries.len(), names.len());
        self.history.extend(entries);
        if operations.contains(&Operation::KeepRoots) {
            self.check_checkpoint();
        }
    }

    fn check_checkpoint(&mut self) {
        // Merges and pruning since then must not have changed the previous checkpoint's view.
        if let Some((view, proofs)) = self.checkpoint.take() {
            assert_eq!(view.prove_name_keys(&NAME_KEYS).unwrap(), proofs);
        }
        let (legacy, view) = (self.legacy.store.view(), self.raised.store.view());
        let map_root = |view: &StateView| view.kept_roots(self.raised.index - 1).unwrap().unwrap().places;
        let root = map_root(&view);
        assert_eq!(root, map_root(&legacy));
        let proofs = view.prove_name_keys(&NAME_KEYS).unwrap();
        for (place, proof) in NAME_KEYS.iter().zip(&proofs) {
            assert_eq!(proof.root(NameKeyPath::of(*place)), Some(root));
            assert_eq!(*proof, legacy.prove_name_key(place).unwrap());
            assert_eq!(*proof, view.prove_name_key(place).unwrap());
        }
        self.checkpoint = Some((view, proofs));
        self.check_lookups();
    }

    #[allow(deprecated)]
    fn check_lookups(&self) {
        let (legacy, view) = (self.legacy.store.view(), self.raised.store.view());
        let (namespace, store) = (NAME_KEYS[0].namespace, NAME_KEYS[0].store);
        assert_eq!(
            view.name_keys(namespace, store).unwrap(),
            legacy.name_keys(namespace, store).unwrap()
        );
        let pruned_through = view.meta().audit.pruned_through;
        for place in NAME_KEYS.iter() {
            let mut entries = self
                .history
                .iter()
                .filter(|(_, record)| record.place == Some(*place));
            let count = entries.clone().count() as u64;
            let record = view.name_key_record(place).unwrap().unwrap_or_default();
            assert_eq!(
                (record.audit_count, view.has_audit_entries(place).unwrap()),
                (count, count > 0)
            );
            let pruned = entries.rfind(|(key, _)| Some(key.index) <= pruned_through.map(|last| last.index));
            let pruned = pruned.map(|(key, record)| PrunedPreimage(preimage(*key, record)));
            assert_eq!(view.last_pruned(place).unwrap(), pruned);
        }
    }

    /// Restarts the raised machine at a checkpoint. Its view then has no hashes, but must give the same proofs.
    fn reopen_at_checkpoint(&mut self) {
        self.apply(&[Operation::KeepRoots], &[]);
        let proofs = self.checkpoint.take().unwrap().1;
        self.raised.reopen();
        assert_eq!(
            self.raised.store.view().prove_name_keys(&NAME_KEYS).unwrap(),
            proofs
        );
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 4, max_shrink_iters: 16, ..ProptestConfig::default() })]

    /// Most reads go to a few name keys, so that the heads of the others end up in files or stay in legacy rows.
    /// The last 8 are never read.
    #[test]
    fn chains_and_proofs_are_the_same_across_the_raise_to_segments(
        before in prop::collection::vec(prop::collection::vec(0_usize..40, 0..30), 0..30),
        raise_saves_roots: bool,
        after in prop::collection::vec(
            (prop::collection::vec(prop_oneof![30 => 0_usize..6, 1 => 6_usize..56], 4..24), 0..40),
            200,
        ),
    ) {
        let mut pair = VersionPair::new();
        for names in before {
            pair.apply(&[], &names);
        }
        let raise = [Operation::RaiseRules { version: AUDIT_SEGMENTS }, Operation::KeepRoots];
        pair.apply(&raise[..=usize::from(raise_saves_roots)], &[0, 1, 0]);
        pair.apply(&[], &[0, 39, 40]);
        // The import is still pending.
        pair.check_lookups();
        for (names, choice) in after {
            match choice {
                0..3 => pair.apply(&[Operation::KeepRoots], &names),
                3..6 => pair.apply(&[Operation::MapPlaces], &names),
                6..9 => pair.check_lookups(),
                9 => pair.reopen_at_checkpoint(),
                10 => {
                    pair.checkpoint = None;
                    pair.raised.reopen();
                }
                _ => pair.apply(&[], &names),
            }
        }
        pair.reopen_at_checkpoint();
        check_chains(&pair.history);
        let view = pair.raised.store.view();
        let meta = *view.audit_segments().meta().unwrap();
        prop_assert!(meta.heads.unwrap().file.id.end_leaf > meta.first_leaf, "heads were merged");
        prop_assert!(meta.pruned.is_some(), "pruned entries were merged");
        pair.raised.scanned_digest();
    }
}

fn numbered_name_key(name: u16) -> NameKey {
    let mut place = name_key(0);
    place.name.0[..2].copy_from_slice(&name.to_be_bytes());
    place
}

fn metadata_read(name: u16) -> Command {
    steps(vec![Operation::Look(MetadataRead::Store(numbered_name_key(
        name,
    )))])
}

#[test]
fn a_small_audit_log_is_added_to_the_new_tree() {
    let mut bench = TestStateMachine::new();
    for value in 0..4 {
        bench.put(put(1, value));
        bench.read_secret(at(1), VersionRef::Latest);
    }
    assert_eq!(bench.store.view().audit_tree().unwrap().size(), 0);
    // The state machine version rises in the middle of an entry.
    let raise = |version| steps(vec![Operation::RaiseRules { version }]);
    bench.command(&raise(AUDIT_TREE - 1));
    let look = steps(vec![read_secret(at(1), VersionRef::Active)]);
    let entry = [look.clone(), raise(AUDIT_TREE), look.clone(), look];
    let proposals = entry.iter().map(|command| bench.proposal(command)).collect();
    bench.apply(proposals);
    bench.put(put(2, 1));
    let (records, leaves) = (audit_entries(&bench), leaves(&bench));
    let view = bench.store.view();
    let tree = view.audit_tree().unwrap();
    assert_eq!((tree.size(), records.len()), (12, 12));
    assert_eq!(tree.root(12).unwrap(), Some(tree_hash(&leaves)));
    for (leaf, (key, _)) in (0..).zip(&records) {
        assert_eq!(tree.leaf_of(*key).unwrap(), Some(leaf));
        assert_eq!(tree.record_of(leaf).unwrap(), Some(*key));
    }
    check_chains(&records);
    save_roots(&mut bench);
    let proven_leaf = bench.store.view().prove_name_key(&name_key(1)).unwrap().found;
    let last = NameKeyLeaf::new(NameKeyPath::of(name_key(1)), 11, &leaves[10]);
    assert_eq!(proven_leaf, Some(last));
    bench.scanned_digest();
}

/// Checks that each audit entry refers to the previous leaf of the same name key.
#[track_caller]
fn check_chains(records: &[(AuditKey, AuditRecord)]) {
    let mut chains = BTreeMap::new();
    for (key, record) in records {
        let (count, leaf) = chains.entry(record.place).or_insert((0, [0; 32]));
        assert_eq!((record.place_count, record.previous_leaf), (*count + 1, *leaf));
        (*count, *leaf) = (record.place_count, leaf_hash(&preimage(*key, record)));
    }
}

#[test]
fn an_older_audit_log_stays_outside_the_new_tree() {
    let mut bench = TestStateMachine::new();
    bench.run(Operation::SetAuditRetention(AuditRetention {
        limit_bytes: 16 * 1024,
        at_limit: AuditLimitAction::PruneOldest,
    }));
    for value in 0..100 {
        bench.put(put(1, value));
    }
    assert!(bench.store.view().meta().audit.pruned_through.is_some());
    let before = audit_entries(&bench);
    bench.raise_to_newest_version();
    assert_eq!(audit_entries(&bench), before);
    assert_eq!(
        bench
            .store
            .view()
            .audit_tree()
            .unwrap()
            .leaf_of(before[0].0)
            .unwrap(),
        None
    );
    let last = before.last().unwrap().1.clone();
    bench.put(put(1, 1));
    let view = bench.store.view();
    let (key, record) = audit_entries(&bench).pop().unwrap();
    assert_eq!(record.place_count, last.place_count + 1);
    assert_eq!(view.audit_tree().unwrap().leaf_of(key).unwrap(), Some(0));
}

#[test]
fn entries_that_remain_after_pruning_are_provable() {
    let mut bench = TestStateMachine::with_newest_version();
    bench.put(put(1, 1));
    bench.run(Operation::SetAuditRetention(AuditRetention {
        limit_bytes: 256 * 1024,
        at_limit: AuditLimitAction::PruneOldest,
    }));
    let mut leaves = leaves(&bench);
    let mut saved_roots = Vec::new();
    for entry in 0..600_u64 {
        let look = steps(vec![read_secret(at(1), VersionRef::Active)]);
        let proposals = (0..20).map(|_| bench.proposal(&look)).collect();
        let index = bench.index;
        bench.apply(proposals);
        let new = audit_entries(&bench)
            .into_iter()
            .filter(|(key, _)| key.index == index);
        leaves.extend(new.map(|(key, record)| leaf_hash(&preimage(key, &record))));
        if entry % 50 == 0 {
            saved_roots.push(save_roots(&mut bench));
        }
    }
    let view = bench.store.view();
    let tree = view.audit_tree().unwrap();
    let stored = pairs_of(&bench.store, &[Table::AuditTree]);
    let stored_leaves = stored
        .iter()
        .filter(|(_, key, _)| key[0] == 0)
        .map(|(_, _, row)| row.len() / 32);
    assert!(
        stored_leaves.sum::<usize>() < 7_000,
        "leaves of pruned audit entries are deleted"
    );
    assert_eq!(tree.size(), leaves.len() as u64);
    assert!(tree.size() > 12_000);
    let first = tree.leaf_of(audit_entries(&bench)[0].0).unwrap().unwrap();
    assert!(first > 20 * TILE_HASHES);
    for leaf in [first, first + 1, tree.size() - 1] {
        for roots in &saved_roots {
            assert_eq!(roots.tree, tree_hash(&leaves[..roots.size as usize]));
            check_proofs(&tree, &leaves, (leaf, roots.size, tree.size()));
        }
    }
    // This leaf was pruned, and no saved tree ends within its tile.
    assert_eq!(tree.prove_inclusion(TILE_HASHES, tree.size()).unwrap(), None);
    bench.scanned_digest();
}

#[test]
fn the_number_of_saved_roots_is_limited() {
    let mut bench = TestStateMachine::with_newest_version();
    let mut first = None;
    for _ in 0..1_030 {
        first = first.or(Some(bench.index));
        bench.run(Operation::KeepRoots);
    }
    assert_eq!(pairs_of(&bench.store, &[Table::AuditRoots]).len(), 1_024);
    let view = bench.store.view();
    assert_eq!(view.kept_roots(first.unwrap()).unwrap(), None);
    assert!(view.kept_roots(bench.index - 1).unwrap().is_some());
    bench.scanned_digest();
}

/// A node that supports the operation must give the same outcome as one that cannot decode it.
#[test]
fn operations_are_rejected_before_their_version() {
    let new = [
        Operation::KeepRoots,
        Operation::SetAuditAge { keep_ms: None },
        Operation::NoteArchived { records: 0 },
        Operation::SetAuditRetention(AuditRetention {
            limit_bytes: 1 << 20,
            at_limit: AuditLimitAction::PruneArchived,
        }),
        Operation::MapPlaces,
    ];
    for operation in new {
        let mut bench = TestStateMachine::new();
        for rules in 2..min_version_of_operation(&operation) {
            bench.run(Operation::RaiseRules { version: rules });
        }
        let command = steps(vec![operation.clone()]);
        let garbage = crate::command::Proposal {
            command: b"garbage".as_slice().into(),
            ..bench.proposal(&command)
        };
        let known = bench.proposal(&command);
        let outcomes = bench.apply(vec![garbage, known]);
        assert_eq!(outcomes[0], outcomes[1]);
        assert!(matches!(
            &outcomes[1],
            Outcome::Refused {
                refusal: StepRejection::Malformed(_),
                ..
            }
        ));
        bench.raise_to_newest_version();
        bench.run(operation);
    }
}

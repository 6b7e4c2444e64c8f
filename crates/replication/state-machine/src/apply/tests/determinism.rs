//! Tests that the same entries give the same stored pairs and digests, however they are grouped into runs,
//! and also across a snapshot installation.

use super::{fixtures::*, identities::with_identities, model::commands};
use crate::{apply::Order, command::Command, state::Store};
use conclave_raft::state_machine::{CommittedPayload, StateMachine};
use proptest::prelude::*;

/// Entries of several commands each, with pauses.
fn entries() -> impl Strategy<Value = Vec<(u64, Vec<Command>)>> {
    let entry = (
        prop_oneof![4 => 0_u64..50, 1 => Just(61_000)],
        prop::collection::vec(commands(), 0..6),
    );
    prop::collection::vec(entry, 1..40)
}

fn fill(bench: &mut TestStateMachine, entries: &[(u64, Vec<Command>)]) {
    for (pause_ms, commands) in entries {
        bench.time_ms += pause_ms;
        if commands.is_empty() {
            bench.apply_payload(CommittedPayload::Blank);
        } else {
            let sealed_at_index = bench.index - 1;
            let identities: [Option<&[u8]>; 4] = [Some(&[2, 1]), None, Some(&[1]), Some(&[])];
            let commands = commands.iter().zip(identities.into_iter().cycle());
            let commands =
                commands.map(|(command, by)| with_identities(encrypted_at(sealed_at_index, command), by));
            let proposals = commands.map(|command| bench.proposal(&command)).collect();
            bench.apply(proposals);
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 40, ..ProptestConfig::default() })]

    #[test]
    fn the_same_entries_give_the_same_pairs(entries in entries(), cuts in prop::collection::vec(1_usize..9, 1..5), install_at in 0_usize..40) {
        let mut one_by_one = TestStateMachine::with_newest_version();
        fill(&mut one_by_one, &entries);
        one_by_one.scanned_digest();

        // The same log in runs of other lengths, with a snapshot installed midway.
        let mut other = TestStateMachine::new();
        let mut log = one_by_one.log.clone().into_iter();
        let mut applied = 0;
        let mut cuts = cuts.into_iter().cycle();
        loop {
            let mut run: Vec<_> = log.by_ref().take(cuts.next().unwrap()).collect();
            // As on a node that proposed none of it.
            run.iter_mut().for_each(|entry| entry.answered = false);
            if run.is_empty() {
                break;
            }
            let before = applied;
            applied += run.len();
            other.store.apply(run).unwrap();
            if (before..applied).contains(&install_at) {
                let successor = TestStateMachine::new();
                let checkpoint = other.store.checkpoint(other.directory.path().join("checkpoint")).unwrap();
                successor.store.install(checkpoint).unwrap();
                other = successor;
            }
        }
        prop_assert_eq!(other.pairs(), one_by_one.pairs());
        other.scanned_digest();
    }
}

/// A replica that applies in a different order diverges, and the digest shows it.
#[test]
fn the_digest_catches_random_apply_order() {
    let mut bench = TestStateMachine::new();
    for _ in 0..20 {
        let proposals = (0..8)
            .map(|value| bench.proposal(&steps(vec![crate::command::Operation::Put(put(1, value))])))
            .collect();
        bench.apply(proposals);
    }
    let replica = |order| {
        let directory = tempfile::tempdir().unwrap();
        let replica = Store::open(directory.path()).unwrap();
        replica.apply_in(&bench.log, order).unwrap();
        let digest = replica.view().scan_digest(None, || true).unwrap().unwrap();
        // Each replica is self-consistent; only the comparison shows the fault.
        assert_eq!(digest.scanned, digest.running);
        digest.scanned
    };
    let mine = bench.scanned_digest();
    assert_eq!(replica(Order::AsProposed), mine);
    assert_ne!(replica(Order::Random), mine);
}

#[test]
fn a_digest_tells_two_states_apart() {
    let mut bench = TestStateMachine::new();
    bench.put(put(1, 10));
    let directory = tempfile::tempdir().unwrap();
    let replica = Store::open(directory.path()).unwrap();
    replica.apply(bench.log.clone()).unwrap();
    assert_eq!(replica.view().running_digest().unwrap(), bench.scanned_digest());
    bench.put(put(1, 11));
    assert_ne!(replica.view().running_digest().unwrap(), bench.scanned_digest());
}

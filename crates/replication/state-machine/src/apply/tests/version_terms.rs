//! Tests of the cache with which a put at a version limit destroys an old version without reading it.

use super::fixtures::*;
use crate::{
    command::{Activation, CiphertextPart, Operation, Put, VersionChange},
    model::SecretSettings,
    state::{Table, keys},
};
use conclave_raft::state_machine::StateMachine;
use proptest::prelude::*;

const KEEP_VERSIONS: u32 = 3;

fn limited_put(secret: u8, value: u8, activation: Activation) -> Operation {
    Operation::Put(Put {
        create: Some(create(SecretSettings {
            keep_versions: Some(KEEP_VERSIONS),
            ..SecretSettings::default()
        })),
        activation,
        ..put(secret, value)
    })
}

/// The stored rows are made unreadable behind the state machine's back, so any lookup would fail or change
/// the digest.
#[test]
fn a_put_reads_no_row_of_a_cached_version() {
    let mut nodes = [(); 2].map(|()| TestStateMachine::with_newest_version());
    for value in 1..=5 {
        for node in &mut nodes {
            node.run(limited_put(1, value, Activation::Always));
        }
    }
    let oldest = keys::version_key(id(1), version(3));
    for table in [Table::Version, Table::Value] {
        nodes[0]
            .store
            .overwrite_behind_apply_for_test(table, &oldest, b"unreadable");
    }
    for node in &mut nodes {
        node.run(limited_put(1, 6, Activation::Always));
        node.settle();
    }
    assert_eq!(nodes[0].scanned_digest(), nodes[1].scanned_digest());
}

/// Puts, and everything else that writes the rows of a version. Numbers count down from the secret's highest.
#[derive(Clone, Debug)]
enum Change {
    Put(Activation),
    Version(u32, VersionChange),
    Reencrypt(u32),
    Activate(u32),
    DestroySecret,
}

fn changes() -> impl Strategy<Value = Change> {
    let age = || 0..=KEEP_VERSIONS;
    let version_change = prop_oneof![Just(VersionChange::Destroy), Just(VersionChange::Disable)];
    prop_oneof![
        24 => Just(Change::Put(Activation::Always)),
        12 => Just(Change::Put(Activation::Never)),
        12 => (age(), version_change).prop_map(|(age, change)| Change::Version(age, change)),
        6 => age().prop_map(Change::Reencrypt),
        6 => age().prop_map(Change::Activate),
        1 => Just(Change::DestroySecret),
    ]
}

/// `puts` is the number of versions that the secret was given so far.
fn operation(secret: u8, change: &Change, puts: &mut u8) -> Operation {
    let aged = |age: u32| version(u32::from(*puts).saturating_sub(age).max(1));
    match *change {
        Change::Put(activation) => {
            *puts += 1;
            limited_put(secret, *puts, activation)
        }
        Change::Version(age, change) => Operation::ChangeKnownVersions {
            at: at(secret),
            versions: vec![aged(age)],
            change,
        },
        Change::Reencrypt(age) => Operation::Reseal {
            secret: id(secret),
            part: CiphertextPart::Value(aged(age)),
            replacement: ciphertext(200),
        },
        Change::DestroySecret => Operation::Delete {
            at: at(secret),
            recoverable_ms: None,
        },
        Change::Activate(age) => Operation::Activate {
            at: at(secret),
            version: aged(age),
        },
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 60, ..ProptestConfig::default() })]

    /// One node applies each entry alone, another in runs of several, and a third with an empty cache.
    #[test]
    fn the_cache_never_changes_the_state(
        entries in prop::collection::vec(
            (prop::collection::vec((1_u8..=3, changes(), prop::bool::weighted(0.1)), 1..5), any::<bool>()),
            1..50,
        ),
    ) {
        let mut single = TestStateMachine::with_newest_version();
        let (mut grouped, uncached) = (TestStateMachine::new(), TestStateMachine::new());
        let mut puts = [0; 4];
        for (commands, ends_run) in entries {
            let mut proposals = Vec::new();
            for (secret, change, is_rolled_back) in commands {
                let mut count = puts[usize::from(secret)];
                let mut operations = vec![operation(secret, &change, &mut count)];
                if is_rolled_back {
                    operations.push(Operation::Activate { at: at(9), version: version(1) });
                } else {
                    puts[usize::from(secret)] = count;
                }
                proposals.push(single.proposal(&steps(operations)));
            }
            single.apply(proposals);
            if ends_run {
                grouped.store.apply(single.log[grouped.log.len()..].to_vec()).unwrap();
                grouped.log.clone_from(&single.log);
                prop_assert_eq!(grouped.scanned_digest(), single.scanned_digest());
            }
        }
        // A wrong term of a value shows in the digest only once the value is deleted.
        single.settle();
        for entry in &single.log {
            uncached.store.clear_caches_for_test();
            uncached.store.apply(vec![entry.clone()]).unwrap();
        }
        prop_assert_eq!(uncached.scanned_digest(), single.scanned_digest());
    }
}

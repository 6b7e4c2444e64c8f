//! Tests that a node which resolves gets from the cache of active versions has the same state as the leader.

use super::{fixtures::*, model::commands};
use crate::{
    command::{
        Activation, AuditLimitAction, AuditRetention, Command, Operation, Outcome, Precondition, Put,
        StepRejection, VersionRef,
    },
    model::{SecretId, Version},
    state::Table,
};
use conclave_raft::state_machine::{CommittedEntry, StateMachine};
use proptest::prelude::*;
use std::ops::RangeInclusive;

/// The name keys of the model's commands.
const NAME_KEYS: RangeInclusive<u8> = 1..=3;

/// Applies the leader's new entries in one run, without a waiting proposer.
fn catch_up(follower: &mut TestStateMachine, leader: &TestStateMachine) {
    let unanswered = |entry: &CommittedEntry| CommittedEntry {
        answered: false,
        ..entry.clone()
    };
    let entries: Vec<_> = leader.log[follower.log.len()..].iter().map(unanswered).collect();
    follower.log.extend(entries.iter().cloned());
    follower.store.apply(entries).unwrap();
}

fn running_digest(node: &TestStateMachine) -> [u8; 32] {
    node.store.view().running_digest().unwrap()
}

fn cached(node: &TestStateMachine, byte: u8) -> Option<(SecretId, Version)> {
    node.store.view().active_versions().latest(&name_key(byte))
}

fn get(byte: u8) -> Command {
    steps(vec![read_secret(at(byte), VersionRef::Active)])
}

fn activating_put(secret: u8, value: u8) -> Operation {
    Operation::Put(Put {
        activation: Activation::Always,
        ..put(secret, value)
    })
}

/// The model's commands, mixed with many that fill or use the cache.
fn commands_with_gets() -> impl Strategy<Value = Command> {
    let number = || (1_u32..5).prop_map(version);
    let which = || prop_oneof![3 => Just(VersionRef::Active), 1 => number().prop_map(VersionRef::Number)];
    let operations = prop_oneof![
        3 => (NAME_KEYS, which(), prop::option::weighted(0.2, number()))
            .prop_map(|(byte, which, unless_active_is)| {
                Operation::Disclose { at: at(byte), which, unless_active_is }
            }),
        2 => (NAME_KEYS, which()).prop_map(|(byte, which)| Operation::Fetch { at: at(byte), which }),
        1 => NAME_KEYS.prop_map(|byte| activating_put(byte, 1)),
    ];
    prop_oneof![
        commands(),
        operations.prop_map(|operation| steps(vec![operation]))
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 60, ..ProptestConfig::default() })]

    #[test]
    fn the_cache_never_changes_the_state(
        entries in prop::collection::vec(
            (0_u64..40, prop::collection::vec(commands_with_gets(), 1..12), any::<bool>()),
            1..40,
        ),
    ) {
        let mut leader = TestStateMachine::with_newest_version();
        let (mut full, mut empty) = (TestStateMachine::new(), TestStateMachine::new());
        for (pause_ms, commands, ends_run) in entries {
            leader.time_ms += pause_ms;
            let proposals = commands.iter().map(|command| leader.proposal(command)).collect();
            leader.apply(proposals);

            empty.store.view().active_versions().clear();
            catch_up(&mut empty, &leader);
            prop_assert_eq!(running_digest(&empty), running_digest(&leader));

            if ends_run {
                // Polls fill the cache, also from a state that is no longer the latest.
                let stale = full.store.view();
                catch_up(&mut full, &leader);
                for view in [full.store.view(), stale] {
                    for byte in NAME_KEYS {
                        view.active_version(&name_key(byte), view.time_ms()).unwrap();
                    }
                }
                prop_assert_eq!(running_digest(&full), running_digest(&leader));
            }
        }
        catch_up(&mut full, &leader);
        prop_assert_eq!(full.scanned_digest(), leader.scanned_digest());
    }
}

/// With unreadable rows, any lookup would fail.
#[test]
fn a_cached_get_reads_no_row_of_the_secret() {
    let (mut leader, mut follower) = (TestStateMachine::with_newest_version(), TestStateMachine::new());
    leader.put(put(1, 10));
    catch_up(&mut follower, &leader);
    assert_eq!(cached(&follower, 1), Some((id(1), version(1))));

    let record = follower
        .store
        .view()
        .version(&id(1), version(1))
        .unwrap()
        .unwrap();
    follower.store.overwrite_for_test(Table::Secret, &id(1).0, b"");
    // Overwriting drops all caches, and the next entry loads them again.
    leader.command(&tick());
    catch_up(&mut follower, &leader);
    let view = follower.store.view();
    view.active_versions()
        .insert_latest(&name_key(1), id(1), (version(1), &record));

    leader.command(&get(1));
    leader.run(Operation::Fetch {
        at: at(1),
        which: VersionRef::Number(version(1)),
    });
    catch_up(&mut follower, &leader);
    assert_eq!(running_digest(&follower), running_digest(&leader));
}

#[test]
fn a_rolled_back_put_is_not_cached() {
    let (mut leader, mut follower) = (TestStateMachine::with_newest_version(), TestStateMachine::new());
    leader.put(put(1, 10));
    let rejected = steps(vec![
        activating_put(1, 11),
        read_secret(at(1), VersionRef::Active),
        read_secret(at(2), VersionRef::Active),
    ]);
    let proposals = [rejected, get(1)].map(|command| leader.proposal(&command));
    leader.apply(proposals.into());
    catch_up(&mut follower, &leader);
    assert_eq!(cached(&follower, 1), Some((id(1), version(1))));
    assert_eq!(running_digest(&follower), running_digest(&leader));
}

#[test]
fn a_cached_get_is_rejected_like_any_other() {
    let (mut leader, mut follower) = (TestStateMachine::with_newest_version(), TestStateMachine::new());
    leader.put(put(1, 10));
    let (mut without_stub, mut with_ended_lease) = (get(1), get(1));
    without_stub.steps[0].audit = None;
    with_ended_lease.steps[0].preconditions = vec![Precondition::Living { lease: lease(1) }];
    let mut oversized = get(1);
    oversized.steps[0].preconditions = vec![Precondition::Absent { place: name_key(2) }; 65];
    for command in [without_stub, with_ended_lease, oversized] {
        assert!(matches!(leader.command(&command), Outcome::Refused { .. }));
    }
    leader.run(Operation::SetAuditRetention(AuditRetention {
        limit_bytes: 16 * 1024,
        at_limit: AuditLimitAction::RefuseDisclosures,
    }));
    while matches!(leader.command(&get(1)), Outcome::Done(_)) {}
    let rejection = leader.run_rejected(read_secret(at(1), VersionRef::Active));
    assert_eq!(rejection, StepRejection::AuditFull);
    catch_up(&mut follower, &leader);
    assert!(cached(&follower, 1).is_some());
    assert_eq!(running_digest(&follower), running_digest(&leader));
}

#[test]
fn misses_load_the_cache_in_portions() {
    let (mut leader, mut follower) = (TestStateMachine::with_newest_version(), TestStateMachine::new());
    for byte in 1..=5 {
        leader.put(put(byte, byte));
    }
    catch_up(&mut follower, &leader);
    follower.store.view().active_versions().clear();
    for expected in [2, 4, 5] {
        let misses = [get(9), get(9)].map(|command| leader.proposal(&command));
        leader.apply(misses.into());
        catch_up(&mut follower, &leader);
        let loaded = (1..=5).filter(|byte| cached(&follower, *byte).is_some());
        assert_eq!(loaded.count(), expected);
    }
    assert!(follower.store.view().active_versions().preload_cursor().is_done);
}

#[test]
fn only_the_last_entries_of_a_long_batch_load_the_cache() {
    let (mut leader, mut follower) = (TestStateMachine::with_newest_version(), TestStateMachine::new());
    for byte in 1..=5 {
        leader.put(put(byte, byte));
    }
    catch_up(&mut follower, &leader);
    follower.store.view().active_versions().clear();
    for (later_entries, is_loaded) in [(8, false), (7, true)] {
        leader.command(&get(9));
        for _ in 0..later_entries {
            leader.command(&tick());
        }
        catch_up(&mut follower, &leader);
        assert_eq!(cached(&follower, 1).is_some(), is_loaded);
    }
    assert_eq!(running_digest(&follower), running_digest(&leader));
}

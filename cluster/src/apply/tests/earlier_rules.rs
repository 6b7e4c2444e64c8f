//! Tests that old state machine versions never change behavior: a restarted node replays entries from before
//! an upgrade, and must reach the same state as the others.

use super::{
    fixtures::{TestStateMachine, encrypted_at, steps},
    model::commands,
};
use crate::{apply::NEWEST_STATE_MACHINE_VERSION, command::Operation};
use conclave_raft::{codec, state_machine::CommittedPayload};
use proptest::{prelude::*, strategy::ValueTree, test_runner::TestRunner};
use std::{env, fs, iter};

/// Entries per state machine version.
const ENTRIES: usize = 40;

/// Random entries under every version up to the given one, each with the resulting state digest, as written
/// by the last build whose newest version that was.
const LOGS: [(u32, &[u8]); 3] = [
    (6, include_bytes!("earlier_rules.log")),
    (7, include_bytes!("earlier_rules_7.log")),
    (9, include_bytes!("earlier_rules_9.log")),
];

#[test]
fn a_log_of_older_versions_gives_the_same_state() {
    for (rules, log) in LOGS {
        let log: Vec<(Vec<u8>, [u8; 32])> = codec::decode(log).unwrap();
        let mut bench = TestStateMachine::new();
        for (position, (payload, digest)) in log.into_iter().enumerate() {
            bench.apply_payload(CommittedPayload::Proposal(payload.into()));
            let now = bench.store.view().running_digest().unwrap();
            assert_eq!(now, digest, "rules {rules}, after entry {position}");
        }
        assert_eq!(bench.store.view().meta().rules_version, rules);
    }
}

/// Generates such a log. Run it before adding a version; `CONCLAVE_WRITE_LOG` names the file.
#[test]
#[ignore = "generates a fixture; needs CONCLAVE_WRITE_LOG"]
fn write_log_fixture_on_request() {
    let path = env::var_os("CONCLAVE_WRITE_LOG").expect("CONCLAVE_WRITE_LOG names the file to write");
    let mut runner = TestRunner::deterministic();
    let pauses = prop_oneof![4 => 0_u64..50, 1 => Just(61_000)];
    let entries = (pauses, prop::collection::vec(commands(), 1..6));
    let mut bench = TestStateMachine::new();
    let mut log: Vec<(Vec<u8>, [u8; 32])> = Vec::new();
    for version in 1..=NEWEST_STATE_MACHINE_VERSION {
        let raised = (0, vec![steps(vec![Operation::RaiseRules { version }])]);
        let random = (0..ENTRIES).map(|_| entries.new_tree(&mut runner).unwrap().current());
        for (pause_ms, commands) in iter::once(raised).chain(random) {
            bench.time_ms += pause_ms;
            let made_at = bench.index - 1;
            let commands = commands.iter().map(|command| encrypted_at(made_at, command));
            let proposals = commands.map(|command| bench.proposal(&command)).collect();
            let payload = bench.payload(proposals);
            bench.apply_payload(payload.clone());
            if let CommittedPayload::Proposal(payload) = payload {
                log.push((payload.to_vec(), bench.store.view().running_digest().unwrap()));
            }
        }
    }
    fs::write(path, codec::encode(&log)).unwrap();
}

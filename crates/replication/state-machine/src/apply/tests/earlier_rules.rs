//! Tests that old state machine versions never change behavior: a restarted node replays entries from before
//! an upgrade, and must reach the same state as the others.

use super::{
    fixtures::{TestStateMachine, encrypted_at, name_key, steps},
    identities::with_identities,
    model::commands,
};
use crate::{
    apply::NEWEST_STATE_MACHINE_VERSION,
    command::{AuditLimitAction, AuditRetention, MetadataRead, Operation},
};
use conclave_raft::{codec, state_machine::CommittedPayload};
use proptest::{prelude::*, strategy::ValueTree, test_runner::TestRunner};
use std::{env, fs, iter};

/// Entries per state machine version.
const ENTRIES: usize = 40;

/// Random entries under every version up to the given one, each with the resulting state digest, as written
/// by the last build whose newest version that was.
const LOGS: [(u32, &[u8]); 4] = [
    (6, include_bytes!("earlier_rules.log")),
    (7, include_bytes!("earlier_rules_7.log")),
    (9, include_bytes!("earlier_rules_9.log")),
    (11, include_bytes!("earlier_rules_11.log")),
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

/// The digests were printed by the last build whose newest version was 11.
#[test]
fn audit_maintenance_of_older_versions_gives_the_same_state() {
    for (version, digest) in [
        (
            8,
            "cc51e335d8caa3a072eb8c61e37b4d05c746d99c72f793f63a098cb99f4e7789",
        ),
        (
            11,
            "de6ece3a7a7b2422b2f15584937f0e5050f8302e84e67c8d3068a965abdcb23e",
        ),
    ] {
        assert_eq!(audit_maintenance_digest(version), digest, "version {version}");
    }
}

/// Prints the digests that [`audit_maintenance_digest`] gives. Run it before adding a version.
#[test]
#[ignore = "prints a fixture"]
fn print_audit_maintenance_digests_on_request() {
    for version in [8, NEWEST_STATE_MACHINE_VERSION] {
        println!("({version}, \"{}\"),", audit_maintenance_digest(version));
    }
}

/// A hash of the state digests along a fixed history that the logs lack: it prunes by size, by age and after
/// archiving, deletes leaves, updates the Merkle map and saves roots.
fn audit_maintenance_digest(version: u32) -> String {
    const HOUR_MS: u64 = 60 * 60 * 1000;
    let retention = |kibibytes: u64, at_limit| {
        Operation::SetAuditRetention(AuditRetention {
            limit_bytes: kibibytes * 1024,
            at_limit,
        })
    };
    let mut bench = TestStateMachine::new();
    bench.raise_version_to(version);
    let mut digests = blake3::Hasher::new();
    for entry in 0..700_u64 {
        bench.time_ms += if entry < 500 { 100 } else { HOUR_MS };
        let leaves = bench.store.view().audit_tree().unwrap().size();
        let maintenance = match entry {
            100 => Some(retention(256, AuditLimitAction::PruneOldest)),
            250 => Some(retention(16, AuditLimitAction::PruneOldest)),
            350 => Some(retention(128, AuditLimitAction::PruneArchived)),
            500 => Some(retention(4096, AuditLimitAction::PruneOldest)),
            501 => Some(Operation::SetAuditAge {
                keep_ms: Some(24 * HOUR_MS),
            }),
            _ if entry.is_multiple_of(37) => Some(Operation::NoteArchived {
                records: leaves * 99 / 100,
            }),
            _ if entry.is_multiple_of(13) => Some(Operation::KeepRoots),
            _ if entry.is_multiple_of(11) => Some(Operation::MapPlaces),
            _ => None,
        };
        let reads = if entry < 600 { entry * 7 % 41 } else { 0 };
        let reads = (0..reads).map(|number| {
            let place = name_key((entry * 3 + number * 5) as u8);
            let identities: [Option<&[u8]>; 3] = [None, Some(&[1, 2]), Some(&[])];
            let read = steps(vec![Operation::Look(MetadataRead::Store(place))]);
            with_identities(read, identities[number as usize % 3].filter(|_| version >= 10))
        });
        let commands = reads.chain(maintenance.map(|operation| steps(vec![operation])));
        let proposals = commands.map(|command| bench.proposal(&command)).collect();
        bench.apply(proposals);
        digests.update(&bench.store.view().running_digest().unwrap());
    }
    let view = bench.store.view();
    assert_eq!(view.audit_tree().unwrap().record_of(0).unwrap(), None);
    assert!(view.audit_tree().unwrap().size() > 8_000 && view.meta().audit.records < 64);
    digests.finalize().to_hex().to_string()
}

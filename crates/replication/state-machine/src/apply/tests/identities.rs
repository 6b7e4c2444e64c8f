//! Tests of the index of audit entries by identity. Only versions 10 and 11 store it in rows.

use super::fixtures::*;
use crate::{
    apply::{IDENTITIES_MAX, IDENTITY_INDEX, NEWEST_STATE_MACHINE_VERSION},
    audit::AuditFilter,
    command::{AuditLimitAction, AuditRetention, Command, MetadataRead, Operation, Outcome},
    model::{AuditKey, NameHmac, OutcomeKind},
    state::Table,
};
use conclave_raft::codec;
use proptest::prelude::*;

fn hmacs(identities: &[u8]) -> Vec<NameHmac> {
    identities.iter().map(|byte| NameHmac([*byte; 16])).collect()
}

/// Gives each stub of a command these identities.
pub(super) fn with_identities(mut command: Command, identities: Option<&[u8]>) -> Command {
    for step in command.guards.iter_mut().chain(&mut command.steps) {
        if let Some(stub) = &mut step.audit {
            stub.identities = identities.map(hmacs);
        }
    }
    command
}

fn read_by(identities: Option<&[u8]>) -> Command {
    with_identities(steps(vec![Operation::Look(MetadataRead::Other)]), identities)
}

/// All matches, read in pages of two.
fn find(bench: &TestStateMachine, identities: &[u8], descending: bool) -> Vec<AuditKey> {
    let filter = AuditFilter {
        identities: hmacs(identities),
        outcome: Some(OutcomeKind::Done),
        ..AuditFilter::default()
    };
    let (mut keys, mut from) = (Vec::new(), None);
    loop {
        let page = bench.store.view().audit(&filter, from, 2, descending).unwrap();
        keys.extend(page.records.iter().map(|(key, _)| *key));
        from = page.next;
        if from.is_none() {
            return keys;
        }
    }
}

#[test]
fn the_list_is_a_tag_and_a_suffix_of_the_stub() {
    let (plain, listed) = (read_by(None), read_by(Some(&[5])));
    // No guards; one step without preconditions, whose operation is `Look(Other)`.
    let before_stub = [codec::FORMAT_BINCODE_2, 0, 1, 0, 10, 2];
    let stub = codec::encode(plain.steps[0].audit.as_ref().unwrap());
    let with_tag = |tag: u8, suffix: &[u8]| [&before_stub[..], &[tag], &stub[1..], suffix].concat();
    assert_eq!(codec::encode(&plain), with_tag(1, &[]));
    let suffix = [&[1_u8, 16][..], &[5; 16]].concat();
    assert_eq!(codec::encode(&listed), with_tag(2, &suffix));
    assert_eq!(codec::decode::<Command>(&with_tag(2, &suffix)).unwrap(), listed);
    assert!(codec::decode::<Command>(&with_tag(3, &suffix)).is_err());
}

#[test]
fn the_stored_rows_are_fixed() {
    let mut bench = TestStateMachine::at_version(IDENTITY_INDEX);
    let index = bench.index.to_be_bytes();
    bench.command(&read_by(Some(&[5, 5])));
    let table = Table::AuditByIdentity;
    let positions = (table, [&[0_u8][..], &[5; 16], &index].concat(), vec![1, 1, 0, 0]);
    let list = (
        table,
        [&[1_u8][..], &index].concat(),
        [&[1_u8, 45, 1, 16][..], &[5; 16]].concat(),
    );
    // A caller without identities adds no rows.
    bench.command(&read_by(Some(&[])));
    assert_eq!(pairs_of(&bench.store, &[table]), [positions, list]);
}

#[test]
fn older_versions_treat_the_list_as_undecodable() {
    let mut bench = TestStateMachine::new();
    bench.raise_version_to(IDENTITY_INDEX - 1);
    let mut garbage = bench.proposal(&tick());
    garbage.command = vec![0xff_u8].into();
    let undecodable = bench.apply(vec![garbage]).remove(0);
    assert_eq!(bench.command(&read_by(Some(&[]))), undecodable);
    assert!(matches!(bench.command(&read_by(None)), Outcome::Done(_)));
    assert!(pairs_of(&bench.store, &[Table::AuditByIdentity]).is_empty());
    let since_ms = |bench: &TestStateMachine| bench.store.view().identities_indexed_since_ms().unwrap();
    assert_eq!(since_ms(&bench), None);

    bench.raise_version_to(IDENTITY_INDEX);
    assert_eq!(since_ms(&bench), Some(bench.time_ms + 1));
    assert_eq!(since_ms(&TestStateMachine::with_newest_version()), Some(0));
    let too_many = read_by(Some(&[1; IDENTITIES_MAX + 1]));
    assert!(matches!(bench.command(&too_many), Outcome::Refused { .. }));
}

#[test]
fn index_rows_count_towards_the_limit_and_are_pruned() {
    let mut bench = TestStateMachine::at_version(IDENTITY_INDEX);
    let limit_bytes = 16 * 1024;
    bench.run(Operation::SetAuditRetention(AuditRetention {
        limit_bytes,
        at_limit: AuditLimitAction::PruneOldest,
    }));
    let bytes_of = |bench: &TestStateMachine, tables: &[Table]| -> u64 {
        let pairs = pairs_of(&bench.store, tables);
        pairs
            .iter()
            .map(|(_, key, row)| (key.len() + row.len()) as u64)
            .sum()
    };
    let many: Vec<u8> = (0..64).collect();
    for _ in 0..30 {
        bench.command(&read_by(Some(&many)));
        assert!(bytes_of(&bench, &[Table::Audit, Table::AuditByIdentity]) <= limit_bytes + 1024);
    }
    assert!(!find(&bench, &[7], false).is_empty());
    for _ in 0..200 {
        bench.command(&read_by(Some(&[])));
    }
    assert!(pairs_of(&bench.store, &[Table::AuditByIdentity]).is_empty());
    assert_eq!(
        bench.store.view().meta().audit.bytes,
        bytes_of(&bench, &[Table::Audit])
    );
    bench.scanned_digest();
}

/// Raft entries, as the identities of each of their commands.
fn entries() -> impl Strategy<Value = Vec<Vec<Option<Vec<u8>>>>> {
    let identities = prop::option::weighted(0.9, prop::collection::vec(0_u8..5, 0..3));
    prop::collection::vec(prop::collection::vec(identities, 1..6), 1..12)
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 24, ..ProptestConfig::default() })]

    #[test]
    fn a_query_finds_its_identities_and_the_unknown(
        entries in entries(),
        queried in prop::collection::vec(0_u8..6, 1..3),
        version in IDENTITY_INDEX..=NEWEST_STATE_MACHINE_VERSION,
    ) {
        let mut bench = TestStateMachine::at_version(version);
        let mut expected = Vec::new();
        for commands in &entries {
            let mut proposals = Vec::new();
            for (position, identities) in (0..).zip(commands) {
                proposals.push(bench.proposal(&read_by(identities.as_deref())));
                if identities.as_ref().is_none_or(|known| known.iter().any(|one| queried.contains(one))) {
                    expected.push(AuditKey { index: bench.index, position, step: 0 });
                }
            }
            bench.apply(proposals);
        }
        prop_assert_eq!(&find(&bench, &queried, false), &expected);
        expected.reverse();
        prop_assert_eq!(find(&bench, &queried, true), expected);
    }
}
